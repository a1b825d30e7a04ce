//! Several scrapers: each target has one owner, and a change of owner leaves no markers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use config::ScrapeDefaults;
use model::TimestampMs;
use scraper::ScraperConfig;
use writer::WriterConfig;

use crate::support::target::{HttpTarget, TargetPage};
use crate::support::{AppendedSample, RunningScraper, ScraperCluster, jobs, until};

/// Ports are random, and so are the owners: with this many, each of two scrapers almost certainly has some.
const TARGETS: usize = 32;

async fn targets() -> (Vec<HttpTarget>, String) {
    let mut all = Vec::new();
    for _ in 0..TARGETS {
        all.push(HttpTarget::start(TargetPage::text("m 1\n")).await);
    }
    let addresses: Vec<String> = all.iter().map(|target| format!("'{}'", target.address)).collect();
    let config = format!(
        "scrape_configs: [{{job_name: node, scrape_interval: 1s, static_configs: [{{targets: [{}]}}]}}]",
        addresses.join(", ")
    );
    (all, config)
}

/// Reads records until each target was written by its current owner, and returns the owners.
async fn owners_settle(
    cluster: &ScraperCluster,
    expected: &BTreeSet<u64>,
) -> (BTreeMap<String, u64>, Vec<AppendedSample>) {
    let mut owners: BTreeMap<String, u64> = BTreeMap::new();
    let mut seen = Vec::new();
    loop {
        let record = cluster.next().await;
        if record.series.starts_with("up{") {
            owners.insert(record.series.clone(), record.node);
        }
        seen.push(record);
        let present: BTreeSet<u64> = owners.values().copied().collect();
        if owners.len() == TARGETS && present == *expected {
            return (owners, seen);
        }
    }
}

async fn urls(cluster: &ScraperCluster, running: &RunningScraper) -> BTreeSet<String> {
    cluster.targets(running).await.active.into_iter().map(|target| target.scrape_url).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn targets_are_shared_and_handed_over_without_markers() {
    let cluster = ScraperCluster::start();
    let (all, config) = targets().await;
    let first = cluster.scraper("scraper-0", &config).await;
    let (_, mut seen) = owners_settle(&cluster, &BTreeSet::from([first.node])).await;

    let second = cluster.scraper("scraper-1", &config).await;
    let (_, more) = owners_settle(&cluster, &BTreeSet::from([first.node, second.node])).await;
    seen.extend(more);
    let one = urls(&cluster, &first).await;
    let two = urls(&cluster, &second).await;
    assert!(one.is_disjoint(&two), "{one:?} {two:?}");
    let expected: BTreeSet<String> =
        all.iter().map(|target| format!("http://{}/metrics", target.address)).collect();
    assert_eq!(one.union(&two).cloned().collect::<BTreeSet<_>>(), expected);

    // The first scraper is killed; the control group notices.
    cluster.expire(first.node);
    drop(first.scraper);
    let (_, more) = owners_settle(&cluster, &BTreeSet::from([second.node])).await;
    seen.extend(more);
    assert_eq!(urls(&cluster, &second).await, expected);
    let marked: Vec<&AppendedSample> = seen.iter().filter(|record| record.is_stale()).collect();
    assert!(marked.is_empty(), "a hand-over writes no marker: {marked:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scrape_that_was_missed_in_a_hand_over_is_made_up_for() {
    let cluster = ScraperCluster::start();
    cluster.set_earlier_scrape(TimestampMs::now().0 - 86_400_000);
    let target = HttpTarget::start(TargetPage::text("m 1\n")).await;
    let config = job_with(&format!("static_configs: {}", pods(&target, 1))).replace("1s", "1d");
    let _running = cluster.scraper("scraper-0", &config).await;
    until("a scrape before the planned one", async || target.requests() > 0).await;
    cluster.find(|record| record.series.starts_with("m{")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scraper_is_behind_until_its_backlog_is_stored() {
    let cluster = ScraperCluster::start();
    let target = HttpTarget::start(TargetPage::text("m 1\n")).await;
    let running =
        cluster.scraper("scraper-0", &job_with(&format!("static_configs: {}", pods(&target, 1)))).await;
    for (fail, behind_targets) in [(false, 0), (true, 1), (false, 0)] {
        cluster.set_appends_fail(fail);
        until("the progress", async || {
            let progress = cluster.progress(&running).await;
            !progress.is_starting && progress.behind_targets == behind_targets
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scraper_lets_go_of_its_former_targets_once_their_scrapes_are_stored() {
    let cluster = ScraperCluster::start();
    let target = HttpTarget::start(TargetPage::text("m 1\n")).await;
    let config = job_with(&format!("static_configs: {}", pods(&target, TARGETS)));
    let first = cluster.scraper("scraper-0", &config).await;
    owners_settle(&cluster, &BTreeSet::from([first.node])).await;
    cluster.set_appends_fail(true);
    until("a backlog", async || cluster.progress(&first).await.behind_targets == TARGETS as u64).await;
    let second = cluster.scraper("scraper-1", &config).await;
    until_shared(&cluster, &first, &second).await;
    assert!(cluster.progress(&first).await.is_handing_over);
    cluster.set_appends_fail(false);
    until("the end of the hand-over", async || !cluster.progress(&first).await.is_handing_over).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scraper_that_stops_stores_its_finished_scrapes() {
    let cluster = ScraperCluster::start();
    let (_all, config) = targets().await;
    let running = cluster.scraper("scraper-0", &config).await;
    owners_settle(&cluster, &BTreeSet::from([running.node])).await;
    running.scraper.hand_over().await;
    assert_eq!(running.context.stop(Duration::from_secs(60)).await, Vec::<String>::new());
    let metrics = running.context.metrics().encode();
    let mut drops = metrics.lines().filter(|line| line.starts_with("norn_scraper_samples_dropped_total"));
    assert!(drops.all(|line| line.ends_with(" 0")), "{metrics}");
}

/// The first scraper may hear of the second one later than the second does; both would scrape what is due in between. If it cannot
/// confirm that, the second one waits.
#[tokio::test(flavor = "multi_thread")]
async fn a_scraper_that_joins_gives_the_others_time_to_hear_of_it() {
    let cluster = ScraperCluster::start();
    let (_all, config) = targets().await;
    let first = cluster.scraper("scraper-0", &config).await;
    cluster.cut_off(&first);
    let joined_ms = TimestampMs::now();
    let second = cluster.scraper("scraper-1", &config).await;
    let (_, seen) = owners_settle(&cluster, &BTreeSet::from([first.node, second.node])).await;
    let of_second = seen.iter().filter(|record| record.node == second.node);
    let waited_ms = of_second.map(|record| record.time_ms - joined_ms.0).min().expect("it scraped");
    assert!(waited_ms >= 2000, "it scraped after {waited_ms} ms");
}

/// Lets a scraper's membership lapse while its target shows the value 2, calls `meanwhile`, and lets heartbeats succeed again. Returns the
/// values that were stored, without repetitions, and the scraper's metrics.
async fn scrape_through_a_lapse(
    waiting_samples_max: usize,
    meanwhile: impl FnOnce(&ScraperCluster, &RunningScraper),
) -> (Vec<f64>, String) {
    let cluster = ScraperCluster::with_lease(1, Duration::from_secs(2));
    let target = HttpTarget::start(TargetPage::text("m 1\n")).await;
    let jobs = jobs(&job_with(&format!("static_configs: {}", pods(&target, 1))));
    let config = ScraperConfig { waiting_samples_max, ..ScraperConfig::new(jobs) };
    let running = cluster.scraper_with("scraper-0", config, WriterConfig::default()).await;
    let is_sample = |record: &AppendedSample| record.series.starts_with("m{") && !record.is_stale();
    let mut values = vec![cluster.find(is_sample).await.value];

    cluster.set_heartbeats_fail(true);
    until("the lapse", async || running.context.ready().is_err()).await;
    for page in ["m 2\n", "m 1\n"] {
        target.say(TargetPage::text(page));
        target.until_requested(target.requests() + 2).await;
    }
    meanwhile(&cluster, &running);
    cluster.set_heartbeats_fail(false);
    target.say(TargetPage::text("m 3\n"));
    while values.last() != Some(&3.0) {
        values.push(cluster.find(is_sample).await.value);
    }
    values.dedup();
    (values, running.context.metrics().encode())
}

#[tokio::test(flavor = "multi_thread")]
async fn scrapes_of_a_lapsed_membership_are_stored_in_order_once_it_is_renewed() {
    let (values, _) = scrape_through_a_lapse(10_000, |_, _| {}).await;
    assert_eq!(values, [1.0, 2.0, 1.0, 3.0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn scrapes_of_a_lapsed_membership_are_discarded_if_it_has_ended() {
    let (values, metrics) =
        scrape_through_a_lapse(10_000, |cluster, running| cluster.expire(running.node)).await;
    assert_eq!(values, [1.0, 3.0]);
    assert!(!metrics.contains("norn_scraper_fenced_scrapes_total 0"), "{metrics}");
}

#[tokio::test(flavor = "multi_thread")]
async fn scrapes_of_a_lapsed_membership_are_held_within_the_limit() {
    let (values, metrics) = scrape_through_a_lapse(1, |_, _| {}).await;
    assert_eq!(values, [1.0, 3.0]);
    assert!(metrics.contains("norn_scraper_samples_dropped_total{reason=\"buffer_full\"} "), "{metrics}");
}

#[tokio::test(flavor = "multi_thread")]
async fn targets_are_scraped_from_their_zone_and_from_others_once_it_has_no_scraper() {
    let cluster = ScraperCluster::start();
    let (all, _) = targets().await;
    let zones = ["a", "b", "c"];
    let mut groups = Vec::new();
    for (target, zone) in all.iter().zip(zones.iter().cycle()) {
        groups
            .push(format!("{{targets: ['{}'], labels: {{__zone__: {zone}, zone: {zone}}}}}", target.address));
    }
    let text = format!(
        "scrape_configs: [{{job_name: node, scrape_interval: 1s, static_configs: [{}]}}]",
        groups.join(", ")
    );
    let mut scrapers = Vec::new();
    for zone in zones {
        let config = ScraperConfig { zone: zone.to_owned(), ..ScraperConfig::new(jobs(&text)) };
        scrapers.push(cluster.scraper_with(zone, config, WriterConfig::default()).await);
    }
    let mut at_home = BTreeSet::new();
    while at_home.len() < TARGETS {
        let record = cluster.find(|record| record.series.starts_with("up{")).await;
        let zone = zones[scrapers.iter().position(|one| one.node == record.node).expect("one of them")];
        if record.series.contains(&format!("zone=\"{zone}\"")) {
            at_home.insert(record.series);
        }
    }
    for (running, count) in scrapers.iter().zip([11, 11, 10]) {
        assert_eq!(urls(&cluster, running).await.len(), count);
    }

    let dead = scrapers.pop().expect("there are three");
    cluster.expire(dead.node);
    drop(dead.scraper);
    let (owners, _) = owners_settle(&cluster, &scrapers.iter().map(|one| one.node).collect()).await;
    for (series, node) in owners.iter().filter(|(series, _)| series.contains("zone=\"a\"")) {
        assert_eq!(*node, scrapers[0].node, "{series}");
    }
}

/// Returns groups of targets that differ only in their label `pod`, as JSON.
fn pods(target: &HttpTarget, count: usize) -> String {
    let groups = (0..count)
        .map(|pod| format!(r#"{{"targets": ["{}"], "labels": {{"pod": "p{pod}"}}}}"#, target.address));
    format!("[{}]", groups.collect::<Vec<_>>().join(", "))
}

fn job_with(keys: &str) -> String {
    format!("scrape_configs: [{{job_name: node, scrape_interval: 1s, {keys}}}]")
}

async fn owned_pods(cluster: &ScraperCluster, running: &RunningScraper) -> BTreeSet<String> {
    cluster.targets(running).await.active.into_iter().map(|target| target.labels["pod"].clone()).collect()
}

/// Waits until both scrapers have some of the pods, and each pod has one of them.
async fn until_shared(cluster: &ScraperCluster, first: &RunningScraper, second: &RunningScraper) {
    until("shared targets", async || {
        let one = owned_pods(cluster, first).await;
        let two = owned_pods(cluster, second).await;
        !one.is_empty() && !two.is_empty() && one.is_disjoint(&two) && one.len() + two.len() == TARGETS
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scraper_whose_discovery_fails_takes_no_target_and_is_not_ready() {
    let cluster = ScraperCluster::start();
    let target = HttpTarget::start(TargetPage::text("m 1\n")).await;
    let found = TargetPage::new("application/json", &pods(&target, TARGETS));
    let working = HttpTarget::start(found.clone()).await;
    let failing = HttpTarget::start(TargetPage { status: 503, ..TargetPage::text("") }).await;
    let [knowing, blind] = [&working, &failing].map(|source| {
        job_with(&format!("http_sd_configs: [{{url: 'http://{}/', refresh_interval: 1s}}]", source.address))
    });
    let first = cluster.scraper("scraper-0", &knowing).await;
    owners_settle(&cluster, &BTreeSet::from([first.node])).await;

    let second = cluster.scraper("scraper-1", &blind).await;
    let reason =
        "scraper membership: job node is not discovered yet; other scrapers have its targets".to_owned();
    until("a reason", async || second.context.ready() == Err(vec![reason.clone()])).await;
    failing.until_requested(3).await;
    assert_eq!(owned_pods(&cluster, &first).await.len(), TARGETS);

    failing.say(found);
    until_shared(&cluster, &first, &second).await;
    until("readiness", async || second.context.ready().is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_that_only_one_scraper_has_loaded_moves_no_target() {
    let cluster = ScraperCluster::start();
    let target = HttpTarget::start(TargetPage::text("m 1\n")).await;
    let groups = format!("static_configs: {}", pods(&target, TARGETS));
    let first = cluster.scraper("scraper-0", &job_with(&groups)).await;
    let second = cluster.scraper("scraper-1", &job_with(&groups)).await;
    until_shared(&cluster, &first, &second).await;
    let before = owned_pods(&cluster, &first).await;
    let edit = "params: {module: [b]}, relabel_configs: [{target_label: team, replacement: shop}]";
    first.scraper.reload(jobs(&job_with(&format!("{groups}, {edit}"))), ScrapeDefaults::default());
    until("the edit", async || urls(&cluster, &first).await.iter().any(|url| url.ends_with("?module=b")))
        .await;
    assert_eq!(owned_pods(&cluster, &first).await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn targets_that_their_owner_does_not_know_are_reported() {
    let cluster = ScraperCluster::start();
    let target = HttpTarget::start(TargetPage::text("m 1\n")).await;
    let all = job_with(&format!("static_configs: {}", pods(&target, TARGETS)));
    let config =
        ScraperConfig { unscraped_alarm_delay: Duration::from_millis(600), ..ScraperConfig::new(jobs(&all)) };
    let first = cluster.scraper_with("scraper-0", config, WriterConfig::default()).await;
    let second = cluster.scraper("scraper-1", &job_with("static_configs: []")).await;
    let reports = |count: usize| {
        first.context.metrics().encode().contains(&format!("\nnorn_scraper_unscraped_targets {count}\n"))
    };
    until("unscraped targets", async || {
        let owned = owned_pods(&cluster, &first).await.len();
        owned < TARGETS && reports(TARGETS - owned)
    })
    .await;
    second.scraper.reload(jobs(&all), ScrapeDefaults::default());
    until("the end of the alarm", async || reports(0)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scraper_that_lost_its_membership_goes_on_with_the_series_that_it_knew() {
    let cluster = ScraperCluster::with_lease(1, Duration::from_secs(5));
    let target = HttpTarget::start(TargetPage::text("m 1\n")).await;
    let running =
        cluster.scraper("scraper-0", &job_with(&format!("static_configs: {}", pods(&target, 1)))).await;
    let is_added = |record: &AppendedSample| record.series.starts_with("scrape_series_added{");
    cluster.find(|record| is_added(record) && record.value == 1.0).await;
    cluster.expire(running.node);
    cluster.until_live(running.node).await;
    let joined_ms = TimestampMs::now().0;
    let next =
        cluster.find(|record| is_added(record) && (record.value > 0.0 || record.time_ms > joined_ms)).await;
    assert_eq!(next.value, 0.0, "the series was read anew");
}
