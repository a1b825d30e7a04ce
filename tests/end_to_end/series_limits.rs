//! Limits of series by the value of a label: who is refused, who is told, and who does not notice.

use std::fs;
use std::path::Path;

use prost::Message as _;
use proto::prometheus::Sample;
use serde_json::{Value, json};

use crate::harness::{
    NornProcess, RemoteWriter, ScrapeTarget, WebhookInbox, WrittenSeries, free_ports, now_ms, series, until,
};

/// Metrics that are there only while a value is above half of its limit, or was refused.
pub(crate) const LIMIT_METRICS: [&str; 3] =
    ["norn_limit_series", "norn_limit_series_max", "norn_limit_refused_samples_total"];

/// The reason that the team `shop` gets at its limit.
const SHOP_IS_FULL: &str = "team=\"shop\" has 40 series, its limit";

/// Writes a configuration that gives each team this many series, and scrapes targets of one of them.
fn configure(dir: &Path, series: u64, targets: &[&str]) {
    let text = format!(
        "global: {{scrape_interval: 1s}}\nnorn:\n  limits: {{label: team, series: {series}, overrides: {{free: 0}}}}\n\
         scrape_configs:\n  - job_name: app\n    static_configs: [{{targets: {targets:?}, labels: {{team: pay}}}}]\n"
    );
    fs::write(dir.join("norn.yml"), text).expect("a file");
}

fn team_series(team: &str, count: std::ops::Range<u64>) -> Vec<WrittenSeries> {
    let one =
        |at: u64| series("requests", &[("path", &at.to_string()), ("team", team)], vec![(now_ms(), 1.0)]);
    count.map(one).collect()
}

async fn metrics(norn: &NornProcess) -> String {
    norn.api().get("/metrics").await.expect("it answers").1
}

/// Returns what is told of one value.
async fn limit_of(norn: &NornProcess, team: &str) -> Result<Value, String> {
    let limits = norn.api().data("/api/v1/status/limits", &[]).await?;
    let mut values = limits["values"].as_array().into_iter().flatten();
    values.find(|value| value["value"] == team).cloned().ok_or_else(|| limits.to_string())
}

/// Returns a request of remote write 2.0 with one sample of `second{team="shop"}` and one of `second{team="free"}`.
fn second_message() -> Vec<u8> {
    let mut message = Vec::new();
    for symbol in ["", "__name__", "second", "team", "shop", "free"] {
        message.extend([0x22, symbol.len() as u8]);
        message.extend(symbol.as_bytes());
    }
    // Samples have the same encoding in both versions.
    let sample = Sample { timestamp: now_ms(), value: 1.0 }.encode_to_vec();
    let length = sample.len() as u8;
    for team in [4, 5] {
        message.extend([0x2a, 8 + length, 0x0a, 4, 1, 2, 3, team, 0x12, length]);
        message.extend(&sample);
    }
    snap::raw::Encoder::new().compress_vec(&message).expect("the message is small")
}

/// Sends a new series of `shop`, which is at its limit, and one of `free`, by remote write 2.0 and by OTLP.
async fn check_other_protocols(norn: &NornProcess) {
    let request = reqwest::Client::new()
        .post(format!("http://{}/api/v1/write", norn.address))
        .header("Content-Encoding", "snappy")
        .header("Content-Type", "application/x-protobuf;proto=io.prometheus.write.v2.Request");
    let response = request.body(second_message()).send().await.expect("it answers");
    assert_eq!(response.status().as_u16(), 400);
    assert_eq!(response.headers()["x-prometheus-remote-write-samples-written"], "1");
    let text = response.text().await.expect("a body");
    assert!(text.contains(SHOP_IS_FULL), "{text}");

    let time_ns = (now_ms() * 1_000_000).to_string();
    let points = ["shop", "free"].map(|team| {
        let attributes = json!([{"key": "team", "value": {"stringValue": team}}]);
        json!({"asDouble": 1.0, "timeUnixNano": time_ns, "attributes": attributes})
    });
    let metric = json!({"name": "exported", "gauge": {"dataPoints": points}});
    let export = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]});
    let api = norn.api();
    let (status, text) = api.post_json("/api/v1/otlp/v1/metrics", &export).await.expect("it answers");
    assert_eq!(status, 200, "{text}");
    let response: Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!(response["partialSuccess"]["rejectedDataPoints"], "1", "{text}");
    let reason = response["partialSuccess"]["errorMessage"].as_str().unwrap_or_default();
    assert!(reason.contains(SHOP_IS_FULL), "{text}");

    for metric in ["second", "exported"] {
        let found = api.instant(metric, None).await.expect("it answers");
        let teams: Vec<&str> = found.iter().map(|(labels, _)| labels["team"].as_str()).collect();
        assert_eq!(teams, ["free"], "{metric}");
    }
}

/// Adds two rules whose results are new series of `shop`, which is at its limit.
async fn check_rules(norn: &NornProcess, dir: &Path) {
    let inbox = WebhookInbox::start().await;
    let rules = "[{record: recorded, expr: vector(1)}, {alert: Sent, expr: vector(1)}]";
    let file = format!("groups: [{{name: g, interval: 1s, labels: {{team: shop}}, rules: {rules}}}]");
    fs::write(dir.join("rules.yml"), file).expect("a file");
    let config = format!(
        "{}rule_files: [rules.yml]\nalerting: {{alertmanagers: [{{static_configs: [{{targets: ['{}']}}]}}]}}\n",
        fs::read_to_string(dir.join("norn.yml")).expect("a file"),
        inbox.address
    );
    fs::write(dir.join("norn.yml"), config).expect("a file");
    norn.signal("HUP");
    until("the reason at both rules", async || {
        let groups = norn.api().data("/api/v1/rules", &[]).await?;
        let is_reported = |index: usize| {
            let rule = &groups["groups"][0]["rules"][index];
            let reason = rule["lastError"].as_str().unwrap_or_default();
            rule["health"] == "err" && reason.contains(&format!("series were not stored: {SHOP_IS_FULL}"))
        };
        if is_reported(0) && is_reported(1) { Ok(()) } else { Err(groups.to_string()) }
    })
    .await;
    assert_eq!(inbox.nth(1).await.body[0]["labels"]["alertname"], "Sent");
}

/// Pushes a batch job's metrics for `shop`, which is at its limit, and for `search`, which has room.
async fn check_batch_jobs(norn: &NornProcess) {
    let push = async |team: &str| {
        let url = format!("http://{}/metrics/job/backup/team/{team}", norn.address);
        let response = reqwest::Client::new().put(url).body("batch 1\n").send().await.expect("it answers");
        (response.status().as_u16(), response.text().await.expect("a body"))
    };
    // A push is accepted unchecked if the shard is slow; the deletion makes its series new again.
    let api = norn.api();
    let refusal = until("a refused push", async || {
        api.delete("/metrics/job/backup/team/shop").await?;
        let (status, text) = push("shop").await;
        if status == 400 { Ok(text) } else { Err(format!("{status} {text}")) }
    })
    .await;
    assert!(refusal.contains(&format!("3 of its series cannot be stored: {SHOP_IS_FULL}")), "{refusal}");
    let groups = api.json("/api/v1/metrics").await.expect("it answers");
    assert_eq!(groups["data"][0]["last_push_successful"], false, "{groups}");
    assert!(groups["data"][0]["batch"].is_null(), "{groups}");
    assert_eq!(push("search").await, (200, String::new()));
    until("the metric of the team with room", async || {
        let found = api.instant("batch{team=\"search\"}", None).await?;
        if found.is_empty() { Err("none yet".to_owned()) } else { Ok(()) }
    })
    .await;
}

/// Lowers the total limit below the number of series: then even a team without a limit is shown as refused.
async fn check_total(norn: &NornProcess, dir: &Path) {
    let before = norn.api().data("/api/v1/status/limits", &[]).await.expect("it answers");
    assert_eq!(before["totalReached"], false, "{before}");
    let config = "norn: {limits: {label: team, series: 5000, overrides: {free: 0}, series_total: 10}}\n";
    fs::write(dir.join("norn.yml"), format!("global: {{scrape_interval: 1s}}\n{config}")).expect("a file");
    norn.signal("HUP");
    until("a total that is reached", async || {
        let limits = norn.api().data("/api/v1/status/limits", &[]).await?;
        if limits["totalReached"] == true { Ok(()) } else { Err(limits.to_string()) }
    })
    .await;
    assert_eq!(limit_of(norn, "free").await.expect("it is told")["refuses"], true);
}

#[tokio::test]
async fn a_team_at_its_limit_is_told_and_others_go_on() {
    let dir = tempfile::tempdir().expect("a directory");
    let exposed: String = (0..60).map(|at| format!("exposed{{id=\"{at}\"}} 1\n")).collect();
    let target = ScrapeTarget::start(&exposed).await;
    configure(dir.path(), 40, &[]);
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &["--config.file=norn.yml"]).await;
    let api = norn.api();
    let remote = RemoteWriter::new(&norn.address);
    // The limits hold once the shard's log has the table.
    let mut sent = 0;
    let refusal = until("a refusal", async || {
        sent += 100;
        remote
            .write(&team_series("shop", sent - 100..sent))
            .await
            .err()
            .ok_or_else(|| format!("{sent} taken"))
    })
    .await;
    assert!(refusal.starts_with("400 ") && refusal.contains(SHOP_IS_FULL), "{refusal}");
    remote.write(&team_series("shop", 0..10)).await.expect("series that exist go on");
    remote.write(&team_series("search", 0..30)).await.expect("others do not notice");
    remote.write(&team_series("free", 0..500)).await.expect("an override of 0 is no limit");
    remote.write(&[series("teamless", &[], vec![(now_ms(), 1.0)])]).await.expect("nor does who has no team");

    let refusal = until("a refusal that names metric and label", async || {
        let refusal = remote.write(&team_series("shop", 9000..9001)).await.err().ok_or("taken")?;
        if refusal.contains("; most: requests 100 %, by path") { Ok(refusal) } else { Err(refusal) }
    })
    .await;
    assert!(refusal.contains("samples refused: 1 over the limit of series"), "{refusal}");
    let reported = limit_of(&norn, "shop").await.expect("it is told");
    assert_eq!(
        (&reported["limit"], &reported["refuses"], &reported["labels"][0]),
        (&40.into(), &true.into(), &"path".into())
    );
    assert_eq!(reported["metrics"][0]["name"], "requests", "{reported}");
    until("metrics of who is above half of the limit", async || {
        let text = metrics(&norn).await;
        let is_there = |name: &&str| text.contains(&format!("{name}{{label=\"team\",value=\"shop\"}}"));
        if LIMIT_METRICS.iter().all(is_there) { Ok(()) } else { Err(text) }
    })
    .await;
    assert!(!metrics(&norn).await.contains("value=\"free\""));
    check_other_protocols(&norn).await;
    check_batch_jobs(&norn).await;
    check_rules(&norn, dir.path()).await;

    // The target has more series than its team may: it is up, and says what is missing.
    configure(dir.path(), 40, &[&target.address]);
    norn.signal("HUP");
    until("the target's reason", async || {
        let targets = api.data("/api/v1/targets", &[]).await?;
        let target = targets["activeTargets"].get(0).ok_or("no target")?;
        let reason = target["lastError"].as_str().unwrap_or_default();
        let is_reported =
            target["health"] == "up" && reason.contains("team=\"pay\" has 40 series, its limit");
        if is_reported { Ok(()) } else { Err(target.to_string()) }
    })
    .await;
    assert_eq!(api.instant("up", None).await.expect("it answers")[0].1, 1.0);

    configure(dir.path(), 5000, &[&target.address]);
    norn.signal("HUP");
    until("room", async || remote.write(&team_series("shop", 9000..9100)).await).await;
    until("a target without a reason", async || {
        let targets = api.data("/api/v1/targets", &[]).await?;
        if targets["activeTargets"][0]["lastError"] == "" { Ok(()) } else { Err(targets.to_string()) }
    })
    .await;
    check_total(&norn, dir.path()).await;
}

/// Returns series of so many metrics that none of them is refused first.
fn many_metrics(numbers: std::ops::Range<u64>) -> Vec<WrittenSeries> {
    numbers
        .map(|at| series(&format!("m{}", at % 50), &[("path", &at.to_string())], vec![(now_ms(), 1.0)]))
        .collect()
}

#[tokio::test]
async fn heads_that_are_full_take_no_new_series() {
    let dir = tempfile::tempdir().expect("a directory");
    let config = "norn: {storage: {heads_memory: 2MB}}\n";
    fs::write(dir.path().join("norn.yml"), config).expect("a file");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &["--config.file=norn.yml"]).await;
    let remote = RemoteWriter::new(&norn.address);
    let mut sent = 0;
    let refusal = until("a refusal", async || {
        sent += 1000;
        remote.write(&many_metrics(sent - 1000..sent)).await.err().ok_or_else(|| format!("{sent} taken"))
    })
    .await;
    assert!(refusal.contains("head memory limit"), "{refusal}");
    remote.write(&many_metrics(0..100)).await.expect("series that exist go on");
    let limits = until("a querier that has heard of full heads", async || {
        let limits = norn.api().data("/api/v1/status/limits", &[]).await?;
        if limits["fullIngesters"][0].is_string() { Ok(limits) } else { Err(limits.to_string()) }
    })
    .await;
    assert_eq!(limits["fullIngesters"], json!(["standalone"]), "{limits}");
}
