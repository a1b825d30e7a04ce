//! The backup of a running cluster, and the recovery from its bucket (`docs/operations/backup.md`, `recover.md`).

use std::fs;

use super::{retry_unavailable, wait_for};
use crate::configuration::SHIPPING_INTERVAL_MS;
use crate::fault::Site;
use crate::fleet::Fleet;
use crate::harness::now_ms;
use crate::reference;

/// The backup's directory, within that of its cluster.
const BACKUP_DIR: &str = "backup";
/// Samples that were acknowledged within this time before the disks were lost may be lost with them.
const LOSS_MS_MAX: i64 = SHIPPING_INTERVAL_MS * 3 / 2;

/// Makes a backup or continues the last one, and verifies it.
pub(super) async fn back_up(fleet: &Fleet, site: Site) -> Result<(), String> {
    let is_first = !fleet.dir.join(site.name()).join(BACKUP_DIR).exists();
    let flag = |name: &String| format!("--cluster.address={}", fleet.listeners[name].grpc);
    let cluster = site.processes("ingester").iter().map(flag).collect::<Vec<String>>().join(" ");
    let line = format!("backup --objstore.config-file=bucket.yml {cluster} --to.dir={BACKUP_DIR}");
    let printed = retry_unavailable("the backup", async || fleet.command(site, &line).await).await?;
    let is_right = block_counts(&printed).is_some_and(|(all, copied)| all > 0 && (copied == all) == is_first);
    if !is_right {
        return Err(format!("the first backup copies all blocks, and a later one does not: {printed}"));
    }
    fleet.command(site, &format!("bucket verify --all --objstore.dir={BACKUP_DIR}")).await.map(drop)
}

/// Reads from what a backup printed how many blocks it has, and how many it copied.
fn block_counts(printed: &str) -> Option<(u64, u64)> {
    let line = printed.lines().find(|line| line.starts_with("manifest "))?;
    let number_after = |text: &str| line.split_once(text)?.1.split(' ').next()?.parse::<u64>().ok();
    number_after(": ").zip(number_after("copied "))
}

/// Deletes the disks of all ingesters, and recovers from the bucket. All other processes keep running.
pub(super) async fn recover(fleet: &Fleet, site: Site) -> Result<(), String> {
    let around = fleet.site(site);
    let ingesters = site.processes("ingester");
    // A probe may be so new that all its samples are lost, which rightly resolves it.
    around.target.clear_probes();
    let lost_ms = now_ms();
    for name in &ingesters {
        fleet.kill(name);
    }
    for name in &ingesters {
        fs::remove_dir_all(fleet.dir.join(name)).expect("an ingester's disk");
    }
    let approved = fleet.command(site, "recover bucket --objstore.config-file=bucket.yml --yes").await;
    around.ledger.allow_loss_since(lost_ms - LOSS_MS_MAX);
    for name in &ingesters {
        fleet.spawn(name);
    }
    approved?;
    wait_for("the recovered cluster", async || fleet.ready().await).await?;
    reference::check_nothing_lost(fleet, site).await?;
    back_up(fleet, site).await
}
