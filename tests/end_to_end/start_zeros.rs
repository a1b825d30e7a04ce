//! `--enable-feature=created-timestamp-zero-ingestion`: the zeros that scraped and pushed counters get at their starts.

use std::collections::BTreeMap;
use std::fs;

use serde_json::json;

use crate::differential::prometheus_with;
use crate::harness::{ApiClient, NornProcess, ScrapeTarget, free_ports, now_ms, until};

const FEATURE: &str = "created-timestamp-zero-ingestion";

/// Starts a target whose metrics began ten minutes ago, except one of two hours. Returns it with a configuration that scrapes it.
async fn start_target() -> (ScrapeTarget, String) {
    let start = now_ms() / 1000 - 600;
    let long_ago = start - 7200;
    let page = format!(
        "# TYPE t_failures counter\nt_failures_total 1\nt_failures_created {start}\n\
         # TYPE t_old counter\nt_old_total 5\nt_old_created {long_ago}\n\
         # TYPE t_wait histogram\nt_wait_bucket{{le=\"+Inf\"}} 2\nt_wait_count 2\nt_wait_sum 3\nt_wait_created {start}\n\
         # TYPE t_size summary\nt_size{{quantile=\"0.5\"}} 4\nt_size_count 1\nt_size_sum 4\nt_size_created {start}\n\
         # TYPE t_pod_created gauge\nt_pod_created {start}\n# EOF\n"
    );
    let target = ScrapeTarget::start_open_metrics(&page).await;
    let config = format!(
        "global: {{scrape_interval: 1s}}\nscrape_configs: [{{job_name: j, static_configs: [{{targets: ['{}']}}]}}]\n",
        target.address
    );
    (target, config)
}

/// Waits for three scrapes from now on, and returns how many zeros each metric of the test has.
async fn count_zeros(api: &ApiClient) -> BTreeMap<String, usize> {
    let scrapes = async || {
        api.instant("count_over_time(up[1h])", None).await.map(|found| found.first().map_or(0.0, |up| up.1))
    };
    let before = until("an answer", async || scrapes().await).await;
    until("three scrapes", async || match scrapes().await? {
        count if count >= before + 3.0 => Ok(()),
        count => Err(format!("{count} scrapes")),
    })
    .await;
    let found =
        api.data("/api/v1/query", &[("query", "{__name__=~\"t_.*\"}[3h]")]).await.expect("it answers");
    let mut zeros = BTreeMap::new();
    for series in found["result"].as_array().expect("a matrix") {
        let name = series["metric"]["__name__"].as_str().expect("a name");
        let values = series["values"].as_array().expect("floats");
        zeros.insert(name.to_owned(), values.iter().filter(|sample| sample[1] == "0").count());
    }
    zeros
}

fn expected_zeros() -> BTreeMap<String, usize> {
    let with = [
        "t_failures_total",
        "t_wait_bucket",
        "t_wait_count",
        "t_wait_sum",
        "t_size",
        "t_size_count",
        "t_size_sum",
    ];
    let without = ["t_old_total", "t_pod_created"].map(|name| (name.to_owned(), 0));
    with.into_iter().map(|name| (name.to_owned(), 1)).chain(without).collect()
}

#[tokio::test]
async fn a_counter_gets_one_zero_also_after_a_kill() {
    let dir = tempfile::tempdir().expect("a directory");
    let (_target, config) = start_target().await;
    fs::write(dir.path().join("norn.yml"), config).expect("a file");
    let port = free_ports(1);
    let feature = format!("--enable-feature={FEATURE}");
    let flags = ["--config.file=norn.yml", feature.as_str()];
    let mut norn = NornProcess::standalone(dir.path(), port, &flags).await;
    assert_eq!(count_zeros(&norn.api()).await, expected_zeros());
    norn.kill();

    let norn = NornProcess::standalone(dir.path(), port, &flags).await;
    let api = norn.api();
    let [start_ns, time_ns] = [now_ms() - 60_000, now_ms() - 1000].map(|ms| (ms * 1_000_000).to_string());
    let points = json!([{"asDouble": 1.0, "startTimeUnixNano": start_ns, "timeUnixNano": time_ns}]);
    let metrics = json!([
        {"name": "t_pushed", "sum": {"dataPoints": points, "isMonotonic": true, "aggregationTemporality": 2}},
        {"name": "t_gauge", "gauge": {"dataPoints": points}},
    ]);
    let export = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]});
    assert_eq!(api.post_json("/api/v1/otlp/v1/metrics", &export).await.expect("it answers").0, 200);
    let mut expected = expected_zeros();
    expected.extend([("t_pushed_total".to_owned(), 1), ("t_gauge".to_owned(), 0)]);
    assert_eq!(count_zeros(&api).await, expected);
    assert!(!norn.log_text().contains("samples not stored"), "{}", norn.log_text());
}

#[tokio::test]
async fn without_the_flag_created_lines_are_series() {
    let dir = tempfile::tempdir().expect("a directory");
    let (_target, config) = start_target().await;
    fs::write(dir.path().join("norn.yml"), config).expect("a file");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &["--config.file=norn.yml"]).await;
    let zeros = count_zeros(&norn.api()).await;
    assert!(zeros.contains_key("t_failures_created") && zeros.values().all(|count| *count == 0), "{zeros:?}");
}

#[tokio::test]
#[ignore = "needs Prometheus 3"]
async fn prometheus_adds_the_same_zeros() {
    let dir = tempfile::tempdir().expect("a directory");
    let (_target, config) = start_target().await;
    let (_prometheus, address) = prometheus_with(&config, &format!(",{FEATURE}"), dir.path()).await;
    assert_eq!(count_zeros(&ApiClient::new(&address)).await, expected_zeros());
}
