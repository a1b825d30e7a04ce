//! A stored directory with separate skipped spans in a snapshot, and an acknowledgement in the log after it.

use std::path::PathBuf;

use serde_json::json;

use super::{
    START_MS, STEP_MS, STEPS, ask, await_first_raise, pack, read_release, start, start_with_flags, stored,
    unpack, write,
};
use crate::harness::{BinaryRelease, free_ports, until};
use crate::sending::{receiver, run_order, wait_for_status};

const LAST_MS: i64 = START_MS + (STEPS - 1) * STEP_MS;

/// All samples are too old for this receiver, so nothing has to answer at its address.
fn configure_receiver() -> String {
    format!("remote_write: [{}]\n", receiver("hub", &format!("127.0.0.1:{}", free_ports(1)), "1h"))
}

#[tokio::test]
#[ignore = "writes a directory to be committed"]
async fn stores_a_directory_with_skipped_spans() {
    let binary =
        std::env::var_os("NORN_TEST_STORES").map(PathBuf::from).expect("NORN_TEST_STORES names a binary");
    let dir = tempfile::tempdir().expect("a directory");
    let grpc = format!("127.0.0.1:{}", free_ports(1));
    let flags = [format!("--grpc.listen-address={grpc}")];
    let norn =
        start_with_flags(BinaryRelease::Earlier(&binary), dir.path(), &configure_receiver(), &flags).await;
    let api = norn.api();
    await_first_raise(&api).await;
    for step in [0, 2, STEPS - 1] {
        write(&norn, step).await;
        wait_for_status(&api, "/0/skipped/1", Some(json!(START_MS + step * STEP_MS))).await;
    }
    until("a snapshot with the spans", async || {
        let log = norn.log_text();
        log.contains("snapshot taken, log truncated").then_some(()).ok_or(log)
    })
    .await;
    run_order(&grpc, "acknowledge hub", START_MS + STEP_MS, LAST_MS - STEP_MS).await.expect("an order");
    let responses = json!({"deleted": ask(&api, "deleted").await.expect("an answer")});
    let level = api.data("/api/v1/status/cluster", &[]).await.expect("the status")["level"].clone();
    drop(norn);
    pack(dir.path(), &responses, &stored().join(format!("{}-level-{level}-skipped", read_release(&binary))));
}

#[tokio::test]
async fn stored_skipped_spans_stay_apart() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack(&stored().join("0.8.0-level-9-skipped"), dir.path());
    let norn = start(BinaryRelease::Today, dir.path(), &configure_receiver()).await;
    let expected = json!([[START_MS, START_MS], [LAST_MS, LAST_MS]]);
    wait_for_status(&norn.api(), "/0/skippedSpans", Some(expected)).await;
}
