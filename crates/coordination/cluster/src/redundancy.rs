//! Finds out whether a cluster would survive the loss of any one ingester.
//!
//! Only the number of voters counts. A voter that is down for now shows in the status of its member.

use std::fmt;

use crate::settings::REPLICAS;
use crate::{ClusterLevel, ControlState, MemberRole};

/// The member name of `norn standalone`, which is one process on purpose.
pub const STANDALONE: &str = "standalone";

/// Why the loss of one ingester can stop a group. It prints as a warning with the remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingRedundancy {
    /// The cluster has only this many ingesters.
    FewIngesters(usize),
    /// The settings allow only this many replicas, and cannot change at the cluster's level.
    FixedReplicas(u32),
    /// The settings allow only this many replicas.
    FewReplicas(u32),
    /// This many groups still wait for replicas.
    Growing(usize),
}

impl fmt::Display for MissingRedundancy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the cluster would not survive the loss of an ingester: ")?;
        match self {
            Self::FewIngesters(count) => {
                write!(f, "it has {count} of the {REPLICAS} that this takes: add ingesters")
            }
            Self::FixedReplicas(count) => write!(
                f,
                "shards have {count} of {REPLICAS} replicas until cluster level {}: finish the upgrade, see norn admin level",
                ClusterLevel::CHANGEABLE_REPLICAS
            ),
            Self::FewReplicas(count) => write!(
                f,
                "shards have {count} of {REPLICAS} replicas: raise or remove norn.cluster.replicas on all ingesters"
            ),
            Self::Growing(count) => write!(
                f,
                "{count} of its groups have fewer than {REPLICAS} replicas so far: start all ingesters, and watch norn admin shards"
            ),
        }
    }
}

impl ControlState {
    /// Returns why the loss of one ingester can stop writes and queries; `None` if it cannot, and for `norn standalone`.
    pub fn missing_redundancy(&self) -> Option<MissingRedundancy> {
        let replicas = self.settings.as_ref()?.replicas;
        let ingesters: Vec<_> =
            self.members.values().filter(|member| member.role == MemberRole::Ingester).collect();
        if matches!(ingesters[..], [only] if only.name == STANDALONE) {
            return None;
        }
        let groups = self.shard_map.shards.values().chain([&self.control]);
        // A group without voters is not placed yet, so the cluster is not ready anyway.
        let small_groups =
            groups.filter(|group| (1..REPLICAS as usize).contains(&group.known_voters().len())).count();
        if small_groups == 0 {
            return None;
        }
        let staying = ingesters.iter().filter(|member| !member.draining).count();
        Some(if staying < REPLICAS as usize {
            MissingRedundancy::FewIngesters(staying)
        } else if replicas >= REPLICAS {
            MissingRedundancy::Growing(small_groups)
        } else if self.level < ClusterLevel::CHANGEABLE_REPLICAS {
            MissingRedundancy::FixedReplicas(replicas)
        } else {
            MissingRedundancy::FewReplicas(replicas)
        })
    }
}
