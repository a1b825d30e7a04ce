//! The disk abstraction for the log engine and for code that keeps files next to the log: files in directories.
//!
//! [`LockedDirectory`] is the real one; [`crate::memory::MemoryDisk`] keeps its files in memory and can lose what was not
//! synced. It is not a file system: no paths, no permissions, no order of names.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustix::io::Errno;

use crate::WalError;

/// The name of the file that is locked while a directory is used.
const LOCK_NAME: &str = "lock";

/// How much is zeroed at once when a file is created.
const ZERO_BYTES: usize = 1 << 20;

/// An open file of a [`Disk`].
pub trait DiskFile: Send + Sync {
    /// Fills the buffer from the offset; returns how many bytes there were, fewer only at the end of the file.
    ///
    /// # Errors
    /// Returns the disk's I/O error.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Writes all bytes at the offset; a shorter file grows. They may be lost, wholly or in part and in any
    /// order, until [`Self::sync`].
    ///
    /// # Errors
    /// Returns the disk's I/O error. The contents are then undefined.
    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()>;

    /// Makes everything written so far durable.
    ///
    /// # Errors
    /// Returns the disk's I/O error. The written bytes may or may not be lost, and a retry proves nothing.
    fn sync(&self) -> io::Result<()>;

    /// Returns how long to sleep before the next sync: a simulated disk is slow without holding up its thread.
    fn sync_delay(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns the length in bytes.
    ///
    /// # Errors
    /// Returns the disk's I/O error.
    fn length(&self) -> io::Result<u64>;
}

/// A directory of files, which may hold further directories.
pub trait Disk: Send + Sync {
    /// Lists the names of all files, in no order, without directories.
    ///
    /// # Errors
    /// Returns the disk's I/O error.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Creates a file of that many zero bytes, all of them allocated and durable. Replaces an existing file of that
    /// name.
    ///
    /// # Errors
    /// [`io::ErrorKind::StorageFull`] when it does not fit; nothing is left behind then.
    fn create(&self, name: &str, length: u64) -> io::Result<Arc<dyn DiskFile>>;

    /// Creates a file as [`Self::create`] does, but without waiting until zeros are written: the first write to
    /// each of its blocks may take longer instead.
    ///
    /// # Errors
    /// Fails like [`Self::create`].
    fn allocate(&self, name: &str, length: u64) -> io::Result<Arc<dyn DiskFile>> {
        self.create(name, length)
    }

    /// Opens a file.
    ///
    /// # Errors
    /// Returns the disk's I/O error.
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;

    /// Renames a file, replacing any file of the new name. Durable on return.
    ///
    /// # Errors
    /// Returns the disk's I/O error.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file. Durable on return.
    ///
    /// # Errors
    /// Returns the disk's I/O error.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Opens a directory in this one, which is created if it is not there.
    ///
    /// # Errors
    /// Returns the disk's I/O error.
    fn directory(&self, name: &str) -> io::Result<Arc<dyn Disk>>;

    /// Returns the directory's path in the file system, if it has one: files there can be linked and mapped.
    fn path(&self) -> Option<&Path> {
        None
    }
}

/// A directory of the file system, held by a lock against other processes as long as it or one within it is open.
pub struct LockedDirectory {
    path: PathBuf,
    handle: File,
    lock: Arc<File>,
}

impl LockedDirectory {
    /// Opens or creates a directory and locks it.
    ///
    /// # Errors
    /// [`WalError::Locked`] when another process holds it; [`WalError::Io`].
    pub fn open(path: impl Into<PathBuf>) -> Result<Self, WalError> {
        let path = path.into();
        let displayed = path.display().to_string();
        std::fs::create_dir_all(&path).map_err(WalError::io("create", &displayed))?;
        let handle = File::open(&path).map_err(WalError::io("open", &displayed))?;
        let lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(path.join(LOCK_NAME))
            .map_err(WalError::io("open the lock of", &displayed))?;
        rustix::fs::flock(&lock, rustix::fs::FlockOperation::NonBlockingLockExclusive)
            .map_err(|_| WalError::Locked { directory: displayed })?;
        Ok(Self { path, handle, lock: Arc::new(lock) })
    }
}

impl LockedDirectory {
    /// Creates a file and gives it its length; nothing is left behind when that fails.
    fn create_by(
        &self,
        name: &str,
        fill: impl FnOnce(&File) -> io::Result<()>,
    ) -> io::Result<Arc<dyn DiskFile>> {
        let path = self.path.join(name);
        let file = OpenOptions::new().create(true).truncate(true).read(true).write(true).open(&path)?;
        if let Err(error) = fill(&file) {
            drop(file);
            std::fs::remove_file(&path)?;
            return Err(error);
        }
        self.handle.sync_all()?;
        Ok(Arc::new(file))
    }
}

impl Disk for LockedDirectory {
    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(&self.path)? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                names.push(entry.file_name().to_string_lossy().into_owned());
            }
        }
        Ok(names)
    }

    fn create(&self, name: &str, length: u64) -> io::Result<Arc<dyn DiskFile>> {
        self.create_by(name, |file| fill_with_zeros(file, length))
    }

    fn allocate(&self, name: &str, length: u64) -> io::Result<Arc<dyn DiskFile>> {
        self.create_by(name, |file| reserve(file, length))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let file = OpenOptions::new().read(true).write(true).open(self.path.join(name))?;
        Ok(Arc::new(file))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        std::fs::rename(self.path.join(from), self.path.join(to))?;
        self.handle.sync_all()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        std::fs::remove_file(self.path.join(name))?;
        self.handle.sync_all()
    }

    fn directory(&self, name: &str) -> io::Result<Arc<dyn Disk>> {
        let path = self.path.join(name);
        std::fs::create_dir_all(&path)?;
        self.handle.sync_all()?;
        let handle = File::open(&path)?;
        Ok(Arc::new(Self { path, handle, lock: Arc::clone(&self.lock) }))
    }

    fn path(&self) -> Option<&Path> {
        Some(&self.path)
    }
}

/// Writes real zeros, not a hole: later writes then change no metadata, so a sync of data alone suffices.
fn fill_with_zeros(file: &File, length: u64) -> io::Result<()> {
    let zeros = vec![0; ZERO_BYTES];
    let mut at = 0;
    while at < length {
        let part = usize::try_from(length - at).unwrap_or(usize::MAX).min(ZERO_BYTES);
        file.write_all_at(&zeros[..part], at)?;
        at += part as u64;
    }
    file.sync_all()
}

/// Asks the file system to reserve the space. It reads as zeros; each sync after the first write to a block also writes
/// metadata.
fn reserve(file: &File, length: u64) -> io::Result<()> {
    match rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), 0, length) {
        Ok(()) => file.sync_all(),
        Err(full @ (Errno::NOSPC | Errno::DQUOT)) => Err(full.into()),
        // Not every file system supports this.
        Err(_) => fill_with_zeros(file, length),
    }
}

impl DiskFile for File {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            match FileExt::read_at(self, &mut buffer[filled..], offset + filled as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(data, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }
}
