//! The directory of cache entries. All functions block: call them from a blocking thread.
//!
//! Life cycle: [`CacheDir::open`] creates the directory; [`CacheDir::take_over`] finds the entries of an earlier run
//! and removes unfinished files. That takes seconds for a full cache; until then these entries are not used. Only one
//! process may use a directory.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use model::lru::LruMap;
use parking_lot::Mutex;

use super::entry::{EntryKey, EntryName};
use crate::metrics::CacheMetrics;

/// Suffix of files that are being written.
const UNFINISHED_SUFFIX: &str = ".tmp";
/// The last use of an entry is updated on disk if the stored time is older than this.
const USE_TIME_PRECISION: Duration = Duration::from_secs(600);

/// If the disk is full, one in this many bytes of the cache is evicted.
const FULL_DISK_SHARE: u64 = 16;

/// Cache entries on disk, bounded by size.
pub(crate) struct CacheDir {
    root: PathBuf,
    size_bytes_max: u64,
    index: Mutex<LruMap<EntryName, ()>>,
    metrics: CacheMetrics,
    /// Whether the last use of the disk failed, so that a broken disk is logged once.
    is_failing: AtomicBool,
    /// Whether the disk was ever full.
    was_full: AtomicBool,
    /// Whether the index contains the entries of the earlier run.
    is_complete: AtomicBool,
    next_unfinished: AtomicU64,
    /// Unfinished files older than this belong to an earlier run.
    opened: SystemTime,
}

impl CacheDir {
    /// Opens a directory; creates it if missing.
    ///
    /// # Errors
    /// Returns the file system's error when the directory cannot be created.
    #[expect(clippy::disallowed_methods, reason = "compared with the times of files")]
    pub(crate) fn open(root: &Path, size_bytes_max: u64, metrics: CacheMetrics) -> io::Result<Self> {
        fs::create_dir_all(root)?;
        Ok(Self {
            root: root.to_owned(),
            size_bytes_max,
            index: Mutex::new(LruMap::new(size_bytes_max)),
            metrics,
            is_failing: AtomicBool::new(false),
            was_full: AtomicBool::new(false),
            is_complete: AtomicBool::new(false),
            next_unfinished: AtomicU64::new(0),
            opened: SystemTime::now(),
        })
    }

    /// Adds the entries of an earlier run; entries written meanwhile count as newer.
    pub(crate) fn take_over(&self) {
        match self.find() {
            Ok(found) => {
                let gone = self.index.lock().insert_oldest(found);
                self.metrics.evictions.inc_by(gone.len() as u64);
                gone.into_iter().for_each(|name| self.remove_file(name));
            }
            Err(error) => self.failed("listing", &error),
        }
        self.is_complete.store(true, Ordering::Relaxed);
        self.update_gauges();
    }

    /// Returns all entries, most recently used first.
    fn find(&self) -> io::Result<Vec<(EntryName, (), u64)>> {
        let mut found = Vec::new();
        for folder in fs::read_dir(&self.root)? {
            let folder = folder?;
            if folder.file_type()?.is_dir() {
                self.collect(&folder.path(), &mut found)?;
            }
        }
        found.sort_unstable_by_key(|(used, ..)| std::cmp::Reverse(*used));
        Ok(found.into_iter().map(|(_, name, size)| (name, (), size)).collect())
    }

    /// Collects the entries of one folder and removes unfinished files of an earlier run; ignores other files.
    fn collect(&self, folder: &Path, found: &mut Vec<(SystemTime, EntryName, u64)>) -> io::Result<()> {
        for file in fs::read_dir(folder)? {
            let file = file?;
            let Some(text) = file.file_name().to_str().map(str::to_owned) else { continue };
            let metadata = match file.metadata() {
                // Evicted or renamed since the folder was listed.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                metadata => metadata?,
            };
            if text.ends_with(UNFINISHED_SUFFIX) {
                if metadata.modified()? < self.opened {
                    fs::remove_file(file.path())?;
                }
            } else if let Some(name) = EntryName::parse(&text) {
                found.push((metadata.modified()?, name, metadata.len()));
            }
        }
        Ok(())
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the current size limit.
    pub(crate) fn size_bytes_max(&self) -> u64 {
        self.size_bytes_max
    }

    /// Returns whether an entry exists, without counting that as a use.
    pub(crate) fn contains(&self, key: &EntryKey) -> bool {
        self.index.lock().contains(&key.name())
    }

    /// Returns the bytes of an intact entry; removes a damaged one.
    pub(crate) fn load(&self, key: &EntryKey) -> Option<Bytes> {
        let name = key.name();
        self.index.lock().get(&name)?;
        let path = self.path(name);
        let file = match read(&path) {
            Ok(file) => file,
            Err(error) => {
                self.remove(name);
                if error.kind() != io::ErrorKind::NotFound {
                    self.failed("reading", &error);
                }
                return None;
            }
        };
        let payload = key.payload(&file);
        if payload.is_none() {
            tracing::warn!(path = %path.display(), object = %key.object, "damaged cache entry; fetching it again");
            self.metrics.corrupt.inc();
            self.remove(name);
        }
        payload
    }

    /// Writes an entry and evicts the least recently used ones; failures are counted, not returned.
    pub(crate) fn store(&self, key: &EntryKey, payload: &[u8]) {
        let name = key.name();
        let (header, crc) = key.frame(payload);
        let size = (header.len() + payload.len() + crc.len()) as u64;
        if size > self.size_bytes_max {
            return;
        }
        let parts = [&header, payload, &crc];
        let written = match self.write(name, &parts) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull && self.give_way(&error) => {
                self.write(name, &parts)
            }
            written => written,
        };
        match written {
            Ok(()) => {
                if self.is_failing.swap(false, Ordering::Relaxed) {
                    tracing::info!(path = %self.root.display(), "cache disk recovered");
                }
                self.insert(name, size);
            }
            Err(error) => {
                self.metrics.write_failures.inc();
                self.failed("writing", &error);
            }
        }
    }

    /// Removes an entry, if it exists.
    pub(crate) fn forget(&self, name: EntryName) {
        self.remove(name);
    }

    /// Shrinks the cache below its current size if the disk is full although the cache is below its limit. Returns
    /// whether anything was evicted. Does nothing before the entries of an earlier run are known: the cache would seem
    /// almost empty, and would stay that small.
    fn give_way(&self, error: &io::Error) -> bool {
        if !self.is_complete.load(Ordering::Relaxed) {
            return false;
        }
        let (gone, limit) = {
            let mut index = self.index.lock();
            let limit = index.weight() - index.weight() / FULL_DISK_SHARE;
            (index.set_weight_max(limit), limit)
        };
        if !self.was_full.swap(true, Ordering::Relaxed) {
            let path = self.root.display();
            tracing::warn!(%path, limit, %error, "cache disk full; reducing the cache size");
        }
        self.metrics.evictions.inc_by(gone.len() as u64);
        gone.iter().for_each(|(name, ())| self.remove_file(*name));
        self.update_gauges();
        !gone.is_empty()
    }

    /// Returns whether the disk was ever full, or is failing: then nothing should be prefetched.
    pub(crate) fn is_short_of_room(&self) -> bool {
        self.was_full.load(Ordering::Relaxed) || self.is_failing.load(Ordering::Relaxed)
    }

    fn path(&self, name: EntryName) -> PathBuf {
        let (folder, file) = name.path();
        self.root.join(folder).join(file)
    }

    /// Writes a file under a temporary name first, so that files with their final name are complete unless the machine
    /// crashed.
    fn write(&self, name: EntryName, parts: &[&[u8]]) -> io::Result<()> {
        let (folder, file) = name.path();
        let folder = self.root.join(folder);
        let number = self.next_unfinished.fetch_add(1, Ordering::Relaxed);
        let unfinished = folder.join(format!("{file}.{number}{UNFINISHED_SUFFIX}"));
        let write = || {
            fs::create_dir_all(&folder)?;
            let mut out = File::create(&unfinished)?;
            parts.iter().try_for_each(|part| out.write_all(part))?;
            fs::rename(&unfinished, folder.join(&file))
        };
        write().inspect_err(|_| {
            // An unfinished file must not stay on a full disk; it may not exist.
            let _ = fs::remove_file(&unfinished);
        })
    }

    fn insert(&self, name: EntryName, size: u64) {
        let gone = self.index.lock().insert(name, (), size);
        for (evicted, ()) in gone.into_iter().filter(|(evicted, ())| *evicted != name) {
            self.metrics.evictions.inc();
            self.remove_file(evicted);
        }
        self.update_gauges();
    }

    fn remove(&self, name: EntryName) {
        self.index.lock().remove(&name);
        self.remove_file(name);
        self.update_gauges();
    }

    fn remove_file(&self, name: EntryName) {
        match fs::remove_file(self.path(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => self.failed("removing", &error),
            _ => {}
        }
    }

    fn failed(&self, operation: &'static str, error: &io::Error) {
        if !self.is_failing.swap(true, Ordering::Relaxed) {
            let path = self.root.display();
            tracing::warn!(%path, operation, %error, "cache disk failing; reading without it");
        }
    }

    fn update_gauges(&self) {
        let index = self.index.lock();
        self.metrics.entries.set(index.len() as i64);
        self.metrics.bytes.set(index.weight() as i64);
    }
}

/// Reads a file, and updates its last use on disk.
#[expect(clippy::disallowed_methods, reason = "compared with the times of files")]
fn read(path: &Path) -> io::Result<Bytes> {
    let mut file = File::open(path)?;
    let metadata = file.metadata()?;
    let mut bytes = Vec::with_capacity(metadata.len() as usize + 1);
    file.read_to_end(&mut bytes)?;
    let now = SystemTime::now();
    if now.duration_since(metadata.modified()?).is_ok_and(|age| age > USE_TIME_PRECISION) {
        // Only affects the order after a restart, so failures do not matter.
        let _ = file.set_modified(now);
    }
    Ok(bytes.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_at_the_start_does_not_cost_what_an_earlier_run_left() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let open = || CacheDir::open(root.path(), 1 << 20, CacheMetrics::default()).expect("it can be made");
        let keys: Vec<EntryKey> =
            (0..32).map(|at| EntryKey::new("object", at * 100..at * 100 + 100)).collect();
        let earlier = open();
        keys.iter().for_each(|key| earlier.store(key, &[7; 100]));
        let kept = |cache: &CacheDir| keys.iter().filter(|key| cache.load(key).is_some()).count();
        assert_eq!(kept(&earlier), keys.len());
        drop(earlier);

        let full = io::Error::from(io::ErrorKind::StorageFull);
        let cache = open();
        assert!(!cache.give_way(&full), "nothing is known yet that could go");
        cache.take_over();
        assert_eq!(kept(&cache), keys.len());
        assert!(cache.give_way(&full));
        let left = kept(&cache);
        assert!((keys.len() - 4..keys.len()).contains(&left), "{left} of {}", keys.len());
    }
}
