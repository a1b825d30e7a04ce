//! Receives snapshots: tracks what is stored and what is needed next.
//!
//! Accepts one transfer at a time: that of the leader with the highest vote. An unexpected or damaged part changes
//! nothing, and the response repeats what is needed. The snapshot's own file comes first; it names the referenced
//! files, of which only missing ones are requested. The snapshot is complete once all files are stored and verified.

use std::io;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use wal::disk::DiskFile;

use crate::files::{FileName, HeldFiles};
use crate::snapshot::{SnapshotFile, SnapshotStore, TemporaryFile};
use crate::types::RaftVote;
use crate::wire::{SnapshotId, SnapshotPart, SnapshotPosition};

/// Maximum size of a referenced file: it is assembled in memory.
const FILE_BYTES_MAX: u64 = 64 << 20;
/// Number of bytes after which the file is synced.
const SYNC_BYTES: u64 = 8 << 20;

/// The transfer in progress, if any.
#[derive(Default)]
pub(crate) struct SnapshotReceiver {
    current: Option<SnapshotTransfer>,
}

struct SnapshotTransfer {
    vote: RaftVote,
    snapshot: SnapshotId,
    temporary: Arc<TemporaryFile>,
    file: Arc<dyn DiskFile>,
    /// Number of bytes of the snapshot's own file received so far.
    received: u64,
    /// The snapshot's own file, once complete.
    checked: Option<SnapshotFile>,
    /// The received part of the current referenced file.
    part: BytesMut,
    /// Files of an earlier transfer, kept until it is known whether this snapshot references them too.
    earlier: Option<Arc<HeldFiles>>,
}

/// Result of receiving a part.
#[derive(Debug)]
pub(crate) enum PartOutcome {
    /// Position of the next part needed.
    Wanted(SnapshotPosition),
    /// A leader with a later term is sending.
    Refused,
    /// All files are stored and verified.
    Whole(Box<SnapshotFile>),
}

impl SnapshotReceiver {
    /// Stores a part. Blocks.
    ///
    /// # Errors
    /// Errors of the disk; [`io::ErrorKind::InvalidData`] if the complete file is not the announced one.
    pub(crate) fn receive(
        &mut self,
        snapshots: &SnapshotStore,
        part: &SnapshotPart,
        data: &Bytes,
    ) -> io::Result<PartOutcome> {
        if self.current.as_ref().is_some_and(|current| current.vote > part.vote) {
            return Ok(PartOutcome::Refused);
        }
        let mut transfer = match self.current.take() {
            Some(current) if current.snapshot == part.snapshot => current,
            other => SnapshotTransfer::begin(snapshots, part, other)?,
        };
        transfer.vote = part.vote;
        // Dropped if this fails: the next attempt starts again.
        let wanted = transfer.take(snapshots, part, data)?;
        let Some(wanted) = wanted else {
            let whole = transfer.checked.expect("nothing is needed once the file is complete");
            return Ok(PartOutcome::Whole(Box::new(whole)));
        };
        self.current = Some(transfer);
        Ok(PartOutcome::Wanted(wanted))
    }

    /// Returns the size of the files that a snapshot references; 0 until its own file has arrived.
    pub(crate) fn files_bytes_of(&self, snapshot: SnapshotId) -> u64 {
        let transfer = self.current.as_ref().filter(|transfer| transfer.snapshot == snapshot);
        let checked = transfer.and_then(|transfer| transfer.checked.as_ref());
        checked.map_or(0, |checked| checked.files.bytes())
    }
}

impl SnapshotTransfer {
    fn begin(snapshots: &SnapshotStore, part: &SnapshotPart, before: Option<Self>) -> io::Result<Self> {
        let (temporary, file) = snapshots.create()?;
        let earlier =
            before.and_then(|before| before.checked.map(|checked| checked.files).or(before.earlier));
        Ok(Self {
            vote: part.vote,
            snapshot: part.snapshot,
            temporary,
            file,
            received: 0,
            checked: None,
            part: BytesMut::new(),
            earlier,
        })
    }

    /// Stores the data of a part if it is the expected one; returns what is needed next, `None` if everything is
    /// stored.
    fn take(
        &mut self,
        snapshots: &SnapshotStore,
        part: &SnapshotPart,
        data: &Bytes,
    ) -> io::Result<Option<SnapshotPosition>> {
        let wanted = self.wanted();
        let is_whole = !data.is_empty() && crc32c::crc32c(data) == part.crc;
        if is_whole && wanted.is_some() && part.position == wanted {
            match part.position.and_then(|position| position.file) {
                None => self.append(snapshots, data)?,
                Some(name) => self.append_to(snapshots, name, data)?,
            }
        }
        Ok(self.wanted())
    }

    fn wanted(&self) -> Option<SnapshotPosition> {
        match &self.checked {
            None => Some(SnapshotPosition { file: None, offset: self.received }),
            Some(checked) => {
                let missing = checked.files.first_missing();
                missing.map(|name| SnapshotPosition { file: Some(name), offset: self.part.len() as u64 })
            }
        }
    }

    /// Appends to the snapshot's own file.
    fn append(&mut self, snapshots: &SnapshotStore, data: &Bytes) -> io::Result<()> {
        self.file.write_at(data, self.received)?;
        let before = self.received;
        self.received += data.len() as u64;
        if before / SYNC_BYTES != self.received / SYNC_BYTES {
            self.file.sync()?;
        }
        if self.received < self.snapshot.total_bytes {
            return Ok(());
        }
        let checked = snapshots.check_received(&self.temporary)?;
        let is_true = checked.id() == self.snapshot
            && checked.files.names().iter().all(|name| name.bytes <= FILE_BYTES_MAX);
        if !is_true {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the received snapshot is not the announced one",
            ));
        }
        self.checked = Some(checked);
        self.earlier = None;
        Ok(())
    }

    /// Appends to the referenced file that is being received.
    fn append_to(&mut self, snapshots: &SnapshotStore, name: FileName, data: &Bytes) -> io::Result<()> {
        self.part.extend_from_slice(data);
        if self.part.len() as u64 >= name.bytes {
            let bytes = self.part.split().freeze();
            if !snapshots.files.receive(name, &bytes)? {
                tracing::warn!(hash = format!("{:032x}", name.hash), "received a damaged snapshot file");
            }
        }
        Ok(())
    }
}
