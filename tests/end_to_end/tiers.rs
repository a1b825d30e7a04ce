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
use crate::harness::{
    BinaryRelease, NornProcess, RemoteWriter, WebhookInbox, free_ports, norn_command, now_ms, run_command,
    series, until,
};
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
    /// The binary of an earlier release, if it runs one.
    earlier: Option<PathBuf>,
}

impl Hub {
    async fn start(dir: &Path, name: &str, global: Value) -> Self {
        Self::start_at(dir, name, free_ports(2), global, &[]).await
    }

    /// `global` is its section `norn.global`. Other queriers ask at the port after `port`.
    async fn start_at(dir: &Path, name: &str, port: u16, global: Value, flags: &[&str]) -> Self {
        Self::start_with_file(None, dir, name, port, json!({"norn": {"global": global}}), flags).await
    }

    async fn start_with_file(
        earlier: Option<&Path>,
        dir: &Path,
        name: &str,
        port: u16,
        mut file: Value,
        flags: &[&str],
    ) -> Self {
        let [http, address] = [port, port + 1].map(|port| format!("127.0.0.1:{port}"));
        file["norn"]["global"]["listen_address"] = json!(address);
        fs::write(dir.join(format!("{name}.yml")), file.to_string()).expect("a file");
        let mut arguments = vec![
            "querier".to_owned(),
            format!("--config.file={name}.yml"),
            format!("--web.listen-address={http}"),
        ];
        arguments.extend(flags.iter().map(|flag| (*flag).to_owned()));
        let mut norn = NornProcess::start_release(choose_release(earlier), dir, name, &http, &arguments);
        norn.ready().await;
        let earlier = earlier.map(Path::to_owned);
        Self { norn, address, dir: dir.to_owned(), name: name.to_owned(), arguments, earlier }
    }

    async fn restart(&mut self) {
        self.norn.kill();
        let release = choose_release(self.earlier.as_deref());
        self.norn =
            NornProcess::start_release(release, &self.dir, &self.name, &self.norn.address, &self.arguments);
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

fn choose_release(earlier: Option<&Path>) -> BinaryRelease<'_> {
    earlier.map_or(BinaryRelease::Today, BinaryRelease::Earlier)
}

/// Returns the section `alerting` for one Alertmanager.
fn alerting(address: &str) -> Value {
    json!({"alertmanagers": [{"static_configs": [{"targets": [address]}]}]})
}

/// Waits for the alarm for configurations, and returns its description.
async fn wait_for_rejection(inbox: &WebhookInbox) -> String {
    let (_, alarm) = until("an alarm", async || inbox.alerts().pop().ok_or_else(String::new)).await;
    assert_eq!(alarm["labels"]["alertname"], "NornConfigurationRejected", "{alarm}");
    alarm["annotations"]["description"].to_string()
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
async fn the_name_of_a_region_chooses_its_clusters_on_any_route() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let (eu, us) = tokio::join!(start_leaf(dir, "eu", 1.0), start_leaf(dir, "us", 2.0));
    let west = Hub::start(dir, "west", json!({"clusters": [entry("eu", &eu.address)]})).await;
    let east =
        Hub::start(dir, "east", json!({"clusters": [entry("eu", &eu.address), entry("us", &us.address)]}))
            .await;
    let top = Hub::start(
        dir,
        "top",
        json!({"clusters": [entry("west", &west.address), entry("east", &east.address)]}),
    )
    .await;
    becomes(&top.norn, "sum(load)", "3").await;
    for (region, expected) in [("west", "1"), ("east", "3")] {
        let response = ask(&top.norn, "sum(load)", &[("clusters", region)]).await;
        assert_eq!(value(&response), Some(expected), "{region}: {response}");
    }
}

#[tokio::test]
async fn a_dead_region_does_not_hide_a_cluster_that_another_has_lost() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let (eu, mut us) = tokio::join!(start_leaf(dir, "eu", 1.0), start_leaf(dir, "us", 2.0));
    let both = [labelled_entry("eu", &eu.address), labelled_entry("us", &us.address)];
    let mut west = Hub::start(dir, "west", json!({"clusters": both})).await;
    let through_west = [entry("west", &west.address), labelled_entry("us", &us.address)];
    let mut east = Hub::start(dir, "east", json!({"clusters": through_west})).await;
    let regions = [entry("west", &west.address), entry("east", &east.address)];
    let top = Hub::start(dir, "top", json!({"clusters": regions})).await;
    becomes(&top.norn, "sum(load)", "3").await;
    until("both regions", async || {
        let errors = top.errors().await;
        if errors.is_empty() { Ok(()) } else { Err(errors) }
    })
    .await;
    west.norn.kill();
    top.wait_for_metric(r#"norn_querier_remote_up{entry="west"} 0"#).await;
    us.norn.kill();
    top.wait_for_error(r#"cluster "us""#).await;
    assert!(!top.errors().await.contains(r#"cluster "eu""#), "the error of west stands for it");
    // Now `east` knows only the entries' names and labels.
    east.restart().await;
    top.wait_for_error(r#"cluster "west""#).await;
    top.wait_for_error(r#"cluster "us""#).await;
    let response = ask(&top.norn, "sum(load)", &PARTIAL).await;
    assert!(response["warnings"].to_string().contains(r#"cluster \"us\""#), "{response}");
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
    let wait_for_rule = async |hold_reason: Option<&str>| {
        until("a rule that fires", async || {
            let rules = top.api().data("/api/v1/rules", &[("clusters", "top")]).await?;
            let rule = &rules["groups"][0]["rules"][0];
            let has_reason = rule["heldAlerts"]["reason"].as_str() == hold_reason;
            if rule["state"] == "firing" && has_reason { Ok(()) } else { Err(rules.to_string()) }
        })
        .await;
    };
    wait_for_rule(None).await;
    region.norn.kill();
    eu.norn.kill();
    region.restart().await;
    wait_for_rule(Some("its cluster did not answer")).await;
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
    let inbox = WebhookInbox::start().await;
    let file =
        json!({"alerting": alerting(&inbox.address), "norn": {"global": {"cluster_files": ["lists/*.yml"]}}});
    let hub = Hub::start_with_file(None, dir, "hub", free_ports(2), file, &[]).await;
    write("eu.yml", &json!([entry("eu", &eu.address)]).to_string());
    becomes(&hub.norn, "sum(load)", "1").await;
    write("eu.yml", "");
    hub.wait_for_metric(r#"norn_files_rejected{kind="list of clusters"} 1"#).await;
    assert_eq!(value(&ask(&hub.norn, "sum(load)", &[]).await), Some("1"));
    let description = wait_for_rejection(&inbox).await;
    assert!(description.contains("eu.yml: is empty"), "{description}");

    write("eu.yml", &json!([entry("eu", &eu.address)]).to_string());
    write("twin.yml", &json!([entry("twin", &twin.address)]).to_string());
    hub.wait_for_metric(r#"norn_files_rejected{kind="list of clusters"} 0"#).await;
    hub.wait_for_error(r#"clusters "eu" and "twin" have the same external labels"#).await;
    assert_eq!(hub.ask_as_alert("sum(load)").await, 503);
    for (site, sender) in [(&eu, "a"), (&twin, "b")] {
        site.write(&[series("sent", &[("sender", sender)], vec![(now_ms(), 1.0)])]).await;
    }
    assert_eq!(hub.ask_as_alert("sum(sent)").await, 200, "they share no series of this metric");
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

#[tokio::test]
async fn a_hub_starts_with_an_empty_file_and_no_answer_passes_for_complete() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let (eu, us) = tokio::join!(start_leaf(dir, "eu", 1.0), start_leaf(dir, "us", 2.0));
    let write = |name: &str, text: &str| fs::write(dir.join(name), text).expect("a file");
    write("eu.list", "[]");
    write("us.list", "");
    let inbox = WebhookInbox::start().await;
    let file =
        json!({"alerting": alerting(&inbox.address), "norn": {"global": {"cluster_files": ["*.list"]}}});
    let region =
        Hub::start_with_file(None, dir, "region", free_ports(2), file, &["--web.enable-lifecycle"]).await;
    let top = Hub::start(dir, "top", json!({"clusters": [entry("region", &region.address)]})).await;
    assert!(region.norn.log_text().contains("a file of clusters is empty"));
    write("eu.list", &json!([entry("eu", &eu.address)]).to_string());
    for hub in [&region, &top] {
        for query in ["sum(load)", "load{cluster='eu'}"] {
            until("an answer with a warning", async || {
                let response = ask(&hub.norn, query, &[]).await;
                assert!(
                    response["status"] != "success" || response["warnings"].to_string().contains("us.list"),
                    "{response}"
                );
                if value(&response) == Some("1") { Ok(()) } else { Err(response.to_string()) }
            })
            .await;
        }
        assert_eq!(hub.ask_as_alert("sum(load)").await, 503);
        hub.wait_for_error("this file is empty").await;
    }
    let description = wait_for_rejection(&inbox).await;
    assert!(description.contains("us.list: is empty"), "{description}");
    let (status, refusal) = region.norn.api().post("/-/reload", &[]).await.expect("it answers");
    assert!(status == 500 && refusal.contains("us.list: is empty"), "{status}: {refusal}");
    for arguments in [&["check", "config", "region.yml"][..], &["doctor", "--config.file=region.yml"]] {
        let mut command = norn_command();
        command.args(arguments).current_dir(dir);
        assert!(run_command(command).await.is_err(), "{arguments:?}");
    }

    write("us.list", &json!([entry("us", &us.address)]).to_string());
    becomes(&top.norn, "sum(load)", "3").await;
    assert_eq!(region.norn.api().post("/-/reload", &[]).await.expect("it answers").0, 200);
    region.wait_for_metric(r#"norn_alarm_causes{alarm="NornConfigurationRejected"} 0"#).await;
}

#[tokio::test]
async fn an_absent_file_that_is_named_counts_as_an_empty_one() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let (eu, us) = tokio::join!(start_leaf(dir, "eu", 1.0), start_leaf(dir, "us", 2.0));
    fs::write(dir.join("eu.list"), json!([entry("eu", &eu.address)]).to_string()).expect("a file");
    let hub = Hub::start(dir, "hub", json!({"cluster_files": ["eu.list", "us.list"]})).await;
    hub.wait_for_error("this file is empty").await;
    assert_eq!(hub.ask_as_alert("sum(load)").await, 503);
    let federated = hub.norn.api().get("/federate?match[]=load").await.expect("it answers");
    assert_eq!(federated.0, 503, "{}", federated.1);
    fs::write(dir.join("us.list"), json!([entry("us", &us.address)]).to_string()).expect("a file");
    becomes(&hub.norn, "sum(load)", "3").await;
    fs::remove_file(dir.join("us.list")).expect("it is there");
    hub.wait_for_metric(r#"norn_files_rejected{kind="list of clusters"} 1"#).await;
    assert_eq!(value(&ask(&hub.norn, "sum(load)", &[]).await), Some("3"));
}

#[tokio::test]
async fn a_hub_starts_with_an_error_in_alerting_and_lists_an_alarm() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let file = json!({"alerting": alerting("http://127.0.0.1:9/"), "norn": {"global": {"clusters": []}}});
    let hub = Hub::start_with_file(None, dir, "hub", free_ports(2), file, &["--web.enable-lifecycle"]).await;
    assert!(hub.norn.log_text().contains("the configuration is invalid"));
    hub.wait_for_metric("prometheus_config_last_reload_successful 0").await;
    until("the alarm", async || {
        let alarms = hub.norn.api().json("/api/v1/rules").await?["data"]["alarms"].to_string();
        if alarms.contains("NornConfigurationRejected") { Ok(()) } else { Err(alarms) }
    })
    .await;
    let (status, refusal) = hub.norn.api().post("/-/reload", &[]).await.expect("it answers");
    assert!(status == 500 && refusal.contains("alerting"), "{status}: {refusal}");

    let text = fs::read_to_string(dir.join("hub.yml")).expect("a file");
    let inbox = WebhookInbox::start().await;
    fs::write(dir.join("hub.yml"), text.replace("http://127.0.0.1:9/", &inbox.address)).expect("a file");
    assert_eq!(hub.norn.api().post("/-/reload", &[]).await.expect("it answers").0, 200);
    hub.wait_for_metric(r#"norn_alarm_causes{alarm="NornConfigurationRejected"} 0"#).await;
}

#[tokio::test]
async fn a_site_that_began_with_a_copy_of_a_disk_is_reported_in_any_tier() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let (mut original, _) = start_cluster(dir, "eu", "").await;
    let sent = [series("load", &[], vec![(now_ms(), 1.0)])];
    RemoteWriter::new(&original.address).write(&sent).await.expect("acknowledged");
    original.stop().await;
    let copied = std::process::Command::new("cp").args(["-a", "eu", "us"]).current_dir(dir).status();
    assert!(copied.is_ok_and(|status| status.success()));
    let (_eu, at_eu) = start_cluster(dir, "eu", "").await;
    let port = free_ports(2);
    let at_us = format!("127.0.0.1:{}", port + 1);
    let text = fs::read_to_string(dir.join("eu/norn.yml")).expect("a file");
    let text = text.replace(&at_eu, &at_us).replace("{cluster: eu}", "{cluster: us}");
    fs::write(dir.join("us/norn.yml"), text).expect("a file");
    let _us = NornProcess::standalone(&dir.join("us"), port, &["--config.file=norn.yml"]).await;

    let west = Hub::start(dir, "west", json!({"clusters": [entry("eu", &at_eu)]})).await;
    let east = Hub::start(dir, "east", json!({"clusters": [entry("us", &at_us)]})).await;
    for (name, clusters) in [
        ("hub", [entry("eu", &at_eu), entry("us", &at_us)]),
        ("top", [entry("west", &west.address), entry("east", &east.address)]),
    ] {
        let hub = Hub::start(dir, name, json!({"clusters": clusters})).await;
        hub.wait_for_error(r#"cluster "us": it has the id of "eu""#).await;
        let response = ask(&hub.norn, "sum(load)", &PARTIAL).await;
        assert_eq!(value(&response), Some("1"), "{response}");
        assert!(response["warnings"].to_string().contains(r#"\"us\": it has the id of"#), "{response}");
        assert_eq!(hub.ask_as_alert("sum(load)").await, 503);
        let mut doctor = norn_command();
        doctor.args(["doctor", &format!("--config.file={name}.yml")]).current_dir(dir);
        let report = doctor.output().expect("it runs");
        assert!(
            !report.status.success() && String::from_utf8_lossy(&report.stdout).contains("it has the id of"),
            "{report:?}"
        );
    }
}

/// Returns the entry of a cluster that took over a minute ago.
fn successor_entry(name: &str, address: &str) -> Value {
    let since = jiff::Timestamp::from_millisecond(now_ms() - 60_000).expect("a time");
    json!({"name": name, "addresses": [address], "since": since.to_string()})
}

#[tokio::test]
async fn a_successor_behind_a_hub_ends_the_old_cluster_and_does_not_hide_its_loss() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let new = start_leaf(dir, "us", 3.0).await;
    let region =
        Hub::start(dir, "region", json!({"clusters": [successor_entry("us-2", &new.address)]})).await;
    let reads_region = format!("clusters: [{}]", entry("region", &region.address));
    let mut old = Site::start(dir, "cluster: us", (&reads_region, ""), &[]).await;
    old.write(&[series("load", &[("pod", "old")], vec![(now_ms(), 2.0)])]).await;
    let clusters = [entry("region", &region.address), labelled_entry("us", &old.address)];
    let mut top = Hub::start(dir, "top", json!({"clusters": clusters})).await;
    becomes(&top.norn, "sum(load)", "3").await;
    becomes(&old.norn, "sum(load)", "3").await;
    let as_its_rules = ask(&old.norn, "sum(load)", &[("as_cluster", "us")]).await;
    assert_eq!(value(&as_its_rules), Some("2"), "{as_its_rules}");

    old.norn.kill();
    top.restart().await;
    until("the region's announcement", async || {
        let stores = top.norn.api().data("/api/v1/stores", &[]).await?;
        if stores["query"][0]["lastError"].is_null() { Ok(()) } else { Err(stores.to_string()) }
    })
    .await;
    let past = ask(&top.norn, "sum(load offset 1h)", &[]).await;
    assert!(past["error"].to_string().contains(r#"cluster \"us\""#), "{past}");
}

#[tokio::test]
async fn a_choice_of_clusters_warns_of_a_successor_that_has_never_answered() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let old = start_leaf(dir, "us", 2.0).await;
    let nobody = format!("127.0.0.1:{}", free_ports(1));
    let clusters = [entry("us", &old.address), successor_entry("us-2", &nobody)];
    let region = Hub::start(dir, "region", json!({"clusters": clusters})).await;
    let top = Hub::start(dir, "top", json!({"clusters": [entry("region", &region.address)]})).await;
    for hub in [&region, &top] {
        for parameter in ["clusters", "as_cluster"] {
            until("the old cluster's value, with a warning", async || {
                let response = ask(&hub.norn, "sum(load)", &[(parameter, "us")]).await;
                let is_named = response["warnings"].to_string().contains("us-2");
                if value(&response) == Some("2") && is_named { Ok(()) } else { Err(response.to_string()) }
            })
            .await;
        }
        assert_eq!(hub.ask_as_alert("sum(load)&clusters=us").await, 503);
    }
}
