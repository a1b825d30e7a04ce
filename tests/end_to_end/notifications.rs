//! The built-in Alertmanager tells people: once when something is wrong, and once when it is over, whatever is killed in between.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;

use crate::harness::{
    ApiClient, DISK_ALARM, NornProcess, ReceivedRequest, ScrapeTarget, WebhookInbox, free_ports, until,
};
use crate::real_programs::{ALERTMANAGER, required_path};

const RULES: &str = r#"
groups:
- name: availability
  rules:
  - alert: AppDown
    expr: up{job="app"} == 0
    labels: {severity: page}
    annotations: {summary: "nobody answers"}
"#;

/// Alertmanager's own client.
pub(crate) struct AmtoolClient(PathBuf);

impl AmtoolClient {
    pub(crate) fn find() -> Self {
        Self(Path::new(&required_path(ALERTMANAGER)).join("usr/bin/amtool"))
    }

    /// Runs a command, whatever comes of it.
    pub(crate) fn output(&self, api: &ApiClient, arguments: &[&str]) -> Output {
        let url = format!("--alertmanager.url={}", api.url());
        Command::new(&self.0).arg(url).args(arguments).output().expect("amtool starts")
    }

    fn run(&self, api: &ApiClient, arguments: &[&str]) -> String {
        let output = self.output(api, arguments);
        assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("text")
    }

    fn json(&self, api: &ApiClient, arguments: &[&str]) -> Value {
        let text = self.run(api, &[arguments, &["--output=json"]].concat());
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
    }
}

/// Waits until the process has looked at the one group of alerts after a time, and found that its receiver knows.
async fn found_notified_after(api: &ApiClient, time: &str) {
    until("a look at what was told", async || {
        let (_, text) = api.get("/api/v2/alerts/plan").await?;
        let plan: Value = serde_json::from_str(&text).map_err(|error| format!("{error}: {text}"))?;
        let mut groups = plan["groups"].as_array().into_iter().flatten();
        let group = groups.find(|group| group["key"].to_string().contains("AppDown")).ok_or("no group")?;
        let is_reported = group["alerts"][0]["state"] == "told";
        let is_later = group["lastLookAt"].as_str().is_some_and(|at| at > time);
        let metrics = api.get("/metrics").await?.1;
        let notifies = metrics
            .lines()
            .any(|line| line.starts_with("norn_alertmanager_notifies") && line.ends_with(" 1"));
        if is_reported && is_later && notifies { Ok(()) } else { Err(text) }
    })
    .await;
}

#[tokio::test]
#[ignore = "needs amtool"]
async fn a_webhook_hears_once_that_a_target_is_gone_and_once_that_it_is_back() {
    let dir = tempfile::tempdir().expect("a directory");
    let targets = |address: &str| {
        let text = format!("[{{\"targets\": [\"{address}\"]}}]");
        // Renamed into place, so that nobody reads half of it.
        fs::write(dir.path().join("targets.new"), text).expect("a file");
        fs::rename(dir.path().join("targets.new"), dir.path().join("targets.json")).expect("a file");
    };
    let webhook = WebhookInbox::start().await;
    let app = ScrapeTarget::start("").await;
    targets(&app.address);
    let config = "global: {scrape_interval: 1s, evaluation_interval: 1s, external_labels: {cluster: eu}}\n\
                  rule_files: [rules.yml]\n\
                  scrape_configs: [{job_name: app, file_sd_configs: [{files: [targets.json], refresh_interval: 1s}]}]\n";
    fs::write(dir.path().join("prometheus.yml"), config).expect("a file");
    fs::write(dir.path().join("rules.yml"), RULES).expect("a file");
    let alertmanager = format!(
        "route: {{receiver: hook, group_by: [alertname], group_wait: 1s, group_interval: 2s}}\n\
         receivers: [{{name: hook, webhook_configs: [{{url: 'http://{}'}}]}}]\n",
        webhook.address
    );
    fs::write(dir.path().join("alertmanager.yml"), alertmanager).expect("a file");
    let port = free_ports(1);
    let more = ["--config.file=prometheus.yml", "--alertmanager.config-file=alertmanager.yml"];
    let mut norn = NornProcess::standalone(dir.path(), port, &more).await;
    let api = norn.api();
    until("a scraped target", async || {
        let up = api.instant("up{job=\"app\"} == 1", None).await?;
        if up.is_empty() { Err("none".to_owned()) } else { Ok(()) }
    })
    .await;
    // Grafana tells an Alertmanager by itself from one behind a gateway by these two.
    assert_eq!(api.get("/api/v2/status").await.expect("an answer").0, 200);
    assert_eq!(api.get("/alertmanager/api/v2/status").await.expect("an answer").0, 404);

    drop(app);
    let ReceivedRequest { key: first_key, body: first, .. } = webhook.nth(1).await;
    assert_eq!(first["status"], "firing", "{first}");
    let alert = &first["alerts"][0];
    assert_eq!([&alert["labels"]["alertname"], &alert["labels"]["cluster"]], ["AppDown", "eu"], "{first}");
    assert_eq!(alert["annotations"]["summary"], "nobody answers", "{first}");
    let url = alert["generatorURL"].as_str().expect("a text");
    assert!(url.starts_with(&format!("http://{}/graph?g0.expr=up", api.address())), "{url}");

    let amtool = AmtoolClient::find();
    let alerts = amtool.json(&api, &["alert", "query", &format!("alertname!={DISK_ALARM}")]);
    assert_eq!(alerts[0]["labels"]["alertname"], "AppDown", "{alerts}");
    let id = amtool.run(&api, &["silence", "add", "alertname=Other", "--comment=why", "--author=me"]);
    // Had it died before it noted the response, telling again would be right.
    found_notified_after(&api, "").await;
    norn.kill();
    let killed_ms = model::TimestampMs::now();
    let killed_at = format!("{:.3}", jiff::Timestamp::from(killed_ms));
    let _norn = NornProcess::standalone(dir.path(), port, &more).await;
    found_notified_after(&api, &killed_at).await;
    assert_eq!(webhook.got().len(), 1, "nobody is told twice: {:?}", webhook.got());
    let silences = amtool.json(&api, &["silence", "query"]);
    assert_eq!(silences[0]["id"], id.trim(), "it outlives the process: {silences}");
    amtool.run(&api, &["silence", "expire", id.trim()]);
    assert_eq!(amtool.json(&api, &["silence", "query"]), Value::Array(Vec::new()));

    // As in Prometheus, a target that the new process never knew would get no staleness markers.
    let scraped_again = format!("timestamp(up{{job=\"app\"}}) * 1000 > {}", killed_ms.0);
    until("a scrape after the restart", async || {
        let up = api.instant(&scraped_again, None).await?;
        if up.is_empty() { Err("none".to_owned()) } else { Ok(()) }
    })
    .await;
    let again = ScrapeTarget::start("").await;
    targets(&again.address);
    let ReceivedRequest { key: last_key, body: last, .. } = webhook.nth(2).await;
    assert_eq!(last["status"], "resolved", "{last}");
    assert_ne!(last_key, first_key);
}
