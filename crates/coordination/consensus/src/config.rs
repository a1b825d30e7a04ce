//! Limits and timeouts of the host, and the openraft configuration derived from them.
//!
//! Followers miss a leader after the election timeout, and one of them stands within a third more. Heartbeats wait for no
//! disk, so only the network limits the timeout: a leader accepts commands without a gap while its round trip to a majority
//! is below half of it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use model::{ErrorReason, NodeId};
use openraft::{Config, SnapshotPolicy};
use wal::WalConfig;

use crate::error::ConsensusError;

/// The longest time for which a leader reads without asking its followers. They vote for no other node for at least twice as
/// long, in all releases and whatever [`HostConfig::ELECTION_TIMEOUT`] or more they are given.
const READ_LEASE_MAX: Duration = Duration::from_millis(325);
const _: () = assert!(2 * READ_LEASE_MAX.as_millis() <= HostConfig::ELECTION_TIMEOUT.as_millis());

/// The configuration of a [`crate::RaftHost`].
#[derive(Clone, Debug)]
pub struct HostConfig {
    /// Id of this node. Never reused by another node, not even after this one lost its disk.
    pub node: NodeId,
    /// Directory of the log and the snapshots.
    pub dir: PathBuf,
    /// Whether that directory was copied or restored, and so may lack entries that this node confirmed. Its replicas then take
    /// part in an election only once all other voters have answered.
    pub is_copy: bool,
    /// Limits of the log. Its [`wal::ExecutionMode`] also decides where everything here runs: on threads, or in place for a
    /// simulation.
    pub wal: WalConfig,
    /// Interval of a leader's heartbeats.
    pub heartbeat: Duration,
    /// How long after its leader's last message a follower votes for no other node. Nodes may differ in it, as long as none
    /// has less than [`Self::ELECTION_TIMEOUT`].
    pub election_timeout: Duration,
    /// How long [`crate::RaftGroup::propose`] waits for the outcome.
    pub propose_timeout: Duration,
    /// How long a leader waits for the response to a part of a snapshot before it asks again. An installation that
    /// takes longer continues meanwhile.
    pub snapshot_timeout: Duration,
    /// Minimum and maximum backoff before an unreachable node is tried again.
    pub retry: (Duration, Duration),
    /// Maximum bytes of a group's proposals that wait for their outcome.
    pub in_flight_bytes_max: u32,
    /// A group takes a snapshot after this many bytes of applied commands, counted uncompressed; later if the snapshot
    /// is larger than that.
    pub log_bytes_before_snapshot: u64,
    /// Maximum bytes of snapshots that this node sends per second, over all groups.
    pub snapshot_bytes_per_second: u64,
    /// Number of entries kept in the log after a snapshot, for followers that are only slightly behind.
    pub log_entries_kept: u64,
}

impl HostConfig {
    /// The default election timeout.
    pub const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

    /// Returns the default configuration of a node.
    pub fn new(node: NodeId, dir: impl Into<PathBuf>) -> Self {
        Self {
            node,
            dir: dir.into(),
            is_copy: false,
            wal: WalConfig::default(),
            heartbeat: Duration::from_millis(350),
            election_timeout: Self::ELECTION_TIMEOUT,
            propose_timeout: Duration::from_secs(10),
            snapshot_timeout: Duration::from_secs(30),
            retry: (Duration::from_millis(200), Duration::from_secs(5)),
            in_flight_bytes_max: 32 << 20,
            log_bytes_before_snapshot: 128 << 20,
            snapshot_bytes_per_second: 64 << 20,
            log_entries_kept: 256,
        }
    }

    /// Returns for how long after a majority confirmed it a leader reads without asking again.
    pub(crate) fn read_lease(&self) -> Duration {
        (self.election_timeout / 2).min(READ_LEASE_MAX)
    }

    /// Returns the openraft configuration.
    pub(crate) fn raft(&self) -> Result<Arc<Config>, ConsensusError> {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let heartbeat = millis(self.heartbeat);
        let election_timeout = millis(self.election_timeout);
        let retry_first = millis(self.retry.0).max(1);
        let retry_max = millis(self.retry.1).max(1);
        let config = Config {
            cluster_name: "norn".to_owned(),
            heartbeat_interval: heartbeat,
            // `watch` sends them, for all groups of a node at once.
            enable_heartbeat: false,
            // Replication proves the same as a heartbeat, so under load some are left out.
            heartbeat_min_interval: Some(heartbeat / 6),
            // The maximum is the lease. The minimum only limits how long a successor waits for its log.
            election_timeout_min: election_timeout.saturating_sub(1),
            election_timeout_max: election_timeout,
            // `elections` starts them.
            enable_elect: false,
            // A restarted leader is elected again like any other replica, when `elections` allows it.
            enable_leader_restore: Some(false),
            // A node may delete its replica just after the leader added it again. The next one starts empty, and would get no
            // entries while this leader lasts. `pipeline` keeps openraft from refilling any other follower that lost entries.
            allow_log_reversion: Some(true),
            // This would silence a leader as soon as its lease is over, which slow disks cause in each election: see `quorum_guard`.
            quorum_loss_probe_interval: None,
            backoff: Some(format!("{retry_first}ms {}ms ...{retry_max}ms", (retry_first * 2).min(retry_max))),
            snapshot_policy: SnapshotPolicy::Never,
            // The group purges the log itself: openraft does not know which replicas still receive a snapshot.
            max_in_snapshot_log_to_keep: u64::MAX,
            // Only a follower whose entries were purged gets a snapshot.
            replication_lag_threshold: u64::MAX / 4,
            max_payload_entries: 256,
            max_append_entries: Some(256),
            api_channel_size: Some(1024),
            state_machine_channel_size: Some(256),
            install_snapshot_timeout: millis(self.snapshot_timeout),
            ..Config::default()
        };
        config
            .validate()
            .map(Arc::new)
            .map_err(|error| ConsensusError::Config { reason: ErrorReason::from_cause(error) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_values_are_valid_and_leaders_are_not_restored() {
        let config = HostConfig::new(NodeId(1), "unused").raft().unwrap();
        assert_eq!(config.enable_leader_restore, Some(false));
        assert_eq!(config.backoff.as_deref(), Some("200ms 400ms ...5000ms"));
    }

    #[test]
    fn a_longer_election_timeout_does_not_lengthen_the_read_lease() {
        let usual = HostConfig::new(NodeId(1), "unused");
        let longer = HostConfig { election_timeout: Duration::from_secs(10), ..usual.clone() };
        assert_eq!(longer.read_lease(), usual.read_lease());
        assert!(longer.read_lease() * 2 <= usual.election_timeout);
    }

    #[test]
    fn contradictions_are_named() {
        let mut config = HostConfig::new(NodeId(1), "unused");
        config.election_timeout = Duration::from_millis(100);
        assert!(matches!(config.raft(), Err(ConsensusError::Config { .. })));
    }
}
