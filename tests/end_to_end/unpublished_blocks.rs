//! A block that an earlier release has uploaded, but not published, is published after the upgrade.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::harness::{BinaryRelease, NornProcess, RemoteWriter, free_ports, now_ms, series, until};
use crate::releases::released_binary;

/// The folder of all blocks in the bucket of a standalone process.
const BLOCKS: &str = "data/objects/b";
/// With a duration, the harness keeps the process from scraping itself, which would end the window too soon.
const FLAGS: [&str; 1] = ["--storage.block-duration=2h"];

async fn await_log(norn: &NornProcess, text: &str) {
    until(text, async || if norn.log_text().contains(text) { Ok(()) } else { Err(norn.log_text()) }).await;
}

fn copy_tree(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-R").args([from, to]).status().expect("cp runs").success());
}

#[tokio::test]
#[ignore = "needs the released binaries: NORN_TEST_RELEASED"]
async fn a_block_with_a_large_dictionary_of_0_4_0_is_published() {
    let binary = released_binary("0.4.0");
    let dir = tempfile::tempdir().expect("a directory");
    let port = free_ports(1);
    let mut norn =
        NornProcess::standalone_release(BinaryRelease::Earlier(&binary), dir.path(), port, &FLAGS).await;
    // A file in place of the folder keeps the window frozen.
    fs::write(dir.path().join(BLOCKS), "").expect("a file");
    let remote = RemoteWriter::new(&norn.address);
    let time_ms = now_ms() - 3 * 3_600_000;
    let statements = (0..10_000).map(|number| format!("{number:01000}"));
    let written: Vec<_> =
        statements.map(|text| series("queries", &[("statement", &text)], vec![(time_ms, 1.0)])).collect();
    remote.write(&written).await.expect("they are accepted");
    remote.write(&[series("current", &[], vec![(now_ms(), 1.0)])]).await.expect("it ends their window");
    await_log(&norn, "block cut failed").await;
    norn.kill();
    fs::remove_file(dir.path().join(BLOCKS)).expect("it is there");

    // A copy publishes the block. The original gets only its objects.
    let copy = tempfile::tempdir().expect("a directory");
    copy_tree(&dir.path().join("data"), &copy.path().join("data"));
    let mut norn =
        NornProcess::standalone_release(BinaryRelease::Earlier(&binary), copy.path(), port, &FLAGS).await;
    await_log(&norn, "block published").await;
    norn.kill();
    copy_tree(&copy.path().join(BLOCKS), &dir.path().join(BLOCKS));

    let norn = NornProcess::standalone(dir.path(), port, &FLAGS).await;
    await_log(&norn, "block published").await;
    assert!(norn.log_text().contains("publishing that copy"));
    let count = norn.api().instant("count(queries)", Some(time_ms)).await.expect("it answers");
    assert_eq!(count[0].1, 10_000.0);
}
