//! A querier without a cluster reports the clusters that it has lost.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use crate::harness::{NornProcess, WebhookInbox, free_ports, time_ms, until};
use crate::sources::Site;

fn write_config(dir: &Path, clusters: &Value, alertmanagers: &[&str]) {
    let file = json!({
        "global": {"external_labels": {"site": "hub"}},
        "alerting": {"alertmanagers": [{"static_configs": [{"targets": alertmanagers}]}]},
        "norn": {"global": {"clusters": clusters}},
    });
    fs::write(dir.join("hub.yml"), file.to_string()).expect("a file");
}

async fn start_hub(dir: &Path) -> NornProcess {
    let address = format!("127.0.0.1:{}", free_ports(1));
    let arguments =
        ["querier", "--config.file=hub.yml", &format!("--web.listen-address={address}")].map(str::to_owned);
    let mut hub = NornProcess::start(dir, "hub", &address, &arguments);
    hub.ready().await;
    hub
}

async fn wait_for_gauge(hub: &NornProcess, expected: Option<&str>) {
    until("the gauge of the entry", async || {
        let (_, text) = hub.api().get("/metrics").await?;
        let value = text.lines().find_map(|line| line.strip_prefix("norn_querier_remote_up{entry=\"us\"} "));
        if value == expected { Ok(()) } else { Err(format!("{value:?}")) }
    })
    .await;
}

#[tokio::test]
async fn gauges_and_alertmanagers_follow_the_clusters_and_the_configuration() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let mut us = Site::plain(dir, "cluster: us").await;
    write_config(dir, &json!([{"name": "us", "addresses": [us.address]}]), &[]);
    let hub = start_hub(dir).await;
    wait_for_gauge(&hub, Some("1")).await;
    us.norn.kill();
    wait_for_gauge(&hub, Some("0")).await;
    let inbox = WebhookInbox::start().await;
    write_config(dir, &json!([]), &[&inbox.address]);
    hub.signal("HUP");
    wait_for_gauge(&hub, None).await;
    until("the new Alertmanager", async || {
        let active = hub.api().data("/api/v1/alertmanagers", &[]).await?["activeAlertmanagers"].to_string();
        if active.contains(&inbox.address) { Ok(()) } else { Err(active) }
    })
    .await;
}

#[tokio::test]
#[ignore = "takes 4 minutes"]
async fn a_hub_sends_lists_and_ends_its_alarm() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let inbox = WebhookInbox::start().await;
    let nobody = format!("127.0.0.1:{}", free_ports(1));
    write_config(dir, &json!([{"name": "us", "addresses": [nobody]}]), &[&inbox.address]);
    let hub = start_hub(dir).await;
    let (_, alarm) = until("the alarm", async || inbox.alerts().pop().ok_or_else(String::new)).await;
    assert_eq!(alarm["labels"]["alertname"], "NornClusterUnreachable");
    assert_eq!(alarm["labels"]["entry"], "us");
    assert_eq!(alarm["labels"]["site"], "hub");
    assert!(alarm["annotations"]["description"].to_string().contains(&nobody), "{alarm}");
    let rules = hub.api().json("/api/v1/rules").await.expect("it answers");
    assert_eq!(rules["data"]["alarms"][0]["rules"][0]["name"], "NornClusterUnreachable", "{rules}");
    assert_eq!(hub.api().own_metric("norn_alarm_causes{alarm=\"NornClusterUnreachable\"}").await, 1);
    write_config(dir, &json!([]), &[&inbox.address]);
    hub.signal("HUP");
    until("its end", async || {
        inbox
            .alerts()
            .pop()
            .filter(|(at_ms, alarm)| time_ms(&alarm["endsAt"]) <= *at_ms)
            .ok_or_else(String::new)
    })
    .await;
    assert_eq!(hub.api().json("/api/v1/rules").await.expect("it answers")["data"]["alarms"], Value::Null);
}
