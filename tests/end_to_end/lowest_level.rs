//! This release works from [`ClusterLevel::MINIMUM`] on. An older cluster is refused with the step to take, also at a hub, and the
//! directory of a standalone needs no step.

use std::fs;
use std::path::Path;

use cluster::ClusterLevel;

use crate::clusters::{start_cluster, start_cluster_release, start_global, start_global_release};
use crate::harness::{
    BinaryRelease, LocalCluster, NornProcess, RemoteWriter, SteadyLoad, free_ports, norn_command, now_ms,
    series, until,
};
use crate::recovery::not_ready;
use crate::releases::{
    admin_level, await_level, await_next_level, last_release, released_binary, start_held_cluster,
};
use crate::sources::{ask, becomes, value};
use crate::stored::{self, check_answers, stored, unpack};
use crate::upgrades::await_preferred_leaders;

const RAISE_COMMAND: &str = "norn admin level raise";
/// A directory below the lowest level, with blocks, a head and a delete.
const OLD_DIRECTORY: &str = "0.7.0-level-8";

/// Returns the lines that name both parts of the step.
fn find_steps(text: &str) -> Vec<&str> {
    let upgrade = format!("upgrade to {}", last_release());
    text.lines().filter(|line| line.contains(&upgrade) && line.contains(RAISE_COMMAND)).collect()
}

/// Runs `norn doctor` as the chart's preflight does with `doctor.allowDegraded`. Returns whether it passed, and its output.
fn run_preflight(cluster: &LocalCluster) -> (bool, String) {
    let file = format!("--config.file={}", cluster.configuration("ingester-0").display());
    let mut command = norn_command();
    command.args([
        "doctor",
        &file,
        "--skip=credentials,bucket,clusters",
        "--warn-only=zones,clusters,replicas",
    ]);
    let output = command.env("NORN_PLANNED_PODS", "[]").output().expect("the binary starts");
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries"]
async fn a_cluster_below_it_is_refused_until_its_level_is_raised() {
    const WAITING: &str = "ingester-2";
    const WAITING_NODE: u64 = 3;
    let dir = tempfile::tempdir().expect("a directory");
    let old_level = ClusterLevel(ClusterLevel::MINIMUM.0 - 1);
    let mut cluster = start_held_cluster(dir.path(), old_level).await;
    let api = cluster.api();
    let (has_passed, text) = run_preflight(&cluster);
    assert!(!has_passed && matches!(find_steps(&text)[..], [line] if line.starts_with("FAIL")), "{text}");

    let load = SteadyLoad::on(&cluster, &["ingester-0", "ingester-1"]);
    let writing = tokio::spawn(load.clone().run());
    cluster.stop(WAITING).await;
    until("another leader of the control group", async || {
        let leader = cluster.control_leader("ingester-0").await;
        if leader == WAITING { Err(leader) } else { Ok(()) }
    })
    .await;
    cluster.begin_again(WAITING);
    not_ready(cluster.again(WAITING), RAISE_COMMAND).await;
    until("the step in the log", async || {
        let log = cluster.log_text(WAITING);
        if find_steps(&log).is_empty() { Err(log) } else { Ok(()) }
    })
    .await;
    // The status names an ingester that has not joined, in place of the hold.
    assert_eq!(await_next_level(&api, "held").await, old_level);
    // The others get their shards back after the restart, and so would this one.
    await_preferred_leaders(&cluster, &[1, 2]).await;
    load.more().await;
    let groups = cluster.status("ingester-0").await.expect("it answers").groups;
    assert!(groups.iter().all(|group| group.leader != WAITING_NODE), "{groups:?}");
    let (status, text) = cluster.again(WAITING).api().get("/-/ready").await.expect("it answers");
    assert_eq!((status, find_steps(&text).len()), (503, 1), "{text}");

    admin_level(&cluster, BinaryRelease::Today, "raise").await;
    cluster.wait_again(WAITING).await;
    await_level(&api, ClusterLevel::LAST_RELEASE).await;
    await_preferred_leaders(&cluster, &[1, 2, 3]).await;
    load.more().await;
    load.stop();
    writing.await.expect("the writers do not fail");
    load.check(&api).await;
    let (has_passed, text) = run_preflight(&cluster);
    assert!(has_passed, "{text}");
}

/// Opens a directory of `tests/stored`, and returns its level once the status explains with these words why that stays.
async fn open_stored(name: &str, dir: &Path, obstacle: &str) -> (NornProcess, ClusterLevel) {
    let norn = stored::start(BinaryRelease::Today, dir, "").await;
    check_answers(&norn, &stored().join(name)).await;
    let level = await_next_level(&norn.api(), obstacle).await;
    (norn, level)
}

/// Returns the status of a level that rises only after the rollback period.
fn describe_rollback_period() -> String {
    format!("becomes {} in ", ClusterLevel::NEWEST)
}

#[tokio::test]
async fn a_directory_below_it_gets_the_level_of_the_last_release_and_others_keep_theirs() {
    for (name, expected) in [
        ("0.1.0", ClusterLevel::LAST_RELEASE),
        (OLD_DIRECTORY, ClusterLevel::LAST_RELEASE),
        ("0.8.0-level-9-deltas", ClusterLevel::MINIMUM),
    ] {
        let dir = tempfile::tempdir().expect("a directory");
        unpack(&stored().join(name), dir.path());
        let (_, level) = open_stored(name, dir.path(), &describe_rollback_period()).await;
        assert_eq!(level, expected, "{name}");
    }
}

#[tokio::test]
async fn a_hold_does_not_keep_a_directory_below_it_and_stays_in_force() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack(&stored().join(OLD_DIRECTORY), dir.path());
    fs::write(dir.path().join("data/objects/cluster/level-held"), "norn admin level hold\n").expect("a file");
    let held = format!("held: {RAISE_COMMAND} makes it {}", ClusterLevel::NEWEST);
    let (_, level) = open_stored(OLD_DIRECTORY, dir.path(), &held).await;
    assert_eq!(level, ClusterLevel::LAST_RELEASE);
}

#[tokio::test]
#[ignore = "needs the released binaries"]
async fn the_last_release_opens_an_old_directory_after_this_one() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack(&stored().join(OLD_DIRECTORY), dir.path());
    let (mut norn, _) = open_stored(OLD_DIRECTORY, dir.path(), &describe_rollback_period()).await;
    norn.stop().await;
    let binary = released_binary(last_release());
    let norn = stored::start(BinaryRelease::Earlier(&binary), dir.path(), "").await;
    await_level(&norn.api(), ClusterLevel::LAST_RELEASE).await;
    check_answers(&norn, &stored().join(OLD_DIRECTORY)).await;
}

#[tokio::test]
async fn a_fresh_standalone_logs_no_wait_for_a_level() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("norn.yml"), "scrape_configs: []\nnorn: {limits: {series_total: 10}}\n")
        .expect("a file");
    let mut norn = NornProcess::standalone(dir.path(), free_ports(1), &["--config.file=norn.yml"]).await;
    await_level(&norn.api(), ClusterLevel::NEWEST).await;
    until("the limits", async || {
        let log = norn.log_text();
        if log.contains("setting series limits") { Ok(()) } else { Err(log) }
    })
    .await;
    norn.stop().await;
    for line in norn.log_text().lines() {
        // Each line has its severity in a field `level`, before the message.
        let message = line.split_once(" msg=").map_or(line, |(_, message)| message);
        let waits =
            message.contains("level") && (message.contains("wait") || message.contains(RAISE_COMMAND));
        assert!(!waits && !message.contains("not applied"), "{line}");
    }
}

#[tokio::test]
#[ignore = "needs the released binaries"]
async fn a_hub_works_beside_the_last_release_and_refuses_an_older_one() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let [older, last] = ["0.8.0", last_release()].map(released_binary);
    let ((eu, eu_address), (us, us_address), (asia, asia_address)) = tokio::join!(
        start_cluster_release(BinaryRelease::Earlier(&older), dir, "eu", ""),
        start_cluster_release(BinaryRelease::Earlier(&last), dir, "us", ""),
        start_cluster(dir, "asia", ""),
    );
    for (norn, load) in [(&eu, 1.0), (&us, 10.0), (&asia, 100.0)] {
        let sent = [series("load", &[], vec![(now_ms(), load)])];
        RemoteWriter::new(&norn.address).write(&sent).await.expect("acknowledged");
    }

    let clusters = [("eu", &*eu_address), ("us", &us_address), ("asia", &asia_address)];
    let hub = start_global(dir, "hub", &clusters, "").await;
    let is_refusal = |text: &str| text.contains("cluster \"eu\"") && text.contains(last_release());
    until("the other clusters, and a warning with the step", async || {
        let response = ask(&hub, "sum(load)", &[("partial_response", "true")]).await;
        let is_named = response["warnings"][0].as_str().is_some_and(is_refusal);
        if is_named && value(&response) == Some("110") { Ok(()) } else { Err(response.to_string()) }
    })
    .await;
    let response = ask(&hub, "sum(load)", &[]).await;
    assert!(response["error"].as_str().is_some_and(is_refusal), "{response}");

    let last = BinaryRelease::Earlier(&last);
    let last_hub = start_global_release(last, dir, "last-hub", &clusters[1..], "", &[]).await;
    becomes(&last_hub, "sum(load)", "110").await;
}
