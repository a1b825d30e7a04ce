//! After a stop, rules wait until the scrapers have caught up.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cluster::MemberRole;
use proto::scrape::scrape_progress_server::{ScrapeProgress, ScrapeProgressServer};
use proto::scrape::{ProgressRequest, ProgressResponse};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::support::{RulerBench, count, now_ms, pass_seconds, set, stop, until};

const RULES: &str = "groups: [{name: g, rules: [{record: r, expr: up}, {alert: A, expr: up}]}]";

struct ScriptedScraper {
    behind_targets: Arc<AtomicU64>,
}

#[tonic::async_trait]
impl ScrapeProgress for ScriptedScraper {
    async fn get(&self, _: Request<ProgressRequest>) -> Result<Response<ProgressResponse>, Status> {
        let behind_targets = self.behind_targets.load(Ordering::Relaxed);
        Ok(Response::new(ProgressResponse { state_version: u64::MAX, behind_targets, ..Default::default() }))
    }
}

/// Returns a cluster whose scraper is behind, and the number of targets with which it is.
async fn create_bench() -> (RulerBench, Arc<AtomicU64>) {
    let bench = RulerBench::new(RULES).await;
    bench.add_querier("q", |_, _| Ok(vec![(set(&[]), 1.0)])).await;
    let behind_targets = Arc::new(AtomicU64::new(1));
    let scraper = ScriptedScraper { behind_targets: Arc::clone(&behind_targets) };
    bench.serve_member(MemberRole::Scraper, "s", Routes::new(ScrapeProgressServer::new(scraper))).await;
    bench.raise_level().await;
    (bench, behind_targets)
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
