//! Files that a group's snapshots reference.
//!
//! Each is named by the hash of its bytes and immutable, so snapshots share it: a new snapshot adds only new files, by
//! hard link if there is a file system. The next [`SharedFileStore::sweep`] removes files that no snapshot references, and the
//! next start removes what a killed process left.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use wal::disk::{Disk, DiskFile};
use xxhash_rust::xxh3::xxh3_128;

use crate::api::{FoundFile, SharedFile, SnapshotFiles};

/// Name of a referenced file in a snapshot's description.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct FileName {
    pub(crate) hash: u128,
    pub(crate) bytes: u64,
}

/// The shared files of a group.
pub(crate) struct SharedFileStore {
    directory: Arc<dyn Disk>,
    known: Mutex<BTreeMap<FileName, StoredFile>>,
}

#[derive(Clone, Copy, Default)]
struct StoredFile {
    /// Number of snapshots that reference it, finished or in progress.
    holds: usize,
    is_durable: bool,
}

/// Keeps files for a snapshot until it is dropped.
pub(crate) struct HeldFiles {
    files: Arc<SharedFileStore>,
    names: Vec<FileName>,
}

impl FileName {
    pub(crate) fn from_file(file: &SharedFile) -> Self {
        Self { hash: file.hash, bytes: file.bytes.len() as u64 }
    }

    pub(crate) fn text(self) -> String {
        format!("{:032x}", self.hash)
    }
}

impl SharedFileStore {
    pub(crate) fn new(directory: Arc<dyn Disk>) -> Arc<Self> {
        Arc::new(Self { directory, known: Mutex::default() })
    }

    /// Removes all files except those of the newest snapshot on start.
    pub(crate) fn begin_with(&self, newest: &[FileName]) -> io::Result<()> {
        let mut stored = self.directory.list()?;
        let mut known = self.known.lock();
        for name in newest {
            if let Some(at) = stored.iter().position(|stored| *stored == name.text()) {
                stored.swap_remove(at);
                known.entry(*name).or_default().is_durable = true;
            }
        }
        stored.iter().try_for_each(|name| self.remove(name))
    }

    /// Keeps files with these names from now on, whether or not they are stored yet.
    pub(crate) fn hold(self: &Arc<Self>, names: Vec<FileName>) -> HeldFiles {
        let mut known = self.known.lock();
        names.iter().for_each(|name| known.entry(*name).or_default().holds += 1);
        HeldFiles { files: Arc::clone(self), names }
    }

    fn is_durable(&self, name: FileName) -> bool {
        self.known.lock().get(&name).is_some_and(|known| known.is_durable)
    }

    fn set_durable(&self, name: FileName) {
        self.known.lock().entry(name).or_default().is_durable = true;
    }

    /// Makes held files durable, by hard link where possible.
    pub(crate) fn add(&self, files: &[SharedFile]) -> io::Result<()> {
        let mut added = Vec::new();
        for file in files.iter().filter(|file| !self.is_durable(FileName::from_file(file))) {
            let name = FileName::from_file(file);
            let linked = self.directory.path().zip(file.path.as_deref());
            let linked = linked.map(|(directory, path)| link(path, &directory.join(name.text())));
            if !matches!(linked, Some(Ok(()))) {
                self.write(name, &file.bytes)?;
            }
            added.push(name);
        }
        if let Some(directory) = self.directory.path().filter(|_| !added.is_empty()) {
            File::open(directory)?.sync_all()?;
        }
        added.into_iter().for_each(|name| self.set_durable(name));
        Ok(())
    }

    fn write(&self, name: FileName, bytes: &[u8]) -> io::Result<()> {
        let file = self.directory.create(&name.text(), 0)?;
        file.write_at(bytes, 0)?;
        file.sync()
    }

    /// Stores a file received from another replica; returns whether its hash is right.
    pub(crate) fn receive(&self, name: FileName, bytes: &Bytes) -> io::Result<bool> {
        if xxh3_128(bytes) != name.hash || bytes.len() as u64 != name.bytes {
            return Ok(false);
        }
        self.write(name, bytes)?;
        self.set_durable(name);
        Ok(true)
    }

    /// Removes files that no snapshot references.
    pub(crate) fn sweep(&self) -> io::Result<()> {
        let mut known = self.known.lock();
        let unheld: Vec<FileName> =
            known.iter().filter(|(_, known)| known.holds == 0).map(|(name, _)| *name).collect();
        for name in unheld {
            known.remove(&name);
            match self.remove(&name.text()) {
                // Announced, but never received.
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Removes a file; after a power failure it may reappear until the next start.
    fn remove(&self, name: &str) -> io::Result<()> {
        match self.directory.path() {
            Some(directory) => std::fs::remove_file(directory.join(name)),
            None => self.directory.remove(name),
        }
    }
}

/// Hard-links a file, replacing any file of that name, and syncs its bytes.
fn link(from: &Path, to: &Path) -> io::Result<()> {
    match std::fs::remove_file(to) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    std::fs::hard_link(from, to)?;
    File::open(to)?.sync_all()
}

impl HeldFiles {
    pub(crate) fn names(&self) -> &[FileName] {
        &self.names
    }

    /// Returns the size of all files together.
    pub(crate) fn bytes(&self) -> u64 {
        self.names.iter().map(|name| name.bytes).sum()
    }

    /// Opens one of the files.
    pub(crate) fn open(&self, name: FileName) -> io::Result<Arc<dyn DiskFile>> {
        self.files.directory.open(&name.text())
    }

    /// Returns the first file that is not stored yet.
    pub(crate) fn first_missing(&self) -> Option<FileName> {
        self.names.iter().copied().find(|name| !self.files.is_durable(*name))
    }
}

impl Drop for HeldFiles {
    fn drop(&mut self) {
        let mut known = self.files.known.lock();
        for name in &self.names {
            let known = known.get_mut(name);
            known.expect("held files are known").holds -= 1;
        }
    }
}

impl SnapshotFiles for HeldFiles {
    fn find(&self, hash: u128) -> io::Result<FoundFile> {
        let name = self.names.iter().find(|name| name.hash == hash).ok_or(io::ErrorKind::NotFound)?;
        if let Some(directory) = self.files.directory.path() {
            return Ok(FoundFile::Path(directory.join(name.text())));
        }
        let file = self.open(*name)?;
        let mut bytes = vec![0; usize::try_from(file.length()?).map_err(io::Error::other)?];
        let count = file.read_at(&mut bytes, 0)?;
        bytes.truncate(count);
        Ok(FoundFile::Memory(bytes.into()))
    }
}

#[cfg(test)]
mod tests {
    use wal::disk::LockedDirectory;
    use wal::memory::MemoryDisk;

    use super::*;

    fn shared(text: &str, path: Option<&Path>) -> SharedFile {
        let bytes = Bytes::from(text.to_owned());
        SharedFile { hash: xxh3_128(&bytes), bytes, path: path.map(Path::to_owned) }
    }

    fn check(directory: Arc<dyn Disk>, path: Option<&Path>) {
        let files = SharedFileStore::new(Arc::clone(&directory));
        let all: Vec<SharedFile> = ["a", "b", "c"].map(|text| shared(text, path)).to_vec();
        let names: Vec<FileName> = all.iter().map(FileName::from_file).collect();
        let first = files.hold(names[..2].to_vec());
        assert_eq!(first.first_missing(), Some(names[0]));
        files.add(&all[..2]).unwrap();
        assert_eq!(first.first_missing(), None);
        let second = files.hold(names[1..].to_vec());
        assert!(!files.receive(names[2], &all[0].bytes).unwrap(), "other bytes than announced");
        assert!(files.receive(names[2], &all[2].bytes).unwrap());
        files.sweep().unwrap();
        assert_eq!(directory.list().unwrap().len(), 3);
        drop(first);
        files.sweep().unwrap();
        assert_eq!((directory.list().unwrap().len(), second.first_missing()), (2, None));
        assert!(second.find(names[0].hash).is_err() && second.find(names[1].hash).is_ok());

        directory.create("left by a killed process", 0).unwrap();
        let restarted = SharedFileStore::new(Arc::clone(&directory));
        restarted.begin_with(&names[1..2]).unwrap();
        assert_eq!(directory.list().unwrap(), [names[1].text()]);
        assert_eq!(restarted.hold(names[1..].to_vec()).first_missing(), Some(names[2]));
    }

    #[test]
    fn files_stay_as_long_as_a_snapshot_holds_them() {
        check(Arc::new(MemoryDisk::default()), None);
        let dir = tempfile::tempdir().unwrap();
        let directory = LockedDirectory::open(dir.path()).unwrap().directory("files").unwrap();
        check(Arc::clone(&directory), None);
        // A file that cannot be linked is written instead.
        let directory = LockedDirectory::open(dir.path().join("other")).unwrap().directory("files").unwrap();
        check(directory, Some(Path::new("/nonexistent")));
    }
}
