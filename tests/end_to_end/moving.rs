//! Clusters that move from Thanos to Norn one at a time, step by step as `docs/operations/from-thanos.md` says: what Grafana asks has the
//! same responses after each step.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::differential::{data, prometheus_with};
use crate::grafana::{self, GrafanaCall};
use crate::harness::{ApiClient, NornProcess, free_ports, norn_command, until};
use crate::import::snapshot;
use crate::pushdown::alike;
use crate::real_programs::{RunningProgram, THANOS, required_path};

/// From what time Norn has samples of the first cluster: its first full hour is the next one.
const BEGINS_MS: i64 = data::START_MS + 3_000_000;
const SINCE: &str = "2023-11-14T23:00:00Z";
const REPLICA: &str = "prometheus_replica";
/// What all of Grafana's calls about samples begin with.
const ABOUT_SAMPLES: [&str; 4] = ["/api/v1/query?", "/api/v1/query_range", "/api/v1/label", "/api/v1/series"];

/// A Prometheus with its sidecar.
struct PrometheusWithSidecar {
    dir: PathBuf,
    address: String,
    /// Where the sidecar answers Queriers.
    store: String,
    _programs: [RunningProgram; 2],
}

/// Starts a component of Thanos; returns it with its HTTP and gRPC addresses.
async fn thanos(dir: &Path, component: &str, more: &[String]) -> (RunningProgram, [String; 2]) {
    let binary = required_path(THANOS);
    let port = free_ports(2);
    let [http, grpc] = [port, port + 1].map(|port| format!("127.0.0.1:{port}"));
    let listen = [format!("--http-address={http}"), format!("--grpc-address={grpc}")];
    let arguments = [component].into_iter().chain(listen.iter().chain(more).map(String::as_str));
    let home = dir.join(format!("{component}-{port}"));
    fs::create_dir(&home).expect("a directory");
    let guard = RunningProgram::start(&binary, &arguments.collect::<Vec<_>>(), &home);
    let api = ApiClient::new(&http);
    until("a component of Thanos", async || api.ready().await).await;
    (guard, [http, grpc])
}

impl PrometheusWithSidecar {
    async fn start(dir: &Path, cluster: &str, replica: &str) -> Self {
        let dir = dir.join(format!("{cluster}-{replica}"));
        fs::create_dir(&dir).expect("a directory");
        let labels = format!("{{cluster: {cluster}, prometheus: monitoring/k8s, {REPLICA}: {replica}}}");
        let config = format!("global: {{external_labels: {labels}}}\n");
        let (prometheus, address) = prometheus_with(&config, "", &dir).await;
        data::send(&address).await;
        let flags = [
            format!("--prometheus.url=http://{address}"),
            format!("--tsdb.path={}", dir.join("prometheus-data").display()),
        ];
        let (sidecar, [_, store]) = thanos(&dir, "sidecar", &flags).await;
        Self { dir, address, store, _programs: [prometheus, sidecar] }
    }
}

/// Starts a Querier of Thanos over some stores.
async fn old_querier(dir: &Path, stores: &[&str]) -> (RunningProgram, String) {
    let mut flags = vec![format!("--query.replica-label={REPLICA}")];
    flags.extend(stores.iter().map(|store| format!("--endpoint={store}")));
    let (querier, [http, _]) = thanos(dir, "query", &flags).await;
    (querier, http)
}

/// Starts a cluster of Norn with the external labels of a pair, but for that of the replica; returns it with the addresses for queriers
/// of others and for imports.
async fn cluster(dir: &Path, name: &str) -> (NornProcess, String, String) {
    let home = dir.join(format!("norn-{name}"));
    fs::create_dir(&home).expect("a directory");
    let port = free_ports(3);
    let [far, grpc] = [port + 1, port + 2].map(|port| format!("127.0.0.1:{port}"));
    let text = format!(
        "global: {{external_labels: {{cluster: {name}, prometheus: monitoring/k8s}}}}\nscrape_configs: []\n\
         norn: {{cluster: {{name: {name}}}, global: {{listen_address: '{far}'}}}}\n"
    );
    fs::write(home.join("norn.yml"), text).expect("a file");
    let listen = format!("--grpc.listen-address={grpc}");
    let flags = ["--config.file=norn.yml", "--storage.tsdb.retention.time=50y", &listen];
    (NornProcess::standalone(&home, port, &flags).await, far, grpc)
}

/// Starts a querier over clusters of Norn and stores of Thanos, each given as YAML.
async fn new_querier(dir: &Path, clusters: &[String], stores: &[&str]) -> NornProcess {
    let port = free_ports(1);
    let address = format!("127.0.0.1:{port}");
    let thanos = match stores {
        [] => "[]".to_owned(),
        stores => format!("[{{name: old, addresses: {stores:?}, replica_labels: [{REPLICA}]}}]"),
    };
    let text = format!("norn: {{global: {{clusters: [{}], thanos: {thanos}}}}}\n", clusters.join(", "));
    let file = dir.join(format!("global-{port}.yml"));
    fs::write(&file, text).expect("a file");
    let flags = [
        "querier".to_owned(),
        format!("--config.file={}", file.display()),
        format!("--web.listen-address={address}"),
    ];
    let mut norn = NornProcess::start(dir, &format!("global-{port}"), &address, &flags);
    norn.ready().await;
    norn
}

/// Returns what Grafana's calls about samples get.
async fn responses(address: &str) -> Vec<(GrafanaCall, u16, Value)> {
    let client = reqwest::Client::new();
    let mut responses = Vec::new();
    for call in grafana::calls() {
        let is_known = call.is_known_to_prometheus();
        if !is_known || !ABOUT_SAMPLES.iter().any(|path| call.url().starts_with(path)) {
            continue;
        }
        let (status, response) = grafana::ask(&client, address, &call).await;
        let mut data = grafana::sorted(response).get("data").cloned().unwrap_or_default();
        match &mut data {
            // Queriers of Thanos say there how a query was run.
            Value::Object(members) => drop(members.remove("analysis")),
            // A Querier lists the label that it takes off.
            Value::Array(names) => names.retain(|name| name != REPLICA),
            _ => {}
        }
        responses.push((call, status, data));
    }
    assert!(responses.iter().any(|(_, status, data)| *status == 200 && data.to_string().len() > 1000));
    responses
}

/// Returns whether two results are the same but for a hundredth of each number.
///
/// A Querier adds up what a counter lost by resets before it reads any rate, Norn only where it merges replicas. So a rate right after a
/// reset differs a little, and Norn's is the one that is nearer to Prometheus's.
fn is_near(found: &Value, expected: &Value) -> bool {
    match (found, expected) {
        (Value::Array(found), Value::Array(expected)) => {
            found.len() == expected.len()
                && found.iter().zip(expected).all(|(one, other)| is_near(one, other))
        }
        (Value::Object(found), Value::Object(expected)) => {
            found.len() == expected.len()
                && found.iter().all(|(name, one)| expected.get(name).is_some_and(|other| is_near(one, other)))
        }
        (Value::String(found), Value::String(expected)) => {
            match (found.parse::<f64>(), expected.parse::<f64>()) {
                (Ok(one), Ok(other)) => (one - other).abs() <= 0.01 * other.abs(),
                _ => found == expected,
            }
        }
        _ => found == expected,
    }
}

/// Checks that a server answers as the Querier did before anything moved.
async fn check(address: &str, before: &[(GrafanaCall, u16, Value)], step: &str) {
    let mut wrong = Vec::new();
    for ((call, status, expected), (_, found_status, found)) in before.iter().zip(responses(address).await) {
        let is_same = if call.url().contains("rate%28") { is_near } else { alike };
        if *status != found_status || !is_same(&found, expected) {
            let display = |value: &Value| value.to_string().chars().take(600).collect::<String>();
            wrong.push(format!(
                "{call:?}\n  before {status} {}\n  now    {found_status} {}",
                display(expected),
                display(&found)
            ));
        }
    }
    assert!(wrong.is_empty(), "{step}: {} of {} differ:\n{}", wrong.len(), before.len(), wrong.join("\n"));
}

/// Puts blocks into the bucket, a directory here, as a sidecar does.
fn upload(dir: &Path, blocks: &Path, cluster: &str, replica: &str) -> PathBuf {
    let file = dir.join("bucket.yml");
    let text = format!("type: FILESYSTEM\nconfig: {{directory: {}}}\n", dir.join("bucket").display());
    fs::write(&file, text).expect("a file");
    let labels = [("cluster", cluster), ("prometheus", "monitoring/k8s"), (REPLICA, replica)];
    let mut upload = Command::new(required_path(THANOS));
    upload.args(["tools", "bucket", "upload-blocks", "--objstore.config-file"]).arg(&file);
    upload.arg(format!("--path={}", blocks.display()));
    upload.args(labels.iter().map(|(name, value)| format!("--label={name}={value:?}")));
    let uploaded = upload.output().expect("it starts");
    assert!(uploaded.status.success(), "{}", String::from_utf8_lossy(&uploaded.stderr));
    file
}

/// Imports the blocks of a cluster, its replicas merged.
fn import(bucket: &Path, cluster: &str, grpc: &str, dir: &Path) {
    let mut import = norn_command();
    import.args(["import", "tsdb"]).arg(bucket).args(["--cluster.address", grpc, "--data.dir=data"]);
    import.arg("--config.file=norn.yml");
    import.args(["--block-label", &format!("cluster={cluster}")]);
    import.args(["--replica-label", REPLICA]);
    let imported = import.current_dir(dir).output().expect("the binary starts");
    assert!(imported.status.success(), "{}", String::from_utf8_lossy(&imported.stderr));
}

#[tokio::test]
#[ignore = "needs Thanos and Prometheus 3"]
async fn each_step_from_thanos_leaves_the_answers_as_they_were() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let pair = [
        PrometheusWithSidecar::start(dir, "eu", "a").await,
        PrometheusWithSidecar::start(dir, "eu", "b").await,
    ];
    let us = PrometheusWithSidecar::start(dir, "us", "a").await;
    let stores = [&*pair[0].store, &pair[1].store, &us.store];
    let (old, address) = old_querier(dir, &stores).await;
    until("all stores of the Querier", async || {
        let clusters = ApiClient::new(&address)
            .instant("group by (cluster) (small)", Some(data::START_MS + 60_000))
            .await?;
        if clusters.len() == 2 { Ok(()) } else { Err(format!("{clusters:?}")) }
    })
    .await;
    let before = responses(&address).await;
    drop(old);

    let (eu_norn, eu_far, eu_grpc) = cluster(dir, "eu").await;
    data::send_since(&eu_norn.address, BEGINS_MS).await;
    let (_old, address) = old_querier(dir, &[&stores[..], &[&eu_far]].concat()).await;
    until("Norn among the stores of the Querier", async || {
        let stores = ApiClient::new(&address).data("/api/v1/stores", &[]).await?.to_string();
        if stores.contains(&eu_far) { Ok(()) } else { Err(stores) }
    })
    .await;
    check(&address, &before, "Norn is a replica beside the pair").await;

    let querier = new_querier(dir, &[], &stores).await;
    check(&querier.address, &before, "Norn reads the old stores").await;

    for (replica, server) in ["a", "b"].into_iter().zip(&pair) {
        upload(dir, &snapshot(&server.address, &server.dir).await, "eu", replica);
    }
    let bucket = upload(dir, &snapshot(&us.address, &us.dir).await, "us", "a");
    let flags = [
        format!("--objstore.config-file={}", bucket.display()),
        format!("--data-dir={}", dir.join("store-data").display()),
    ];
    let (old_store, [_, old_address]) = thanos(dir, "store", &flags).await;
    drop(pair);
    let entry =
        |name: &str, address: &str, more: &str| format!("{{name: {name}, addresses: ['{address}']{more}}}");
    let seamed = entry("eu", &eu_far, &format!(", since: '{SINCE}'"));
    let querier = new_querier(dir, &[seamed], &[&old_address, &us.store]).await;
    check(&querier.address, &before, "the pair has ended, and its past is in the bucket").await;

    import(&bucket, "eu", &eu_grpc, &dir.join("norn-eu"));
    drop(old_store);
    let querier = new_querier(dir, &[entry("eu", &eu_far, "")], &[&us.store]).await;
    check(&querier.address, &before, "the past is imported").await;

    let (_us_norn, us_far, us_grpc) = cluster(dir, "us").await;
    import(&bucket, "us", &us_grpc, &dir.join("norn-us"));
    drop(us);
    let clusters = [entry("eu", &eu_far, ""), entry("us", &us_far, "")];
    let querier = new_querier(dir, &clusters, &[]).await;
    check(&querier.address, &before, "the last cluster has moved").await;
}
