//! A stored directory whose log has a counter that asks for a zero at its start. It replays so without the feature flag, too.

use std::path::PathBuf;

use serde_json::json;

use super::{START_MS, STEP_MS, ask, await_first_raise, pack, read_release, start_with_flags, stored};
use crate::harness::BinaryRelease;

const QUERY: &str = "failures_total";

#[tokio::test]
#[ignore = "writes a directory to be committed"]
async fn stores_a_directory_with_a_start_zero() {
    let binary =
        std::env::var_os("NORN_TEST_STORES").map(PathBuf::from).expect("NORN_TEST_STORES names a binary");
    let dir = tempfile::tempdir().expect("a directory");
    let flags = ["--enable-feature=created-timestamp-zero-ingestion".to_owned()];
    let norn = start_with_flags(BinaryRelease::Earlier(&binary), dir.path(), "", &flags).await;
    let api = norn.api();
    await_first_raise(&api).await;
    let [start_ns, time_ns] = [START_MS, START_MS + STEP_MS].map(|ms| (ms * 1_000_000).to_string());
    let points = json!([{"asDouble": 1.0, "startTimeUnixNano": start_ns, "timeUnixNano": time_ns}]);
    let sum = json!({"dataPoints": points, "isMonotonic": true, "aggregationTemporality": 2});
    let metrics = json!([{"name": "failures", "sum": sum}]);
    let export = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]});
    assert_eq!(api.post_json("/api/v1/otlp/v1/metrics", &export).await.expect("it answers").0, 200);
    let response = ask(&api, QUERY).await.expect("an answer");
    assert_eq!(response["result"][0]["values"][0][1], "0");
    let level = api.data("/api/v1/status/cluster", &[]).await.expect("the status")["level"].clone();
    drop(norn);
    let target = stored().join(format!("{}-level-{level}-zeros", read_release(&binary)));
    pack(dir.path(), &json!({QUERY: response}), &target);
}
