//! Each target belongs to one scraper, whoever dies, stands still, comes back or leaves: counted at the targets and in the store.

use std::collections::BTreeMap;
use std::fs;

use futures::future::join_all;

use crate::harness::{ApiClient, LocalCluster, ResultSample, ScrapeTarget, now_ms, until};

/// Each takes a listener and a connection from up to three scrapers, out of the usual 1,024 open files that all tests share.
const TARGETS: usize = 150;
/// The interval of the test's configuration.
const INTERVAL_MS: i64 = 2000;
/// How often each target must be asked before the next thing happens.
const SCRAPES: u64 = 3;
/// How many samples of one target may be missing: one that was under way when its scraper died, stood still or left, and one for
/// each time that the target changed hands.
const MISSING_MAX: u64 = 8;

/// Waits until every target was asked some more times.
async fn all_requested(targets: &[ScrapeTarget], what: &str) {
    let before: Vec<u64> = targets.iter().map(ScrapeTarget::requests).collect();
    until(what, async || {
        let pairs = targets.iter().zip(&before);
        let behind = pairs.filter(|(target, before)| target.requests() < **before + SCRAPES).count();
        if behind == 0 { Ok(()) } else { Err(format!("{behind} targets are not scraped")) }
    })
    .await;
}

/// Returns what is stored of each target, by instance.
async fn stored(api: &ApiClient) -> Result<BTreeMap<String, Vec<ResultSample>>, String> {
    let found = api.raw("asked_total[30m]", now_ms() + 1000).await?;
    Ok(found.into_iter().map(|(labels, samples)| (labels["instance"].clone(), samples)).collect())
}

/// Returns whether each scrape has an interval of its own, if one of them was punctual.
///
/// Any of them may be that one: on a busy machine scrapes start late, and a missed one may be made up just before the next.
fn has_one_scrape_per_interval(samples: &[ResultSample]) -> bool {
    samples.iter().any(|(planned_ms, _)| {
        let round = |sample: &ResultSample| (sample.0 - planned_ms).div_euclid(INTERVAL_MS);
        samples.is_sorted_by(|earlier, later| round(earlier) < round(later))
    })
}

#[test]
fn a_late_scrape_is_not_counted_as_a_duplicate() {
    let is_right = |times: &[i64]| {
        has_one_scrape_per_interval(&times.iter().map(|time_ms| (*time_ms, 0.0)).collect::<Vec<_>>())
    };
    assert!(is_right(&[1858, 3816, 5834, 9804, 9916, 11_813, 13_809]));
    assert!(!is_right(&[1858, 3816, 5834, 7812, 9810, 9916, 11_813, 13_809]));
}

/// Returns how many scrapes of a target are not stored; each that is must have been made alone, and in its order.
fn missing(instance: &str, samples: &[ResultSample]) -> u64 {
    for pair in samples.windows(2) {
        assert!(
            pair[1].1 > pair[0].1,
            "{instance}: a scraper wrote what it had asked before another: {pair:?}"
        );
    }
    assert!(
        has_one_scrape_per_interval(samples),
        "{instance} was scraped twice in one interval: {samples:?}"
    );
    // The target counts: a value that nobody stored was asked for in vain, or by somebody else.
    let first = samples[0].1;
    let last = samples[samples.len() - 1].1;
    let missing = (last - first) as u64 + 1 - samples.len() as u64;
    assert!(missing <= MISSING_MAX, "{instance}: {missing} scrapes are not stored: {samples:?}");
    missing
}

#[tokio::test]
async fn each_target_is_scraped_by_exactly_one_scraper() {
    let dir = tempfile::tempdir().expect("a directory");
    let targets = join_all((0..TARGETS).map(|_| ScrapeTarget::start(""))).await;
    let addresses: Vec<String> = targets.iter().map(|target| format!("\"{}\"", target.address)).collect();
    let config = format!(
        "global: {{scrape_interval: {INTERVAL_MS}ms}}\nscrape_configs:\n  - job_name: app\n    static_configs: [{{targets: [{}]}}]\n",
        addresses.join(", ")
    );
    fs::write(dir.path().join("prometheus.yml"), config).expect("a file");
    let file = format!("--config.file={}", dir.path().join("prometheus.yml").display());
    let mut cluster = LocalCluster::start(dir.path(), &[file]).await;
    let api = cluster.api();
    until("all targets in the store", async || {
        let found = stored(&api).await?.len();
        if found == TARGETS { Ok(()) } else { Err(format!("{found} series")) }
    })
    .await;
    // Each scrape goes to several shards, one after the other.
    let began_ms = now_ms() + INTERVAL_MS;
    cluster.add_scraper("scraper-2", "scraper-1").await;
    all_requested(&targets, "scrapes by three").await;
    cluster.kill("scraper-0").await;
    all_requested(&targets, "two that take over from one that died").await;
    cluster.signal("scraper-1", "STOP");
    all_requested(&targets, "one that takes over from one that stands still").await;
    cluster.signal("scraper-1", "CONT");
    cluster.start_again("scraper-0").await;
    all_requested(&targets, "three again").await;
    cluster.signal("scraper-2", "TERM");
    all_requested(&targets, "two that take over from one that left").await;
    let requested_ms = now_ms();
    let requests: Vec<u64> = targets.iter().map(ScrapeTarget::requests).collect();
    let found = until("the last scrapes in the store", async || {
        let found = stored(&api).await?;
        let is_there = |(target, requests): (&ScrapeTarget, &u64)| {
            found
                .get(&target.address)
                .and_then(|samples| samples.last())
                .is_some_and(|last| last.1 >= *requests as f64)
        };
        if targets.iter().zip(&requests).all(is_there) { Ok(found) } else { Err("not yet".to_owned()) }
    })
    .await;
    let missing_most = found.iter().map(|(instance, samples)| missing(instance, samples)).max();
    // A scrape that fails, as on a machine with too much to do, ends the series of its target until the next one. The last scrapes may be
    // stored in part.
    let end_ms = requested_ms - INTERVAL_MS;
    let query = "up{job=\"app\"} == 1 unless on (instance) asked_total";
    let gaps = api.range(query, began_ms, end_ms, 1000).await.expect("it answers");
    if let Some((labels, times)) = gaps.first() {
        let instance = &labels["instance"];
        let scrapes = api.raw(&format!("up{{instance=\"{instance}\"}}[30m]"), now_ms()).await;
        panic!("a hand-over ended the series of {instance} at {times:?}: {:?}, {scrapes:?}", found[instance]);
    }
    let counts = api.range("count(up{job=\"app\"})", began_ms, end_ms, 1000).await.expect("it answers");
    let counts = &counts.first().expect("there are series all the time").1;
    assert!(counts.iter().all(|(_, count)| *count == TARGETS as f64), "a hand-over ended series: {counts:?}");
    eprintln!("ownership: at most {} scrapes of a target are not stored", missing_most.unwrap_or_default());
}
