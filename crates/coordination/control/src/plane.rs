//! Starts a replica of the control group, and holds what its services and duties share.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster::ClusterLevel;
use consensus::{ConsensusError, GroupId, RaftGroup, RaftHost};
use model::NodeId;
use object_store::ObjectStore;
use peers::PeerAddresses;

use crate::duties::LevelKeeper;
use crate::leases::LeaseTable;
use crate::machine::{ControlMachine, SharedUsage};
use crate::waits::PlacementWaits;
use crate::{AlertFeed, ControlFeed};

/// The configuration of a replica.
#[derive(Clone)]
pub struct ControlConfig {
    /// Name of the cluster.
    pub cluster: String,
    /// The node that hosts the replica.
    pub node: NodeId,
    /// The first voters, if this node is one of them and the group may not exist yet; else empty.
    pub first_voters: BTreeSet<NodeId>,
    /// The highest level that this node reads.
    pub level: ClusterLevel,
    /// How long a membership lives after its last heartbeat.
    pub lease: Duration,
    /// How long all members must read a higher level, or send the cluster key, before that is required.
    pub raise_level_after: Duration,
    /// The bucket, which says whether the level is held.
    pub objects: Arc<dyn ObjectStore>,
    /// The settings of this node's session.
    pub shared_settings: Arc<session::SharedSettings>,
}

/// A running replica. Clones share it, and it stops with its Raft host.
#[derive(Clone)]
pub struct ControlPlane {
    /// The Raft group.
    pub group: RaftGroup,
    /// The control state, as applied here.
    pub feed: Arc<ControlFeed>,
    /// The alert states, as applied here.
    pub alerts: Arc<AlertFeed>,
    pub(crate) usage: SharedUsage,
    pub(crate) config: ControlConfig,
    pub(crate) leases: Arc<LeaseTable>,
    pub(crate) waits: Arc<PlacementWaits>,
    pub(crate) level: Arc<LevelKeeper>,
    pub(crate) addresses: Arc<PeerAddresses>,
}

impl ControlPlane {
    /// Starts the replica. The caller serves [`ControlPlane::routes`] and runs [`ControlPlane::run_duties`].
    ///
    /// # Errors
    /// If its log or snapshot cannot be read.
    pub async fn start(
        config: ControlConfig,
        host: &RaftHost,
        addresses: Arc<PeerAddresses>,
    ) -> Result<Self, ConsensusError> {
        let feed = ControlFeed::new();
        let alerts = AlertFeed::new();
        let machine = Box::new(ControlMachine::new(feed.clone(), alerts.clone(), config.level));
        let usage = Arc::clone(&machine.usage);
        let group = host.start_group(GroupId::CONTROL, machine, &config.first_voters).await?;
        let level = Arc::new(LevelKeeper::new(config.objects.clone(), config.raise_level_after));
        let leases = Arc::new(LeaseTable::new(config.shared_settings.clone(), config.lease));
        Ok(Self { group, feed, alerts, usage, config, leases, waits: Arc::default(), level, addresses })
    }
}
