//! Compresses batches for the network and the log: see "Packed batches" in `docs/formats/batch.md`.
//!
//! Values are nearly all of a compressed batch. Each becomes a tag and a few bytes ([`value`]), which go into streams of their
//! own, so that each is compressed by its own statistics.
//!
//! In the log a value is the difference from its *base*: an earlier sample of its series, named by its time.
//! The leader has applied that sample, so every replica has it when it applies the entry (`docs/design/shards.md#delta-encoded-log-entries`).
//!
//! Invariants: values come back bit for bit; each stream, and the unpacked batch, has at most [`BATCH_BYTES_MAX`].

#[cfg(test)]
mod tests;
mod value;

use std::cell::RefCell;

use bytes::Bytes;
use model::varint::{ByteCursor, ReadError, push_bytes, push_unsigned};
use model::{SeriesRef, TimestampMs};
use zstd::bulk::{Compressor, Decompressor};

use self::value::ValueCodec;
use crate::reader::VALUE_BYTES;
use crate::{AppendBatch, BATCH_BYTES_MAX, BatchError, BatchSample, SeriesSlot};

/// Sizes that are worth packing. Fewer bytes gain nothing; of more, a stream might exceed what [`unpack`] accepts.
pub const PACKED_BYTES: std::ops::RangeInclusive<usize> = 256..=BATCH_BYTES_MAX / 2;
/// Every sample passes here, and higher levels gain little on digits.
const ZSTD_LEVEL: i32 = 1;
/// A ref that no shard gives out. A sample whose base is gone gets it, so that the outcome asks its writer to send it
/// again.
const UNKNOWN_SERIES: SeriesRef = SeriesRef(u64::MAX);

thread_local! {
    // A new context asks the processor for its features, which in a virtual machine goes through the hypervisor.
    static COMPRESSOR: RefCell<Compressor<'static>> = RefCell::new(Compressor::new(ZSTD_LEVEL).expect("the level is valid"));
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

/// The float samples that a shard holds. An accepted sample never changes, though it may be dropped.
pub trait BaseSamples {
    /// Returns for each sample the time and value of its series' newest one, if that is a float.
    fn newest(&self, samples: &[BatchSample]) -> Vec<Option<(TimestampMs, f64)>>;

    /// Returns the value of each series at its time, if the shard holds a float there. Equal on all replicas.
    fn values_at(&self, wanted: &[(SeriesRef, TimestampMs)]) -> Vec<Option<f64>>;
}

/// Compresses an encoded batch for the request to a leader. CPU-bound.
pub fn pack(batch: &[u8]) -> Bytes {
    pack_all([batch])
}

/// Compresses encoded batches together, which for small ones costs less and gains more. CPU-bound.
pub fn pack_all<'a>(batches: impl IntoIterator<Item = &'a [u8]>) -> Bytes {
    let mut streams = BatchStreams::default();
    batches.into_iter().for_each(|batch| streams.push(batch, &[]));
    streams.compress()
}

/// Returns the bytes that [`pack`] compressed.
///
/// # Errors
/// [`BatchError`] when the bytes are malformed, or hold more than [`BATCH_BYTES_MAX`] bytes.
pub fn unpack(bytes: &[u8]) -> Result<Bytes, BatchError> {
    Ok(unpack_all(bytes, 1)?.remove(0))
}

/// Returns the `count` batches that [`pack_all`] compressed.
///
/// # Errors
/// [`BatchError`] when the bytes are malformed, or hold another number of batches or more than [`BATCH_BYTES_MAX`] bytes.
pub fn unpack_all(bytes: &[u8], count: usize) -> Result<Vec<Bytes>, BatchError> {
    let streams = BatchStreams::decompress(bytes)?;
    let mut structure = ByteCursor::new(&streams.structure);
    let mut numbers = ByteCursor::new(&streams.numbers);
    let mut batches = Vec::new();
    let mut size_bytes = 0;
    for _ in 0..count {
        let packed = PackedBatch::read(&mut structure, size_bytes)?;
        size_bytes += packed.size_bytes();
        packed.ages.finish()?;
        let mut batch = Vec::with_capacity(packed.size_bytes());
        batch.extend_from_slice(packed.front);
        let mut codec = ValueCodec::default();
        for tag in packed.tags {
            batch.extend_from_slice(&codec.unpack(*tag, 0.0, &mut numbers)?.to_le_bytes());
        }
        batches.push(batch.into());
    }
    structure.finish()?;
    numbers.finish()?;
    Ok(batches)
}

/// Compresses the encoded batches of a log entry, against the samples that the leader has applied. CPU-bound.
pub fn pack_entry(batches: &[Bytes], shard: &dyn BaseSamples) -> Bytes {
    let mut streams = BatchStreams::default();
    for batch in batches {
        let decoded = AppendBatch::decode(batch).unwrap_or_default();
        let samples = decoded.samples();
        let base = |(sample, newest): (&BatchSample, Option<(TimestampMs, f64)>)| match newest {
            Some((time_ms, value)) if time_ms < sample.time_ms => {
                ValueBase { age_ms: sample.time_ms.wrapping_delta(time_ms) as u64, value }
            }
            _ => ValueBase::default(),
        };
        streams.push(batch, &samples.iter().zip(shard.newest(samples)).map(base).collect::<Vec<_>>());
    }
    streams.compress()
}

/// Returns the batches that [`pack_entry`] compressed, decoded. A sample whose base the shard has dropped since names a series
/// that the shard does not know.
///
/// # Errors
/// [`BatchError`] when the bytes are malformed, or hold more than `batches_max` batches or [`BATCH_BYTES_MAX`] bytes.
pub fn unpack_entry(
    bytes: &[u8],
    batches_max: usize,
    shard: &dyn BaseSamples,
) -> Result<Vec<AppendBatch>, BatchError> {
    let streams = BatchStreams::decompress(bytes)?;
    let mut structure = ByteCursor::new(&streams.structure);
    let mut numbers = ByteCursor::new(&streams.numbers);
    let mut batches = Vec::new();
    let mut size_bytes = 0;
    while !structure.is_at_end() && batches.len() < batches_max {
        let packed = PackedBatch::read(&mut structure, size_bytes)?;
        size_bytes += packed.size_bytes();
        batches.push(packed.decode(&mut numbers, shard)?);
    }
    structure.finish()?;
    numbers.finish()?;
    Ok(batches)
}

/// The earlier sample that a value is delta-encoded against; all zero for none.
#[derive(Clone, Copy, Default)]
struct ValueBase {
    /// How much older it is.
    age_ms: u64,
    value: f64,
}

/// Some batches as two streams.
#[derive(Default)]
struct BatchStreams {
    /// A [`PackedBatch`] for each batch.
    structure: Vec<u8>,
    /// The bytes that the tags ask for.
    numbers: Vec<u8>,
}

impl BatchStreams {
    /// Appends a batch. `bases` has one for each sample, or is empty.
    fn push(&mut self, batch: &[u8], bases: &[ValueBase]) {
        let (front, values) = batch.split_at(batch.len() - VALUE_BYTES * sample_count(batch).unwrap_or(0));
        let mut ages = Vec::new();
        for run in bases.chunk_by(|one, next| one.age_ms == next.age_ms) {
            push_unsigned(&mut ages, run.len() as u64);
            push_unsigned(&mut ages, run[0].age_ms);
        }
        self.numbers.reserve(values.len());
        let mut codec = ValueCodec::default();
        let bases = bases.iter().map(|base| base.value).chain(std::iter::repeat(0.0));
        let pack = |(value, base): (&[u8; VALUE_BYTES], f64)| {
            codec.pack(f64::from_le_bytes(*value), base, &mut self.numbers)
        };
        let tags: Vec<u8> = values.as_chunks().0.iter().zip(bases).map(pack).collect();
        for part in [front, &ages, &tags] {
            push_bytes(&mut self.structure, part);
        }
    }

    fn compress(self) -> Bytes {
        let mut out = Vec::new();
        for stream in [self.structure, self.numbers] {
            push_unsigned(&mut out, stream.len() as u64);
            let compressed = COMPRESSOR.with_borrow_mut(|zstd| zstd.compress(&stream));
            push_bytes(&mut out, &compressed.expect("memory takes whatever zstd writes"));
        }
        out.into()
    }

    fn decompress(bytes: &[u8]) -> Result<Self, BatchError> {
        let mut cursor = ByteCursor::new(bytes);
        let mut stream = || {
            let size_bytes = within_limit(cursor.u32()? as usize)?;
            let compressed = cursor.bytes()?;
            let stream = DECOMPRESSOR.with_borrow_mut(|zstd| zstd.decompress(compressed, size_bytes)).ok();
            let stream = stream.filter(|stream| stream.len() == size_bytes);
            stream.ok_or_else(|| BatchError::from(cursor.malformed("a compressed stream is damaged")))
        };
        let streams = Self { structure: stream()?, numbers: stream()? };
        cursor.finish()?;
        Ok(streams)
    }
}

/// One batch in the stream of structure.
struct PackedBatch<'a> {
    /// The batch without its column of values.
    front: &'a [u8],
    /// Runs of samples whose bases are equally old.
    ages: ByteCursor<'a>,
    /// One for each value.
    tags: &'a [u8],
}

impl<'a> PackedBatch<'a> {
    /// Reads the next batch, unless it is too large together with `before_bytes` of others.
    fn read(structure: &mut ByteCursor<'a>, before_bytes: usize) -> Result<Self, BatchError> {
        let front = structure.bytes()?;
        let ages_bytes = structure.count(1)?;
        let packed = Self { front, ages: structure.column(ages_bytes)?, tags: structure.bytes()? };
        within_limit(before_bytes + packed.size_bytes())?;
        Ok(packed)
    }

    /// Returns the size of the batch once it is unpacked.
    fn size_bytes(&self) -> usize {
        self.front.len() + VALUE_BYTES * self.tags.len()
    }

    fn decode(
        mut self,
        numbers: &mut ByteCursor<'_>,
        shard: &dyn BaseSamples,
    ) -> Result<AppendBatch, BatchError> {
        let mut bytes = Vec::with_capacity(self.size_bytes());
        bytes.extend_from_slice(self.front);
        bytes.resize(self.size_bytes(), 0);
        let mut batch = AppendBatch::decode(&bytes)?;
        let samples = batch.samples_mut();
        if samples.len() != self.tags.len() {
            return Err(self.ages.malformed("samples and tags differ in number").into());
        }
        self.put_bases(samples, shard)?;
        let mut codec = ValueCodec::default();
        for (sample, tag) in samples.iter_mut().zip(self.tags) {
            sample.value = codec.unpack(*tag, sample.value, numbers)?;
        }
        Ok(batch)
    }

    /// Sets the value of each sample that has a base to that of the base.
    fn put_bases(&mut self, samples: &mut [BatchSample], shard: &dyn BaseSamples) -> Result<(), ReadError> {
        let mut positions = Vec::with_capacity(samples.len());
        let mut wanted = Vec::with_capacity(samples.len());
        let mut start = 0;
        while !self.ages.is_at_end() {
            let end = start + self.ages.u32()? as usize;
            let age_ms = self.ages.unsigned()? as i64;
            let run =
                samples.get(start..end).ok_or_else(|| self.ages.malformed("more bases than samples"))?;
            for (position, sample) in (start..).zip(run).filter(|_| age_ms != 0) {
                let SeriesSlot::Ref(series) = sample.series else {
                    return Err(self.ages.malformed("a declared series has a base"));
                };
                positions.push(position);
                wanted.push((series, sample.time_ms.wrapping_add(age_ms.wrapping_neg())));
            }
            start = end;
        }
        for (position, base) in positions.into_iter().zip(shard.values_at(&wanted)) {
            match base {
                Some(value) => samples[position].value = value,
                None => samples[position].series = SeriesSlot::Ref(UNKNOWN_SERIES),
            }
        }
        Ok(())
    }
}

fn within_limit(size_bytes: usize) -> Result<usize, BatchError> {
    if size_bytes > BATCH_BYTES_MAX {
        return Err(BatchError::TooLarge { size_bytes, max_bytes: BATCH_BYTES_MAX });
    }
    Ok(size_bytes)
}

/// Returns how many values end a batch: the third number after its version.
fn sample_count(batch: &[u8]) -> Result<usize, ReadError> {
    let mut cursor = ByteCursor::new(batch);
    cursor.byte()?;
    cursor.unsigned()?;
    cursor.unsigned()?;
    cursor.count(VALUE_BYTES)
}
