//! A stored directory with a merged block that has summaries.

use std::path::PathBuf;

use serde_json::json;

use super::{START_MS, STEP_MS, STEPS, ask, await_first_raise, pack, read_release, start, stored, unpack};
use crate::harness::{BinaryRelease, RemoteWriter, series};
use crate::summaries::{await_summarized_block, count_summaries_read};

/// The first of the twelve windows that become a block of level 2 begins here.
const FIRST_STEP: i64 = -32;
/// Each window covers that block. The counter runs from 0 to 9.5 twice, and then to 8.5.
const ANSWERS: [(&str, &str); 5] = [
    ("count_over_time(summarized_total[5h] @ 1750000130)", "58"),
    ("resets(summarized_total[5h] @ 1750000130)", "2"),
    ("sum_over_time(summarized_total[5h] @ 1750000130)", "266.5"),
    ("min_over_time(summarized_total[5h] @ 1750000130)", "0"),
    ("max_over_time(summarized_total[5h] @ 1750000130)", "9.5"),
];

#[tokio::test]
#[ignore = "writes a directory to be committed"]
async fn stores_a_directory_with_summaries() {
    let binary =
        std::env::var_os("NORN_TEST_STORES").map(PathBuf::from).expect("NORN_TEST_STORES names a binary");
    let dir = tempfile::tempdir().expect("a directory");
    let norn = start(BinaryRelease::Earlier(&binary), dir.path(), "").await;
    let api = norn.api();
    await_first_raise(&api).await;
    let sample = |step: i64| (START_MS + step * STEP_MS, ((step - FIRST_STEP) % 20) as f64 / 2.0);
    let counter = series("summarized_total", &[], (FIRST_STEP..STEPS).map(sample).collect());
    RemoteWriter::new(&norn.address).write(&[counter]).await.expect("acknowledged");
    await_summarized_block(&api).await;
    let mut responses = json!({});
    for query in ["summarized_total", "increase(summarized_total[5h] @ 1750000130)"] {
        responses[query] = ask(&api, query).await.expect("an answer");
    }
    let level = api.data("/api/v1/status/cluster", &[]).await.expect("the status")["level"].clone();
    drop(norn);
    let target = stored().join(format!("{}-level-{level}-summaries", read_release(&binary)));
    pack(dir.path(), &responses, &target);
}

#[tokio::test]
async fn stored_summaries_answer_long_windows() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack(&stored().join("0.8.0-level-9-summaries"), dir.path());
    let norn = start(BinaryRelease::Today, dir.path(), "").await;
    let api = norn.api();
    for (query, expected) in ANSWERS {
        let before = count_summaries_read(&api).await;
        let response = ask(&api, query).await.expect("an answer");
        assert_eq!(response["result"][0]["values"][0][1], expected, "{query}");
        assert!(count_summaries_read(&api).await > before, "{query} has read no summary");
    }
}
