//! Three nodes in one process, each with a log of its own on the same disk and a gRPC server on loopback.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use consensus::{
    ApplyError, FrozenState, GroupId, HostConfig, NodeId, RaftGroup, RaftHost, SnapshotFiles, StateMachine,
    WrittenState,
};
use peers::{GrpcTransport, PeerAddresses, RaftService};
use proto::connect::{Connector, MESSAGE_BYTES_MAX};
use proto::raft::raft_server::RaftServer;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::transport::server::TcpIncoming;

/// Any number will do, as long as all have the same.
const CLUSTER_HASH: u64 = 7;

/// A state machine that stores nothing.
struct EmptyMachine;

impl StateMachine for EmptyMachine {
    fn apply(&mut self, _: u64, _: &[u8]) -> Result<Bytes, ApplyError> {
        Ok(Bytes::new())
    }

    fn freeze(&mut self, _: Box<dyn Write + Send>) -> io::Result<Box<dyn FrozenState>> {
        Ok(Box::new(WrittenState))
    }

    fn restore(&mut self, _: &mut dyn Read, _: &dyn SnapshotFiles) -> io::Result<()> {
        Ok(())
    }
}

/// A node with its groups and gRPC server.
pub(crate) struct BenchNode {
    pub(crate) host: Arc<RaftHost>,
    pub(crate) groups: Vec<RaftGroup>,
    server: JoinHandle<()>,
}

/// Starts three nodes with that many groups on each, and waits until each group has a leader.
pub(crate) async fn start(directory: &Path, groups: u32) -> Vec<BenchNode> {
    let mut listeners = Vec::new();
    for _ in 1..=3 {
        listeners.push(TcpListener::bind("127.0.0.1:0").await.expect("loopback has free ports"));
    }
    let address = |listener: &TcpListener| listener.local_addr().expect("it is bound").to_string();
    let addresses: Vec<_> = (1..).map(NodeId).zip(listeners.iter().map(address)).collect();
    let voters: BTreeSet<NodeId> = addresses.iter().map(|(node, _)| *node).collect();
    let mut nodes = Vec::new();
    for (node, listener) in voters.iter().zip(listeners) {
        let known = Arc::new(PeerAddresses::new(addresses.clone()));
        let transport = GrpcTransport::new(CLUSTER_HASH, Connector::default(), known);
        let config = HostConfig::new(*node, directory.join(node.to_string()));
        let host = RaftHost::open(config, Arc::new(transport)).await.expect("a fresh directory opens");
        let host = Arc::new(host);
        let service = RaftService::new(CLUSTER_HASH, *node, host.clone(), CancellationToken::new());
        let server = tokio::spawn(serve(service, listener));
        nodes.push(BenchNode { host, groups: Vec::new(), server });
    }
    for group in 1..=groups {
        for node in &mut nodes {
            let started = node.host.start_group(GroupId(group), Box::new(EmptyMachine), &voters).await;
            node.groups.push(started.expect("a fresh group starts"));
        }
    }
    for group in &nodes[0].groups {
        let _ = group.leadership().wait_for(|now| now.leader.is_some()).await;
    }
    nodes
}

async fn serve(service: RaftService, listener: TcpListener) {
    let service = RaftServer::new(service)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let served = proto::connect::server()
        .add_service(service)
        .serve_with_incoming(TcpIncoming::from(listener).with_nodelay(Some(true)));
    served.await.expect("loopback does not fail");
}

impl BenchNode {
    /// Stops the node without notifying the others.
    pub(crate) async fn kill(self) {
        self.server.abort();
        self.host.stop().await;
    }
}
