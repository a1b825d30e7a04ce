//! Disks that fill with samples, and free themselves by publishing them.

use std::fs;

use crate::harness::{
    ApiClient, ClusterOptions, FaultsCluster, INGESTERS, NetworkLab, RemoteWriter, now_ms, series, until,
};

/// The log takes 256 MiB at its start, and the reserve at least 16.
const DISK_MEBIBYTES: u64 = 280;
const SERIES: i64 = 200;
const SAMPLES: i64 = 120;
/// Each request has the next two minutes.
const STEP_MS: i64 = 1000;
/// The default block duration. The disks hold about half of it.
const LONG_WINDOW_MS: i64 = 2 * 3_600_000;

#[test]
#[ignore = "needs root, ip and nft"]
fn disks_that_filled_while_the_bucket_was_away_free_themselves() {
    check_full_disks_free_themselves("10m");
}

/// The samples that would end the window are refused, so only an early cut makes room.
#[test]
#[ignore = "needs root, ip and nft"]
fn disks_that_filled_within_one_window_free_themselves() {
    check_full_disks_free_themselves("2h");
}

fn check_full_disks_free_themselves(block_duration: &'static str) {
    NetworkLab::run(async move |lab| {
        let dir = tempfile::tempdir().expect("a directory");
        for index in 0..INGESTERS {
            lab.mount_disk(index, &dir.path().join(format!("ingester-{index}")), DISK_MEBIBYTES);
        }
        let shape = ClusterOptions { block_duration, ..Default::default() };
        let cluster = FaultsCluster::start_as(shape, dir.path(), lab.hosts()).await;
        // A file in place of the blocks' folder makes uploads fail.
        let obstacle = dir.path().join("objects/b");
        fs::write(&obstacle, "").expect("no block was published yet");
        let ingesters = cluster.write_addresses();
        let writer = RemoteWriter::new(&ingesters[0]);
        let first_ms = (now_ms() / LONG_WINDOW_MS - 5) * LONG_WINDOW_MS;
        let write = async |request: i64| {
            let noise = |id: i64, sample: i64| ((id * 7919 + sample) as f64).sin();
            let samples = |id| {
                (request * SAMPLES..(request + 1) * SAMPLES)
                    .map(|at| (first_ms + at * STEP_MS, noise(id, at)))
                    .collect()
            };
            let all: Vec<_> =
                (0..SERIES).map(|id| series("m", &[("id", &id.to_string())], samples(id))).collect();
            writer.write(&all).await
        };

        let mut requests = 0;
        let fill = async {
            loop {
                requests += i64::from(write(requests).await.is_ok());
            }
        };
        let full = until("two full disks", async || match full_disks(&ingesters).await? {
            2.. => Ok(()),
            full => Err(format!("{full} are full")),
        });
        tokio::select! {
            () = fill => {}
            () = full => {}
        }

        fs::remove_file(&obstacle).expect("it lies there");
        until("a write", async || write(requests).await).await;
        until("room on all disks", async || match full_disks(&ingesters).await? {
            0 => Ok(()),
            full => Err(format!("{full} are full")),
        })
        .await;
        let api = cluster.api();
        let count =
            until("an answer", async || api.instant("sum(count_over_time(m[13h]))", None).await).await;
        assert_eq!(count[0].1, ((requests + 1) * SERIES * SAMPLES) as f64);
        cluster.agree().await;
    });
}

async fn full_disks(ingesters: &[String]) -> Result<usize, String> {
    let mut full = 0;
    for address in ingesters {
        let (_, metrics) = ApiClient::new(address).get("/metrics").await?;
        full += usize::from(metrics.contains("\nnorn_ingester_disk_full 1\n"));
    }
    Ok(full)
}
