//! The binary raises its alarms, and they reach a person by both ways.
//!
//! Only one test here waits for the real delays. What happens in the minutes after a role or the majority is lost is tested in
//! virtual time, in `simulation/src/tests/alarms.rs`.

use std::fs;
use std::path::Path;

use serde_json::Value;
use tests::s3::MemS3;

use crate::harness::{
    ApiClient, InboxBehaviour, LocalCluster, NornProcess, RemoteWriter, WebhookInbox, free_ports,
    norn_command, now_ms, series, time_ms, until,
};

const RULES: &str = "groups: [{name: g, rules: [{alert: Watchdog, expr: vector(1)}]}]";
/// Alerts are valid for four times as long.
const RESEND_DELAY: &str = "--rules.alert.resend-delay=10s";

/// Both ways to a person: what rulers send to another Alertmanager, and a webhook of the built-in one.
struct Receivers {
    external: WebhookInbox,
    built_in: WebhookInbox,
}

impl Receivers {
    async fn start() -> Self {
        Self { external: WebhookInbox::start().await, built_in: WebhookInbox::start().await }
    }

    /// Writes the files, and returns the flags that name them.
    fn configure(&self, dir: &Path, rules: &str, more: &str, other_webhook: &str) -> Vec<String> {
        let config = format!(
            "global: {{scrape_interval: 1s, evaluation_interval: 1s, external_labels: {{cluster: eu}}}}\nrule_files: [rules.yml]\n\
             alerting: {{alertmanagers: [{{static_configs: [{{targets: ['{}']}}]}}]}}\n{more}",
            self.external.address
        );
        let alertmanager = format!(
            "route: {{receiver: hook, group_by: [alertname], group_wait: 1s, group_interval: 1s}}\n\
             receivers: [{{name: hook, webhook_configs: [{{url: 'http://{}'}}{other_webhook}]}}]\n",
            self.built_in.address
        );
        for (name, text) in
            [("prometheus.yml", config.as_str()), ("rules.yml", rules), ("alertmanager.yml", &alertmanager)]
        {
            fs::write(dir.join(name), text).expect("a file");
        }
        let flag = |flag: &str, name: &str| format!("{flag}={}", dir.join(name).display());
        vec![
            flag("--config.file", "prometheus.yml"),
            flag("--alertmanager.config-file", "alertmanager.yml"),
            RESEND_DELAY.to_owned(),
        ]
    }

    /// Returns what the other Alertmanager got about an alert, with the time of arrival.
    fn sent(&self, name: &str) -> Vec<(i64, Value)> {
        self.external.alerts().into_iter().filter(|(_, alert)| alert["labels"]["alertname"] == name).collect()
    }

    /// Returns the alert in each of the webhook's messages about it.
    fn notified(&self, name: &str, status: &str) -> Vec<Value> {
        let alerts = self.built_in.got().into_iter().map(|got| got.body["alerts"][0].clone());
        alerts.filter(|alert| alert["labels"]["alertname"] == name && alert["status"] == status).collect()
    }

    async fn until_notified(&self, name: &str, status: &str) -> Value {
        until(&format!("{name} to be {status}"), async || {
            self.notified(name, status).pop().ok_or("no message".to_owned())
        })
        .await
    }

    /// Waits until an alert has come by both ways, and returns it as each has it.
    async fn until_received(&self, name: &str) -> [Value; 2] {
        let notified = self.until_notified(name, "firing").await;
        let (_, sent) =
            until(&format!("{name} to be sent"), async || self.sent(name).pop().ok_or("not yet".to_owned()))
                .await;
        for alert in [&notified, &sent] {
            assert_eq!(alert["labels"]["cluster"], "eu", "{alert}");
        }
        [notified, sent]
    }

    /// Returns whether the other Alertmanager has had an alert as firing from its first arrival until now.
    fn has_fired_throughout(&self, name: &str) -> bool {
        let mut ends_ms = None;
        for (at_ms, alert) in self.sent(name) {
            if ends_ms.is_some_and(|ends_ms| ends_ms < at_ms) || time_ms(&alert["endsAt"]) <= at_ms {
                return false;
            }
            ends_ms = ends_ms.max(Some(time_ms(&alert["endsAt"])));
        }
        ends_ms > Some(now_ms())
    }
}

/// Waits until the list behind the page Alerts has an alarm, and returns its group.
async fn until_listed(api: &ApiClient, name: &str) -> Value {
    until(&format!("{name} to be listed"), async || {
        // The response may warn of a ruler or a cluster that is away.
        let data = api.json(&format!("/api/v1/rules?type=alert&rule_name[]={name}")).await?["data"].take();
        assert_eq!(data["groups"], Value::Array(Vec::new()), "an alarm is not a rule");
        data["alarms"].get(0).cloned().ok_or_else(|| data.to_string())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ingester_that_stays_down_is_reported_and_its_return_still_helps() {
    let dir = tempfile::tempdir().expect("a directory");
    let receivers = Receivers::start().await;
    let flags = receivers.configure(dir.path(), RULES, "", "");
    let mut cluster = LocalCluster::start(dir.path(), &flags).await;
    for name in ["ingester-0", "ingester-1", "ingester-2"] {
        let file = cluster.configuration(name);
        let text = fs::read_to_string(&file).expect("the launcher wrote it");
        fs::write(file, text.replace("    shards:", "    replace_after: 2s\n    shards:")).expect("a file");
        cluster.kill(name).await;
        cluster.start_again(name).await;
    }
    let config = format!("--config.file={}", cluster.configuration("compactor").display());
    let doctor = async |expected: &str| {
        until(expected, async || {
            let output =
                norn_command().args(["doctor", &config]).current_dir(dir.path()).output().expect("it starts");
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            if text.contains(expected) { Ok((output.status.success(), text)) } else { Err(text) }
        })
        .await
    };
    doctor("ok    replicas").await;

    cluster.stop("ingester-1").await;
    // On a slow machine the restarts above may have raised it first.
    until("the alarm to name the ingester", async || {
        let sent = format!("{:?}", receivers.sent("NornRedundancyLost"));
        if sent.contains("ingester-1 is down; one more loss would stop") { Ok(()) } else { Err(sent) }
    })
    .await;
    let alarms = receivers.until_received("NornRedundancyLost").await;
    assert!(alarms.iter().any(|alarm| alarm["labels"]["severity"] == "warning"), "{alarms:?}");
    let (has_passed, text) = doctor("ingester-1 is down").await;
    assert!(has_passed && !text.contains("ok    replicas"), "{text}");

    cluster.kill("ingester-0").await;
    let (has_passed, text) = doctor("FAIL  replicas: there is no leader of the control group").await;
    assert!(!has_passed, "{text}");
    for alarm in alarms {
        let runbook = alarm["annotations"]["runbook_url"].as_str().expect("a link");
        let page = reqwest::get(runbook).await.expect("a survivor serves it").text().await.expect("text");
        assert!(page.contains("<title>NornRedundancyLost"), "{runbook}: {page}");
    }

    cluster.start_again("ingester-1").await;
    let back_ms = now_ms();
    let api = cluster.api();
    until("a rule's result", async || {
        let found = api.instant(&format!("timestamp(ALERTS) * 1000 > {back_ms}"), None).await?;
        if found.is_empty() { Err("none yet".to_owned()) } else { Ok(()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn norn_watches_itself_without_rules_for_that_and_without_its_bucket() {
    let dir = tempfile::tempdir().expect("a directory");
    let receivers = Receivers::start().await;
    let broken = WebhookInbox::start().await;
    broken.set_behaviour(InboxBehaviour::Fails);
    let s3 = MemS3::start().expect("a free port");
    fs::write(dir.path().join("s3.yml"), s3.thanos_yaml("norn")).expect("a file");
    let rules = "groups: [{name: g, rules: [{alert: Watchdog, expr: vector(1)}, {alert: Wrong, expr: 'label_replace(vector(1), \"a\", \"\", \"\", \"(\")'}]}]";
    let listener = format!("127.0.0.1:{}", free_ports(1));
    let away = format!(
        "norn: {{global: {{listen_address: '{listener}', clusters: [{{name: us, addresses: ['127.0.0.1:{}']}}]}}}}\n",
        free_ports(1)
    );
    let mut flags =
        receivers.configure(dir.path(), rules, &away, &format!(", {{url: 'http://{}'}}", broken.address));
    flags.extend(["--storage.block-duration=10s", "--objstore.config-file=s3.yml"].map(str::to_owned));
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    s3.faults().slow_down();
    let future = (0..2000).map(|step| (now_ms() + 86_400_000 + step * 1000, 1.0)).collect();
    RemoteWriter::new(&norn.address)
        .write(&[series("early", &[], future)])
        .await
        .expect_err("they are too new");

    for (name, cause) in [
        ("NornSamplesDropped", "too_new"),
        ("NornRulesFailing", "Wrong"),
        ("NornNotificationsFailing", "webhook"),
        ("NornClusterUnreachable", "us"),
        ("NornNoBlockPublished", "SlowDown"),
    ] {
        for alarm in receivers.until_received(name).await {
            assert!(alarm["annotations"]["description"].to_string().contains(cause), "{alarm}");
        }
    }
    let (_, metrics) = norn.api().get("/metrics").await.expect("it answers");
    assert!(metrics.contains("\nnorn_alarm_causes{alarm=\"NornRulesFailing\"} 1\n"), "{metrics}");
    assert!(receivers.has_fired_throughout("Watchdog"), "rules are evaluated");
    assert_another_cluster_lists_alarm(&listener).await;
}

/// Starts a cluster without rules and Alertmanager, which reads the one that listens at `address`.
async fn assert_another_cluster_lists_alarm(address: &str) {
    let dir = tempfile::tempdir().expect("a directory");
    let config = format!("norn: {{global: {{clusters: [{{name: eu, addresses: ['{address}']}}]}}}}");
    fs::write(dir.path().join("hub.yml"), config).expect("a file");
    let hub = NornProcess::standalone(dir.path(), free_ports(1), &["--config.file=hub.yml"]).await;
    let group = until_listed(&hub.api(), "NornNotificationsFailing").await;
    let alarm = &group["rules"][0]["alerts"][0];
    assert_eq!(alarm["labels"]["cluster"], "eu", "{group}");
    assert!(alarm["annotations"]["description"].to_string().contains("webhook"), "{group}");
}
