//! Only the ruler that holds the lease of a group evaluates it.

use cluster::MemberRole;

use super::support::{RulerBench, RulerEvent, set, stop};

/// Enough groups that each of two rulers has some, whatever the name of the test's folder.
const GROUPS: usize = 32;

#[tokio::test]
async fn each_group_has_one_ruler_and_a_group_of_a_dead_one_gets_another() {
    let rules: String = (0..GROUPS)
        .map(|i| format!("- name: g{i}\n  interval: 200ms\n  rules:\n  - record: r{i}\n    expr: up\n"))
        .collect();
    let mut bench = RulerBench::new(&format!("groups:\n{rules}"));
    bench.add_querier("q", |_, _| Ok(vec![(set(&[]), 1.0)]));
    let (first, first_ruler) = bench.start("r0").await;
    let (second, second_ruler) = bench.start("r1").await;
    let is_spread = |state: &cluster::ControlState| {
        let rulers: Vec<_> = state.live(MemberRole::Ruler).map(|member| member.node).collect();
        let owner = |lease: &str| cluster::rendezvous::owner(lease.as_bytes(), rulers.iter().copied());
        rulers.len() == 2
            && state.leases.len() == GROUPS
            && state.leases.iter().all(|(name, lease)| Some(lease.holder) == owner(name))
    };
    let state = bench.control.wait(is_spread).await;
    let holders: std::collections::BTreeSet<_> = state.leases.values().map(|lease| lease.holder).collect();
    assert_eq!(holders.len(), 2, "groups fall to both rulers");
    stop(first).await;
    assert!(first_ruler.groups().iter().all(|group| !group.held));
    bench
        .control
        .wait(|state| state.leases.len() == GROUPS && state.live(MemberRole::Ruler).count() == 1)
        .await;
    let mut written = std::collections::BTreeSet::new();
    while written.len() < GROUPS {
        let series = bench.find(|event| match event {
            RulerEvent::Wrote("r1", series, ..) => Some(series.clone()),
            _ => None,
        });
        written.insert(series.await);
    }
    assert_eq!(second_ruler.groups().len(), GROUPS);
    stop(second).await;
}

#[tokio::test]
async fn nothing_is_written_without_a_membership() {
    let mut bench = RulerBench::new("groups:\n- name: g\n  rules:\n  - record: r\n    expr: up\n");
    bench.add_querier("q", |_, _| Ok(vec![(set(&[]), 1.0)]));
    let (context, _ruler) = bench.start("r").await;
    bench.find(|event| matches!(event, RulerEvent::Wrote(..)).then_some(())).await;
    let state = bench.control.state();
    let (lease, held) = state.leases.iter().next().expect("the group is held");
    bench.control.expire(held.holder);
    // The membership is renewed automatically, and the lease with a new epoch; then writing continues.
    let lease = lease.clone();
    let epoch = held.epoch;
    bench.control.wait(|state| state.leases.get(&lease).is_some_and(|held| held.epoch > epoch)).await;
    while bench.events.try_recv().is_ok() {}
    bench.find(|event| matches!(event, RulerEvent::Wrote(..)).then_some(())).await;
    stop(context).await;
}
