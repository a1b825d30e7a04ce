//! A directory whose usage state has several readers of one metric. The replay of stored logs checks it, since a running Norn
//! forgets reads after 400 days.

use std::path::PathBuf;

use serde_json::json;

use super::{await_first_raise, pack, read_release, start, stored};
use crate::harness::BinaryRelease;

#[tokio::test]
#[ignore = "writes a directory to be committed"]
async fn stores_a_directory_with_readers() {
    let binary =
        std::env::var_os("NORN_TEST_STORES").map(PathBuf::from).expect("NORN_TEST_STORES names a binary");
    let dir = tempfile::tempdir().expect("a directory");
    let norn = start(BinaryRelease::Earlier(&binary), dir.path(), "").await;
    let api = norn.api();
    let level = await_first_raise(&api).await;
    for dashboard in ["first", "second"] {
        let request = reqwest::Client::new().get(format!("{}/api/v1/query?query=shown", api.url()));
        request.header("x-dashboard-uid", dashboard).send().await.expect("an answer");
    }
    api.data("/api/v1/status/usage", &[]).await.expect("the reads are in the log");
    drop(norn);
    pack(dir.path(), &json!({}), &stored().join(format!("{}-level-{level}-readers", read_release(&binary))));
}
