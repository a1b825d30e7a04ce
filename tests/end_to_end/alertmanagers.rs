//! Two processes notify for one cluster: the querier's address reaches them, one of them tells, and whoever comes after it goes on.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use crate::alertmanager_kills::notifying;
use crate::harness::{ApiClient, BinaryRelease, LocalCluster, WebhookInbox, until};

const COUNTS: &str = "groups: [{name: g, rules: [{alert: Counts, expr: vector(time()), annotations: {value: '{{ $value }}'}}]}";
const LEAVES: &str = ", {name: h, rules: [{alert: Leaves, expr: vector(1)}]}";

fn write_rules(dir: &Path, more: &str) {
    fs::write(dir.join("rules.yml"), format!("{COUNTS}{more}]\n")).expect("a file");
}

/// Returns the messages about one alert.
fn about(inbox: &WebhookInbox, name: &str) -> Vec<Value> {
    let messages = inbox.got().into_iter().map(|got| got.body);
    messages.filter(|message| message["commonLabels"]["alertname"] == name).collect()
}

/// Waits for a message that shows a later value than the last one.
async fn counts_on(inbox: &WebhookInbox) {
    let last = |inbox: &WebhookInbox| {
        let messages = about(inbox, "Counts");
        let value = messages.last().map(|message| message["commonAnnotations"]["value"].to_string());
        value.unwrap_or_default()
    };
    let before = last(inbox);
    until("a message with a new value", async || {
        let now = last(inbox);
        if now > before { Ok(()) } else { Err(format!("{before}, {now}")) }
    })
    .await;
}

/// Waits until there is the one silence; where both processes are slow, either may answer.
async fn one_silence(api: &ApiClient) {
    until("the silence", async || {
        let silences = api.json("/api/v2/silences").await?;
        if silences.as_array().map(Vec::len) == Some(1) { Ok(()) } else { Err(silences.to_string()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn whoever_notifies_next_goes_on() {
    let dir = tempfile::tempdir().expect("a directory");
    let inbox = WebhookInbox::start().await;
    let config = "global: {evaluation_interval: 1s}\nrule_files: [rules.yml]\n";
    fs::write(dir.path().join("prometheus.yml"), config).expect("a file");
    write_rules(dir.path(), LEAVES);
    let alertmanager = format!(
        "route: {{receiver: hook, group_by: [alertname], group_wait: 1s, group_interval: 1s, routes: [{{matchers: \
         [alertname=Counts], repeat_interval: 1s}}]}}\nreceivers: [{{name: hook, webhook_configs: [{{url: 'http://{}'}}]}}]\n",
        inbox.address
    );
    fs::write(dir.path().join("alertmanager.yml"), alertmanager).expect("a file");
    let file = |name: &str| dir.path().join(name).display().to_string();
    let alertmanager_file = format!("--alertmanager.config-file={}", file("alertmanager.yml"));
    let flags = [
        format!("--config.file={}", file("prometheus.yml")),
        alertmanager_file.clone(),
        "--rules.alert.resend-delay=1s".to_owned(),
    ];
    let mut cluster = LocalCluster::start(dir.path(), &flags).await;
    let second = cluster.add_with("second", "alertmanager", BinaryRelease::Today, &[alertmanager_file]).await;
    let processes = [("alertmanager", cluster.node("alertmanager").http.clone()), ("second", second)];
    let api = cluster.api();
    counts_on(&inbox).await;
    let silence = json!({
        "matchers": [{ "name": "alertname", "value": "Other", "isRegex": false }], "comment": "why", "createdBy": "me",
        "startsAt": "2026-01-01T00:00:00Z", "endsAt": "2100-01-01T00:00:00Z",
    });
    let (status, text) = api.post_json("/api/v2/silences", &silence).await.expect("an answer");
    assert_eq!(status, 200, "{text}");
    one_silence(&api).await;
    until("the alert to count as told", async || {
        let plan = api.json("/api/v2/alerts/plan").await?;
        let groups = plan["groups"].as_array().ok_or_else(|| plan.to_string())?;
        let group = groups.iter().find(|group| group["key"].to_string().contains("Leaves"));
        let is_notified = group.is_some_and(|group| group["alerts"][0]["state"] == "told");
        if is_notified { Ok(()) } else { Err(plan.to_string()) }
    })
    .await;

    let first = notifying(&processes).await;
    cluster.kill(&first).await;
    let other: Vec<_> = processes.iter().filter(|(name, _)| *name != first).cloned().collect();
    let next = notifying(&other).await;
    counts_on(&inbox).await;
    one_silence(&api).await;

    cluster.kill(&next).await;
    write_rules(dir.path(), "");
    cluster.signal("ruler", "HUP");
    until("the end of the rule", async || {
        let alerts = api.data("/api/v1/alerts", &[]).await?.to_string();
        if alerts.contains("Leaves") { Err(alerts) } else { Ok(()) }
    })
    .await;
    cluster.start_again(&next).await;
    until("the end of its alert", async || {
        let notified = about(&inbox, "Leaves");
        if notified.len() < 2 { Err(format!("{notified:?}")) } else { Ok(()) }
    })
    .await;
    counts_on(&inbox).await;
    let notified: Vec<Value> =
        about(&inbox, "Leaves").iter().map(|message| message["status"].clone()).collect();
    assert_eq!(notified, ["firing", "resolved"], "each is told once");
}
