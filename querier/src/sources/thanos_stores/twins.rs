//! Finds whether a store that does not answer is one server of an HA pair whose other server does. Pure.
//!
//! Equal labels alone do not make twins: the shards of a store gateway announce the same labels and hold different blocks, and
//! receivers differ in a replica label and hold different series.

use model::{LabelSet, TimeRange};

use super::endpoint::StoreEndpoint;

/// Returns whether other replicas answered for all that a store has in a time range. Never for a store that has not announced itself.
pub(super) fn is_covered(
    missing: &StoreEndpoint,
    answered: &[&StoreEndpoint],
    replica_labels: &[String],
    range: TimeRange,
) -> bool {
    let sets = missing.announced_labels();
    let Some(needed) = missing.times.map(|times| times.intersect(&range)) else { return false };
    let dropped: Vec<&str> = replica_labels.iter().map(String::as_str).collect();
    let is_other_replica = |other: &&&StoreEndpoint| {
        !other.is_receiver
            && other.times.is_some_and(|times| times.intersect(&needed) == needed)
            && !other.announced_labels().iter().any(|set| sets.contains(set))
    };
    let has_twin = |set: &LabelSet| {
        let shared = set.without(&dropped);
        let mut theirs = answered.iter().filter(is_other_replica).flat_map(|other| other.announced_labels());
        theirs.any(|other| other.without(&dropped) == shared)
    };
    !missing.is_receiver && !sets.is_empty() && sets.iter().all(has_twin)
}

#[cfg(test)]
mod tests {
    use proto::thanos::info::{InfoResponse, StoreInfo};
    use proto::thanos::{self as wire, Label};
    use tokio::time::Instant;

    use super::*;

    /// Returns a store that has samples from `min_time` on, of pairs of a cluster and a replica.
    fn store(component: &str, min_time: i64, sets: &[(&str, &str)]) -> StoreEndpoint {
        let label = |name: &str, value: &str| Label { name: name.into(), value: value.into() };
        let set = |(cluster, replica): &(&str, &str)| wire::LabelSet {
            labels: vec![label("cluster", cluster), label("replica", replica)],
        };
        let info = InfoResponse {
            component_type: component.to_owned(),
            label_sets: sets.iter().map(set).collect(),
            store: Some(StoreInfo { min_time, max_time: i64::MAX, ..StoreInfo::default() }),
            ..InfoResponse::default()
        };
        StoreEndpoint::announced(String::new(), &info, Instant::now())
    }

    #[test]
    fn only_the_other_server_of_a_pair_stands_in() {
        let sidecar = |min_time, cluster, replica| store("sidecar", min_time, &[(cluster, replica)]);
        let gateway = || store("store", 0, &[("eu", "a"), ("eu", "b")]);
        for (case, missing, answered, expected) in [
            ("a twin", sidecar(0, "eu", "a"), sidecar(5, "eu", "b"), true),
            ("a twin that began later", sidecar(0, "eu", "a"), sidecar(15, "eu", "b"), false),
            ("another cluster", sidecar(0, "eu", "a"), sidecar(0, "us", "b"), false),
            ("another shard", gateway(), gateway(), false),
            (
                "another receiver",
                store("receive", 0, &[("eu", "a")]),
                store("receive", 0, &[("eu", "b")]),
                false,
            ),
            ("a store that never answered", StoreEndpoint::new(String::new()), sidecar(0, "eu", "b"), false),
        ] {
            let found =
                is_covered(&missing, &[&answered], &["replica".to_owned()], TimeRange::from_ms(10, 20));
            assert_eq!(found, expected, "{case}");
        }
    }
}
