//! One series of the head: its labels as pair ids, its open chunk, its sealed chunks, its out-of-order samples.
//!
//! Life cycle of a sample: 1. appended to the open chunk; 2. sealed with it when it is full and the next one comes; 3.
//! dropped with its chunk once the chunk is entirely covered by published blocks.
//!
//! Invariants: the open chunk is empty only when the series has no sample, so the newest sample is always its last;
//! out-of-order samples are older than that; no timestamp occurs twice.
//!
//! `schedule` says when a chunk is sealed. `chunk_log` lists the sealed chunks in the rows of a `chunk_table`, and their bytes are in the
//! head's `spool`, whose files `map` maps. `late` has the out-of-order samples.

pub(crate) mod chunk_log;
pub(crate) mod chunk_table;
pub(crate) mod late;
mod map;
pub(crate) mod schedule;
pub(crate) mod spool;

use std::sync::Arc;

use bytes::Bytes;
use chunk::{EncodedChunk, OpenRun, SelectedSamples};
use model::{FloatHistogram, SampleValue, TimeRange, TimestampMs};

use crate::series::chunk_log::{ChunkLog, ChunkStore};
use crate::series::chunk_table::SealedChunk;
use crate::series::late::LateSamples;
use crate::series::schedule::FirstChunk;
use crate::series::spool::ChunkSpool;

/// The room reserved for the copy of an open chunk: half a chunk's samples, at about four bytes each.
const OPEN_BYTES_USUAL: usize = 256;

/// One series of the head.
#[derive(Debug)]
pub(crate) struct MemSeries {
    /// The stable hash of the label set.
    pub(crate) hash: u64,
    /// The label set, as ids of the index in label order.
    pub(crate) pairs: Box<[u32]>,
    open: OpenRun,
    sealed: ChunkLog,
    late: Option<Box<LateSamples>>,
}

/// Chunks copied for a reader. Filled under the lock: sealed chunks are shared, others copied into one buffer.
/// Converted to [`EncodedChunk`]s afterwards.
#[derive(Default)]
pub(crate) struct ChunkCopies {
    buffer: Vec<u8>,
    chunks: Vec<ChunkCopy>,
}

struct ChunkCopy {
    start_ms: TimestampMs,
    end_ms: TimestampMs,
    samples: u32,
    data: CopiedData,
}

enum CopiedData {
    Shared(Bytes),
    /// Stored in the buffer, from the end of the previous chunk to this offset.
    Copied(usize),
}

impl ChunkCopies {
    /// Makes room for the open chunks of this many series.
    pub(crate) fn for_series(series: usize) -> Self {
        Self { buffer: Vec::with_capacity(series * OPEN_BYTES_USUAL), chunks: Vec::with_capacity(series) }
    }

    /// Records the bytes appended to the buffer as one chunk.
    fn end_chunk(&mut self, start_ms: TimestampMs, end_ms: TimestampMs, samples: u32) {
        let data = CopiedData::Copied(self.buffer.len());
        self.chunks.push(ChunkCopy { start_ms, end_ms, samples, data });
    }

    fn push_sealed(&mut self, chunk: &SealedChunk, spool: &ChunkSpool) {
        let start_ms = chunk.start_ms;
        let end_ms = chunk.end_ms();
        let samples = chunk.samples();
        match chunk.shared(spool) {
            Some(data) => {
                self.chunks.push(ChunkCopy { start_ms, end_ms, samples, data: CopiedData::Shared(data) });
            }
            None => {
                self.buffer.extend_from_slice(chunk.data(spool));
                self.end_chunk(start_ms, end_ms, samples);
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.chunks.len()
    }

    /// Returns the memory of the copies. Chunks that are shared with the head take none of their own.
    pub(crate) fn size_bytes(&self) -> usize {
        self.buffer.len() + self.chunks.len() * (size_of::<ChunkCopy>() + size_of::<EncodedChunk>())
    }

    /// Turns the copies into chunks; those that were copied share one allocation.
    pub(crate) fn into_chunks(mut self) -> impl Iterator<Item = EncodedChunk> {
        // A query's memory counts only the bytes in use.
        self.buffer.shrink_to(2 * self.buffer.len());
        let buffer = Bytes::from(self.buffer);
        let mut begin = 0;
        self.chunks.into_iter().map(move |ChunkCopy { start_ms, end_ms, samples, data }| {
            let data = match data {
                CopiedData::Shared(data) => data,
                CopiedData::Copied(end) => buffer.slice(std::mem::replace(&mut begin, end)..end),
            };
            EncodedChunk { start_ms, end_ms, samples, data }
        })
    }
}

impl MemSeries {
    pub(crate) fn new(hash: u64, pairs: Box<[u32]>) -> Self {
        let open = OpenRun::default();
        let sealed = ChunkLog::default();
        Self { hash, pairs, open, sealed, late: None }
    }

    /// Returns the newest sample's time.
    pub(crate) fn newest_ms(&self) -> Option<TimestampMs> {
        self.open.last_ms()
    }

    /// Returns whether the newest sample is from a time or later, and is no staleness marker.
    pub(crate) fn is_live_since(&self, since_ms: TimestampMs) -> bool {
        self.newest_ms() >= Some(since_ms) && self.open.last_value().is_some_and(|value| !value.is_stale())
    }

    /// Returns the mean time between the samples of the open chunk, or between all if that has only one; `None` for a lone sample.
    pub(crate) fn recent_interval_ms(&self) -> Option<f64> {
        let (first_ms, samples) = match self.open.len() {
            0 | 1 => (self.first_ms()?, self.samples()),
            samples => (self.open.first_ms()?, samples as u64),
        };
        let span_ms = self.newest_ms()?.ms_since(first_ms);
        (samples > 1).then(|| span_ms as f64 / (samples - 1) as f64)
    }

    /// Returns the oldest sample's time.
    pub(crate) fn first_ms(&self) -> Option<TimestampMs> {
        let in_order = self.sealed.first_ms().or(self.open.first_ms())?;
        let late = self.late.as_ref().and_then(|late| late.first_ms());
        Some(late.map_or(in_order, |late| late.min(in_order)))
    }

    /// Returns a lower bound for the times of its samples from `from_ms` on; `None` without any.
    pub(crate) fn first_ms_from(&self, from_ms: TimestampMs) -> Option<TimestampMs> {
        let in_order = self.sealed.first_ms_from(from_ms);
        let open = self.open.first_ms().filter(|_| self.open.last_ms() >= Some(from_ms));
        let late = self.late.as_ref().and_then(|late| late.first_ms_from(from_ms));
        in_order.into_iter().chain(open).chain(late).min().map(|first_ms| first_ms.max(from_ms))
    }

    /// Returns the time range of its samples that are not dropped; `None` without any.
    pub(crate) fn held(&self, dropped_until_ms: TimestampMs) -> Option<TimeRange> {
        let held = TimeRange::new(self.first_ms()?.max(dropped_until_ms), self.newest_ms()?);
        (!held.is_empty()).then_some(held)
    }

    /// Returns how many samples its chunks hold. Linear in their number.
    pub(crate) fn samples(&self) -> u64 {
        let late = self.late.as_ref().map_or(0, |late| late.samples());
        self.sealed.samples() + self.open.len() as u64 + late
    }

    /// Returns how many chunks it has.
    pub(crate) fn chunks(&self) -> u64 {
        let late = self.late.as_ref();
        let late = late.map_or(0, |late| late.log().len() + usize::from(!late.waiting().is_empty()));
        (self.sealed.len() + usize::from(!self.open.is_empty()) + late) as u64
    }

    /// Appends a sample later than the newest.
    pub(crate) fn append(
        &mut self,
        time_ms: TimestampMs,
        start_ms: TimestampMs,
        value: SampleValue,
        first_chunk: FirstChunk,
        store: &mut ChunkStore,
    ) {
        // As in Prometheus, a float staleness marker after a histogram becomes a histogram marker and joins its chunk.
        let is_behind_histogram = || matches!(self.open.last_value(), Some(SampleValue::Histogram(_)));
        let value = match value {
            SampleValue::Float(float) if model::is_stale(float) && is_behind_histogram() => {
                SampleValue::Histogram(Arc::new(FloatHistogram::stale()))
            }
            value => value,
        };
        if self.is_full(first_chunk) || !self.open.takes(start_ms, &value) {
            self.seal(store);
        }
        self.open.append(time_ms, start_ms, value);
    }

    /// Appends a float without a start timestamp, later than the newest sample: [`MemSeries::append`] for the common
    /// case.
    pub(crate) fn append_float(
        &mut self,
        time_ms: TimestampMs,
        value: f64,
        first_chunk: FirstChunk,
        store: &mut ChunkStore,
    ) {
        let is_full = self.is_full(first_chunk);
        match &mut self.open {
            OpenRun::Floats(open) if !is_full => open.append(time_ms, value),
            _ => self.append(time_ms, TimestampMs::ZERO, SampleValue::Float(value), first_chunk, store),
        }
    }

    fn is_full(&self, first_chunk: FirstChunk) -> bool {
        self.open.len()
            >= if self.sealed.is_empty() { first_chunk.samples() } else { first_chunk.schedule.samples() }
    }

    fn seal(&mut self, store: &mut ChunkStore) {
        let open = std::mem::take(&mut self.open);
        store.scratch.read(&open.to_encoded().data).expect("an open chunk decodes");
        self.sealed.push(&store.scratch.samples, &mut store.spool);
    }

    /// Adds a sample older than the newest, at a time that has none.
    pub(crate) fn insert_late(
        &mut self,
        time_ms: TimestampMs,
        start_ms: TimestampMs,
        value: SampleValue,
        spool: &mut ChunkSpool,
    ) {
        self.late.get_or_insert_default().insert(time_ms, start_ms, value, spool);
    }

    /// Returns the value of the sample at a time; decodes a chunk unless it is the newest.
    pub(crate) fn find(&self, time_ms: TimestampMs, store: &mut ChunkStore) -> Option<SampleValue> {
        let newest_ms = self.newest_ms()?;
        if time_ms >= newest_ms {
            return self.open.last_value().filter(|_| time_ms == newest_ms);
        }
        let late = self.late.as_ref().and_then(|late| late.find(time_ms, store));
        if late.is_some() {
            return late;
        }
        if self.open.first_ms().is_none_or(|first_ms| time_ms < first_ms) {
            return store.find(&self.sealed.find(time_ms)?, time_ms);
        }
        store.scratch.read(&self.open.to_encoded().data).expect("an open chunk decodes");
        store.scratch.find(time_ms)
    }

    /// Starts loading into the processor's cache what a copy of its newest chunks reads.
    pub(crate) fn prefetch(&self) {
        self.sealed.prefetch();
        if let OpenRun::Floats(open) = &self.open {
            open.prefetch();
        }
    }

    /// Returns the newest sample if it is a float without a start timestamp.
    pub(crate) fn newest_float(&self) -> Option<(TimestampMs, f64)> {
        match &self.open {
            OpenRun::Floats(chunk) => Some((chunk.last_ms()?, chunk.last_value()?)),
            OpenRun::Wide(_) => None,
        }
    }

    /// Returns the newest sample and its time, if the open chunk has it.
    pub(crate) fn newest(&self) -> Option<(TimestampMs, SelectedSamples)> {
        let time_ms = self.open.last_ms()?;
        let sample = match &self.open {
            OpenRun::Floats(chunk) => SelectedSamples::Float(time_ms, chunk.last_value()?),
            OpenRun::Wide(chunk) => SelectedSamples::Wide {
                time_ms,
                start_ms: chunk.last_start_ms(),
                value: chunk.last_value()?.clone(),
            },
        };
        Some((time_ms, sample))
    }

    /// Copies the chunks that overlap the range.
    pub(crate) fn copy_chunks(&self, range: TimeRange, spool: &ChunkSpool, out: &mut ChunkCopies) {
        let start_ms = range.start;
        let end_ms = range.end;
        let late = self.late.as_deref();
        for log in std::iter::once(&self.sealed).chain(late.map(LateSamples::log)) {
            for chunk in log.chunks_from(start_ms).take_while(|chunk| chunk.start_ms <= end_ms) {
                out.push_sealed(&chunk, spool);
            }
        }
        if let Some(late) = late {
            let waiting = late.waiting();
            let mut open = OpenRun::default();
            for (at, time_ms) in waiting.timestamps.iter().enumerate() {
                let sample_start_ms = waiting.start(at);
                let value = waiting.value(at);
                if !open.takes(sample_start_ms, &value) {
                    copy_open(&open, start_ms, end_ms, out);
                    open = OpenRun::default();
                }
                open.append(*time_ms, sample_start_ms, value);
            }
            copy_open(&open, start_ms, end_ms, out);
        }
        copy_open(&self.open, start_ms, end_ms, out);
    }

    /// Drops chunks that end before a time; returns how many samples they held.
    pub(crate) fn drop_before(&mut self, end_ms: TimestampMs, spool: &mut ChunkSpool) -> u64 {
        let mut samples = self.sealed.drop_before(end_ms, spool);
        if let Some(late) = &mut self.late {
            samples += late.drop_before(end_ms, spool);
            self.late.take_if(|late| late.is_empty());
        }
        if self.open.last_ms().is_some_and(|last_ms| last_ms < end_ms) {
            samples += self.open.len() as u64;
            self.open = OpenRun::default();
        }
        samples
    }

    /// Returns how much heap memory it holds.
    pub(crate) fn size_bytes(&self) -> usize {
        let late = self.late.as_ref().map_or(0, |late| late.size_bytes());
        self.open.size_bytes() + self.sealed.size_bytes() + late
    }

    pub(crate) fn open(&self) -> &OpenRun {
        &self.open
    }

    pub(crate) fn sealed(&self) -> &ChunkLog {
        &self.sealed
    }

    pub(crate) fn late(&self) -> Option<&LateSamples> {
        self.late.as_deref()
    }

    /// Restores the series from a snapshot. The caller has checked each part.
    pub(crate) fn restore(&mut self, open: OpenRun, sealed: ChunkLog, late: Option<LateSamples>) {
        (self.open, self.sealed, self.late) = (open, sealed, late.map(Box::new));
    }
}

fn copy_open(open: &OpenRun, start_ms: TimestampMs, end_ms: TimestampMs, out: &mut ChunkCopies) {
    let Some(first_ms) = open.first_ms() else { return };
    let Some(last_ms) = open.last_ms() else { return };
    if first_ms <= end_ms && last_ms >= start_ms {
        open.write_encoded(&mut out.buffer);
        out.end_chunk(first_ms, last_ms, open.len() as u32);
    }
}
