//! The data of one chunk: a run of samples of one series in one of Prometheus's encodings.
//!
//! It reads XOR (floats), histograms and float histograms; other encodings (XOR2, those with start timestamps) are
//! refused by name. Integer histograms become float ones, as in Norn's own chunks: whole counts up to 2^53 stay as they
//! are.
//!
//! Not here: the length, encoding byte and checksum around the data ([`crate::segments`]). Bytes: Prometheus
//! `tsdb/docs/format/chunks.md`. Every decoder takes memory in proportion to its input, within [`CELLS_MAX`].

pub(crate) mod histogram;
pub(crate) mod xor;

use std::ops::Range;

use model::{Samples, TimestampMs};

use crate::error::ChunkDecodeError;

/// How many numbers the histograms of one chunk may have together: a bit of a chunk can stand for one.
pub(crate) const CELLS_MAX: usize = 1 << 24;
/// How many samples a chunk counts at most: its counter has 16 bits.
pub(crate) const SAMPLES_MAX: usize = u16::MAX as usize;

/// How the samples of a chunk are encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChunkEncoding {
    /// Floats, in Gorilla's XOR encoding.
    Xor,
    /// Histograms of whole counts.
    Histogram,
    /// Histograms of float counts.
    FloatHistogram,
}

impl ChunkEncoding {
    /// Returns the byte that stands for it.
    pub fn code(self) -> u8 {
        match self {
            Self::Xor => 1,
            Self::Histogram => 2,
            Self::FloatHistogram => 3,
        }
    }

    /// Returns the encoding that a byte stands for.
    ///
    /// # Errors
    /// [`ChunkDecodeError::Encoding`] when this program does not read it.
    pub fn from_code(code: u8) -> Result<Self, ChunkDecodeError> {
        let name = match code {
            1 => return Ok(Self::Xor),
            2 => return Ok(Self::Histogram),
            3 => return Ok(Self::FloatHistogram),
            4 => "XOR2",
            5 => "histogram with start timestamps",
            6 => "float histogram with start timestamps",
            _ => "unknown",
        };
        Err(ChunkDecodeError::Encoding { code, name })
    }
}

/// Appends the samples of a chunk. Ignores the samples that `out` already holds; on an error `out` is unchanged.
///
/// # Errors
/// [`ChunkDecodeError`] when the data are not valid in this encoding, or timestamps do not ascend.
pub fn decode(encoding: ChunkEncoding, data: &[u8], out: &mut Samples) -> Result<(), ChunkDecodeError> {
    let before = out.len();
    let decoded = match encoding {
        ChunkEncoding::Xor => xor::decode(data, out),
        ChunkEncoding::Histogram => histogram::decode_integers(data, out),
        ChunkEncoding::FloatHistogram => histogram::decode_floats(data, out),
    };
    let ascend = |out: &Samples| out.timestamps[before..].is_sorted_by(|a, b| a < b);
    let checked = decoded.and_then(|()| match ascend(out) {
        true => Ok(()),
        false => Err(ChunkDecodeError::Malformed("timestamps do not ascend")),
    });
    if checked.is_err() {
        out.truncate(before);
    }
    checked
}

/// Appends the samples of a chunk of a counter that Thanos downsampled. Its last time may occur twice: then the
/// second value is the counter's true last value, for a comparison with the next chunk, and is returned instead.
///
/// # Errors
/// Fails like [`decode`].
pub fn decode_counter(
    encoding: ChunkEncoding,
    data: &[u8],
    out: &mut Samples,
) -> Result<Option<f64>, ChunkDecodeError> {
    if encoding != ChunkEncoding::Xor {
        return decode(encoding, data, out).map(|()| None);
    }
    let mut decoded = Samples::default();
    xor::decode(data, &mut decoded)?;
    let len = decoded.len();
    let displayed = match decoded.timestamps[..] {
        [.., last, again] if last == again => {
            let displayed = decoded.floats[len - 1];
            decoded.truncate(len - 1);
            Some(displayed)
        }
        _ => None,
    };
    if !decoded.timestamps.is_sorted_by(|a, b| a < b) {
        return Err(ChunkDecodeError::Malformed("timestamps do not ascend"));
    }
    out.extend_from(&decoded, 0..decoded.len());
    Ok(displayed)
}

/// One encoded chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TsdbChunk {
    /// How `data` is encoded.
    pub encoding: ChunkEncoding,
    /// The bytes that [`decode`] reads.
    pub data: Vec<u8>,
    /// First and last timestamp, both inclusive.
    pub range_ms: (TimestampMs, TimestampMs),
    /// Number of samples.
    pub samples: usize,
}

/// Encodes the samples at some positions, which one chunk can hold: [`runs`] yields such positions.
pub fn encode(samples: &Samples, run: Range<usize>) -> TsdbChunk {
    let range_ms = (samples.timestamps[run.start], samples.timestamps[run.end - 1]);
    let (encoding, data) = match samples.histogram(run.start) {
        None => (ChunkEncoding::Xor, xor::encode(samples, run.clone())),
        Some(_) if histogram::is_whole(samples, run.clone()) => {
            (ChunkEncoding::Histogram, histogram::encode_integers(samples, run.clone()))
        }
        Some(_) => (ChunkEncoding::FloatHistogram, histogram::encode_floats(samples, run.clone())),
    };
    TsdbChunk { encoding, data, range_ms, samples: run.len() }
}

/// Cuts samples into runs of at most `samples_max` that one chunk each can hold: of one kind; histograms of one
/// layout, with a counter reset only at the start, since a chunk marks all later samples as not reset.
///
/// # Panics
/// When `samples_max` is 0.
pub fn runs(samples: &Samples, samples_max: usize) -> Vec<Range<usize>> {
    assert!(samples_max > 0, "a chunk holds a sample");
    let mut runs: Vec<Range<usize>> = Vec::new();
    for at in 0..samples.len() {
        let joins = |run: &&mut Range<usize>| {
            run.len() < samples_max.min(SAMPLES_MAX)
                && match (samples.histogram(run.end - 1), samples.histogram(at)) {
                    (None, None) => true,
                    (Some(last), Some(next)) => histogram::continues(last, next),
                    _ => false,
                }
        };
        match runs.last_mut().filter(joins) {
            Some(run) => run.end = at + 1,
            None => runs.push(at..at + 1),
        }
    }
    runs
}
