//! Hosts the groups of a node: owns the log and routes messages.
//!
//! 1. [`RaftHost::open`] recovers the log; no group runs yet.
//! 2. [`RaftHost::start_group`] starts a group: snapshot, log, then elections.
//! 3. [`RaftHost::stop`] stops the groups and closes the log. Killing the process is as safe.

mod seed;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use model::{NodeId, TimestampMs};
use openraft::raft::VoteRequest;
use openraft::storage::RaftLogStorage;
use openraft::{Config, Raft, Snapshot};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{Semaphore, oneshot, watch};
use wal::disk::{Disk, LockedDirectory};
use wal::{GroupId, Wal, WalConfig, WalError, WalHealth, WalStats};

use crate::api::{GroupLeader, MessageStream, RaftTransport, StateMachine};
use crate::commits::CommitNotices;
use crate::config::HostConfig;
use crate::contact::{FollowerReports, LeaderContact};
use crate::error::ConsensusError;
use crate::group::{GroupInner, RaftGroup, RunningGroup};
use crate::machine::{self, MachineAdapter, MachineHandle};
use crate::network::GroupNetwork;
use crate::pipeline;
use crate::promises::{self, VotePromises};
use crate::quorum_guard::QuorumGuard;
use crate::receive::{PartOutcome, SnapshotReceiver};
use crate::rollback::{self, VoteGuard};
use crate::runtime::RaftRuntime;
use crate::send::{SnapshotRateLimit, SnapshotReceivers};
use crate::snapshot;
use crate::store::LogStore;
use crate::types::{TypeConfig, from_wal_id, from_wal_vote};
use crate::wire::{self, SnapshotPart, SnapshotReply};

/// Directory of the log on the host's disk.
const WAL_DIRECTORY: &str = "wal";
/// Directory of the snapshots, with one directory per group.
const SNAPSHOT_DIRECTORY: &str = "snapshots";

/// The Raft groups of this node.
pub struct RaftHost {
    config: HostConfig,
    raft_config: Arc<Config>,
    disk: Arc<dyn Disk>,
    wal: Arc<Wal>,
    transport: Arc<dyn RaftTransport>,
    groups: Mutex<BTreeMap<GroupId, HostedGroup>>,
    snapshot_rate: Arc<SnapshotRateLimit>,
}

#[derive(Clone)]
struct HostedGroup {
    group: RaftGroup,
    incoming: Arc<tokio::sync::Mutex<SnapshotReceiver>>,
}

impl RaftHost {
    /// Opens the log of the node; takes as long as reading it.
    ///
    /// # Errors
    /// [`ConsensusError::Log`]: if the log is damaged, replace this node with a new one; [`ConsensusError::Config`].
    pub async fn open(config: HostConfig, transport: Arc<dyn RaftTransport>) -> Result<Self, ConsensusError> {
        let disk = LockedDirectory::open(&config.dir).map_err(ConsensusError::Log)?;
        Self::open_on(config, Arc::new(disk), transport).await
    }

    /// Opens the log on a disk given by the caller, which also holds the snapshots.
    ///
    /// # Errors
    /// As for [`Self::open`].
    pub async fn open_on(
        config: HostConfig,
        disk: Arc<dyn Disk>,
        transport: Arc<dyn RaftTransport>,
    ) -> Result<Self, ConsensusError> {
        let raft_config = config.raft()?;
        let limits = config.wal;
        let log_disk = Arc::clone(&disk);
        let opened = config.wal.execution.blocking(move || wal_of(&*log_disk, limits)).await;
        let wal = opened.expect("opening the log does not panic").map_err(ConsensusError::Log)?;
        let wal = Arc::new(wal);
        let groups = Mutex::default();
        let snapshot_rate = Arc::new(SnapshotRateLimit::new(config.snapshot_bytes_per_second));
        Ok(Self { config, raft_config, disk, wal, transport, groups, snapshot_rate })
    }

    /// Starts a group: a new one with these voters, the same on each of them; an existing one where it stopped.
    ///
    /// The only voter leads at once. Of several in a new group, the one with the lowest id starts an election at once, the
    /// others if they hear from no leader. A node that is not a voter waits until the leader adds it.
    ///
    /// # Errors
    /// [`ConsensusError::AlreadyStarted`], [`ConsensusError::Snapshot`] if no snapshot is readable and the log starts
    /// after it, [`ConsensusError::Stopped`] if the state cannot be restored, [`ConsensusError::Unreadable`] if a newer
    /// binary wrote it, [`ConsensusError::Log`].
    pub fn start_group<'a>(
        &'a self,
        group: GroupId,
        machine: Box<dyn StateMachine>,
        initial: &'a BTreeSet<NodeId>,
    ) -> BoxFuture<'a, Result<RaftGroup, ConsensusError>> {
        Box::pin(async move {
            if self.groups.lock().contains_key(&group) {
                return Err(ConsensusError::AlreadyStarted { group });
            }
            let (running, is_fresh) = self.build(group, machine, initial).await?;
            let is_only_voter = running.is_only_voter().await?;
            if is_only_voter
                || (is_fresh && !self.config.is_copy && initial.first() == Some(&self.config.node))
            {
                // The only voter needs no pre-vote.
                let pre_vote = !is_only_voter;
                running.raft.trigger().elect(pre_vote).await.map_err(|fatal| running.stopped(fatal))?;
            }
            let (sender, leadership) = watch::channel(GroupLeader::default());
            let task = tokio::spawn(crate::watch::run(running.clone(), sender, self.config.election_max));
            let inner = GroupInner {
                running,
                leadership,
                in_flight: Arc::new(Semaphore::new(self.config.in_flight_bytes_max as usize)),
                in_flight_bytes_max: self.config.in_flight_bytes_max,
                propose_timeout: self.config.propose_timeout,
                election_max: self.config.election_max,
                task: Mutex::new(Some(task)),
            };
            let handle = RaftGroup { inner: Arc::new(inner) };
            let hosted = HostedGroup { group: handle.clone(), incoming: Arc::default() };
            self.groups.lock().insert(group, hosted);
            Ok(handle)
        })
    }

    /// Builds a group; also returns whether it is new.
    async fn build(
        &self,
        id: GroupId,
        machine: Box<dyn StateMachine>,
        initial: &BTreeSet<NodeId>,
    ) -> Result<(RunningGroup, bool), ConsensusError> {
        let execution = self.config.wal.execution;
        let (promises, adapter, machine) = self.start_machine(id, machine).await?;
        let log = self.wal.create_group(id).map_err(ConsensusError::Log)?;
        check_snapshot_covers_purged(&log, &machine)?;
        let may_start_elections = promises.are_kept_by(&log) && !self.config.is_copy;
        let quorum_guard = Arc::<QuorumGuard>::default();
        let snapshot_receivers = Arc::<SnapshotReceivers>::default();
        let follower_reports = Arc::<FollowerReports>::default();
        let commit_notices = CommitNotices::new(id);
        let network = GroupNetwork {
            commit_notices: commit_notices.clone(),
            quorum_guard: Arc::clone(&quorum_guard),
            transport: Arc::clone(&self.transport),
            group: id,
            me: self.config.node,
            log: log.clone(),
            append_timeout: self.config.append_timeout,
            snapshot_timeout: self.config.snapshot_timeout,
            execution,
            snapshot_rate: Arc::clone(&self.snapshot_rate),
            snapshot_receivers: Arc::clone(&snapshot_receivers),
            follower_reports: Arc::clone(&follower_reports),
        };
        let mut store = LogStore::new(Arc::clone(&self.wal), log.clone());
        let stopped = |reason: String| ConsensusError::Stopped { group: id, reason };
        if let Some(vote) = promises.missing_vote(&log.state()) {
            store.save_vote(&from_wal_vote(vote)).await.map_err(|error| stopped(error.to_string()))?;
        }
        let is_fresh = initial.contains(&self.config.node)
            && store.found(initial).await.map_err(|error| stopped(error.to_string()))?;
        let config = Arc::clone(&self.raft_config);
        let starting = Raft::new(self.config.node.0, config, network, store, adapter);
        let raft = RaftRuntime::scope(execution.random(u64::from(id.0)), starting).await;
        let raft = raft.map_err(|fatal| match &*machine.shared.unreadable.borrow() {
            Some(unreadable) => ConsensusError::Unreadable { group: id, reason: unreadable.to_string() },
            None => stopped(fatal.to_string()),
        })?;
        raft.runtime_config().elect(may_start_elections);
        follower_reports.watch(raft.metrics());
        // Unique even if a replica is deleted and recreated in one process, where a simulation draws the same number
        // again.
        let start = execution.random(u64::from(id.0)).wrapping_add(TimestampMs::now().0 as u64);
        let running = RunningGroup {
            id,
            me: self.config.node,
            raft,
            machine,
            quorum_guard,
            wal: Arc::clone(&self.wal),
            log,
            taken_while_full: Arc::default(),
            promises,
            vote_guard: Arc::new(VoteGuard::new(self.config.is_copy)),
            snapshot_receivers,
            follower_reports,
            commit_notices,
            successor: Arc::default(),
            transferred_term: Arc::default(),
            log_entries_kept: self.config.log_entries_kept,
            log_kept_after: Arc::new(u64::MAX.into()),
            contact: Arc::new(LeaderContact::new(start)),
            transport: Arc::clone(&self.transport),
            snapshots: Arc::default(),
        };
        Ok((running, is_fresh))
    }

    /// Starts the state machine of a group from its newest snapshot; also returns the promises of a deleted replica.
    async fn start_machine(
        &self,
        id: GroupId,
        machine: Box<dyn StateMachine>,
    ) -> Result<(VotePromises, MachineAdapter, MachineHandle), ConsensusError> {
        // If the group was destroyed, remove any snapshots it left.
        let is_new = self.wal.group(id).is_none();
        let execution = self.config.wal.execution;
        let disk = Arc::clone(&self.disk);
        let limit = self.config.log_bytes_before_snapshot;
        let start = move || {
            let snapshots = snapshots_of(&*disk, id)?;
            if is_new {
                clear(&*snapshots)?;
            }
            let promises = VotePromises::read(&*snapshots)?;
            Ok((promises, machine::start(machine, &format!("group-{id}"), snapshots, limit, execution)?))
        };
        let started = execution.blocking(start).await.flatten();
        let failed = |source| ConsensusError::Snapshot { group: id, action: "load", source };
        let (promises, (adapter, handle)) = started.map_err(failed)?;
        Ok((promises, adapter, handle))
    }

    /// Returns a group that runs on this node.
    pub fn group(&self, id: GroupId) -> Option<RaftGroup> {
        self.groups.lock().get(&id).map(|hosted| hosted.group.clone())
    }

    /// Handles a message from another node: the server side of [`RaftTransport::call`].
    ///
    /// # Errors
    /// [`ConsensusError::UnknownGroup`], [`ConsensusError::Malformed`], [`ConsensusError::DiskFull`],
    /// [`ConsensusError::Stopped`], [`ConsensusError::Snapshot`].
    pub async fn handle(&self, group: GroupId, kind: u32, body: Bytes) -> Result<Bytes, ConsensusError> {
        let hosted = self.groups.lock().get(&group).cloned();
        let hosted = hosted.ok_or(ConsensusError::UnknownGroup { group })?;
        let running = &hosted.group.inner.running;
        let raft = running.raft.clone();
        let message = IncomingMessage { running, kind, body: &body };
        match kind {
            wire::VOTE | wire::PRE_VOTE => {
                let (request, _): (VoteRequest<TypeConfig>, _) =
                    wire::decode(&body).map_err(|reason| message.malformed(reason))?;
                if !running.promises.allow_vote(&running.log, request.vote.leader_id.term)
                    || !running.vote_guard.allows_vote(request.last_log_id)
                {
                    return Err(ConsensusError::CatchingUp { group });
                }
                let pre = kind == wire::PRE_VOTE;
                message
                    .answer(|request| async move {
                        if pre { raft.pre_vote(request).await } else { raft.vote(request).await }
                    })
                    .await
            }
            wire::TRANSFER_LEADER => {
                message.answer(|request| async move { raft.handle_transfer_leader(request).await }).await
            }
            wire::APPEND => {
                let request = pipeline::accept(running, &body)?;
                let answer = raft.append_entries(request).await.map_err(|error| running.stopped(error))?;
                if answer.is_success() {
                    running.contact.accepted();
                }
                Ok(wire::encode(&(answer, running.contact.report(running.disk_is_full()))))
            }
            wire::READ_INDEX => {
                let ((), _) = wire::decode(&body).map_err(|reason| message.malformed(reason))?;
                let index = hosted.group.read_index().await?;
                running.commit_notices.await_index(index);
                Ok(wire::encode(&index))
            }
            wire::POSITION => {
                let (asking, _) = wire::decode(&body).map_err(|reason| message.malformed(reason))?;
                Ok(rollback::position(running, asking))
            }
            wire::SNAPSHOT => {
                let (part, data) = wire::decode(&body).map_err(|reason| message.malformed(reason))?;
                hosted.receive(part, data).await
            }
            _ => Err(message.malformed("unknown kind".to_owned())),
        }
    }

    /// Handles a stream of messages from another node, in order: the server side of [`RaftTransport::stream`].
    ///
    /// The stream of responses ends after the first error, or after the last message.
    ///
    /// # Errors
    /// [`ConsensusError::UnknownGroup`]; in the stream [`ConsensusError::Malformed`], [`ConsensusError::DiskFull`],
    /// [`ConsensusError::Stopped`].
    pub async fn handle_stream(
        &self,
        group: GroupId,
        messages: MessageStream,
    ) -> Result<BoxStream<'static, Result<Bytes, ConsensusError>>, ConsensusError> {
        let hosted = self.groups.lock().get(&group).cloned();
        let hosted = hosted.ok_or(ConsensusError::UnknownGroup { group })?;
        Ok(pipeline::answer(hosted.group.inner.running.clone(), messages))
    }

    /// Returns the health of the log; after a failure the process should exit.
    pub fn health(&self) -> WalHealth {
        self.wal.health()
    }

    /// Says how many of the disk's free bytes the log may take: see [`Wal::set_room`].
    pub fn set_room(&self, bytes: i64) {
        self.wal.set_room(bytes);
    }

    /// Returns statistics of the log.
    pub fn wal_stats(&self) -> WalStats {
        self.wal.stats()
    }

    /// Stops a group; it can be started again.
    pub async fn stop_group(&self, id: GroupId) {
        let hosted = self.groups.lock().remove(&id);
        if let Some(hosted) = hosted {
            hosted.group.stop().await;
        }
    }

    /// Returns the groups that have a log here, running or not.
    pub fn stored_groups(&self) -> Vec<GroupId> {
        self.wal.group_ids()
    }

    /// Stops a group and durably deletes its log and snapshots here. It can be started again as a new replica.
    ///
    /// Meant for a node that has left the group: the next replica votes only once it has all that this one had. Does
    /// nothing for a group without data here.
    ///
    /// # Errors
    /// [`ConsensusError::Log`], [`ConsensusError::Snapshot`]: call again to finish.
    pub async fn destroy_group(&self, id: GroupId) -> Result<(), ConsensusError> {
        self.stop_group(id).await;
        if let Some(log) = self.wal.group(id) {
            let disk = Arc::clone(&self.disk);
            let remember = move || {
                let directory = snapshots_of(&*disk, id)?;
                VotePromises::of(&log.state(), VotePromises::read(&*directory)?).write(&*directory)
            };
            let remembered = self.wal.execution().blocking(remember).await.flatten();
            let failed = |source| ConsensusError::Snapshot { group: id, action: "delete", source };
            remembered.map_err(failed)?;
        }
        let (done, destroyed) = oneshot::channel();
        // The caller may be gone; the log is deleted all the same.
        let done = Box::new(move |outcome| drop(done.send(outcome)));
        self.wal.destroy_group(id, done).map_err(ConsensusError::Log)?;
        destroyed.await.unwrap_or(Err(WalError::Closed)).map_err(ConsensusError::Log)?;
        let disk = Arc::clone(&self.disk);
        let cleared =
            self.wal.execution().blocking(move || clear(&*snapshots_of(&*disk, id)?)).await.flatten();
        cleared.map_err(|source| ConsensusError::Snapshot { group: id, action: "delete", source })
    }

    /// Stops all groups and closes the log.
    pub async fn stop(&self) {
        let hosted = std::mem::take(&mut *self.groups.lock());
        for hosted in hosted.into_values() {
            hosted.group.stop().await;
        }
        self.wal.close().await;
    }
}

fn check_snapshot_covers_purged(log: &wal::GroupLog, machine: &MachineHandle) -> Result<(), ConsensusError> {
    let purged = log.state().purged.map(from_wal_id);
    if purged.is_none() || machine.shared.newest_covering(purged).is_some() {
        return Ok(());
    }
    let lost = "no snapshot can be read, and the log before it is gone: start this node again with an empty \
         data directory, and the others fill it";
    let source = io::Error::new(io::ErrorKind::InvalidData, lost);
    Err(ConsensusError::Snapshot { group: log.id(), action: "restore", source })
}

/// Opens the log on a host's disk.
pub(crate) fn wal_of(disk: &dyn Disk, config: WalConfig) -> Result<Wal, WalError> {
    let directory = disk.directory(WAL_DIRECTORY).map_err(WalError::io("open", WAL_DIRECTORY))?;
    Wal::open_on(directory, config)
}

/// Opens the snapshot directory of a group on a host's disk.
pub(crate) fn snapshots_of(disk: &dyn Disk, group: GroupId) -> io::Result<Arc<dyn Disk>> {
    disk.directory(SNAPSHOT_DIRECTORY)?.directory(&group.to_string())
}

/// Removes everything except the promises that the next replica must keep.
fn clear(directory: &dyn Disk) -> io::Result<()> {
    let mut names = directory.list()?;
    names.retain(|name| name != promises::FILE);
    names.iter().try_for_each(|name| directory.remove(name))?;
    snapshot::clear_files(directory)
}

struct IncomingMessage<'a> {
    running: &'a RunningGroup,
    kind: u32,
    body: &'a Bytes,
}

impl IncomingMessage<'_> {
    fn malformed(&self, reason: String) -> ConsensusError {
        ConsensusError::Malformed { group: self.running.id, kind: self.kind, reason }
    }

    async fn answer<Q, A, E, F>(&self, ask: impl FnOnce(Q) -> F) -> Result<Bytes, ConsensusError>
    where
        Q: DeserializeOwned,
        A: Serialize,
        E: ToString,
        F: Future<Output = Result<A, E>>,
    {
        let (request, _) = wire::decode(self.body).map_err(|reason| self.malformed(reason))?;
        let answer = ask(request).await.map_err(|error| self.running.stopped(error.to_string()))?;
        Ok(wire::encode(&answer))
    }
}

impl HostedGroup {
    /// Stores a part of a snapshot; once complete, installs the snapshot before responding.
    async fn receive(&self, part: SnapshotPart, data: Bytes) -> Result<Bytes, ConsensusError> {
        let running = &self.group.inner.running;
        let failed = |source| ConsensusError::Snapshot { group: running.id, action: "receive", source };
        let shared = Arc::clone(&running.machine.shared);
        let vote = part.vote;
        // Already installed: the response was lost, or another leader sends the same snapshot.
        let file = match shared.newest_covering(part.snapshot.last_log_id) {
            Some(newest) => newest,
            None => {
                let mut incoming = Arc::clone(&self.incoming).lock_owned().await;
                running.admit_snapshot(incoming.files_bytes_of(part.snapshot))?;
                let take = move || incoming.receive(&shared.snapshots, &part, &data);
                match running.wal.execution().blocking(take).await.flatten().map_err(failed)? {
                    PartOutcome::Wanted(place) => return Ok(wire::encode(&SnapshotReply::Wanted(place))),
                    PartOutcome::Refused => return Ok(wire::encode(&SnapshotReply::Refused)),
                    PartOutcome::Whole(file) => *file,
                }
            }
        };
        let snapshot = Snapshot { meta: file.meta.clone(), snapshot: file };
        let answer: openraft::raft::SnapshotResponse<TypeConfig> = running
            .raft
            .install_full_snapshot(vote, snapshot)
            .await
            .map_err(|fatal| running.stopped(fatal))?;
        Ok(wire::encode(&SnapshotReply::Installed(answer.vote)))
    }
}
