//! The frame of everything embedded in `series.parquet` besides Parquet's own bytes.
//!
//! ```text
//! magic [4] | version u8 | raw length u32 LE | zstd frame | crc32c u32 LE of all before
//! ```
//! The file's key-value metadata records the location of each section; see `docs/formats/block.md`.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::error::{EncodeError, SectionError};
use crate::index::IndexVersion;
use crate::spool::BlockSpool;

/// zstd's level for sections; they are small against the samples, and read once.
const SECTION_ZSTD_LEVEL: i32 = 3;
const HEADER_BYTES: usize = 4 + 1 + 4;
const CRC_BYTES: usize = 4;
/// The largest section that is unpacked: far above the index of a full block, yet harmless.
const RAW_BYTES_MAX: usize = 1 << 30;

/// The content of a section.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SectionKind {
    /// The inverted index.
    Index(IndexVersion),
    /// Metadata of metric families.
    Metadata,
    /// Checksums of the pages of `chunks.parquet`.
    Pages,
}

impl SectionKind {
    fn magic(self) -> [u8; 4] {
        *match self {
            Self::Index(_) => b"NBIX",
            Self::Metadata => b"NBMD",
            Self::Pages => b"NBPG",
        }
    }

    fn version(self) -> u8 {
        match self {
            Self::Index(version) => version as u8,
            Self::Metadata | Self::Pages => 1,
        }
    }

    /// Returns the size of the largest content that is unpacked.
    fn raw_bytes_max(self) -> usize {
        // Values that end alike are much larger as a list than as an FST, so a list may have all that the frame can hold.
        if self == Self::Index(IndexVersion::SortedList) { u32::MAX as usize } else { RAW_BYTES_MAX }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Index(_) => "index",
            Self::Metadata => "metadata",
            Self::Pages => "pages",
        }
    }
}

/// The location of a section in its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SectionLocation {
    /// The first byte, counted from the start of the file.
    pub(crate) offset: u64,
    /// Bytes, frame included.
    pub(crate) length: u64,
    /// The version, which the frame repeats.
    pub(crate) version: u8,
}

impl SectionLocation {
    /// Returns the version in which to read the index here. An unknown one fails the check of the frame.
    pub(crate) fn index_version(&self) -> IndexVersion {
        if self.version == IndexVersion::Fst as u8 { IndexVersion::Fst } else { IndexVersion::SortedList }
    }

    /// Returns the section's bytes within those of its file, unless it is out of bounds.
    pub(crate) fn bytes_of<'a>(&self, file: &'a [u8]) -> Option<&'a [u8]> {
        let start = usize::try_from(self.offset).ok()?;
        let length = usize::try_from(self.length).ok()?;
        file.get(start..start.checked_add(length)?)
    }
}

/// Returns the framed bytes of a section.
///
/// # Errors
/// Fails when it is larger than a reader would unpack, or zstd or the spool fails.
pub(crate) fn encode(kind: SectionKind, raw: &[u8], spool: &BlockSpool) -> Result<Bytes, EncodeError> {
    if raw.len() > kind.raw_bytes_max() {
        return Err(EncodeError::SectionTooLarge {
            section: kind.name(),
            bytes: raw.len(),
            bytes_max: kind.raw_bytes_max(),
        });
    }
    let bytes_max = HEADER_BYTES + zstd::zstd_safe::compress_bound(raw.len()) + CRC_BYTES;
    spool.fill(bytes_max, |out| write_frame(kind, raw, out)).map_err(EncodeError::Io)
}

/// Returns how many bytes it wrote. It compresses in one call, since a stream would change the bytes of the format.
fn write_frame(kind: SectionKind, raw: &[u8], out: &mut [u8]) -> std::io::Result<usize> {
    let header = [&kind.magic()[..], &[kind.version()], &(raw.len() as u32).to_le_bytes()].concat();
    out[..HEADER_BYTES].copy_from_slice(&header);
    let end =
        HEADER_BYTES + zstd::bulk::compress_to_buffer(raw, &mut out[HEADER_BYTES..], SECTION_ZSTD_LEVEL)?;
    let crc = crc32c::crc32c(&out[..end]);
    out[end..end + CRC_BYTES].copy_from_slice(&crc.to_le_bytes());
    Ok(end + CRC_BYTES)
}

/// Returns the location of a section that was appended at `offset`.
pub(crate) fn location(kind: SectionKind, offset: usize, framed: &[u8]) -> SectionLocation {
    SectionLocation { offset: offset as u64, length: framed.len() as u64, version: kind.version() }
}

/// Checks a section's frame and unpacks it.
///
/// # Errors
/// Fails when the bytes are damaged.
pub(crate) fn decode(kind: SectionKind, bytes: &[u8], spool: &BlockSpool) -> Result<Bytes, SectionError> {
    let (body, crc) = bytes.split_last_chunk::<CRC_BYTES>().ok_or(SectionError::MissingChecksum)?;
    let stored = u32::from_le_bytes(*crc);
    let computed = crc32c::crc32c(body);
    if stored != computed {
        return Err(SectionError::Checksum { computed, stored });
    }
    let (magic, rest) = body.split_first_chunk::<4>().ok_or(SectionError::MissingHeader)?;
    if *magic != kind.magic() {
        return Err(SectionError::Magic { actual: *magic, expected: kind.magic() });
    }
    let (version, rest) = rest.split_first().ok_or(SectionError::MissingHeader)?;
    if *version != kind.version() {
        return Err(SectionError::Version { actual: *version, expected: kind.version() });
    }
    let (raw_length, packed) = rest.split_first_chunk::<4>().ok_or(SectionError::MissingHeader)?;
    let raw_length = u32::from_le_bytes(*raw_length) as usize;
    if raw_length > kind.raw_bytes_max() {
        return Err(SectionError::TooLarge { bytes: raw_length, bytes_max: kind.raw_bytes_max() });
    }
    let mut raw = spool.allocate(raw_length);
    let length = zstd::bulk::decompress_to_buffer(packed, &mut raw)?;
    if length != raw_length {
        return Err(SectionError::Length { actual: length, expected: raw_length });
    }
    Ok(Bytes::from_owner(raw))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(kind: SectionKind, bytes: &[u8]) -> Result<Vec<u8>, SectionError> {
        super::decode(kind, bytes, &BlockSpool::default()).map(Vec::from)
    }

    #[test]
    fn round_trips_and_refuses_every_flipped_byte() {
        let raw = b"some postings, some postings, some postings".to_vec();
        let framed = encode(SectionKind::Metadata, &raw, &BlockSpool::default()).expect("small").to_vec();
        assert_eq!(decode(SectionKind::Metadata, &framed).expect("undamaged"), raw);
        assert!(decode(SectionKind::Pages, &framed).is_err());
        for position in 0..framed.len() {
            let mut damaged = framed.clone();
            damaged[position] ^= 0x10;
            assert!(decode(SectionKind::Metadata, &damaged).is_err(), "byte {position}");
            assert!(decode(SectionKind::Metadata, &framed[..position]).is_err(), "cut at {position}");
        }
    }
}
