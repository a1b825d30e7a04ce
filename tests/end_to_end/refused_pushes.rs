//! Pushed samples that are not stored: each is counted by its reason and logged, and of HA pairs only duplicates are dropped.

use serde_json::{Value, json};

use crate::harness::{
    LocalCluster, NornProcess, RemoteWriter, ScrapeTarget, free_ports, now_ms, series, until,
};

const OTLP: &str = "/api/v1/otlp/v1/metrics";

/// Returns the lines of `/metrics` that count pushed samples and are not zero, sorted.
async fn counted(norn: &NornProcess) -> Vec<String> {
    let (_, text) = norn.api().get("/metrics").await.expect("an answer");
    let lines = text.lines().filter_map(|line| line.strip_prefix("norn_push_samples_"));
    let mut lines: Vec<String> = lines.filter(|line| !line.ends_with(" 0")).map(str::to_owned).collect();
    lines.sort();
    lines
}

/// Returns an OTLP request with one point of the counter `orders` of the service `shop`.
fn orders(temporality: u8, labels: &[(&str, &str)], value: f64) -> Value {
    let attribute = |(key, value): &(&str, &str)| json!({"key": key, "value": {"stringValue": value}});
    let attributes: Vec<Value> = labels.iter().map(attribute).collect();
    let time = format!("{}000000", now_ms());
    let point = json!({"timeUnixNano": time, "asDouble": value, "attributes": attributes});
    let sum = json!({"aggregationTemporality": temporality, "isMonotonic": true, "dataPoints": [point]});
    json!({"resourceMetrics": [{
        "resource": {"attributes": [attribute(&("service.name", "shop"))]},
        "scopeMetrics": [{"metrics": [{"name": "orders", "sum": sum}]}],
    }]})
}

#[tokio::test]
async fn refused_samples_are_counted_by_reason_and_logged_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &[]).await;
    let writer = RemoteWriter::new(&norn.address);
    let at_ms = now_ms();
    writer.write(&[series("level", &[], vec![(at_ms, 1.0)])]).await.expect("it is stored");
    for _ in 0..2 {
        let (status, text) = norn.api().post_json(OTLP, &orders(1, &[], -5.0)).await.expect("an answer");
        assert!(status == 200 && text.contains(r#""rejectedDataPoints":"1""#), "{status} {text}");
    }
    let refused = [
        series("level", &[], vec![(at_ms, 2.0), (at_ms + 86_400_000, 3.0)]),
        series("", &[("job", "nameless")], vec![(at_ms, 1.0), (at_ms + 1, 1.0), (at_ms + 2, 1.0)]),
    ];
    assert!(writer.write(&refused).await.is_err_and(|response| response.starts_with("400 ")));
    assert_eq!(writer.post(b"no snappy".to_vec()).await.expect("an answer").0, 400);
    assert_eq!(norn.api().post_json("/api/v1/push", &json!({})).await.expect("an answer").0, 415);
    assert_eq!(norn.api().post("/metrics/job/a", &[("no", "metric")]).await.expect("an answer").0, 400);
    let mut found = counted(&norn).await;
    // The group of the refused push is sampled at a time of its own.
    found.retain(|line| !line.starts_with(r#"total{protocol="pushgateway"}"#));
    let expected = [
        r#"refused_total{protocol="otlp",reason="invalid"} 2"#,
        r#"refused_total{protocol="pushgateway",reason="bad_request"} 1"#,
        r#"refused_total{protocol="remote_write_1",reason="bad_request"} 2"#,
        r#"refused_total{protocol="remote_write_1",reason="conflicting"} 1"#,
        r#"refused_total{protocol="remote_write_1",reason="invalid"} 3"#,
        r#"refused_total{protocol="remote_write_1",reason="too_new"} 1"#,
        r#"total{protocol="remote_write_1"} 1"#,
    ];
    assert_eq!(found, expected);
    let log = until("the warning about the invalid series", async || {
        let log = norn.log_text();
        if log.contains("nameless") { Ok(log) } else { Err(log) }
    })
    .await;
    let deltas: Vec<&str> = log.lines().filter(|line| line.contains("the delta -5")).collect();
    let [line] = deltas[..] else { panic!("{log}") };
    assert!(["WARN", "otlp", "invalid", "orders_total"].iter().all(|word| line.contains(word)), "{line}");
}

#[tokio::test]
async fn scraped_samples_that_are_not_stored_are_logged_once_with_an_example() {
    let dir = tempfile::tempdir().expect("a directory");
    let target = ScrapeTarget::start("twice 1\ntwice 2\nearly 1 99999999999999\n").await;
    let job = format!(
        "{{job_name: a, scrape_interval: 200ms, static_configs: [{{targets: ['{}']}}]}}",
        target.address
    );
    std::fs::write(dir.path().join("norn.yml"), format!("scrape_configs: [{job}]\n")).expect("a file");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &["--config.file=norn.yml"]).await;
    let log = until("several scrapes", async || {
        let stored = norn.api().instant("count_over_time(twice[10m]) > 3", None).await?;
        if stored.is_empty() { Err("too few".to_owned()) } else { Ok(norn.log_text()) }
    })
    .await;
    for (reason, example) in [("repeated", target.address.as_str()), ("too_new", "early")] {
        let lines: Vec<&str> =
            log.lines().filter(|line| line.contains("samples not stored") && line.contains(reason)).collect();
        assert!(
            matches!(lines[..], [line] if line.contains("WARN") && line.contains(example)),
            "{reason}: {log}"
        );
    }
}

#[tokio::test]
async fn a_querier_counts_and_logs_a_push_that_it_does_not_forward() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = LocalCluster::start(dir.path(), &[]).await;
    let response = cluster.remote("querier").post(vec![0; (32 << 20) + 1]).await;
    assert_eq!(response.expect("an answer").0, 400);
    let (_, metrics) = cluster.api().get("/metrics").await.expect("an answer");
    assert!(metrics.contains("\nnorn_querier_pushes_refused_total 1\n"), "{metrics}");
    until("the warning", async || {
        let log = cluster.log_text("querier");
        if log.contains("/api/v1/write: length limit exceeded") { Ok(()) } else { Err(log) }
    })
    .await;
}

#[tokio::test]
async fn each_series_is_judged_by_its_own_ha_pair() {
    let dir = tempfile::tempdir().expect("a directory");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &[]).await;
    let writer = RemoteWriter::new(&norn.address);
    let at_ms = now_ms();
    let up = |prometheus: &str, replica: &str, instance: &str| {
        let labels =
            [("__replica__", replica), ("cluster", "eu"), ("instance", instance), ("prometheus", prometheus)];
        series("up", &labels, vec![(at_ms, 1.0)])
    };
    writer.write(&[up("m/k8s", "prometheus-k8s-0", "first")]).await.expect("it is stored");
    // As a relay sends them.
    let mixed = [
        up("m/k8s", "prometheus-k8s-1", "standby"),
        up("m/k8s", "prometheus-k8s-shard-1-1", "second-shard"),
        up("", "", "no-pair"),
        up("m/k8s", "prometheus-k8s-shard-1-0", "standby-of-shard"),
        up("apps/apps", "prometheus-apps-0", "second-resource"),
        up("m/k8s", "prometheus-k8s-0", "first-again"),
    ];
    writer.write(&mixed).await.expect("nothing is lost");
    let found = norn.api().raw("up[1m]", at_ms + 1000).await.expect("an answer");
    let mut instances: Vec<&str> = found.iter().map(|(labels, _)| labels["instance"].as_str()).collect();
    instances.sort_unstable();
    // A standby's series is stored too if no other replica sends it.
    let expected =
        ["first", "first-again", "no-pair", "second-resource", "second-shard", "standby", "standby-of-shard"];
    assert_eq!(instances, expected);

    for (replica, value) in [("a", 1.0), ("b", 2.0)] {
        let body = orders(2, &[("cluster", "us"), ("__replica__", replica)], value);
        assert_eq!(norn.api().post_json(OTLP, &body).await, Ok((200, "{}".to_owned())));
    }
    let found = norn.api().raw("orders_total[1m]", now_ms() + 1000).await.expect("an answer");
    let [(labels, samples)] = &*found else { panic!("{found:?}") };
    assert_eq!(labels.keys().collect::<Vec<_>>(), ["__name__", "cluster", "job"]);
    assert_eq!(samples.iter().map(|(_, value)| *value).collect::<Vec<_>>(), [1.0]);
    let expected = [
        r#"refused_total{protocol="otlp",reason="ha_standby"} 1"#,
        r#"refused_total{protocol="remote_write_1",reason="ha_standby"} 2"#,
        r#"total{protocol="otlp"} 1"#,
        r#"total{protocol="remote_write_1"} 5"#,
    ];
    assert_eq!(counted(&norn).await, expected);
}
