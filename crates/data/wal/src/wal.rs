//! The log engine: opening it, its groups, its health, closing it.
//!
//! 1. [`Wal::open`] recovers what is on the disk and starts the writer.
//! 2. [`Wal::create_group`] and [`Wal::group`] hand out the logs of groups.
//! 3. [`Wal::close`], or dropping it, writes what was accepted and ends the writer. Handles then return
//!    [`WalError::Closed`], but can still read.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::config::WalConfig;
use crate::disk::{Disk, LockedDirectory};
use crate::error::WalError;
use crate::execution::{BackgroundWork, ExecutionMode};
use crate::format::SEGMENT_HEADER_BYTES;
use crate::group::{GroupLog, GroupState};
use crate::index::GroupIndex;
use crate::mark::{DurableMark, MARK_NAME};
use crate::queue::{AppendAdmission, CommandQueue, LogOperation};
use crate::recovery::{RecoveredLog, recover};
use crate::spares::SpareSegments;
use crate::sync_times::SyncTimes;
use crate::types::{Done, GroupId};
use crate::upkeep::is_full;
use crate::writer::{GroupMeta, LogWriter, first_header, start_segment};

/// All groups of the log.
pub(crate) struct GroupTable {
    map: Mutex<BTreeMap<GroupId, Arc<GroupState>>>,
    pub(crate) cached_bytes: Arc<AtomicU64>,
}

impl GroupTable {
    pub(crate) fn all(&self) -> Vec<Arc<GroupState>> {
        self.map.lock().values().cloned().collect()
    }
}

/// Counters that the writer keeps.
#[derive(Default)]
pub(crate) struct StatCounters {
    pub(crate) batches: AtomicU64,
    pub(crate) syncs: AtomicU64,
    pub(crate) written_bytes: AtomicU64,
    pub(crate) durable_lsn: AtomicU64,
    pub(crate) segments: AtomicU64,
    pub(crate) spares: AtomicU64,
    pub(crate) sync_times: SyncTimes,
}

/// Statistics of the log since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WalStats {
    /// How many batches were written.
    pub batches: u64,
    /// Syncs of segments.
    pub syncs: u64,
    /// Bytes written to segments.
    pub written_bytes: u64,
    /// Every batch up to this number is durable.
    pub durable_lsn: u64,
    /// Segments in use.
    pub segments: u64,
    /// Empty segments that are ready for use.
    pub spares: u64,
    /// Bytes of appends that wait to be written.
    pub queued_bytes: u64,
    /// Bytes of entries in memory.
    pub cached_bytes: u64,
}

/// The operations that the log currently supports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WalHealth {
    /// Reads, votes and appends all work.
    Ready,
    /// Appends are about to be refused, until the disk has space. Appends are still accepted for a while, so that
    /// callers can finish what they promised.
    DiskFull,
    /// Only reads work: the process should end, with the reason given.
    Failed(String),
    /// Only reads work, since the log was closed.
    Closed,
}

/// The log of a node.
pub struct Wal {
    config: WalConfig,
    queue: Arc<CommandQueue>,
    groups: Arc<GroupTable>,
    stats: Arc<StatCounters>,
    room_bytes: Arc<AtomicI64>,
    writer: BackgroundWork,
}

impl Wal {
    /// Opens the log in a directory, which is created and locked.
    ///
    /// Reads the whole log: seconds for gigabytes.
    ///
    /// # Errors
    /// [`WalError::Corrupt`] when something acknowledged is damaged, [`WalError::Locked`], [`WalError::Io`],
    /// [`WalError::Config`].
    pub fn open(directory: impl Into<PathBuf>, config: WalConfig) -> Result<Self, WalError> {
        Self::open_on(Arc::new(LockedDirectory::open(directory)?), config)
    }

    /// Opens the log on a disk.
    ///
    /// # Errors
    /// Fails like [`Self::open`].
    pub fn open_on(disk: Arc<dyn Disk>, config: WalConfig) -> Result<Self, WalError> {
        config.validate()?;
        let names = disk.list().map_err(WalError::io("list", "the directory of the log"))?;
        let mut mark = DurableMark::open(&*disk).map_err(WalError::io("open", MARK_NAME))?;
        let recovered = recover(&*disk, &names, mark.durable_upto, mark.oldest_epoch)?;
        let mut spares =
            SpareSegments::open(Arc::clone(&disk), &names, config.segment_bytes, config.spares_min())
                .map_err(WalError::io("open", "the spare segments"))?;
        let mut segments = VecDeque::from(recovered.segments.clone());
        if segments.is_empty() {
            // Without space for all of them, the writer reports it and keeps trying.
            if let Err(error) = spares.equip_new_log()
                && !is_full(&error)
            {
                return Err(WalError::io("create", "the first segments")(error));
            }
            let first = start_segment(&*disk, &mut spares, first_header(config.execution))
                .map_err(WalError::io("create", "the first segment"))?;
            segments.push_back(first);
        }
        mark.durable_upto = recovered.next_lsn - 1;
        mark.oldest_epoch = segments[0].epoch;
        mark.write().and_then(|()| mark.sync()).map_err(WalError::io("write", MARK_NAME))?;
        Self::start(config, disk, spares, mark, segments, recovered)
    }

    fn start(
        config: WalConfig,
        disk: Arc<dyn Disk>,
        spares: SpareSegments,
        mark: DurableMark,
        segments: VecDeque<Arc<crate::segment::LogSegment>>,
        recovered: RecoveredLog,
    ) -> Result<Self, WalError> {
        let cached_bytes = Arc::new(AtomicU64::new(0));
        let metas = recovered.groups.iter().map(|(id, index)| (*id, meta_of(index))).collect();
        let groups = recovered.groups.into_iter().map(|(id, index)| {
            let id = GroupId(id);
            let cached_bytes = Arc::clone(&cached_bytes);
            (id, Arc::new(GroupState { id, index: Mutex::new(index), cached_bytes }))
        });
        let groups =
            Arc::new(GroupTable { map: Mutex::new(groups.collect()), cached_bytes: cached_bytes.clone() });
        let queue = Arc::new(CommandQueue::new(config.queue_bytes_max));
        let stats = Arc::new(StatCounters::default());
        let room_bytes = Arc::new(AtomicI64::new(i64::MAX));
        let writer = LogWriter {
            config,
            disk,
            queue: Arc::clone(&queue),
            groups: Arc::clone(&groups),
            stats: Arc::clone(&stats),
            spares,
            mark,
            segments,
            head_first_lsn: recovered.head_first_lsn,
            offset: recovered.end.max(SEGMENT_HEADER_BYTES as u64),
            next_lsn: recovered.next_lsn,
            metas,
            batch: Vec::new(),
            batch_records: 0,
            batch_headers_crc: 0,
            durable_lsn: recovered.next_lsn - 1,
            written_command: 0,
            durable_command: 0,
            free_after: None,
            cached: VecDeque::new(),
            mark_is_dirty: false,
            mark_due: Instant::now() + crate::writer::IDLE_SYNC,
            full_since: None,
            room_bytes: Arc::clone(&room_bytes),
        };
        let guard = PanicGuard(Arc::clone(&queue));
        let run = async move {
            let _guard = guard;
            writer.run().await;
        };
        let writer =
            config.execution.spawn("wal-writer", run).map_err(WalError::io("start", "the writer"))?;
        Ok(Self { config, queue, groups, stats, room_bytes, writer })
    }

    /// Returns the log of a group that exists.
    pub fn group(&self, id: GroupId) -> Option<GroupLog> {
        self.groups.map.lock().get(&id).map(|group| self.handle(group))
    }

    /// Returns the groups that exist, in order.
    pub fn group_ids(&self) -> Vec<GroupId> {
        self.groups.map.lock().keys().copied().collect()
    }

    fn handle(&self, group: &Arc<GroupState>) -> GroupLog {
        GroupLog {
            group: Arc::clone(group),
            queue: Arc::clone(&self.queue),
            entry_bytes_max: self.config.entry_bytes_max(),
        }
    }

    fn new_group(&self, id: GroupId) -> Arc<GroupState> {
        let cached_bytes = Arc::clone(&self.groups.cached_bytes);
        Arc::new(GroupState { id, index: Mutex::new(GroupIndex::default()), cached_bytes })
    }

    /// Returns the log of a group, creating it if it does not exist.
    ///
    /// # Errors
    /// [`WalError::Failed`], [`WalError::Closed`].
    pub fn create_group(&self, id: GroupId) -> Result<GroupLog, WalError> {
        let mut map = self.groups.map.lock();
        if let Some(group) = map.get(&id) {
            return Ok(self.handle(group));
        }
        let group = self.new_group(id);
        self.queue.push(&group, LogOperation::Create, None)?;
        map.insert(id, Arc::clone(&group));
        Ok(self.handle(&group))
    }

    /// Deletes a group and all its data. Handles to it return [`WalError::Closed`] from now on; `done` is
    /// called when that is durable.
    ///
    /// # Errors
    /// [`WalError::Failed`], [`WalError::Closed`]; `done` is not called then.
    pub fn destroy_group(&self, id: GroupId, done: Done) -> Result<(), WalError> {
        let mut map = self.groups.map.lock();
        // A group that is not there may have been destroyed a moment ago: then this waits for that to be durable.
        let group = map.get(&id).cloned().unwrap_or_else(|| self.new_group(id));
        let mut index = group.index.lock();
        self.queue.push(&group, LogOperation::Destroy, Some(done))?;
        let released = index.destroy();
        group.release(released);
        map.remove(&id);
        Ok(())
    }

    /// Returns once an append of that many bytes finds room, or the log accepts no more appends.
    ///
    /// For use after [`WalError::QueueFull`] or [`WalError::DiskFull`].
    pub async fn room(&self, bytes: u64) {
        self.queue.room(bytes).await;
    }

    /// Returns which operations the log currently supports.
    pub fn health(&self) -> WalHealth {
        self.queue.admission().into()
    }

    /// Returns whether appends are refused for lack of space, which begins later than [`WalHealth::DiskFull`].
    pub fn is_out_of_space(&self) -> bool {
        self.queue.admission() == AppendAdmission::DiskFull
    }

    /// Says how many of the disk's free bytes the log may take, since other files need the rest. While that is negative, or
    /// too little for a missing spare segment, the health is [`WalHealth::DiskFull`].
    pub fn set_room(&self, bytes: i64) {
        let before = self.room_bytes.swap(bytes, Ordering::Relaxed);
        // While the disk is full, the writer looks by itself.
        if bytes < 0 && before >= 0 {
            self.queue.nudge();
        }
    }

    /// Returns the configured execution mode.
    pub fn execution(&self) -> ExecutionMode {
        self.config.execution
    }

    /// Returns the largest payload that an entry may have.
    pub fn entry_bytes_max(&self) -> u64 {
        self.config.entry_bytes_max()
    }

    /// Returns statistics for metrics.
    pub fn stats(&self) -> WalStats {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        WalStats {
            batches: read(&self.stats.batches),
            syncs: read(&self.stats.syncs),
            written_bytes: read(&self.stats.written_bytes),
            durable_lsn: read(&self.stats.durable_lsn),
            segments: read(&self.stats.segments),
            spares: read(&self.stats.spares),
            queued_bytes: self.queue.bytes(),
            cached_bytes: read(&self.groups.cached_bytes),
        }
    }

    /// Returns how long the disk takes to make a batch durable: the median of the last few, or as long as the writer has been
    /// waiting for it now. A wait of ten seconds or more counts until a faster sync, for at most half a minute after its end.
    /// Zero if nothing was synced for a minute.
    pub fn sync_time(&self) -> Duration {
        self.stats.sync_times.current()
    }

    /// Stops accepting commands, and returns once everything accepted is written and the writer has ended.
    pub async fn close(&self) {
        self.queue.set_admission(AppendAdmission::Closed);
        self.writer.ended().await;
    }
}

impl Drop for Wal {
    /// Closes the log. Blocks until that is done, if the writer has a thread of its own.
    fn drop(&mut self) {
        self.queue.set_admission(AppendAdmission::Closed);
        if self.writer.join() {
            tracing::error!("WAL writer panicked");
        }
    }
}

/// Turns a panic of the writer into a failure of the log, which all callers see.
struct PanicGuard(Arc<CommandQueue>);

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        let reason = "the writer panicked".to_owned();
        self.0.set_admission(AppendAdmission::Failed(reason.clone()));
        for done in self.0.take_all().into_iter().filter_map(|command| command.done) {
            done(Err(WalError::Failed { reason: reason.clone() }));
        }
    }
}

fn meta_of(index: &GroupIndex) -> GroupMeta {
    GroupMeta { vote: index.vote, committed: index.committed, purged: index.purged }
}
