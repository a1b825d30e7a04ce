//! Hosts the groups of a node: owns the log and routes messages.
//!
//! 1. [`RaftHost::open`] recovers the log; no group runs yet.
//! 2. [`RaftHost::start_group`] starts a group: snapshot, log, then elections.
//! 3. [`RaftHost::stop`] stops the groups and closes the log. Killing the process is as safe.

mod messages;
mod seed;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use futures::future::BoxFuture;
use model::{ErrorReason, NodeId, TimestampMs};
use openraft::storage::RaftLogStorage;
use openraft::{Config, Raft};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot, watch};
use wal::disk::{Disk, LockedDirectory};
use wal::{ExecutionMode, GroupId, Wal, WalConfig, WalError, WalHealth, WalStats};

use crate::api::{GroupLeader, RaftTransport, StateMachine};
use crate::commits::CommitNotices;
use crate::config::HostConfig;
use crate::contact::{FollowerReports, LeaderContact};
use crate::elections::ElectionTimer;
use crate::error::ConsensusError;
use crate::group::{GroupInner, RaftGroup, RunningGroup};
use crate::machine::{self, MachineAdapter, MachineHandle};
use crate::network::GroupNetwork;
use crate::probes::{NodeLatency, PeerLatency, PeerProbes};
use crate::promises::{self, VotePromises};
use crate::quorum_guard::QuorumGuard;
use crate::receive::SnapshotReceiver;
use crate::rollback::VoteGuard;
use crate::runtime::RaftRuntime;
use crate::send::{SnapshotRateLimit, SnapshotReceivers};
use crate::snapshot;
use crate::store::LogStore;
use crate::ticks::NodeTicks;
use crate::types::{from_wal_id, from_wal_vote};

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
    probes: Arc<PeerProbes>,
    ticks: NodeTicks,
    /// See [`NodeLatency::start`].
    start: u64,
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
        let start = start_id(config.wal.execution, GroupId::CONTROL);
        Ok(Self {
            config,
            raft_config,
            disk,
            wal,
            transport,
            groups,
            snapshot_rate,
            probes: Arc::default(),
            ticks: NodeTicks::new(tokio::time::Instant::now()),
            start,
        })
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
            let HostConfig { heartbeat, election_timeout, .. } = self.config;
            let task = tokio::spawn(crate::watch::run(running.clone(), sender, heartbeat, election_timeout));
            let inner = GroupInner {
                running,
                leadership,
                in_flight: Arc::new(Semaphore::new(self.config.in_flight_bytes_max as usize)),
                in_flight_bytes_max: self.config.in_flight_bytes_max,
                propose_timeout: self.config.propose_timeout,
                election_timeout: self.config.election_timeout,
                read_lease: self.config.read_lease(),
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
        let election_timer = Arc::new(ElectionTimer::new(self.config.election_timeout));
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
            election_timeout: self.config.election_timeout,
            probes: Arc::clone(&self.probes),
            snapshot_timeout: self.config.snapshot_timeout,
            execution,
            snapshot_rate: Arc::clone(&self.snapshot_rate),
            snapshot_receivers: Arc::clone(&snapshot_receivers),
            follower_reports: Arc::clone(&follower_reports),
        };
        let mut store = LogStore::new(Arc::clone(&self.wal), log.clone(), Arc::clone(&election_timer));
        let stopped = |reason| ConsensusError::Stopped { group: id, reason };
        if let Some(vote) = promises.missing_vote(&log.state()) {
            store.save_vote(&from_wal_vote(vote)).await.map_err(ErrorReason::from_cause).map_err(stopped)?;
        }
        let is_fresh = initial.contains(&self.config.node)
            && store.found(initial).await.map_err(ErrorReason::from_cause).map_err(stopped)?;
        let config = Arc::clone(&self.raft_config);
        let starting = Raft::new(self.config.node.0, config, network, store, adapter);
        let raft = RaftRuntime::scope(execution.random(u64::from(id.0)), starting).await;
        let raft = raft.map_err(|fatal| match &*machine.shared.unreadable.borrow() {
            Some(unreadable) => ConsensusError::Unreadable { group: id, reason: unreadable.to_string() },
            None => stopped(ErrorReason::from_cause(fatal)),
        })?;
        follower_reports.watch(raft.metrics());
        let running = RunningGroup {
            id,
            me: self.config.node,
            raft,
            machine,
            quorum_guard,
            election_timer,
            probes: Arc::clone(&self.probes),
            ticks: self.ticks,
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
            contact: Arc::new(LeaderContact::new(start_id(execution, id))),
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

    /// Measures the round trip to each node that votes in a group with this one, and returns what is known of them.
    ///
    /// Call it about once a second. It takes at most the election timeout.
    pub async fn probe_peers(&self) -> BTreeMap<NodeId, PeerLatency> {
        let me = self.config.node;
        let groups: Vec<RaftGroup> = self.groups.lock().values().map(|hosted| hosted.group.clone()).collect();
        let voters = groups.iter().map(|group| group.members().voters).filter(|voters| voters.contains(&me));
        let peers: BTreeSet<NodeId> = voters.flatten().filter(|node| *node != me).collect();
        self.probes.probe(&*self.transport, &peers, self.config.election_timeout).await
    }

    /// Returns how slow this node's disk and network are, as it tells the others.
    pub fn own_latency(&self) -> NodeLatency {
        NodeLatency {
            start: self.start,
            sync: self.wal.sync_time(),
            round_trip: self.probes.own_round_trip(),
        }
    }

    /// Returns how often this node's log was synced to disk.
    pub fn log_syncs(&self) -> u64 {
        self.wal.stats().syncs
    }

    /// Returns the clock of this node's periodic work.
    pub fn ticks(&self) -> NodeTicks {
        self.ticks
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
                VotePromises::from_log(&log.state(), VotePromises::read(&*directory)?).write(&*directory)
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

/// Returns a number that identifies a start. It is unique even if a replica is deleted and recreated in one process, where a
/// simulation draws the same random number again.
fn start_id(execution: ExecutionMode, group: GroupId) -> u64 {
    execution.random(u64::from(group.0)).wrapping_add(TimestampMs::now().0 as u64)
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
