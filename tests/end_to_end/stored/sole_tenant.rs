//! A stored directory whose control log names the one tenant of a cluster without an access file.

use std::path::PathBuf;

use serde_json::json;

use super::{START_MS, STEP_MS, STEPS, ask, pack, read_release, start, stored, unpack, write};
use crate::harness::{BinaryRelease, NornProcess, RemoteWriter, series};

async fn write_as(norn: &NornProcess, tenant: &str) -> Result<(), String> {
    let headers = [("x-scope-orgid".parse().expect("a name"), tenant.parse().expect("a value"))];
    let client = reqwest::Client::builder().default_headers(headers.into_iter().collect()).build();
    let written = [series("of_tenant", &[], vec![(START_MS + (STEPS - 1) * STEP_MS, 1.0)])];
    RemoteWriter::over(norn.api().url(), client.expect("a client")).write(&written).await
}

#[tokio::test]
#[ignore = "writes a directory to be committed"]
async fn stores_a_directory_with_a_sole_tenant() {
    let binary =
        std::env::var_os("NORN_TEST_STORES").map(PathBuf::from).expect("NORN_TEST_STORES names a binary");
    let dir = tempfile::tempdir().expect("a directory");
    let norn = start(BinaryRelease::Earlier(&binary), dir.path(), "").await;
    write(&norn, 0).await;
    write_as(&norn, "shop").await.expect("acknowledged");
    let api = norn.api();
    let responses = json!({"of_tenant": ask(&api, "of_tenant").await.expect("an answer")});
    let level = api.data("/api/v1/status/cluster", &[]).await.expect("the status")["level"].clone();
    drop(norn);
    pack(dir.path(), &responses, &stored().join(format!("{}-level-{level}-tenant", read_release(&binary))));
}

#[tokio::test]
async fn a_stored_sole_tenant_keeps_others_out() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack(&stored().join("0.10.0-level-11-tenant"), dir.path());
    let norn = start(BinaryRelease::Today, dir.path(), "").await;
    let refusal = write_as(&norn, "bank").await.expect_err("a second tenant");
    assert!(refusal.contains("only one tenant"), "{refusal}");
    write_as(&norn, "shop").await.expect("acknowledged");
}
