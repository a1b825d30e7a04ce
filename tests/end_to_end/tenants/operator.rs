//! Monitors and rules of a tenant's namespace stay within that tenant; those of the platform do not.

use serde_json::{Value, json};
use tests::kube_api::KubeApi;

use super::{TenantClient, configure, start_standalone};
use crate::harness::{ScrapeTarget, until};

fn resource(namespace: &str, spec: &Value) -> Value {
    json!({"metadata": {"name": "x", "namespace": namespace, "uid": namespace}, "spec": spec})
}

#[tokio::test]
async fn monitors_and_rules_are_confined_to_their_namespace() {
    let dir = tempfile::tempdir().expect("a directory");
    let kubernetes = KubeApi::start().await.expect("a free port");
    let mut targets = Vec::new();
    for (namespace, value) in [("a", 1), ("monitoring", 10)] {
        let target = ScrapeTarget::start(&format!("load{{namespace=\"zebra\"}} {value}\n")).await;
        kubernetes.put("namespaces", json!({"metadata": {"name": namespace}}));
        let monitor = json!({"honorLabels": true, "staticConfigs": [{"targets": [target.address]}]});
        kubernetes.put("scrapeconfigs", resource(namespace, &monitor));
        let template = r#"{{ range query "sum(load)" }}{{ .Value }}{{ end }}"#;
        let rules = json!([
            {"record": "total", "expr": "sum(load)", "labels": {"namespace": "zebra"}},
            {"alert": namespace, "expr": "vector(1)", "annotations": {"sum": template}},
        ]);
        kubernetes
            .put("prometheusrules", resource(namespace, &json!({"groups": [{"name": "g", "rules": rules}]})));
        targets.push(target);
    }
    let operator = json!({
        "api_server": kubernetes.url(), "namespace": "monitoring",
        "rule_selector": {}, "rule_namespace_selector": {},
        "scrape_config_selector": {}, "scrape_config_namespace_selector": {},
    });
    configure(dir.path(), "", &format!("operator: {operator}"), "platform_namespaces: [monitoring]");
    let norn = start_standalone(dir.path()).await;
    let [own, other, _] = TenantClient::all(&norn.address);
    other.until_values("load", &[10.0]).await;
    other.until_values("total", &[11.0]).await;
    own.until_values("load", &[1.0]).await;
    own.until_values("total", &[1.0]).await;
    until("a template that reads only the own series", async || {
        let alerts = own.api.data("/api/v1/alerts", &[]).await?;
        let sums: Vec<_> = alerts["alerts"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|alert| &alert["annotations"]["sum"])
            .collect();
        if sums == ["1"] { Ok(()) } else { Err(alerts.to_string()) }
    })
    .await;
}

#[tokio::test]
async fn a_tenant_of_another_label_sees_its_monitors_without_targets() {
    let dir = tempfile::tempdir().expect("a directory");
    let kubernetes = KubeApi::start().await.expect("a free port");
    for namespace in ["a", "monitoring"] {
        kubernetes.put("namespaces", json!({"metadata": {"name": namespace}}));
        kubernetes.put("scrapeconfigs", resource(namespace, &json!({"staticConfigs": []})));
    }
    let operator = json!({
        "api_server": kubernetes.url(), "namespace": "monitoring",
        "scrape_config_selector": {}, "scrape_config_namespace_selector": {},
    });
    configure(dir.path(), "", &format!("operator: {operator}"), "label: team");
    let norn = start_standalone(dir.path()).await;
    let [own, _, _] = TenantClient::all(&norn.address);
    until("its own monitor alone", async || {
        let pools = own.api.data("/api/v1/scrape_pools", &[]).await?;
        if pools["scrapePools"] == json!(["scrapeConfig/a/x"]) { Ok(()) } else { Err(pools.to_string()) }
    })
    .await;
}
