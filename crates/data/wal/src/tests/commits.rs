//! When committed positions reach the disk, in virtual time.

use std::sync::Arc;

use tokio::sync::oneshot;
use tokio::time::sleep;

use super::support::{entry, id, small};
use crate::memory::MemoryDisk;
use crate::queue::IDLE_SYNC;
use crate::{ExecutionMode, GroupId, GroupLog, Wal, WalConfig};

const SHARD: GroupId = GroupId(1);

fn open_in_place(disk: MemoryDisk) -> Wal {
    let config = WalConfig { execution: ExecutionMode::InPlace { seed: 1 }, ..small() };
    Wal::open_on(Arc::new(disk), config).unwrap()
}

async fn append(wal: &Wal, log: &GroupLog, index: u64) {
    wal.room(100).await;
    let (done, durable) = oneshot::channel();
    log.append(vec![entry(1, index, "a")], Box::new(move |outcome| drop(done.send(outcome)))).unwrap();
    durable.await.unwrap().unwrap();
}

fn read_committed(disk: MemoryDisk, group: GroupId) -> Option<u64> {
    open_in_place(disk).group(group).unwrap().state().committed.map(|committed| committed.index)
}

#[tokio::test(start_paused = true)]
async fn the_commit_of_a_shard_shares_the_write_of_the_next_append() {
    for (group, batches_per_entry, committed_after_kill) in [(SHARD, 1, 19), (GroupId::CONTROL, 2, 20)] {
        let disk = MemoryDisk::default();
        let wal = open_in_place(disk.clone());
        let log = wal.create_group(group).unwrap();
        append(&wal, &log, 0).await;
        sleep(IDLE_SYNC * 5).await;
        let batches_before = wal.stats().batches;
        for index in 1..=20 {
            append(&wal, &log, index).await;
            log.save_committed(Some(id(1, index))).unwrap();
            sleep(IDLE_SYNC / 5).await;
        }
        assert_eq!(wal.stats().batches - batches_before, 20 * batches_per_entry);
        assert_eq!(read_committed(disk.after_power_failure(|| true), group), Some(committed_after_kill));
    }
}

#[tokio::test(start_paused = true)]
async fn closing_makes_the_last_commit_durable() {
    let disk = MemoryDisk::default();
    let wal = open_in_place(disk.clone());
    let log = wal.create_group(SHARD).unwrap();
    append(&wal, &log, 0).await;
    log.save_committed(Some(id(1, 0))).unwrap();
    wal.close().await;
    assert_eq!(read_committed(disk.after_power_failure(|| false), SHARD), Some(0));
}

#[tokio::test(start_paused = true)]
async fn the_last_commit_is_durable_after_the_idle_sync() {
    // After the short pause the writer still has a timer for its mark, and after the long one it has none.
    for pause in [IDLE_SYNC / 5, IDLE_SYNC * 5] {
        let disk = MemoryDisk::default();
        let wal = open_in_place(disk.clone());
        let log = wal.create_group(SHARD).unwrap();
        append(&wal, &log, 0).await;
        append(&wal, &log, 1).await;
        sleep(pause).await;
        log.save_committed(Some(id(1, 1))).unwrap();
        sleep(IDLE_SYNC + IDLE_SYNC / 10).await;
        assert_eq!(read_committed(disk.after_power_failure(|| false), SHARD), Some(1), "{pause:?}");
    }
}
