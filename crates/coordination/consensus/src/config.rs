//! Limits and timeouts of the host, and the openraft configuration derived from them.
//!
//! Timings: followers miss a leader after `election_max`; an election then takes another `election_min..election_max`.
//! The heartbeat must be longer than a slow but normal disk sync, since followers respond after theirs. It also sets
//! the cost of an idle group: openraft checks its clock five times per heartbeat.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use model::NodeId;
use openraft::{Config, SnapshotPolicy};
use wal::WalConfig;

use crate::error::ConsensusError;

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
    /// Minimum time without a leader before a follower asks for votes.
    pub election_min: Duration,
    /// Maximum of that time; also the duration of a leader's lease.
    pub election_max: Duration,
    /// How long [`crate::RaftGroup::propose`] waits for the outcome.
    pub propose_timeout: Duration,
    /// How long a leader waits for the response to entries; must exceed the worst stall of a disk.
    pub append_timeout: Duration,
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
    /// Returns the default configuration of a node.
    pub fn new(node: NodeId, dir: impl Into<PathBuf>) -> Self {
        Self {
            node,
            dir: dir.into(),
            is_copy: false,
            wal: WalConfig::default(),
            heartbeat: Duration::from_millis(350),
            election_min: Duration::from_millis(500),
            election_max: Duration::from_millis(650),
            propose_timeout: Duration::from_secs(10),
            append_timeout: Duration::from_secs(3),
            snapshot_timeout: Duration::from_secs(30),
            retry: (Duration::from_millis(200), Duration::from_secs(5)),
            in_flight_bytes_max: 32 << 20,
            log_bytes_before_snapshot: 128 << 20,
            snapshot_bytes_per_second: 64 << 20,
            log_entries_kept: 256,
        }
    }

    /// Returns the openraft configuration.
    pub(crate) fn raft(&self) -> Result<Arc<Config>, ConsensusError> {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let heartbeat = millis(self.heartbeat);
        let election_min = millis(self.election_min);
        let election_max = millis(self.election_max);
        let retry_first = millis(self.retry.0).max(1);
        let retry_max = millis(self.retry.1).max(1);
        let config = Config {
            cluster_name: "norn".to_owned(),
            heartbeat_interval: heartbeat,
            // Replication proves the same as a heartbeat, so under load most are left out.
            heartbeat_min_interval: Some(heartbeat / 6),
            election_timeout_min: election_min,
            election_timeout_max: election_max,
            enable_pre_vote: Some(true),
            // A restarted leader that resumed its term could assign lost indices to other commands: openraft 0.10 sends
            // entries before they are on its own disk. Acknowledged commands would be lost.
            enable_leader_restore: Some(false),
            // A node may delete its replica just after the leader added it again. The next one starts empty, and would get no
            // entries while this leader lasts. `pipeline` keeps openraft from refilling any other follower that lost entries.
            allow_log_reversion: Some(true),
            // A leader that can send but not receive pauses its messages, so that another one can be elected.
            quorum_loss_probe_interval: Some(election_max * 5 / 2),
            backoff: format!("{retry_first}ms {}ms ...{retry_max}ms", (retry_first * 2).min(retry_max)),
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
        let config =
            config.validate().map_err(|error| ConsensusError::Config { reason: error.to_string() })?;
        assert_eq!(config.enable_leader_restore, Some(false), "a restarted leader must be elected again");
        Ok(Arc::new(config))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_values_are_valid_and_leaders_are_not_restored() {
        let config = HostConfig::new(NodeId(1), "unused").raft().unwrap();
        assert_eq!(config.enable_leader_restore, Some(false));
        assert_eq!(config.enable_pre_vote, Some(true));
        assert_eq!(config.backoff, "200ms 400ms ...5000ms");
    }

    #[test]
    fn contradictions_are_named() {
        let mut config = HostConfig::new(NodeId(1), "unused");
        config.election_min = Duration::from_millis(100);
        assert!(matches!(config.raft(), Err(ConsensusError::Config { .. })));
    }
}
