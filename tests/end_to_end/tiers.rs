//! Hubs over hubs, and lists of clusters that are wrong or change: what the answers and the status say.

mod shapes;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use proto::clusters::clusters_client::ClustersClient;
use proto::clusters::scope::Completeness;
use proto::clusters::{MetadataRequest, Scope, WatchRequest};
use serde_json::{Value, json};

use crate::clusters::start_cluster;
use crate::harness::relay::{LinkQuality, NetworkRelay};
use crate::harness::{NornProcess, RemoteWriter, free_ports, now_ms, series, until};
use crate::sources::{Site, ask, becomes, value};

const PARTIAL: [(&str, &str); 1] = [("partial_response", "true")];

/// A querier without a cluster, which other queriers may read.
struct Hub {
    norn: NornProcess,
    /// Where other queriers ask.
    address: String,
    dir: PathBuf,
    name: String,
    arguments: Vec<String>,
}

impl Hub {
    async fn start(dir: &Path, name: &str, global: Value) -> Self {
        Self::start_at(dir, name, free_ports(2), global, &[]).await
    }

    /// `global` is its section `norn.global`. Other queriers ask at the port after `port`.
    async fn start_at(dir: &Path, name: &str, port: u16, mut global: Value, flags: &[&str]) -> Self {
        let [http, address] = [port, port + 1].map(|port| format!("127.0.0.1:{port}"));
        global["listen_address"] = json!(address);
        fs::write(dir.join(format!("{name}.yml")), json!({"norn": {"global": global}}).to_string())
            .expect("a file");
        let mut arguments = vec![
            "querier".to_owned(),
            format!("--config.file={name}.yml"),
            format!("--web.listen-address={http}"),
        ];
        arguments.extend(flags.iter().map(|flag| (*flag).to_owned()));
        let mut norn = NornProcess::start(dir, name, &http, &arguments);
        norn.ready().await;
        Self { norn, address, dir: dir.to_owned(), name: name.to_owned(), arguments }
    }

    async fn restart(&mut self) {
        self.norn.kill();
        self.norn = NornProcess::start(&self.dir, &self.name, &self.norn.address, &self.arguments);
        self.norn.ready().await;
    }

    /// Returns the errors in `/api/v1/stores`, in one text.
    async fn errors(&self) -> String {
        let stores = self.norn.api().data("/api/v1/stores", &[]).await.expect("it answers");
        stores["query"]
            .as_array()
            .expect("a list")
            .iter()
            .filter_map(|store| store["lastError"].as_str())
            .collect()
    }

    async fn wait_for_error(&self, expected: &str) {
        until(expected, async || {
            let errors = self.errors().await;
            if errors.contains(expected) { Ok(()) } else { Err(errors) }
        })
        .await;
    }

    async fn wait_for_metric(&self, expected: &str) {
        until(expected, async || {
            let (_, text) = self.norn.api().get("/metrics").await?;
            if text.lines().any(|line| line == expected) { Ok(()) } else { Err("no such line".to_owned()) }
        })
        .await;
    }

    /// Returns the status of the response to an alert rule of Grafana.
    async fn ask_as_alert(&self, query: &str) -> u16 {
        let url = format!("{}/api/v1/query?query={query}", self.norn.api().url());
        let response = reqwest::Client::new().get(url).header("FromAlert", "true").send().await;
        response.expect("it answers").status().as_u16()
    }
}

fn entry(name: &str, address: &str) -> Value {
    json!({"name": name, "addresses": [address]})
}

fn labelled_entry(name: &str, address: &str) -> Value {
    json!({"name": name, "addresses": [address], "external_labels": {"cluster": name}})
}

/// Starts a cluster with one series `load`.
async fn start_leaf(dir: &Path, name: &str, load: f64) -> Site {
    let site = Site::plain(dir, &format!("cluster: {name}")).await;
    site.write(&[series("load", &[], vec![(now_ms(), load)])]).await;
    site
}

/// Starts `eu` with a load of 1, to which the spoke `edge` has sent a load of 64. Returns it with its address for other queriers.
async fn start_with_spoke(dir: &Path) -> (NornProcess, String) {
    let (mut eu, address) = start_cluster(dir, "eu", "").await;
    let sent = [
        series("load", &[], vec![(now_ms(), 1.0)]),
        series("load", &[("cluster", "edge")], vec![(now_ms(), 64.0)]),
    ];
    RemoteWriter::new(&eu.address).write(&sent).await.expect("acknowledged");
    // A querier scans its series when it starts.
    eu.kill();
    let port = eu.address.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).expect("a port");
    (NornProcess::standalone(&dir.join("eu"), port, &["--config.file=norn.yml"]).await, address)
}

#[tokio::test]
async fn a_spoke_is_missed_while_its_receiver_is_away_also_after_a_restart() {
    const SUM: &str = "sum(load{cluster=~'edge|us'})";
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let ((mut eu, at_eu), us) = tokio::join!(start_with_spoke(dir), start_leaf(dir, "us", 2.0));
    let clusters = [labelled_entry("eu", &at_eu), labelled_entry("us", &us.address)];
    let mut hub = Hub::start(dir, "hub", json!({"clusters": clusters})).await;
    becomes(&hub.norn, SUM, "66").await;
    until("the announcement of the spoke", async || {
        let explained = ask(&hub.norn, "load{cluster='us'}", &[("explain", "true")]).await.to_string();
        if explained.contains("the query excludes") { Ok(()) } else { Err(explained) }
    })
    .await;
    eu.kill();
    for (selector, expected) in [
        ("load", json!(["edge", "eu", "us"])),
        ("other", json!(["eu"])),
        ("load{cluster='eu'}", json!(["eu"])),
    ] {
        let response = hub.norn.api().ask("/api/v1/label/cluster/values", &[("match[]", selector)]).await;
        let values: Value = serde_json::from_str(&response.expect("it answers").1).expect("JSON");
        assert_eq!(values["data"], expected, "{selector}");
    }
    hub.restart().await;
    let response = ask(&hub.norn, SUM, &PARTIAL).await;
    assert!(response["warnings"].to_string().contains(r#"cluster \"eu\""#), "{response}");
    assert_eq!(hub.ask_as_alert(SUM).await, 503);
    assert_eq!(hub.ask_as_alert("load{cluster='us'}").await, 200);
}

#[tokio::test]
async fn a_replica_that_does_not_know_a_cluster_answers_for_the_others() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let (eu, us) = tokio::join!(start_leaf(dir, "eu", 1.0), start_leaf(dir, "us", 2.0));
    let region =
        Hub::start(dir, "region", json!({"clusters": [entry("eu", &eu.address), entry("us", &us.address)]}))
            .await;
    let mut client =
        ClustersClient::connect(format!("http://{}", region.address)).await.expect("it is reached");
    let mut watch = client.watch(WatchRequest {}).await.expect("it answers").into_inner();
    let announced = watch.message().await.expect("it announces").expect("an announcement");
    let scope = Scope {
        clusters: vec![announced.clusters[0].uuid.clone(), "unknown".to_owned()],
        names: [("unknown".to_owned(), "asia".to_owned())].into(),
        completeness: Completeness::Partial.into(),
        ..Default::default()
    };
    let request = |scope| MetadataRequest { scope: Some(scope), family: String::new() };
    let response = client.metadata(request(scope.clone())).await.expect("it answers").into_inner();
    assert_eq!(
        response.warnings,
        [r#"partial result: cluster "asia": it is not behind this querier any more"#]
    );
    let exact = Scope { completeness: Completeness::Exact.into(), ..scope.clone() };
    assert_eq!(
        client.metadata(request(exact)).await.expect_err("asia is missing").code(),
        tonic::Code::Unavailable
    );
    let circling = Scope { path: vec![announced.querier], ..scope };
    let refusal = client.metadata(request(circling)).await.expect_err("it has been here");
    assert!(refusal.message().contains("has returned"), "{refusal}");
}

#[tokio::test]
async fn a_slow_leaf_costs_only_itself() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let (eu, us) = tokio::join!(start_leaf(dir, "eu", 1.0), start_leaf(dir, "us", 2.0));
    let relay = NetworkRelay::start(&eu.address).await;
    let region = Hub::start(
        dir,
        "region",
        json!({"clusters": [entry("eu", &relay.address), entry("us", &us.address)]}),
    )
    .await;
    let clusters = json!({"clusters": [entry("region", &region.address)]});
    let top = Hub::start_at(dir, "top", free_ports(2), clusters, &["--query.cluster-timeout=2s"]).await;
    becomes(&top.norn, "sum(load)", "3").await;
    // Reads take longer than the top waits, while keepalives still arrive in time.
    relay.set(LinkQuality::Open(Duration::from_millis(1500)));
    until("an answer without the slow leaf", async || {
        let response = ask(&top.norn, "sum(load)", &PARTIAL).await;
        let is_named = response["warnings"].to_string().contains(r#"cluster \"eu\": no answer within"#);
        if value(&response) == Some("2") && is_named { Ok(()) } else { Err(response.to_string()) }
    })
    .await;
}

#[tokio::test]
async fn a_rule_keeps_its_alert_when_the_hub_below_restarts_in_an_outage() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let mut eu = start_leaf(dir, "eu", 1.0).await;
    let mut region = Hub::start(dir, "region", json!({"clusters": [entry("eu", &eu.address)]})).await;
    let rules = json!({"groups": [{"name": "g", "interval": "1s", "rules": [{"alert": "High", "expr": "load{cluster='eu'}"}]}]});
    fs::write(dir.join("rules.yml"), rules.to_string()).expect("a file");
    let clusters = format!("clusters: [{}]", entry("region", &region.address));
    let top = Site::start(dir, "cluster: top", (&clusters, "rule_files: [../rules.yml]"), &[]).await.norn;
    let wait_for_rule = async |expected_error: &str| {
        until("a rule that fires", async || {
            let rules = top.api().data("/api/v1/rules", &[("clusters", "top")]).await?;
            let rule = &rules["groups"][0]["rules"][0];
            let has_error = rule["lastError"].as_str().unwrap_or_default().contains(expected_error);
            if rule["state"] == "firing" && has_error { Ok(()) } else { Err(rules.to_string()) }
        })
        .await;
    };
    wait_for_rule("").await;
    region.norn.kill();
    eu.norn.kill();
    region.restart().await;
    wait_for_rule(r#"cluster "eu": it cannot be reached"#).await;
}

#[tokio::test]
async fn an_empty_file_is_rejected_and_equal_labels_are_reported() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let (eu, twin) = tokio::join!(start_leaf(dir, "eu", 1.0), start_leaf(dir, "eu", 2.0));
    let write = |name: &str, text: &str| {
        fs::create_dir_all(dir.join("lists")).expect("a directory");
        fs::write(dir.join("lists").join(name), text).expect("a file");
    };
    let hub = Hub::start(dir, "hub", json!({"cluster_files": ["lists/*.yml"]})).await;
    write("eu.yml", &json!([entry("eu", &eu.address)]).to_string());
    becomes(&hub.norn, "sum(load)", "1").await;
    write("eu.yml", "");
    hub.wait_for_metric(r#"norn_files_rejected{kind="list of clusters"} 1"#).await;
    assert_eq!(value(&ask(&hub.norn, "sum(load)", &[]).await), Some("1"));

    write("eu.yml", &json!([entry("eu", &eu.address)]).to_string());
    write("twin.yml", &json!([entry("twin", &twin.address)]).to_string());
    hub.wait_for_metric(r#"norn_files_rejected{kind="list of clusters"} 0"#).await;
    hub.wait_for_error(r#"clusters "eu" and "twin" have the same external labels"#).await;
    assert_eq!(hub.ask_as_alert("sum(load)").await, 503);
    write("twin.yml", "[]");
    becomes(&hub.norn, "sum(load)", "1").await;
    assert_eq!(hub.errors().await, "");
}

#[tokio::test]
async fn a_source_of_thanos_that_a_hub_does_not_pass_on_is_named() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let (eu, old) = tokio::join!(start_leaf(dir, "eu", 1.0), start_leaf(dir, "old", 2.0));
    let stores = [entry("old", &old.address)];
    let region =
        Hub::start(dir, "region", json!({"clusters": [entry("eu", &eu.address)], "thanos": stores})).await;
    let clusters = [entry("region", &region.address)];
    let top = Hub::start(dir, "top", json!({"clusters": clusters})).await;
    let response = ask(&top.norn, "sum(load)", &[]).await;
    assert_eq!(value(&response), Some("1"), "{response}");
    assert!(
        response["warnings"].to_string().contains(r#"does not pass on its Thanos source \"old\""#),
        "{response}"
    );
    let complete = Hub::start(dir, "complete", json!({"clusters": clusters, "thanos": stores})).await;
    becomes(&complete.norn, "sum(load)", "3").await;
}

#[test]
fn an_error_in_alerting_stops_a_hub() {
    let dir = tempfile::tempdir().expect("a directory");
    let alerting = json!({"alertmanagers": [{"static_configs": [{"targets": ["http://127.0.0.1:9093/"]}]}]});
    let file = json!({"alerting": alerting, "norn": {"global": {"clusters": []}}});
    fs::write(dir.path().join("hub.yml"), file.to_string()).expect("a file");
    let listen = format!("--web.listen-address=127.0.0.1:{}", free_ports(1));
    let refusal = NornProcess::refuses(dir.path(), &["querier", "--config.file=hub.yml", &listen]);
    assert!(refusal.text.contains("alerting"), "{}", refusal.text);
}
