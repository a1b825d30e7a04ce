//! One scraper against real HTTP targets: what arrives at the ingester.

use std::collections::{BTreeMap, HashMap};
use std::io::Write;
use std::time::Duration;

use config::ScrapeDefaults;
use model::MetricType;
use proto::scrape::TargetsRequest;
use scraper::ScraperConfig;
use tokio::net::TcpSocket;
use tonic::Code;
use writer::WriterConfig;

use crate::support::target::{HttpTarget, TargetPage};
use crate::support::{AppendedSample, ScraperCluster, jobs, until};

/// Returns a job's configuration, scraped each second.
fn job(name: &str, target: &HttpTarget, more: &str) -> String {
    format!(
        "scrape_configs: [{{job_name: {name}, scrape_interval: 1s, static_configs: [{{targets: ['{}']}}]{more}}}]",
        target.address
    )
}

/// Collects one whole scrape from a cluster of one shard: everything with the timestamp of the next sample.
async fn one_scrape(cluster: &ScraperCluster) -> BTreeMap<String, f64> {
    let mut samples: BTreeMap<i64, BTreeMap<String, f64>> = BTreeMap::new();
    loop {
        let record = cluster.next().await;
        let at = samples.entry(record.time_ms).or_default();
        at.insert(record.series, record.value);
        // Once the next scrape arrives, the shard has all of the previous one.
        if samples.len() > 1 {
            return samples.into_values().next().expect("not empty");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn samples_labels_reports_and_metadata() {
    let cluster = ScraperCluster::with_shards(1);
    let page = "# HELP a_total Helpful.\n# TYPE a_total counter\na_total{job=\"own\"} 7\nb 1.5\ngo_gone 1\n";
    let target = HttpTarget::start(TargetPage::text(page)).await;
    let more = ", extra_scrape_metrics: true, metric_relabel_configs: [{source_labels: [__name__], regex: 'go_.*', action: drop}]";
    let running = cluster.scraper("scraper-0", &job("node", &target, more)).await;
    let at = format!(r#"instance="{}", job="node""#, target.address);

    let samples = one_scrape(&cluster).await;
    let expected = [
        (format!(r#"a_total{{exported_job="own", {at}}}"#), 7.0),
        (format!("b{{{at}}}"), 1.5),
        (format!("scrape_body_size_bytes{{{at}}}"), page.len() as f64),
        (format!("scrape_sample_limit{{{at}}}"), 0.0),
        (format!("scrape_samples_post_metric_relabeling{{{at}}}"), 2.0),
        (format!("scrape_samples_scraped{{{at}}}"), 3.0),
        (format!("scrape_series_added{{{at}}}"), 2.0),
        (format!("scrape_timeout_seconds{{{at}}}"), 1.0),
        (format!("up{{{at}}}"), 1.0),
    ];
    let duration = format!("scrape_duration_seconds{{{at}}}");
    let mut without_duration = samples.clone();
    assert!(without_duration.remove(&duration).is_some_and(|seconds| seconds > 0.0), "{samples:?}");
    assert_eq!(without_duration, BTreeMap::from(expected));

    let metadata = cluster.next_metadata().await;
    assert_eq!((metadata.family.as_str(), metadata.metric_type), ("a_total", MetricType::Counter));
    assert_eq!(metadata.help, "Helpful.");
    let second = cluster.find(|record| record.series.starts_with("scrape_series_added")).await;
    assert_eq!(second.value, 0.0, "the second scrape adds nothing");

    let targets = cluster.targets(&running).await;
    let active = &targets.active[0];
    assert_eq!(
        (active.health.as_str(), active.last_error.as_str(), active.scraper.as_str()),
        ("up", "", "scraper-0")
    );
    assert_eq!(active.scrape_url, format!("http://{}/metrics", target.address));
    assert_eq!((active.scrape_interval.as_str(), active.labels["job"].as_str()), ("1s", "node"));
    let metrics = running.context.metrics().encode();
    assert!(metrics.contains("prometheus_target_scrape_pool_targets{scrape_job=\"node\"} 1"), "{metrics}");
    assert!(
        metrics.contains("prometheus_target_interval_length_seconds_count{interval=\"1s\"}"),
        "{metrics}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn relabeling_is_shown_step_by_step() {
    let cluster = ScraperCluster::start();
    let target = HttpTarget::start(TargetPage::text("")).await;
    let more = ", relabel_configs: [{target_label: a, replacement: b}, {source_labels: [a], regex: c, action: keep}]";
    let running = cluster.scraper("scraper-0", &job("node", &target, more)).await;
    until("a dropped target", async || !cluster.targets(&running).await.dropped.is_empty()).await;
    let steps = cluster.relabel_steps(&running, "node", [("x", "y")]).await.expect("the job is there");
    let labels = |pairs: &[(&str, &str)]| -> HashMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    };
    assert_eq!((&steps[0].labels, steps[0].keep), (&labels(&[("a", "b"), ("x", "y")]), true));
    assert_eq!((&steps[1].labels, steps[1].keep), (&labels(&[]), false));
    let rule = steps[1].rule.as_ref().expect("told");
    assert_eq!((rule.action.as_str(), rule.regex.as_str(), rule.separator.as_str()), ("keep", "c", ";"));
    assert_eq!(cluster.relabel_steps(&running, "other", []).await.expect_err("no such job"), Code::NotFound);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_request_is_prometheuss_over_one_connection() {
    let cluster = ScraperCluster::start();
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(b"# TYPE g gauge\ng 1\n# EOF\n").expect("memory");
    let mut page = TargetPage::new("application/openmetrics-text; version=1.0.0; charset=utf-8", "");
    page.headers.push(("content-encoding", "gzip".to_owned()));
    page.body = encoder.finish().expect("memory");
    let target = HttpTarget::start(page).await;
    let more = ", metrics_path: /probe, params: {module: ['a b']}, basic_auth: {username: u, password: p}";
    let _running = cluster.scraper("scraper-0", &job("node", &target, more)).await;

    let sample = cluster.find(|record| record.series.starts_with("g{")).await;
    assert_eq!(sample.value, 1.0);
    target.until_requested(3).await;
    assert_eq!(target.connections(), 1, "the connection is kept");
    let (path, headers) = target.last_request();
    assert_eq!(path, "/probe?module=a+b");
    let header = |name: &str| headers[name].to_str().expect("text").to_owned();
    assert!(
        header("accept")
            .starts_with("application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.7,")
    );
    assert_eq!(header("accept-encoding"), "gzip");
    assert_eq!(header("x-prometheus-scrape-timeout-seconds"), "1");
    assert_eq!(header("authorization"), "Basic dTpw");
    assert_eq!(header("host"), target.address);
    assert!(header("user-agent").starts_with("Norn/"));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_vanishes_gets_a_staleness_marker() {
    let cluster = ScraperCluster::start();
    let target = HttpTarget::start(TargetPage::text("stays 1\ngoes 2\ntimed 3 1000\n")).await;
    let _running = cluster.scraper("scraper-0", &job("node", &target, "")).await;
    let timed = cluster.find(|record| record.series.starts_with("timed{")).await;
    assert_eq!(timed.time_ms, 1000, "the target's own timestamp is kept");
    target.say(TargetPage::text("stays 1\n"));
    let marker = cluster.find(AppendedSample::is_stale).await;
    assert!(marker.series.starts_with("goes{"), "{marker:?}");
    // A further scrape marks nothing.
    let seen = target.requests();
    target.until_requested(seen + 2).await;
    let next = cluster.find(|record| record.is_stale() || record.time_ms > marker.time_ms + 1500).await;
    assert!(!next.is_stale(), "{next:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_are_worded_as_prometheus_does_and_end_all_series() {
    let html = "<!DOCTYPE html>\n<html></html>\n";
    let cases = [
        (
            TargetPage::new("text/html", html),
            "",
            "received unsupported Content-Type \"text/html\" and no fallback_scrape_protocol specified for target",
        ),
        (
            TargetPage::text(html),
            "",
            "expected a valid start token, got \"<\" (\"INVALID\") while parsing: \"<\" (line 1)",
        ),
        (TargetPage { status: 404, ..TargetPage::text("") }, "", "server returned HTTP status 404 Not Found"),
        (TargetPage { status: 0, ..TargetPage::text("") }, "", "Get \"URL\": context deadline exceeded"),
        (TargetPage::text("m{a=\"12345\"} 1\n"), ", body_size_limit: 10B", "body size limit exceeded"),
        (TargetPage::text("m 1\nn 1\n"), ", sample_limit: 1", "sample limit exceeded"),
        (
            TargetPage::text("m{a=\"b\"} 1\n"),
            ", label_limit: 3",
            "label_limit exceeded (metric: m, number of labels: 4, limit: 3)",
        ),
        (TargetPage::text("m{a=\"1\",a=\"2\"} 1\n"), "", "label name \"a\" is not unique: invalid sample"),
        (
            TargetPage {
                headers: vec![("location", "ftp://x/".to_owned())],
                ..TargetPage { status: 302, ..TargetPage::text("") }
            },
            "",
            "Get \"URL\": URL scheme must be 'http' or 'https'",
        ),
    ];
    let checks = cases.map(|(bad, more, expected)| check_failure(bad, more, expected));
    futures::future::join_all(checks).await;
}

/// Makes a healthy target return a bad response; `URL` in the expected error stands for its address.
async fn check_failure(bad: TargetPage, more: &str, expected: &str) {
    let cluster = ScraperCluster::start();
    let target = HttpTarget::start(TargetPage::text("m 1\n")).await;
    let running = cluster.scraper("scraper-0", &job("node", &target, more)).await;
    cluster.find(|record| record.series.starts_with("m{")).await;
    target.say(bad);
    // The two may be on different shards and arrive in either order.
    let is_down = |record: &AppendedSample| record.series.starts_with("up{") && record.value == 0.0;
    let mut failed: [Option<AppendedSample>; 2] = [None, None];
    while failed.iter().any(Option::is_none) {
        let record = cluster.find(|record| record.is_stale() || is_down(record)).await;
        failed[usize::from(is_down(&record))].get_or_insert(record);
    }
    let [Some(marker), Some(up)] = failed else { panic!("both are there") };
    assert!(marker.series.starts_with("m{"), "{expected}: {marker:?}");
    assert_eq!(up.time_ms, marker.time_ms, "{expected}");
    let targets = cluster.targets(&running).await;
    let active = &targets.active[0];
    let expected = expected.replace("\"URL\"", &format!("{:?}", active.scrape_url));
    assert_eq!((active.health.as_str(), active.last_error.as_str()), ("down", expected.as_str()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_that_is_not_there_is_down() {
    let cluster = ScraperCluster::start();
    // Bound and not listening: connections are refused, and no other test gets the port.
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    let address = socket.local_addr().expect("bound");
    let config = format!(
        "scrape_configs: [{{job_name: node, scrape_interval: 1s, static_configs: [{{targets: ['{address}']}}]}}]"
    );
    let running = cluster.scraper("scraper-0", &config).await;
    let up = cluster.find(|record| record.series.starts_with("up{")).await;
    assert_eq!(up.value, 0.0);
    let targets = cluster.targets(&running).await;
    assert_eq!(
        targets.active[0].last_error,
        format!("Get \"http://{address}/metrics\": dial tcp {address}: connect: connection refused")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_target_ends_all_its_series() {
    let cluster = ScraperCluster::start();
    let target = HttpTarget::start(TargetPage::text("m 1\n")).await;
    let running = cluster.scraper("scraper-0", &job("node", &target, "")).await;
    cluster.find(|record| record.series.starts_with("m{")).await;
    running.scraper.reload(jobs(""), ScrapeDefaults::default());
    let mut ended = Vec::new();
    while ended.len() < 6 {
        ended.push(cluster.find(AppendedSample::is_stale).await.series);
    }
    ended.sort();
    let names: Vec<&str> = ended.iter().filter_map(|series| series.split('{').next()).collect();
    let expected = [
        "m",
        "scrape_duration_seconds",
        "scrape_samples_post_metric_relabeling",
        "scrape_samples_scraped",
        "scrape_series_added",
        "up",
    ];
    assert_eq!(names, expected);
    assert_eq!(cluster.targets(&running).await.active.len(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_markers_of_a_removed_target_have_the_time_of_its_next_scrape() {
    let cluster = ScraperCluster::with_shards(1);
    let target = HttpTarget::start(TargetPage::text("m 1\n")).await;
    let running = cluster.scraper("scraper-0", "").await;
    let mut phases_ms = Vec::new();
    for _ in 0..2 {
        running.scraper.reload(jobs(&job("node", &target, "")), ScrapeDefaults::default());
        cluster.find(|record| record.series.starts_with("up{") && !record.is_stale()).await;
        let removed_ms = model::TimestampMs::now().0;
        running.scraper.reload(jobs(""), ScrapeDefaults::default());
        let marker = cluster.find(|record| record.series.starts_with("up{") && record.is_stale()).await;
        assert!(marker.time_ms > removed_ms, "{marker:?}");
        phases_ms.push(marker.time_ms % 1000);
    }
    assert_eq!(phases_ms[0], phases_ms[1], "both are planned times of the target");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_that_is_scraped_differently_ends_only_the_series_that_change() {
    let cluster = ScraperCluster::with_shards(1);
    let target = HttpTarget::start(TargetPage::text("m 1\n")).await;
    let running = cluster.scraper("scraper-0", &job("node", &target, "")).await;
    cluster.find(|record| record.series.starts_with("m{")).await;
    let keep = ", metric_relabel_configs: [{target_label: added, replacement: x}]";
    running.scraper.reload(jobs(&job("node", &target, keep)), ScrapeDefaults::default());
    let is_meant = |record: &AppendedSample| record.is_stale() || record.series.starts_with("m{added=");
    let new = cluster.find(is_meant).await;
    let old = cluster.find(is_meant).await;
    assert!(!new.is_stale() && old.is_stale() && old.series.starts_with("m{instance="), "{new:?} {old:?}");
    assert_eq!(new.time_ms, old.time_ms, "no sum has both, or neither");
}

#[tokio::test(flavor = "multi_thread")]
async fn scrapes_during_an_election_arrive_afterwards_in_order() {
    let cluster = ScraperCluster::start();
    let target = HttpTarget::start(TargetPage::text("m 1\n")).await;
    let _running = cluster.scraper("scraper-0", &job("node", &target, "")).await;
    let first = cluster.find(|record| record.series.starts_with("m{")).await;
    cluster.set_appends_fail(true);
    let requested = target.requests();
    target.until_requested(requested + 3).await;
    cluster.set_appends_fail(false);
    let mut times = vec![first.time_ms];
    while times.len() < 5 {
        times.push(cluster.find(|record| record.series.starts_with("m{")).await.time_ms);
    }
    assert!(times.is_sorted_by(|a, b| a < b), "{times:?}");
    // Scrapes are planned a second apart; a hole of two intervals would be a scrape that was lost.
    assert!(times[1] - times[0] < 2000, "nothing is missing: {times:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn redirects_to_other_hosts_are_followed_without_the_credentials() {
    for (host, credentials) in [("localhost", None), ("127.0.0.1", Some("Bearer secret"))] {
        follow_redirect(host, credentials).await;
    }
}

/// Redirects a scrape to another port of a host, and checks which credentials arrive there.
async fn follow_redirect(host: &str, credentials: Option<&str>) {
    let cluster = ScraperCluster::start();
    let there = HttpTarget::start(TargetPage::text("m 1\n")).await;
    let (_, port) = there.address.rsplit_once(':').expect("an address has a port");
    let location = format!("{host}:{port}");
    let mut page = TargetPage { status: 302, ..TargetPage::text("") };
    page.headers.push(("location", format!("http://{location}/there?x=1")));
    let here = HttpTarget::start(page).await;
    let more = ", authorization: {credentials: secret}";
    let _running = cluster.scraper("scraper-0", &job("node", &here, more)).await;
    let sample = cluster.find(|record| record.series.starts_with("m{")).await;
    assert!(sample.series.contains(&here.address), "the labels are those of the target: {sample:?}");
    assert_eq!(here.last_request().1["authorization"], "Bearer secret");
    let (path, headers) = there.last_request();
    let arrived = headers.get("authorization").map(|value| value.to_str().expect("text"));
    assert_eq!((path.as_str(), arrived), ("/there?x=1", credentials), "redirected to {host}");
    assert_eq!(headers["host"], location);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_wait_is_dropped_and_counted() {
    let cluster = ScraperCluster::start();
    let target = HttpTarget::start(TargetPage::text("# TYPE m gauge\nm 1\n")).await;
    // Each of the two shards may have one sample that waits, or one scrape: no second scrape fits.
    let limits =
        ScraperConfig { waiting_samples_max: 2, ..ScraperConfig::new(jobs(&job("node", &target, ""))) };
    cluster.set_appends_fail(true);
    let running = cluster.scraper_with("scraper-0", limits, WriterConfig::default()).await;
    // A scrape is queued or dropped before the next one is asked for: by the fourth request, two were dropped.
    target.until_requested(4).await;
    cluster.set_appends_fail(false);
    let first = cluster.find(|record| record.series.starts_with("m{")).await;
    let later = cluster.find(|record| record.series.starts_with("m{")).await;
    assert!(later.time_ms >= first.time_ms + 2000, "a scrape between was dropped: {first:?} {later:?}");
    let metrics = running.context.metrics().encode();
    assert!(metrics.contains("norn_scraper_samples_dropped_total{reason=\"buffer_full\"} "), "{metrics}");
    assert_eq!(cluster.next_metadata().await.family, "m");
    assert_eq!(cluster.next_metadata().await.family, "m", "after a loss metadata is sent again");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_without_a_leader_delays_only_its_own_samples() {
    let cluster = ScraperCluster::start();
    let series: String = (0..20).map(|n| format!("m{n} 1\n")).collect();
    let target = HttpTarget::start(TargetPage::text(&series)).await;
    cluster.fail_shard(1);
    let _running = cluster.scraper("scraper-0", &job("node", &target, "")).await;
    let first = cluster.find(|record| record.series.starts_with("m")).await;
    assert_eq!(first.shard, 2);
    let second = cluster.find(|record| record.series == first.series).await;
    let third = cluster.find(|record| record.series == first.series).await;
    cluster.set_appends_fail(false);
    let delayed = cluster.find(|record| record.shard == 1 && record.series.starts_with("m")).await;
    assert_eq!(delayed.time_ms, first.time_ms);
    for later in [second, third] {
        let sample = cluster.find(|record| record.series == delayed.series).await;
        assert_eq!(sample.time_ms, later.time_ms, "nothing is missing, and all is in order");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scraper_without_rights_does_not_append_without_pause() {
    let cluster = ScraperCluster::start();
    let target = HttpTarget::start(TargetPage::text("m 1\n")).await;
    cluster.set_deposed(true);
    let _running = cluster.scraper("scraper-0", &job("node", &target, "")).await;
    target.until_requested(3).await;
    // The target is asked each second, and there are two shards.
    let refused = cluster.refused_appends();
    assert!((1..10 * target.requests()).contains(&refused), "{refused} appends");
    cluster.set_deposed(false);
    cluster.find(|record| record.series.starts_with("m{")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_waits_too_long_is_dropped_and_counted() {
    let cluster = ScraperCluster::start();
    let target = HttpTarget::start(TargetPage::text("m 1\n")).await;
    let retry_for = Duration::from_millis(500);
    let limits = ScraperConfig { retry_for, ..ScraperConfig::new(jobs(&job("node", &target, ""))) };
    cluster.set_appends_fail(true);
    let running = cluster.scraper_with("scraper-0", limits, WriterConfig::default()).await;
    target.until_requested(3).await;
    cluster.set_appends_fail(false);
    cluster.find(|record| record.series.starts_with("m{")).await;
    let metrics = running.context.metrics().encode();
    assert!(metrics.contains("norn_scraper_samples_dropped_total{reason=\"too_old\"} "), "{metrics}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_is_told_the_whole_address() {
    let cluster = ScraperCluster::start();
    let proxy = HttpTarget::start(TargetPage::text("far 1\n")).await;
    let config = format!(
        "scrape_configs: [{{job_name: far, scrape_interval: 1s, proxy_url: 'http://{}', \
         static_configs: [{{targets: ['far.test:9100']}}]}}]",
        proxy.address
    );
    let _running = cluster.scraper("scraper-0", &config).await;
    cluster.find(|record| record.series.starts_with("far{")).await;
    assert_eq!(proxy.last_request().0, "http://far.test:9100/metrics");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_with_too_many_new_targets_waits_alone_until_there_is_memory() {
    let cluster = ScraperCluster::start();
    let target = HttpTarget::start(TargetPage::text("")).await;
    let groups: Vec<String> =
        (0..10).map(|pod| format!("{{targets: ['{}'], labels: {{pod: p{pod}}}}}", target.address)).collect();
    let large = format!("{{job_name: large, static_configs: [{}]}}", groups.join(", "));
    let small = format!("{{job_name: small, static_configs: [{}]}}", groups[0]);
    let jobs = jobs(&format!("global: {{scrape_interval: 1s}}\nscrape_configs: [{large}, {small}]"));
    let account = storage::MemoryAccount::new(1_000_000, || 0);
    let other_work = account.reserve_with_priority(600_000);
    let config =
        ScraperConfig { memory: storage::MemoryPool::within(u64::MAX, &account), ..ScraperConfig::new(jobs) };
    let running = cluster.scraper_with("scraper-0", config, WriterConfig::default()).await;
    cluster.find(|record| record.series.contains(r#"job="small""#)).await;
    until("the targets", async || cluster.targets(&running).await.active.len() == 11).await;
    for target in cluster.targets(&running).await.active {
        assert_eq!(target.last_error.contains("no memory"), target.scrape_pool == "large", "{target:?}");
    }

    drop(other_work);
    cluster.find(|record| record.series.contains(r#"job="large""#)).await;
    until("the first scrapes", async || account.usage().reserved_bytes == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scraper_counts_all_dropped_targets_and_says_why_a_discovery_fails() {
    let cluster = ScraperCluster::start();
    let address = &HttpTarget::start(TargetPage::text("no list of targets")).await.address;
    let jobs = jobs(&format!(
        "scrape_configs: [{{job_name: a, http_sd_configs: [{{url: 'http://{address}/'}}]}}, {{job_name: b, keep_dropped_targets: 2, \
         static_configs: [{{targets: [a, b, c, d, e]}}], relabel_configs: [{{action: drop}}]}}]"
    ));
    let running = cluster.scraper_with("scraper-0", ScraperConfig::new(jobs), WriterConfig::default()).await;
    until("both jobs", async || {
        let list = cluster.targets(&running).await;
        !list.pool_errors.is_empty() && !list.dropped.is_empty()
    })
    .await;
    let list = cluster.targets(&running).await;
    assert_eq!((list.dropped.len(), list.unlisted_dropped["b"]), (2, 3));
    assert_eq!(Vec::from_iter(list.pool_errors.keys()), ["a"]);
    assert!(list.pool_errors["a"].starts_with("discovery fails: "), "{:?}", list.pool_errors);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scraper_lists_the_targets_that_are_asked_for_and_counts_the_other_dropped_ones() {
    let cluster = ScraperCluster::start();
    let address = &HttpTarget::start(TargetPage::text("")).await.address;
    let groups =
        [0, 1, 2, 3].map(|pod| format!("{{targets: ['{address}'], labels: {{pod: p{pod}}}}}")).join(", ");
    let keys = format!(
        "static_configs: [{groups}], relabel_configs: [{{source_labels: [pod], regex: p0, action: keep}}]"
    );
    let jobs = jobs(&format!("scrape_configs: [{{job_name: a, {keys}}}, {{job_name: b, {keys}}}]"));
    let config = ScraperConfig { listed_bytes_max: 1, ..ScraperConfig::new(jobs) };
    let running = cluster.scraper_with("scraper-0", config, WriterConfig::default()).await;
    until("the targets", async || cluster.targets(&running).await.active.len() == 2).await;

    let in_pool = TargetsRequest { scrape_pool: "b".to_owned(), ..TargetsRequest::default() };
    let request =
        TargetsRequest { dropped_limit: Some(0), without_discovered_labels: true, ..in_pool.clone() };
    let list = cluster.list_targets(&running, request).await;
    let active: Vec<_> =
        list.active.iter().map(|one| (one.scrape_pool.as_str(), one.discovered_labels.len())).collect();
    assert_eq!((active, list.dropped.len(), list.is_cut), (vec![("b", 0)], 0, false));
    assert_eq!(Vec::from_iter(list.unlisted_dropped), [("b".to_owned(), 3)]);

    let request = TargetsRequest { without_active: true, reads_packed_labels: true, ..in_pool };
    let list = cluster.list_targets(&running, request).await;
    assert_eq!((list.active.len(), list.dropped.len(), list.is_cut), (0, 3, false));
    let labels = model::LabelSet::from_bytes(&list.dropped[0].packed_labels).expect("valid labels");
    assert_eq!(labels.get("job"), "b");

    let list = cluster.targets(&running).await;
    assert_eq!((list.dropped.len(), list.unlisted_dropped.values().sum::<u64>(), list.is_cut), (1, 5, true));
}
