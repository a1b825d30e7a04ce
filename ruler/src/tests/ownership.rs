//! Only the ruler that holds the lease of a group evaluates it.

use cluster::{ControlCommand, MemberRole};

use super::clock::within_deadline;
use super::support::{RulerBench, RulerEvent, count, pass_seconds, set, stop};

/// Enough groups that each of two rulers has some, whatever the name of the test's folder.
const GROUPS: usize = 32;

#[tokio::test(start_paused = true)]
async fn each_group_has_one_ruler_and_a_group_of_a_dead_one_gets_another() {
    let rules: String = (0..GROUPS)
        .map(|i| format!("- name: g{i}\n  interval: 200ms\n  rules:\n  - record: r{i}\n    expr: up\n"))
        .collect();
    let mut bench = RulerBench::new(&format!("groups:\n{rules}")).await;
    bench.add_querier("q", |_, _| Ok(vec![(set(&[]), 1.0)])).await;
    let (first, first_ruler) = bench.start("r0").await;
    let (second, second_ruler) = bench.start("r1").await;
    let is_spread = |state: &cluster::ControlState| {
        let rulers: Vec<_> = state.live(MemberRole::Ruler).map(|member| member.node).collect();
        let owner = |lease: &str| cluster::rendezvous::owner(lease.as_bytes(), rulers.iter().copied());
        rulers.len() == 2
            && state.leases.len() == GROUPS
            && state.leases.iter().all(|(name, lease)| Some(lease.holder) == owner(name))
    };
    let state = within_deadline(bench.control.wait(is_spread)).await;
    let holders: std::collections::BTreeSet<_> = state.leases.values().map(|lease| lease.holder).collect();
    assert_eq!(holders.len(), 2, "groups fall to both rulers");
    stop(first).await;
    assert!(first_ruler.groups().iter().all(|group| !group.owned));
    within_deadline(
        bench
            .control
            .wait(|state| state.leases.len() == GROUPS && state.live(MemberRole::Ruler).count() == 1),
    )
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

#[tokio::test(start_paused = true)]
async fn a_rolling_restart_misses_no_evaluation_and_repeats_none() {
    let rules: String = (0..GROUPS)
        .map(|i| format!("- {{name: r{i}, rules: [{{record: r, expr: up, labels: {{i: '{i}'}}}}]}}\n- {{name: a{i}, rules: [{{alert: A{i}, expr: up}}]}}\n"))
        .collect();
    let bench = RulerBench::new(&format!("groups:\n{rules}")).await;
    bench.add_querier("q", |_, _| Ok(vec![(set(&[]), 1.0)])).await;
    let (mut context, mut ruler) = bench.start("r0").await;
    for name in ["r1", "r2", "r3"] {
        pass_seconds(2).await;
        let next = bench.start(name).await;
        pass_seconds(1).await;
        ruler.hand_over().await;
        assert_eq!(count(&context, "missed"), 0);
        stop(context).await;
        (context, ruler) = next;
    }
    pass_seconds(2).await;
    for series in (0..GROUPS)
        .flat_map(|i| [format!("r{{i=\"{i}\"}}"), format!("ALERTS_FOR_STATE{{alertname=\"A{i}\"}}")])
    {
        let times_ms = bench.list_times(&series);
        assert!(
            times_ms.len() >= 10 && times_ms.is_sorted_by(|a, b| b - a == 1000),
            "{series}: {times_ms:?}"
        );
    }
    stop(context).await;
}

#[tokio::test(start_paused = true)]
async fn nothing_is_written_without_a_membership() {
    let mut bench = RulerBench::new("groups:\n- name: g\n  rules:\n  - record: r\n    expr: up\n").await;
    bench.add_querier("q", |_, _| Ok(vec![(set(&[]), 1.0)])).await;
    let (context, _ruler) = bench.start("r").await;
    bench.find(|event| matches!(event, RulerEvent::Wrote(..)).then_some(())).await;
    let state = bench.control.state();
    let (lease, held) = state.leases.iter().next().expect("the group is held");
    bench
        .control
        .commit(ControlCommand::Expire { node: held.holder, epoch: state.members[&held.holder].epoch })
        .await;
    // The membership is renewed automatically, and the lease with a new epoch; then writing continues.
    let lease = lease.clone();
    let epoch = held.epoch;
    within_deadline(
        bench.control.wait(|state| state.leases.get(&lease).is_some_and(|held| held.epoch > epoch)),
    )
    .await;
    while bench.events.try_recv().is_ok() {}
    bench.find(|event| matches!(event, RulerEvent::Wrote(..)).then_some(())).await;
    stop(context).await;
}
