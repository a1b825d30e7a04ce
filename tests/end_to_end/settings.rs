//! A changed setting takes effect everywhere, or the process says that it does not, and why.

use std::fs;

use serde_json::{Value, json};

use crate::harness::{
    ApiClient, LocalCluster, NO_SCRAPES, NornProcess, RemoteWriter, ScrapeTarget, WebhookInbox, free_ports,
    now_ms, series, until,
};

const RULES: &str = "groups: [{name: g, rules: [{alert: Level, expr: level > 0}]}]";

async fn displayed(api: &ApiClient) -> Value {
    api.data("/api/v1/status/config", &[]).await.expect("it answers")
}

/// Waits until exactly these settings are not in force, each for its reason; returns the configuration that is shown.
async fn until_not_applied(api: &ApiClient, expected: &[(&str, &str)]) -> String {
    until("the settings that are not in force", async || {
        let printed = displayed(api).await;
        let listed = printed["notApplied"].as_array().into_iter().flatten();
        let listed: Vec<Value> = listed.map(|setting| json!([setting["key"], setting["reason"]])).collect();
        let yaml = printed["yaml"].as_str().expect("text").to_owned();
        if json!(listed) == json!(expected) { Ok(yaml) } else { Err(printed.to_string()) }
    })
    .await
}

async fn until_found(api: &ApiClient, query: &str) {
    until(query, async || {
        api.instant(query, None).await?.first().map(drop).ok_or_else(|| "nothing".to_owned())
    })
    .await;
}

pub(crate) async fn until_metric(api: &ApiClient, line: &str) {
    until(line, async || {
        let (_, metrics) = api.get("/metrics").await?;
        if metrics.lines().any(|known| known == line) { Ok(()) } else { Err("another value".to_owned()) }
    })
    .await;
}

#[tokio::test]
async fn new_external_labels_reach_history_alerts_and_remote_write() {
    let [dir, other] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let receiver = NornProcess::standalone(other.path(), free_ports(1), &[]).await;
    let target = ScrapeTarget::start("level 4\n").await;
    let inbox = WebhookInbox::start().await;
    let configure = |cluster: &str, norn: Value| {
        let config = json!({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s", "external_labels": {"cluster": cluster}},
            "rule_files": ["rules.yml"],
            "scrape_configs": [{"job_name": "t", "static_configs": [{"targets": [target.address]}]}],
            "alerting": {"alertmanagers": [{"static_configs": [{"targets": [inbox.address]}]}]},
            "remote_write": [{"url": format!("http://{}/api/v1/write", receiver.address), "queue_config": {"batch_send_deadline": "1s"}}],
            "norn": norn,
        });
        fs::write(dir.path().join("norn.yml"), config.to_string()).expect("a file");
    };
    fs::write(dir.path().join("rules.yml"), RULES).expect("a file");
    configure("eu", json!({}));
    let flags = ["--config.file=norn.yml", "--rules.alert.resend-delay=1s"];
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    let api = norn.api();
    let remote = RemoteWriter::new(&norn.address);
    let push =
        async |time_ms| remote.write(&[series("sent", &[("cluster", "eu")], vec![(time_ms, 1.0)])]).await;
    push(now_ms() - 2000).await.expect("acknowledged");
    for cluster in ["eu", "west"] {
        configure(cluster, json!({}));
        norn.signal("HUP");
        until_found(&receiver.api(), &format!("level{{cluster=\"{cluster}\"}}")).await;
        until("an alert with the label", async || {
            let alerts = inbox.alerts();
            let has_it = |(_, alert): &(i64, Value)| alert["labels"] == json!({"alertname": "Level", "cluster": cluster, "instance": target.address, "job": "t"});
            if alerts.iter().any(has_it) { Ok(()) } else { Err(format!("{alerts:?}")) }
        })
        .await;
    }
    // The old name now means another sender, and the earlier sample stays the cluster's own.
    push(now_ms() - 1000).await.expect("acknowledged");
    for cluster in ["eu", "west"] {
        until_found(&api, &format!("count_over_time(sent{{cluster=\"{cluster}\"}}[5m]) == 1")).await;
    }
}

#[tokio::test]
async fn what_is_not_in_force_is_named_in_the_api_the_log_and_a_metric() {
    let dir = tempfile::tempdir().expect("a directory");
    let configure = |text: &str| fs::write(dir.path().join("norn.yml"), text).expect("a file");
    configure("norn: {storage: {retention_time: 3d}}");
    let port = free_ports(1);
    let flags = ["--config.file=norn.yml", "--config.auto-reload-interval=1s"];
    let mut norn = NornProcess::standalone(dir.path(), port, &flags).await;
    let api = norn.api();
    until_not_applied(&api, &[]).await;
    configure("norn: {storage: {retention_time: 9d, block_duration: 1h, out_of_order_time_window: 30m}}");
    let fixed = ("norn.storage.block_duration", "bootstrap");
    let yaml = until_not_applied(&api, &[("norn.storage.retention_time", "restart"), fixed]).await;
    for line in ["retention_time: 3d", "block_duration: 2h", "out_of_order_time_window: 30m"] {
        assert!(yaml.contains(line), "{line}: {yaml}");
    }
    until_metric(&api, "norn_config_settings_not_applied{reason=\"restart\"} 1").await;
    assert!(norn.log_text().contains("setting not applied: the cluster has 2h, which was fixed"));

    norn.kill();
    let _norn = NornProcess::standalone(dir.path(), port, &flags).await;
    assert!(until_not_applied(&api, &[fixed]).await.contains("retention_time: 9d"));
    let flags = api.data("/api/v1/status/flags", &[]).await.expect("it answers");
    assert_eq!(flags["storage.block-duration"], "2h");
}

#[tokio::test]
async fn settings_change_when_more_than_half_of_the_ingesters_have_them() {
    let dir = tempfile::tempdir().expect("a directory");
    let configure =
        |text: &str| fs::write(dir.path().join("prometheus.yml"), format!("{text}\n{NO_SCRAPES}"));
    configure("global: {external_labels: {cluster: eu}}").expect("a file");
    let mut cluster = LocalCluster::start(dir.path(), &["--config.file=prometheus.yml".to_owned()]).await;
    let api = cluster.api();
    let leader = cluster.control_leader("ingester-0").await;
    let others: Vec<String> =
        (0..3).map(|n| format!("ingester-{n}")).filter(|name| *name != leader).collect();
    configure("global: {external_labels: {cluster: us}}\nstorage: {tsdb: {out_of_order_time_window: 3d}}")
        .expect("a file");
    for name in ["querier", &others[0]] {
        cluster.signal(name, "HUP");
    }
    until("one ingester that asks for the change", async || {
        let printed = displayed(&api).await;
        let message = printed["notApplied"][0]["message"].as_str().unwrap_or_default();
        if message.contains(&others[0]) { Ok(()) } else { Err(printed.to_string()) }
    })
    .await;
    let waiting =
        ["global.external_labels", "storage.tsdb.out_of_order_time_window"].map(|key| (key, "agreement"));
    let yaml = until_not_applied(&api, &waiting).await;
    assert!(yaml.contains("cluster: eu") && !yaml.contains("3d"), "{yaml}");

    // The next leader knows who has asked.
    cluster.kill(&leader).await;
    cluster.signal(&others[1], "HUP");
    let yaml = until_not_applied(&api, &[]).await;
    assert!(yaml.contains("cluster: us") && yaml.contains("out_of_order_time_window: 3d"), "{yaml}");
}

#[tokio::test]
async fn a_process_without_a_configuration_asks_for_no_change() {
    let dir = tempfile::tempdir().expect("a directory");
    let configure = |text: &str| fs::write(dir.path().join("norn.yml"), text).expect("a file");
    let port = free_ports(1);
    configure("{global: {external_labels: {cluster: eu}}, storage: {tsdb: {out_of_order_time_window: 3d}}}");
    let mut norn = NornProcess::standalone(dir.path(), port, &["--config.file=norn.yml"]).await;
    let api = norn.api();
    until_not_applied(&api, &[]).await;
    norn.kill();
    let mut norn = NornProcess::standalone(dir.path(), port, &[]).await;
    // A request to change them would be listed until it is in force.
    let yaml = until_not_applied(&api, &[]).await;
    assert!(yaml.contains("cluster: eu") && yaml.contains("out_of_order_time_window: 3d"), "{yaml}");
    until_found(&api, "up{cluster=\"eu\"}").await;
    norn.kill();
    configure("{}");
    let _norn = NornProcess::standalone(dir.path(), port, &["--config.file=norn.yml"]).await;
    let yaml = until_not_applied(&api, &[]).await;
    assert!(!yaml.contains("cluster: eu") && !yaml.contains("out_of_order_time_window: 3d"), "{yaml}");
}
