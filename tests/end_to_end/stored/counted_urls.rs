//! A stored directory whose snapshot says that the URL of a receiver has reported counts of written samples.

use std::path::PathBuf;

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use serde_json::json;

use super::{START_MS, STEP_MS, STEPS, await_first_raise, pack, read_release, start, stored, unpack};
use crate::harness::{BinaryRelease, NornProcess, RemoteWriter, series};
use crate::sending::{receiver, serve, wait_for_log, wait_for_metric};

/// Serves a receiver that answers each request with a success and these headers, and returns its configuration.
///
/// It is configured as a proxy, so that the URL is the same at each run although the port is not.
async fn serve_receiver(headers: HeaderMap) -> String {
    let answer = move |_: axum::body::Bytes| async move { (StatusCode::NO_CONTENT, headers) };
    let address = serve(Router::new().fallback(answer)).await;
    let mut entry = receiver("hub", "hub.test", "0s");
    entry["proxy_url"] = json!(format!("http://{address}"));
    entry["protobuf_message"] = json!("io.prometheus.write.v2.Request");
    format!("remote_write: [{entry}]\n")
}

async fn write_one(norn: &NornProcess, step: i64) {
    let sample = series("counted", &[], vec![(START_MS + step * STEP_MS, 1.0)]);
    RemoteWriter::new(&norn.address).write(&[sample]).await.expect("acknowledged");
}

#[tokio::test]
#[ignore = "writes a directory to be committed"]
async fn stores_a_directory_with_a_counted_url() {
    let binary =
        std::env::var_os("NORN_TEST_STORES").map(PathBuf::from).expect("NORN_TEST_STORES names a binary");
    let dir = tempfile::tempdir().expect("a directory");
    let mut counts = HeaderMap::new();
    counts.insert("x-prometheus-remote-write-samples-written", 1.into());
    let norn = start(BinaryRelease::Earlier(&binary), dir.path(), &serve_receiver(counts).await).await;
    let api = norn.api();
    await_first_raise(&api).await;
    // The second sample is sent only after the URL is in the log. The third has a window cut, which a snapshot follows.
    for (sent, step) in [(1, 0), (2, 1), (3, STEPS - 1)] {
        write_one(&norn, step).await;
        wait_for_metric(&api, &format!("norn_remote_write_samples_sent_total{{remote_name=\"hub\"}} {sent}"))
            .await;
    }
    wait_for_log(&norn, "snapshot taken, log truncated").await;
    let level = api.data("/api/v1/status/cluster", &[]).await.expect("the status")["level"].clone();
    drop(norn);
    pack(dir.path(), &json!({}), &stored().join(format!("{}-level-{level}-counts", read_release(&binary))));
}

#[tokio::test]
async fn a_stored_url_must_go_on_reporting_counts() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack(&stored().join("0.8.0-level-9-counts"), dir.path());
    let norn = start(BinaryRelease::Today, dir.path(), &serve_receiver(HeaderMap::new()).await).await;
    write_one(&norn, STEPS).await;
    wait_for_log(&norn, "204 No Content without the counts of written samples").await;
}
