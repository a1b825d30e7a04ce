//! Measures what a snapshot transfer to a new replica costs: latency of proposals with and without it.
//!
//!     cargo run --profile dist -p consensus -F examples --example transfer [MEGABYTES_PER_SECOND]
//!
//! Three hosts in one process with logs on the disk of the current directory; a state of 512 MiB in files of 1 MiB.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use consensus::{
    ApplyError, ConsensusError, FoundFile, FrozenState, GroupId, HostConfig, MessageStream, NodeId,
    RaftGroup, RaftHost, RaftTransport, ResponseStream, SharedFile, SnapshotFiles, StateMachine,
    TransportError,
};
use futures::StreamExt;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_128;

const GROUP: GroupId = GroupId(1);
const FILES: u64 = 512;
const FILE_BYTES: usize = 1 << 20;
const PROPOSAL_BYTES: usize = 64 << 10;
const NEW: NodeId = NodeId(4);

/// A state that consists only of files; also its own frozen state.
#[derive(Clone)]
struct FileState(Vec<SharedFile>);

impl FrozenState for FileState {
    fn step(&mut self) -> io::Result<bool> {
        Ok(false)
    }

    fn files(&self) -> Vec<SharedFile> {
        self.0.clone()
    }
}

impl StateMachine for FileState {
    fn apply(&mut self, _: u64, _: &[u8]) -> Result<Bytes, ApplyError> {
        Ok(Bytes::new())
    }

    fn freeze(&mut self, mut out: Box<dyn Write + Send>) -> io::Result<Box<dyn FrozenState>> {
        self.0.iter().try_for_each(|file| out.write_all(&file.hash.to_le_bytes()))?;
        Ok(Box::new(self.clone()))
    }

    fn restore(&mut self, input: &mut dyn Read, files: &dyn SnapshotFiles) -> io::Result<()> {
        let mut hashes = Vec::new();
        input.read_to_end(&mut hashes)?;
        self.0.clear();
        for hash in hashes.as_chunks::<16>().0 {
            let hash = u128::from_le_bytes(*hash);
            let bytes = match files.find(hash)? {
                FoundFile::Path(path) => std::fs::read(path)?.into(),
                FoundFile::Memory(bytes) => bytes,
            };
            assert_eq!(xxh3_128(&bytes), hash, "what was sent arrived");
            self.0.push(SharedFile { hash, bytes, path: None });
        }
        Ok(())
    }
}

/// Hosts in one process that call one another directly.
#[derive(Clone, Default)]
struct LocalNetwork(Arc<Mutex<BTreeMap<NodeId, Arc<RaftHost>>>>);

#[async_trait]
impl RaftTransport for LocalNetwork {
    async fn call(
        &self,
        to: NodeId,
        group: GroupId,
        kind: u32,
        body: Bytes,
        _: Duration,
    ) -> Result<Bytes, TransportError> {
        self.host(to)?.handle(group, kind, body).await.map_err(refused_by(to))
    }

    async fn stream(
        &self,
        to: NodeId,
        group: GroupId,
        messages: MessageStream,
        _: Duration,
    ) -> Result<ResponseStream, TransportError> {
        let responses = self.host(to)?.handle_stream(group, messages).await.map_err(refused_by(to))?;
        Ok(responses.map(move |response| response.map_err(refused_by(to))).boxed())
    }
}

impl LocalNetwork {
    fn host(&self, node: NodeId) -> Result<Arc<RaftHost>, TransportError> {
        let reason = "it has not started".to_owned();
        self.0.lock().get(&node).cloned().ok_or(TransportError::Unreachable { node, reason })
    }
}

fn refused_by(node: NodeId) -> impl Fn(ConsensusError) -> TransportError {
    move |error| TransportError::Refused { node, reason: error.to_string() }
}

async fn start(net: &LocalNetwork, node: NodeId, directory: &Path, rate: u64, state: FileState) -> RaftGroup {
    let mut config = HostConfig::new(node, directory.join(node.to_string()));
    (config.snapshot_bytes_per_second, config.log_entries_kept) = (rate, 0);
    let host = Arc::new(RaftHost::open(config, Arc::new(net.clone())).await.expect("a fresh directory"));
    net.0.lock().insert(node, Arc::clone(&host));
    let voters = BTreeSet::from([NodeId(1), NodeId(2), NodeId(3)]);
    host.start_group(GROUP, Box::new(state), &voters).await.expect("a fresh group")
}

/// Proposes one command after the other while `goes_on` returns true, and prints the latencies.
async fn propose(group: &RaftGroup, what: &str, goes_on: impl Fn() -> bool) {
    let mut took = Vec::new();
    let command = Bytes::from(vec![7; PROPOSAL_BYTES]);
    while goes_on() {
        let began = Instant::now();
        group.propose(command.clone()).await.expect("it leads");
        took.push(began.elapsed());
    }
    took.sort_unstable();
    let at = |share: f64| took[((took.len() - 1) as f64 * share) as usize];
    let count = took.len();
    let p50 = at(0.5);
    let p99 = at(0.99);
    let worst = at(1.0);
    println!("{what:<18} {count:>6} proposals: p50 {p50:>8.2?}  p99 {p99:>8.2?}  worst {worst:>8.2?}");
}

#[tokio::main]
async fn main() {
    let megabytes = std::env::args().nth(1).and_then(|text| text.parse::<u64>().ok()).unwrap_or(64);
    let directory = tempfile::tempdir_in(".").expect("a directory");
    let file = |number: u64| {
        let bytes = Bytes::from(number.to_le_bytes().repeat(FILE_BYTES / 8));
        SharedFile { hash: xxh3_128(&bytes), bytes, path: None }
    };
    let net = LocalNetwork::default();
    let mut groups = Vec::new();
    for node in 1..=3 {
        let state = FileState((0..FILES).map(file).collect());
        groups.push(start(&net, NodeId(node), directory.path(), megabytes << 20, state).await);
    }
    let leader = loop {
        tokio::time::sleep(Duration::from_millis(100)).await;
        if let Some(leader) = groups.iter().find(|group| group.is_leader()) {
            break leader.clone();
        }
    };
    let few = |began: Instant| move || began.elapsed() < Duration::from_secs(5);
    propose(&leader, "warming up", few(Instant::now())).await;
    leader.snapshot().await.expect("there is room");
    propose(&leader, "alone", few(Instant::now())).await;
    let new = start(&net, NEW, directory.path(), megabytes << 20, FileState(Vec::new())).await;
    let began = Instant::now();
    leader.add_learner(NEW).await.expect("it leads");
    propose(&leader, "beside a transfer", || new.status().snapshot_index.is_none()).await;
    println!("{FILES} MiB in {:.2?}, at most {megabytes} MiB/s", began.elapsed());
    propose(&leader, "after", few(Instant::now())).await;
    let hosts = std::mem::take(&mut *net.0.lock());
    for host in hosts.into_values() {
        host.stop().await;
    }
}
