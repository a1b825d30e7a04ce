//! Processes that reach no ingester: what they answer, and what a hub makes of it.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use proto::connect::{CallCredentials, Connector};
use proto::key::ClusterKeys;
use serde_json::{Value, json};
use tonic::Code;

use crate::clusters::start_global;
use crate::grpc_auth::call;
use crate::harness::{NornProcess, RemoteWriter, free_ports, now_ms, series, until};
use crate::sources::{Site, ask, becomes, value};

const KEY: &str = "0123456789abcdef0123456789abcdef";
/// What the routes begin with that say nothing about the cluster.
const PROCESS_PATHS: [&str; 12] = [
    "/-/healthy",
    "/-/reload",
    "/docs",
    "/runbooks",
    "/api/v1/openapi.yaml",
    "/api/v1/features",
    "/api/v1/status/buildinfo",
    "/api/v1/status/caller",
    "/api/v1/status/config",
    "/api/v1/status/flags",
    "/api/v1/status/self_metrics",
    "/api/v1/status/walreplay",
];
/// A method of each service on the port for other clusters.
const PUBLIC_METHODS: [&str; 9] = [
    "/norn.clusters.v1.Clusters/Watch",
    "/thanos.info.Info/Info",
    "/thanos.Store/Series",
    "/thanos.Query/Query",
    "/thanos.Rules/Rules",
    "/thanos.Targets/Targets",
    "/thanos.Exemplars/Exemplars",
    "/thanos.Metadata/MetricMetadata",
    "/thanos.Status/TSDBStatistics",
];

/// A process of the cluster `eu`, with a key file of its own.
struct Member {
    role: &'static str,
    name: String,
    http: String,
    grpc: String,
    /// A querier's port for other clusters, or an ingester's for OTLP.
    public: String,
}

impl Member {
    fn new(role: &'static str) -> Self {
        let port = free_ports(3);
        let [http, grpc, public] = [port, port + 1, port + 2].map(|port| format!("127.0.0.1:{port}"));
        Self { role, name: format!("{role}-{port}"), http, grpc, public }
    }

    fn set_key(&self, dir: &Path, key: &str) {
        fs::write(dir.join(format!("{}.key", self.name)), key).expect("a file");
    }

    fn start(&self, dir: &Path, ingesters: &[&Self]) -> NornProcess {
        let Self { role, name, http, grpc, public } = self;
        let ingesters: Vec<Value> =
            ingesters.iter().map(|one| json!({"name": one.name, "address": one.grpc})).collect();
        let mut norn = json!({
            "cluster": {"name": "eu", "shards": 2, "ingesters": ingesters, "key_file": format!("{name}.key")},
            "node": {"name": name, "http_listen_address": http, "grpc_listen_address": grpc},
            "storage": {"path": dir.join(name)},
            "objstore": {"type": "FILESYSTEM", "config": {"directory": dir.join("bucket")}},
        });
        match *role {
            "ingester" => norn["node"]["otlp_listen_address"] = json!(public),
            "querier" => norn["global"] = json!({"listen_address": public}),
            "alertmanager" => norn["alertmanager"] = json!({"config_file": "alertmanager.yml"}),
            _ => {}
        }
        let file = json!({"global": {"external_labels": {"cluster": "eu"}}, "rule_files": ["rules.yml"], "norn": norn});
        self.set_key(dir, KEY);
        fs::write(dir.join(format!("{name}.yml")), file.to_string()).expect("a file");
        NornProcess::start(dir, name, http, &[(*role).to_owned(), format!("--config.file={name}.yml")])
    }
}

fn create_dir() -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    for (name, text) in [
        ("rules.yml", "groups: [{name: load, interval: 1s, rules: [{alert: Overload, expr: load > 50}]}]"),
        ("alertmanager.yml", "{route: {receiver: nobody}, receivers: [{name: nobody}]}"),
    ] {
        fs::write(dir.path().join(name), text).expect("a file");
    }
    dir
}

async fn wait_for_text(norn: &NornProcess, path: &str, expected: &str) {
    until(expected, async || {
        let (_, text) = norn.api().get(path).await?;
        if text.contains(expected) { Ok(()) } else { Err(text) }
    })
    .await;
}

async fn assert_routes_refuse(member: &Member, document: &Value) {
    let client = reqwest::Client::builder().no_proxy().build().expect("a client");
    for route in document["x-routes"].as_array().expect("routes") {
        let path = route["path"].as_str().expect("a path");
        // The server takes a trailing slash away before it looks for a route.
        if path.ends_with('/')
            || route["summary"] == "Web UI"
            || path == "/metrics"
            || PROCESS_PATHS.iter().any(|open| path.starts_with(open))
        {
            continue;
        }
        let url = format!("http://{}{}", member.http, path.replace(['{', '*', '}'], ""));
        let methods = route["methods"].as_array().expect("methods").iter().filter_map(Value::as_str);
        for method in methods.chain(["GET"]) {
            let response = client.request(method.parse().expect("a method"), &url).send().await;
            assert_eq!(response.expect("it answers").status(), 503, "{} {method} {path}", member.role);
        }
    }
}

#[tokio::test]
async fn without_the_control_state_every_role_refuses_as_unavailable() {
    let dir = create_dir();
    let dir = dir.path();
    let ingesters = ["ingester"; 3].map(Member::new);
    let others = ["gateway", "compactor", "scraper", "ruler", "alertmanager", "querier"].map(Member::new);
    let mut document = Value::Null;
    for member in others.iter().chain(&ingesters[..1]) {
        let norn = member.start(dir, &ingesters.each_ref());
        until("the server", async || norn.api().get("/-/healthy").await).await;
        // An ingester does not list its routes yet. The querier before it has them too, since it forwards pushes.
        if member.role != "ingester" {
            document = until("the routes", async || norn.api().json("/api/v1/openapi.yaml").await).await;
        }
        assert_routes_refuse(member, &document).await;
        let keys = ClusterKeys::open(&dir.join(format!("{}.key", member.name))).expect("a key");
        let connector = Connector::new(CallCredentials { keys: Some(Arc::new(keys)), tls: None });
        let mut calls = Vec::new();
        if !["compactor", "alertmanager"].contains(&member.role) {
            calls.extend(proto::METHODS.map(|method| (&member.grpc, method)));
        }
        if member.role == "querier" {
            calls.extend(PUBLIC_METHODS.map(|method| (&member.public, method)));
            assert_eq!(norn.api().get("/query").await.expect("it answers").0, 200);
        }
        // Ingesters find each other by this service.
        calls.retain(|(_, method)| member.role != "ingester" || !method.contains(".Control/"));
        for (address, method) in calls {
            let code = call(connector.channel(address).expect("an address"), method).await;
            assert_eq!(code, Code::Unavailable, "{} {method}", member.role);
        }
    }
}

#[tokio::test]
async fn a_hub_reads_a_cluster_by_a_querier_that_can_or_says_why_none_can() {
    let dir = create_dir();
    let dir = dir.path();
    let [ingester, ruler, first, second] = ["ingester", "ruler", "querier", "querier"].map(Member::new);
    let us = Site::plain(dir, "cluster: us").await;
    us.write(&[series("load", &[], vec![(now_ms(), 10.0)])]).await;
    let _first = first.start(dir, &[&ingester]);
    let entry = json!([{"name": "eu", "addresses": [first.public, second.public]}]);
    fs::write(dir.join("eu.yml"), entry.to_string()).expect("a file");
    let hub = start_global(dir, "hub", &[("us", &us.address)], "    cluster_files: [eu.yml]\n").await;
    wait_for_text(&hub, "/api/v1/stores", "does not know its cluster yet").await;
    assert_eq!(ask(&hub, "sum(load)", &[]).await["errorType"], "unavailable");

    let mut storing = ingester.start(dir, &[&ingester]);
    let _ruler = ruler.start(dir, &[&ingester]);
    let load = [series("load", &[], vec![(now_ms(), 90.0)])];
    let writer = RemoteWriter::new(&ingester.http);
    until("a write", async || writer.write(&load).await).await;
    becomes(&hub, "sum(load)", "100").await;

    // Another key cuts the running querier off from its ingester.
    first.set_key(dir, &KEY.replace('0', "f"));
    wait_for_text(&hub, "/api/v1/stores", "no leader answers for 2 of its 2 shards").await;
    let _second = second.start(dir, &[&ingester]);
    becomes(&hub, "sum(load)", "100").await;
    wait_for_text(&hub, "/api/v1/alerts", "Overload").await;

    storing.kill();
    wait_for_text(&hub, "/api/v1/stores", "2 of its 2 shards: its querier cannot reach a majority").await;
    // This is the cluster's answer. Had it waited for a leader, the hub would have given up on it first.
    wait_for_text(&hub, "/api/v1/query?query=sum(load)&partial_response=true", "this querier's probe").await;
    becomes(&hub, "load{cluster='us'}", "10").await;
    assert_eq!(value(&ask(&hub, "sum(load)", &[]).await), None);
    wait_for_text(&hub, "/api/v1/label/cluster/values?match[]=load&partial_response=true", r#"["eu","us"]"#)
        .await;
    wait_for_text(&hub, "/api/v1/alerts", r#"cluster \"eu\": partial result: rules are not evaluated"#).await;
}
