//! After a stop, rules wait until the scrapers have caught up.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cluster::MemberRole;
use model::ErrorKind;
use proto::error::status;
use proto::scrape::scrape_progress_server::{ScrapeProgress, ScrapeProgressServer};
use proto::scrape::{ProgressRequest, ProgressResponse};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::support::{RulerBench, count, now_ms, pass_seconds, set, stop, until};

const RULES: &str = "groups: [{name: g, rules: [{record: r, expr: up}, {alert: A, expr: up}]}]";

struct ScriptedScraper {
    behind_targets: Arc<AtomicU64>,
    /// The age of its backlog while a target is behind.
    backlog_ms: u64,
}

#[tonic::async_trait]
impl ScrapeProgress for ScriptedScraper {
    async fn get(&self, _: Request<ProgressRequest>) -> Result<Response<ProgressResponse>, Status> {
        let behind_targets = self.behind_targets.load(Ordering::Relaxed);
        Ok(Response::new(ProgressResponse {
            state_version: u64::MAX,
            behind_targets,
            backlog_ms: self.backlog_ms,
            ..Default::default()
        }))
    }
}

/// Returns a cluster whose scraper is behind, and the number of targets with which it is.
async fn create_bench() -> (RulerBench, Arc<AtomicU64>) {
    let bench = RulerBench::new(RULES).await;
    bench.add_querier("q", |_, _| Ok(vec![(set(&[]), 1.0)])).await;
    let behind_targets = add_scraper(&bench, 0).await;
    (bench, behind_targets)
}

async fn add_scraper(bench: &RulerBench, backlog_ms: u64) -> Arc<AtomicU64> {
    let behind_targets = Arc::new(AtomicU64::new(1));
    let scraper = ScriptedScraper { behind_targets: Arc::clone(&behind_targets), backlog_ms };
    bench.serve_member(MemberRole::Scraper, "s", Routes::new(ScrapeProgressServer::new(scraper))).await;
    behind_targets
}

/// Runs a ruler until the alert fires, and lets some time pass without any.
async fn run_and_stop(bench: &RulerBench) {
    let (context, ruler) = bench.start("r").await;
    until(|| ruler.groups()[0].rules[1].state() == "firing").await;
    ruler.hand_over().await;
    stop(context).await;
    pass_seconds(5).await;
}

#[tokio::test(start_paused = true)]
async fn after_a_stop_rules_wait_for_the_scrapers_and_their_alerts_keep_firing() {
    let (mut bench, behind_targets) = create_bench().await;
    let mut notified = bench.add_alertmanager();
    run_and_stop(&bench).await;
    while notified.try_recv().is_ok() {}
    let stored = bench.list_times("r").len();
    let (context, ruler) = bench.start("r").await;
    pass_seconds(100).await;
    assert_eq!(bench.list_times("r").len(), stored);
    let alerts: Vec<_> = std::iter::from_fn(|| notified.try_recv().ok()).flatten().collect();
    assert!(
        !alerts.is_empty() && alerts.iter().all(|alert| alert["labels"]["alertname"] == "A"),
        "{alerts:?}"
    );
    assert_eq!(ruler.groups()[0].rules[1].state(), "firing");

    let caught_up_ms = now_ms();
    behind_targets.store(0, Ordering::Relaxed);
    until(|| bench.list_times("r").len() > stored).await;
    let times_ms = bench.list_times("r");
    assert!((1..2000).contains(&(times_ms[stored] - caught_up_ms)), "{times_ms:?} {caught_up_ms}");
    assert_eq!(count(&context, "missed") as i64, (times_ms[stored] - times_ms[stored - 1]) / 1000 - 1);
    stop(context).await;
}

#[tokio::test(start_paused = true)]
async fn rules_go_on_after_two_minutes() {
    let (bench, _behind_targets) = create_bench().await;
    run_and_stop(&bench).await;
    let stored = bench.list_times("r").len();
    let started_ms = now_ms();
    let (context, _ruler) = bench.start("r").await;
    until(|| bench.list_times("r").len() > stored).await;
    let waited_ms = bench.list_times("r")[stored] - started_ms;
    assert!((120_000..123_000).contains(&waited_ms), "{waited_ms}");
    stop(context).await;
}

#[tokio::test(start_paused = true)]
async fn neither_a_new_group_nor_one_that_is_handed_over_waits() {
    let (bench, _behind_targets) = create_bench().await;
    let (first, first_ruler) = bench.start("r0").await;
    pass_seconds(5).await;
    let (second, _ruler) = bench.start("r1").await;
    pass_seconds(5).await;
    first_ruler.hand_over().await;
    stop(first).await;
    pass_seconds(5).await;
    let times_ms = bench.list_times("r");
    assert!(
        times_ms.len() >= 14 && times_ms.windows(2).all(|pair| pair[1] - pair[0] == 1000),
        "{times_ms:?}"
    );
    stop(second).await;
}

#[tokio::test(start_paused = true)]
async fn after_the_outage_of_a_shard_results_count_once_the_backlog_is_stored() {
    // Whether queries fail, the age of the backlog, after how many seconds it is stored, and after how many results count again.
    for (queries_fail, backlog_ms, stored_after, resumed_after) in
        [(true, 30_000, 40, 40), (true, 30_000, 200, 120), (true, 2_000, 40, 0), (false, 30_000, 40, 0)]
    {
        let bench = RulerBench::new(RULES).await;
        let is_away = Arc::new(AtomicBool::new(false));
        let is_failing = Arc::clone(&is_away);
        let script = move |_: &str, _: i64| match is_failing.load(Ordering::Relaxed) {
            true => Err(status(ErrorKind::Unavailable, "shard 1 has no leader")),
            false => Ok(vec![(set(&[]), 1.0)]),
        };
        bench.add_querier("q", script).await;
        let behind_targets = add_scraper(&bench, backlog_ms).await;
        let (context, ruler) = bench.start("r").await;
        until(|| ruler.groups()[0].rules[1].state() == "firing").await;
        is_away.store(queries_fail, Ordering::Relaxed);
        pass_seconds(150).await;

        is_away.store(false, Ordering::Relaxed);
        let returned_ms = now_ms();
        pass_seconds(stored_after).await;
        assert_eq!(ruler.groups()[0].rules[1].state(), "firing");
        behind_targets.store(0, Ordering::Relaxed);
        pass_seconds(5).await;
        let first_ms = bench.list_times("r").into_iter().find(|time_ms| *time_ms > returned_ms);
        let waited_ms = first_ms.expect("rules go on") - returned_ms;
        assert!((0..3000).contains(&(waited_ms - resumed_after * 1000)), "{backlog_ms}: {waited_ms}");
        stop(context).await;
    }
}
