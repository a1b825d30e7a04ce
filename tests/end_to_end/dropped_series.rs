//! The cost of each team, and the list `norn.dropped_series` with its check, its warnings and its alarm.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use crate::clusters::start_global;
use crate::harness::{
    ApiClient, LocalCluster, NornProcess, RemoteWriter, ScrapeTarget, exact_now_ms, free_ports, norn_command,
    series, until,
};

const RULES: &str = r#"
groups:
  - name: queues
    rules:
      - {record: "queue:depth", expr: "sum(queue_depth)"}
      - {alert: QueueFull, expr: "queue:depth > 0"}
      - {alert: Errors, expr: "errors_total > 0"}
      - {alert: Rare, expr: 'rare_total{namespace="old"} > 0'}
      - {record: "team:total", expr: "sum by (namespace) (by_team)"}
      - {alert: OfProd, expr: 'team:total{namespace="prod"} > 0'}
      - {alert: Busy, expr: "busy > 5"}
"#;
const EXPOSED: &str = "queue_depth{n=\"1\"} 1\nqueue_depth{n=\"2\"} 1\nbusy 1\njunk 1\n";
const FLAGS: [&str; 2] = ["--config.file=norn.yml", "--web.enable-lifecycle"];

/// A standalone that scrapes itself and the team `shop`, and that other clusters may read.
pub(crate) struct Shop {
    dir: tempfile::TempDir,
    target: ScrapeTarget,
    port: u16,
    pub(crate) norn: NornProcess,
}

fn configure(dir: &Path, target: &ScrapeTarget, port: u16, entries: &Value) {
    let job = |name: &str, address: &str, labels: Value| json!({"job_name": name, "static_configs": [{"targets": [address], "labels": labels}]});
    let config = json!({
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s", "external_labels": {"cluster": "eu"}},
        "rule_files": ["rules.yml"],
        "scrape_configs": [job("shop", &target.address, json!({"namespace": "shop"})), job("norn", &format!("127.0.0.1:{port}"), json!({}))],
        "norn": {"dropped_series": entries, "global": {"listen_address": format!("127.0.0.1:{}", port + 1)}},
    });
    fs::write(dir.join("norn.yml"), config.to_string()).expect("a file");
}

impl Shop {
    pub(crate) async fn start() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let target = ScrapeTarget::start(EXPOSED).await;
        let port = free_ports(2);
        fs::write(dir.path().join("rules.yml"), RULES).expect("a file");
        configure(dir.path(), &target, port, &json!([]));
        let norn = NornProcess::standalone(dir.path(), port, &FLAGS).await;
        until_value(&norn.api(), r#"queue:depth{__ignore_usage__=""}"#, Some(2.0)).await;
        Self { dir, target, port, norn }
    }

    async fn reload(&self, entries: Value) -> (u16, String) {
        configure(self.dir.path(), &self.target, self.port, &entries);
        self.norn.api().post("/-/reload", &[]).await.expect("an answer")
    }

    /// Pushes `count` series of a metric of the team `pay`.
    pub(crate) async fn push(&self, metric: &str, count: usize) {
        let one = |id: usize| {
            series(metric, &[("id", &id.to_string()), ("namespace", "pay")], vec![(exact_now_ms(), 1.0)])
        };
        RemoteWriter::new(&self.norn.address)
            .write(&Vec::from_iter((0..count).map(one)))
            .await
            .expect("an acknowledgement");
    }

    fn check(&self, url: &str, selectors: &[&str], more: &[&str]) -> (Option<i32>, String) {
        let entries =
            Vec::from_iter(selectors.iter().map(|selector| json!({"match": selector, "reason": "why"})));
        let values = json!({"prometheusConfig": {"norn": {"dropped_series": entries}}});
        fs::write(self.dir.path().join("values.yaml"), values.to_string()).expect("a file");
        let mut command = norn_command();
        command
            .args(["check", "dropped-series", "values.yaml", "--url", url])
            .args(more)
            .current_dir(&self.dir);
        let output = command.output().expect("it runs");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        (output.status.code(), Vec::from_iter(text.split(' ').filter(|word| !word.is_empty())).join(" "))
    }
}

/// Waits for the first value of a query, whatever its warnings.
pub(crate) async fn until_value(api: &ApiClient, query: &str, expected: Option<f64>) {
    until(&format!("{query} to be {expected:?}"), async || {
        let (status, text) = api.ask("/api/v1/query", &[("query", query)]).await?;
        let answer: Value = serde_json::from_str(&text).unwrap_or_default();
        let value = answer["data"]["result"][0]["value"][1].as_str().and_then(|value| value.parse().ok());
        if status == 200 && value == expected { Ok(()) } else { Err(text) }
    })
    .await;
}

/// Returns the warnings and the infos of a query.
async fn list_notices(api: &ApiClient, query: &str) -> [Value; 2] {
    let (_, text) = api.ask("/api/v1/query", &[("query", query)]).await.expect("an answer");
    let answer: Value = serde_json::from_str(&text).expect("JSON");
    ["warnings", "infos"].map(|key| answer[key].clone())
}

async fn until_alarm(api: &ApiClient, words: &str) {
    until(&format!("the alarm {words:?}"), async || {
        let text = api.data("/api/v1/rules", &[]).await?["alarms"].to_string();
        if text.contains("NornRuleInputDropped") && text.contains(words) { Ok(()) } else { Err(text) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_entry_drops_scrapes_and_pushes_until_it_is_removed_and_nobody_misses_it() {
    let shop = Shop::start().await;
    let api = shop.norn.api();
    let hub =
        start_global(shop.dir.path(), "hub", &[("eu", &format!("127.0.0.1:{}", shop.port + 1))], "").await;
    let (status, refusal) = shop.reload(json!([{"match": "up", "reason": "why"}])).await;
    assert!(status == 500 && refusal.contains("dropped_series[0].match: up cannot be dropped"), "{refusal}");

    shop.reload(json!([{"match": "queue_depth", "reason": "too costly", "preview": true}])).await;
    until_alarm(&api, "rule QueueFull of group queues").await;
    shop.push("queue_depth", 3).await;
    until_value(&api, "count(queue_depth)", Some(5.0)).await;

    shop.reload(json!([{"match": "queue_depth", "reason": "too costly"}, {"match": r#"junk{namespace="shop"}"#, "reason": "junk"}])).await;
    until_value(&api, r#"count({__name__=~"queue_depth|junk", namespace="shop"})"#, None).await;
    shop.push("queue_depth", 7).await;
    until_value(&api, "count(queue_depth)", Some(3.0)).await;
    let warning = "norn.dropped_series drops series of queue_depth: too costly";
    assert_eq!(
        list_notices(&api, "sum(queue_depth) / sum(queue_depth)").await,
        [json!([warning]), Value::Null]
    );
    assert_eq!(
        list_notices(&api, "junk").await,
        [Value::Null, json!(["norn.dropped_series drops some series of junk: junk"])]
    );
    for query in [r#"{job="shop"}"#, r#"junk{namespace="pay"}"#, "busy"] {
        assert_eq!(list_notices(&api, query).await, [Value::Null, Value::Null], "{query}");
    }
    until("the warning at the hub", async || {
        let [warnings, _] = list_notices(&hub.api(), "sum(queue_depth)").await;
        if warnings == json!([format!(r#"cluster "eu": {warning}"#)]) {
            Ok(())
        } else {
            Err(warnings.to_string())
        }
    })
    .await;
    until("the warning for the recorded series at the hub", async || {
        let [warnings, _] = list_notices(&hub.api(), "queue:depth").await;
        if warnings.to_string().contains("queue:depth: its rule lacks input: too costly") {
            Ok(())
        } else {
            Err(warnings.to_string())
        }
    })
    .await;
    assert!(api.own_metric("norn_scrape_dropped_series_samples_total").await >= 3);

    // This entry names no metric, so only the series show that the rule loses some.
    shop.reload(json!([{"match": r#"{job="shop", n=""}"#, "reason": "gone"}])).await;
    until_value(&api, r#"count(queue_depth{namespace="shop"})"#, Some(2.0)).await;
    until_alarm(&api, "rule Busy of group queues: norn.dropped_series drops some series of busy: gone").await;
    until_value(&api, "busy", None).await;
    until_value(&api, r#"up{job="shop"}"#, Some(1.0)).await;

    shop.reload(json!([])).await;
    until_value(&api, "busy", Some(1.0)).await;
    until("the end of the alarm's cause", async || {
        let causes = api.own_metric(r#"norn_alarm_causes{alarm="NornRuleInputDropped"}"#).await;
        if causes == 0 { Ok(()) } else { Err(causes.to_string()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_check_names_the_savings_and_every_reader_also_through_a_hub() {
    let shop = Shop::start().await;
    shop.push("queue_depth", 3).await;
    for (dashboard, query) in [("first", "queue_depth"), ("second", "queue_depth"), ("total", "queue:depth")]
    {
        let request =
            reqwest::Client::new().get(format!("{}/api/v1/query?query={query}", shop.norn.api().url()));
        request.header("x-dashboard-uid", dashboard).send().await.expect("an answer");
    }
    let hub =
        start_global(shop.dir.path(), "hub", &[("eu", &format!("127.0.0.1:{}", shop.port + 1))], "").await;
    for (api, more) in [(shop.norn.api(), &[][..]), (hub.api(), &["--cluster=eu"])] {
        let (code, text) = shop.check(api.url(), &["queue_depth", r#"queue_depth{n="1"}"#], more);
        let names = [
            r#"rule "queue:depth""#,
            r#"rule "QueueFull""#,
            "dashboard first",
            "dashboard second",
            "dashboard total",
            "pay 3 ",
            "shop 2 ",
        ];
        assert!(
            code == Some(1) && names.iter().all(|name| text.contains(name)) && !text.contains("Busy"),
            "{text}"
        );
        let (code, text) = shop.check(api.url(), &["errors_total"], more);
        assert!(code == Some(1) && text.contains(r#"rule "Errors""#), "a metric without series: {text}");
        let (code, text) = shop.check(api.url(), &["junk"], more);
        assert!(code == Some(0) && text.contains("shop 1 "), "{text}");
        let (code, text) =
            shop.check(api.url(), &[r#"{namespace="old"}"#, r#"by_team{namespace="dev"}"#], more);
        assert!(
            code == Some(1)
                && text.contains("Rare")
                && text.contains("team:total")
                && !text.contains("OfProd"),
            "{text}"
        );
        assert_eq!(shop.check(api.url(), &["junk"], &[more, &["--within=30d"]].concat()).0, Some(2));
        assert_eq!(shop.check(api.url(), &["up"], more).0, Some(2));

        let usage = api.data("/api/v1/status/usage", &[("clusters", "eu")]).await.expect("the usage");
        let proposed = Vec::from_iter(
            usage["droppedSeries"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|entry| entry["match"].as_str()),
        );
        assert!(proposed.contains(&"junk"), "the check is no reader: {proposed:?}");
        assert_eq!(shop.check(api.url(), &proposed, more).0, Some(0));
        assert_eq!(shop.reload(usage["droppedSeries"].clone()).await.0, 200);
        shop.reload(json!([])).await;
        until("the old list to go", async || {
            match list_notices(&hub.api(), r#"junk{__ignore_usage__=""}"#).await {
                [Value::Null, _] => Ok(()),
                [warnings, _] => Err(warnings.to_string()),
            }
        })
        .await;
        // A scrape during the drop has ended the series, and the next round expects to save it.
        let scraped = format!(r#"count(timestamp(junk{{__ignore_usage__=""}}) * 1000 > {})"#, exact_now_ms());
        until_value(&shop.norn.api(), &scraped, Some(1.0)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_series_of_a_team_counts_once_whoever_leads() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = LocalCluster::start(dir.path(), &[]).await;
    let now_ms = exact_now_ms();
    let samples = vec![(now_ms - 4000, 1.0), (now_ms - 2000, 1.0), (now_ms, 1.0)];
    let written = Vec::from_iter(
        (0..200)
            .map(|id| series("payments", &[("id", &id.to_string()), ("namespace", "pay")], samples.clone())),
    );
    until("an acknowledgement", async || cluster.remote("ingester-0").write(&written).await).await;
    let api = cluster.api();
    until_value(&api, r#"sum(norn_usage_series{team_label="namespace", team="pay"})"#, Some(200.0)).await;
    until_value(&api, r#"sum(norn_usage_samples_per_second{team="pay"})"#, Some(100.0)).await;
    cluster.kill("ingester-1").await;
    until_value(&api, "count(up == 0)", Some(1.0)).await;
    until_value(&api, r#"sum(norn_usage_series{team="pay"})"#, Some(200.0)).await;
}
