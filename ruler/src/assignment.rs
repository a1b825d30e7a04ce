//! Decides which ruler evaluates a rule group, as a pure function of the control state.
//!
//! Rendezvous hashing spreads the groups over the live rulers. The ruler that should have a group takes its lease when it is
//! free, and a holder gives a group back when another one should have it, as after a ruler joined. A group that stays free for
//! a grace period, because the ruler that should have it does not know the group, is left over: another takes it, and keeps it
//! for as long as the same rulers live.

use std::time::Duration;

use cluster::{ControlState, MemberRole, rendezvous};
use model::{Epoch, NodeId};

/// How long a free group is left to the ruler that should have it: a heartbeat and an election.
pub(crate) const TAKE_LATER_GRACE: Duration = Duration::from_secs(5);

/// What to do about one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GroupAssignment {
    /// Evaluate: the lease is owned with this epoch.
    Hold(Epoch),
    /// Take the lease.
    Take,
    /// Take the lease if it stays free for the grace period.
    TakeLater,
    /// Another ruler has it.
    Wait,
    /// Give the lease of this epoch back.
    GiveBack(Epoch),
}

/// Returns the live rulers in the order of their ids.
pub(crate) fn live_rulers(state: &ControlState) -> Vec<NodeId> {
    state.live(MemberRole::Ruler).map(|member| member.node).collect()
}

/// Returns what `node` has to do about a group. `left_over_among` are the live rulers among which it was left over; empty
/// when it was not.
pub(crate) fn assignment(
    state: &ControlState,
    lease: &str,
    node: NodeId,
    left_over_among: &[NodeId],
) -> GroupAssignment {
    let rulers = live_rulers(state);
    let should_have = rendezvous::owner(lease.as_bytes(), rulers.iter().copied()) == Some(node);
    match state.leases.get(lease) {
        Some(taken) if taken.holder != node => GroupAssignment::Wait,
        Some(taken) if should_have || rulers == left_over_among => GroupAssignment::Hold(taken.epoch),
        Some(taken) => GroupAssignment::GiveBack(taken.epoch),
        None if should_have => GroupAssignment::Take,
        None => GroupAssignment::TakeLater,
    }
}

#[cfg(test)]
mod tests {
    use ::tests::control::MemControl;
    use cluster::{ControlCommand, ControlResponse};
    use proto::connect::Connector;

    use super::*;

    const LEASE: &str = "ruler/f/g";

    struct AssignmentBench(MemControl);

    impl AssignmentBench {
        fn new() -> Self {
            Self(MemControl::start(&Connector::default()))
        }

        fn join(&self, name: &str) -> NodeId {
            self.0.add_member(MemberRole::Ruler, name, "")
        }

        fn take(&self, node: NodeId) -> Epoch {
            let member_epoch = self.0.state().members[&node].epoch;
            match self.0.apply(ControlCommand::AcquireLease { lease: LEASE.into(), node, member_epoch }) {
                ControlResponse::Leased { epoch } => epoch,
                other => panic!("{other:?}"),
            }
        }

        fn assignment(&self, node: NodeId, left_over_among: &[NodeId]) -> GroupAssignment {
            assignment(&self.0.state(), LEASE, node, left_over_among)
        }

        /// Joins rulers until there is one that should have the group and one that should not.
        fn two_rulers(&self) -> (NodeId, NodeId) {
            let nodes = [self.join("a"), self.join("b")];
            let owner = rendezvous::owner(LEASE.as_bytes(), nodes).expect("two nodes");
            (owner, if nodes[0] == owner { nodes[1] } else { nodes[0] })
        }
    }

    #[test]
    fn the_one_that_should_takes_at_once_and_the_other_later() {
        let bench = AssignmentBench::new();
        let (owner, other) = bench.two_rulers();
        assert_eq!(bench.assignment(owner, &[]), GroupAssignment::Take);
        assert_eq!(bench.assignment(other, &[]), GroupAssignment::TakeLater);
        let epoch = bench.take(owner);
        assert_eq!(bench.assignment(owner, &[]), GroupAssignment::Hold(epoch));
        assert_eq!(bench.assignment(other, &[]), GroupAssignment::Wait);
        bench.0.expire(owner);
        assert_eq!(bench.assignment(other, &[]), GroupAssignment::Take, "alone, it is the one that should");
    }

    #[test]
    fn a_group_is_given_back_unless_it_was_left_over() {
        let bench = AssignmentBench::new();
        let (owner, other) = bench.two_rulers();
        let epoch = bench.take(other);
        assert_eq!(
            bench.assignment(other, &[]),
            GroupAssignment::GiveBack(epoch),
            "it was alone and is no more"
        );
        assert_eq!(bench.assignment(other, &[other]), GroupAssignment::GiveBack(epoch), "a ruler came since");
        let both = live_rulers(&bench.0.state());
        assert_eq!(
            bench.assignment(other, &both),
            GroupAssignment::Hold(epoch),
            "the one that should have it left it"
        );
        bench.0.expire(owner);
        assert_eq!(
            bench.assignment(other, &[]),
            GroupAssignment::Hold(epoch),
            "alone, it is the one that should"
        );
    }
}
