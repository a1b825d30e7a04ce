//! Stores a group's snapshots on disk: one file each, plus the files it references.
//!
//! ```text
//! file = magic 8, stream, description (postcard), its length u32, crc32c u32 over all before; little-endian
//! ```
//! A file is written under a temporary name, synced, and then renamed; it is verified as a whole before any of it is
//! used. Names sort by index. Only the newest snapshot is kept. Specified in `docs/formats/group-snapshot.md`.

use std::io::{self, BufReader, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use wal::disk::{Disk, DiskFile};

use crate::api::SharedFile;
use crate::files::{FileName, HeldFiles, SharedFileStore};
use crate::types::SnapshotMeta;
use crate::wire::SnapshotId;

/// The last byte is the version of the format.
const MAGIC: [u8; 8] = *b"NORNSNP\x02";
const MAGIC_BYTES: u64 = 8;
const TAIL_BYTES: u64 = 8;
const SUFFIX: &str = ".snapshot";
/// Suffix of unfinished files.
const TEMPORARY_SUFFIX: &str = ".tmp";
/// Directory of the files that snapshots reference.
const FILES_DIRECTORY: &str = "files";
/// A membership and file names are small; a larger size means damage.
const DESCRIPTION_BYTES_MAX: u32 = 64 << 20;
const COPY_BYTES: usize = 256 << 10;
/// Number of bytes after which a file is synced, so that the log does not wait behind one large sync at the end.
const SYNC_BYTES: u64 = 8 << 20;

/// The snapshots of one group.
pub(crate) struct SnapshotStore {
    directory: Arc<dyn Disk>,
    pub(crate) files: Arc<SharedFileStore>,
    /// Counter for temporary names, so that no file is written after its owner abandoned it.
    temporary: AtomicU64,
}

/// Follows the stream in the file.
#[derive(Serialize, Deserialize)]
struct SnapshotDescription {
    #[serde(with = "crate::layout")]
    meta: SnapshotMeta,
    files: Vec<FileName>,
}

/// A complete snapshot in an open file. The file may be unlinked meanwhile.
#[derive(Clone)]
pub(crate) struct SnapshotFile {
    pub(crate) meta: SnapshotMeta,
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) files: Arc<HeldFiles>,
    /// `None` if the file has its final name.
    _temporary: Option<Arc<TemporaryFile>>,
    name: String,
    stream_bytes: u64,
    pub(crate) total_bytes: u64,
    crc: u32,
}

impl std::fmt::Debug for SnapshotFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotFile").field("name", &self.name).finish_non_exhaustive()
    }
}

/// An unfinished file. Removed on drop, unless it was renamed.
pub(crate) struct TemporaryFile {
    directory: Arc<dyn Disk>,
    name: String,
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        match self.directory.remove(&self.name) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(name = self.name, %error, "cannot remove an unfinished snapshot; the next start will");
            }
            _ => {}
        }
    }
}

/// A snapshot that is being written.
pub(crate) struct SnapshotDraft {
    temporary: Arc<TemporaryFile>,
    out: Arc<Mutex<ChecksumAppender>>,
}

/// Appends to a file and computes the checksum.
struct ChecksumAppender {
    file: Arc<dyn DiskFile>,
    at: u64,
    synced: u64,
    crc: u32,
}

/// The writer given to a state machine.
struct StateWriter(Arc<Mutex<ChecksumAppender>>);

impl Write for StateWriter {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.0.lock().append(data)?;
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl ChecksumAppender {
    fn append(&mut self, data: &[u8]) -> io::Result<()> {
        self.file.write_at(data, self.at)?;
        self.at += data.len() as u64;
        self.crc = crc32c::crc32c_append(self.crc, data);
        Ok(())
    }
}

impl SnapshotDraft {
    /// Returns a writer for the stream.
    pub(crate) fn stream(&self) -> Box<dyn Write + Send> {
        Box::new(StateWriter(Arc::clone(&self.out)))
    }

    /// Syncs the file whenever many bytes were written.
    pub(crate) fn sync_when_due(&self) -> io::Result<()> {
        let file = {
            let mut out = self.out.lock();
            if out.at - out.synced < SYNC_BYTES {
                return Ok(());
            }
            out.synced = out.at;
            Arc::clone(&out.file)
        };
        file.sync()
    }
}

/// Removes the files that a directory's snapshots referenced; call it after removing the snapshots.
pub(crate) fn clear_files(directory: &dyn Disk) -> io::Result<()> {
    SharedFileStore::new(directory.directory(FILES_DIRECTORY)?).begin_with(&[])
}

fn damaged(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the snapshot is damaged: {reason}"))
}

fn name_of(meta: &SnapshotMeta) -> String {
    let (index, term, node) =
        meta.last_log_id.map_or((0, 0, 0), |id| (id.index, id.leader_id.term, id.leader_id.node_id));
    format!("{index:020}-{term}-{node}{SUFFIX}")
}

/// Reads a part of a file at its own offset.
struct FileSection {
    file: Arc<dyn DiskFile>,
    at: u64,
    left: u64,
}

impl Read for FileSection {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let part = usize::try_from(self.left).unwrap_or(usize::MAX).min(buffer.len());
        let count = self.file.read_at(&mut buffer[..part], self.at)?;
        self.at += count as u64;
        self.left -= count as u64;
        Ok(count)
    }
}

impl SnapshotStore {
    /// Opens the snapshots of a group, finds the newest complete one, and removes unfinished files.
    ///
    /// A damaged snapshot is kept, with its files, until the next one is stored.
    pub(crate) fn open(directory: Arc<dyn Disk>) -> io::Result<(Self, Option<SnapshotFile>)> {
        let files = SharedFileStore::new(directory.directory(FILES_DIRECTORY)?);
        let snapshots = Self { directory, files, temporary: AtomicU64::new(0) };
        let (mut finished, others): (Vec<_>, Vec<_>) =
            snapshots.directory.list()?.into_iter().partition(|name| name.ends_with(SUFFIX));
        for name in others.iter().filter(|name| name.ends_with(TEMPORARY_SUFFIX)) {
            snapshots.directory.remove(name)?;
        }
        finished.sort();
        let check = |name: &String| match snapshots.check(name) {
            Ok(snapshot) => Some(snapshot),
            Err(error) => {
                tracing::error!(name, %error, "cannot use a snapshot");
                None
            }
        };
        let newest = finished.iter().rev().find_map(check);
        if let Some(newest) = &newest {
            let mut older = finished.iter().take_while(|name| **name != newest.name);
            older.try_for_each(|name| snapshots.directory.remove(name))?;
        }
        // The next start may be able to read a snapshot that is unreadable now, so keep its files.
        if newest.is_some() || finished.is_empty() {
            snapshots.files.begin_with(newest.as_ref().map_or(&[], |newest| newest.files.names()))?;
        }
        Ok((snapshots, newest))
    }

    /// Creates a file with a name not used since the start.
    pub(crate) fn create(&self) -> io::Result<(Arc<TemporaryFile>, Arc<dyn DiskFile>)> {
        let number = self.temporary.fetch_add(1, Ordering::Relaxed);
        let name = format!("{number}{TEMPORARY_SUFFIX}");
        let file = self.directory.create(&name, 0)?;
        Ok((Arc::new(TemporaryFile { directory: Arc::clone(&self.directory), name }), file))
    }

    /// Starts a new snapshot.
    pub(crate) fn draft(&self) -> io::Result<SnapshotDraft> {
        let (temporary, file) = self.create()?;
        let mut out = ChecksumAppender { file, at: 0, synced: 0, crc: 0 };
        out.append(&MAGIC)?;
        Ok(SnapshotDraft { temporary, out: Arc::new(Mutex::new(out)) })
    }

    /// Makes a snapshot durable once its stream is complete, and removes all others.
    pub(crate) fn finish(
        &self,
        draft: &SnapshotDraft,
        meta: SnapshotMeta,
        shared: &[SharedFile],
    ) -> io::Result<SnapshotFile> {
        let names = shared.iter().map(FileName::from_file).collect();
        let held = self.files.hold(names);
        self.files.add(shared)?;
        let description = SnapshotDescription { meta, files: held.names().to_vec() };
        let encoded = postcard::to_vec(&description).map_err(io::Error::other)?;
        let mut out = draft.out.lock();
        let stream_bytes = out.at - MAGIC_BYTES;
        out.append(&encoded)?;
        out.append(&u32::try_from(encoded.len()).map_err(io::Error::other)?.to_le_bytes())?;
        let crc = out.crc;
        out.append(&crc.to_le_bytes())?;
        self.keep(SnapshotFile {
            meta: description.meta,
            file: Arc::clone(&out.file),
            files: Arc::new(held),
            _temporary: None,
            name: draft.temporary.name.clone(),
            stream_bytes,
            total_bytes: out.at,
            crc,
        })
    }

    /// Verifies a received file as a whole, but not the files it references.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if it is damaged.
    pub(crate) fn check_received(&self, temporary: &Arc<TemporaryFile>) -> io::Result<SnapshotFile> {
        let checked = self.check(&temporary.name)?;
        Ok(SnapshotFile { _temporary: Some(Arc::clone(temporary)), ..checked })
    }

    fn check(&self, name: &str) -> io::Result<SnapshotFile> {
        let file = self.directory.open(name)?;
        let total_bytes = file.length()?;
        let mut magic = [0; MAGIC_BYTES as usize];
        let mut tail = [0; TAIL_BYTES as usize];
        if total_bytes < MAGIC_BYTES + TAIL_BYTES {
            return Err(damaged("too short"));
        }
        let part = |at, left| FileSection { file: Arc::clone(&file), at, left };
        part(0, MAGIC_BYTES).read_exact(&mut magic)?;
        part(total_bytes - TAIL_BYTES, TAIL_BYTES).read_exact(&mut tail)?;
        if magic != MAGIC {
            return Err(damaged("unknown format"));
        }
        let number = |at: usize| u32::from_le_bytes(tail[at..at + 4].try_into().expect("four bytes"));
        let encoded_bytes = number(0);
        let crc = number(4);
        let stream_bytes = (total_bytes - MAGIC_BYTES - TAIL_BYTES).checked_sub(u64::from(encoded_bytes));
        let stream_bytes = stream_bytes.filter(|_| encoded_bytes <= DESCRIPTION_BYTES_MAX);
        let stream_bytes = stream_bytes.ok_or_else(|| damaged("its description is longer than the file"))?;
        if sum(part(0, total_bytes - 4))? != crc {
            return Err(damaged("the checksum does not match"));
        }
        let mut encoded = vec![0; encoded_bytes as usize];
        part(MAGIC_BYTES + stream_bytes, u64::from(encoded_bytes)).read_exact(&mut encoded)?;
        let SnapshotDescription { meta, files } =
            postcard::from_bytes(&encoded).map_err(|_| damaged("its description is malformed"))?;
        let files = Arc::new(self.files.hold(files));
        let name = name.to_owned();
        Ok(SnapshotFile { meta, file, files, _temporary: None, name, stream_bytes, total_bytes, crc })
    }

    /// Gives a snapshot its final name durably; removes all others and the files that only they referenced.
    pub(crate) fn keep(&self, mut snapshot: SnapshotFile) -> io::Result<SnapshotFile> {
        let name = name_of(&snapshot.meta);
        snapshot.file.sync()?;
        if snapshot.name != name {
            self.directory.rename(&snapshot.name, &name)?;
            snapshot.name = name;
        }
        for other in self.directory.list()? {
            if other != snapshot.name && other.ends_with(SUFFIX) {
                self.directory.remove(&other)?;
            }
        }
        Ok(snapshot)
    }
}

impl SnapshotFile {
    /// Returns the id that distinguishes it from other snapshots.
    pub(crate) fn id(&self) -> SnapshotId {
        let last_log_id = self.meta.last_log_id;
        SnapshotId { last_log_id, total_bytes: self.total_bytes, crc: self.crc }
    }

    /// Returns the length of the stream in bytes.
    pub(crate) fn stream_bytes(&self) -> u64 {
        self.stream_bytes
    }

    /// Returns a reader of the state machine's stream.
    pub(crate) fn stream(&self) -> impl Read {
        let part = FileSection { file: Arc::clone(&self.file), at: MAGIC_BYTES, left: self.stream_bytes };
        BufReader::with_capacity(COPY_BYTES, part)
    }
}

fn sum(mut input: FileSection) -> io::Result<u32> {
    let mut buffer = vec![0; COPY_BYTES];
    let mut crc = 0;
    loop {
        match input.read(&mut buffer)? {
            0 if input.left == 0 => return Ok(crc),
            0 => return Err(damaged("it ends early")),
            count => crc = crc32c::crc32c_append(crc, &buffer[..count]),
        }
    }
}

#[cfg(test)]
mod tests;
