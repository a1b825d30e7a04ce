//! A stored directory with a mark in its snapshot, whose position passes to another name in its log.

use std::fs;
use std::path::PathBuf;

use serde_json::json;

use super::{START_MS, STEP_MS, STEPS, pack, read_release, start, stored, unpack, write};
use crate::harness::{BinaryRelease, NornProcess, RemoteWriter, free_ports, series, until};
use crate::sending::wait_for_log;

fn configure_receiver(address: &str) -> String {
    format!("remote_write: [{{url: 'http://{address}/api/v1/write', send_native_histograms: true}}]")
}

#[tokio::test]
#[ignore = "writes a directory to be committed"]
async fn stores_a_directory_with_a_mark() {
    let binary =
        std::env::var_os("NORN_TEST_STORES").map(PathBuf::from).expect("NORN_TEST_STORES names a binary");
    let dir = tempfile::tempdir().expect("a directory");
    let release = BinaryRelease::Earlier(&binary);
    let norn = start(release, dir.path(), &configure_receiver("127.0.0.1:1")).await;
    let run = [series("run", &[], vec![(START_MS, 1.0), (START_MS + 1, 2.0)])];
    until("an acknowledgement", async || RemoteWriter::new(&norn.address).write(&run).await).await;
    wait_for_log(&norn, "cannot send stored samples").await;
    for step in 0..STEPS {
        write(&norn, step).await;
    }
    wait_for_log(&norn, "snapshot taken, log truncated").await;
    drop(norn);
    let norn = start(release, dir.path(), &configure_receiver("127.0.0.1:2")).await;
    wait_for_log(&norn, "a receiver continues where its predecessor has stopped").await;
    let level = norn.api().data("/api/v1/status/cluster", &[]).await.expect("the status")["level"].clone();
    drop(norn);
    pack(dir.path(), &json!({}), &stored().join(format!("{}-level-{level}-marks", read_release(&binary))));
}

#[tokio::test]
async fn a_stored_backlog_with_a_mark_is_sent_to_a_new_url() {
    let [near, far] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    fs::write(far.path().join("still.yml"), "{}").expect("a file");
    let flags = ["--config.file=still.yml", "--storage.tsdb.retention.time=100y"];
    let hub = NornProcess::standalone(far.path(), free_ports(1), &flags).await;
    unpack(&stored().join("0.10.0-level-11-marks"), near.path());
    let _sender = start(BinaryRelease::Today, near.path(), &configure_receiver(&hub.address)).await;
    until("all samples", async || {
        let found = hub.api().raw("{__name__=~'stored|run'}[1h]", START_MS + STEPS * STEP_MS).await?;
        let count: usize = found.iter().map(|(_, samples)| samples.len()).sum();
        if count as i64 == 60 * STEPS + 2 { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
}
