//! Keeps label values, the index and `series.parquet` out of the heap while a block is built or open.
//!
//! What is small stays in memory. The rest goes to files without a name and comes back memory-mapped, so the kernel can reclaim its
//! pages, and the libraries that need a slice still get one. This is the crate's only unsafe code.

mod buffer;

use std::fmt;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use memmap2::{Mmap, MmapMut};

pub(crate) use buffer::SpooledText;

/// From this size on, bytes go to a file.
pub(crate) const SPOOLED_BYTES_MIN: usize = 4 << 20;

/// Where large parts of a block are kept. The default keeps them in memory.
#[derive(Clone, Default)]
pub(crate) struct BlockSpool {
    directory: Option<PathBuf>,
    /// Called when a buffer stays on the heap because its file cannot be written.
    pub(crate) on_failure: Option<Arc<dyn Fn() + Send + Sync>>,
}

impl fmt::Debug for BlockSpool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BlockSpool").field("directory", &self.directory).finish_non_exhaustive()
    }
}

/// Collects bytes; [`SpoolWriter::finish`] returns them.
pub(crate) struct SpoolWriter {
    spool: BlockSpool,
    /// The bytes after those in the file.
    buffer: Vec<u8>,
    file: Option<File>,
}

impl BlockSpool {
    /// Returns a spool that keeps its files in a directory.
    pub(crate) fn in_directory(directory: &Path) -> Self {
        Self { directory: Some(directory.to_owned()), on_failure: None }
    }

    /// Returns an empty writer.
    pub(crate) fn writer(&self) -> SpoolWriter {
        SpoolWriter { spool: self.clone(), buffer: Vec::new(), file: None }
    }

    /// Lets `write` fill a slice of `bytes_max` bytes, and returns as many of them as it says that it wrote.
    pub(crate) fn fill(
        &self,
        bytes_max: usize,
        write: impl FnOnce(&mut [u8]) -> io::Result<usize>,
    ) -> io::Result<Bytes> {
        let Some(directory) = self.directory_for(bytes_max) else {
            let mut bytes = vec![0; bytes_max];
            let written = write(&mut bytes)?;
            bytes.truncate(written);
            return Ok(bytes.into());
        };
        let mut map = map_zeros(directory, bytes_max)?;
        let written = write(&mut map)?;
        Ok(Bytes::from_owner(map).slice(..written))
    }

    /// Returns the directory for so many bytes; `None` if they stay in memory.
    fn directory_for(&self, bytes: usize) -> Option<&Path> {
        self.directory.as_deref().filter(|_| bytes >= SPOOLED_BYTES_MIN)
    }
}

/// Maps a new file that is filled with zeros.
fn map_zeros(directory: &Path, bytes: usize) -> io::Result<MmapMut> {
    let mut file = tempfile::tempfile_in(directory)?;
    // A full disk must be an error here. In a mapped hole it would end the process.
    io::copy(&mut io::repeat(0).take(bytes as u64), &mut file)?;
    // SAFETY: the file has no name and no other handle, so nothing else can change or shorten it.
    unsafe { MmapMut::map_mut(&file) }
}

impl SpoolWriter {
    /// Returns all that was written.
    pub(crate) fn finish(self) -> io::Result<Bytes> {
        let Some(mut file) = self.file else { return Ok(self.buffer.into()) };
        file.write_all(&self.buffer)?;
        // SAFETY: the file has no name, and its only handle is closed here, so nothing can change or shorten it.
        let map = unsafe { Mmap::map(&file) }?;
        Ok(Bytes::from_owner(map))
    }
}

impl Write for SpoolWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(directory) = self.spool.directory_for(self.buffer.len() + bytes.len()) else {
            self.buffer.extend_from_slice(bytes);
            return Ok(bytes.len());
        };
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(tempfile::tempfile_in(directory)?),
        };
        file.write_all(&self.buffer)?;
        self.buffer.clear();
        file.write_all(bytes)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
