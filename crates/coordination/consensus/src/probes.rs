//! Measures the round trips between nodes, and tells each how slow the others' disks and networks are.
//!
//! A probe touches neither a group nor a disk, so its time is that of the network and of the two processes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use futures::future::join_all;
use model::NodeId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use wal::GroupId;

use crate::api::{RaftTransport, TransportError};
use crate::wire;

/// A round trip is the median of this many probes, so that two late ones do not count.
const PROBES_KEPT: usize = 5;

/// What a node says about itself in its response to a probe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeLatency {
    /// Differs between two starts of the node's process.
    pub start: u64,
    /// How long a sync of its log takes.
    pub sync: Duration,
    /// The round trip within which it reaches half of the peers that answer it.
    pub round_trip: Duration,
}

/// What probes have shown of another node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerLatency {
    /// The usual round trip to it; `None` if it did not answer the last probe within the election timeout.
    pub round_trip: Option<Duration>,
    /// Its last response; `None` without one.
    pub reported: Option<NodeLatency>,
}

/// The results of this node's probes.
#[derive(Default)]
pub(crate) struct PeerProbes(Mutex<BTreeMap<NodeId, ProbedPeer>>);

#[derive(Default)]
struct ProbedPeer {
    round_trips: VecDeque<Duration>,
    latency: PeerLatency,
}

/// Returns the median; the lower one of two.
fn lower_median(times: impl Iterator<Item = Duration>) -> Option<Duration> {
    let mut times: Vec<Duration> = times.collect();
    times.sort_unstable();
    times.get(times.len().checked_sub(1)? / 2).copied()
}

impl PeerProbes {
    /// Probes these nodes once, and forgets all others.
    pub(crate) async fn probe(
        &self,
        transport: &dyn RaftTransport,
        nodes: &BTreeSet<NodeId>,
        timeout: Duration,
    ) -> BTreeMap<NodeId, PeerLatency> {
        let responses = join_all(nodes.iter().map(|node| probe_one(transport, *node, timeout))).await;
        let mut peers = self.0.lock();
        peers.retain(|node, _| nodes.contains(node));
        for (node, response) in nodes.iter().zip(responses) {
            let peer = peers.entry(*node).or_default();
            let Some((round_trip, reported)) = response else {
                peer.latency = PeerLatency::default();
                continue;
            };
            if peer.round_trips.len() == PROBES_KEPT {
                peer.round_trips.pop_front();
            }
            peer.round_trips.push_back(round_trip);
            peer.latency =
                PeerLatency { round_trip: lower_median(peer.round_trips.iter().copied()), reported };
        }
        peers.iter().map(|(node, peer)| (*node, peer.latency)).collect()
    }

    /// Returns [`NodeLatency::round_trip`] of this node.
    pub(crate) fn own_round_trip(&self) -> Duration {
        lower_median(self.0.lock().values().filter_map(|peer| peer.latency.round_trip)).unwrap_or_default()
    }

    /// Returns the longest round trip to those of these nodes that answer.
    pub(crate) fn longest_round_trip(&self, nodes: impl Iterator<Item = NodeId>) -> Duration {
        let peers = self.0.lock();
        nodes.filter_map(|node| peers.get(&node)?.latency.round_trip).max().unwrap_or_default()
    }

    /// Returns how long a sync takes at another node; zero if that is unknown.
    pub(crate) fn sync_time(&self, node: NodeId) -> Duration {
        let reported = self.0.lock().get(&node).and_then(|peer| peer.latency.reported);
        reported.unwrap_or_default().sync
    }

    /// Returns how long a sync takes at the slowest node that `me` needs for a majority of these voters; zero if too few answer.
    pub(crate) fn majority_sync_time(&self, me: NodeId, voters: &BTreeSet<NodeId>) -> Duration {
        let peers = self.0.lock();
        let mut times = Vec::new();
        for voter in voters {
            if *voter == me {
                times.push(Duration::ZERO);
            } else if let Some(peer) = peers.get(voter).filter(|peer| peer.latency.round_trip.is_some()) {
                times.push(peer.latency.reported.unwrap_or_default().sync);
            }
        }
        times.sort_unstable();
        times.get(voters.len() / 2).copied().unwrap_or_default()
    }
}

/// Returns the round trip and the response; `None` without a response.
async fn probe_one(
    transport: &dyn RaftTransport,
    node: NodeId,
    timeout: Duration,
) -> Option<(Duration, Option<NodeLatency>)> {
    let began = Instant::now();
    let call = transport.call(node, GroupId::CONTROL, wire::PROBE, wire::encode(&()), timeout);
    let reported = match tokio::time::timeout(timeout, call).await.ok()? {
        Ok(body) => wire::decode(&body).ok().map(|(reported, _)| reported),
        // A refusal is a round trip too.
        Err(TransportError::Refused { .. }) => None,
        Err(TransportError::Unreachable { .. } | TransportError::Timeout { .. }) => return None,
    };
    Some((began.elapsed(), reported))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_disk_counts_only_if_the_majority_needs_it() {
        for (peers_ms, expected_ms) in [
            ([Some(2), Some(900)], 2),
            ([None, Some(900)], 900),
            ([Some(700), Some(900)], 700),
            ([None, None], 0),
        ] {
            let probes = PeerProbes::default();
            for (node, ms) in [NodeId(2), NodeId(3)].into_iter().zip(peers_ms) {
                let reported =
                    ms.map(|ms| NodeLatency { sync: Duration::from_millis(ms), ..NodeLatency::default() });
                let latency = PeerLatency { round_trip: ms.map(|_| Duration::ZERO), reported };
                probes.0.lock().insert(node, ProbedPeer { latency, ..ProbedPeer::default() });
            }
            let time = probes.majority_sync_time(NodeId(1), &[1, 2, 3].map(NodeId).into());
            assert_eq!(time.as_millis(), expected_ms, "{peers_ms:?}");
        }
    }
}
