//! Which gateway is asked for the blocks of a shard: one of its owners, round-robin, and then the others.
//!
//! All blocks of a shard are asked of one gateway, so that it can evaluate over them alone. A query takes one position in the round-robin and keeps to
//! it. A gateway that did not answer is asked last for a while: until its membership ends, the control state still calls it
//! live, and every query would have to discover the failure again.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cluster::{ControlState, MemberRole, rendezvous};
use model::{NodeId, ShardId};
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a gateway that failed is asked after all others.
const FAILED_FOR: Duration = Duration::from_secs(5);

/// A query's sequence number, for round-robin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RoundRobin(usize);

/// The owners of blocks.
pub(crate) struct BlockOwners {
    replicas: usize,
    next: AtomicUsize,
    /// When each gateway last failed. Bounded by the number of gateways that ever existed.
    failed_at: Mutex<HashMap<NodeId, Instant>>,
}

impl BlockOwners {
    /// Each shard has `replicas` owners if there are enough gateways.
    pub(crate) fn new(replicas: usize) -> Self {
        Self { replicas: replicas.max(1), next: AtomicUsize::new(0), failed_at: Mutex::default() }
    }

    /// Returns the next position in the round-robin.
    pub(crate) fn next_round_robin(&self) -> RoundRobin {
        RoundRobin(self.next.fetch_add(1, Ordering::Relaxed))
    }

    /// Records that a gateway did not answer, or was overtaken by a hedge.
    pub(crate) fn mark_failed(&self, gateway: NodeId) {
        self.failed_at.lock().insert(gateway, Instant::now());
    }

    /// Returns the live gateways that are not `excluded`, in the order in which they are asked for a shard's blocks.
    pub(crate) fn rank_gateways(
        &self,
        state: &ControlState,
        excluded: &BTreeSet<NodeId>,
        shard: ShardId,
        round_robin: RoundRobin,
    ) -> Vec<NodeId> {
        let live = state.live(MemberRole::Gateway).map(|member| member.node);
        let mut order = rendezvous::for_shard(shard, live);
        let owners = self.replicas.min(order.len());
        // Only the owners take turns, so that a shard's blocks fill the caches of few gateways.
        if owners > 1 {
            order[..owners].rotate_left(round_robin.0 % owners);
        }
        order.retain(|gateway| !excluded.contains(gateway));
        let now = Instant::now();
        let mut failed_at = self.failed_at.lock();
        failed_at.retain(|_, at| now.duration_since(*at) < FAILED_FOR);
        order.sort_by_key(|gateway| failed_at.contains_key(gateway));
        order
    }
}

#[cfg(test)]
mod tests {
    use cluster::{ClusterSettings, ControlCommand};

    use super::*;

    fn state(gateways: usize) -> ControlState {
        let mut state = ControlState::newest();
        let settings = ClusterSettings {
            name: "test".into(),
            uuid: String::new(),
            external_labels: Default::default(),
            block_duration_ms: 1,
            out_of_order_window_ms: 0,
            shards: 1,
            replicas: 1,
            exemplars_max: 0,
            bootstrap_level: cluster::ClusterLevel::NEWEST,
            out_of_order_is_set: false,
            earlier_labels: None,
        };
        state.apply(ControlCommand::Establish { settings, ingesters: vec![] });
        for number in 0..gateways {
            state.apply(ControlCommand::Join {
                name: number.to_string(),
                role: MemberRole::Gateway,
                zone: String::new(),
                grpc_address: String::new(),
                http_address: String::new(),
                disk_id: String::new(),
                claimed: None,
            });
        }
        state
    }

    #[tokio::test(start_paused = true)]
    async fn owners_take_turns_and_a_failed_one_comes_last_for_a_while() {
        let state = state(5);
        let owners = BlockOwners::new(2);
        let none = BTreeSet::new();
        let order = |round_robin| owners.rank_gateways(&state, &none, ShardId(7), round_robin);
        let first = order(owners.next_round_robin());
        let second = order(owners.next_round_robin());
        assert_eq!((first[0], first[1], &first[2..]), (second[1], second[0], &second[2..]));
        assert_eq!(order(owners.next_round_robin()), first);
        owners.mark_failed(first[0]);
        assert_eq!(order(RoundRobin(0)), [&first[1..], &first[..1]].concat());
        assert_eq!(order(RoundRobin(1)), [&first[1..], &first[..1]].concat());
        let excluded = BTreeSet::from([first[1]]);
        assert_eq!(
            owners.rank_gateways(&state, &excluded, ShardId(7), RoundRobin(0)).last(),
            Some(&first[0])
        );
        tokio::time::advance(FAILED_FOR).await;
        assert_eq!(order(RoundRobin(0)), first);
    }

    #[test]
    fn one_gateway_or_none_is_enough() {
        let owners = BlockOwners::new(3);
        let none = BTreeSet::new();
        assert_eq!(owners.rank_gateways(&state(1), &none, ShardId(1), RoundRobin(1)).len(), 1);
        assert_eq!(owners.rank_gateways(&state(0), &none, ShardId(1), RoundRobin(1)), []);
    }
}
