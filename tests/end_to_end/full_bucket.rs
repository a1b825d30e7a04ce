//! Deletes free a bucket that takes no write, and a recovery brings back all that they have left.

use std::collections::BTreeSet;
use std::fs;

use tests::s3::MemS3;

use crate::harness::{SHIP_EACH_SECOND, now_ms, until};
use crate::undo::{HistoryBench, metric};

fn list_block_objects(s3: &MemS3) -> BTreeSet<String> {
    s3.keys().into_iter().filter(|key| key.starts_with("norn/b/")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delete_frees_a_full_bucket_and_a_recovery_brings_back_the_rest() {
    let s3 = MemS3::start().expect("a free port");
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, s3.thanos_yaml("norn")).expect("a file");
    let bucket = format!("--objstore.config-file={}", file.path().display());
    let flags = [&bucket, SHIP_EACH_SECOND, "--storage.deletion-delay=200ms"];
    let mut bench = HistoryBench::new(&flags).await;
    bench.write(1).await;
    let deleted = bench.written.clone();
    bench.write(2).await;
    bench.published().await;
    let next_second = (now_ms() / 1000 + 1) as f64;
    for log in ["1", "2", "3", "manifest"] {
        let name = format!("norn_ingester_recoverable_until_timestamp_seconds{{log=\"{log}\"}}");
        metric(&bench.norn.api(), &name, |seconds| seconds >= next_second).await;
    }
    let objects = list_block_objects(&s3);

    s3.faults().fill();
    let api = bench.norn.api();
    let end = (deleted.last().expect("a sample").1 / 1000).to_string();
    // While the heads still have these samples, a delete needs room for their copy.
    until("an accepted delete", async || {
        let response =
            api.post("/api/v1/admin/tsdb/delete_series", &[("match[]", "m"), ("end", end.as_str())]).await?;
        if response.0 == 204 { Ok(()) } else { Err(format!("{response:?}")) }
    })
    .await;
    assert_eq!(api.post("/api/v1/admin/tsdb/clean_tombstones", &[]).await, Ok((204, String::new())));
    until("the deletion of both objects in three shards", async || {
        match objects.difference(&list_block_objects(&s3)).count() {
            6 => Ok(()),
            count => Err(format!("{count} are deleted")),
        }
    })
    .await;

    bench.norn.kill();
    fs::remove_dir_all(bench.path("data")).expect("it is there");
    s3.faults().clear();
    let refusal = bench.run(&format!("recover bucket {bucket} --yes")).expect_err("it looks like a loss");
    assert!(refusal.contains("3 blocks") && refusal.contains("while the bucket was full"), "{refusal}");
    let advice =
        bench.run(&format!("recover bucket {bucket} --yes --accept-missing")).expect("it is accepted");
    let command = advice.lines().find_map(|line| line.strip_prefix("    norn ")).expect("a command");
    bench.restart(&flags).await;
    bench.run(&format!("{command} CLUSTER")).expect("they are given up");
    let kept = &bench.written - &deleted;
    until("all other samples", async || {
        let missing = &kept - &bench.read().await?;
        if missing.is_empty() { Ok(()) } else { Err(format!("{missing:?}")) }
    })
    .await;
}
