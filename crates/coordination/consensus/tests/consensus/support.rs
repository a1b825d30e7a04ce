//! A cluster in one process: hosts over an in-memory network, with logs and snapshots on in-memory disks that can lose
//! power.
//!
//! With a seed it runs on one thread in virtual time, with message delays from the seed.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use consensus::{
    AppliedCommand, ApplyError, ConsensusError, FoundFile, FrozenState, GroupId, HostConfig, MessageStream,
    NodeId, RaftGroup, RaftHost, RaftTransport, ResponseStream, SharedFile, SnapshotFiles, StateMachine,
    TransportError, WalConfig,
};
use futures::future::select_all;
use futures::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use tokio::sync::watch;
use wal::ExecutionMode;
use wal::memory::MemoryDisk;
use xxhash_rust::xxh3::xxh3_128;

pub(crate) const GROUP: GroupId = GroupId(1);
/// Message kind of a snapshot part.
const SNAPSHOT: u32 = 4;

/// A command that nodes of an old release cannot read.
pub(crate) const NEW_COMMAND: &str = "a command of a new release";

/// A command at which nodes of an old release panic, after they have changed their state.
pub(crate) const FATAL_COMMAND: &str = "a command that meets a bug";

/// State machine that records every command in order; tests see a copy after each change.
#[derive(Default)]
pub(crate) struct LedgerMachine {
    is_old: bool,
    entries: Vec<(u64, Bytes)>,
    seen: watch::Sender<Vec<(u64, Bytes)>>,
}

impl StateMachine for LedgerMachine {
    fn apply(&mut self, index: u64, command: &[u8]) -> Result<Bytes, ApplyError> {
        if self.is_old && command == NEW_COMMAND.as_bytes() {
            return Err(ApplyError("start a newer release".to_owned()));
        }
        self.entries.push((index, Bytes::copy_from_slice(command)));
        assert!(!self.is_old || command != FATAL_COMMAND.as_bytes(), "a bug");
        self.seen.send_replace(self.entries.clone());
        Ok(Bytes::from((self.entries.len() as u64).to_le_bytes().to_vec()))
    }

    fn freeze(&mut self, out: Box<dyn Write + Send>) -> io::Result<Box<dyn FrozenState>> {
        let (full, rest) = self.entries.as_chunks::<FILE_ENTRIES>();
        let mut files = Vec::new();
        for entries in full {
            let mut bytes = Vec::new();
            write_entries(entries, &mut bytes)?;
            files.push(SharedFile { hash: xxh3_128(&bytes), bytes: bytes.into(), path: None });
        }
        Ok(Box::new(FrozenLedger { out, files, written: 0, rest: rest.to_vec() }))
    }

    fn restore(&mut self, input: &mut dyn Read, files: &dyn SnapshotFiles) -> io::Result<()> {
        let mut count = [0; 8];
        input.read_exact(&mut count)?;
        self.entries.clear();
        for _ in 0..u64::from_le_bytes(count) {
            let mut hash = [0; 16];
            input.read_exact(&mut hash)?;
            let hash = u128::from_le_bytes(hash);
            let bytes = match files.find(hash)? {
                FoundFile::Memory(bytes) => bytes,
                FoundFile::Path(path) => std::fs::read(path)?.into(),
            };
            if xxh3_128(&bytes) != hash {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "a file is damaged"));
            }
            read_entries(bytes, &mut self.entries);
        }
        let mut bytes = Vec::new();
        input.read_to_end(&mut bytes)?;
        read_entries(Bytes::from(bytes), &mut self.entries);
        self.seen.send_replace(self.entries.clone());
        Ok(())
    }
}

/// Number of entries in each file of a ledger's snapshots.
const FILE_ENTRIES: usize = 4;

/// Writes the names of its files one by one, then the entries after the last full file.
struct FrozenLedger {
    out: Box<dyn Write + Send>,
    files: Vec<SharedFile>,
    written: usize,
    rest: Vec<(u64, Bytes)>,
}

impl FrozenState for FrozenLedger {
    fn step(&mut self) -> io::Result<bool> {
        let out = &mut *self.out;
        if self.written == 0 {
            out.write_all(&(self.files.len() as u64).to_le_bytes())?;
        }
        match self.files.get(self.written) {
            Some(file) => out.write_all(&file.hash.to_le_bytes())?,
            None => write_entries(&self.rest, out)?,
        }
        self.written += 1;
        Ok(self.written <= self.files.len())
    }

    fn files(&self) -> Vec<SharedFile> {
        self.files.clone()
    }
}

fn write_entries(entries: &[(u64, Bytes)], out: &mut dyn Write) -> io::Result<()> {
    for (index, command) in entries {
        out.write_all(&index.to_le_bytes())?;
        out.write_all(&(command.len() as u64).to_le_bytes())?;
        out.write_all(command)?;
    }
    Ok(())
}

fn read_entries(mut rest: Bytes, entries: &mut Vec<(u64, Bytes)>) {
    while !rest.is_empty() {
        let index = u64::from_le_bytes(rest.split_to(8)[..].try_into().unwrap());
        let length = u64::from_le_bytes(rest.split_to(8)[..].try_into().unwrap());
        entries.push((index, rest.split_to(length as usize)));
    }
}

/// Pseudo-random numbers from a seed.
pub(crate) struct SeededRandom(pub(crate) u64);

impl SeededRandom {
    /// Returns a number below the limit.
    pub(crate) fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % limit
    }
}

/// The reachable hosts, and the pairs (from, to) whose connection is cut.
#[derive(Default)]
pub(crate) struct TestNetwork {
    hosts: Mutex<BTreeMap<u64, Arc<RaftHost>>>,
    cut: Mutex<BTreeSet<(u64, u64)>>,
    /// Bytes of snapshots that were delivered.
    snapshot_bytes: AtomicU64,
    /// Source of message delays; `None` delivers at once.
    delays: Mutex<Option<SeededRandom>>,
    /// Added to the delay of each message.
    pub(crate) latency: Mutex<Duration>,
    /// How many streams were opened for entries.
    pub(crate) entry_streams: AtomicU64,
    /// When heartbeats were sent, and of which group.
    pub(crate) heartbeats: Mutex<Vec<(tokio::time::Instant, GroupId)>>,
}

impl TestNetwork {
    fn is_cut(&self, from: u64, to: u64) -> bool {
        self.cut.lock().contains(&(from, to))
    }

    async fn delay(&self) {
        let micros = self.delays.lock().as_mut().map(|random| random.below(3000));
        if let Some(micros) = micros {
            let latency = *self.latency.lock();
            tokio::time::sleep(Duration::from_micros(micros) + latency).await;
        }
    }
}

struct TestTransport {
    net: Arc<TestNetwork>,
    me: u64,
}

#[async_trait]
impl RaftTransport for TestTransport {
    async fn call(
        &self,
        to: NodeId,
        group: GroupId,
        kind: u32,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, TransportError> {
        let is_cut = self.net.cut.lock().contains(&(self.me, to.0));
        let host = self.net.hosts.lock().get(&to.0).cloned().filter(|_| !is_cut);
        let unreachable = || TransportError::Unreachable { node: to, reason: "it is cut off".to_owned() };
        let host = host.ok_or_else(unreachable)?;
        self.net.delay().await;
        if kind == SNAPSHOT {
            self.net.snapshot_bytes.fetch_add(body.len() as u64, Ordering::Relaxed);
        }
        // A task of its own, as on another machine: it continues when the caller gives up.
        let handled = tokio::spawn(async move { host.handle(group, kind, body).await });
        let response = tokio::time::timeout(timeout, handled).await;
        let response =
            response.map_err(|_| TransportError::Timeout { node: to })?.map_err(|_| unreachable())?;
        self.net.delay().await;
        if self.net.cut.lock().contains(&(to.0, self.me)) {
            return Err(TransportError::Timeout { node: to });
        }
        response.map_err(|error| TransportError::Refused { node: to, reason: error.to_string() })
    }

    async fn stream(
        &self,
        to: NodeId,
        group: GroupId,
        messages: MessageStream,
        _: Duration,
    ) -> Result<ResponseStream, TransportError> {
        self.net.entry_streams.fetch_add(1, Ordering::Relaxed);
        self.open_stream(to, group, messages).await
    }

    async fn heartbeat(
        &self,
        to: NodeId,
        group: GroupId,
        message: MessageStream,
        _: Duration,
    ) -> Result<ResponseStream, TransportError> {
        self.net.heartbeats.lock().push((tokio::time::Instant::now(), group));
        self.open_stream(to, group, message).await
    }
}

impl TestTransport {
    async fn open_stream(
        &self,
        to: NodeId,
        group: GroupId,
        messages: MessageStream,
    ) -> Result<ResponseStream, TransportError> {
        let host = self.net.hosts.lock().get(&to.0).cloned();
        let unreachable = || TransportError::Unreachable { node: to, reason: "it is cut off".to_owned() };
        let host = host.filter(|_| !self.net.is_cut(self.me, to.0)).ok_or_else(unreachable)?;
        let refused =
            move |error: ConsensusError| TransportError::Refused { node: to, reason: error.to_string() };
        let outward = pass(Arc::clone(&self.net), self.me, to.0, messages);
        let responses = host.handle_stream(group, outward).await.map_err(refused)?;
        Ok(pass(
            Arc::clone(&self.net),
            to.0,
            self.me,
            responses.map(move |response| response.map_err(refused)).boxed(),
        ))
    }
}

/// Lets items through in order, each with its delay, until the link is cut.
fn pass<T: Send + 'static>(
    net: Arc<TestNetwork>,
    from: u64,
    to: u64,
    items: BoxStream<'static, T>,
) -> BoxStream<'static, T> {
    let pass = move |(net, mut items): (Arc<TestNetwork>, BoxStream<'static, T>)| async move {
        let item = items.next().await?;
        net.delay().await;
        (!net.is_cut(from, to)).then_some((item, (net, items)))
    };
    stream::unfold((net, items), pass).boxed()
}

pub(crate) struct TestNode {
    pub(crate) host: Arc<RaftHost>,
    pub(crate) group: RaftGroup,
    pub(crate) ledger: watch::Receiver<Vec<(u64, Bytes)>>,
}

pub(crate) struct TestCluster {
    pub(crate) net: Arc<TestNetwork>,
    pub(crate) nodes: BTreeMap<u64, TestNode>,
    pub(crate) disks: BTreeMap<u64, MemoryDisk>,
    pub(crate) voters: BTreeSet<NodeId>,
    /// The nodes that cannot read [`NEW_COMMAND`].
    pub(crate) old_nodes: BTreeSet<u64>,
    pub(crate) adjust: fn(&mut HostConfig),
    /// In a simulation, what the nodes' seeds come from.
    seeds: Option<SeededRandom>,
}

impl Drop for TestCluster {
    /// The hosts know the net, and the net the hosts.
    fn drop(&mut self) {
        self.net.hosts.lock().clear();
    }
}

impl TestCluster {
    pub(crate) async fn start(count: u64, adjust: fn(&mut HostConfig)) -> Self {
        Self::start_with(count, adjust, None).await
    }

    /// Starts a cluster whose every step follows from the seed. For single-threaded runtimes whose time is paused.
    pub(crate) async fn simulate(count: u64, seed: u64) -> Self {
        let adjust = |config: &mut HostConfig| {
            config.wal.segment_bytes = 64 << 10;
            config.wal.queue_bytes_max = 32 << 10;
        };
        Self::start_with(count, adjust, Some(seed)).await
    }

    /// Starts nodes, in virtual time when there is a seed.
    pub(crate) async fn start_with(count: u64, adjust: fn(&mut HostConfig), seed: Option<u64>) -> Self {
        let mut cluster = Self {
            net: Arc::default(),
            nodes: BTreeMap::new(),
            disks: BTreeMap::new(),
            voters: (1..=count).map(NodeId).collect(),
            old_nodes: BTreeSet::new(),
            adjust,
            seeds: seed.map(SeededRandom),
        };
        *cluster.net.delays.lock() = seed.map(|seed| SeededRandom(!seed));
        for node in 1..=count {
            cluster.bring_up(node).await;
        }
        cluster
    }

    pub(crate) fn config(&self, node: u64) -> HostConfig {
        let mut config = HostConfig::new(NodeId(node), "not used");
        config.heartbeat = Duration::from_millis(100);
        config.election_timeout = Duration::from_millis(600);
        config.retry = (Duration::from_millis(20), Duration::from_millis(200));
        config.wal = WalConfig {
            segment_bytes: 1 << 20,
            queue_bytes_max: 512 << 10,
            cache_bytes_max: 64 << 10,
            ..WalConfig::default()
        };
        (self.adjust)(&mut config);
        config
    }

    /// Opens a node on its disk as it is; returns why its group cannot start.
    pub(crate) async fn refusal(&mut self, node: u64) -> ConsensusError {
        let host = self.open(node).await;
        let is_old = self.old_nodes.contains(&node);
        let machine = Box::new(LedgerMachine { is_old, entries: Vec::new(), seen: watch::Sender::default() });
        let refusal = host.start_group(GROUP, machine, &self.voters).await.err().unwrap();
        host.stop().await;
        refusal
    }

    /// Starts a node on its disk as it is; returns what its replica cannot read.
    ///
    /// The start fails if the node still knows that the entry is committed. Otherwise it learns that from the leader.
    pub(crate) async fn unreadable_reason(&mut self, node: u64) -> String {
        let host = Arc::new(self.open(node).await);
        self.net.hosts.lock().insert(node, Arc::clone(&host));
        let is_old = self.old_nodes.contains(&node);
        let machine = Box::new(LedgerMachine { is_old, entries: Vec::new(), seen: watch::Sender::default() });
        let reason = match host.start_group(GROUP, machine, &self.voters).await {
            Err(ConsensusError::Unreadable { reason, .. }) => reason,
            Err(other) => panic!("{other:?}"),
            Ok(group) => group.unreadable().await.to_string(),
        };
        self.net.hosts.lock().remove(&node);
        host.stop().await;
        reason
    }

    /// Starts a node on its disk as it is.
    pub(crate) async fn bring_up(&mut self, node: u64) {
        let host = Arc::new(self.open(node).await);
        let (group, ledger) = start_group(&host, &self.voters, self.old_nodes.contains(&node)).await;
        self.net.hosts.lock().insert(node, Arc::clone(&host));
        self.nodes.insert(node, TestNode { host, group, ledger });
    }

    /// Prepares the empty disk of a node with the state that these commands give.
    pub(crate) async fn seed(&mut self, node: u64, commands: &[(u64, Bytes)], index: u64) {
        let host = self.open(node).await;
        let machine =
            LedgerMachine { is_old: false, entries: commands.to_vec(), seen: watch::Sender::default() };
        host.seed_group(GROUP, Box::new(machine), index, &self.voters).await.unwrap();
        host.stop().await;
    }

    async fn open(&mut self, node: u64) -> RaftHost {
        let disk = self.disks.entry(node).or_default().clone();
        let line = TestTransport { net: Arc::clone(&self.net), me: node };
        let mut config = self.config(node);
        if let Some(seeds) = &mut self.seeds {
            config.wal.execution = ExecutionMode::InPlace { seed: seeds.below(u64::MAX) };
        }
        RaftHost::open_on(config, Arc::new(disk), Arc::new(line)).await.unwrap()
    }

    /// Starts the group again on a node that runs and has destroyed or stopped it.
    pub(crate) async fn start_group(&mut self, node: u64, initial: &BTreeSet<NodeId>) {
        let node = self.nodes.get_mut(&node).unwrap();
        (node.group, node.ledger) = start_group(&node.host, initial, false).await;
    }

    /// Polls for a condition that no watch reports.
    pub(crate) async fn until(&self, holds: impl Fn() -> bool) {
        let began = tokio::time::Instant::now();
        while !holds() {
            let statuses = || {
                self.nodes
                    .values()
                    .map(|node| (node.group.status(), node.group.members()))
                    .collect::<Vec<_>>()
            };
            assert!(
                began.elapsed() < Duration::from_secs(120),
                "the condition never holds: {:?}",
                statuses()
            );
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Cuts the power of a node: what it had not synced is lost, each sector as `keep` says.
    pub(crate) async fn kill(&mut self, node: u64, keep: impl FnMut() -> bool) {
        // Tasks that still run there reach no other node, and make nothing durable any more.
        self.net.hosts.lock().remove(&node);
        let others: Vec<u64> = self.nodes.keys().copied().collect();
        let cut = others.iter().flat_map(|other| [(node, *other), (*other, node)]);
        self.net.cut.lock().extend(cut);
        let disk = self.disks[&node].after_power_failure(keep);
        self.disks.insert(node, disk);
        self.nodes.remove(&node).unwrap().host.stop().await;
        self.net.cut.lock().retain(|(from, to)| *from != node && *to != node);
    }

    /// Cuts everything that a node sends and receives.
    pub(crate) fn isolate(&self, node: u64) {
        let mut cut = self.net.cut.lock();
        for other in self.voters.iter().map(|voter| voter.0).filter(|other| *other != node) {
            cut.extend([(node, other), (other, node)]);
        }
    }

    /// Cuts the connection of two nodes.
    pub(crate) fn isolate_from(&self, one: u64, other: u64) {
        self.net.cut.lock().extend([(one, other), (other, one)]);
    }

    pub(crate) fn snapshot_bytes_sent(&self) -> u64 {
        self.net.snapshot_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn cut_inbound(&self, node: u64) {
        let others = self.voters.iter().map(|voter| (voter.0, node));
        self.net.cut.lock().extend(others);
    }

    pub(crate) fn heal(&self) {
        self.net.cut.lock().clear();
    }

    /// Waits until a node other than these believes that it leads.
    pub(crate) async fn leader_other_than(&self, excluded: &[u64]) -> u64 {
        let live = || self.nodes.iter().filter(|(node, _)| !excluded.contains(node));
        let mut watches: Vec<_> = live().map(|(_, node)| node.group.leadership()).collect();
        loop {
            for ((node, _), leadership) in live().zip(&mut watches) {
                if leadership.borrow_and_update().leader == Some(NodeId(*node)) {
                    return *node;
                }
            }
            let changes = watches.iter_mut().map(|leadership| Box::pin(leadership.changed()));
            select_all(changes).await.0.unwrap();
        }
    }

    pub(crate) async fn leader(&self) -> u64 {
        self.leader_other_than(&[]).await
    }

    /// Proposes to the current leader until it is acknowledged.
    pub(crate) async fn propose(&self, command: &str) -> AppliedCommand {
        propose_on(&self.groups(), command).await
    }

    pub(crate) fn groups(&self) -> BTreeMap<u64, RaftGroup> {
        self.nodes.iter().map(|(node, running)| (*node, running.group.clone())).collect()
    }

    /// Waits until every node has applied the last of these commands, which were acknowledged in this order; asserts
    /// that each then has them all, and that the states are equal.
    pub(crate) async fn agree_on(&mut self, commands: &[String]) -> Vec<(u64, Bytes)> {
        let last = commands.last().unwrap().as_bytes();
        let mut states = Vec::new();
        for (number, node) in &mut self.nodes {
            let has_last = |entries: &Vec<(u64, Bytes)>| entries.iter().any(|(_, command)| command == last);
            let state = node.ledger.wait_for(has_last).await.unwrap().clone();
            let found: BTreeSet<&[u8]> = state.iter().map(|(_, command)| &command[..]).collect();
            let lost = commands.iter().find(|command| !found.contains(command.as_bytes()));
            assert_eq!(lost, None, "acknowledged and lost on node {number}");
            states.push(state);
        }
        let shortest = states.iter().map(Vec::len).min().unwrap();
        for state in &states {
            assert_eq!(state[..shortest], states[0][..shortest]);
        }
        states.swap_remove(0)
    }
}

async fn start_group(
    host: &RaftHost,
    initial: &BTreeSet<NodeId>,
    is_old: bool,
) -> (RaftGroup, watch::Receiver<Vec<(u64, Bytes)>>) {
    let (seen, ledger) = watch::channel(Vec::new());
    let machine = Box::new(LedgerMachine { is_old, entries: Vec::new(), seen });
    (host.start_group(GROUP, machine, initial).await.unwrap(), ledger)
}

/// Proposes to whichever of the groups leads until it is acknowledged.
pub(crate) async fn propose_on(groups: &BTreeMap<u64, RaftGroup>, command: &str) -> AppliedCommand {
    let mut watches: Vec<_> = groups.values().map(RaftGroup::leadership).collect();
    loop {
        for (node, group) in groups {
            if group.leader() != Some(NodeId(*node)) {
                continue;
            }
            match group.propose(Bytes::from(command.to_owned())).await {
                Ok(applied) => return applied,
                Err(
                    ConsensusError::NotLeader { .. }
                    | ConsensusError::Timeout { .. }
                    | ConsensusError::OutcomeUnknown { .. }
                    | ConsensusError::Stopped { .. },
                ) => {}
                Err(error) => panic!("{error}"),
            }
        }
        // A node that believes that it leads may have lost its lease, which no watch reports.
        let changes = watches.iter_mut().map(|leadership| Box::pin(leadership.changed()));
        let _ = tokio::time::timeout(Duration::from_millis(20), select_all(changes)).await;
    }
}
