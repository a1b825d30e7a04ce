//! Memory-maps a local file: the crate's only unsafe code.
//!
//! A file that the head writes keeps its name as long as it is mapped, so that a snapshot can link it; the next process
//! that opens the directory removes what a killed one left. A file of a snapshot is only read.
//!
//! Pages that are read become resident and count as memory of the process, though the system takes them back when it needs
//! them; [`MappedFile::evict`] gives them back at once.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use memmap2::{Mmap, UncheckedAdvice};
use tempfile::TempPath;

/// How the names of the head's files begin.
const PREFIX: &str = "segment-";

/// An immutable file, whole, in memory.
#[derive(Debug)]
pub(crate) struct MappedFile {
    map: Mmap,
    /// Its path; the file is removed when this value is dropped. `None` when the file belongs to a snapshot.
    path: Option<TempPath>,
}

impl MappedFile {
    /// Writes bytes to a new file of a directory and maps it.
    pub(crate) fn from_bytes(bytes: &[u8], directory: &Path) -> io::Result<Self> {
        let (mut file, path) = tempfile::Builder::new().prefix(PREFIX).tempfile_in(directory)?.into_parts();
        file.write_all(bytes)?;
        Ok(Self { map: map(&file)?, path: Some(path) })
    }

    /// Maps a file of a snapshot, which may be unlinked while it is mapped.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self { map: map(&File::open(path)?)?, path: None })
    }

    /// Returns the name that the file has here.
    pub(crate) fn path(&self) -> Option<&Path> {
        self.path.as_deref()
    }

    /// Drops its pages from the memory of the process; the next read loads them again.
    pub(crate) fn evict(&self) {
        // SAFETY: this advice loses changes that were made through the map alone. This is a shared map of a file that is
        // only read: its pages are the file's, whatever becomes of them.
        let advised = unsafe { self.map.unchecked_advise(UncheckedAdvice::DontNeed) };
        // Advice may be refused: then the pages stay for longer.
        drop(advised);
    }
}

impl AsRef<[u8]> for MappedFile {
    fn as_ref(&self) -> &[u8] {
        &self.map
    }
}

fn map(file: &File) -> io::Result<Mmap> {
    // SAFETY: a mapped file must not be changed or shortened. These files are in directories that this process
    // locks and owns; it writes each of them once, as a whole, before mapping it, and only ever links and
    // removes them after. So no page is past the end of its file.
    unsafe { Mmap::map(file) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_written_is_read_also_after_an_eviction() {
        let directory = tempfile::tempdir().expect("the system has a directory for temporary files");
        let bytes: Vec<u8> = (0..100_000u32).flat_map(u32::to_le_bytes).collect();
        let map = MappedFile::from_bytes(&bytes, directory.path()).expect("there is room");
        assert_eq!(map.as_ref(), bytes);
        map.evict();
        assert_eq!(map.as_ref(), bytes);
        let linked = directory.path().join("linked");
        std::fs::hard_link(map.path().expect("it has a name"), &linked).expect("one file system");
        drop(map);
        assert_eq!(std::fs::read_dir(directory.path()).expect("it is there").count(), 1, "its name is gone");
        let opened = MappedFile::open(&linked).expect("it was linked");
        std::fs::remove_file(&linked).expect("it is there");
        assert_eq!((opened.as_ref(), opened.path()), (&*bytes, None));
    }
}
