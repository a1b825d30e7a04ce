//! A stored directory with what level 11 adds besides marks: senders of series in a snapshot and after it, previous totals of deltas, and
//! a remembered delete.

use std::path::PathBuf;

use serde_json::json;

use super::{START_MS, STEP_MS, STEPS, administer, ask, pack, read_release, start, stored, unpack, write};
use crate::harness::{BinaryRelease, NornProcess, RemoteWriter, series, until};
use crate::otlp_deltas::{export, from_pod};
use crate::sending::wait_for_log;

const RULES: &str = "norn: {push_relabel_configs: [{action: labeldrop, regex: worker}]}";
const LAST_MS: i64 = START_MS + (STEPS - 1) * STEP_MS;

/// Sends one sample of an elected replica, of two standbys that have another series, and of two series that become one.
/// Returns whether the last was accepted.
async fn send_round(norn: &NornProcess, time_ms: i64) -> bool {
    let writer = RemoteWriter::new(&norn.address);
    for (number, (replica, site)) in (0..).zip([("a", "eu"), ("b", "us"), ("c", "us")]) {
        let labels = [("__replica__", replica), ("cluster", "pg"), ("site", site)];
        let written = [series("paired", &labels, vec![(time_ms + number, number as f64)])];
        until("an acknowledgement", async || writer.write(&written).await).await;
    }
    let merged =
        |worker: &str, later_ms| [series("merged", &[("worker", worker)], vec![(time_ms + later_ms, 1.0)])];
    writer.write(&merged("first", 0)).await.expect("acknowledged");
    writer.write(&merged("second", 1)).await.is_ok()
}

#[tokio::test]
#[ignore = "writes a directory to be committed"]
async fn stores_a_directory_with_senders() {
    let binary =
        std::env::var_os("NORN_TEST_STORES").map(PathBuf::from).expect("NORN_TEST_STORES names a binary");
    let dir = tempfile::tempdir().expect("a directory");
    let norn = start(BinaryRelease::Earlier(&binary), dir.path(), RULES).await;
    let api = norn.api();
    write(&norn, 0).await;
    export(&api, &from_pod(0, (LAST_MS - STEP_MS, LAST_MS - 2000))).await;
    send_round(&norn, LAST_MS - 2000).await;
    wait_for_log(&norn, "snapshot taken, log truncated").await;
    export(&api, &from_pod(0, (LAST_MS - 2000, LAST_MS - 1000))).await;
    send_round(&norn, LAST_MS - 1000).await;
    administer(&api, "delete_series", &[("match[]", "deleted")]).await;
    let mut responses = json!({});
    for query in ["increase(orders_total[10s])", "paired", "merged"] {
        responses[query] = ask(&api, query).await.expect("an answer");
    }
    let level = api.data("/api/v1/status/cluster", &[]).await.expect("the status")["level"].clone();
    drop(norn);
    pack(dir.path(), &responses, &stored().join(format!("{}-level-{level}-senders", read_release(&binary))));
}

#[tokio::test]
async fn stored_senders_keep_their_series() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack(&stored().join("0.10.0-level-11-senders"), dir.path());
    let norn = start(BinaryRelease::Today, dir.path(), RULES).await;
    assert!(!send_round(&norn, LAST_MS).await, "the first source keeps its series");
    let found = norn.api().raw("paired{site='us'}[1m]", LAST_MS + 10).await.expect("an answer");
    // The second standby has the lower hash, and has taken the series over.
    assert_eq!(found[0].1, [(LAST_MS - 1999, 1.0), (LAST_MS - 998, 2.0), (LAST_MS + 2, 2.0)]);
}
