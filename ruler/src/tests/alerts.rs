//! Alerting rules: what is sent, and what outlives rulers, reloads and unanswered queries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use model::ErrorKind;
use proto::error::status;

use super::clock::within_deadline;
use super::support::{RulerBench, RulerEvent, now_ms, pass_seconds, set, stop, until};
use crate::{RuleHealth, RulerRole};

const ONE_ALERT: &str = "groups:\n- name: g\n  rules:\n  - alert: Down\n    expr: up == 0\n    labels: {severity: page}\n    \
                         annotations: {summary: It is down}\n";

fn has_evaluated(ruler: &RulerRole) -> bool {
    ruler.groups().iter().flat_map(|group| &group.rules).any(|rule| rule.last_evaluation_ms.is_some())
}

/// Returns when the alert of [`ONE_ALERT`] began, as its ruler knows it.
fn active_at(ruler: &RulerRole) -> Option<i64> {
    let groups = ruler.groups();
    let alerts = groups.iter().flat_map(|group| &group.rules).flat_map(|rule| rule.alerts.iter());
    alerts.map(|(_, alert)| alert.stage.active_at_ms).next().map(|time| time.0)
}

#[tokio::test(start_paused = true)]
async fn an_alert_is_stored_and_told_and_outlives_its_ruler() {
    let mut bench = RulerBench::new(ONE_ALERT).await;
    bench.add_querier("q", |_, _| Ok(vec![(set(&[("__name__", "up"), ("instance", "a:1")]), 0.0)])).await;
    let mut notified = bench.add_alertmanager();
    let (first, ruler) = bench.start("r0").await;
    bench
        .wrote(r#"ALERTS{alertname="Down", alertstate="firing", instance="a:1", severity="page"}"#, false)
        .await;
    bench.wrote(r#"ALERTS_FOR_STATE{alertname="Down", instance="a:1", severity="page"}"#, false).await;
    let alerts = within_deadline(notified.recv()).await.expect("the Alertmanager runs");
    assert_eq!(alerts.len(), 1, "{alerts:?}");
    let labels = serde_json::json!({"alertname": "Down", "instance": "a:1", "severity": "page"});
    assert_eq!((&alerts[0]["labels"], &alerts[0]["annotations"]["summary"]), (&labels, &"It is down".into()));
    let link = alerts[0]["generatorURL"].as_str().unwrap_or_default();
    assert!(link.ends_with("/graph?g0.expr=up+%3D%3D+0&g0.tab=1"), "{link}");
    let active_at_ms = active_at(&ruler);
    assert!(active_at_ms.is_some());
    assert_eq!(bench.control.alerts(), 1);
    stop(first).await;
    while notified.try_recv().is_ok() {}
    let (second, ruler) = bench.start("r1").await;
    bench.find(|event| matches!(event, RulerEvent::Wrote("r1", ..)).then_some(())).await;
    assert_eq!(active_at(&ruler), active_at_ms, "another ruler goes on with it");
    let again = within_deadline(notified.recv()).await.expect("the Alertmanager runs");
    assert_eq!(again[0]["startsAt"], alerts[0]["startsAt"]);
    stop(second).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_ruler_lists_the_firing_alerts_before_it_evaluates() {
    let mut bench = RulerBench::new(&ONE_ALERT.replace("name: g", "name: g\n  interval: 20s")).await;
    bench.add_querier("q", |_, _| Ok(vec![(set(&[]), 0.0)])).await;
    let (first, _ruler) = bench.start("r0").await;
    bench.find(|event| matches!(event, RulerEvent::Wrote(..)).then_some(())).await;
    stop(first).await;
    let (second, ruler) = bench.start("r1").await;
    until(|| active_at(&ruler).is_some()).await;
    assert!(!has_evaluated(&ruler));
    stop(second).await;
}

#[tokio::test(start_paused = true)]
async fn an_alert_outlives_a_change_of_its_group() {
    let mut bench = RulerBench::new(ONE_ALERT).await;
    bench.add_querier("q", |_, _| Ok(vec![(set(&[("instance", "a:1")]), 0.0)])).await;
    bench.alerts.times.resend_delay_ms = 20;
    let (context, ruler) = bench.start("r").await;
    let series = r#"ALERTS{alertname="Down", alertstate="firing", instance="a:1", severity="page"}"#;
    bench.wrote(series, false).await;
    let active_at_ms = active_at(&ruler);
    assert!(active_at_ms.is_some());
    bench.replace(&ruler, &format!("{ONE_ALERT}  - record: more\n    expr: up\n"));
    bench.wrote(r#"more{instance="a:1"}"#, false).await;
    assert_eq!(active_at(&ruler), active_at_ms);
    bench.replace(&ruler, "groups: []\n");
    bench.wrote(series, true).await;
    until(|| bench.control.alerts() == 0 && bench.control.state().leases.is_empty()).await;
    let ends = bench.control.notified().alerts().count();
    assert_eq!(ends, 1, "whoever notifies later can tell the end");
    stop(context).await;
}

#[tokio::test(start_paused = true)]
async fn a_query_without_an_answer_resolves_nothing() {
    let mut bench = RulerBench::new(ONE_ALERT).await;
    let requested = std::sync::atomic::AtomicUsize::new(0);
    bench
        .add_querier("q", move |_, _| match requested.fetch_add(1, Ordering::Relaxed) {
            1..=5 => Err(status(ErrorKind::Unavailable, "shard 1 has no leader")),
            _ => Ok(vec![(set(&[("instance", "a:1")]), 0.0)]),
        })
        .await;
    let (context, ruler) = bench.start("r").await;
    bench.find(|event| matches!(event, RulerEvent::Wrote(..)).then_some(())).await;
    let active_at_ms = active_at(&ruler);
    assert!(active_at_ms.is_some());
    for _ in 0..8 {
        bench.find(|event| matches!(event, RulerEvent::QueryRequest(..)).then_some(())).await;
    }
    assert_eq!(active_at(&ruler), active_at_ms);
    stop(context).await;
}

#[tokio::test(start_paused = true)]
async fn an_evaluation_that_outlasts_the_validity_of_a_notice_ends_only_watchdog() {
    for (expression, is_firing) in [("up", true), ("vector(1)", false)] {
        let rules =
            format!("groups: [{{name: g, interval: 1s, rules: [{{alert: A, expr: '{expression}'}}]}}]");
        let mut bench = RulerBench::new(&rules).await;
        bench.alerts.times.resend_delay_ms = 1_000;
        bench.query_delay = Duration::from_secs(5);
        bench.add_querier("q", |_, _| Ok(vec![(set(&[]), 0.0)])).await;
        let mut notified = bench.add_alertmanager();
        let (context, _ruler) = bench.start("r").await;
        for _ in 0..5 {
            let alerts = within_deadline(notified.recv()).await.expect("the Alertmanager runs");
            let ends_at: jiff::Timestamp =
                alerts[0]["endsAt"].as_str().expect("a text").parse().expect("a time");
            assert_eq!(ends_at.as_millisecond() > now_ms(), is_firing, "{alerts:?}");
        }
        stop(context).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_alert_follows_its_rule_to_another_group() {
    let other = "  - {alert: Other, expr: up == 1}\n";
    let without = format!("groups:\n- name: g\n  rules:\n{other}");
    let moved = ONE_ALERT.replace("name: g", "name: h");
    for rules in [moved.clone(), moved.replace("groups:\n", &without)] {
        let bench = RulerBench::new(&format!("{ONE_ALERT}{other}")).await;
        bench
            .add_querier("q", |query, _| Ok(Vec::from_iter((query == "up == 0").then(|| (set(&[]), 0.0)))))
            .await;
        let (context, ruler) = bench.start("r").await;
        until(|| active_at(&ruler).is_some()).await;
        let active_at_ms = active_at(&ruler);
        bench.replace(&ruler, &rules);
        until(|| active_at(&ruler).is_some()).await;
        assert_eq!(active_at(&ruler), active_at_ms);
        assert_eq!(bench.control.notified().alerts().count(), 0, "no end is reported");
        stop(context).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_rule_that_is_added_before_its_equal_is_deleted_continues_its_alerts() {
    let [old, new] =
        ["old", "new"].map(|name| format!("{{name: {name}, rules: [{{alert: A, expr: up, for: 20s}}]}}"));
    let bench = RulerBench::new(&format!("groups: [{old}]")).await;
    bench.add_querier("q", |_, _| Ok(vec![(set(&[]), 0.0)])).await;
    let (context, ruler) = bench.start("r").await;
    until(|| ruler.groups()[0].rules[0].state() == "firing").await;
    let active_at_ms = active_at(&ruler);
    for groups in [format!("groups: [{new}, {old}]"), format!("groups: [{new}]")] {
        bench.replace(&ruler, &groups);
        pass_seconds(3).await;
        assert_eq!((ruler.groups()[0].rules[0].state(), active_at(&ruler)), ("firing", active_at_ms));
    }
    stop(context).await;
}

#[tokio::test(start_paused = true)]
async fn a_stop_does_not_count_towards_for_but_a_hand_over_does() {
    let bench =
        RulerBench::new("groups: [{name: g, interval: 10s, rules: [{alert: A, expr: up, for: 1m}]}]").await;
    bench.add_querier("q", |_, _| Ok(vec![(set(&[]), 0.0)])).await;
    let (first, first_ruler) = bench.start("r0").await;
    until(|| active_at(&first_ruler).is_some()).await;
    let active_at_ms = active_at(&first_ruler).expect("it is pending");
    pass_seconds(21).await;
    let (second, second_ruler) = bench.start("r1").await;
    pass_seconds(1).await;
    first_ruler.hand_over().await;
    stop(first).await;
    until(|| has_evaluated(&second_ruler)).await;
    assert_eq!(active_at(&second_ruler), Some(active_at_ms));

    second_ruler.hand_over().await;
    stop(second).await;
    pass_seconds(45).await;
    let (third, ruler) = bench.start("r2").await;
    until(|| has_evaluated(&ruler)).await;
    let postponed_seconds = active_at(&ruler).map(|time_ms| (time_ms - active_at_ms) / 1000);
    assert_eq!((ruler.groups()[0].rules[0].state(), postponed_seconds), ("pending", Some(45)));
    stop(third).await;
}

#[tokio::test(start_paused = true)]
async fn an_alert_that_ended_in_a_gap_beyond_the_tolerance_is_not_sent_as_firing_again() {
    let rules = "groups: [{name: g, interval: 10s, rules: [{alert: A, expr: up, keep_firing_for: 30s}]}]";
    let mut bench = RulerBench::new(rules).await;
    bench.alerts.times.outage_tolerance_ms = 60_000;
    let end_ms = now_ms() + 30_000;
    bench
        .add_querier("q", move |_, time_ms| Ok(Vec::from_iter((time_ms < end_ms).then(|| (set(&[]), 0.0)))))
        .await;
    let (first, ruler) = bench.start("r0").await;
    until(|| active_at(&ruler).is_some()).await;
    stop(first).await;
    pass_seconds(95).await;
    let mut notified = bench.add_alertmanager();
    let (second, _ruler) = bench.start("r1").await;
    let alerts = within_deadline(notified.recv()).await.expect("the Alertmanager runs");
    let ends_at: jiff::Timestamp = alerts[0]["endsAt"].as_str().expect("a text").parse().expect("a time");
    assert!(ends_at.as_millisecond() <= now_ms(), "{alerts:?}");
    stop(second).await;
}

#[tokio::test(start_paused = true)]
async fn a_group_that_was_renamed_while_no_ruler_ran_keeps_no_copy_of_its_alert() {
    let bench = RulerBench::new(ONE_ALERT).await;
    bench.add_querier("q", |_, _| Ok(vec![(set(&[]), 0.0)])).await;
    let (first, ruler) = bench.start("r0").await;
    until(|| active_at(&ruler).is_some()).await;
    let active_at_ms = active_at(&ruler);
    stop(first).await;
    std::fs::write(bench.dir.path().join("rules.yml"), ONE_ALERT.replace("name: g", "name: h"))
        .expect("a file");
    let (second, ruler) = bench.start("r1").await;
    until(|| active_at(&ruler).is_some() && bench.control.alerts() == 1).await;
    assert_eq!(active_at(&ruler), active_at_ms);
    assert_eq!(bench.control.notified().alerts().count(), 0, "no end is reported");
    stop(second).await;
}

#[tokio::test(start_paused = true)]
async fn an_alert_is_held_after_a_time_without_any_ruler() {
    let mut bench = RulerBench::new(ONE_ALERT).await;
    // A gap of a second then distorts the lookback, but is no long outage.
    bench.alerts.times.lookback_ms = 10_000;
    let is_present = Arc::new(AtomicBool::new(true));
    let present = Arc::clone(&is_present);
    bench
        .add_querier("q", move |_, _| {
            Ok(Vec::from_iter(present.load(Ordering::Relaxed).then(|| (set(&[]), 0.0))))
        })
        .await;
    let (first, ruler) = bench.start("r0").await;
    until(|| active_at(&ruler).is_some()).await;
    let active_at_ms = active_at(&ruler);
    stop(first).await;
    let stopped_ms = now_ms();
    is_present.store(false, Ordering::Relaxed);
    until(|| now_ms() > stopped_ms + 1_000).await;
    let (second, ruler) = bench.start("r1").await;
    until(|| ruler.groups()[0].last_evaluation_ms.is_some()).await;
    assert_eq!(active_at(&ruler), active_at_ms);
    stop(second).await;
}

#[tokio::test(start_paused = true)]
async fn a_storm_keeps_as_many_alerts_as_a_rule_may_have_and_fails_its_rule() {
    let rules = "groups:\n- {name: g, interval: 2s, rules: [{alert: Storm, expr: up}]}\n";
    let bench = RulerBench::new(rules).await;
    bench
        .add_querier("q", |_, _| Ok((0..50_001).map(|id| (set(&[("id", &id.to_string())]), 1.0)).collect()))
        .await;
    let (context, ruler) = bench.start("r").await;
    until(|| ruler.groups()[0].rules[0].health == RuleHealth::Bad).await;
    let rule = ruler.groups()[0].rules[0].clone();
    assert_eq!(rule.alerts.len(), 50_000);
    assert!(rule.last_error.contains("50001"), "{}", rule.last_error);
    stop(context).await;
}

/// Returns a file whose groups have namesakes with one letter as their expression.
fn write_namesakes(groups: [&str; 2]) -> String {
    let [g, h] = groups.map(|letters| {
        let rules: Vec<String> =
            letters.chars().map(|letter| format!("{{alert: Full, expr: {letter}}}")).collect();
        rules.join(", ")
    });
    format!("groups: [{{name: g, rules: [{g}]}}, {{name: h, rules: [{h}]}}]\n")
}

/// Waits until all rules are evaluated, and returns when each alert began.
async fn await_beginnings(ruler: &RulerRole) -> BTreeMap<String, i64> {
    let since_ms = Some(model::TimestampMs(now_ms()));
    until(|| {
        ruler.groups().iter().flat_map(|group| &group.rules).all(|rule| rule.last_evaluation_ms > since_ms)
    })
    .await;
    let groups = ruler.groups();
    let alerts = groups.iter().flat_map(|group| &group.rules).flat_map(|rule| rule.alerts.iter());
    alerts.map(|(labels, alert)| (labels.to_string(), alert.stage.active_at_ms.0)).collect()
}

#[tokio::test(start_paused = true)]
async fn alerts_follow_their_rules_among_namesakes() {
    // `q` is quiet, and a capital is an edit with the same result.
    let cases = [
        (["ab", ""], ["b", "a"]),
        (["ab", ""], ["a", "b"]),
        (["aq", ""], ["q", "a"]),
        (["a", "q"], ["", "aq"]),
        (["a", "b"], ["b", "a"]),
        (["ab", ""], ["qba", ""]),
        (["qb", ""], ["QB", ""]),
    ];
    for ((before, after), restarts) in cases.into_iter().flat_map(|case| [(case, false), (case, true)]) {
        let bench = RulerBench::new(&write_namesakes(before)).await;
        bench
            .add_querier("q", |query, _| {
                let disk = query.to_lowercase();
                Ok(Vec::from_iter((disk != "q").then(|| (set(&[("disk", &disk)]), 1.0))))
            })
            .await;
        let (mut context, mut ruler) = bench.start("r0").await;
        let beginnings = await_beginnings(&ruler).await;
        assert!(!beginnings.is_empty());
        if restarts {
            stop(context).await;
            std::fs::write(bench.dir.path().join("rules.yml"), write_namesakes(after)).expect("a file");
            (context, ruler) = bench.start("r1").await;
        } else {
            bench.replace(&ruler, &write_namesakes(after));
        }
        assert_eq!(
            await_beginnings(&ruler).await,
            beginnings,
            "{before:?} to {after:?}, restart: {restarts}"
        );
        stop(context).await;
    }
}

const SMALL_RULE: &str = "  - {alert: Small, expr: one}\n";
/// More than are decoded at a time.
const STORM_ALERTS: usize = 300;

/// Has a ruler leave a storm of [`ONE_ALERT`] and an alert of [`SMALL_RULE`]. Returns when the storm began, and the work that leaves the next
/// ruler no memory for it.
async fn leave_a_storm() -> (RulerBench, Option<i64>, storage::PriorityReservation) {
    let mut bench = RulerBench::new(&format!("{ONE_ALERT}{SMALL_RULE}")).await;
    bench.alerts.times.resend_delay_ms = 200;
    bench
        .add_querier("q", |query, _| {
            let instances = if query == "one" { 0..1 } else { 0..STORM_ALERTS };
            Ok(instances.map(|number| (set(&[("instance", &number.to_string())]), 0.0)).collect())
        })
        .await;
    let (context, ruler) = bench.start("r0").await;
    until(|| ruler.groups()[0].rules.iter().all(|rule| !rule.alerts.is_empty())).await;
    let active_at_ms = active_at(&ruler);
    stop(context).await;
    let account = storage::MemoryAccount::new(10_000_000, || 0);
    bench.memory = storage::MemoryPool::within(u64::MAX, &account);
    (bench, active_at_ms, account.reserve_with_priority(8_400_000))
}

#[tokio::test(start_paused = true)]
async fn a_rule_whose_alerts_do_not_fit_after_a_takeover_fails_alone_and_keeps_them_firing() {
    let (mut bench, active_at_ms, other_work) = leave_a_storm().await;
    let mut notified = bench.add_alertmanager();
    let (context, ruler) = bench.start("r1").await;
    let rule = |index: usize| ruler.groups().remove(0).rules.remove(index);
    until(|| rule(0).last_error.contains("no memory to take over the 300 alerts of this rule")).await;
    until(|| rule(1).health == RuleHealth::Good).await;
    assert_eq!((rule(0).state(), rule(0).unloaded.firing), ("firing", STORM_ALERTS as u64));
    let mut first_ends = BTreeMap::new();
    let mut prolonged = BTreeSet::new();
    while prolonged.len() <= STORM_ALERTS {
        for alert in within_deadline(notified.recv()).await.expect("the Alertmanager runs") {
            let labels = alert["labels"].to_string();
            if *first_ends.entry(labels.clone()).or_insert_with(|| alert["endsAt"].clone()) != alert["endsAt"]
            {
                prolonged.insert(labels);
            }
        }
    }
    assert_eq!(bench.control.alerts(), STORM_ALERTS + 1);

    drop(other_work);
    until(|| rule(0).health == RuleHealth::Good).await;
    assert_eq!((active_at(&ruler), rule(0).unloaded.firing), (active_at_ms, 0));
    stop(context).await;
}

#[tokio::test(start_paused = true)]
async fn alerts_that_never_fit_end_with_their_rule_or_group() {
    for (rules, remaining) in
        [(format!("groups:\n- name: g\n  rules:\n{SMALL_RULE}"), 1), ("groups: []".into(), 0)]
    {
        let (bench, _, _other_work) = leave_a_storm().await;
        let (context, ruler) = bench.start("r1").await;
        until(|| ruler.groups()[0].rules[0].health == RuleHealth::Bad).await;
        bench.replace(&ruler, &rules);
        until(|| bench.control.alerts() == remaining).await;
        assert_eq!(bench.control.notified().alerts().count(), STORM_ALERTS + 1 - remaining);
        stop(context).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_template_takes_the_memory_of_its_result_and_not_of_its_source() {
    let long_source = ["{{ if false }}", &"x".repeat(5000), "{{ end }}"].concat();
    let rules = [("Short", &*long_source), ("Long", r#"{{ printf "%5000d" 1 }}"#)]
        .map(|(name, text)| format!("  - {{alert: {name}, expr: many, annotations: {{text: '{text}'}}}}\n"));
    let mut bench = RulerBench::new(&format!("groups:\n- name: g\n  rules:\n{}", rules.concat())).await;
    bench.memory = storage::MemoryPool::within(u64::MAX, &storage::MemoryAccount::new(100_000, || 0));
    bench
        .add_querier("q", |_, _| {
            Ok((0..10).map(|number| (set(&[("instance", &number.to_string())]), 0.0)).collect())
        })
        .await;
    let (context, ruler) = bench.start("r").await;
    let rule = |index: usize| ruler.groups().remove(0).rules.remove(index);
    until(|| rule(0).alerts.len() == 10).await;
    until(|| rule(1).last_error.starts_with("the ruler has no memory for the 10 series")).await;
    stop(context).await;
}

#[tokio::test(start_paused = true)]
async fn a_rule_that_outgrows_the_memory_fails_alone_and_keeps_its_alerts() {
    let mut bench = RulerBench::new(&format!("{ONE_ALERT}  - {{record: small, expr: one}}\n")).await;
    bench.memory = storage::MemoryPool::within(u64::MAX, &storage::MemoryAccount::new(100_000, || 0));
    let is_storm = Arc::new(AtomicBool::new(false));
    let storms = Arc::clone(&is_storm);
    bench
        .add_querier("q", move |query, _| {
            let instances = if query != "one" && storms.load(Ordering::Relaxed) { 1..100 } else { 0..1 };
            Ok(instances.map(|number| (set(&[("instance", &number.to_string())]), 0.0)).collect())
        })
        .await;
    let (context, ruler) = bench.start("r").await;
    until(|| active_at(&ruler).is_some()).await;
    let active_at_ms = active_at(&ruler);
    let rule = |index: usize| ruler.groups().remove(0).rules.remove(index);

    is_storm.store(true, Ordering::Relaxed);
    until(|| rule(0).last_error.starts_with("the ruler has no memory for the 99 series")).await;
    let failed_ms = rule(0).last_evaluation_ms;
    until(|| rule(1).last_evaluation_ms > failed_ms).await;
    assert_eq!((rule(0).alerts.len(), rule(1).last_error.as_str()), (1, ""));

    is_storm.store(false, Ordering::Relaxed);
    until(|| rule(0).last_error.is_empty()).await;
    assert_eq!(active_at(&ruler), active_at_ms);
    stop(context).await;
}
