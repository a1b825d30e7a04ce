//! `AlertmanagerConfig` resources of prometheus-operator, from the API server to a team's webhook.

use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tests::kube_api::KubeApi;

use crate::harness::{ApiClient, NornProcess, WebhookInbox, free_ports, until};

/// Creates or replaces a resource of the namespace `shop` with one webhook.
fn put(cluster: &KubeApi, name: &str, webhook: &Value) {
    let spec = json!({"route": {"receiver": "r"}, "receivers": [{"name": "r", "webhookConfigs": [webhook]}]});
    let metadata = json!({"namespace": "shop", "name": name, "uid": "u"});
    cluster.put("alertmanagerconfigs", json!({"metadata": metadata, "spec": spec}));
}

async fn post_alert(api: &ApiClient, name: &str, namespace: &str) {
    let alert = json!([{"labels": {"alertname": name, "namespace": namespace}}]);
    assert_eq!(api.post_json("/api/v2/alerts", &alert).await.expect("an answer").0, 200);
}

/// Waits until exactly these receivers were notified of an alert.
async fn until_notified(inbox: &WebhookInbox, alert: &str, expected: &[&str]) {
    until(alert, async || {
        let messages = inbox.got().into_iter().filter(|got| got.body["groupLabels"]["alertname"] == alert);
        let mut names: Vec<String> =
            messages.filter_map(|got| Some(got.body["receiver"].as_str()?.into())).collect();
        names.sort();
        if names == expected { Ok(()) } else { Err(format!("{names:?}")) }
    })
    .await;
}

async fn until_displayed(api: &ApiClient, is_so: impl Fn(&str) -> bool) {
    until("the configuration", async || {
        let status = api.json("/api/v2/status").await?;
        let displayed = status["config"]["original"].as_str().unwrap_or_default();
        if is_so(displayed) { Ok(()) } else { Err(displayed.to_owned()) }
    })
    .await;
}

#[tokio::test]
async fn teams_get_their_alerts_while_resources_and_the_file_change() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = KubeApi::start().await.expect("a free port");
    let inbox = WebhookInbox::start().await;
    let url = format!("http://{}/", inbox.address);
    cluster.put("namespaces", json!({"metadata": {"name": "shop"}}));
    let data = json!({"url": STANDARD.encode(format!("{url}\n"))});
    cluster.put("secrets", json!({"metadata": {"namespace": "shop", "name": "hook"}, "data": data}));
    put(&cluster, "a", &json!({"urlSecret": {"name": "hook", "key": "url"}}));
    put(&cluster, "b", &json!({"url": "http://{{ .Status"}));
    let config = format!(
        "norn: {{operator: {{api_server: '{}', namespace: own, alertmanager_config_selector: {{}}, \
         alertmanager_config_namespace_selector: {{}}}}}}\n",
        cluster.url()
    );
    fs::write(dir.path().join("prometheus.yml"), config).expect("a file");
    let write = |receiver: &str| {
        let file = format!(
            "route: {{receiver: {receiver}, group_by: [alertname], group_wait: 0s}}\n\
             receivers: [{{name: {receiver}, webhook_configs: [{{url: '{url}'}}]}}]\n"
        );
        fs::write(dir.path().join("alertmanager.yml"), file).expect("a file");
    };
    write("rest");
    let flags = ["--config.file=prometheus.yml", "--alertmanager.config-file=alertmanager.yml"];
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    let api = norn.api();

    post_alert(&api, "First", "shop").await;
    post_alert(&api, "Other", "bank").await;
    until_notified(&inbox, "First", &["shop/a/r"]).await;
    until_notified(&inbox, "Other", &["rest"]).await;
    until_displayed(&api, |displayed| {
        displayed.starts_with("# Warning: AlertmanagerConfig shop/b is left out: ")
    })
    .await;
    let metrics = api.get("/metrics").await.expect("an answer").1;
    assert!(metrics.contains("norn_discovery_rejected_resources{resource=\"AlertmanagerConfig\"} 1"));
    assert!(norn.log_text().contains("ignoring an invalid resource"));
    assert_eq!(cluster.created()[0]["involvedObject"]["name"], "b");

    put(&cluster, "b", &json!({"url": url}));
    until_notified(&inbox, "First", &["shop/a/r", "shop/b/r"]).await;
    cluster.delete("alertmanagerconfigs", "shop", "b");
    until_displayed(&api, |displayed| !displayed.contains("shop/b")).await;

    cluster.set_failing(true);
    cluster.break_watches();
    write("others");
    norn.signal("HUP");
    until_displayed(&api, |displayed| {
        displayed.contains("others") && displayed.contains("# Warning: cannot watch")
    })
    .await;
    post_alert(&api, "Second", "shop").await;
    until_notified(&inbox, "Second", &["shop/a/r"]).await;
}
