//! Finds out whether a cluster would survive the loss of any one ingester.
//!
//! It would not if a group has too few voters, or too few of them work.

use std::collections::BTreeMap;
use std::fmt;

use model::NodeId;

use crate::settings::REPLICAS;
use crate::{ControlState, GroupName, MemberRole};

/// The member name of `norn standalone`, which is one process on purpose.
pub const STANDALONE: &str = "standalone";

/// How many ingesters or shards a message names.
const NAMES_MAX: usize = 4;

/// Why a voter does not work; the gravest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplicaFault {
    /// The membership of its ingester has expired.
    Down,
    /// Its ingester lives, but a sync of its disk does not return.
    HungDisk,
    /// Its ingester lives, but does not run it.
    Stopped,
    /// It lacks more entries than it makes up for at once.
    Behind,
    /// It asks for votes, or does not know that it has one.
    NotFollowing,
}

/// Returns what is known against a voter on a live ingester.
pub type FaultLookup<'a> = &'a dyn Fn(GroupName, NodeId) -> Option<ReplicaFault>;

/// The groups that have no voter to spare because some do not work. It prints as a warning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LostRedundancy {
    /// The names of their voters that do not work, each with its gravest fault.
    pub absent: BTreeMap<NodeId, (String, ReplicaFault)>,
    /// The groups that one more loss would stop.
    at_risk: Vec<GroupName>,
    /// The groups that have no majority already.
    stopped: Vec<GroupName>,
}

/// Why the loss of one ingester can stop a group. It prints as a warning with the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MissingRedundancy {
    /// Voters do not work.
    Lost(LostRedundancy),
    /// The cluster has only this many ingesters.
    FewIngesters(usize),
    /// The settings allow only this many replicas.
    FewReplicas(u32),
    /// This many groups still wait for replicas.
    Growing(usize),
}

impl fmt::Display for MissingRedundancy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the cluster would not survive the loss of an ingester: ")?;
        match self {
            Self::Lost(lost) => write!(f, "{lost}: start or replace what is down"),
            Self::FewIngesters(count) => {
                write!(f, "it has {count} of the {REPLICAS} that this takes: add ingesters")
            }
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

impl ReplicaFault {
    /// Returns the words that follow the names of so many ingesters.
    pub fn describe(self, ingesters: usize) -> &'static str {
        let (one, several) = match self {
            Self::Down => ("is down", "are down"),
            Self::HungDisk => ("has a hung disk", "have hung disks"),
            Self::Stopped => ("does not run a replica", "do not run a replica"),
            Self::NotFollowing => ("follows no leader", "follow no leader"),
            Self::Behind => ("lacks entries", "lack entries"),
        };
        if ingesters == 1 { one } else { several }
    }
}

impl LostRedundancy {
    /// Says which ingesters do not work, and why.
    pub fn describe_faults(&self) -> String {
        let mut names: BTreeMap<ReplicaFault, Vec<&str>> = BTreeMap::new();
        for (name, fault) in self.absent.values() {
            names.entry(*fault).or_default().push(name);
        }
        let parts = names
            .iter()
            .map(|(fault, names)| format!("{} {}", list_names(names.iter()), fault.describe(names.len())));
        parts.collect::<Vec<_>>().join(", and ")
    }
}

impl fmt::Display for LostRedundancy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe_faults())?;
        if !self.stopped.is_empty() {
            write!(f, ", which has stopped {}", describe_work(&self.stopped))?;
        }
        if !self.at_risk.is_empty() {
            write!(f, "; one more loss would stop {}", describe_work(&self.at_risk))?;
        }
        Ok(())
    }
}

/// Says what depends on these groups.
fn describe_work(groups: &[GroupName]) -> String {
    let mut parts = Vec::new();
    if groups.contains(&GroupName::Control) {
        parts.push("all rules and alerts (the control group)".to_owned());
    }
    let shards = list_names(groups.iter().filter(|group| **group != GroupName::Control));
    if !shards.is_empty() {
        parts.push(format!("writes and queries ({shards})"));
    }
    parts.join(", and ")
}

/// Lists the first few names, and counts the rest.
pub fn list_names(mut names: impl Iterator<Item = impl fmt::Display>) -> String {
    let first: Vec<String> = names.by_ref().take(NAMES_MAX).map(|name| name.to_string()).collect();
    match names.count() {
        0 => first.join(", "),
        rest => format!("{} and {rest} more", first.join(", ")),
    }
}

impl ControlState {
    /// Returns a copy in which some members count as down. Without a majority, the state itself cannot record that.
    #[must_use]
    pub fn with_members_down(&self, nodes: &[NodeId]) -> Self {
        let mut state = self.clone();
        for member in state.members.values_mut() {
            member.live &= !nodes.contains(&member.node);
        }
        state
    }

    /// Returns the groups that have no voter to spare because some do not work, if there are any.
    pub fn lost_redundancy(&self, find_fault: FaultLookup<'_>) -> Option<LostRedundancy> {
        let mut lost = LostRedundancy::default();
        for (group, placement) in self.groups() {
            let voters = placement.known_voters();
            let mut absent = Vec::new();
            for &node in voters {
                let fault =
                    if self.is_live(node) { find_fault(group, node) } else { Some(ReplicaFault::Down) };
                absent.extend(fault.map(|fault| (node, fault)));
            }
            let live = voters.len() - absent.len();
            let majority = voters.len() / 2 + 1;
            // A group that is merely too small is named too, such as a control group that an earlier release has shrunk.
            if voters.is_empty() || live > majority {
                continue;
            }
            if live == majority {
                lost.at_risk.push(group);
            } else {
                lost.stopped.push(group);
            }
            for (node, fault) in absent {
                let name = self.members.get(&node).map(|member| member.name.clone());
                let name = name.unwrap_or_else(|| format!("node {node} (its disk was replaced)"));
                let (_, gravest) = lost.absent.entry(node).or_insert((name, fault));
                *gravest = fault.min(*gravest);
            }
        }
        (!lost.absent.is_empty()).then_some(lost)
    }

    /// Like [`Self::missing_redundancy_with`], by this state alone: all replicas of live ingesters count.
    pub fn missing_redundancy(&self) -> Option<MissingRedundancy> {
        self.missing_redundancy_with(&|_, _| None)
    }

    /// Returns why the loss of one ingester can stop writes and queries; `None` if it cannot, and for `norn standalone`.
    pub fn missing_redundancy_with(&self, find_fault: FaultLookup<'_>) -> Option<MissingRedundancy> {
        let replicas = self.settings.as_ref()?.replicas;
        let ingesters: Vec<_> =
            self.members.values().filter(|member| member.role == MemberRole::Ingester).collect();
        if matches!(ingesters[..], [only] if only.name == STANDALONE) {
            return None;
        }
        if let Some(lost) = self.lost_redundancy(find_fault) {
            return Some(MissingRedundancy::Lost(lost));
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
        } else {
            MissingRedundancy::FewReplicas(replicas)
        })
    }
}
