//! A head's content as one number: equal on replicas that applied the same entries, however their chunks are laid out.
//!
//! It covers refs, labels, every sample with its bits, deletes and bounds, and is taken from a snapshot, so it also proves that
//! the snapshot and its files can be read. Metadata and exemplars, which no sample depends on, do not count.

use std::io::{self, Read};

use bytes::Bytes;
use chunk::EncodedChunk;
use hashbrown::HashMap;
use model::{Samples, TimestampMs};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::fields::FieldReader;
use super::frame::{FrameKind, FrameReader};
use super::read::read_segment;
use super::slot::{PairTable, SeriesRecord};
use crate::HeadError;
use crate::series::chunk_log;
use crate::series::chunk_table::SealedChunk;
use crate::series::spool::SealedFile;

/// The digest of a head.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeadDigest {
    /// The sum of the hashes of all series and their deleted ranges, modulo 2^128.
    pub hash: u128,
    /// How many series the head holds.
    pub series: u64,
    /// Samples that readers may see, including deleted ones.
    pub samples: u64,
}

/// The state needed to read the chunks of a snapshot.
struct SnapshotDigester {
    digest: HeadDigest,
    /// Sealed chunks' bytes, by segment.
    segments: HashMap<u32, SegmentBytes>,
    /// Each pair as its hash.
    pairs: PairTable<u64>,
    dropped_until_ms: TimestampMs,
    samples: Samples,
    content: Vec<u8>,
}

/// A segment in memory, or a file whose pages are evicted at the end.
enum SegmentBytes {
    Full(SealedFile),
    Tail(Bytes),
}

impl SegmentBytes {
    fn bytes(&self) -> &Bytes {
        match self {
            Self::Full(file) => &file.bytes,
            Self::Tail(bytes) => bytes,
        }
    }
}

impl Drop for SegmentBytes {
    fn drop(&mut self) {
        if let Self::Full(file) = self {
            file.evict();
        }
    }
}

impl HeadDigest {
    /// Reads a snapshot; see [`crate::Head::read_snapshot`] for `files`. Decodes every sample: some nanoseconds each.
    ///
    /// # Errors
    /// The same errors as `Head::read_snapshot`.
    pub fn from_snapshot(
        input: &mut dyn Read,
        files: &dyn Fn(u128) -> io::Result<SealedFile>,
    ) -> Result<Self, HeadError> {
        let mut frames = FrameReader::start(input)?;
        let mut digester = SnapshotDigester {
            digest: Self::default(),
            segments: HashMap::new(),
            pairs: PairTable::new(),
            dropped_until_ms: TimestampMs::MIN,
            samples: Samples::default(),
            content: Vec::new(),
        };
        loop {
            let (kind, payload) = frames.next()?;
            let damaged = |what| HeadError::DamagedSnapshot { offset: frames.frame_offset(), what };
            let mut fields = FieldReader::new(&payload);
            while !fields.is_empty() {
                let taken = match kind {
                    FrameKind::Segments => {
                        let (number, file) = read_segment(&mut fields, files, damaged)?;
                        digester.segments.insert(number, SegmentBytes::Full(file));
                        Some(())
                    }
                    FrameKind::Bounds => digester.take_bounds(&mut fields, frames.keeps_published),
                    FrameKind::Tail => digester.take_tail(&mut fields),
                    FrameKind::Intervals => digester.take_slot(&mut fields),
                    FrameKind::Tombstones => digester.take_tombstones(&mut fields),
                    FrameKind::Metadata | FrameKind::Exemplars => break,
                    FrameKind::End => return Ok(digester.digest),
                };
                taken.ok_or_else(|| damaged("a record is malformed, or a chunk cannot be read"))?;
            }
        }
    }
}

impl SnapshotDigester {
    /// Adds the hash of the content buffer to the digest.
    fn add(&mut self) {
        self.digest.hash = self.digest.hash.wrapping_add(xxh3_128(&self.content));
    }

    /// Starts a new content buffer with a tag for its kind.
    fn begin(&mut self, kind: FrameKind) {
        self.content.clear();
        self.content.push(kind as u8);
    }

    fn take_bounds(&mut self, fields: &mut FieldReader<'_>, keeps_published: bool) -> Option<()> {
        self.begin(FrameKind::Bounds);
        for at in 0..if keeps_published { 5 } else { 3 } {
            let bound = fields.i64()?;
            if at == 1 {
                self.dropped_until_ms = TimestampMs(bound);
            }
            self.content.extend_from_slice(&bound.to_le_bytes());
        }
        self.add();
        Some(())
    }

    fn take_tail(&mut self, fields: &mut FieldReader<'_>) -> Option<()> {
        let number = fields.u32()?;
        let bytes = Bytes::copy_from_slice(fields.bytes()?);
        self.segments.insert(number, SegmentBytes::Tail(bytes));
        Some(())
    }

    fn take_slot(&mut self, fields: &mut FieldReader<'_>) -> Option<()> {
        let record = self.pairs.read_slot(fields, |bytes| Some(xxh3_64(bytes)))?;
        self.begin(FrameKind::Intervals);
        self.content.extend_from_slice(&record.slot.to_le_bytes());
        self.content.extend_from_slice(&record.generation.to_le_bytes());
        if let Some(series) = record.series {
            self.digest.series += 1;
            for pair in &self.pairs.of_series {
                self.content.extend_from_slice(&pair.to_le_bytes());
            }
            self.add_samples(&series)?;
        }
        self.add();
        Some(())
    }

    fn add_samples(&mut self, series: &SeriesRecord<'_>) -> Option<()> {
        let mut chunks = Vec::new();
        for chunk in chunk_log::rows(series.sealed)?.chain(chunk_log::rows(series.late)?) {
            chunks.push(self.sealed(&chunk)?);
        }
        let waiting = chunk_log::read_samples(series.waiting)?;
        chunks.extend(chunk::runs(&waiting).map(|run| chunk::encode_run(&waiting, run)));
        let open = series.open()?;
        chunks.extend((!open.is_empty()).then(|| open.to_encoded()));
        self.samples.clear();
        chunk::read_merged(&chunks, self.dropped_until_ms, TimestampMs::MAX, &mut self.samples).ok()?;
        self.digest.samples += self.samples.len() as u64;
        let samples = &self.samples;
        for (time_ms, value) in samples.timestamps.iter().zip(&samples.floats) {
            self.content.extend_from_slice(&time_ms.0.to_le_bytes());
            self.content.extend_from_slice(&value.to_bits().to_le_bytes());
        }
        for (at, start_ms) in
            samples.start_timestamps.iter().enumerate().filter(|(_, start)| **start != TimestampMs::ZERO)
        {
            self.content.extend_from_slice(&(at as u32).to_le_bytes());
            self.content.extend_from_slice(&start_ms.0.to_le_bytes());
        }
        for (at, _) in &samples.histograms {
            // The encoding is a function of the histogram.
            let at = *at as usize;
            self.content.extend_from_slice(&chunk::encode_run(samples, at..at + 1).data);
        }
        Some(())
    }

    fn sealed(&self, chunk: &SealedChunk) -> Option<EncodedChunk> {
        let (segment, range) = chunk.extent();
        let bytes = self.segments.get(&segment)?.bytes();
        let data = (range.end <= bytes.len()).then(|| bytes.slice(range))?;
        let start_ms = chunk.start_ms;
        let end_ms = chunk.end_ms();
        let samples = chunk.samples();
        Some(EncodedChunk { start_ms, end_ms, samples, data })
    }

    fn take_tombstones(&mut self, fields: &mut FieldReader<'_>) -> Option<()> {
        self.begin(FrameKind::Tombstones);
        self.content.extend_from_slice(&fields.u32()?.to_le_bytes());
        for ranges in [fields.bytes()?, fields.bytes()?] {
            self.content.extend_from_slice(&(ranges.len() as u32).to_le_bytes());
            self.content.extend_from_slice(ranges);
        }
        self.add();
        Some(())
    }
}
