//! Evaluating a group: the order and times of its rules, staleness markers, and failed queries.

use std::sync::Mutex;

use config::rules::RuleConfig;
use model::ErrorKind;
use proto::error::status;

use super::support::{RulerBench, RulerEvent, now_ms, set, stop};
use crate::{GroupStatus, RuleHealth};

const TWO_RULES: &str = "groups:\n- name: g\n  labels: {team: a}\n  rules:\n  - record: one\n    expr: sum(up)\n  \
                         - record: two\n    expr: one * 2\n    labels: {team: b}\n";

#[tokio::test(start_paused = true)]
async fn rules_of_a_group_run_one_after_another_on_aligned_times() {
    let mut bench = RulerBench::new(TWO_RULES).await;
    bench
        .add_querier("q", |query, _| {
            Ok(vec![(set(&[("__name__", "x")]), if query == "sum(up)" { 3.0 } else { 6.0 })])
        })
        .await;
    let (context, ruler) = bench.start("r").await;
    let mut times = Vec::new();
    for _ in 0..3 {
        let RulerEvent::QueryRequest("q", query, time) = bench.next().await else {
            panic!("a query comes first")
        };
        assert_eq!(query, "sum(up)");
        assert_eq!(bench.next().await, RulerEvent::Wrote("r", "one{team=\"a\"}".into(), time, Some(3.0)));
        assert_eq!(bench.next().await, RulerEvent::QueryRequest("q", "one * 2".into(), time));
        assert_eq!(bench.next().await, RulerEvent::Wrote("r", "two{team=\"b\"}".into(), time, Some(6.0)));
        times.push(time);
    }
    assert!(times.iter().all(|time| (time - times[0]) % 1000 == 0), "{times:?}");
    assert!(times.is_sorted_by(|a, b| a < b), "{times:?}");
    let [GroupStatus { name, owned: true, last_evaluation_ms: Some(_), rules, .. }] = &ruler.groups()[..]
    else {
        panic!("{:?}", ruler.groups())
    };
    assert_eq!(name, "g");
    let found = rules.iter().map(|status| {
        let RuleConfig::Recording(rule) = &status.rule else { panic!("{status:?}") };
        (rule.record.as_str(), status.health, rule.labels.get("team").map_or("", String::as_str))
    });
    let found: Vec<_> = found.collect();
    assert_eq!(found, [("one", RuleHealth::Good, "a"), ("two", RuleHealth::Good, "b")]);
    let metrics = context.metrics().encode();
    for name in [
        "prometheus_rule_evaluations_total{rule_group=\"",
        "prometheus_rule_group_last_duration_seconds{rule_group=\"",
        "prometheus_rule_group_iterations_missed_total{rule_group=\"",
        "prometheus_rule_group_rules{rule_group=\"",
    ] {
        assert!(metrics.contains(name), "{name} in {metrics}");
    }
    stop(context).await;
}

#[tokio::test(start_paused = true)]
async fn a_series_that_vanishes_gets_one_staleness_marker() {
    let mut bench = RulerBench::new("groups:\n- name: g\n  rules:\n  - record: r\n    expr: up\n").await;
    let times = Mutex::new(Vec::new());
    // The second evaluation fails, the third has no `b` any more.
    bench
        .add_querier("q", move |_, time| {
            let mut times = times.lock().expect("no code panics under this lock");
            times.push(time);
            match times.len() {
                1 => Ok(vec![(set(&[("i", "a")]), 1.0), (set(&[("i", "b")]), 2.0)]),
                2 => Err(status(ErrorKind::Invalid, "broken")),
                _ => Ok(vec![(set(&[("i", "a")]), 3.0)]),
            }
        })
        .await;
    let (context, _ruler) = bench.start("r").await;
    let mut wrote = Vec::new();
    while wrote.len() < 5 {
        wrote.push(
            bench
                .find(|event| match event {
                    RulerEvent::Wrote(_, series, _, value) => Some((series.clone(), *value)),
                    RulerEvent::QueryRequest(..) => None,
                })
                .await,
        );
    }
    let a = "r{i=\"a\"}".to_owned();
    let b = "r{i=\"b\"}".to_owned();
    assert_eq!(
        wrote,
        [(a.clone(), Some(1.0)), (b.clone(), Some(2.0)), (a.clone(), Some(3.0)), (b, None), (a, Some(3.0))]
    );
    stop(context).await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_rule_writes_nothing_and_says_why() {
    let mut bench = RulerBench::new(
        "groups:\n- name: g\n  limit: 1\n  rules:\n  - record: many\n    expr: up\n  - record: same\n    expr: same\n    \
         labels: {i: \"\"}\n  - record: wrong\n    expr: wrong\n  - record: good\n    expr: good\n  - alert: A\n    expr: up\n",
    ).await;
    bench
        .add_querier("q", |query, _| match query {
            "wrong" => Err(status(ErrorKind::Invalid, "the query yields a string, not samples")),
            "good" => Ok(vec![(set(&[]), 1.0)]),
            _ => Ok(vec![(set(&[("i", "a")]), 1.0), (set(&[("i", "b")]), 2.0)]),
        })
        .await;
    let (context, ruler) = bench.start("r").await;
    for _ in 0..2 {
        let wrote = bench.find(|event| matches!(event, RulerEvent::Wrote(..)).then(|| event.clone())).await;
        assert!(
            matches!(&wrote, RulerEvent::Wrote("r", series, _, Some(1.0)) if series == "good"),
            "{wrote:?}"
        );
    }
    let rules = &ruler.groups()[0].rules;
    let found: Vec<_> = rules.iter().map(|rule| (rule.health.as_str(), rule.last_error.as_str())).collect();
    assert_eq!(
        found,
        [
            ("err", "exceeded limit of 1 with 2 series"),
            ("err", "vector contains metrics with the same labelset after applying rule labels"),
            ("err", "the query yields a string, not samples"),
            ("ok", ""),
            ("err", "exceeded limit of 1 with 2 alerts"),
        ]
    );
    stop(context).await;
}

#[tokio::test(start_paused = true)]
async fn another_querier_is_asked_when_one_does_not_answer() {
    let mut bench =
        RulerBench::new("groups:\n- name: g\n  query_offset: 7s\n  rules:\n  - record: r\n    expr: up\n")
            .await;
    for name in ["q0", "q1", "q2"] {
        bench
            .add_querier(name, move |_, _| match name {
                "q1" => Ok(vec![(set(&[]), 1.0)]),
                _ => Err(status(ErrorKind::Unavailable, "shard 1 has no leader")),
            })
            .await;
    }
    let before = now_ms();
    let (context, _ruler) = bench.start("r").await;
    let mut requested = Vec::new();
    let time = loop {
        match bench.next().await {
            RulerEvent::QueryRequest(name, _, time) => requested.push((name, time)),
            RulerEvent::Wrote("r", series, time, Some(_)) if series == "r" => break time,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(requested.last(), Some(&("q1", time)));
    assert!(requested.iter().all(|(_, requested)| *requested == time), "{requested:?}");
    assert!((before - 7000..=now_ms() - 7000).contains(&time), "the offset lies in the past");
    stop(context).await;
}
