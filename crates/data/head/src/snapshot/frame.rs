//! The frames of a snapshot: `[kind: u8][length: u32][payload][crc32c: u32]`, after a magic and a version.

use std::io::Read;

use crate::HeadError;

const MAGIC: [u8; 8] = *b"NORNHEAD";
const VERSION: u32 = 5;
/// The version of a snapshot that also holds samples that blocks hold: its bounds say which.
const VERSION_PUBLISHED: u32 = 6;
const HEADER_BYTES: usize = 5;

/// Records are gathered into frames of about this size.
const FRAME_BYTES_TARGET: usize = 256 << 10;

/// The kind of a frame's records. Frames come in this order, and each kind may fill any number of frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(super) enum FrameKind {
    /// Once: the bounds of time.
    Bounds = 1,
    /// Full segments of sealed chunks: number and hash.
    Segments = 2,
    /// Once: the segment that was being filled.
    Tail = 3,
    /// Slots in any order, free or with a series.
    Intervals = 4,
    /// Metadata of metric families.
    Metadata = 5,
    /// Deleted ranges of series.
    Tombstones = 6,
    /// Exemplars with the labels of their series, from old to new.
    Exemplars = 7,
    /// Once: the number of slots.
    End = 8,
}

impl FrameKind {
    fn from_byte(byte: u8) -> Option<Self> {
        let all = [
            Self::Bounds,
            Self::Segments,
            Self::Tail,
            Self::Intervals,
            Self::Metadata,
            Self::Tombstones,
            Self::Exemplars,
            Self::End,
        ];
        all.into_iter().find(|kind| *kind as u8 == byte)
    }
}

/// Gathers records into frames, in memory.
#[derive(Debug)]
pub(super) struct FrameWriter {
    bytes: Vec<u8>,
    /// The frame that is being filled: its kind, and where it begins.
    open: Option<(FrameKind, usize)>,
}

impl FrameWriter {
    /// Begins with the magic and the version.
    pub(super) fn new(keeps_published: bool) -> Self {
        let version = if keeps_published { VERSION_PUBLISHED } else { VERSION };
        let bytes = [&MAGIC[..], &version.to_le_bytes()].concat();
        Self { bytes, open: None }
    }

    /// Returns where to append the next record. A record never spans two frames.
    pub(super) fn record(&mut self, kind: FrameKind) -> &mut Vec<u8> {
        let has_room = |(open, begin)| open == kind && self.bytes.len() - begin < FRAME_BYTES_TARGET;
        if !self.open.is_some_and(has_room) {
            self.close();
            self.open = Some((kind, self.bytes.len()));
            self.bytes.extend_from_slice(&header(kind as u8, 0));
        }
        &mut self.bytes
    }

    /// Returns how many bytes are gathered.
    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Ends the frame that is being filled.
    ///
    /// # Panics
    /// When its records are larger than 4 GiB: each is limited to far less.
    fn close(&mut self) {
        let Some((kind, begin)) = self.open.take() else { return };
        let length = u32::try_from(self.bytes.len() - begin - HEADER_BYTES);
        let header = header(kind as u8, length.expect("a record is smaller than 4 GiB"));
        self.bytes[begin..begin + HEADER_BYTES].copy_from_slice(&header);
        let checksum = crc32c::crc32c(&self.bytes[begin..]);
        self.bytes.extend_from_slice(&checksum.to_le_bytes());
    }

    /// Returns the gathered bytes, whole frames only, in exchange for an empty buffer.
    pub(super) fn take(&mut self, empty: Vec<u8>) -> Vec<u8> {
        self.close();
        std::mem::replace(&mut self.bytes, empty)
    }
}

fn header(kind: u8, length: u32) -> [u8; HEADER_BYTES] {
    let [a, b, c, d] = length.to_le_bytes();
    [kind, a, b, c, d]
}

/// Reads frames one by one and checks them.
pub(super) struct FrameReader<'a> {
    input: &'a mut dyn Read,
    offset: u64,
    frame_offset: u64,
    last: FrameKind,
    /// Whether the bounds say which samples blocks hold as well.
    pub(super) keeps_published: bool,
}

impl<'a> FrameReader<'a> {
    /// Checks the magic and the version.
    pub(super) fn start(input: &'a mut dyn Read) -> Result<Self, HeadError> {
        let last = FrameKind::Bounds;
        let mut reader = Self { input, offset: 0, frame_offset: 0, last, keeps_published: false };
        if reader.array::<8>()? != MAGIC {
            return Err(reader.damaged("it does not begin like a snapshot of a head"));
        }
        match u32::from_le_bytes(reader.array()?) {
            VERSION => Ok(reader),
            VERSION_PUBLISHED => Ok(Self { keeps_published: true, ..reader }),
            version => Err(HeadError::UnknownSnapshotVersion { version, known: VERSION_PUBLISHED }),
        }
    }

    /// Returns where the frame returned last begins.
    pub(super) fn frame_offset(&self) -> u64 {
        self.frame_offset
    }

    fn damaged(&self, what: &'static str) -> HeadError {
        HeadError::DamagedSnapshot { offset: self.frame_offset, what }
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], HeadError> {
        let mut array = [0; N];
        let read = self.input.read_exact(&mut array);
        read.map_err(|source| HeadError::ReadSnapshot { offset: self.offset, source })?;
        self.offset += N as u64;
        Ok(array)
    }

    /// Reads the next frame. Memory grows with the bytes that arrive, not with the declared length.
    pub(super) fn next(&mut self) -> Result<(FrameKind, Vec<u8>), HeadError> {
        self.frame_offset = self.offset;
        let [kind, a, b, c, d] = self.array()?;
        let length = u32::from_le_bytes([a, b, c, d]);
        let mut payload = Vec::new();
        let read = (&mut *self.input).take(u64::from(length)).read_to_end(&mut payload);
        read.map_err(|source| HeadError::ReadSnapshot { offset: self.offset, source })?;
        self.offset += payload.len() as u64;
        if payload.len() != length as usize {
            return Err(self.damaged("it ends within the frame"));
        }
        let stored = u32::from_le_bytes(self.array()?);
        if stored != crc32c::crc32c_append(crc32c::crc32c(&header(kind, length)), &payload) {
            return Err(self.damaged("the checksum does not match"));
        }
        let kind = FrameKind::from_byte(kind).filter(|kind| *kind >= self.last);
        self.last = kind.ok_or_else(|| self.damaged("frames are unknown or out of order"))?;
        Ok((self.last, payload))
    }
}
