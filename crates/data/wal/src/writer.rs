//! The writer: takes commands, writes them as batches, syncs once, calls all callers back, and creates and frees
//! segments.
//!
//! One cycle:
//! 1. Take what is queued, up to the batch limit. Encode it; roll to a spare segment when the current one is full.
//! 2. Sync once, if any caller waits for durability.
//! 3. Record the entries' locations; call back; drop the oldest cached payloads beyond the limit.
//! 4. Create and free segments (`upkeep`).
//!
//! Each segment begins with the state (vote, committed, purged) of every group, so only entries ever hold an old
//! segment back.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::disk::Disk;
use crate::error::WalError;
use crate::format::{
    BATCH_HEADER_BYTES, BatchHeader, RecordHeader, RecordKind, SEGMENT_HEADER_BYTES, SegmentHeader,
    add_header_checksum, record_bytes, seed_of,
};
use crate::group::GroupState;
use crate::mark::{DurableMark, MARK_NAME};
use crate::queue::{AppendAdmission, CommandQueue, LogOperation, QueuedCommand};
use crate::segment::{LogSegment, RecordLocation, segment_name};
use crate::spares::SpareSegments;
use crate::types::{LogId, SavedVote};
use crate::wal::{GroupTable, StatCounters};
use crate::{ExecutionMode, WalConfig, WalHealth};

/// How long the mark, and writes that no caller waits for, may stay without a sync.
pub(crate) const IDLE_SYNC: Duration = Duration::from_secs(1);

/// A slow disk spends at most about one part in this many on the mark. With a sync of a second, the mark would otherwise be due in
/// each cycle, and double the time of every append and vote.
const MARK_SYNC_SHARE: u32 = 10;
/// The longest time between two syncs of the mark.
const MARK_SYNC_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// How many entries the cache holds at most. Entries that are purged leave the cache but not its queue, so bytes
/// alone would not bound that.
const CACHED_ENTRIES_MAX: usize = 1 << 16;

/// The last vote, committed and purged positions written for a group.
#[derive(Clone, Copy, Default)]
pub(crate) struct GroupMeta {
    pub(crate) vote: Option<SavedVote>,
    pub(crate) committed: Option<LogId>,
    pub(crate) purged: Option<LogId>,
}

/// An entry that was written: its group, index and command, and its location.
pub(crate) struct WrittenEntry {
    pub(crate) group: Arc<GroupState>,
    pub(crate) index: u64,
    pub(crate) command: u64,
    /// Size of the payload, when it goes into the cache.
    pub(crate) bytes: u64,
    pub(crate) location: RecordLocation,
}

/// The state of the writer.
pub(crate) struct LogWriter {
    pub(crate) config: WalConfig,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) queue: Arc<CommandQueue>,
    pub(crate) groups: Arc<GroupTable>,
    pub(crate) stats: Arc<StatCounters>,
    pub(crate) spares: SpareSegments,
    pub(crate) mark: DurableMark,
    /// Oldest first; the last is written to. Never empty.
    pub(crate) segments: VecDeque<Arc<LogSegment>>,
    pub(crate) head_first_lsn: u64,
    pub(crate) offset: u64,
    pub(crate) next_lsn: u64,
    pub(crate) metas: BTreeMap<u32, GroupMeta>,
    pub(crate) batch: Vec<u8>,
    pub(crate) batch_records: u32,
    pub(crate) batch_headers_crc: u32,
    /// Every batch up to this LSN is durable.
    pub(crate) durable_lsn: u64,
    /// The last command written, and the last one durable.
    pub(crate) written_command: u64,
    pub(crate) durable_command: u64,
    /// Set when nothing points into the oldest segment: it is freed once this command is durable.
    pub(crate) free_after: Option<u64>,
    pub(crate) cached: VecDeque<(Arc<GroupState>, u64, u64)>,
    pub(crate) mark_is_dirty: bool,
    /// The mark is not synced before this time.
    pub(crate) mark_due: Instant,
    /// When the disk was last found full.
    pub(crate) full_since: Option<Instant>,
    /// See [`crate::Wal::set_room`].
    pub(crate) room_bytes: Arc<AtomicI64>,
}

/// Makes a spare file the segment of an epoch: its header is durable before it gets its name.
pub(crate) fn start_segment(
    disk: &dyn Disk,
    spares: &mut SpareSegments,
    header: SegmentHeader,
) -> io::Result<Arc<LogSegment>> {
    if spares.len() == 0 {
        spares.create()?;
    }
    let (spare_name, file) = spares.take()?.expect("one was just created");
    file.write_at(&header.encode(), 0)?;
    file.sync()?;
    disk.rename(&spare_name, &segment_name(header.epoch))?;
    let capacity = file.length()?;
    Ok(Arc::new(LogSegment { epoch: header.epoch, seed: seed_of(header.epoch, header.salt), capacity, file }))
}

/// Returns how long the mark waits for its next sync after one that took this long.
fn mark_sync_interval(sync_time: Duration) -> Duration {
    sync_time.saturating_mul(MARK_SYNC_SHARE).clamp(IDLE_SYNC, MARK_SYNC_INTERVAL_MAX)
}

/// Returns the header of the first segment of a new log.
pub(crate) fn first_header(execution: ExecutionMode) -> SegmentHeader {
    SegmentHeader { epoch: 1, salt: execution.random(1), first_lsn: 1, previous_end: 0 }
}

impl LogWriter {
    /// Runs until the queue is closed and empty, or the disk fails.
    pub(crate) async fn run(mut self) {
        if let Err((commands, error)) = self.work().await {
            self.fail(commands, &error);
        }
        self.spares.settle().await;
    }

    async fn work(&mut self) -> Result<(), (Vec<QueuedCommand>, WalError)> {
        let alone = |error| (Vec::new(), error);
        self.finish_roll().map_err(alone)?;
        loop {
            self.keep_up().map_err(alone)?;
            let wait = self.needs_attention().then_some(IDLE_SYNC);
            self.stats.sync_times.rest();
            let Some(commands) = self.queue.take(self.config.batch_bytes_max, wait).await else {
                return self.sync().and_then(|()| self.sync_mark()).map_err(alone);
            };
            self.cycle(commands).await?;
        }
    }

    /// Writes the initial state of an empty segment, if a crash happened between its creation and that write.
    fn finish_roll(&mut self) -> Result<(), WalError> {
        if self.offset == SEGMENT_HEADER_BYTES as u64 {
            self.put_state()?;
            self.flush_batch()?;
        }
        Ok(())
    }

    fn needs_attention(&self) -> bool {
        self.mark_is_dirty
            || self.durable_command < self.written_command
            || matches!(self.queue.admission(), AppendAdmission::Reserve | AppendAdmission::DiskFull)
    }

    async fn cycle(&mut self, commands: Vec<QueuedCommand>) -> Result<(), (Vec<QueuedCommand>, WalError)> {
        self.stats.sync_times.begin();
        let mut written = Vec::new();
        if let Err(error) = self.write(&commands, &mut written) {
            return Err((commands, error));
        }
        if commands.is_empty() || commands.iter().any(|command| command.done.is_some()) {
            let delay = self.head().file.sync_delay();
            if !delay.is_zero() {
                sleep(delay).await;
            }
            if let Err(error) = self.sync() {
                return Err((commands, error));
            }
        }
        let bytes = commands.iter().map(|command| command.bytes).sum();
        self.publish(written);
        for done in commands.into_iter().filter_map(|command| command.done) {
            done(Ok(()));
        }
        self.queue.finished(bytes);
        Ok(())
    }

    /// Writes the commands in order, without the final sync.
    fn write(&mut self, commands: &[QueuedCommand], written: &mut Vec<WrittenEntry>) -> Result<(), WalError> {
        for command in commands {
            self.encode(command, written)?;
            self.written_command = command.number;
        }
        self.flush_batch()
    }

    fn encode(&mut self, command: &QueuedCommand, written: &mut Vec<WrittenEntry>) -> Result<(), WalError> {
        let group = command.group.id.0;
        let at = |kind, flag: bool, id| RecordHeader { kind, flag: u8::from(flag), group, id };
        let none = LogId { term: 0, node: 0, index: 0 };
        match &command.op {
            LogOperation::Append(entries) => {
                for entry in entries {
                    let location = self.put(&at(RecordKind::Entry, false, entry.id), &entry.payload)?;
                    written.push(WrittenEntry {
                        group: Arc::clone(&command.group),
                        index: entry.id.index,
                        command: command.number,
                        bytes: entry.payload.len() as u64,
                        location,
                    });
                }
            }
            LogOperation::Vote(vote) => {
                let id = LogId { term: vote.term, node: vote.node, index: 0 };
                self.put(&at(RecordKind::Vote, vote.committed, id), &[])?;
                self.meta(group).vote = Some(*vote);
            }
            LogOperation::Committed(id) => {
                self.put(&at(RecordKind::Committed, id.is_some(), id.unwrap_or(none)), &[])?;
                self.meta(group).committed = *id;
            }
            LogOperation::Truncate(last_kept) => {
                let id = LogId { index: last_kept.unwrap_or(0), ..none };
                self.put(&at(RecordKind::Truncate, last_kept.is_some(), id), &[])?;
            }
            LogOperation::Purge(id) => {
                self.put(&at(RecordKind::Purge, true, *id), &[])?;
                let meta = self.meta(group);
                if meta.purged.is_none_or(|purged| purged.index < id.index) {
                    meta.purged = Some(*id);
                }
            }
            LogOperation::Create => {
                self.put(&at(RecordKind::Create, false, none), &[])?;
                self.meta(group);
            }
            LogOperation::Destroy => {
                self.put(&at(RecordKind::Destroy, false, none), &[])?;
                self.metas.remove(&group);
            }
        }
        Ok(())
    }

    fn meta(&mut self, group: u32) -> &mut GroupMeta {
        self.metas.entry(group).or_default()
    }

    fn head(&self) -> &Arc<LogSegment> {
        self.segments.back().expect("there is always a segment to write to")
    }

    /// Adds a record to the batch, rolling to the next segment when it does not fit; returns its location.
    pub(crate) fn put(&mut self, header: &RecordHeader, payload: &[u8]) -> Result<RecordLocation, WalError> {
        let needed = record_bytes(payload.len()) as u64;
        let batch_bytes = self.batch.len().max(BATCH_HEADER_BYTES) as u64;
        if self.offset + batch_bytes + needed > self.head().capacity {
            self.flush_batch()?;
            self.roll()?;
        }
        if self.batch.is_empty() {
            self.batch.resize(BATCH_HEADER_BYTES, 0);
        }
        let location = RecordLocation {
            segment: Arc::clone(self.head()),
            offset: self.offset + self.batch.len() as u64,
        };
        let start = self.batch.len();
        header.encode(payload, location.segment.seed, &mut self.batch);
        self.batch_headers_crc = add_header_checksum(self.batch_headers_crc, &self.batch[start..]);
        self.batch_records += 1;
        Ok(location)
    }

    /// Hands the batch to the disk, without a sync.
    pub(crate) fn flush_batch(&mut self) -> Result<(), WalError> {
        if self.batch_records == 0 {
            return Ok(());
        }
        let body_bytes = u32::try_from(self.batch.len() - BATCH_HEADER_BYTES)
            .expect("a batch fits into a segment, which is below 4 GiB");
        let head = self.head();
        let header = BatchHeader {
            epoch: head.epoch,
            lsn: self.next_lsn,
            durable_upto: self.durable_lsn,
            body_bytes,
            records: self.batch_records,
            headers_crc: self.batch_headers_crc,
        };
        let encoded = header.encode(head.seed);
        self.batch[..BATCH_HEADER_BYTES].copy_from_slice(&encoded);
        let head = self.head();
        head.file.write_at(&self.batch, self.offset).map_err(WalError::io("write", &head.name()))?;
        self.stats.batches.fetch_add(1, Ordering::Relaxed);
        self.stats.written_bytes.fetch_add(self.batch.len() as u64, Ordering::Relaxed);
        self.offset += self.batch.len() as u64;
        self.next_lsn += 1;
        self.batch.clear();
        self.batch_records = 0;
        self.batch_headers_crc = 0;
        Ok(())
    }

    /// Makes everything written durable.
    pub(crate) fn sync(&mut self) -> Result<(), WalError> {
        if self.durable_lsn + 1 < self.next_lsn {
            let head = self.head();
            head.file.sync().map_err(WalError::io("sync", &head.name()))?;
            self.stats.syncs.fetch_add(1, Ordering::Relaxed);
            self.stats.sync_times.synced();
            self.durable_lsn = self.next_lsn - 1;
            self.stats.durable_lsn.store(self.durable_lsn, Ordering::Relaxed);
            self.mark.durable_upto = self.durable_lsn;
            self.mark.write().map_err(WalError::io("write", MARK_NAME))?;
            self.mark_is_dirty = true;
        }
        self.durable_command = self.written_command;
        if self.mark_is_dirty && Instant::now() >= self.mark_due {
            self.sync_mark()?;
        }
        Ok(())
    }

    pub(crate) fn sync_mark(&mut self) -> Result<(), WalError> {
        let began = Instant::now();
        self.mark.sync().map_err(WalError::io("sync", MARK_NAME))?;
        self.mark_is_dirty = false;
        self.mark_due = Instant::now() + mark_sync_interval(began.elapsed());
        Ok(())
    }

    /// Rolls to the next segment, which begins with the state of every group.
    fn roll(&mut self) -> Result<(), WalError> {
        self.sync()?;
        let epoch = self.head().epoch + 1;
        let header = SegmentHeader {
            epoch,
            salt: self.config.execution.random(epoch),
            first_lsn: self.next_lsn,
            previous_end: self.offset,
        };
        let name = segment_name(header.epoch);
        let segment = start_segment(&*self.disk, &mut self.spares, header)
            .map_err(WalError::io("create segment", &name))?;
        self.segments.push_back(segment);
        self.head_first_lsn = self.next_lsn;
        self.offset = SEGMENT_HEADER_BYTES as u64;
        self.put_state()
    }

    fn put_state(&mut self) -> Result<(), WalError> {
        let metas: Vec<(u32, GroupMeta)> = self.metas.iter().map(|(group, meta)| (*group, *meta)).collect();
        if (metas.len() * 4 * record_bytes(0)) as u64 > self.config.segment_bytes / 2 {
            return Err(WalError::Config { reason: "segment_bytes is too small for this many groups" });
        }
        let none = LogId { term: 0, node: 0, index: 0 };
        for (group, meta) in metas {
            let at = |kind, flag: bool, id| RecordHeader { kind, flag: u8::from(flag), group, id };
            self.put(&at(RecordKind::Create, false, none), &[])?;
            if let Some(vote) = meta.vote {
                let id = LogId { term: vote.term, node: vote.node, index: 0 };
                self.put(&at(RecordKind::Vote, vote.committed, id), &[])?;
            }
            if let Some(purged) = meta.purged {
                self.put(&at(RecordKind::Purge, true, purged), &[])?;
            }
            if let Some(committed) = meta.committed {
                self.put(&at(RecordKind::Committed, true, committed), &[])?;
            }
        }
        Ok(())
    }

    /// Records the locations of durable entries, and drops the oldest payloads that the cache has no room for.
    pub(crate) fn publish(&mut self, written: Vec<WrittenEntry>) {
        for entry in written {
            entry.group.index.lock().set_location(entry.index, entry.command, entry.location);
            if entry.bytes > 0 {
                self.cached.push_back((entry.group, entry.index, entry.command));
            }
        }
        while (self.groups.cached_bytes.load(Ordering::Relaxed) > self.config.cache_bytes_max
            || self.cached.len() > CACHED_ENTRIES_MAX)
            && let Some((group, index, command)) = self.cached.pop_front()
        {
            let released = group.index.lock().evict(index, command);
            group.release(released);
        }
    }

    /// Fails all waiting and future commands with the error.
    fn fail(&mut self, commands: Vec<QueuedCommand>, error: &WalError) {
        let reason = match error {
            // Only this message leaves out its cause.
            WalError::Io { source, .. } => format!("{error}: {source}"),
            _ => error.to_string(),
        };
        tracing::error!(error = %reason, "WAL has failed");
        self.queue.set_admission(AppendAdmission::Failed(reason.clone()));
        let waiting = commands.into_iter().chain(self.queue.take_all());
        for done in waiting.filter_map(|command| command.done) {
            done(Err(WalError::Failed { reason: reason.clone() }));
        }
    }
}

impl From<AppendAdmission> for WalHealth {
    fn from(admission: AppendAdmission) -> Self {
        match admission {
            AppendAdmission::Open | AppendAdmission::Preparing => Self::Ready,
            AppendAdmission::Reserve | AppendAdmission::DiskFull => Self::DiskFull,
            AppendAdmission::Failed(reason) => Self::Failed(reason),
            AppendAdmission::Closed => Self::Closed,
        }
    }
}
