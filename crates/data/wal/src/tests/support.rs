//! Code that the tests of the log share: small logs in memory, and calls that wait until they are durable.

use std::sync::Arc;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::memory::MemoryDisk;
use crate::{ExecutionMode, GroupLog, LogEntry, LogId, SavedVote, Wal, WalConfig, WalError};

/// Segments of 16 KiB, so that tests roll, recycle and rewrite often.
pub(crate) fn small() -> WalConfig {
    WalConfig {
        segment_bytes: 16 << 10,
        queue_bytes_max: 8 << 10,
        batch_bytes_max: 4 << 10,
        cache_bytes_max: 2 << 10,
        segments_before_rewrite: 3,
        execution: ExecutionMode::Threads,
    }
}

/// Blocks until something of the log has happened.
pub(crate) fn wait<T>(what: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(what)
}

/// Blocks until another thread has made a condition true; panics when that seems to hang.
pub(crate) fn until(is_met: impl Fn() -> bool) {
    const HUNG: Duration = Duration::from_secs(180);
    let began = Instant::now();
    while !is_met() {
        assert!(began.elapsed() < HUNG, "waited in vain");
        std::thread::yield_now();
    }
}

pub(crate) fn open(disk: &MemoryDisk) -> Result<Wal, WalError> {
    Wal::open_on(Arc::new(disk.clone()), small())
}

pub(crate) fn id(term: u64, index: u64) -> LogId {
    LogId { term, node: 1, index }
}

pub(crate) fn entry(term: u64, index: u64, payload: impl Into<Bytes>) -> LogEntry {
    LogEntry { id: id(term, index), payload: payload.into() }
}

/// How long to wait for room before an append is retried.
const ROOM_TIMEOUT: Duration = Duration::from_millis(20);

/// Appends, waiting for room and then for durability.
pub(crate) fn append(wal: &Wal, log: &GroupLog, entries: Vec<LogEntry>) -> Result<(), WalError> {
    let (sender, receiver) = mpsc::channel();
    loop {
        let sender = sender.clone();
        let done = Box::new(move |outcome| {
            let _ = sender.send(outcome);
        });
        match log.append(entries.clone(), done) {
            Ok(()) => return receiver.recv().unwrap(),
            Err(WalError::QueueFull) => {
                let room = wal.room(entries.iter().map(|entry| entry.payload.len() as u64 + 100).sum());
                // If the disk is full by now, there may never be room: the next try returns that error.
                let _ = wait(async { tokio::time::timeout(ROOM_TIMEOUT, room).await });
            }
            Err(error) => return Err(error),
        }
    }
}

pub(crate) fn vote(log: &GroupLog, vote: SavedVote) -> Result<(), WalError> {
    let (sender, receiver) = mpsc::channel();
    let done = Box::new(move |outcome| {
        let _ = sender.send(outcome);
    });
    log.save_vote(vote, done)?;
    receiver.recv().unwrap()
}

/// Returns all entries of a log.
pub(crate) fn entries(log: &GroupLog) -> Vec<LogEntry> {
    log.read(0..u64::MAX, u64::MAX).load().unwrap()
}

/// The segment files of a disk, oldest first.
pub(crate) fn segments(disk: &MemoryDisk) -> Vec<String> {
    let mut names = crate::disk::Disk::list(disk).unwrap();
    names.retain(|name| name.ends_with(".wal"));
    names.sort();
    names
}
