//! Decides which nodes are fit to lead, from their latencies and their record. Pure.
//!
//! A node is slow only in comparison with the others, so where all are slow, all are fit. A node that was slow or did
//! not answer must be well for a while before it leads again, and for twice as long after each relapse.

use std::collections::BTreeMap;
use std::time::Duration;

use consensus::{NodeLatency, PeerLatency};
use model::NodeId;
use tokio::time::Instant;

use super::SLOW;

/// A node is slow if it takes this many times as long as half of the others.
const SLOW_RATIO: u32 = 4;
/// A node must be slow in this many consecutive rounds: a single long sync is no reason for an election.
const SLOW_ROUNDS_MIN: u32 = 2;
/// How long a node must be well after its first lapse, and at most.
const PROBATION_MIN: Duration = Duration::from_secs(10);
const PROBATION_MAX: Duration = Duration::from_secs(300);
/// Earlier lapses are forgotten once a node has been well for this long.
const RECORD_KEPT: Duration = Duration::from_secs(900);
/// How long a disk counts as slow after a slow measurement. A disk that has just become slow still looks fast at the
/// start of each sync.
const SLOW_DISK_KEPT: Duration = Duration::from_secs(3);

/// How fit a node is to lead; the best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fitness {
    /// It may lead.
    Well,
    /// It is well now, and leads only if no other node can.
    Recovering,
    /// Its disk or its network is much slower than those of the others.
    Slow,
    /// It does not answer, or has not been probed yet.
    Unreachable,
}

/// The records of this node and its peers.
#[derive(Default)]
pub(crate) struct FitnessRecords(BTreeMap<NodeId, NodeRecord>);

struct NodeRecord {
    /// See [`NodeLatency::start`].
    start: u64,
    /// For how many rounds it has been slow.
    slow_rounds: u32,
    /// `None` while it is slow or does not answer.
    well_since: Option<Instant>,
    /// How long it must be well before it leads.
    probation: Duration,
    /// When its disk was last slow, whatever those of the others were.
    slow_disk_at: Option<Instant>,
}

impl FitnessRecords {
    /// Takes in a round of probes.
    pub(super) fn update(
        &mut self,
        me: NodeId,
        own: NodeLatency,
        peers: &BTreeMap<NodeId, PeerLatency>,
        now: Instant,
    ) {
        let mut answered = BTreeMap::from([(me, own)]);
        for (node, peer) in peers {
            if let Some(round_trip) = peer.round_trip {
                answered.insert(
                    *node,
                    peer.reported.unwrap_or(NodeLatency { round_trip, ..NodeLatency::default() }),
                );
            }
        }
        self.0.retain(|node, _| *node == me || peers.contains_key(node));
        for (_, record) in self.0.iter_mut().filter(|(node, _)| !answered.contains_key(node)) {
            record.slow_rounds = 0;
            record.lapse(now);
        }
        for (node, latency) in &answered {
            let record = self.0.entry(*node).or_insert_with(|| NodeRecord::new(latency.start, now));
            // A restart is the usual cure, and a rolling upgrade is no lapse.
            if record.start != latency.start {
                *record = NodeRecord::new(latency.start, now);
            }
            if latency.sync >= SLOW {
                record.slow_disk_at = Some(now);
            }
            record.slow_rounds =
                if is_slow(*node, &answered) { record.slow_rounds.saturating_add(1) } else { 0 };
            if record.slow_rounds >= SLOW_ROUNDS_MIN {
                record.lapse(now);
            } else {
                record.well_since.get_or_insert(now);
            }
        }
    }

    pub(super) fn list_slow_disks(&self, now: Instant) -> Vec<NodeId> {
        let is_slow = |record: &NodeRecord| record.slow_disk_at.is_some_and(|at| now - at < SLOW_DISK_KEPT);
        self.0.iter().filter(|(_, record)| is_slow(record)).map(|(node, _)| *node).collect()
    }

    pub(super) fn fitness(&self, node: NodeId, now: Instant) -> Fitness {
        let Some(record) = self.0.get(&node) else { return Fitness::Unreachable };
        match record.well_since {
            Some(since) if record.slow_rounds == 0 && now - since >= record.probation => Fitness::Well,
            Some(_) => Fitness::Recovering,
            None if record.slow_rounds > 0 => Fitness::Slow,
            None => Fitness::Unreachable,
        }
    }
}

impl NodeRecord {
    fn new(start: u64, now: Instant) -> Self {
        Self { start, slow_rounds: 0, well_since: Some(now), probation: Duration::ZERO, slow_disk_at: None }
    }

    fn lapse(&mut self, now: Instant) {
        let Some(since) = self.well_since.take() else { return };
        let doubled = if now - since < RECORD_KEPT { self.probation * 2 } else { Duration::ZERO };
        self.probation = doubled.clamp(PROBATION_MIN, PROBATION_MAX);
    }
}

fn is_slow(node: NodeId, answered: &BTreeMap<NodeId, NodeLatency>) -> bool {
    let delay = |latency: &NodeLatency| latency.sync.saturating_add(latency.round_trip);
    let others = answered.iter().filter(|(other, _)| **other != node);
    let mut delays: Vec<Duration> = others.map(|(_, latency)| delay(latency)).collect();
    delays.sort_unstable();
    let own = delay(&answered[&node]);
    let usual = delays.get(delays.len().saturating_sub(1) / 2);
    usual.is_some_and(|usual| own >= SLOW && own / SLOW_RATIO >= *usual)
}

#[cfg(test)]
mod tests {
    use super::Fitness::{Recovering, Slow, Unreachable, Well};
    use super::*;

    /// The records at node 1, which gets one round a second.
    struct Observer {
        records: FitnessRecords,
        now: Instant,
        start: u64,
    }

    impl Observer {
        fn new() -> Self {
            Self { records: FitnessRecords::default(), now: Instant::now(), start: 1 }
        }

        /// Returns the fitness of nodes 1 to 3 after rounds in which they have these sync times; `None` does not answer.
        fn after(&mut self, rounds: u32, own_ms: u64, peers_ms: [Option<u64>; 2]) -> [Fitness; 3] {
            let start = self.start;
            let latency =
                |ms| NodeLatency { start, sync: Duration::from_millis(ms), round_trip: Duration::ZERO };
            let peers = [NodeId(2), NodeId(3)].into_iter().zip(peers_ms).map(|(node, ms)| {
                (node, PeerLatency { round_trip: ms.map(|_| Duration::ZERO), reported: ms.map(latency) })
            });
            let peers = peers.collect();
            for _ in 0..rounds {
                self.now += Duration::from_secs(1);
                self.records.update(NodeId(1), latency(own_ms), &peers, self.now);
            }
            [1, 2, 3].map(|node| self.records.fitness(NodeId(node), self.now))
        }
    }

    #[test]
    fn a_node_is_slow_only_beside_faster_ones() {
        for (own_ms, peers_ms, expected) in [
            (2, [Some(2), Some(100)], [Well, Well, Well]),
            (2, [Some(2), Some(400)], [Well, Well, Slow]),
            (400, [Some(2), None], [Slow, Well, Unreachable]),
            (400, [Some(2), Some(400)], [Slow, Well, Slow]),
            (800, [Some(600), Some(900)], [Well, Well, Well]),
            (800, [None, None], [Well, Unreachable, Unreachable]),
        ] {
            assert_eq!(Observer::new().after(2, own_ms, peers_ms), expected, "{own_ms}, {peers_ms:?}");
        }
    }

    #[test]
    fn a_disk_stays_slow_through_a_fast_reading() {
        let mut observer = Observer::new();
        observer.after(1, 800, [Some(900), Some(2)]);
        observer.after(2, 800, [Some(2), Some(2)]);
        assert_eq!(observer.records.list_slow_disks(observer.now), [NodeId(1), NodeId(2)]);
        observer.after(1, 800, [Some(2), Some(2)]);
        assert_eq!(observer.records.list_slow_disks(observer.now), [NodeId(1)]);
    }

    #[test]
    fn one_slow_round_is_no_lapse() {
        let mut observer = Observer::new();
        assert_eq!(observer.after(1, 2, [Some(2), Some(900)])[2], Recovering);
        assert_eq!(observer.after(1, 2, [Some(2), Some(2)])[2], Well);
    }

    #[test]
    fn each_relapse_doubles_the_wait_until_a_restart_or_a_long_time_without_one() {
        let well = [Some(2), Some(2)];
        let mut observer = Observer::new();
        observer.after(1, 2, well);
        for seconds in [10, 20, 40, 80, 160, 300, 300] {
            assert_eq!(observer.after(2, 2, [Some(2), None])[2], Unreachable);
            assert_eq!(observer.after(seconds, 2, well)[2], Recovering, "{seconds} s");
            assert_eq!(observer.after(1, 2, well)[2], Well, "{seconds} s");
        }
        observer.after(900, 2, well);
        observer.after(2, 2, [Some(2), Some(900)]);
        assert_eq!(observer.after(11, 2, well)[2], Well);
        observer.after(2, 2, [Some(2), None]);
        observer.start = 2;
        assert_eq!(observer.after(1, 2, well)[2], Well);
    }
}
