//! A stored directory with deltas of equal pods, in a snapshot and in the log after it. The latter are a backlog from before the cut.

use std::path::PathBuf;

use serde_json::json;

use super::{
    START_MS, STEP_MS, STEPS, ask, await_first_raise, pack, read_release, start, stored, unpack, write,
};
use crate::harness::{ApiClient, BinaryRelease, until};
use crate::otlp_deltas::{export, from_pod};

const QUERY: &str = "orders_total";

async fn send_deltas(api: &ApiClient, step: i64) {
    let end_ms = START_MS + step * STEP_MS;
    for pod in 0..2 {
        export(api, &from_pod(pod, (end_ms - STEP_MS, end_ms))).await;
    }
}

#[tokio::test]
#[ignore = "writes a directory to be committed"]
async fn stores_a_directory_with_delta_origins() {
    let binary =
        std::env::var_os("NORN_TEST_STORES").map(PathBuf::from).expect("NORN_TEST_STORES names a binary");
    let dir = tempfile::tempdir().expect("a directory");
    let norn = start(BinaryRelease::Earlier(&binary), dir.path(), "").await;
    let api = norn.api();
    await_first_raise(&api).await;
    send_deltas(&api, 1).await;
    write(&norn, STEPS - 1).await;
    until("a snapshot with the deltas", async || {
        let log = norn.log_text();
        log.contains("snapshot taken, log truncated").then_some(()).ok_or(log)
    })
    .await;
    send_deltas(&api, 2).await;
    let responses = json!({QUERY: ask(&api, QUERY).await.expect("an answer")});
    let level = api.data("/api/v1/status/cluster", &[]).await.expect("the status")["level"].clone();
    drop(norn);
    pack(dir.path(), &responses, &stored().join(format!("{}-level-{level}-deltas", read_release(&binary))));
}

#[tokio::test]
async fn retries_of_stored_deltas_change_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack(&stored().join("0.8.0-level-9-deltas"), dir.path());
    let norn = start(BinaryRelease::Today, dir.path(), "").await;
    let api = norn.api();
    let before = ask(&api, QUERY).await.expect("an answer");
    for step in [1, 2] {
        send_deltas(&api, step).await;
    }
    assert_eq!(ask(&api, QUERY).await, Ok(before));
}
