//! The power fails between any two changes of the disk, also while the log is read back after an earlier failure.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use seeded_random::{RandomNumbers, choose_seed};

use super::support::{entry, id, small};
use crate::memory::MemoryDisk;
use crate::{ExecutionMode, GroupId, SavedVote, Wal, WalConfig, WalError};

const GROUP: GroupId = GroupId(1);
/// Enough to roll, recycle and rewrite segments.
const ENTRIES: u64 = 120;

/// The acknowledgements that callers received.
#[derive(Default)]
struct AcknowledgedState {
    entries: AtomicU64,
    term: AtomicU64,
}

fn payload(index: u64) -> Vec<u8> {
    vec![index as u8; 300 + (index as usize * 37) % 900]
}

fn open(disk: &MemoryDisk) -> Result<Wal, WalError> {
    let config = WalConfig { execution: ExecutionMode::InPlace { seed: 1 }, ..small() };
    Wal::open_on(Arc::new(disk.clone()), config)
}

/// Appends, votes and purges until the power fails or all is done; returns whether all is done.
async fn work(disk: &MemoryDisk, acknowledged: &Arc<AcknowledgedState>) -> Result<(), WalError> {
    let wal = open(disk)?;
    let idle = wal.create_group(GroupId(2))?;
    wal.room(1500).await;
    idle.append(vec![entry(1, 0, "the only one")], Box::new(|_| {}))?;
    let log = wal.create_group(GROUP)?;
    for index in 0..ENTRIES {
        wal.room(1500).await;
        let reported = Arc::clone(acknowledged);
        let done = move |outcome: Result<(), WalError>| {
            if outcome.is_ok() {
                reported.entries.store(index + 1, Ordering::SeqCst);
            }
        };
        log.append(vec![entry(1 + index / 20, index, payload(index))], Box::new(done))?;
        if index % 7 == 0 {
            let term = 1 + index / 20;
            let reported = Arc::clone(acknowledged);
            let done = move |outcome: Result<(), WalError>| {
                if outcome.is_ok() {
                    reported.term.store(term, Ordering::SeqCst);
                }
            };
            log.save_vote(SavedVote { term, node: 1, committed: false }, Box::new(done))?;
        }
        if index % 10 == 9 {
            log.purge(id(1 + (index - 9) / 20, index - 9))?;
        }
        // Lets the writer run now and then, so that batches differ in size.
        if index % 3 == 0 {
            tokio::task::yield_now().await;
        }
    }
    wal.close().await;
    match wal.health() {
        crate::WalHealth::Failed(reason) => Err(WalError::Failed { reason }),
        _ => Ok(()),
    }
}

/// Opens what is left and compares it with what was acknowledged.
async fn check(disk: &MemoryDisk, acknowledged: &AcknowledgedState, context: &str) {
    let wal = open(disk).unwrap_or_else(|error| panic!("{context}: {error}"));
    let entries = acknowledged.entries.load(Ordering::SeqCst);
    let term = acknowledged.term.load(Ordering::SeqCst);
    let Some(log) = wal.group(GROUP) else {
        assert_eq!((entries, term), (0, 0), "{context}: the group is gone");
        return;
    };
    let next = log.state().last.map_or(0, |last| last.index + 1);
    assert!(next >= entries, "{context}: {entries} were acknowledged, {next} are there");
    assert!(log.state().vote.map_or(0, |vote| vote.term) >= term, "{context}: the vote is lost");
    for found in super::support::entries(&log) {
        assert_eq!(found.payload, payload(found.id.index), "{context}: entry {}", found.id.index);
    }
    wal.room(200).await;
    log.append(vec![entry(99, next, "after")], Box::new(|outcome| outcome.unwrap())).unwrap();
    wal.close().await;
}

#[test]
fn what_was_acknowledged_survives_a_power_failure_at_any_change() {
    let mut random = RandomNumbers::new(choose_seed(1));
    let mut keep = move || random.percent(50);
    let mut failures = 0;
    for changes in 0.. {
        let run = async {
            let disk = MemoryDisk::default();
            let acknowledged = Arc::<AcknowledgedState>::default();
            disk.fail_power_after(changes);
            let is_done = work(&disk, &acknowledged).await.is_ok();
            let left = disk.after_power_failure(&mut keep);
            // It fails again while the log is read back, a little later each time.
            let again = left.after_power_failure(&mut keep);
            again.fail_power_after(changes % 9);
            drop(open(&again));
            check(&again.after_power_failure(&mut keep), &acknowledged, &format!("twice, after {changes}"))
                .await;
            let left = left.after_power_failure(|| true);
            check(&left, &acknowledged, &format!("after {changes} changes")).await;
            is_done
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        if runtime.unwrap().block_on(run) {
            break;
        }
        failures += 1;
    }
    assert!(failures > 100, "only {failures} changes were interrupted");
}
