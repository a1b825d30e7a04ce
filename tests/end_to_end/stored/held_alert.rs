//! A directory whose alert state has the start of a gap, as it does from level 8 on.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::{await_first_raise, pack, read_release, start_with_flags, stored, unpack};
use crate::harness::{BinaryRelease, NornProcess, now_ms, time_ms, until};

/// The range is so short that any restart is a gap for it.
const RULES: &str = "groups: [{name: held, interval: 1s, rules: [{alert: Held, expr: 'max_over_time(never_written[1s]) or vector(1)'}]}]\n";

async fn start(release: BinaryRelease<'_>, dir: &Path) -> NornProcess {
    fs::write(dir.join("rules.yml"), RULES).expect("a file");
    let flags = ["--rules.alert.for-outage-tolerance=100y".to_owned()];
    start_with_flags(release, dir, "rule_files: [rules.yml]\n", &flags).await
}

/// Returns the firing alert once its rule has been evaluated again, and so has committed its changes.
async fn wait_for_evaluation(norn: &NornProcess) -> Value {
    let since_ms = now_ms();
    until("an evaluation", async || {
        let data = norn.api().data("/api/v1/rules", &[]).await?;
        let rule = &data["groups"][0]["rules"][0];
        let is_evaluated = rule["state"] == "firing" && time_ms(&rule["lastEvaluation"]) > since_ms;
        if is_evaluated { Ok(rule["alerts"][0].clone()) } else { Err(data.to_string()) }
    })
    .await
}

#[tokio::test]
#[ignore = "writes a directory to be committed"]
async fn stores_a_directory_with_a_held_alert() {
    let binary =
        std::env::var_os("NORN_TEST_STORES").map(PathBuf::from).expect("NORN_TEST_STORES names a binary");
    let dir = tempfile::tempdir().expect("a directory");
    let norn = start(BinaryRelease::Earlier(&binary), dir.path()).await;
    await_first_raise(&norn.api()).await;
    wait_for_evaluation(&norn).await;
    drop(norn);
    let norn = start(BinaryRelease::Earlier(&binary), dir.path()).await;
    wait_for_evaluation(&norn).await;
    let level = &norn.api().data("/api/v1/status/cluster", &[]).await.expect("a status")["level"];
    drop(norn);
    pack(dir.path(), &json!({}), &stored().join(format!("{}-level-{level}-held", read_release(&binary))));
}

#[tokio::test]
async fn a_stored_alert_that_was_held_keeps_its_start() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack(&stored().join("0.7.0-level-8-held"), dir.path());
    let norn = start(BinaryRelease::Today, dir.path()).await;
    assert_eq!(wait_for_evaluation(&norn).await["activeAt"], "2027-01-03T03:10:42.213Z");
}
