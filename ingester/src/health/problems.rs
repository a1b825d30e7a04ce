//! Finds which part of this node is slow or cut: its disk, its network, or its link to one peer. Pure.
//!
//! A peer that is slow or unreachable for everybody is not a problem of this node: it reports itself, or is dead.

use std::collections::{BTreeMap, VecDeque};

use cluster::ControlState;
use consensus::{NodeLatency, PeerLatency};
use model::NodeId;

use super::SLOW;

pub(super) const DISK: &str = "disk";
pub(super) const NETWORK: &str = "network";
const LINK: &str = "link";
/// A problem is reported once it was found in this many rounds in a row, and until it was missing in as many.
const ROUNDS_MIN: usize = 3;

/// A part that is slow or cut.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HealthProblem {
    pub(super) part: &'static str,
    /// The name of the other end of a link; empty for other parts.
    pub(super) peer: String,
    /// For people; it follows the name of this node.
    pub(super) text: String,
}

impl HealthProblem {
    /// Returns the log messages for its beginning and its end. A link also fails when the peer dies, so they blame neither end.
    pub(super) fn log_messages(&self) -> [&'static str; 2] {
        match self.part {
            LINK => [
                "a peer is slow or does not answer; it may be down",
                "the peer answers in time again, or is known to be dead",
            ],
            _ => ["this ingester is unhealthy", "this part of the ingester is healthy again"],
        }
    }

    /// Returns whether one of these problems is about the same part.
    pub(super) fn is_among(&self, problems: &[Self]) -> bool {
        problems.iter().any(|other| self.part == other.part && self.peer == other.peer)
    }
}

/// Leaves out problems that pass by themselves, such as one long sync, and keeps one through a lucky round.
#[derive(Default)]
pub(super) struct LastingProblems {
    /// The newest first.
    rounds: VecDeque<Vec<HealthProblem>>,
    reported: Vec<HealthProblem>,
}

impl LastingProblems {
    /// Takes in the problems of a round, and returns those that have lasted.
    pub(super) fn update(&mut self, found: Vec<HealthProblem>) -> Vec<HealthProblem> {
        self.rounds.push_front(found);
        self.rounds.resize(ROUNDS_MIN, Vec::new());
        let mut lasting = Vec::new();
        for problem in self.rounds.iter().flatten() {
            let is_in_all = self.rounds.iter().all(|round| problem.is_among(round));
            if (is_in_all || problem.is_among(&self.reported)) && !problem.is_among(&lasting) {
                lasting.push(problem.clone());
            }
        }
        self.reported.clone_from(&lasting);
        lasting
    }
}

/// Returns the problems that one round of probes shows.
pub(super) fn find(
    own: NodeLatency,
    peers: &BTreeMap<NodeId, PeerLatency>,
    state: &ControlState,
) -> Vec<HealthProblem> {
    let mut problems = Vec::new();
    if own.sync >= SLOW {
        let text = format!("its disk takes {} ms for an fsync", own.sync.as_millis());
        problems.push(HealthProblem { part: DISK, peer: String::new(), text });
    }
    let mut live = Vec::new();
    for (node, peer) in peers {
        if let Some(member) = state.members.get(node).filter(|member| member.live) {
            live.push((&member.name, peer));
        }
    }
    let bad: Vec<_> =
        live.iter().filter(|(_, peer)| peer.round_trip.is_none_or(|time| time >= SLOW)).collect();
    // With a single peer, nothing tells which end is at fault.
    let has_one_peer = live.len() == 1;
    if !has_one_peer && !bad.is_empty() && bad.len() == live.len() {
        let text = match own.round_trip.as_millis() {
            0 => "it reaches no other ingester".to_owned(),
            ms => format!("its round trips to the other ingesters take {ms} ms or more"),
        };
        problems.push(HealthProblem { part: NETWORK, peer: String::new(), text });
        return problems;
    }
    for (name, peer) in bad {
        let is_slow_for_all = peer.reported.is_some_and(|reported| reported.round_trip >= SLOW);
        let text = match peer.round_trip {
            Some(_) if is_slow_for_all && !has_one_peer => continue,
            Some(time) => format!("its round trip to {name} takes {} ms", time.as_millis()),
            None => format!("it does not reach {name}"),
        };
        problems.push(HealthProblem { part: LINK, peer: (*name).clone(), text });
    }
    problems
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ::tests::control::{LONG_LEASE, MemControl};
    use cluster::MemberRole;
    use proto::connect::Connector;

    use super::*;

    /// The round trip to a peer and the one that it reports of itself, in ms; `None` if it does not answer.
    type Probed = Option<(u64, u64)>;

    fn texts(sync_ms: u64, peers: &[(NodeId, Probed)], state: &ControlState) -> Vec<String> {
        let ms = Duration::from_millis;
        let nearest = peers.iter().filter_map(|(_, probed)| *probed).map(|(time, _)| time).min();
        let own = NodeLatency { start: 1, sync: ms(sync_ms), round_trip: ms(nearest.unwrap_or(0)) };
        let peers = peers.iter().map(|(node, probed)| {
            let reported =
                probed.map(|(_, own)| NodeLatency { round_trip: ms(own), ..NodeLatency::default() });
            (*node, PeerLatency { round_trip: probed.map(|(time, _)| ms(time)), reported })
        });
        let problems = find(own, &peers.collect(), state);
        problems
            .iter()
            .map(|problem| format!("{}/{}: {}", problem.part, problem.peer, problem.text))
            .collect()
    }

    #[test]
    fn a_problem_begins_and_ends_with_the_third_round_in_a_row() {
        let disk = HealthProblem { part: DISK, peer: String::new(), text: String::new() };
        let mut lasting = LastingProblems::default();
        let reported =
            [1, 1, 0, 1, 1, 1, 0, 1, 0, 0, 0].map(|found| lasting.update(vec![disk.clone(); found]).len());
        assert_eq!(reported, [0, 0, 0, 0, 0, 1, 1, 1, 1, 1, 0]);
    }

    #[test]
    fn a_silent_peer_does_not_make_this_ingester_unhealthy() {
        for (part, is_own) in [(DISK, true), (NETWORK, true), (LINK, false)] {
            let messages = HealthProblem { part, peer: String::new(), text: String::new() }.log_messages();
            assert_eq!(messages.map(|message| message.contains("healthy")), [is_own; 2], "{messages:?}");
        }
    }

    #[tokio::test]
    async fn the_part_at_fault_is_named_once() {
        let control = MemControl::new(&Connector::default(), LONG_LEASE).bootstrapped();
        let sessions = [
            control.session(MemberRole::Ingester, "b").await,
            control.session(MemberRole::Ingester, "c").await,
        ];
        let [b, c] = sessions.each_ref().map(|session| session.membership().expect("it joined").node);
        let fast = Some((1, 1));
        let cases: [(u64, Probed, Probed, &[&str]); 7] = [
            (2, fast, fast, &[]),
            (800, fast, fast, &["disk/: its disk takes 800 ms for an fsync"]),
            (2, fast, None, &["link/c: it does not reach c"]),
            (2, fast, Some((400, 1)), &["link/c: its round trip to c takes 400 ms"]),
            (2, fast, Some((400, 400)), &[]),
            (2, None, None, &["network/: it reaches no other ingester"]),
            (
                2,
                Some((400, 1)),
                None,
                &["network/: its round trips to the other ingesters take 400 ms or more"],
            ),
        ];
        for (sync_ms, to_b, to_c, expected) in cases {
            assert_eq!(texts(sync_ms, &[(b, to_b), (c, to_c)], &control.state()), expected);
        }
        control.expire(c);
        assert_eq!(texts(2, &[(b, fast), (c, None)], &control.state()), [""; 0], "c is dead");
    }
}
