//! From one process to a cluster, as `docs/operations/from-one-process.md` says, and the number of replicas from then on.

use std::fs;
use std::path::Path;
use std::time::Duration;

use serde_json::json;

use crate::harness::{
    ApiClient, LocalCluster, NO_SCRAPES, NornProcess, RemoteWriter, SHIP_EACH_SECOND, free_ports, now_ms,
    recover_bucket, series, until,
};
use crate::long_views::norn;
use crate::recovery::{begin, count, files, not_ready};

const ROUTES: &str = "--alertmanager.config-file=routes.yml";
const INGESTERS: [&str; 3] = ["ingester-0", "ingester-1", "ingester-2"];

/// Writes the file that configures a directory as a bucket, and returns its flag.
fn bucket(dir: &Path, name: &str) -> String {
    fs::create_dir_all(dir.join(name)).expect("a directory");
    let text = format!("{{type: FILESYSTEM, config: {{directory: {}}}}}", dir.join(name).display());
    let path = dir.join(format!("{name}.yml"));
    // Writing it again would empty it for a moment, and a starting process may be reading it.
    if !path.exists() {
        fs::write(path, text).expect("a file");
    }
    format!("--objstore.config-file={name}.yml")
}

async fn write(norn: &NornProcess, time_ms: i64) {
    let samples = [series("kept", &[], vec![(time_ms, 1.0)])];
    RemoteWriter::new(&norn.address).write(&samples).await.expect("acknowledged");
}

async fn stop(mut norn: NornProcess) {
    norn.signal("TERM");
    assert!(norn.ended().await.success(), "{}", norn.log_text());
}

/// Waits until all shards have so many replicas, and returns the warnings of the cluster's status.
async fn wait_for_replicas(api: &ApiClient, replicas: usize) -> String {
    until("the replicas of all shards", async || {
        let status = api.json("/api/v1/status/cluster").await?;
        let shards = status["data"]["shards"].as_array().ok_or("no shards")?;
        let is_done = shards.iter().all(|shard| {
            shard["settled"] == true && shard["replicas"].as_array().is_some_and(|all| all.len() == replicas)
        });
        if is_done { Ok(status["warnings"].to_string()) } else { Err(status.to_string()) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_process_becomes_a_cluster_that_survives_a_lost_ingester() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    fs::write(dir.join("routes.yml"), "{route: {receiver: r}, receivers: [{name: r}]}").expect("a file");
    fs::write(dir.join("prometheus.yml"), NO_SCRAPES).expect("a file");
    // One replica is what releases before 0.5.0 stored for a single process.
    fs::write(dir.join("one.yml"), "norn: {cluster: {replicas: 1}}").expect("a file");
    let flags = ["--config.file=one.yml", "--data.dir=single", ROUTES, &bucket(dir, "bucket")];
    let single = start_single(dir, &flags).await;
    write(&single, now_ms()).await;
    let silence = json!({
        "matchers": [{ "name": "job", "value": "a", "isRegex": false }],
        "startsAt": "2020-01-01T00:00:00Z", "endsAt": "2100-01-01T00:00:00Z", "createdBy": "a", "comment": "b",
    });
    until("a silence", async || match single.api().post_json("/api/v2/silences", &silence).await? {
        (200, _) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    stop(single).await;
    // Without its heartbeat, a takeover need not wait half a minute.
    fs::remove_dir_all(dir.join("bucket/cluster/owner")).expect("it is there");
    recover_bucket(dir, &[flags[3], "--yes"]).await.expect("it is stopped");

    let flags = ["--config.file=prometheus.yml", ROUTES, flags[3]].map(str::to_owned);
    let mut cluster = LocalCluster::start(dir, &flags).await;
    let api = cluster.api().retrying_elections();
    assert_eq!(wait_for_replicas(&api, 3).await, "null");
    assert_eq!(api.json("/api/v2/silences").await.expect("it answers")[0]["comment"], "b");
    let leader = cluster.leader("ingester-0").await;
    cluster.kill(&leader).await;
    assert_eq!(count(&api, "kept").await, Ok(1));
}

async fn start_single(dir: &Path, flags: &[&str]) -> NornProcess {
    let address = format!("127.0.0.1:{}", free_ports(1));
    let mut arguments = vec!["standalone".to_owned(), format!("--web.listen-address={address}")];
    arguments.extend(flags.iter().map(|flag| (*flag).to_owned()));
    let mut norn = NornProcess::start(dir, "single", &address, &arguments);
    norn.ready().await;
    norn
}

/// Waits until `norn admin shards` gives all three shards this state, and the metric of missing redundancy has this value.
async fn wait_for_signs(cluster: &LocalCluster, dir: &Path, state: &str, value: u8) {
    let ingester = cluster.node("ingester-0");
    until(state, async || {
        let (_, shards) = norn(&["admin", "shards", "--cluster.address", &ingester.grpc], dir);
        let (_, metrics) = ApiClient::new(&ingester.http).get("/metrics").await?;
        let has_metric = metrics.contains(&format!("\nnorn_cluster_redundancy_missing {value}"));
        if has_metric && shards.matches(state).count() == 3 { Ok(()) } else { Err(shards) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_number_of_replicas_changes_at_a_reload_and_too_few_are_reported() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    fs::write(dir.join("prometheus.yml"), NO_SCRAPES).expect("a file");
    let mut cluster = LocalCluster::start(dir, &["--config.file=prometheus.yml".to_owned()]).await;
    let api = cluster.api().retrying_elections();
    let samples: Vec<_> =
        (0..20).map(|n| series("kept", &[("n", &n.to_string())], vec![(now_ms(), 1.0)])).collect();
    until("a write", async || cluster.remote("ingester-0").write(&samples).await).await;
    let reload = |from: &str, to: &str| {
        for name in INGESTERS {
            let file = cluster.configuration(name);
            let text = fs::read_to_string(&file).expect("the launcher wrote it");
            fs::write(file, text.replace(from, to)).expect("a file");
            cluster.signal(name, "HUP");
        }
    };
    // This file has the ingesters, and no number of replicas.
    let config = format!("--config.file={}", cluster.configuration("compactor").display());
    let doctor = || norn(&["doctor", &config], dir).1;

    reload("    shards:", "    replicas: 1\n    shards:");
    let warnings = wait_for_replicas(&api, 1).await;
    assert!(warnings.contains("shards have 1 of 3 replicas"), "{warnings}");
    let status = api.json("/api/v1/status/cluster").await.expect("it answers");
    assert_eq!(status["data"]["lacksRedundancy"], true);
    wait_for_signs(&cluster, dir, "under-replicated", 1).await;
    assert!(doctor().contains("warn  replicas: by the state of the running cluster"), "{}", doctor());
    reload("    replicas: 1\n", "");
    assert_eq!(wait_for_replicas(&api, 3).await, "null");
    wait_for_signs(&cluster, dir, "settled", 0).await;
    assert!(doctor().contains("ok    replicas: by the state of the running cluster"), "{}", doctor());
    cluster.kill("ingester-0").await;
    assert_eq!(count(&api, "kept").await, Ok(20));
}

#[tokio::test]
async fn a_bucket_that_lacks_the_blocks_is_claimed_only_if_an_operator_says_so() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let start =
        |name| begin(dir, "data", &[&bucket(dir, name), "--storage.block-duration=10s", SHIP_EACH_SECOND]);
    let mut first = start("full");
    first.ready().await;
    stop(first).await;
    let mut copy = std::process::Command::new("cp");
    assert!(copy.args(["-r", "full", "outdated"]).current_dir(dir).status().expect("cp").success());
    let mut second = start("full");
    second.ready().await;
    write(&second, now_ms() - 60_000).await;
    write(&second, now_ms()).await;
    until("a block", async || match second.log_text() {
        text if text.contains("block published") => Ok(()),
        text => Err(text),
    })
    .await;
    stop(second).await;

    for name in ["empty", "outdated"] {
        not_ready(&start(name), "the bucket lacks blocks of this cluster").await;
    }
    assert!(!dir.join("empty/cluster").exists() && !dir.join("empty/manifest").exists());
    let mut back = start("full");
    back.ready().await;
    assert_eq!(count(&back.api(), "kept").await, Ok(2));
    stop(back).await;

    recover_bucket(dir, &[&bucket(dir, "empty"), "--keep-disks", "--yes"]).await.expect("it has no owner");
    let _kept = start("empty");
    until("a manifest", async || recover_bucket(dir, &[&bucket(dir, "empty"), "--accept-missing"]).await)
        .await;
}

#[tokio::test]
async fn the_time_of_a_copy_is_not_taken_for_that_of_the_last_shipment() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let flag = bucket(dir, "bucket");
    let single = start_single(dir, &[&flag]).await;
    write(&single, now_ms()).await;
    stop(single).await;
    let original = recover_bucket(dir, &[&flag]).await.expect("a manifest");
    assert!(!original.contains("copies"), "{original}");

    let copied_at = std::time::UNIX_EPOCH + Duration::from_secs(4_102_444_800);
    let mut paths = vec![dir.join("bucket")];
    while let Some(path) = paths.pop() {
        paths.extend(files(&path, ""));
        fs::File::open(path).and_then(|file| file.set_modified(copied_at)).expect("a file");
    }
    let copy = recover_bucket(dir, &[&flag]).await.expect("a manifest");
    assert!(copy.contains("copies") && !copy.contains("2100-01-01"), "{copy}");
}

#[tokio::test(flavor = "multi_thread")]
async fn two_local_clusters_can_be_joined() {
    let address = format!("127.0.0.1:{}", free_ports(1));
    let sections = [
        ("us", format!("listen_address: '{address}'")),
        ("eu", format!("clusters: [{{name: us, addresses: ['{address}']}}]")),
    ];
    let mut running = Vec::new();
    for (name, section) in sections {
        let dir = tempfile::tempdir().expect("a directory");
        let config = format!(
            "{NO_SCRAPES}global: {{external_labels: {{cluster: {name}}}}}\nnorn: {{global: {{{section}}}}}\n"
        );
        fs::write(dir.path().join("prometheus.yml"), config).expect("a file");
        let mut cluster = LocalCluster::start(dir.path(), &["--config.file=prometheus.yml".to_owned()]).await;
        let logs = cluster.launcher().log_text() + &cluster.log_text("querier");
        assert!(!logs.contains("ignores keys") && !logs.contains("norn.global"), "{logs}");
        let samples = [series("kept", &[], vec![(now_ms(), 1.0)])];
        until("a write", async || cluster.remote("ingester-0").write(&samples).await).await;
        running.push((cluster, dir));
    }
    let eu = running[1].0.api();
    until("the series of both", async || match eu.instant("count by (cluster) (kept)", None).await? {
        clusters if clusters.len() == 2 => Ok(()),
        clusters => Err(format!("{clusters:?}")),
    })
    .await;
}
