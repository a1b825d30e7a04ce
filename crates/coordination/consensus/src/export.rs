//! Reads a group's committed commands and its snapshot, for a copy outside the group. [`crate::RaftHost::seed_group`] bootstraps a
//! group on such a copy.

use std::io::{self, Read};
use std::sync::atomic::Ordering;

use bytes::Bytes;
use openraft::EntryPayload;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::api::{FoundFile, SnapshotFiles};
use crate::error::ConsensusError;
use crate::group::RaftGroup;
use crate::snapshot::SnapshotFile;
use crate::types::decode_payload;

/// Consecutive entries of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportedEntries {
    /// Index of the last entry, which need not be a command.
    pub last_index: u64,
    /// Hash of the last entry. Two logs that differ at this index have diverged.
    pub last_hash: u64,
    /// The commands among the entries, with their indexes.
    pub commands: Vec<(u64, Bytes)>,
}

/// A snapshot. It stays readable while newer ones replace it.
pub struct ExportedSnapshot(SnapshotFile);

impl ExportedSnapshot {
    /// Returns the index of the last entry that it covers.
    pub fn index(&self) -> u64 {
        self.0.meta.last_log_id.map_or(0, |id| id.index)
    }

    /// Returns what [`crate::StateMachine::restore`] reads. Reading blocks.
    pub fn stream(&self) -> impl Read {
        self.0.stream()
    }

    /// Returns the hashes and contents of the files that the stream references, one at a time. Blocks.
    pub fn files(&self) -> impl ExactSizeIterator<Item = io::Result<(u128, Bytes)>> {
        self.0.files.names().iter().map(|name| match self.0.files.find(name.hash)? {
            FoundFile::Path(path) => Ok((name.hash, Bytes::from(std::fs::read(path)?))),
            FoundFile::Memory(bytes) => Ok((name.hash, bytes)),
        })
    }
}

impl RaftGroup {
    /// Keeps the entries after an index in this replica's log, although snapshots cover them; `None` releases them.
    pub fn keep_log_after(&self, index: Option<u64>) {
        self.inner.running.log_kept_after.store(index.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Returns applied entries from `first_index` on: about `bytes_max`, and at least one. `None` if that entry is purged or not
    /// applied yet.
    ///
    /// # Errors
    /// [`ConsensusError::Log`] if the log cannot be read, [`ConsensusError::Stopped`] if an entry is malformed.
    pub async fn export_entries(
        &self,
        first_index: u64,
        bytes_max: u64,
    ) -> Result<Option<ExportedEntries>, ConsensusError> {
        let running = &self.inner.running;
        let end = self.applied_index().map_or(0, |applied| applied + 1);
        if first_index >= end {
            return Ok(None);
        }
        let plan = running.log.read(first_index..end, bytes_max);
        let loaded = self.inner.running.wal.execution().blocking(move || plan.load()).await;
        let entries = loaded.map_err(|error| running.stopped(error))?.map_err(ConsensusError::Log)?;
        let is_whole = entries.first().is_some_and(|first| first.id.index == first_index);
        let Some(last) = entries.last().filter(|_| is_whole) else { return Ok(None) };
        let last_index = last.id.index;
        let last_hash = xxh3_64_with_seed(&last.payload, last.id.term << 32 ^ last.id.node);
        let mut commands = Vec::new();
        for entry in entries {
            let payload = decode_payload(entry.payload.clone()).map_err(|error| running.stopped(error))?;
            if let EntryPayload::Normal(command) = payload {
                commands.push((entry.id.index, entry.payload.slice_ref(command.as_bytes())));
            }
        }
        Ok(Some(ExportedEntries { last_index, last_hash, commands }))
    }

    /// Takes a snapshot as [`Self::snapshot`] does, and returns it.
    ///
    /// # Errors
    /// As for [`Self::snapshot`].
    pub async fn export_snapshot(&self) -> Result<ExportedSnapshot, ConsensusError> {
        self.snapshot().await?;
        let running = &self.inner.running;
        let newest = running.machine.shared.newest_covering(None);
        newest.map(ExportedSnapshot).ok_or_else(|| running.stopped("nothing was applied yet"))
    }
}
