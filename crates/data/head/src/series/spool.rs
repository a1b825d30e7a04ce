//! Stores the bytes of sealed chunks in segments, each full one in a mapped local file.
//!
//! Sealed chunks are most of a head's bytes and hardly ever read. In files they take no memory until they are read, and
//! the system can reclaim that memory at any time. A snapshot does not copy them: it names full segments by the hash of
//! their bytes ("Segments" in `docs/formats/head-snapshot.md`).
//!
//! Life cycle of a segment: 1. filled in memory, the *tail*; 2. full, written and mapped, from then on never
//! changed; 3. freed when its last chunk is released, which is when a window is dropped, and removed when its last
//! reader finishes. If a file cannot be written because the disk is full, the segment stays in memory: no sample
//! depends on these files.
//!
//! Segments depend only on the sequence of puts and releases, so all replicas have the same ones, restored replicas
//! included.
//!
//! Readers keep [`ChunkSpool::shared`] bytes without a copy or a lock.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_128;

use crate::series::map::MappedFile;

/// How large a segment is, unless one chunk is larger: small enough that writing one costs apply half a millisecond.
const SEGMENT_BYTES: usize = 1 << 20;

/// A terabyte of chunks, more than any head has. A snapshot that names a greater number is malformed, and must not make
/// the table grow to it.
const SEGMENTS_MAX: usize = 1 << 20;

/// The location of some bytes in the spool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SpoolLocation {
    pub(crate) segment: u32,
    pub(crate) offset: u32,
}

/// Bytes of sealed chunks that never change, which a snapshot refers to instead of copying them.
#[derive(Clone, Debug)]
pub struct SealedFile {
    /// The hash of the bytes (xxh3, 128 bits): their name in snapshots.
    pub hash: u128,
    /// The content of the file, mapped into memory.
    pub bytes: Bytes,
    /// None when they are in memory.
    map: Option<Arc<MappedFile>>,
}

impl SealedFile {
    /// Creates one that is stored in memory.
    pub fn in_memory(bytes: Bytes) -> Self {
        Self { hash: xxh3_128(&bytes), bytes, map: None }
    }

    /// Maps a file that a snapshot refers to, and reads it once for its hash, which shows whether it is the right one.
    ///
    /// # Errors
    /// Returns the file system's error.
    pub fn open(path: &Path) -> std::io::Result<Self> {
        let map = MappedFile::open(path)?;
        let hash = xxh3_128(map.as_ref());
        map.evict();
        Ok(Self::mapped(map, hash))
    }

    /// Returns the same file with the hash that its bytes have now.
    pub fn read_again(&self) -> Self {
        Self { hash: xxh3_128(&self.bytes), ..self.clone() }
    }

    fn mapped(map: MappedFile, hash: u128) -> Self {
        let map = Arc::new(map);
        Self { hash, bytes: Bytes::from_owner(SharedMap(Arc::clone(&map))), map: Some(map) }
    }

    /// Returns the name under which the bytes may be linked for as long as this value lives, if there is one.
    pub fn path(&self) -> Option<&Path> {
        self.map.as_ref()?.path()
    }

    /// Evicts its pages from the memory of the process.
    pub(crate) fn evict(&self) {
        self.map.iter().for_each(|map| map.evict());
    }
}

#[derive(Debug, Default)]
struct SpoolSegment {
    /// None for the tail, and for a segment that is free.
    full: Option<SealedFile>,
    /// Number of live chunks in it.
    live: u32,
}

/// The bytes of a head's sealed chunks.
#[derive(Debug)]
pub(crate) struct ChunkSpool {
    /// None keeps everything in memory.
    directory: Option<PathBuf>,
    segment_bytes: usize,
    segments: Vec<SpoolSegment>,
    tail: Vec<u8>,
    tail_id: u32,
    /// Bytes in mapped files.
    mapped_bytes: usize,
    /// Bytes of full segments in memory.
    memory_bytes: usize,
    failures: u64,
}

/// Keeps a mapped file alive as long as [`Bytes`] refer to it.
struct SharedMap(Arc<MappedFile>);

impl AsRef<[u8]> for SharedMap {
    fn as_ref(&self) -> &[u8] {
        (*self.0).as_ref()
    }
}

impl ChunkSpool {
    /// Returns an empty spool.
    pub(crate) fn new(directory: Option<PathBuf>) -> Self {
        Self::with_segments(directory, SEGMENT_BYTES)
    }

    fn with_segments(directory: Option<PathBuf>, segment_bytes: usize) -> Self {
        Self {
            directory,
            segment_bytes,
            segments: vec![SpoolSegment::default()],
            tail: Vec::new(),
            tail_id: 0,
            mapped_bytes: 0,
            memory_bytes: 0,
            failures: 0,
        }
    }

    /// Keeps bytes until they are released.
    pub(crate) fn put(&mut self, bytes: &[u8]) -> SpoolLocation {
        if !self.tail.is_empty() && self.tail.len() + bytes.len() > self.segment_bytes {
            self.roll();
        }
        if self.tail.capacity() == 0 {
            self.tail.reserve_exact(self.segment_bytes);
        }
        let offset = u32::try_from(self.tail.len()).expect("a segment is smaller than 4 GiB");
        self.tail.extend_from_slice(bytes);
        self.segments[self.tail_id as usize].live += 1;
        SpoolLocation { segment: self.tail_id, offset }
    }

    /// Makes the tail a full segment and begins a new one, with the lowest free number.
    fn roll(&mut self) {
        if self.segments[self.tail_id as usize].live > 0 {
            self.segments[self.tail_id as usize].full = Some(self.fill());
            let free = self.segments.iter().position(|segment| segment.full.is_none());
            let free = free.unwrap_or_else(|| {
                self.segments.push(SpoolSegment::default());
                self.segments.len() - 1
            });
            self.tail_id = u32::try_from(free).expect("there are fewer than 2^32 segments");
        }
        self.tail.clear();
    }

    /// Moves the tail's bytes to their final location.
    fn fill(&mut self) -> SealedFile {
        let mapped = self.directory.as_ref().map(|directory| MappedFile::from_bytes(&self.tail, directory));
        if let Some(Ok(map)) = mapped {
            self.mapped_bytes += self.tail.len();
            return SealedFile::mapped(map, xxh3_128(&self.tail));
        }
        self.failures += u64::from(mapped.is_some());
        self.memory_bytes += self.tail.len();
        SealedFile::in_memory(Bytes::from(std::mem::take(&mut self.tail)))
    }

    /// Releases bytes; they must not be read again.
    pub(crate) fn release(&mut self, location: SpoolLocation) {
        let segment = &mut self.segments[location.segment as usize];
        segment.live -= 1;
        if segment.live > 0 || location.segment == self.tail_id {
            return;
        }
        let full = segment.full.take().expect("every segment but the tail is full");
        *self.bytes_like(&full) -= full.bytes.len();
    }

    /// Returns the byte counter for segments stored like this one: in files or in memory.
    fn bytes_like(&mut self, full: &SealedFile) -> &mut usize {
        if full.map.is_some() { &mut self.mapped_bytes } else { &mut self.memory_bytes }
    }

    /// Returns bytes that were put.
    pub(crate) fn bytes(&self, location: SpoolLocation, length: usize) -> &[u8] {
        let segment = self.segments[location.segment as usize].full.as_ref();
        let bytes = segment.map_or(&*self.tail, |full| &*full.bytes);
        &bytes[location.offset as usize..location.offset as usize + length]
    }

    /// Returns bytes that were put, to be kept for as long as the caller likes; `None` while they are in the tail.
    pub(crate) fn shared(&self, location: SpoolLocation, length: usize) -> Option<Bytes> {
        let full = self.segments[location.segment as usize].full.as_ref()?;
        Some(full.bytes.slice(location.offset as usize..location.offset as usize + length))
    }

    /// Returns all full segments there are now, with their numbers.
    pub(crate) fn full(&self) -> Vec<(u32, SealedFile)> {
        let full = (0..).zip(&self.segments);
        full.filter_map(|(number, segment)| Some((number, segment.full.clone()?))).collect()
    }

    /// Returns the segment that is being filled.
    pub(crate) fn tail(&self) -> (u32, &[u8]) {
        (self.tail_id, &self.tail)
    }

    /// Restores a full segment; `None` when its number is taken.
    pub(crate) fn restore_full(&mut self, number: u32, full: SealedFile) -> Option<()> {
        *self.bytes_like(&full) += full.bytes.len();
        let segment = self.restore_segment(number)?;
        segment.full.is_none().then(|| segment.full = Some(full))
    }

    /// Restores the segment that is being filled, after all full ones.
    pub(crate) fn restore_tail(&mut self, number: u32, bytes: &[u8]) -> Option<()> {
        let is_free = self.restore_segment(number)?.full.is_none();
        self.tail.reserve_exact(self.segment_bytes.max(bytes.len()));
        self.tail.extend_from_slice(bytes);
        self.tail_id = number;
        is_free.then_some(())
    }

    fn restore_segment(&mut self, number: u32) -> Option<&mut SpoolSegment> {
        let count = self.segments.len().max(number as usize + 1);
        if count > SEGMENTS_MAX {
            return None;
        }
        self.segments.resize_with(count, SpoolSegment::default);
        self.segments.get_mut(number as usize)
    }

    /// Counts a chunk of a segment; `None` when the segment does not contain it.
    pub(crate) fn restore_chunk(&mut self, location: SpoolLocation, length: usize) -> Option<()> {
        let segment = self.segments.get_mut(location.segment as usize)?;
        let bytes = match &segment.full {
            Some(full) => full.bytes.len(),
            None if location.segment == self.tail_id => self.tail.len(),
            None => return None,
        };
        segment.live += 1;
        (location.offset as usize + length <= bytes).then_some(())
    }

    /// Returns whether every full segment holds a chunk, as it does after all were restored.
    pub(crate) fn is_restored(&self) -> bool {
        self.segments.iter().all(|segment| segment.full.is_none() || segment.live > 0)
    }

    /// Returns how many bytes are stored in files, dead ones of live segments included.
    pub(crate) fn mapped_bytes(&self) -> usize {
        self.mapped_bytes
    }

    /// Returns how many bytes are in memory.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.memory_bytes + self.tail.capacity() + self.segments.capacity() * size_of::<SpoolSegment>()
    }

    /// Returns how many files could not be written.
    pub(crate) fn failures(&self) -> u64 {
        self.failures
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Puts and releases runs of bytes, and reads all live ones after each step.
    fn check(mut spool: ChunkSpool, steps: &[(bool, usize)]) {
        let mut live: Vec<(SpoolLocation, Vec<u8>)> = Vec::new();
        for (number, (releases, size)) in steps.iter().enumerate() {
            if *releases && !live.is_empty() {
                let (location, _) = live.swap_remove(size % live.len());
                spool.release(location);
            } else {
                let bytes = vec![number as u8; *size];
                live.push((spool.put(&bytes), bytes));
            }
            for (location, bytes) in &live {
                assert_eq!(spool.bytes(*location, bytes.len()), bytes);
                assert!(spool.shared(*location, bytes.len()).is_none_or(|shared| shared == *bytes));
            }
        }
        let kept: Vec<(Bytes, Vec<u8>)> =
            live.iter().filter_map(|(p, b)| Some((spool.shared(*p, b.len())?, b.clone()))).collect();
        live.iter().for_each(|(location, _)| spool.release(*location));
        assert_eq!((spool.mapped_bytes, spool.memory_bytes), (0, 0), "what nobody needs is freed");
        assert!(kept.iter().all(|(shared, bytes)| shared == bytes), "readers keep what they took");
    }

    #[test]
    fn a_snapshot_cannot_make_the_table_of_segments_huge() {
        let mut spool = ChunkSpool::new(None);
        assert_eq!(spool.restore_tail(16_444_685, &[]), None);
        assert_eq!(spool.segments.len(), 1);
    }

    proptest! {
        #[test]
        fn bytes_stay_until_they_are_released(steps in prop::collection::vec((any::<bool>(), 0usize..200), 0..100)) {
            let directory = tempfile::tempdir().expect("the system has a directory for temporary files");
            check(ChunkSpool::with_segments(None, 256), &steps);
            check(ChunkSpool::with_segments(Some(directory.path().to_owned()), 256), &steps);
        }
    }

    #[test]
    fn without_a_disk_segments_stay_in_memory() {
        let mut spool = ChunkSpool::with_segments(Some("/nonexistent/directory".into()), 4);
        let locations: Vec<SpoolLocation> = (0..3u8).map(|byte| spool.put(&[byte; 3])).collect();
        assert!((0..3u8).all(|byte| spool.bytes(locations[usize::from(byte)], 3) == [byte; 3]));
        assert_eq!((spool.failures, spool.mapped_bytes, spool.memory_bytes), (2, 0, 6));
        assert!(spool.shared(locations[0], 3).is_some() && spool.shared(locations[2], 3).is_none());
    }
}
