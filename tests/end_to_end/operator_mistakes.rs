//! A member with another file, or a restart at the wrong time, is named and does no harm.

use std::fs;
use std::path::Path;

use serde_json::json;
use tests::kube_api::KubeApi;
use tests::s3::{BUCKET, MemS3};

use crate::doctor::write_kubeconfig;
use crate::harness::{
    ApiClient, BinaryRelease, LocalCluster, NO_SCRAPES, NornProcess, free_ports, norn_command, until,
};
use crate::long_views::norn;
use crate::recovery::not_ready;
use crate::releases::{last_release, released_binary};

const INGESTERS: [&str; 3] = ["ingester-0", "ingester-1", "ingester-2"];
const DOCTOR: [&str; 2] = ["doctor", "--config.file=data/cluster/ingester-0/norn.yml"];

fn set_limit(dir: &Path, series: u64) {
    let text = format!("{NO_SCRAPES}norn: {{limits: {{series_total: {series}}}}}");
    fs::write(dir.join("prometheus.yml"), text).expect("a file");
}

async fn start(dir: &Path) -> LocalCluster {
    set_limit(dir, 100);
    LocalCluster::start(dir, &["--config.file=prometheus.yml".to_owned()]).await
}

/// Waits until `norn doctor` prints some words, and returns whether it passed.
async fn until_doctor_says(dir: &Path, flags: &[&str], words: &str) -> bool {
    until(words, async || {
        let (has_passed, text) = norn(&[&DOCTOR, flags].concat(), dir);
        if text.contains(words) { Ok(has_passed) } else { Err(text) }
    })
    .await
}

async fn until_limit(cluster: &LocalCluster, series: u64) {
    until("the limit", async || {
        let total = cluster.control_state().await?.series_limits.total;
        if total == series { Ok(()) } else { Err(format!("{total} instead of {series}")) }
    })
    .await;
}

/// Waits until a member counts so many settings that wait for a majority.
async fn until_not_applied(cluster: &LocalCluster, name: &str, count: usize) {
    let line = format!("norn_config_settings_not_applied{{reason=\"agreement\"}} {count}");
    crate::settings::until_metric(&ApiClient::new(&cluster.node(name).http), &line).await;
}

/// Starts an ingester with its own file alone.
fn start_by_hand(cluster: &LocalCluster, dir: &Path, name: &str) -> NornProcess {
    let arguments =
        ["ingester".to_owned(), format!("--config.file={}", cluster.configuration(name).display())];
    NornProcess::start(dir, name, &cluster.node(name).http, &arguments)
}

#[tokio::test(flavor = "multi_thread")]
async fn series_limits_change_when_a_majority_has_them_whatever_the_leader_has() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let cluster = start(dir).await;
    let limit = async || cluster.control_state().await.map(|state| state.series_limits.total);
    let leader = cluster.control_leader("ingester-0").await;
    set_limit(dir, 7);
    cluster.signal(&leader, "HUP");
    until_doctor_says(dir, &[], &format!("norn.limits of {leader} differs")).await;
    assert_eq!(limit().await, Ok(100));
    set_limit(dir, 8);
    for name in INGESTERS.into_iter().filter(|name| *name != leader) {
        cluster.signal(name, "HUP");
    }
    until_limit(&cluster, 8).await;
    until_not_applied(&cluster, &leader, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ingesters_that_start_without_limits_lift_them() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let mut cluster = start(dir).await;
    let mut restarted = Vec::new();
    for name in &INGESTERS[..2] {
        assert_eq!(until("the state", async || cluster.control_state().await).await.series_limits.total, 100);
        cluster.kill(name).await;
        let mut process = start_by_hand(&cluster, dir, name);
        process.ready().await;
        restarted.push(process);
    }
    until_limit(&cluster, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries"]
async fn limits_change_beside_the_last_release_and_after_a_rollback() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let binary = released_binary(last_release());
    let earlier = || BinaryRelease::Earlier(&binary);
    set_limit(dir, 100);
    let flags = ["--config.file=prometheus.yml".to_owned()];
    let mut cluster = LocalCluster::start_release(earlier(), dir, free_ports(22), &flags).await;
    // Each restart loads the limit of the step before, so only the reloads change it.
    let upgrades = INGESTERS.map(|name| (name, BinaryRelease::Today));
    let rollbacks = INGESTERS.map(|name| (name, earlier()));
    for (series, (name, release)) in (101..).zip(upgrades.into_iter().chain(rollbacks)) {
        cluster.stop(name).await;
        cluster.begin_release(name, release);
        cluster.wait_again(name).await;
        until_limit(&cluster, series - 1).await;
        set_limit(dir, series);
        for name in INGESTERS {
            cluster.signal(name, "HUP");
        }
        until_limit(&cluster, series).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_number_of_shards_is_that_of_the_majority_whoever_leads() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let mut cluster = start(dir).await;
    let first = until("the state", async || cluster.control_state().await).await.shard_map.shards.len();
    for (name, shards) in [("ingester-0", 64), ("ingester-1", first + 1), ("ingester-2", first + 1)] {
        let file = cluster.configuration(name);
        let text = fs::read_to_string(&file).expect("its configuration");
        fs::write(file, text.replace(&format!("shards: {first}"), &format!("shards: {shards}")))
            .expect("a file");
        cluster.kill(name).await;
        cluster.start_again(name).await;
        let words = if name == "ingester-1" { "stays as it is" } else { "of ingester-0 differs" };
        until_doctor_says(dir, &[], &format!("norn.cluster.shards {words}")).await;
    }
    let shards = until("a split", async || {
        let state = cluster.control_state().await?;
        let map = &state.shard_map;
        (map.shards.len() > first && map.unfinished().is_none())
            .then_some(map.shards.len())
            .ok_or_else(String::new)
    })
    .await;
    assert_eq!(shards, first + 1);
    until_not_applied(&cluster, "ingester-0", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ingester_with_another_bucket_is_fenced_before_the_first_block() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let mut cluster = start(dir).await;
    until("the claim", async || {
        cluster.control_state().await?.has_bucket.then_some(()).ok_or_else(String::new)
    })
    .await;
    cluster.kill("ingester-1").await;
    let file = cluster.configuration("ingester-1");
    let text = fs::read_to_string(&file).expect("its configuration");
    fs::write(&file, text.replace("cluster/objects", "cluster/other")).expect("a file");
    fs::create_dir(dir.join("data/cluster/other")).expect("a directory");
    cluster.kill("ingester-2").await;
    let fenced = start_by_hand(&cluster, dir, "ingester-1");
    not_ready(&fenced, "the cluster uses another bucket").await;
    // The other survivor has the shorter log, so the fenced one is elected.
    cluster.kill("ingester-0").await;
    cluster.start_again("ingester-2").await;
    until("a leader with the right bucket", async || {
        let leader = cluster.control_leader("ingester-2").await;
        if leader == "ingester-2" { Ok(()) } else { Err(leader) }
    })
    .await;
    drop(fenced);
    for prefix in ["cluster/owner", "manifest", "log"] {
        assert!(!dir.join("data/cluster/other").join(prefix).exists(), "{prefix}");
    }
    fs::write(&file, text).expect("a file");
    start_by_hand(&cluster, dir, "ingester-1").ready().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_refuses_a_restart_beside_a_dead_ingester() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let mut cluster = start(dir).await;
    let flags = ["--before-restart"];
    assert!(until_doctor_says(dir, &flags, "all its replicas work").await);
    cluster.kill("ingester-1").await;
    assert!(!until_doctor_says(dir, &flags, "FAIL  replicas: replicas on ingester-1 are down").await);
    cluster.kill("ingester-2").await;
    assert!(!until_doctor_says(dir, &flags, "ingester-1, ingester-2 are down, which has stopped").await);
    cluster.kill("ingester-0").await;
    assert!(until_doctor_says(dir, &flags, "no ingester answered").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn beside_a_dead_ingester_the_preflight_refuses_only_what_may_stop_another() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let mut cluster = start(dir).await;
    let api = KubeApi::start().await.expect("a port");
    write_kubeconfig(dir, &api);
    let metadata = json!({"namespace": "n", "name": "norn", "annotations": {"norn/pod-template": "old"}});
    api.put("statefulsets", json!({"metadata": metadata, "spec": {"replicas": 3}}));
    cluster.kill("ingester-1").await;
    until_doctor_says(dir, &["--before-restart"], "FAIL  replicas").await;
    let preflight = |hash: &str, replicas: u32| {
        let planned = json!({"namespace": "n", "name": "norn", "templateHash": hash, "replicas": replicas});
        let mut command = norn_command();
        command.args(DOCTOR).args(["--warn-only=replicas", "--kubernetes.kubeconfig=kube"]).current_dir(dir);
        command.env("NORN_PLANNED_INGESTERS", planned.to_string()).output().expect("it runs")
    };
    for output in [preflight("old", 3), preflight("old", 4)] {
        assert!(output.status.success(), "{output:?}");
    }
    let outputs = [preflight("new", 3), preflight("old", 2)];
    api.forbid("statefulsets");
    for output in outputs.into_iter().chain([preflight("old", 3)]) {
        assert!(String::from_utf8_lossy(&output.stdout).contains("FAIL  replicas"), "{output:?}");
        assert!(!output.status.success());
    }
}

/// Runs the preflight of a change that restarts the set `ingester`, of which Kubernetes calls these pods ready.
fn run_preflight(dir: &Path, api: &KubeApi, file: &str, ready: &[&str]) -> (bool, String) {
    for name in INGESTERS {
        let condition =
            json!({"type": "Ready", "status": if ready.contains(&name) { "True" } else { "False" }});
        let metadata = json!({"namespace": "n", "name": name, "labels": {"controller-revision-hash": "bad"}});
        api.put("pods", json!({"metadata": metadata, "status": {"conditions": [condition]}}));
    }
    let planned = json!({"namespace": "n", "name": "ingester", "templateHash": "new", "replicas": 3});
    let mut command = norn_command();
    command.args(["doctor", "--skip=credentials", "--warn-only=replicas", "--kubernetes.kubeconfig=../kube"]);
    command.arg(format!("--config.file=../{file}")).env("NORN_PLANNED_INGESTERS", planned.to_string());
    // In `dir`, a command would find the key of `norn cluster`, which a pod lacks.
    let output = command.current_dir(dir.join("data")).output().expect("it runs");
    (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_preflight_admits_a_revert_and_the_cure_of_an_outage() {
    const FILE: &str = "data/cluster/ingester-0/norn.yml";
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let mut cluster = start(dir).await;
    let api = KubeApi::start().await.expect("a port");
    write_kubeconfig(dir, &api);
    let until_preflight = async |is_admitted: bool, words: &str| {
        until(words, async || {
            let (has_passed, text) = run_preflight(dir, &api, FILE, &[]);
            if has_passed == is_admitted && text.contains(words) { Ok(()) } else { Err(text) }
        })
        .await;
    };
    cluster.kill("ingester-2").await;
    until_preflight(true, "not all replicas").await;
    cluster.start_again("ingester-2").await;
    cluster.kill("ingester-1").await;
    until_preflight(false, "replicas on ingester-1 are down").await;
    let revisions = json!({"currentRevision": "good", "updateRevision": "bad"});
    let set = json!({"namespace": "n", "name": "ingester"});
    api.put("statefulsets", json!({"metadata": set, "spec": {"replicas": 3}, "status": revisions}));
    for (template, is_admitted, words) in
        [("new", true, "not all replicas"), ("other", false, "ingester-1 are down")]
    {
        let metadata =
            json!({"namespace": "n", "name": "good", "annotations": {"norn/pod-template": template}});
        api.put("controllerrevisions", json!({"metadata": metadata}));
        until_preflight(is_admitted, words).await;
    }
    cluster.kill("ingester-2").await;
    until_preflight(true, "there is no leader").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_preflight_refuses_an_empty_set_beside_the_ingesters() {
    let dir = tempfile::tempdir().expect("a directory");
    let api = KubeApi::start().await.expect("a port");
    write_kubeconfig(dir.path(), &api);
    fs::write(dir.path().join("norn.yml"), "{}").expect("a file");
    let labels =
        json!({"release": "a", "app.kubernetes.io/component": "ingester", "controller-revision-hash": "1"});
    api.put("pods", json!({"metadata": {"namespace": "n", "name": "long-0", "labels": labels}}));
    for (release, set, is_admitted) in [("a", "short", false), ("a", "long", true), ("b", "short", true)] {
        let planned = json!({"namespace": "n", "name": set, "templateHash": "new", "replicas": 3});
        let mut command = norn_command();
        command.args(["doctor", "--config.file=norn.yml", "--kubernetes.kubeconfig=kube"]).current_dir(&dir);
        command
            .env("NORN_POD_SELECTOR", json!({"namespace": "n", "labels": {"release": release}}).to_string());
        let output = command.env("NORN_PLANNED_INGESTERS", planned.to_string()).output().expect("it runs");
        assert_eq!(output.status.success(), is_admitted, "{output:?}");
        assert_eq!(String::from_utf8_lossy(&output.stdout).contains("the empty set short"), !is_admitted);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_preflight_says_why_it_cannot_read_a_running_cluster() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let cluster = start(dir).await;
    let api = KubeApi::start().await.expect("a port");
    write_kubeconfig(dir, &api);
    let text = fs::read_to_string(cluster.configuration("ingester-0")).expect("its configuration");
    fs::write(dir.join("data/cluster/other-key"), "ab".repeat(32)).expect("a file");
    for (key, ready, refusal) in [
        ("other-key", &INGESTERS[..], Some("put the cluster's key into the Secret")),
        ("other-key", &[], None),
        ("late-key", &INGESTERS[1..], Some("norn.cluster.key_file")),
        ("late-key", &INGESTERS[..], Some("restore that Secret")),
        ("late-key", &[], None),
    ] {
        let file = "data/cluster/ingester-0/changed.yml";
        fs::write(dir.join(file), text.replace("cluster/key", &format!("cluster/{key}"))).expect("a file");
        let (has_passed, said) = run_preflight(dir, &api, file, ready);
        assert_eq!(has_passed, refusal.is_none(), "{key}, {ready:?}: {said}");
        assert!(said.contains(refusal.unwrap_or("warn  replicas")), "{key}, {ready:?}: {said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ingester_starts_without_its_store_but_not_with_a_mistyped_bucket() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let s3 = MemS3::start().expect("a free port");
    let right = s3.thanos_yaml("norn");
    fs::write(dir.join("s3.yml"), &right).expect("a file");
    let mut cluster = LocalCluster::start(dir, &["--objstore.config-file=s3.yml".to_owned()]).await;
    let wrong = right.replace(&format!("bucket: {BUCKET}"), "bucket: mistyped");
    fs::write(dir.join("s3.yml"), wrong).expect("a file");
    cluster.kill("ingester-2").await;
    cluster.begin_again("ingester-2");
    not_ready(cluster.again("ingester-2"), "the bucket does not exist").await;

    fs::write(dir.join("s3.yml"), right).expect("a file");
    s3.faults().slow_down();
    cluster.kill("ingester-1").await;
    cluster.start_again("ingester-1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_preflight_learns_from_the_control_leader_whether_a_removal_fits() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let _cluster = start(dir).await;
    let api = KubeApi::start().await.expect("a port");
    write_kubeconfig(dir, &api);
    let planned = json!({"namespace": "n", "name": "ingester", "templateHash": "same", "replicas": 2});
    until("the preflight to pass", async || {
        let mut command = norn_command();
        command.args(DOCTOR).arg("--kubernetes.kubeconfig=kube").current_dir(dir);
        let output = command.env("NORN_PLANNED_INGESTERS", planned.to_string()).output().expect("it runs");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if text.contains("ok    replicas: the replicas of ingester-2 fit") { Ok(()) } else { Err(text) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_cluster_that_calls_the_internal_port_is_told_the_right_one() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let cluster = start(dir).await;
    let entry = format!("{{name: eu, addresses: ['{}']}}", cluster.node("ingester-0").grpc);
    fs::write(dir.join("hub.yml"), format!("norn: {{global: {{clusters: [{entry}]}}}}")).expect("a file");
    until("the refusal", async || {
        let (_, text) = norn(&["doctor", "--config.file=hub.yml"], dir);
        if text.contains("this port is for the cluster's own members") { Ok(()) } else { Err(text) }
    })
    .await;
}
