//! The open blocks: their indexes are in memory up to a size limit; the least recently used block is closed first.

use std::ops::Range;
use std::sync::Arc;

use block::{BlockError, BlockReader, ObjectLocation, RangeReader};
use model::lru::LruMap;
use model::{BlockId, BlockMeta};
use parking_lot::Mutex;

use crate::cache::{CacheDir, CachedReader, EntryKey};
use crate::joined::SingleFlight;
use crate::metrics::{BlockMetrics, ResultLabel};
use crate::quarantine::DamageQuarantine;

/// Opens blocks and keeps them open within the limit. A closed block stays in memory until current reads end.
pub(crate) struct OpenBlocks {
    reader: Arc<CachedReader>,
    open: Mutex<LruMap<BlockId, BlockReader>>,
    opening: SingleFlight<BlockId, BlockReader>,
    pub(crate) quarantine: DamageQuarantine,
    metrics: BlockMetrics,
}

impl OpenBlocks {
    pub(crate) fn new(
        reader: Arc<CachedReader>,
        bytes_max: u64,
        quarantine: DamageQuarantine,
        metrics: BlockMetrics,
    ) -> Self {
        let open = Mutex::new(LruMap::new(bytes_max));
        Self { reader, open, opening: SingleFlight::new(), quarantine, metrics }
    }

    /// Returns an open block; opens it if necessary. Cancel-safe.
    ///
    /// # Errors
    /// Returns the errors of [`BlockReader::open`]; at once when the block is known to be damaged as a whole.
    pub(crate) async fn get(&self, meta: &BlockMeta) -> Result<BlockReader, BlockError> {
        self.quarantine.admit(meta.id)?;
        let opened = self.open(meta).await;
        self.note(meta, opened)
    }

    /// Reads a damaged part of a block again, from the object store if the damage was there.
    ///
    /// # Errors
    /// Returns the errors of [`BlockReader::open`] and [`BlockReader::check`].
    pub(crate) async fn check(&self, meta: &BlockMeta, location: &ObjectLocation) -> Result<(), BlockError> {
        if !location.is_contained() {
            // Open or cached data may be older than the damage.
            self.close(meta.id);
            for (key, range) in opening_reads(meta) {
                self.reader.forget(key, range).await;
            }
        }
        self.open(meta).await?.check(location).await
    }

    /// Returns an open block; opens it if necessary, even if it was damaged before.
    async fn open(&self, meta: &BlockMeta) -> Result<BlockReader, BlockError> {
        if let Some(open) = self.open.lock().get(&meta.id) {
            return Ok(open.clone());
        }
        let reader: Arc<dyn RangeReader> = Arc::clone(&self.reader) as _;
        let requested = meta.clone();
        let opens = self.metrics.opens.clone();
        let open = || async move {
            let opened = BlockReader::open(reader, requested).await;
            let result = if opened.is_ok() { "ok" } else { "failed" };
            opens.get_or_create(&ResultLabel { result }).inc();
            opened
        };
        let opened = self.opening.run(meta.id, open).await?;
        let mut open = self.open.lock();
        let closed = open.insert(meta.id, opened.clone(), opened.memory_bytes() as u64);
        self.metrics.open.set(open.len() as i64);
        self.metrics.open_bytes.set(open.weight() as i64);
        drop(open);
        // Freeing a large index takes time, so do it without the lock.
        drop(closed);
        Ok(opened)
    }

    /// Closes a block, if it is open. It can be opened again.
    pub(crate) fn close(&self, id: BlockId) {
        let mut open = self.open.lock();
        let closed = open.remove(&id);
        self.metrics.open.set(open.len() as i64);
        self.metrics.open_bytes.set(open.weight() as i64);
        drop(open);
        drop(closed);
    }

    /// Stores the data for opening a block in the disk cache, without opening it. Does nothing without such a cache.
    ///
    /// # Errors
    /// Returns the errors of [`RangeReader::read`].
    pub(crate) async fn fetch(&self, meta: &BlockMeta) -> Result<(), BlockError> {
        let Some(dir) = self.reader.dir() else { return Ok(()) };
        for (key, range) in opening_reads(meta) {
            if !dir.contains(&EntryKey::new(key, range.clone())) {
                self.reader.read(key, range).await?;
            }
        }
        Ok(())
    }

    /// Returns the disk cache, if there is one.
    pub(crate) fn cache_dir(&self) -> Option<&Arc<CacheDir>> {
        self.reader.dir()
    }

    /// Returns a result unchanged, and records any damage it reports.
    pub(crate) fn note<T>(&self, meta: &BlockMeta, result: Result<T, BlockError>) -> Result<T, BlockError> {
        self.quarantine.note(meta, result)
    }
}

/// Returns the reads of [`BlockReader::open`]: one object completely, and the end of the other.
pub(crate) fn opening_reads(meta: &BlockMeta) -> [(&str, Range<u64>); 2] {
    let series = &meta.series_object;
    let chunks = &meta.chunks_object;
    let tail_start = chunks.size_bytes.saturating_sub(chunks.tail_bytes);
    [(&series.key, 0..series.size_bytes), (&chunks.key, tail_start..chunks.size_bytes)]
}
