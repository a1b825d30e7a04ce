//! The sealed chunks of one series, in time order and without overlap: the location of each in the spool, and
//! the metadata needed without reading it.
//!
//! In a snapshot it is a table with a row for each chunk: first timestamp (i64), span in ms (u32), size (u32:
//! length in bytes times 256, and the number of samples), segment (u32) and offset in it (u32), little endian.

use std::ops::Range;

use chunk::{ChunkError, encode_run, runs};
use model::{SampleValue, Samples, TimestampMs};

use crate::series::chunk_table::{ChunkTable, SealedChunk};
use crate::series::spool::{ChunkSpool, SpoolLocation};

/// Maximum number of samples a sealed chunk of the head holds; Prometheus's number, so that boundaries look familiar.
pub(crate) const CHUNK_SAMPLES: usize = 120;

/// The length of a row in a snapshot.
const ROW_BYTES: usize = 24;

/// The longest chunk in bytes: its length shares 32 bits with the number of samples.
const LENGTH_MAX: usize = (1 << 24) - 1;

/// The sealed chunks of one series. Each must be released to the spool, as [`ChunkLog::drop_before`] does.
#[derive(Debug, Default)]
pub(crate) struct ChunkLog(ChunkTable);

/// The bytes of sealed chunks, and the buffers to encode and decode them.
#[derive(Debug)]
pub(crate) struct ChunkStore {
    pub(crate) spool: ChunkSpool,
    pub(crate) scratch: DecodeBuffer,
}

impl ChunkStore {
    pub(crate) fn new(spool: ChunkSpool) -> Self {
        Self { spool, scratch: DecodeBuffer::default() }
    }

    /// Returns the value of the sample of a chunk at a time. Chunks were checked when they entered the head: if a local
    /// file has changed since, this replica cannot apply the log correctly, and stops.
    pub(crate) fn find(&mut self, chunk: &SealedChunk, time_ms: TimestampMs) -> Option<SampleValue> {
        self.scratch.read(chunk.data(&self.spool)).expect("chunks are checked when they enter the head");
        self.scratch.find(time_ms)
    }
}

/// Reused memory for decoded samples.
#[derive(Clone, Debug, Default)]
pub(crate) struct DecodeBuffer {
    pub(crate) samples: Samples,
}

impl DecodeBuffer {
    /// Replaces the content by the samples of a chunk.
    pub(crate) fn read(&mut self, data: &[u8]) -> Result<(), ChunkError> {
        self.samples.clear();
        chunk::decode(data, &mut self.samples)
    }

    /// Returns the value of the sample at a time.
    pub(crate) fn find(&self, time_ms: TimestampMs) -> Option<SampleValue> {
        Some(self.samples.value(self.samples.timestamps.binary_search(&time_ms).ok()?))
    }
}

impl ChunkLog {
    /// Seals samples and appends them, in chunks of at most [`CHUNK_SAMPLES`]. They must be later than all before.
    pub(crate) fn push(&mut self, samples: &Samples, spool: &mut ChunkSpool) {
        self.0.splice(self.len()..self.len(), &seal(samples, spool));
    }

    pub(crate) fn chunks(&self) -> impl Iterator<Item = SealedChunk> {
        self.0.iter_from(0)
    }

    /// Iterates over the chunks that do not end before a time.
    pub(crate) fn chunks_from(&self, from_ms: TimestampMs) -> impl Iterator<Item = SealedChunk> {
        self.0.iter_from(self.count_before(from_ms))
    }

    fn count_before(&self, end_ms: TimestampMs) -> usize {
        self.0.partition_point(|chunk| chunk.end_ms() < end_ms)
    }

    pub(crate) fn prefetch(&self) {
        self.0.prefetch();
    }

    pub(crate) fn samples(&self) -> u64 {
        self.chunks().map(|chunk| u64::from(chunk.samples())).sum()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn first_ms(&self) -> Option<TimestampMs> {
        self.0.get(0).map(|chunk| chunk.start_ms)
    }

    /// Returns where the first chunk begins that does not end before a time.
    pub(crate) fn first_ms_from(&self, from_ms: TimestampMs) -> Option<TimestampMs> {
        self.chunks_from(from_ms).next().map(|chunk| chunk.start_ms)
    }

    /// Returns the chunk whose span holds a time.
    pub(crate) fn find(&self, time_ms: TimestampMs) -> Option<SealedChunk> {
        self.chunks_from(time_ms).next().filter(|chunk| chunk.start_ms <= time_ms)
    }

    /// Drops the chunks that end before a time; returns how many samples they held.
    pub(crate) fn drop_before(&mut self, end_ms: TimestampMs, spool: &mut ChunkSpool) -> u64 {
        let count = self.count_before(end_ms);
        if count == 0 { 0 } else { self.replace(0..count, &[], spool) }
    }

    /// Replaces chunks, and releases their bytes; returns how many samples they held.
    fn replace(&mut self, range: Range<usize>, chunks: &[SealedChunk], spool: &mut ChunkSpool) -> u64 {
        let mut samples = 0;
        for chunk in self.0.iter_from(range.start).take(range.len()) {
            spool.release(chunk.location);
            samples += u64::from(chunk.samples());
        }
        self.0.splice(range, chunks);
        samples
    }

    /// Adds samples at arbitrary times, none of which a chunk already holds.
    ///
    /// Chunks that they overlap are opened and sealed again, and so is the one before them when it has room.
    pub(crate) fn insert(&mut self, samples: &Samples, spool: &mut ChunkSpool) {
        let times = &samples.timestamps;
        let Some(first_ms) = times.first() else { return };
        let Some(last_ms) = times.last() else { return };
        let before = self.count_before(*first_ms);
        let after = self.0.partition_point(|chunk| chunk.start_ms <= *last_ms);
        let has_room = |chunk: SealedChunk| chunk.samples() as usize + times.len() <= CHUNK_SAMPLES;
        let from = before.checked_sub(1).filter(|at| self.0.get(*at).is_some_and(has_room)).unwrap_or(before);
        let mut all = samples.clone();
        for chunk in self.0.iter_from(from).take(after - from) {
            let opened = chunk::decode(chunk.data(spool), &mut all);
            opened.expect("chunks are checked when they enter the head");
        }
        let mut order: Vec<usize> = (0..all.len()).collect();
        order.sort_unstable_by_key(|at| all.timestamps[*at]);
        let mut merged = Samples::default();
        merged.extend_from(&all, order.into_iter());
        self.replace(from..after, &seal(&merged, spool), spool);
    }

    /// Appends the table that [`rows`] reads.
    pub(crate) fn write_table(&self, out: &mut Vec<u8>) {
        for chunk in self.chunks() {
            out.extend_from_slice(&chunk.start_ms.0.to_le_bytes());
            for field in [chunk.span_ms, chunk.size, chunk.location.segment, chunk.location.offset] {
                out.extend_from_slice(&field.to_le_bytes());
            }
        }
    }

    /// Restores the chunks of a table, which must be in the spool already; `None` when it is malformed or a chunk is
    /// missing.
    pub(crate) fn restore(table: &[u8], spool: &mut ChunkSpool) -> Option<Self> {
        let mut chunks: Vec<SealedChunk> = Vec::with_capacity(table.len() / ROW_BYTES);
        for row in rows(table)? {
            let is_later = chunks.last().is_none_or(|last| last.end_ms() < row.start_ms);
            let samples = row.samples() as usize;
            let is_true = is_later && (1..=CHUNK_SAMPLES).contains(&samples);
            is_true.then(|| spool.restore_chunk(row.location, row.length()))??;
            chunks.push(row);
        }
        let mut log = Self::default();
        log.0.splice(0..0, &chunks);
        Some(log)
    }

    /// Returns how much heap memory it holds, without the chunks themselves.
    pub(crate) fn size_bytes(&self) -> usize {
        self.0.size_bytes()
    }
}

/// Encodes samples into the spool, in chunks of at most [`CHUNK_SAMPLES`].
fn seal(samples: &Samples, spool: &mut ChunkSpool) -> Vec<SealedChunk> {
    let mut chunks = Vec::new();
    for run in runs(samples) {
        for from in run.clone().step_by(CHUNK_SAMPLES) {
            seal_run(samples, from..run.end.min(from + CHUNK_SAMPLES), spool, &mut chunks);
        }
    }
    chunks
}

/// Seals one run; in halves, should it be too long for a [`SealedChunk`] in time or in bytes.
fn seal_run(samples: &Samples, run: Range<usize>, spool: &mut ChunkSpool, out: &mut Vec<SealedChunk>) {
    let span_ms = samples.timestamps[run.end - 1].0.abs_diff(samples.timestamps[run.start].0);
    let fits = u32::try_from(span_ms).is_ok();
    let chunk = fits.then(|| encode_run(samples, run.clone())).filter(|c| c.data.len() <= LENGTH_MAX);
    match chunk {
        Some(chunk) => {
            let location = spool.put(&chunk.data);
            let size = (chunk.data.len() as u32) << 8 | chunk.samples;
            out.push(SealedChunk { start_ms: chunk.start_ms, span_ms: span_ms as u32, location, size });
        }
        None => {
            assert!(run.len() > 1, "one sample is shorter than a chunk may be");
            let middle = run.start + run.len() / 2;
            seal_run(samples, run.start..middle, spool, out);
            seal_run(samples, middle..run.end, spool, out);
        }
    }
}

/// Reads a table that [`ChunkLog::write_table`] wrote; `None` when it ends within a row, or when a time overflows.
pub(crate) fn rows(table: &[u8]) -> Option<impl Iterator<Item = SealedChunk>> {
    let (rows, rest) = table.as_chunks::<ROW_BYTES>();
    let read = |row: &[u8; ROW_BYTES]| {
        let field = |at: usize| u32::from_le_bytes(row[at..at + 4].try_into().expect("four bytes"));
        let start_ms = i64::from_le_bytes(row[..8].try_into().expect("eight bytes"));
        let location = SpoolLocation { segment: field(16), offset: field(20) };
        SealedChunk { start_ms: TimestampMs(start_ms), span_ms: field(8), location, size: field(12) }
    };
    let is_finite = |chunk: SealedChunk| chunk.start_ms.checked_add(i64::from(chunk.span_ms)).is_some();
    (rest.is_empty() && rows.iter().map(read).all(is_finite)).then(|| rows.iter().map(read))
}

/// Writes samples for a snapshot: chunks, each after its length (u32).
pub(crate) fn write_samples(samples: &Samples, out: &mut Vec<u8>) {
    for run in runs(samples) {
        for from in run.clone().step_by(CHUNK_SAMPLES) {
            let chunk = encode_run(samples, from..run.end.min(from + CHUNK_SAMPLES));
            let length = u32::try_from(chunk.data.len()).expect("a chunk's cells are bounded");
            out.extend_from_slice(&length.to_le_bytes());
            out.extend_from_slice(&chunk.data);
        }
    }
}

/// Reads what [`write_samples`] wrote; `None` when anything is wrong.
pub(crate) fn read_samples(bytes: &[u8]) -> Option<Samples> {
    let mut rest = bytes;
    let mut samples = Samples::default();
    let mut scratch = DecodeBuffer::default();
    while let Some((length, after)) = rest.split_first_chunk::<4>() {
        let (chunk, after) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        scratch.read(chunk).ok()?;
        let is_later = samples.timestamps.last() < scratch.samples.timestamps.first();
        is_later.then(|| samples.extend_from(&scratch.samples, 0..scratch.samples.len()))?;
        rest = after;
    }
    rest.is_empty().then_some(samples)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::FloatHistogram;
    use model::histogram::HistogramSpan;

    use super::*;

    fn store() -> ChunkStore {
        ChunkStore::new(ChunkSpool::new(None))
    }

    fn times(log: &ChunkLog, store: &mut ChunkStore) -> Vec<i64> {
        let mut all = Vec::new();
        for chunk in log.chunks() {
            store.scratch.read(chunk.data(&store.spool)).expect("what was pushed decodes");
            all.extend(store.scratch.samples.timestamps.iter().map(|time| time.0));
        }
        all
    }

    fn floats(timestamps: &[i64]) -> Samples {
        let mut samples = Samples::default();
        timestamps.iter().for_each(|time_ms| samples.push(TimestampMs(*time_ms), *time_ms as f64));
        samples
    }

    fn log_of(timestamps: &[i64], store: &mut ChunkStore) -> ChunkLog {
        let mut log = ChunkLog::default();
        log.push(&floats(timestamps), &mut store.spool);
        log
    }

    /// Takes a log and its spool apart and puts them together again.
    fn restored(log: &ChunkLog, store: &ChunkStore) -> (ChunkLog, ChunkStore) {
        let mut table = Vec::new();
        let mut again = self::store();
        log.write_table(&mut table);
        for (number, full) in store.spool.full() {
            again.spool.restore_full(number, full).expect("each has a number of its own");
        }
        let (tail, bytes) = store.spool.tail();
        again.spool.restore_tail(tail, bytes).expect("its number is free");
        let log = ChunkLog::restore(&table, &mut again.spool).expect("it was just written");
        assert!(again.spool.is_restored());
        (log, again)
    }

    fn sizes(log: &ChunkLog) -> Vec<u32> {
        log.chunks().map(|chunk| chunk.samples()).collect()
    }

    #[test]
    fn chunks_are_found_by_time_and_dropped_whole() {
        let mut store = store();
        let mut log = log_of(&(0..300).map(|i| i * 10).collect::<Vec<_>>(), &mut store);
        assert_eq!(sizes(&log), [120, 120, 60]);
        assert_eq!(log.find(TimestampMs(1200)).map(|chunk| chunk.start_ms), Some(TimestampMs(1200)));
        assert!(log.find(TimestampMs(1195)).is_none(), "between two chunks");
        assert!(log.find(TimestampMs(3000)).is_none() && log.find(TimestampMs(-1)).is_none());
        assert_eq!(log.drop_before(TimestampMs(1190), &mut store.spool), 0);
        assert_eq!(log.drop_before(TimestampMs(1191), &mut store.spool), 120);
        assert_eq!((log.first_ms(), times(&log, &mut store).len()), (Some(TimestampMs(1200)), 180));
    }

    #[test]
    fn late_samples_are_merged_where_they_belong() {
        let mut store = store();
        let mut log = log_of(&(0..300).map(|i| i * 10).collect::<Vec<_>>(), &mut store);
        log.insert(&floats(&[5, 1205, 2995]), &mut store.spool);
        let mut expected: Vec<i64> = (0..300).map(|i| i * 10).chain([5, 1205, 2995]).collect();
        expected.sort_unstable();
        assert_eq!(times(&log, &mut store), expected);
        let mut small = log_of(&[10, 20], &mut store);
        small.insert(&floats(&[30, 40]), &mut store.spool);
        assert_eq!((times(&small, &mut store), small.len()), (vec![10, 20, 30, 40], 1));
    }

    #[test]
    fn samples_months_apart_are_not_in_one_chunk() {
        let mut store = store();
        let month_ms = 30 * 86_400_000;
        let spread: Vec<i64> = (0..6).map(|i| i * month_ms).collect();
        let log = log_of(&spread, &mut store);
        assert_eq!((sizes(&log), times(&log, &mut store)), (vec![1, 2, 1, 2], spread));
    }

    #[test]
    fn histograms_may_be_longer_than_a_short_length() {
        let histogram = FloatHistogram {
            positive_spans: vec![HistogramSpan { offset: 0, length: 20_000 }],
            positive_buckets: (0..20_000).map(|bucket| f64::from(bucket).sqrt()).collect(),
            ..FloatHistogram::default()
        };
        let mut samples = floats(&[1, 2]);
        samples.push_histogram(TimestampMs(3), Arc::new(histogram));
        samples.push(TimestampMs(4), 1.0);
        let mut store = store();
        let mut log = ChunkLog::default();
        log.push(&samples, &mut store.spool);
        assert_eq!(sizes(&log), [2, 1, 1]);
        let mut written = Vec::new();
        write_samples(&samples, &mut written);
        assert!(written.len() > 100_000);
        assert_eq!(read_samples(&written), Some(samples));
        let (mut log, mut store) = restored(&log, &store);
        assert_eq!(times(&log, &mut store), [1, 2, 3, 4]);
        assert_eq!(
            (log.drop_before(TimestampMs(4), &mut store.spool), times(&log, &mut store)),
            (3, vec![4])
        );
    }

    #[test]
    fn only_true_tables_are_taken() {
        let mut store = store();
        let log = log_of(&(0..130).collect::<Vec<_>>(), &mut store);
        let mut table = Vec::new();
        log.write_table(&mut table);
        let mut restore = |table: &[u8]| ChunkLog::restore(table, &mut store.spool).is_some();
        assert!(restore(&table) && restore(&[]));
        let damages: [(usize, u8, &str); 5] = [
            (ROW_BYTES, 1, "chunks overlap"),
            (7, 0x7f, "beyond the end of time"),
            (12, 0, "without a sample"),
            (16, 9, "in a segment that is not there"),
            (22, 9, "behind the end of its segment"),
        ];
        for (at, byte, what) in damages {
            let mut damaged = table.clone();
            damaged[at] = byte;
            assert!(!restore(&damaged), "{what}");
        }
        assert!(!restore(&table[1..]), "a part of a row");
    }

    #[test]
    fn only_true_samples_are_taken() {
        let mut written = Vec::new();
        write_samples(&floats(&[10, 20, 30]), &mut written);
        assert_eq!(read_samples(&written), Some(floats(&[10, 20, 30])));
        for position in 0..written.len() {
            let mut damaged = written.clone();
            damaged[position] ^= 1;
            assert_eq!(read_samples(&damaged), None, "byte {position}");
        }
        assert_eq!(read_samples(&[written.as_slice(), written.as_slice()].concat()), None, "they overlap");
    }
}
