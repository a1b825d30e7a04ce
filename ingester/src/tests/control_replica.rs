//! A real control group of one, and the hashes of its four states.

use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use cluster::{ClusterLevel, ControlResponse};
use consensus::RaftHost;
use control::{ControlConfig, ControlPlane};
use object_store::memory::InMemory;
use peers::PeerAddresses;
use tempfile::TempDir;

use super::hashes::PartHashes;
use super::{NODE, open_host, wait_until_applied};

/// The first byte of a snapshot that begins with the usage state (`docs/formats/control-state.md`).
const WITH_USAGE: u8 = 4;

/// A control group that begins empty, at level 0, and whose states are hashed after each entry.
pub(super) struct ControlReplay {
    host: RaftHost,
    plane: ControlPlane,
    hashes: PartHashes,
    _raft_dir: TempDir,
}

impl ControlReplay {
    pub(super) async fn start() -> Self {
        let raft_dir = tempfile::tempdir().expect("a directory");
        let host = open_host(raft_dir.path()).await;
        let plane = start_control(&host).await;
        Self { host, plane, hashes: PartHashes::default(), _raft_dir: raft_dir }
    }

    /// Applies an entry, and returns the response.
    pub(super) async fn apply(&mut self, entry: Bytes) -> Bytes {
        let response = self.plane.group.propose(entry).await.expect("this release applies it").response;
        // The words of a refusal may change.
        let is_refused = matches!(ControlResponse::decode(&response), Ok(ControlResponse::Refused(_)));
        self.hashes.add("control_steps", if is_refused { &b"refused"[..] } else { &response });
        self.hashes.add_all("control_steps", &hash_states(&self.plane));
        response
    }

    /// Returns one hash of all responses, and of the states after all entries.
    pub(super) async fn finish(self) -> PartHashes {
        self.host.stop().await;
        self.hashes
    }
}

/// Starts the control group without its duties, so that it proposes nothing by itself. Returns once its log is applied.
pub(super) async fn start_control(host: &RaftHost) -> ControlPlane {
    let config = ControlConfig {
        cluster: "norn".to_owned(),
        node: NODE,
        first_voters: [NODE].into(),
        level: ClusterLevel::NEWEST,
        lease: Duration::from_secs(10),
        raise_level_after: Duration::MAX,
        objects: Arc::new(InMemory::new()),
        shared_settings: Arc::default(),
    };
    let started = ControlPlane::start(config, host, Arc::new(PeerAddresses::new([]))).await;
    let plane = started.expect("the control group starts");
    wait_until_applied(&plane.group).await;
    plane
}

/// Hashes the control state, the alert state and the Alertmanager's state.
pub(super) fn hash_states(plane: &ControlPlane) -> PartHashes {
    let mut hashes = PartHashes::default();
    hashes.add("control", plane.feed.state().encode());
    for command in plane.alerts.known().states.commands() {
        hashes.add(if command[0] == alerts::VERSION { "alerts" } else { "alertmanager" }, command);
    }
    hashes
}

/// Hashes the usage state, which only a snapshot shows whole.
pub(super) async fn hash_usage(plane: &ControlPlane, hashes: &mut PartHashes) {
    let snapshot = plane.group.export_snapshot().await.expect("a snapshot");
    let mut bytes = Vec::new();
    snapshot.stream().read_to_end(&mut bytes).expect("it is readable");
    if let Some(mut section) = bytes.strip_prefix(&[WITH_USAGE]) {
        let length = section.get_u64_le() as usize;
        hashes.add("usage", &section[..length]);
    }
}
