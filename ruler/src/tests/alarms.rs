//! What a ruler tells the cluster about the alarms of its groups.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster::MemberRole;
use model::ErrorKind;
use proto::error::status;
use session::KnownSession;

use super::support::{RulerBench, pass_seconds, stop, until};

#[tokio::test(start_paused = true)]
async fn an_alarm_stays_undecided_until_the_next_ruler_has_evaluated_the_group() {
    let bench = RulerBench::new("groups: [{name: g, interval: 3m, rules: [{alert: A, expr: up}]}]").await;
    let is_broken = Arc::new(AtomicBool::new(true));
    let fails = Arc::clone(&is_broken);
    bench
        .add_querier("q", move |_, _| {
            if fails.load(Ordering::Relaxed) {
                Err(status(ErrorKind::Invalid, "broken"))
            } else {
                Ok(Vec::new())
            }
        })
        .await;
    let observer = bench.control.session(MemberRole::Alertmanager, "observer").await;
    let list_texts = |alarm: &str| -> Vec<String> {
        observer
            .alarm_causes()
            .into_iter()
            .filter(|cause| cause.alarm == alarm)
            .map(|cause| cause.text)
            .collect()
    };
    let (first, _ruler) = bench.start("first").await;
    until(|| list_texts("NornRulesFailing").iter().any(|text| text.contains("broken"))).await;
    stop(first).await;

    let (second, ruler) = bench.start("second").await;
    pass_seconds(30).await;
    let group = ruler.groups().remove(0);
    assert!(group.owned && group.last_evaluation_ms.is_none(), "{group:?}");
    assert_eq!(list_texts("NornRulesFailing"), [""]);
    assert_eq!(list_texts("NornRulesNotEvaluated"), [""]);

    is_broken.store(false, Ordering::Relaxed);
    until(|| observer.alarm_causes().is_empty()).await;
    assert!(ruler.groups()[0].last_evaluation_ms.is_some());
    stop(second).await;
}

/// Returns whether a ruler reports a stalled group in the next 15 seconds.
async fn reports_stall(observer: &KnownSession) -> bool {
    for _ in 0..150 {
        let causes = observer.alarm_causes();
        if causes.iter().any(|cause| cause.alarm == "NornRulesNotEvaluated" && !cause.text.is_empty()) {
            return true;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    false
}

#[tokio::test(start_paused = true)]
async fn the_time_before_the_first_join_does_not_count_as_a_stall() {
    // Without a querier, no result resets the timer.
    let bench = RulerBench::new("groups: [{name: g, interval: 2s, rules: [{alert: A, expr: up}]}]").await;
    let start = Box::pin(bench.start("ruler"));
    let ((), (_context, _ruler)) = futures::join!(bench.cut_off_control(70), start);
    let observer = bench.control.session(MemberRole::Alertmanager, "observer").await;
    assert!(!reports_stall(&observer).await);
    pass_seconds(60).await;
    assert!(reports_stall(&observer).await);
}

#[tokio::test(start_paused = true)]
async fn a_ruler_that_keeps_losing_its_membership_reports_a_stall() {
    let bench = RulerBench::new("groups: [{name: g, interval: 2s, rules: [{alert: A, expr: up}]}]").await;
    let (_context, _ruler) = bench.start("ruler").await;
    let observer = bench.control.session(MemberRole::Alertmanager, "observer").await;
    pass_seconds(5).await;
    bench.cut_off_control(70).await;
    assert!(!reports_stall(&observer).await);
    bench.cut_off_control(70).await;
    assert!(reports_stall(&observer).await);
}
