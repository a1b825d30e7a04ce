//! Reading a snapshot back into a head.
//!
//! Bytes that a checksum or a hash covers are trusted: sealed chunks are not decoded, since that would take
//! most of the time of a restart. Everything else is checked, so that no input can break a reader of the head.

use std::io::{self, Read};
use std::path::Path;

use model::{Exemplar, LabelSet, MetricMetadata, MetricType, TimeRange, TimeRanges, TimestampMs};
use roaring::RoaringBitmap;

use super::fields::FieldReader;
use super::frame::{FrameKind, FrameReader};
use super::slot::{PairTable, SeriesRecord};
use crate::series::MemSeries;
use crate::series::chunk_log::{self, ChunkLog};
use crate::series::late::LateSamples;
use crate::series::spool::{ChunkSpool, SealedFile};
use crate::state::HeadState;
use crate::{Head, HeadConfig, HeadError};

/// Finds a file that a snapshot refers to, by the hash of its bytes.
pub(super) type FindFile<'a> = &'a dyn Fn(u128) -> io::Result<SealedFile>;

impl Head {
    /// Reads a snapshot, into a head as [`Head::in_directory`] makes it, or as [`Head::new`] without a
    /// directory. `config` is not part of it: all replicas take theirs from the same place. `files` finds the
    /// files of [`crate::HeadFreeze::files`] by their hashes.
    ///
    /// Memory stays in proportion to what `input` delivers.
    ///
    /// # Errors
    /// [`HeadError::ReadSnapshot`], [`HeadError::DamagedSnapshot`], [`HeadError::UnknownSnapshotVersion`],
    /// [`HeadError::SnapshotFile`].
    pub fn read_snapshot(
        config: HeadConfig,
        directory: Option<&Path>,
        input: &mut dyn Read,
        files: &dyn Fn(u128) -> io::Result<SealedFile>,
    ) -> Result<Self, HeadError> {
        let state = HeadState::new(config, ChunkSpool::new(directory.map(Path::to_owned)));
        let mut frames = FrameReader::start(input)?;
        let mut restore = HeadRestore::new(state);
        let keeps_published = frames.keeps_published;
        loop {
            let (kind, payload) = frames.next()?;
            let damaged = |what| HeadError::DamagedSnapshot { offset: frames.frame_offset(), what };
            let fields = &mut FieldReader::new(&payload);
            match kind {
                FrameKind::Segments => restore.take_segments(fields, files, damaged)?,
                FrameKind::End => {
                    restore.check_end(fields).ok_or_else(|| damaged("a part of the snapshot is missing"))?;
                    restore.state.oldest_ms = restore.oldest_ms.unwrap_or(restore.state.oldest_ms);
                    return Ok(Head::with_state(restore.state));
                }
                FrameKind::Bounds => restore
                    .take_bounds(fields, keeps_published)
                    .ok_or_else(|| damaged("the bounds are incomplete"))?,
                kind => restore.take(kind, fields).map_err(damaged)?,
            }
        }
    }
}

/// Reads the record of a segment: its number, and its file.
pub(super) fn read_segment(
    fields: &mut FieldReader<'_>,
    files: FindFile<'_>,
    damaged: impl Fn(&'static str) -> HeadError,
) -> Result<(u32, SealedFile), HeadError> {
    let number = fields.u32();
    let hash = fields.u128();
    let (number, hash) = number.zip(hash).ok_or_else(|| damaged("a segment's record is incomplete"))?;
    let file = files(hash).map_err(|source| HeadError::SnapshotFile { hash, source })?;
    if file.hash != hash {
        let source = io::Error::new(io::ErrorKind::InvalidData, "its bytes have another hash");
        return Err(HeadError::SnapshotFile { hash, source });
    }
    Ok((number, file))
}

/// A head being restored. Errors describe the problem; the caller adds the location.
struct HeadRestore {
    state: HeadState,
    /// The snapshot's pairs, as ids of the index.
    pairs: PairTable<u32>,
    /// The slots read so far.
    seen: RoaringBitmap,
    /// Bounds and the last segment come once.
    has_bounds: bool,
    has_tail: bool,
    /// The oldest sample that is not published, if the snapshot records it.
    oldest_ms: Option<TimestampMs>,
    scratch: Vec<u8>,
}

impl HeadRestore {
    fn new(state: HeadState) -> Self {
        let pairs = PairTable::new();
        let seen = RoaringBitmap::new();
        let scratch = Vec::new();
        Self { state, pairs, seen, has_bounds: false, has_tail: false, oldest_ms: None, scratch }
    }

    fn take(&mut self, kind: FrameKind, fields: &mut FieldReader<'_>) -> Result<(), &'static str> {
        while !fields.is_empty() {
            match kind {
                FrameKind::Tail => self.take_tail(fields).ok_or("the last segment is malformed")?,
                FrameKind::Intervals => self.take_slot(fields)?,
                FrameKind::Metadata => {
                    let metadata = read_metadata(fields).ok_or("metadata is malformed")?;
                    std::sync::Arc::make_mut(&mut self.state.metadata).insert(&metadata);
                }
                FrameKind::Tombstones => {
                    self.take_tombstones(fields).ok_or("the deleted ranges of a series are malformed")?;
                }
                FrameKind::Exemplars => {
                    let (series, exemplar) = read_exemplar(fields).ok_or("an exemplar is malformed")?;
                    self.state.exemplars.restore(series, exemplar);
                }
                FrameKind::Bounds | FrameKind::Segments | FrameKind::End => {
                    return Err("the caller takes them");
                }
            }
        }
        Ok(())
    }

    fn take_bounds(&mut self, fields: &mut FieldReader<'_>, keeps_published: bool) -> Option<()> {
        let state = &mut self.state;
        for bound in [&mut state.sealed_until_ms, &mut state.dropped_until_ms, &mut state.newest_ms] {
            *bound = fields.timestamp()?;
        }
        state.published_until_ms = state.dropped_until_ms;
        if keeps_published {
            state.published_until_ms = fields.timestamp()?;
            self.oldest_ms = Some(fields.timestamp()?);
        }
        let is_first = !std::mem::replace(&mut self.has_bounds, true);
        (is_first && fields.is_empty() && state.dropped_until_ms <= state.published_until_ms).then_some(())
    }

    fn take_segments(
        &mut self,
        fields: &mut FieldReader<'_>,
        files: FindFile<'_>,
        damaged: impl Fn(&'static str) -> HeadError + Copy,
    ) -> Result<(), HeadError> {
        while !fields.is_empty() {
            let (number, file) = read_segment(fields, files, damaged)?;
            let restored = self.state.store.spool.restore_full(number, file);
            restored.ok_or_else(|| damaged("two segments have one number"))?;
        }
        Ok(())
    }

    fn take_tail(&mut self, fields: &mut FieldReader<'_>) -> Option<()> {
        self.state.store.spool.restore_tail(fields.u32()?, fields.bytes()?)?;
        (!std::mem::replace(&mut self.has_tail, true)).then_some(())
    }

    fn take_slot(&mut self, fields: &mut FieldReader<'_>) -> Result<(), &'static str> {
        let index = &mut self.state.index;
        let record = self.pairs.read_slot(fields, |bytes| index.intern_bytes(bytes));
        let record = record.ok_or("the record of a slot is malformed")?;
        if record.slot == u32::MAX || !self.seen.insert(record.slot) {
            return Err("a slot comes twice");
        }
        let Some(chunks) = record.series else {
            self.state.slots.restore(record.slot, record.generation, None);
            return Ok(());
        };
        self.scratch.clear();
        for pair in &self.pairs.of_series {
            self.scratch.extend_from_slice(self.state.index.pair_bytes(*pair));
        }
        let labels =
            LabelSet::from_bytes(&self.scratch).map_err(|_| "labels of a series are not in order")?;
        let hash = labels.stable_hash();
        if self.state.find(hash, &labels).is_some() {
            return Err("two series have the same labels");
        }
        let mut series = MemSeries::new(hash, self.pairs.of_series.as_slice().into());
        let restored = read_chunks(&chunks, &mut series, &mut self.state.store.spool);
        restored.ok_or("a chunk of a series is malformed")?;
        self.state.restore(record.slot, record.generation, series);
        Ok(())
    }

    fn take_tombstones(&mut self, fields: &mut FieldReader<'_>) -> Option<()> {
        let series = self.state.slots.series_ref(fields.u32()?)?;
        let all = read_ranges(fields.bytes()?)?;
        let at_cut = read_ranges(fields.bytes()?)?;
        if all.is_empty() || self.state.tombstones.for_series(series).is_some() {
            return None;
        }
        std::sync::Arc::make_mut(&mut self.state.tombstones).restore(series, all, at_cut);
        Some(())
    }

    /// Checks that every part was there.
    fn check_end(&self, fields: &mut FieldReader<'_>) -> Option<()> {
        let slots = fields.u32()?;
        let is_whole = self.seen.len() == u64::from(slots) && self.state.slots.len() == slots;
        let is_whole = is_whole && self.has_bounds && self.has_tail;
        (is_whole && fields.is_empty() && self.state.store.spool.is_restored()).then_some(())
    }
}

fn read_chunks(record: &SeriesRecord<'_>, series: &mut MemSeries, spool: &mut ChunkSpool) -> Option<()> {
    let open = record.open()?;
    let sealed = ChunkLog::restore(record.sealed, spool)?;
    let waiting = chunk_log::read_samples(record.waiting)?;
    let late = LateSamples::restore(waiting, ChunkLog::restore(record.late, spool)?)?;
    let newest_ms = open.last_ms();
    let in_order = sealed.chunks().all(|chunk| Some(chunk.end_ms()) < open.first_ms())
        && late.log().chunks().all(|chunk| Some(chunk.end_ms()) < newest_ms)
        && late.waiting().timestamps.last().is_none_or(|last_ms| Some(*last_ms) < newest_ms);
    series.restore(open, sealed, (!late.is_empty()).then_some(late));
    in_order.then_some(())
}

/// Reads ranges, which must be ascending and disjoint.
fn read_ranges(bytes: &[u8]) -> Option<TimeRanges> {
    let mut fields = FieldReader::new(bytes);
    let mut read = Vec::new();
    while !fields.is_empty() {
        read.push(TimeRange::new(fields.timestamp()?, fields.timestamp()?));
    }
    let ranges: TimeRanges = read.iter().copied().collect();
    (ranges.as_slice() == read).then_some(ranges)
}

fn read_exemplar(fields: &mut FieldReader<'_>) -> Option<(LabelSet, Exemplar)> {
    let series = LabelSet::from_bytes(fields.bytes()?).ok()?;
    let labels = LabelSet::from_bytes(fields.bytes()?).ok()?;
    let value = f64::from_bits(fields.i64()? as u64);
    Some((series, Exemplar { labels, value, time_ms: fields.timestamp()? }))
}

fn read_metadata(fields: &mut FieldReader<'_>) -> Option<MetricMetadata> {
    let family = fields.text()?;
    let metric_type = MetricType::parse(&fields.text()?)?;
    Some(MetricMetadata { family, metric_type, help: fields.text()?, unit: fields.text()? })
}
