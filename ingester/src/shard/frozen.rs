//! Writes several heads, frozen at the same moment, into one snapshot.
//!
//! A frozen head writes whenever apply changes it, so only one can write to the stream. The others write to files without a
//! name, which are copied into the stream when their turn comes.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use consensus::{FrozenState, SharedFile};
use head::{Head, HeadFreeze, SealedFile};
use parking_lot::Mutex;

/// How many bytes of a file one step copies.
const COPY_BYTES: u64 = 1 << 20;

/// A head that is being written to a file without a name.
pub(crate) struct HeadImage {
    freeze: HeadFreeze,
    file: LazyFile,
}

/// A file without a name, made when the first bytes come: apply makes none.
#[derive(Clone)]
struct LazyFile {
    directory: PathBuf,
    file: Arc<Mutex<Option<File>>>,
}

impl Write for LazyFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut file = self.file.lock();
        let file = match &mut *file {
            Some(file) => file,
            none => none.insert(tempfile::tempfile_in(&self.directory)?),
        };
        file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl HeadImage {
    /// Freezes a head.
    pub(crate) fn new(head: &Arc<Head>, directory: &Path) -> Self {
        let file = LazyFile { directory: directory.to_owned(), file: Arc::default() };
        Self { freeze: head.freeze(Box::new(file.clone())), file }
    }

    /// Writes a little more; returns the file, at its start, once it is complete.
    pub(crate) fn step(&mut self) -> io::Result<Option<File>> {
        if self.freeze.step()? {
            return Ok(None);
        }
        let mut file = self.file.file.lock().take().ok_or(io::ErrorKind::NotFound)?;
        file.rewind()?;
        Ok(Some(file))
    }

    /// Returns the files that the image refers to.
    pub(crate) fn files(&self) -> &[SealedFile] {
        self.freeze.files()
    }
}

/// A stream that several writers use in turn.
#[derive(Clone)]
struct SharedStream(Arc<Mutex<Box<dyn Write + Send>>>);

impl Write for SharedStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.lock().flush()
    }
}

/// The heads of a shard, frozen for a snapshot.
pub(crate) struct FrozenHeads {
    out: SharedStream,
    /// `None` once it is written.
    main: Option<HeadFreeze>,
    /// What follows the main head, before the late ones.
    between: Vec<u8>,
    late: VecDeque<HeadImage>,
    /// The image that is being copied.
    copied: Option<File>,
    /// By hash: two heads may have equal files.
    files: BTreeMap<u128, SealedFile>,
}

impl FrozenHeads {
    /// Freezes the heads. The stream gets the main head, `between`, and the late heads.
    pub(crate) fn new(
        out: Box<dyn Write + Send>,
        main: &Arc<Head>,
        between: Vec<u8>,
        late: VecDeque<HeadImage>,
    ) -> Self {
        let out = SharedStream(Arc::new(Mutex::new(out)));
        let main = main.freeze(Box::new(out.clone()));
        let files = main.files().iter().chain(late.iter().flat_map(HeadImage::files));
        let files = files.map(|file| (file.hash, file.clone())).collect();
        Self { out, main: Some(main), between, late, copied: None, files }
    }
}

impl FrozenState for FrozenHeads {
    fn step(&mut self) -> io::Result<bool> {
        if let Some(main) = &mut self.main {
            if !main.step()? {
                self.main = None;
                self.out.write_all(&self.between)?;
            }
        } else if let Some(file) = &mut self.copied {
            let mut bytes = Vec::new();
            if file.take(COPY_BYTES).read_to_end(&mut bytes)? == 0 {
                self.copied = None;
            }
            self.out.write_all(&bytes)?;
        } else if let Some(image) = self.late.front_mut() {
            self.copied = image.step()?;
            if self.copied.is_some() {
                self.late.pop_front();
            }
        }
        Ok(self.main.is_some() || self.copied.is_some() || !self.late.is_empty())
    }

    fn files(&self) -> Vec<SharedFile> {
        let shared = |file: &SealedFile| SharedFile {
            hash: file.hash,
            bytes: file.bytes.clone(),
            path: file.path().map(ToOwned::to_owned),
        };
        self.files.values().map(shared).collect()
    }
}
