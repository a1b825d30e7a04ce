//! A directory whose log has the silences of level 10: an acknowledgement of a rule's alert, and one of an alarm.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::json;

use super::{await_first_raise, pack, read_release, start_with_flags, stored, unpack};
use crate::acknowledgements::{assert_kept, await_state, make_acknowledgement, post_silence};
use crate::harness::{BinaryRelease, NornProcess, RemoteWriter, now_ms, series, until};

const RULES: &str = "groups: [{name: g, interval: 1s, rules: [{alert: Broken, expr: broken == 1}]}]\n";

async fn start(release: BinaryRelease<'_>, dir: &Path, config: &str) -> NornProcess {
    fs::write(dir.join("rules.yml"), RULES).expect("a file");
    fs::write(dir.join("alertmanager.yml"), "route: {receiver: a}\nreceivers: [{name: a}]\n")
        .expect("a file");
    start_with_flags(release, dir, config, &["--alertmanager.config-file=alertmanager.yml".to_owned()]).await
}

#[tokio::test]
#[ignore = "writes a directory to be committed"]
async fn stores_a_directory_with_an_acknowledgement() {
    let binary =
        std::env::var_os("NORN_TEST_STORES").map(PathBuf::from).expect("NORN_TEST_STORES names a binary");
    let dir = tempfile::tempdir().expect("a directory");
    let norn = start(BinaryRelease::Earlier(&binary), dir.path(), "rule_files: [rules.yml]\n").await;
    let api = norn.api();
    await_first_raise(&api).await;
    let sample = series("broken", &[], vec![(now_ms(), 1.0)]);
    RemoteWriter::new(&norn.address).write(&[sample]).await.expect("acknowledged");
    until("the alert", async || {
        let (_, alerts) = api.get("/api/v2/alerts").await?;
        if alerts.contains("Broken") { Ok(()) } else { Err(alerts) }
    })
    .await;
    for name in ["Broken", "NornRedundancyLost"] {
        post_silence(&api, &make_acknowledgement(name)).await;
    }
    let level = &api.data("/api/v1/status/cluster", &[]).await.expect("a status")["level"];
    drop(norn);
    pack(dir.path(), &json!({}), &stored().join(format!("{}-level-{level}-silences", read_release(&binary))));
}

/// No rule is loaded, so nobody knows whether the stored alert still fires. Nor can a process that has just started rule out an alarm.
#[tokio::test]
async fn stored_acknowledgements_stay_while_their_alerts_are_unknown() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack(&stored().join("0.9.0-level-10-silences"), dir.path());
    let norn = start(BinaryRelease::Today, dir.path(), "").await;
    let api = norn.api();
    let silences = until("the silences", async || api.json("/api/v2/silences").await).await;
    let [first, second] = silences.as_array().expect("a list").as_slice() else { panic!("{silences}") };
    assert_kept(&api, first["id"].as_str().expect("an id")).await;
    await_state(&api, second["id"].as_str().expect("an id"), "active").await;
    for silence in [first, second] {
        assert_eq!(silence["annotations"], json!({ "norn_until_resolved": "true" }));
    }
}
