//! A tenant's limits hold for its rules, monitors and pushes, on a cluster with two queriers.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use tests::kube_api::KubeApi;

use super::{FLAGS, TenantClient, configure};
use crate::harness::{BinaryRelease, LocalCluster, ScrapeTarget, now_ms, series, until};

const LIMITS: &str = "
tenants:
  a: {limits: {rules: 3, rule_range: 1h, min_rule_interval: 2s, min_scrape_interval: 2s}}
  zebra: {limits: {cluster_samples_per_second: 2}}";
const ADMIN_API: &str = "--web.enable-admin-api";
/// More than the burst of zebra, and the rate of all the time that a test may take.
const MANY: usize = 1000;

fn put(kubernetes: &KubeApi, collection: &str, (namespace, name, year): (&str, &str, u32), spec: &Value) {
    let created = format!("{year}-01-01T00:00:00Z");
    let metadata = json!({"namespace": namespace, "name": name, "uid": name, "creationTimestamp": created});
    kubernetes.put("namespaces", json!({"metadata": {"name": namespace}}));
    kubernetes.put(collection, json!({"metadata": metadata, "spec": spec}));
}

fn put_resources(kubernetes: &KubeApi, target: &ScrapeTarget) {
    let targets = json!([{"targets": [target.address]}]);
    let faster = json!([{"targetLabel": "__scrape_interval__", "replacement": "1s"}]);
    let monitor = json!({"staticConfigs": targets, "scrapeInterval": "1s", "relabelings": faster});
    put(kubernetes, "scrapeconfigs", ("a", "fast", 2020), &monitor);
    put(kubernetes, "scrapeconfigs", ("zebra", "large", 2020), &json!({"staticConfigs": targets}));
    let group = |name: &str, interval: &str, rules: Value| json!({"groups": [{"name": name, "interval": interval, "rules": rules}]});
    let rules = json!([{"record": "long", "expr": "sum(sum_over_time(load[365d]))"}, {"record": "short", "expr": "count(load)"}]);
    put(kubernetes, "prometheusrules", ("a", "older", 2020), &group("older", "10ms", rules.clone()));
    put(kubernetes, "prometheusrules", ("a", "newer", 2021), &group("newer", "1m", rules));
    let rules = json!([{"record": "copy", "expr": "pushed"}, {"alert": "Pushed", "expr": "count(pushed)"}]);
    put(kubernetes, "prometheusrules", ("zebra", "copies", 2020), &group("copies", "1s", rules));
}

/// Returns the cluster, and the address of its second querier.
async fn start(dir: &Path, kubernetes: &KubeApi) -> (LocalCluster, String) {
    configure(dir, "scrape_configs: [{job_name: norn}]", "", LIMITS);
    fs::copy(dir.join("norn.yml"), dir.join("prometheus.yml")).expect("a file");
    let mut cluster = LocalCluster::start(dir, &[FLAGS[0], ADMIN_API].map(str::to_owned)).await;
    let operator = json!({
        "api_server": kubernetes.url(), "namespace": "monitoring",
        "rule_selector": {}, "rule_namespace_selector": {},
        "scrape_config_selector": {}, "scrape_config_namespace_selector": {},
    });
    // `norn cluster` does not pass this key on.
    for name in ["ruler", "scraper-0", "scraper-1"] {
        cluster.stop(name).await;
        let text = fs::read_to_string(cluster.configuration(name)).expect("its file");
        fs::write(cluster.configuration(name), format!("{text}  operator: {operator}\n")).expect("a file");
        cluster.start_again(name).await;
    }
    let second =
        cluster.add_with("querier-1", "querier", BinaryRelease::Today, &[ADMIN_API.to_owned()]).await;
    (cluster, second)
}

/// Waits until a field of a response has a text.
async fn until_displayed(client: &TenantClient, path: &str, pointer: &str, text: &str) -> Value {
    until(&format!("{text} in {pointer}"), async || {
        let data = client.api.data(path, &[]).await?;
        let is_displayed =
            data.pointer(pointer).and_then(Value::as_str).is_some_and(|found| found.contains(text));
        if is_displayed { Ok(data) } else { Err(data.to_string()) }
    })
    .await
}

async fn check_rules_and_monitors(own: &TenantClient, kubernetes: &KubeApi) {
    own.until_values("short", &[MANY as f64]).await;
    let rules =
        until_displayed(own, "/api/v1/rules", "/groups/0/rules/0/lastError", "limit rule_range of tenant")
            .await;
    let groups = rules["groups"].as_array().into_iter().flatten();
    let groups: Vec<_> = groups.map(|group| (group["name"].as_str(), group["interval"].as_f64())).collect();
    assert_eq!(groups, [(Some("older"), Some(2.0))]);
    until_displayed(own, "/api/v1/targets", "/activeTargets/0/scrapeInterval", "2s").await;
    own.api.instant("sum(sum_over_time(load[365d]))", None).await.expect("its queries have another limit");
    for (name, limit) in
        [("fast", "min_scrape_interval"), ("older", "min_rule_interval"), ("newer", "limit rules")]
    {
        until(&format!("an event about {limit}"), async || {
            let events = kubernetes.created();
            let is_reported = |event: &Value| {
                event["involvedObject"]["name"] == name && event["message"].to_string().contains(limit)
            };
            if events.iter().any(is_reported) { Ok(()) } else { Err(format!("{events:?}")) }
        })
        .await;
    }
}

async fn check_rate(cluster: &LocalCluster, other: &TenantClient) {
    const LIMIT: &str = "cluster_samples_per_second";
    let time_ms = now_ms();
    let many: Vec<_> =
        (0..MANY).map(|id| series("pushed", &[("id", &id.to_string())], vec![(time_ms, 1.0)])).collect();
    until("a refused push", async || match other.writer.write(&many).await {
        Err(refusal) if refusal.starts_with("503") && refusal.contains(LIMIT) => Ok(()),
        outcome => Err(format!("{outcome:?}")),
    })
    .await;
    until_displayed(other, "/api/v1/targets", "/activeTargets/0/lastError", LIMIT).await;
    until_displayed(other, "/api/v1/rules", "/groups/0/rules/0/lastError", LIMIT).await;
    until_displayed(other, "/api/v1/alerts", "/alerts/0/state", "firing").await;
    until("an ingester, a scraper and the ruler to share the rate", async || {
        other.writer.write(&many).await.ok();
        let state = cluster.control_state().await?;
        let mut roles: Vec<_> =
            state.tenant_rates.keys().map(|node| state.members[node].role.to_string()).collect();
        roles.sort();
        roles.dedup();
        if roles == ["ingester", "ruler", "scraper"] {
            Ok(())
        } else {
            Err(format!("{:?}", state.tenant_rates))
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_and_blocks_hold_at_every_entrance_of_a_cluster() {
    let dir = tempfile::tempdir().expect("a directory");
    let kubernetes = KubeApi::start().await.expect("a free port");
    let page: Vec<_> = (0..MANY).map(|id| format!("load{{id=\"{id}\"}} 1\n")).collect();
    let target = ScrapeTarget::start(&page.concat()).await;
    let (cluster, second) = start(dir.path(), &kubernetes).await;
    put_resources(&kubernetes, &target);
    let [own, _, root] = TenantClient::all(cluster.api().address());
    let [own_at_second, other_at_second, _] = TenantClient::all(&second);
    check_rules_and_monitors(&own, &kubernetes).await;
    check_rate(&cluster, &other_at_second).await;

    let block = [("pattern", "count(load)"), ("reason", "ask Ann"), ("include_rules", "true")];
    assert_eq!(own.api.post("/api/v1/admin/blocked_queries", &block).await.expect("an answer").0, 403);
    assert_eq!(root.api.post("/api/v1/admin/blocked_queries", &block).await.expect("an answer").0, 200);
    for client in [&own, &own_at_second] {
        super::brake::until_blocked(&client.api, "count( load )", "ask Ann").await;
    }
    until_displayed(&own, "/api/v1/rules", "/groups/0/rules/1/lastError", "ask Ann").await;
    assert_eq!(
        root.api.post("/api/v1/admin/blocked_queries/remove", &block).await.expect("an answer").0,
        200
    );
    own_at_second.until_values("count(load)", &[MANY as f64]).await;
}
