//! States of `sum` and `avg` over native histograms: they travel in rows of their own, next to those of the floats.
//!
//! A frame's body: the task, the number of runs; each run is a flag for a name that is to be dropped, labels, the
//! number of states, and each state with its step. A long row continues in the next frame, under the same labels.

use std::collections::HashMap;

use bytes::Bytes;
use model::LabelSet;
use model::varint::{ByteCursor, push_bytes, push_unsigned};
use storage::MemoryReservation;

use super::frame::{DROP_NAME, FRAME_BYTES, FrameError, SUMS};
use super::{PartialTable, TablePiece};
use crate::exec::accumulate::{BucketLayout, HistogramTotal};
use crate::exec::aggregate::histograms::Sums;
use crate::exec::vector::SeriesMeta;

/// The sums of a group's histograms.
#[derive(Clone, Debug)]
pub(in super::super) struct SumRow {
    pub(in super::super) series: SeriesMeta,
    /// One sum per step.
    pub(in super::super) sums: Sums,
}

impl SumRow {
    pub(super) fn size_bytes(&self) -> u64 {
        let states = self.sums.as_slice().iter().flatten().map(|sum| sum.size_bytes());
        (states.sum::<usize>() + self.sums.heap_bytes()) as u64
    }
}

/// Appends the frames of a table's sums.
pub(super) fn encode(task: usize, rows: &[SumRow], frames: &mut Vec<Bytes>) {
    let mut open = OpenFrame::default();
    for row in rows {
        let mut run = Vec::new();
        let mut states = 0;
        for (step, sum) in row.sums.iter() {
            let Some(sum) = sum else { continue };
            push_unsigned(&mut run, step as u64);
            sum.push(&mut run);
            states += 1;
            if open.bytes.len() + run.len() >= FRAME_BYTES {
                open.add(&row.series, states, &std::mem::take(&mut run));
                states = 0;
                frames.extend(open.close(task));
            }
        }
        if states > 0 {
            open.add(&row.series, states, &run);
        }
    }
    frames.extend(open.close(task));
}

/// The runs of a frame that is being filled.
#[derive(Default)]
struct OpenFrame {
    runs: usize,
    bytes: Vec<u8>,
}

impl OpenFrame {
    fn add(&mut self, series: &SeriesMeta, states: usize, run: &[u8]) {
        self.runs += 1;
        self.bytes.push(if series.drop_name { DROP_NAME } else { 0 });
        push_bytes(&mut self.bytes, series.labels.as_bytes());
        push_unsigned(&mut self.bytes, states as u64);
        self.bytes.extend_from_slice(run);
    }

    fn close(&mut self, task: usize) -> Option<Bytes> {
        let Self { runs, bytes } = std::mem::take(self);
        if runs == 0 {
            return None;
        }
        let mut frame = vec![SUMS];
        push_unsigned(&mut frame, task as u64);
        push_unsigned(&mut frame, runs as u64);
        frame.extend(bytes);
        Some(frame.into())
    }
}

/// Reads a frame into the table of its task; `steps` is how many a task has, or 0 where no sums can be.
pub(super) fn read(
    cursor: &mut ByteCursor<'_>,
    tables: &mut [PartialTable],
    steps: &[usize],
    held: &mut MemoryReservation,
) -> Result<(), FrameError> {
    let task = cursor.unsigned()? as usize;
    let Some(table) = tables.get_mut(task) else {
        return Err(cursor.malformed("no such task").into());
    };
    let Some(steps) = steps.get(task) else {
        return Err(cursor.malformed("no such task").into());
    };
    held.grow(cursor.remaining() as u64)?;
    for _ in 0..cursor.count(3)? {
        let drop_name = cursor.byte()? & DROP_NAME != 0;
        let labels = LabelSet::from_bytes(cursor.bytes()?);
        let labels = labels.map_err(|_| cursor.malformed("invalid label set"))?;
        if table.sums.last().is_none_or(|last| last.series.labels != labels) {
            table.sums.push(SumRow { series: SeriesMeta { labels, drop_name }, sums: Sums::default() });
        }
        let row = &mut table.sums.last_mut().expect("a row was pushed or was there").sums;
        for _ in 0..cursor.count(2)? {
            let step = cursor.unsigned()? as usize;
            if step >= *steps || row.has(step) {
                return Err(cursor.malformed("a sum where none can be").into());
            }
            held.grow((size_of::<HistogramTotal>() + row.widening_bytes(step..step + 1)) as u64)?;
            *row.entry(step) = Some(Box::new(HistogramTotal::read(cursor)?));
        }
    }
    Ok(())
}

/// Returns whether the sums of pieces depend on the order of all histograms of a group, which no piece knows.
pub(crate) fn is_order_sensitive(pieces: &[TablePiece]) -> bool {
    let mut known: HashMap<(&LabelSet, usize), BucketLayout> = HashMap::new();
    for TablePiece { first, table } in pieces {
        for row in &table.sums {
            for (step, sum) in row.sums.iter() {
                let Some(sum) = sum else { continue };
                let mut layout = sum.layout();
                if let Some(before) = known.get(&(&row.series.labels, first + step)) {
                    layout.join(*before);
                    if layout.is_order_sensitive() {
                        return true;
                    }
                }
                known.insert((&row.series.labels, first + step), layout);
            }
        }
    }
    false
}
