//! A disk in memory that can fail like a real one: lose power, refuse to sync, be slow, be full.
//!
//! Names are durable at once; contents, and with them how far a file has grown, only after a sync. For simulation and
//! tests.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};

use crate::disk::{Disk, DiskFile};

/// The unit that a power failure keeps or loses as a whole.
const SECTOR_BYTES: usize = 512;

#[derive(Clone, Copy, Debug, Default)]
struct DiskFaults {
    sync_delay: Duration,
    sync_fails: bool,
    full: bool,
}

/// Files in memory; clones share them.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    /// The prefix of this directory's file names; empty for the disk itself.
    prefix: String,
    files: Arc<Mutex<BTreeMap<String, Arc<MemoryFile>>>>,
    faults: Arc<Mutex<DiskFaults>>,
    /// Whether there is power. Every change takes the read lock; a power failure takes the write lock, so it
    /// hits all files at the same moment.
    power: Arc<RwLock<PowerState>>,
    fuse: Arc<PowerFuse>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum PowerState {
    #[default]
    On,
    Failed,
}

/// How many changes the disk still makes; no limit by default.
struct PowerFuse(AtomicU64);

impl Default for PowerFuse {
    fn default() -> Self {
        Self(AtomicU64::new(u64::MAX))
    }
}

impl PowerFuse {
    /// Counts a change; fails if the power is off.
    fn spend(&self) -> io::Result<()> {
        let spent = self.0.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| match left {
            u64::MAX => Some(u64::MAX),
            left => left.checked_sub(1),
        });
        spent.map(|_| ()).map_err(|_| io::Error::other("the power has failed"))
    }
}

struct MemoryFile {
    contents: Mutex<FileContents>,
    faults: Arc<Mutex<DiskFaults>>,
    power: Arc<RwLock<PowerState>>,
    fuse: Arc<PowerFuse>,
}

/// The bytes as readers see them, the bytes that would survive, and the sectors in which they differ.
struct FileContents {
    seen: Vec<u8>,
    durable: Vec<u8>,
    dirty: Vec<bool>,
}

impl MemoryDisk {
    /// Delays each sync by this time of tokio's clock.
    pub fn set_sync_delay(&self, delay: Duration) {
        self.faults.lock().sync_delay = delay;
    }

    /// Makes every sync fail from now on.
    pub fn fail_syncs(&self) {
        self.faults.lock().sync_fails = true;
    }

    /// Refuses new and growing files, or accepts them again.
    pub fn set_full(&self, full: bool) {
        self.faults.lock().full = full;
    }

    /// Makes the disk do that many more changes (writes, syncs, new, renamed and removed files) and then none:
    /// the power fails between any two. [`Self::after_power_failure`] then returns what is left.
    pub fn fail_power_after(&self, changes: u64) {
        self.fuse.0.store(changes, Ordering::SeqCst);
    }

    /// Returns the disk as it would be found after a power failure now, with the faults gone.
    ///
    /// Each sector that was not synced is kept when `keep` says so. On the old disk, every further sync fails.
    pub fn after_power_failure(&self, mut keep: impl FnMut() -> bool) -> Self {
        let disk = Self::default();
        let mut power = self.power.write();
        *power = PowerState::Failed;
        for (name, file) in self.files.lock().iter() {
            let contents = file.contents.lock();
            let mut bytes = contents.durable.clone();
            for sector in (0..contents.dirty.len()).filter(|sector| contents.dirty[*sector]) {
                let range = contents.sector(sector);
                if keep() {
                    bytes.resize(bytes.len().max(range.end), 0);
                    bytes[range.clone()].copy_from_slice(&contents.seen[range]);
                }
            }
            disk.insert(name, bytes);
        }
        disk
    }

    fn name(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Returns a copy of a file's bytes as readers see them.
    pub fn bytes(&self, name: &str) -> Option<Vec<u8>> {
        self.files.lock().get(&self.name(name)).map(|file| file.contents.lock().seen.clone())
    }

    /// Creates or replaces a file with these bytes, all durable.
    pub fn insert(&self, name: &str, bytes: Vec<u8>) {
        self.files.lock().insert(self.name(name), Arc::new(MemoryFile::new(self, bytes)));
    }
}

impl FileContents {
    fn sector(&self, sector: usize) -> Range<usize> {
        sector * SECTOR_BYTES..((sector + 1) * SECTOR_BYTES).min(self.seen.len())
    }
}

impl MemoryFile {
    fn new(disk: &MemoryDisk, bytes: Vec<u8>) -> Self {
        let dirty = vec![false; bytes.len().div_ceil(SECTOR_BYTES)];
        Self {
            contents: Mutex::new(FileContents { seen: bytes.clone(), durable: bytes, dirty }),
            faults: Arc::clone(&disk.faults),
            power: Arc::clone(&disk.power),
            fuse: Arc::clone(&disk.fuse),
        }
    }
}

fn not_found() -> io::Error {
    io::Error::from(io::ErrorKind::NotFound)
}

impl Disk for MemoryDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        let files = self.files.lock();
        let here = files.keys().filter_map(|name| name.strip_prefix(&self.prefix));
        Ok(here.filter(|name| !name.contains('/')).map(str::to_owned).collect())
    }

    fn create(&self, name: &str, length: u64) -> io::Result<Arc<dyn DiskFile>> {
        self.fuse.spend()?;
        if self.faults.lock().full {
            return Err(io::Error::from(io::ErrorKind::StorageFull));
        }
        let length = usize::try_from(length).map_err(io::Error::other)?;
        self.insert(name, vec![0; length]);
        self.open(name)
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let file: Arc<MemoryFile> = self.files.lock().get(&self.name(name)).cloned().ok_or_else(not_found)?;
        Ok(file)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.fuse.spend()?;
        let _power = self.power.read();
        let mut files = self.files.lock();
        let file = files.remove(&self.name(from)).ok_or_else(not_found)?;
        files.insert(self.name(to), file);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.fuse.spend()?;
        self.files.lock().remove(&self.name(name)).map(|_| ()).ok_or_else(not_found)
    }

    fn directory(&self, name: &str) -> io::Result<Arc<dyn Disk>> {
        Ok(Arc::new(Self { prefix: format!("{}{name}/", self.prefix), ..self.clone() }))
    }
}

impl DiskFile for MemoryFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let contents = self.contents.lock();
        let start = usize::try_from(offset).map_err(io::Error::other)?.min(contents.seen.len());
        let count = buffer.len().min(contents.seen.len() - start);
        buffer[..count].copy_from_slice(&contents.seen[start..start + count]);
        Ok(count)
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.fuse.spend()?;
        let _power = self.power.read();
        let mut contents = self.contents.lock();
        let start = usize::try_from(offset).map_err(io::Error::other)?;
        let end = start + data.len();
        if end > contents.seen.len() {
            if self.faults.lock().full {
                return Err(io::Error::from(io::ErrorKind::StorageFull));
            }
            contents.seen.resize(end, 0);
            contents.dirty.resize(end.div_ceil(SECTOR_BYTES), false);
        }
        contents.seen[start..end].copy_from_slice(data);
        contents.dirty[start / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES)].fill(true);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.fuse.spend()?;
        let faults = *self.faults.lock();
        if faults.sync_fails {
            return Err(io::Error::other("injected sync failure"));
        }
        let power = self.power.read();
        if *power == PowerState::Failed {
            return Err(io::Error::other("the power has failed"));
        }
        let contents = &mut *self.contents.lock();
        contents.durable.resize(contents.seen.len(), 0);
        for sector in 0..contents.dirty.len() {
            if std::mem::take(&mut contents.dirty[sector]) {
                let range = contents.sector(sector);
                contents.durable[range.clone()].copy_from_slice(&contents.seen[range]);
            }
        }
        Ok(())
    }

    fn sync_delay(&self) -> Duration {
        self.faults.lock().sync_delay
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.contents.lock().seen.len() as u64)
    }
}
