//! Missed evaluations of recording rules are shown, and made up for if that is switched on.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use model::{ErrorKind, TimeRange};
use proto::error::status;
use storage::{AppendOutcome, Appender, StorageError, WriteRequest};
use tokio::sync::Barrier;

use super::support::{RulerBench, RulerEvent, count, now_ms, pass_seconds, set, stop, until};

const RULES: &str = "groups: [{name: g, rules: [{record: r, expr: up}, {alert: A, expr: down}]}]";

impl RulerBench {
    /// Switches catching up on, with a querier that is away for three evaluations. Meanwhile the query `top` has another series.
    async fn with_outage(rules: &str) -> Self {
        let mut bench = RulerBench::new(rules).await;
        bench.catch_up_max_age = Duration::MAX;
        let outage_ms = now_ms() + 3000..now_ms() + 6000;
        bench
            .add_querier("q", move |query, time_ms| {
                let is_in_outage = outage_ms.contains(&time_ms);
                if is_in_outage && now_ms() < time_ms + 1000 {
                    return Err(status(ErrorKind::Unavailable, "cluster us cannot be reached"));
                }
                Ok(vec![(
                    if query == "top" && is_in_outage { set(&[("pod", "new")]) } else { set(&[]) },
                    1.0,
                )])
            })
            .await;
        bench
    }

    /// Returns the series to which catch-ups have written so far, in order, each with whether that was a value.
    fn take_late_writes(&mut self) -> Vec<(String, bool)> {
        let events = std::iter::from_fn(|| self.events.try_recv().ok());
        let late = events.filter_map(|event| match event {
            RulerEvent::Wrote("late", series, _, value) => Some((series, value.is_some())),
            _ => None,
        });
        late.collect()
    }

    fn list_holes(&self, series: &str) -> Vec<TimeRange> {
        let times_ms = self.list_times(series);
        let holes = times_ms.windows(2).filter(|pair| pair[1] - pair[0] != 1000);
        holes.map(|pair| TimeRange::from_ms(pair[0] + 1000, pair[1] - 1000)).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn failed_evaluations_are_filled_without_alerts() {
    let mut bench = RulerBench::with_outage(RULES).await;
    let (context, _ruler) = bench.start("r").await;
    until(|| count(&context, "filled") == 3).await;
    assert_eq!([count(&context, "missed"), count(&context, "abandoned")], [3, 0]);
    assert_eq!(bench.take_late_writes(), vec![("r".to_owned(), true); 3]);
    assert_eq!(bench.list_holes("r"), []);
    stop(context).await;
}

#[tokio::test(start_paused = true)]
async fn a_rule_with_incomplete_input_is_left_out_and_shown() {
    for (query, reason) in
        [("interrupted", "a gap"), ("behind", "a series that it reads has stopped or is behind")]
    {
        let rules = format!(
            "groups: [{{name: g, rules: [{{record: gap, expr: {query}}}, {{record: r, expr: up}}]}}]"
        );
        let mut bench = RulerBench::with_outage(&rules).await;
        let (context, ruler) = bench.start("r").await;
        until(|| count(&context, "abandoned") == 3).await;
        assert_eq!(ruler.groups()[0].missing_results[0].reason, format!("rule gap: {reason}"));
        assert_eq!(bench.take_late_writes(), vec![("r".to_owned(), true); 3]);
        stop(context).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_catch_up_ends_the_series_that_it_computed_and_none_of_a_namesake() {
    let rules = "groups: [{name: a, rules: [{record: r, expr: top, labels: {slo: a}}]}, \
                 {name: b, rules: [{record: r, expr: interrupted, labels: {slo: b}}]}, \
                 {name: c, rules: [{record: r, expr: up, labels: {slo: c}}]}]";
    let mut bench = RulerBench::with_outage(rules).await;
    let (context, _ruler) = bench.start("r").await;
    until(|| count(&context, "filled") == 6).await;
    let expected = [
        (r#"r{pod="new", slo="a"}"#, true),
        (r#"r{pod="new", slo="a"}"#, false),
        (r#"r{slo="a"}"#, false),
        (r#"r{slo="c"}"#, true),
    ];
    let expected = expected.map(|(series, is_value)| (series.to_owned(), is_value));
    assert_eq!(BTreeSet::from_iter(bench.take_late_writes()), BTreeSet::from(expected));
    stop(context).await;
}

#[tokio::test(start_paused = true)]
async fn a_catch_up_leaves_the_last_memory_to_current_evaluations() {
    let mut bench = RulerBench::with_outage(RULES).await;
    bench.memory = storage::MemoryPool::within(u64::MAX, &storage::MemoryAccount::new(50_000, || 38_000));
    let (context, ruler) = bench.start("r").await;
    until(|| !ruler.groups()[0].missing_results.is_empty()).await;
    let reason = ruler.groups().remove(0).missing_results.remove(0).reason;
    assert!(reason.contains("no memory to make up for"), "{reason}");
    assert_eq!(ruler.groups()[0].rules[0].last_error, "");
    stop(context).await;
}

#[tokio::test(start_paused = true)]
async fn by_default_failed_evaluations_are_only_shown() {
    let mut bench = RulerBench::with_outage(RULES).await;
    bench.catch_up_max_age = crate::RulerConfig::default().catch_up_max_age;
    let (context, ruler) = bench.start("r").await;
    pass_seconds(20).await;
    assert_eq!(["missed", "filled", "abandoned"].map(|outcome| count(&context, outcome)), [3, 0, 3]);
    assert_eq!(bench.list_holes("r"), [ruler.groups()[0].missing_results[0].time]);
    stop(context).await;
}

#[tokio::test(start_paused = true)]
async fn the_time_without_a_ruler_is_filled_or_shown_exactly() {
    for (max_age_seconds, expression, reason) in [
        (3600, ": up", None),
        (3600, ": -up", Some("the group was edited")),
        (5, ": up", Some("they are older than")),
        (0, ": up", Some("catching up is off")),
    ] {
        let mut bench = RulerBench::new(RULES).await;
        bench.catch_up_max_age = Duration::from_secs(max_age_seconds);
        bench.add_querier("q", |_, _| Ok(vec![(set(&[]), 1.0)])).await;
        let (first, _ruler) = bench.start("r0").await;
        until(|| bench.list_times("r").len() == 5).await;
        // It stops without a hand-over, but between two evaluations.
        tokio::time::sleep(Duration::from_millis(300)).await;
        stop(first).await;
        std::fs::write(bench.dir.path().join("rules.yml"), RULES.replace(": up", expression))
            .expect("a file");
        pass_seconds(10).await;
        let (second, ruler) = bench.start("r1").await;
        until(|| count(&second, "filled") + count(&second, "abandoned") >= 10).await;
        pass_seconds(2).await;
        let shown = ruler.groups().remove(0).missing_results;
        assert_eq!(Vec::from_iter(shown.iter().map(|span| span.time)), bench.list_holes("r"));
        assert_eq!(shown.len(), usize::from(reason.is_some()));
        assert!(reason.is_none_or(|reason| shown[0].reason.starts_with(reason)), "{shown:?}");
        stop(second).await;
    }
}

/// Answers appends only once enough of them are in flight.
struct GatheringAppender(Barrier);

#[async_trait]
impl Appender for GatheringAppender {
    async fn append(&self, _: WriteRequest) -> Result<AppendOutcome, StorageError> {
        self.0.wait().await;
        Ok(AppendOutcome { accepted: 1, ..AppendOutcome::default() })
    }
}

#[tokio::test(start_paused = true)]
async fn independent_rules_do_not_wait_for_the_commits_of_each_other() {
    let rules =
        "groups: [{name: g, rules: [{record: a, expr: up}, {record: b, expr: x}, {record: c, expr: y}]}]";
    let mut bench = RulerBench::with_outage(rules).await;
    bench.late_appender = Some(Arc::new(GatheringAppender(Barrier::new(3))));
    let (context, _ruler) = bench.start("r").await;
    until(|| count(&context, "filled") > 0).await;
    stop(context).await;
}
