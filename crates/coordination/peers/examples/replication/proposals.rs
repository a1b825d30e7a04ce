//! Measures how fast entries are replicated, compared with one writer that syncs each entry to the disk.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use consensus::RaftGroup;

use crate::nodes;

const ENTRY_BYTES: usize = 64 << 10;
const CLIENTS: usize = 16;
/// How long each side runs in a round; the sides take turns, since the speed of a shared disk varies.
const SIDE_DURATION: Duration = Duration::from_secs(3);
const ROUNDS: usize = 5;
/// The raw writer wraps around in a file of this size, as the log does in its segments.
const RAW_FILE_BYTES: usize = 64 << 20;

/// Prints rates, their ratio, and the latency of proposals.
pub(crate) async fn run(directory: &Path) {
    let nodes = nodes::start(&directory.join("nodes"), 1).await;
    let leading = nodes.iter().find(|node| node.groups[0].is_leader()).expect("it has a leader");
    let raw = raw_file(directory);
    // The first segments are created while this runs, later ones are used again.
    replicate(&leading.groups[0]).await;
    let mut ratios = Vec::new();
    let mut latencies = Vec::new();
    println!("{ENTRY_BYTES} bytes an entry, three replicas on one disk, {CLIENTS} clients");
    for round in 1..=ROUNDS {
        let raw = tokio::task::block_in_place(|| write_and_sync(&raw));
        let mut taken = replicate(&leading.groups[0]).await;
        taken.sort_unstable();
        let rate = taken.len() as f64 / SIDE_DURATION.as_secs_f64();
        let at = |share: f64| taken[(taken.len() as f64 * share) as usize].as_secs_f64() * 1e3;
        println!(
            "round {round}: raw {raw:.0}/s, replicated {rate:.0}/s, ratio {:.2}, p50 {:.1} ms, p99 {:.1} ms",
            rate / raw,
            at(0.5),
            at(0.99)
        );
        ratios.push(rate / raw);
        latencies.push(at(0.99));
    }
    println!("median: ratio {:.2}, p99 {:.1} ms", median(ratios), median(latencies));
    for node in nodes {
        node.kill().await;
    }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Returns how long each proposal took.
async fn replicate(group: &RaftGroup) -> Vec<Duration> {
    let until = Instant::now() + SIDE_DURATION;
    let clients: Vec<_> = (0..CLIENTS)
        .map(|_| {
            let group = group.clone();
            tokio::spawn(async move {
                let entry = Bytes::from(vec![7; ENTRY_BYTES]);
                let mut taken = Vec::new();
                while Instant::now() < until {
                    let began = Instant::now();
                    group.propose(entry.clone()).await.expect("nothing fails here");
                    taken.push(began.elapsed());
                }
                taken
            })
        })
        .collect();
    futures::future::join_all(clients).await.into_iter().flat_map(|taken| taken.expect("no panic")).collect()
}

fn raw_file(directory: &Path) -> File {
    let path = directory.join("raw");
    std::fs::write(&path, vec![0; RAW_FILE_BYTES]).expect("the disk has room");
    let file = File::options().write(true).open(&path).expect("it was just written");
    file.sync_all().expect("the disk works");
    file
}

/// Returns how many entries per second one writer makes durable.
fn write_and_sync(file: &File) -> f64 {
    let entry = vec![7; ENTRY_BYTES];
    let began = Instant::now();
    let mut written = 0;
    while began.elapsed() < SIDE_DURATION {
        let offset = written * ENTRY_BYTES % RAW_FILE_BYTES;
        file.write_all_at(&entry, offset as u64).expect("the disk works");
        file.sync_data().expect("the disk works");
        written += 1;
    }
    written as f64 / began.elapsed().as_secs_f64()
}
