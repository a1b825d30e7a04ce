//! The record of one slot: free, or a series with its labels and its chunks.
//!
//! A label pair is numbered when a record first uses it, and its bytes are stored there. Sealed chunks are not
//! in the record, only their locations.

use chunk::OpenRun;
use model::Samples;

use super::fields::{FieldReader, push_bytes, push_field, push_u32};
use super::frame::{FrameKind, FrameWriter};
use crate::index::HeadIndex;
use crate::series::MemSeries;
use crate::series::chunk_log;
use crate::series::late::LateSamples;

const SLOT_FREE: u8 = 0;
const SLOT_SERIES: u8 = 1;

/// Writes the records of slots, in any order.
#[derive(Debug)]
pub(super) struct SlotWriter {
    /// Each pair's number plus 1 by its id in memory, 0 while it has none. An id means one pair in all series
    /// that are written, since the series that have it are written before it is freed.
    numbers: Vec<u32>,
    /// How many pairs have a number.
    count: u32,
}

impl SlotWriter {
    /// Creates a writer for the series that an index has now.
    pub(super) fn new(index: &HeadIndex) -> Self {
        Self { numbers: vec![0; index.pair_ids_len()], count: 0 }
    }

    pub(super) fn write(
        &mut self,
        slot: u32,
        generation: u32,
        series: Option<(&MemSeries, &HeadIndex)>,
        frames: &mut FrameWriter,
    ) {
        let out = frames.record(FrameKind::Intervals);
        push_u32(out, slot);
        push_u32(out, generation);
        let Some((series, index)) = series else { return out.push(SLOT_FREE) };
        out.push(SLOT_SERIES);
        push_u32(out, series.pairs.len() as u32);
        for pair in &series.pairs {
            let number = &mut self.numbers[*pair as usize];
            if *number > 0 {
                push_u32(out, *number - 1);
            } else {
                push_u32(out, self.count);
                push_bytes(out, index.pair_bytes(*pair));
                self.count += 1;
                *number = self.count;
            }
        }
        push_field(out, |out| {
            if !series.open().is_empty() {
                series.open().write_encoded(out);
            }
        });
        let late = series.late();
        push_field(out, |out| series.sealed().write_table(out));
        push_field(out, |out| {
            chunk_log::write_samples(late.map_or(&Samples::default(), LateSamples::waiting), out)
        });
        push_field(out, |out| late.into_iter().for_each(|late| late.log().write_table(out)));
    }
}

/// A slot's record as it is read.
#[derive(Debug)]
pub(super) struct SlotRecord<'a> {
    pub(super) slot: u32,
    pub(super) generation: u32,
    /// None for a free slot.
    pub(super) series: Option<SeriesRecord<'a>>,
}

/// A series' chunks; [`PairTable::read_slot`] returns its labels.
#[derive(Debug)]
pub(super) struct SeriesRecord<'a> {
    open: &'a [u8],
    /// The locations of its sealed chunks.
    pub(super) sealed: &'a [u8],
    /// Buffered out-of-order samples.
    pub(super) waiting: &'a [u8],
    /// The locations of its sealed out-of-order chunks.
    pub(super) late: &'a [u8],
}

impl SeriesRecord<'_> {
    /// Returns the open chunk; `None` when it is damaged.
    pub(super) fn open(&self) -> Option<OpenRun> {
        if self.open.is_empty() { Some(OpenRun::default()) } else { OpenRun::from_encoded(self.open).ok() }
    }
}

/// The reader's value for each pair read so far.
#[derive(Debug)]
pub(super) struct PairTable<T> {
    known: Vec<T>,
    /// The pairs of the series that was read last, in label order.
    pub(super) of_series: Vec<T>,
}

impl<T: Copy> PairTable<T> {
    pub(super) fn new() -> Self {
        Self { known: Vec::new(), of_series: Vec::new() }
    }

    /// Reads a record. `meet` converts the bytes of each new pair; `None` when anything is malformed.
    pub(super) fn read_slot<'a>(
        &mut self,
        fields: &mut FieldReader<'a>,
        mut meet: impl FnMut(&'a [u8]) -> Option<T>,
    ) -> Option<SlotRecord<'a>> {
        self.of_series.clear();
        let slot = fields.u32()?;
        let generation = fields.u32()?;
        match fields.u8()? {
            SLOT_FREE => return Some(SlotRecord { slot, generation, series: None }),
            SLOT_SERIES => {}
            _ => return None,
        }
        for _ in 0..fields.u32()? {
            let number = fields.u32()? as usize;
            if number == self.known.len() {
                self.known.push(meet(fields.bytes()?)?);
            }
            self.of_series.push(*self.known.get(number)?);
        }
        let open = fields.bytes()?;
        let sealed = fields.bytes()?;
        let series = SeriesRecord { open, sealed, waiting: fields.bytes()?, late: fields.bytes()? };
        Some(SlotRecord { slot, generation, series: Some(series) })
    }
}
