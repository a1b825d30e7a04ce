//! The cache in front of the object store: pages in memory and on disk, complete series objects and tails on disk.
//!
//! Objects of blocks never change, so entries never become stale; the least recently used ones are evicted. A page is
//! cached from its second use on (`memory`), so that reading a year once evicts nothing; data for opening a block is
//! cached at once. Data from disk is verified by its checksum, and fetched again if that fails. If the disk is full or
//! cannot be written, reads continue without it: this is counted, and logged once until it works again.
//!
//! Missing pages that are close together are fetched in as few requests as without a cache, and equal concurrent
//! requests are sent once.

mod dir;
mod entry;
mod memory;

use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use block::{BlockError, CachedPage, RangeReader, UnpackedPage, coalesce, read_exact, slice};
use bytes::Bytes;
use futures::future::try_join_all;
use storage::MemoryCache;

pub(crate) use dir::CacheDir;
pub(crate) use entry::EntryKey;
pub(crate) use memory::{PageMemory, PageUse};

use crate::joined::SingleFlight;
use crate::metrics::CacheMetrics;

/// Reads through the cache. Equal concurrent reads are joined, even without a cache.
pub(crate) struct CachedReader {
    inner: Arc<dyn RangeReader>,
    memory: PageMemory,
    dir: Option<Arc<CacheDir>>,
    joined: SingleFlight<EntryKey, Bytes>,
    metrics: CacheMetrics,
}

impl MemoryCache for CachedReader {
    fn size_bytes(&self) -> u64 {
        self.memory.bytes()
    }

    fn evict(&self, bytes: u64) {
        self.memory.evict(bytes);
        self.metrics.memory_bytes.set(self.memory.bytes() as i64);
    }
}

impl CachedReader {
    pub(crate) fn new(
        inner: Arc<dyn RangeReader>,
        memory: PageMemory,
        dir: Option<Arc<CacheDir>>,
        metrics: CacheMetrics,
    ) -> Self {
        Self { inner, memory, dir, joined: SingleFlight::new(), metrics }
    }

    /// Returns the disk cache, if there is one.
    pub(crate) fn dir(&self) -> Option<&Arc<CacheDir>> {
        self.dir.as_ref()
    }

    /// Reads cached pages from memory; returns those used for the second time.
    fn read_memory(&self, keys: &[EntryKey], found: &mut [Option<CachedPage>]) -> Vec<(EntryKey, Bytes)> {
        let mut second = Vec::new();
        for (key, entry) in keys.iter().zip(found) {
            let Some(page) = self.memory.get(key.name()) else { continue };
            if let CachedPage::Packed(bytes) = &page {
                second.push((key.clone(), bytes.clone()));
            }
            *entry = Some(page);
            self.metrics.memory_hits.inc();
        }
        second
    }

    /// Reads missing pages from the disk cache.
    async fn read_disk(&self, keys: &[EntryKey], found: &mut [Option<CachedPage>]) {
        let missing = missing_of(keys, found);
        let Some(dir) = self.dir.clone().filter(|_| !missing.is_empty()) else { return };
        let load = move || missing.into_iter().map(|(at, key)| (at, dir.load(&key))).collect::<Vec<_>>();
        for (at, bytes) in tokio::task::spawn_blocking(load).await.unwrap_or_default() {
            if let Some(bytes) = bytes {
                self.metrics.disk_hits.inc();
                self.memory.keep(keys[at].name(), bytes.clone());
                found[at] = Some(CachedPage::Packed(bytes));
            }
        }
    }

    /// Reads missing pages from the object store; adds those used for the second time to `second`.
    async fn read_store(
        &self,
        keys: &[EntryKey],
        found: &mut [Option<CachedPage>],
        second: &mut Vec<(EntryKey, Bytes)>,
    ) -> Result<(), BlockError> {
        let missing = missing_of(keys, found);
        self.metrics.misses.inc_by(missing.len() as u64);
        let groups = coalesce(missing.iter().map(|(_, key)| key.range()));
        let reads = groups.into_iter().map(|group| {
            let missing = &missing[group];
            let whole = missing[0].1.range().start..missing[missing.len() - 1].1.range().end;
            async move {
                let request = EntryKey::new(&missing[0].1.object, whole.clone());
                let inner = Arc::clone(&self.inner);
                let requested = request.clone();
                let read = || async move { read_exact(&*inner, &requested.object, requested.range()).await };
                Ok::<_, BlockError>((missing, whole, self.joined.run(request, read).await?))
            }
        });
        for (missing, whole, bytes) in try_join_all(reads).await? {
            for (at, key) in missing {
                let part = slice(&bytes, &whole, &key.range());
                if self.memory.admit(key.name(), &part) == PageUse::Second {
                    second.push((key.clone(), part.clone()));
                }
                found[*at] = Some(CachedPage::Packed(part));
            }
        }
        Ok(())
    }

    async fn store(&self, entries: Vec<(EntryKey, Bytes)>) {
        let Some(dir) = self.dir.clone().filter(|_| !entries.is_empty()) else { return };
        let store = move || entries.iter().for_each(|(key, bytes)| dir.store(key, bytes));
        // Waiting limits the number of concurrent writes; the response does not depend on them.
        let _ = tokio::task::spawn_blocking(store).await;
    }
}

#[async_trait]
impl RangeReader for CachedReader {
    async fn read(&self, key: &str, range: Range<u64>) -> Result<Bytes, BlockError> {
        let entry = EntryKey::new(key, range);
        let inner = Arc::clone(&self.inner);
        let dir = self.dir.clone();
        let metrics = self.metrics.clone();
        let read = entry.clone();
        self.joined.run(entry, || read_through(inner, dir, metrics, read)).await
    }

    async fn read_parts(&self, key: &str, parts: &[Range<u64>]) -> Result<Vec<CachedPage>, BlockError> {
        let keys: Vec<EntryKey> = parts.iter().map(|part| EntryKey::new(key, part.clone())).collect();
        let mut found: Vec<Option<CachedPage>> = vec![None; keys.len()];
        let mut second = self.read_memory(&keys, &mut found);
        self.read_disk(&keys, &mut found).await;
        self.read_store(&keys, &mut found, &mut second).await?;
        self.metrics.memory_bytes.set(self.memory.bytes() as i64);
        self.store(second).await;
        Ok(found.into_iter().map(|bytes| bytes.expect("the store gave what was missing")).collect())
    }

    fn keep_unpacked(&self, key: &str, range: Range<u64>, page: UnpackedPage) {
        self.memory.keep_unpacked(EntryKey::new(key, range).name(), page);
        self.metrics.memory_bytes.set(self.memory.bytes() as i64);
    }

    fn spool_dir(&self) -> Option<&std::path::Path> {
        self.dir.as_deref().map(CacheDir::root)
    }

    fn spool_failure_callback(&self) -> Option<Arc<dyn Fn() + Send + Sync>> {
        let failures = self.metrics.spool_failures.clone();
        Some(Arc::new(move || {
            failures.inc();
        }))
    }

    async fn forget(&self, key: &str, range: Range<u64>) {
        let name = EntryKey::new(key, range).name();
        self.memory.forget(name);
        if let Some(dir) = self.dir.clone() {
            // The directory counts failures; the entry is removed from its index in any case.
            let _ = tokio::task::spawn_blocking(move || dir.forget(name)).await;
        }
    }
}

fn missing_of(keys: &[EntryKey], found: &[Option<CachedPage>]) -> Vec<(usize, EntryKey)> {
    let missing = keys.iter().zip(found).enumerate().filter(|(_, (_, bytes))| bytes.is_none());
    missing.map(|(at, (key, _))| (at, key.clone())).collect()
}

async fn read_through(
    inner: Arc<dyn RangeReader>,
    dir: Option<Arc<CacheDir>>,
    metrics: CacheMetrics,
    entry: EntryKey,
) -> Result<Bytes, BlockError> {
    let Some(dir) = dir else { return inner.read(&entry.object, entry.range()).await };
    let cache = Arc::clone(&dir);
    let key = entry.clone();
    let cached = tokio::task::spawn_blocking(move || cache.load(&key)).await.ok().flatten();
    if let Some(bytes) = cached {
        metrics.disk_hits.inc();
        return Ok(bytes);
    }
    metrics.misses.inc();
    let bytes = inner.read(&entry.object, entry.range()).await?;
    let stored = bytes.clone();
    // Waiting limits the number of concurrent writes; the response does not depend on them.
    let _ = tokio::task::spawn_blocking(move || dir.store(&entry, &stored)).await;
    Ok(bytes)
}
