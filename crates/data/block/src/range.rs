//! Ranged reads: the port through which a block's bytes come, and the merging of nearby reads.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use model::ObjectMeta;
use object_store::{ObjectStore, ObjectStoreExt, path::Path};

use crate::blocking::on_blocking_thread;
use crate::chunks::UnpackedPage;
use crate::error::BlockError;
use crate::location::ObjectLocation;
use crate::spool::BlockSpool;
use crate::upload::with_retries;

/// Two parts with at most this many unneeded bytes between them are read together: bytes are cheaper than requests.
const GAP_BYTES_MAX: u64 = 256 << 10;
/// No single read is longer, unless one part is: reads of one query run in parallel.
const READ_BYTES_MAX: u64 = 8 << 20;
/// An object that is needed whole is read in parts of this size, of which one is on the heap.
const OBJECT_PART_BYTES: u64 = 16 << 20;

/// A page as a [`RangeReader`] has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CachedPage {
    /// As it is stored.
    Packed(Bytes),
    /// The same for a page in repeated use, which the reader would like to get back through [`RangeReader::keep_unpacked`].
    Reused(Bytes),
    /// As it was given to [`RangeReader::keep_unpacked`].
    Unpacked(UnpackedPage),
}

/// Where a block's bytes come from: the object store itself, or a cache in front of it.
#[async_trait]
pub trait RangeReader: Send + Sync {
    /// Reads the bytes of `range` (half-open, not empty) of the object `key`. Cancel-safe.
    ///
    /// # Errors
    /// Kind `NotFound` when there is no such object, `Unavailable` when the store does not answer.
    async fn read(&self, key: &str, range: Range<u64>) -> Result<Bytes, BlockError>;

    /// Reads pages of the object `key`, which ascend and do not overlap. The
    /// caller has grouped pages that are worth one request; a cache keeps each page by itself and asks only for
    /// those it lacks. Cancel-safe.
    ///
    /// # Errors
    /// Fails like [`RangeReader::read`]; `Corrupt` when the object ends before a part does.
    async fn read_parts(&self, key: &str, parts: &[Range<u64>]) -> Result<Vec<CachedPage>, BlockError> {
        let Some(first) = parts.first() else { return Ok(Vec::new()) };
        let Some(last) = parts.last() else { return Ok(Vec::new()) };
        let whole = first.start..last.end;
        let bytes = read_exact(self, key, whole.clone()).await?;
        Ok(parts.iter().map(|part| CachedPage::Packed(slice(&bytes, &whole, part))).collect())
    }

    /// Takes the values of a page that was returned as [`CachedPage::Reused`].
    fn keep_unpacked(&self, _key: &str, _range: Range<u64>, _page: UnpackedPage) {}

    /// Drops cached copies of these bytes, since they did not match their checksums: the next read asks the store
    /// itself.
    ///
    /// A reader that keeps nothing has nothing to do.
    async fn forget(&self, _key: &str, _range: Range<u64>) {}

    /// Returns a directory for the large parts of the blocks that are opened. Without one they are held in memory.
    fn spool_dir(&self) -> Option<&std::path::Path> {
        None
    }

    /// Returns a function to call whenever a part is held in memory because [`Self::spool_dir`] cannot be written.
    fn spool_failure_callback(&self) -> Option<Arc<dyn Fn() + Send + Sync>> {
        None
    }
}

/// Returns the spool for the blocks that are opened through a reader.
pub(crate) fn open_spool(reader: &dyn RangeReader) -> BlockSpool {
    let mut spool = reader.spool_dir().map(BlockSpool::in_directory).unwrap_or_default();
    spool.on_failure = reader.spool_failure_callback();
    spool
}

/// Returns the ranges in which an object is read as a whole.
pub fn divide_object(object: &ObjectMeta) -> Vec<Range<u64>> {
    let starts = (0..object.size_bytes).step_by(OBJECT_PART_BYTES as usize);
    starts.map(|start| start..object.size_bytes.min(start + OBJECT_PART_BYTES)).collect()
}

/// Reads a whole object. A large one comes back as a mapped file, if the reader has a directory for that.
pub(crate) async fn read_object(reader: &dyn RangeReader, object: &ObjectMeta) -> Result<Bytes, BlockError> {
    let ObjectMeta { key, size_bytes, .. } = object;
    if *size_bytes <= OBJECT_PART_BYTES {
        return read_exact(reader, key, 0..*size_bytes).await;
    }
    let spool = open_spool(reader);
    let length = *size_bytes as usize;
    let mut buffer = on_blocking_thread(key, move || Ok(spool.allocate(length))).await?;
    for range in divide_object(object) {
        let part = read_exact(reader, key, range.clone()).await?;
        buffer = on_blocking_thread(key, move || {
            buffer[range.start as usize..range.end as usize].copy_from_slice(&part);
            Ok(buffer)
        })
        .await?;
    }
    Ok(Bytes::from_owner(buffer))
}

/// Returns a part of the bytes of a range that holds it; shares them.
///
/// # Panics
/// When the part is outside the range.
pub fn slice(bytes: &Bytes, range: &Range<u64>, part: &Range<u64>) -> Bytes {
    bytes.slice((part.start - range.start) as usize..(part.end - range.start) as usize)
}

/// Reads straight from the object store; transient failures are tried again a few times.
pub struct ObjectStoreReader {
    store: Arc<dyn ObjectStore>,
    spool_dir: Option<PathBuf>,
}

impl ObjectStoreReader {
    /// Reads from `store`.
    pub fn new(store: Arc<dyn ObjectStore>) -> Self {
        Self { store, spool_dir: None }
    }

    /// Reads from `store`, and keeps the large parts of open blocks in temporary files of a directory.
    pub fn with_spool(store: Arc<dyn ObjectStore>, spool_dir: PathBuf) -> Self {
        Self { store, spool_dir: Some(spool_dir) }
    }
}

#[async_trait]
impl RangeReader for ObjectStoreReader {
    async fn read(&self, key: &str, range: Range<u64>) -> Result<Bytes, BlockError> {
        let path = Path::from(key);
        with_retries(|| async {
            let read = self.store.get_range(&path, range.clone()).await;
            read.map_err(|e| BlockError::store("reading", key, e))
        })
        .await
    }

    fn spool_dir(&self) -> Option<&std::path::Path> {
        self.spool_dir.as_deref()
    }
}

/// Reads a range and checks its length.
///
/// # Errors
/// Fails like [`RangeReader::read`]; `Corrupt` when the object ends before the range does.
pub async fn read_exact<R: RangeReader + ?Sized>(
    reader: &R,
    key: &str,
    range: Range<u64>,
) -> Result<Bytes, BlockError> {
    let expected = range.end - range.start;
    let bytes = reader.read(key, range.clone()).await?;
    if bytes.len() as u64 != expected {
        let location = ObjectLocation::Bytes { start: range.start, end: range.end };
        return Err(BlockError::corrupt(
            key,
            location,
            format!("{} bytes, expected {expected}", bytes.len()),
        ));
    }
    Ok(bytes)
}

/// Puts parts of an object, which ascend, into groups that are worth one request each: no gap within a group exceeds
/// 256 KiB, and no group exceeds 8 MiB unless a single part does. Returns each group as a range of positions.
pub fn coalesce(parts: impl IntoIterator<Item = Range<u64>>) -> Vec<Range<usize>> {
    let mut groups: Vec<Range<usize>> = Vec::new();
    let mut open = 0..0;
    for (position, part) in parts.into_iter().enumerate() {
        match groups.last_mut() {
            Some(group)
                if part.start.saturating_sub(open.end) <= GAP_BYTES_MAX
                    && part.end - open.start <= READ_BYTES_MAX =>
            {
                open.end = part.end;
                group.end = position + 1;
            }
            _ => {
                open = part;
                groups.push(position..position + 1);
            }
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reads(parts: &[Range<u64>]) -> Vec<Range<u64>> {
        let groups = coalesce(parts.iter().cloned());
        groups.into_iter().map(|group| parts[group.start].start..parts[group.end - 1].end).collect()
    }

    #[test]
    fn parts_within_the_gap_are_read_together() {
        assert_eq!(reads(&[]), []);
        assert_eq!(reads(&[4..10, 10..20, 1 << 30..2 << 30]), [4..20, 1 << 30..2 << 30]);
        assert_eq!(reads(&[0..10, 10 + GAP_BYTES_MAX..20 + GAP_BYTES_MAX]).len(), 1);
        assert_eq!(reads(&[0..10, 11 + GAP_BYTES_MAX..20 + GAP_BYTES_MAX]).len(), 2);
    }

    #[test]
    fn no_read_grows_beyond_the_limit_but_for_one_large_part() {
        let mib = 1 << 20;
        let pages: Vec<Range<u64>> = (0..20).map(|i| i * mib..(i + 1) * mib).collect();
        assert_eq!(reads(&pages), [0..8 * mib, 8 * mib..16 * mib, 16 * mib..20 * mib]);
        assert_eq!(reads(&[0..9 * mib, 9 * mib..10 * mib]).len(), 2);
    }
}
