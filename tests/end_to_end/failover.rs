//! Three ingesters: `kill -9` of a leader under load loses nothing that was acknowledged, while blocks are cut.

use tests::s3::MemS3;

use crate::harness::{LocalCluster, NO_SCRAPES, SteadyLoad, until};

#[tokio::test(flavor = "multi_thread")]
async fn kill_9_of_leaders_loses_nothing_acknowledged() {
    let dir = tempfile::tempdir().expect("a directory");
    let s3 = MemS3::start().expect("a free port");
    std::fs::write(dir.path().join("s3.yml"), s3.thanos_yaml("")).expect("a file");
    std::fs::write(dir.path().join("empty.yml"), NO_SCRAPES).expect("a file");
    let flags = ["--config.file=empty.yml", "--objstore.config-file=s3.yml", "--storage.block-duration=20s"];
    let mut cluster = LocalCluster::start(dir.path(), &flags.map(str::to_owned)).await;
    let names = ["ingester-0", "ingester-1", "ingester-2"];
    let load = SteadyLoad::on(&cluster, &names);
    let writing = tokio::spawn(load.clone().run());
    for _round in 0..2 {
        load.more().await;
        let leader = cluster.leader("ingester-0").await;
        cluster.kill(&leader).await;
        load.more().await;
        cluster.start_again(&leader).await;
    }
    load.more().await;
    load.stop();
    writing.await.expect("the writers do not fail");
    load.check(&cluster.api()).await;
    let blocks = || s3.keys().into_iter().filter(|key| key.ends_with("series.parquet")).count();
    until("blocks", async || if blocks() >= 6 { Ok(()) } else { Err(format!("{:?}", s3.keys())) }).await;
    // All at once, and again from disks and blocks.
    for name in names {
        cluster.kill(name).await;
    }
    for name in names {
        cluster.begin_again(name);
    }
    for name in names {
        cluster.wait_again(name).await;
    }
    load.check(&cluster.api()).await;
}
