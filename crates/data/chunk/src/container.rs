//! The container of all encodings: `[encoding: u8][payload][crc32c: u32 LE]`, and the two entry points over it.

use bytes::Bytes;
use model::varint::ByteCursor;
use model::{Samples, TimeRange, TimestampMs};

use crate::bits::BitReader;
use crate::{ChunkError, OpenChunk, hidden, open, sealed, wide};

/// Maximum number of samples one chunk may hold. A few bytes can stand for a long constant run, so this is what
/// bounds the memory that a reader spends on any input: 1 MiB.
pub const CHUNK_SAMPLES_MAX: usize = 65_536;

/// One encoded run of samples, with what a reader must know to skip it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedChunk {
    /// The first sample's time in ms. When it is later than that, the samples before it are hidden: no reader yields them.
    pub start_ms: TimestampMs,
    /// The last sample's time in ms, inclusive.
    pub end_ms: TimestampMs,
    /// How many samples it holds, at least 1, hidden ones included.
    pub samples: u32,
    /// The container, checksum included.
    pub data: Bytes,
}

impl EncodedChunk {
    /// Hides samples before a time, which must not be later than its last sample: the bytes stay as they are.
    pub fn visible_from(self, start_ms: TimestampMs) -> Self {
        debug_assert!(start_ms <= self.end_ms, "a chunk has a visible sample");
        Self { start_ms: self.start_ms.max(start_ms), ..self }
    }
}

/// What a chunk's bytes hold, however much of it was decoded.
pub(crate) struct ChunkExtent {
    pub(crate) samples: usize,
    /// From the first sample to the last.
    pub(crate) times: TimeRange,
}

impl ChunkExtent {
    /// Takes all timestamps of a chunk, which has at least one.
    pub(crate) fn from_timestamps(all: &[TimestampMs]) -> Self {
        Self { samples: all.len(), times: TimeRange::new(all[0], all[all.len() - 1]) }
    }
}

/// The first byte of a container. Numbers are never given a second meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum ChunkEncoding {
    /// Floats that may still grow; written by `open`.
    Open = 1,
    /// Floats of a finished chunk; written by `sealed`.
    Sealed = 2,
    /// Histograms or start timestamps that may still grow; written by `wide`.
    OpenWide = 3,
    /// Histograms or start timestamps of a finished chunk; written by `wide`.
    SealedWide = 4,
    /// Another container with counts of hidden samples; written by `hidden`.
    Hidden = 5,
    /// No samples, but what long windows need of them; written by `summary`.
    Summary = 6,
}

/// Encodes floats as a sealed chunk: the smallest form, for samples that do not change any more. Deterministic.
///
/// # Panics
/// When there is no sample or more than [`CHUNK_SAMPLES_MAX`], when the columns differ in length, or when timestamps
/// are not strictly ascending.
pub fn encode(timestamps: &[TimestampMs], values: &[f64]) -> EncodedChunk {
    assert_eq!(timestamps.len(), values.len(), "there is one value a timestamp");
    assert!((1..=CHUNK_SAMPLES_MAX).contains(&timestamps.len()), "a chunk holds 1 to 65536 samples");
    assert!(timestamps.is_sorted_by(|a, b| a < b), "samples of a chunk are strictly ascending in time");
    let mut data = Vec::with_capacity(32 + values.len() * 2);
    data.push(ChunkEncoding::Sealed as u8);
    sealed::write_samples(timestamps, values, &mut data);
    finish(&mut data, 0);
    EncodedChunk {
        start_ms: timestamps[0],
        end_ms: timestamps[timestamps.len() - 1],
        samples: timestamps.len() as u32,
        data: Bytes::from(data),
    }
}

/// Appends all samples of a chunk of any encoding, as if they came later than those there; on an error nothing is appended.
///
/// # Errors
/// [`ChunkError`] with the offset when the bytes are damaged or of an unknown encoding.
pub fn decode(data: &[u8], out: &mut Samples) -> Result<(), ChunkError> {
    decode_needed(data, TimeRange::ALL, out).map(drop)
}

/// Like [`decode`], but sealed and wide chunks leave out the samples outside a range. The checksum still covers all of them.
pub(crate) fn decode_needed(
    data: &[u8],
    range: TimeRange,
    out: &mut Samples,
) -> Result<ChunkExtent, ChunkError> {
    let (encoding, body) = open_container(data)?;
    let before = out.len();
    let result = read_body(encoding, body, range, out);
    match result {
        Ok(_) => out.complete_columns(),
        Err(_) => {
            // The columns may differ in length.
            out.timestamps.truncate(before);
            out.floats.truncate(before);
            out.truncate(before);
        }
    }
    result
}

fn read_body(
    encoding: ChunkEncoding,
    body: &[u8],
    range: TimeRange,
    out: &mut Samples,
) -> Result<ChunkExtent, ChunkError> {
    let start = out.len();
    if encoding == ChunkEncoding::Hidden {
        hidden::read_samples(body, out)?;
        return Ok(ChunkExtent::from_timestamps(&out.timestamps[start..]));
    }
    if encoding == ChunkEncoding::Summary {
        return Err(ChunkError::Summary);
    }
    let (cursor, samples) = count_samples(body)?;
    out.timestamps.reserve(samples);
    out.floats.reserve(samples);
    match encoding {
        ChunkEncoding::Sealed => sealed::read_samples(cursor, samples, range, out),
        ChunkEncoding::Open => {
            let bits = bits_behind(&cursor, body);
            open::read_samples(bits, samples, &mut out.timestamps, &mut out.floats)?;
            Ok(ChunkExtent::from_timestamps(&out.timestamps[start..]))
        }
        ChunkEncoding::OpenWide => wide::read_open(cursor, samples, range, out),
        ChunkEncoding::SealedWide => wide::read_sealed(cursor, samples, range, out),
        ChunkEncoding::Hidden | ChunkEncoding::Summary => unreachable!("they were handled above"),
    }
}

/// Reads the sample count of a body, and returns a cursor after it.
fn count_samples(body: &[u8]) -> Result<(ByteCursor<'_>, usize), ChunkError> {
    let mut cursor = ByteCursor::new(body);
    // The encoding is known already.
    cursor.byte()?;
    let samples = cursor.unsigned()?;
    if samples == 0 || samples > CHUNK_SAMPLES_MAX as u64 {
        return Err(cursor.malformed("the number of samples is out of range").into());
    }
    Ok((cursor, samples as usize))
}

fn bits_behind<'a>(cursor: &ByteCursor<'_>, body: &'a [u8]) -> BitReader<'a> {
    let origin = cursor.offset();
    BitReader::new(&body[origin..], origin)
}

/// Restores the open chunk of floats that a body of [`ChunkEncoding::Open`] holds.
pub(crate) fn resume(body: &[u8]) -> Result<OpenChunk, ChunkError> {
    let (cursor, samples) = count_samples(body)?;
    OpenChunk::resume(bits_behind(&cursor, body), samples)
}

/// Closes the container that begins at `start` of a buffer.
pub(crate) fn finish(out: &mut Vec<u8>, start: usize) {
    let checksum = crc32c::crc32c(&out[start..]);
    out.extend_from_slice(&checksum.to_le_bytes());
}

/// Checks a container and returns its encoding and everything before the checksum.
pub(crate) fn open_container(data: &[u8]) -> Result<(ChunkEncoding, &[u8]), ChunkError> {
    let (body, checksum) =
        data.split_last_chunk::<4>().ok_or(ChunkError::Truncated { offset: data.len() })?;
    let stored = u32::from_le_bytes(*checksum);
    let computed = crc32c::crc32c(body);
    if stored != computed {
        return Err(ChunkError::Checksum { stored, computed });
    }
    match body.first() {
        Some(1) => Ok((ChunkEncoding::Open, body)),
        Some(2) => Ok((ChunkEncoding::Sealed, body)),
        Some(3) => Ok((ChunkEncoding::OpenWide, body)),
        Some(4) => Ok((ChunkEncoding::SealedWide, body)),
        Some(5) => Ok((ChunkEncoding::Hidden, body)),
        Some(6) => Ok((ChunkEncoding::Summary, body)),
        Some(encoding) => Err(ChunkError::UnknownEncoding { encoding: *encoding }),
        None => Err(ChunkError::Truncated { offset: 0 }),
    }
}
