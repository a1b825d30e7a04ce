//! A head as a stream and back. The bytes are specified in `docs/formats/head-snapshot.md`.
//!
//! A snapshot keeps everything that can be observed: refs, generations of free slots, chunk boundaries and
//! bounds. A head read back continues as if nothing had happened, so replicas may be restored at different
//! times. Sealed chunks are not in the stream but in the files that it names. Equal heads write equal bytes
//! when nothing is applied during the snapshot.
//!
//! `freeze` writes a head while it changes; this module defines what is written (`frame`, `slot`, `fields`),
//! how it is read (`read`), and how two replicas are compared (`digest`).

mod digest;
mod fields;
mod frame;
pub(crate) mod freeze;
mod read;
mod slot;

use model::{Exemplar, LabelSet, MetricMetadata, SeriesRef, TimeRanges};

use crate::index::HeadIndex;
use crate::series::MemSeries;
use crate::series::spool::SealedFile;
use crate::state::HeadState;
use fields::{push_bytes, push_field, push_i64, push_u32};
use frame::{FrameKind, FrameWriter};
use slot::SlotWriter;

pub use digest::HeadDigest;

/// Writes a snapshot's records into memory, in the order of their kinds.
#[derive(Debug)]
pub(crate) struct SnapshotWriter {
    frames: FrameWriter,
    slots: SlotWriter,
}

impl SnapshotWriter {
    /// Begins with what must be copied at once. `full` are the segments that will not change.
    pub(crate) fn start(state: &HeadState, full: &[(u32, SealedFile)]) -> Self {
        let keeps_published = state.dropped_until_ms < state.published_until_ms;
        let mut frames = FrameWriter::new(keeps_published);
        let out = frames.record(FrameKind::Bounds);
        for bound in [state.sealed_until_ms, state.dropped_until_ms, state.newest_ms] {
            push_i64(out, bound.0);
        }
        if keeps_published {
            push_i64(out, state.published_until_ms.0);
            push_i64(out, state.oldest_ms.0);
        }
        for (number, file) in full {
            let out = frames.record(FrameKind::Segments);
            push_u32(out, *number);
            out.extend_from_slice(&file.hash.to_le_bytes());
        }
        let (number, bytes) = state.store.spool.tail();
        let out = frames.record(FrameKind::Tail);
        out.reserve(bytes.len() + 64);
        push_u32(out, number);
        push_bytes(out, bytes);
        Self { frames, slots: SlotWriter::new(&state.index) }
    }

    /// Writes a slot, each once, in any order.
    pub(crate) fn slot(&mut self, slot: u32, generation: u32, series: Option<(&MemSeries, &HeadIndex)>) {
        self.slots.write(slot, generation, series, &mut self.frames);
    }

    pub(crate) fn metadata(&mut self, metadata: &MetricMetadata) {
        let out = self.frames.record(FrameKind::Metadata);
        for text in [&metadata.family, metadata.metric_type.as_str(), &metadata.help, &metadata.unit] {
            push_bytes(out, text.as_bytes());
        }
    }

    /// Writes the deleted ranges of a series, now and at the last cut.
    pub(crate) fn tombstones(&mut self, series: SeriesRef, all: &TimeRanges, at_cut: Option<&TimeRanges>) {
        let out = self.frames.record(FrameKind::Tombstones);
        push_u32(out, series.0 as u32);
        write_ranges(all, out);
        write_ranges(at_cut.unwrap_or(&TimeRanges::default()), out);
    }

    pub(crate) fn exemplar(&mut self, series: &LabelSet, exemplar: &Exemplar) {
        let out = self.frames.record(FrameKind::Exemplars);
        push_bytes(out, series.as_bytes());
        push_bytes(out, exemplar.labels.as_bytes());
        push_i64(out, exemplar.value.to_bits() as i64);
        push_i64(out, exemplar.time_ms.0);
    }

    /// Writes the end, which says how many slots there were.
    pub(crate) fn end(&mut self, slots: u32) {
        push_u32(self.frames.record(FrameKind::End), slots);
    }

    /// Returns how many bytes wait to be taken.
    pub(crate) fn len(&self) -> usize {
        self.frames.len()
    }

    /// Returns the bytes written so far, in exchange for an empty buffer.
    pub(crate) fn take(&mut self, empty: Vec<u8>) -> Vec<u8> {
        self.frames.take(empty)
    }
}

fn write_ranges(ranges: &TimeRanges, out: &mut Vec<u8>) {
    push_field(out, |out| {
        for range in ranges.as_slice() {
            push_i64(out, range.start.0);
            push_i64(out, range.end.0);
        }
    });
}
