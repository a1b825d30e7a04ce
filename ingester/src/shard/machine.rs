//! A shard's state machine: log entries in, head and outcomes out. Deterministic: no clock, no randomness.

use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use batch::{AppendBatch, BatchError, BatchOutcome};
use bytes::Bytes;
use cluster::{ClusterLevel, ShardLimits};
use consensus::{FoundFile, FrozenState, NewerFormat, SnapshotFiles, StateMachine};
use head::{ChunkSchedule, Head, HeadConfig, HeadLimits, RecentDeltas, SealedFile};
use model::{BlockRange, ShardId, TimestampMs};
use selection::ExternalLabels;
use tokio::sync::watch;

use super::changes::ChangeLog;
use super::command::{BATCHES_MAX, ShardCommand, encode_misplaced, encode_outcomes};
use super::deletes::{ShardDeletes, TakenDelete};
use super::digests::HeadDigests;
use super::frozen::{FrozenHeads, HeadImage};
use super::handover::HandedOver;
use super::late::LateHeads;

/// The version of the snapshot's own header.
const SNAPSHOT_FORMAT: u8 = 4;
/// The version of a snapshot that has limits of series.
const SNAPSHOT_FORMAT_LIMITS: u8 = 5;
/// The version of a snapshot that has limits, a late window, and late heads.
const SNAPSHOT_FORMAT_LATE: u8 = 6;
/// The version of a snapshot that also has the state of the strict rules.
const SNAPSHOT_FORMAT_STRICT: u8 = 7;
/// The longest limits that a snapshot may hold; longer ones are damaged.
const LIMITS_BYTES_MAX: u32 = 16 << 20;

/// A window that was frozen and waits to become a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SealedWindow {
    /// Time range of the window.
    pub(crate) range: BlockRange,
    /// The log index of its cut: with the shard it names the block.
    pub(crate) cut_index: u64,
    /// When the cut was proposed, by the leader's clock, ms.
    pub(crate) cut_at_ms: TimestampMs,
}

/// The state that apply shares with the rest of the replica.
pub(crate) struct SharedState {
    /// The head; replaced as a whole when a snapshot is installed.
    pub(crate) head: ArcSwap<Head>,
    /// The last entry whose apply has begun; 0 when that was before a restart.
    pub(crate) begun_index: AtomicU64,
    /// The frozen window, if there is one.
    pub(crate) sealed: watch::Sender<Option<SealedWindow>>,
    pub(crate) late: watch::Sender<LateHeads>,
    /// How many windows and late heads were dropped: the log may be shortened after each.
    pub(crate) drops: watch::Sender<u64>,
    /// The limits of series that the head has.
    pub(crate) limits: ArcSwap<ShardLimits>,
    /// The handovers, for reads.
    pub(crate) handed_over: ArcSwap<HandedOver>,
    pub(crate) digests: HeadDigests,
    pub(crate) changes: ChangeLog,
}

/// Applies a shard's log.
pub(crate) struct ShardMachine {
    config: HeadConfig,
    /// The highest level that this member reads.
    level: ClusterLevel,
    /// The directory of the head's sealed chunks; a snapshot links the files that it needs.
    chunks_dir: PathBuf,
    block_duration_ms: i64,
    shared: Arc<SharedState>,
    sealed: Option<SealedWindow>,
    deletes: ShardDeletes,
    handed_over: HandedOver,
}

impl ShardMachine {
    pub(crate) fn new(
        config: HeadConfig,
        level: ClusterLevel,
        block_duration_ms: i64,
        chunks_dir: PathBuf,
        external: ExternalLabels,
    ) -> (Self, Arc<SharedState>) {
        let shared = Arc::new(SharedState {
            head: ArcSwap::from_pointee(Head::in_directory(config, &chunks_dir)),
            begun_index: AtomicU64::new(0),
            sealed: watch::Sender::new(None),
            late: watch::Sender::default(),
            drops: watch::Sender::new(0),
            limits: ArcSwap::default(),
            handed_over: ArcSwap::default(),
            digests: HeadDigests::new(&chunks_dir),
            changes: ChangeLog::default(),
        });
        let machine = Self {
            config,
            level,
            chunks_dir,
            block_duration_ms,
            shared: shared.clone(),
            sealed: None,
            deletes: ShardDeletes::new(external),
            handed_over: HandedOver::default(),
        };
        (machine, shared)
    }

    fn append(
        &self,
        stamp_ms: TimestampMs,
        batches: Result<Vec<AppendBatch>, BatchError>,
        newest: ShardId,
        schedule: ChunkSchedule,
    ) -> Result<Bytes, NewerFormat> {
        // The leader decodes each batch before it proposes it, so only a newer release's can fail. All are read before the
        // first is applied: the entry is applied whole or not at all.
        let batches = batches.map_err(|fault| {
            NewerFormat(format!(
                "a batch that this release does not know ({fault}): start the release that wrote it"
            ))
        })?;
        let head = self.shared.head.load();
        let apply = |batch: &AppendBatch| match self.handed_over.misplaced(batch, newest) {
            Some(shard) => encode_misplaced(shard),
            None => {
                let mut outcome = head.apply_scheduled(stamp_ms, batch, schedule);
                self.hand_off(&head, &mut outcome);
                self.shared.changes.appended(batch, &outcome);
                outcome.encode()
            }
        };
        let outcomes: Vec<Bytes> = batches.iter().map(apply).collect();
        Ok(encode_outcomes(&outcomes))
    }

    /// Moves the late samples of the batch that was just applied into the late head.
    fn hand_off(&self, head: &Head, outcome: &mut BatchOutcome) {
        if !head.has_handoff() {
            return;
        }
        let filling = self.shared.late.borrow().filling.clone();
        let filling = filling.unwrap_or_else(|| {
            let new = Arc::new(Head::in_directory(HeadConfig::LATE, &self.chunks_dir));
            self.shared.late.send_modify(|late| late.filling = Some(Arc::clone(&new)));
            new
        });
        head.hand_off(&filling, outcome);
    }

    fn set_late_window(&self, window_ms: i64) {
        let head = self.shared.head.load();
        head.set_late_window(window_ms);
        let is_first = self.shared.late.borrow().window_ms.is_none();
        self.shared.late.send_modify(|late| late.window_ms = Some(window_ms));
        // Earlier entries depend on the configured window, which can change from now on: they must not be replayed.
        if is_first && head.stats().series > 0 {
            self.shared.drops.send_modify(|drops| *drops += 1);
        }
    }

    /// Does nothing before the late window, without which no snapshot could record the rules.
    fn enable_strict_rules(&self) {
        if self.shared.late.borrow().window_ms.is_some() {
            self.shared.head.load().enable_strict_rules();
        }
    }

    /// Returns the main head, then the late ones.
    fn heads(&self) -> Vec<Arc<Head>> {
        let late = self.shared.late.borrow();
        std::iter::once(self.shared.head.load_full()).chain(late.heads().cloned()).collect()
    }

    fn cut(&mut self, index: u64, end_ms: TimestampMs, stamp_ms: TimestampMs) {
        let head = self.shared.head.load();
        // One window at a time: the next cut is proposed again when this one is published.
        if self.sealed.is_some() || end_ms <= head.sealed_until_ms() {
            return;
        }
        if let Some(first_ms) = head.stats().min_ms.filter(|first| *first < end_ms) {
            // A window that was cut before its end resumes at the cut.
            let start = BlockRange::window_of(first_ms, self.block_duration_ms).start;
            let start = start.max(head.sealed_until_ms());
            let range = BlockRange { start, end: end_ms };
            self.sealed = Some(SealedWindow { range, cut_index: index, cut_at_ms: stamp_ms });
        }
        head.cut(end_ms);
        self.shared.sealed.send_replace(self.sealed);
    }

    fn limit(&self, limits: ShardLimits) {
        self.shared.head.load().set_limits(head_limits(&limits));
        self.shared.limits.store(Arc::new(limits));
    }

    fn forget(&mut self, end_ms: TimestampMs, keep_from_ms: TimestampMs) {
        self.shared.head.load().drop_published(end_ms, keep_from_ms);
        self.sealed = self.sealed.filter(|sealed| sealed.range.end > end_ms);
        self.shared.sealed.send_replace(self.sealed);
        self.shared.drops.send_modify(|drops| *drops += 1);
    }
}

/// Converts a shard's limits into those of its head.
fn head_limits(of: &ShardLimits) -> HeadLimits {
    let overrides = of.limits.overrides.iter();
    HeadLimits {
        label: of.limits.label.clone(),
        series_max: of.part(of.limits.series),
        overrides: overrides.map(|(value, limit)| (value.clone(), of.part(*limit))).collect(),
        total_max: of.part(of.limits.total),
        is_full: of.is_full,
        capacity: of.capacity,
    }
}

impl StateMachine for ShardMachine {
    fn apply(&mut self, index: u64, command: &[u8]) -> Result<Bytes, NewerFormat> {
        let command = ShardCommand::decode(command, self.level).map_err(NewerFormat)?;
        self.shared.begun_index.store(index, Ordering::Release);
        Ok(match command {
            ShardCommand::Append { stamp_ms, batches, newest } => {
                let batches = batches.iter().map(|bytes| AppendBatch::decode(bytes)).collect();
                self.append(stamp_ms, batches, newest, ChunkSchedule::Even)?
            }
            ShardCommand::PackedAppend { stamp_ms, newest, packed, .. } => {
                let batches = batch::unpack_entry(&packed, BATCHES_MAX, &**self.shared.head.load());
                // Where chunks end shows in the ranges of deletes, so only entries that 0.1.0 never applies may move them.
                self.append(stamp_ms, batches, newest, ChunkSchedule::Staggered)?
            }
            ShardCommand::HandOver { from_ms, to } => {
                let answer = self.handed_over.apply(&self.shared.head.load(), to, from_ms);
                self.shared.handed_over.store(Arc::new(self.handed_over.clone()));
                answer
            }
            ShardCommand::Cut { end_ms, stamp_ms } => {
                self.cut(index, end_ms, stamp_ms);
                Bytes::new()
            }
            ShardCommand::Drop { end_ms, keep_from_ms } => {
                self.forget(end_ms, keep_from_ms);
                Bytes::new()
            }
            ShardCommand::LateWindow { window_ms } => {
                self.set_late_window(window_ms);
                Bytes::new()
            }
            ShardCommand::StrictRules => {
                self.enable_strict_rules();
                Bytes::new()
            }
            ShardCommand::LateCut { stamp_ms } => {
                let until_ms = self.shared.head.load().sealed_until_ms();
                self.shared.late.send_modify(|late| late.cut(index, stamp_ms, until_ms));
                Bytes::new()
            }
            ShardCommand::LateDrop { cut_at_ms, version } => {
                self.shared.late.send_modify(|late| late.drop_frozen(cut_at_ms, version));
                self.shared.drops.send_modify(|drops| *drops += 1);
                Bytes::new()
            }
            ShardCommand::Delete { order, .. } => {
                let frozen_until_ms = self.sealed.map(|sealed| sealed.range.end);
                let here = TakenDelete { index, frozen_until_ms };
                let heads = self.heads();
                let answer = self.deletes.apply(&heads, &order, here);
                self.shared.changes.deleted(&order);
                answer
            }
            ShardCommand::Limit { limits, .. } => {
                self.limit(limits);
                Bytes::new()
            }
            ShardCommand::Digest { .. } => {
                self.shared.digests.take(index, &self.heads());
                Bytes::new()
            }
        })
    }

    fn uncompressed_bytes(&self, command: &[u8]) -> usize {
        ShardCommand::uncompressed_bytes(command)
    }

    fn freeze(&mut self, mut out: Box<dyn Write + Send>) -> io::Result<Box<dyn FrozenState>> {
        let limits = self.shared.limits.load();
        let late = self.shared.late.borrow().clone();
        let strict = self.shared.head.load().strict_state();
        let format = match late.window_ms {
            Some(_) if strict.is_some() => SNAPSHOT_FORMAT_STRICT,
            Some(_) => SNAPSHOT_FORMAT_LATE,
            None if **limits != ShardLimits::default() => SNAPSHOT_FORMAT_LIMITS,
            None => SNAPSHOT_FORMAT,
        };
        out.write_all(&[format, u8::from(self.sealed.is_some())])?;
        let numbers = self.sealed.map_or([0; 4], |SealedWindow { range, cut_index, cut_at_ms }| {
            [range.start.0, range.end.0, cut_index as i64, cut_at_ms.0]
        });
        for number in numbers {
            out.write_all(&number.to_le_bytes())?;
        }
        self.deletes.write(&mut *out)?;
        self.handed_over.write(&mut *out)?;
        if format >= SNAPSHOT_FORMAT_LIMITS {
            let limits = limits.encode();
            out.write_all(&(limits.len() as u32).to_le_bytes())?;
            out.write_all(&limits)?;
        }
        let mut between = Vec::new();
        if let Some(recent_deltas) = strict {
            recent_deltas.write(&mut between)?;
        }
        if format >= SNAPSHOT_FORMAT_LATE {
            late.write(&mut between)?;
        }
        let images = late.heads().map(|head| HeadImage::new(head, &self.chunks_dir)).collect();
        Ok(Box::new(FrozenHeads::new(out, &self.shared.head.load_full(), between, images)))
    }

    fn restore(&mut self, input: &mut dyn Read, files: &dyn SnapshotFiles) -> io::Result<()> {
        let mut header = [0; 34];
        input.read_exact(&mut header)?;
        let is_strict = header[0] == SNAPSHOT_FORMAT_STRICT && self.level >= ClusterLevel::STRICT_APPENDS;
        let has_late =
            is_strict || (header[0] == SNAPSHOT_FORMAT_LATE && self.level >= ClusterLevel::LATE_SAMPLES);
        let has_limits =
            has_late || (header[0] == SNAPSHOT_FORMAT_LIMITS && self.level >= ClusterLevel::SERIES_LIMITS);
        if (header[0] != SNAPSHOT_FORMAT && !has_limits) || header[1] > 1 {
            let what = format!(
                "a shard snapshot of the unknown format {}: start the release that wrote it",
                header[0]
            );
            return Err(io::Error::other(NewerFormat(what)));
        }
        let number = |at: usize| i64::from_le_bytes(header[at..at + 8].try_into().expect("eight bytes"));
        let sealed = SealedWindow {
            range: BlockRange::from_ms(number(2), number(10)),
            cut_index: number(18) as u64,
            cut_at_ms: TimestampMs(number(26)),
        };
        self.deletes.restore(input)?;
        self.handed_over.restore(input)?;
        self.shared.handed_over.store(Arc::new(self.handed_over.clone()));
        let limits = if has_limits { read_limits(input)? } else { ShardLimits::default() };
        let find = |hash| match files.find(hash)? {
            FoundFile::Path(path) => SealedFile::open(&path),
            FoundFile::Memory(bytes) => Ok(SealedFile::in_memory(bytes)),
        };
        let read_head = |config, input: &mut dyn Read| {
            let head = Head::read_snapshot(config, Some(&self.chunks_dir), input, &find);
            head.map(Arc::new).map_err(io::Error::other)
        };
        let head = read_head(self.config, input)?;
        if is_strict {
            head.restore_strict_state(RecentDeltas::read(input)?);
        }
        let late = has_late.then(|| LateHeads::read(input, |input| read_head(HeadConfig::LATE, input)));
        let late = late.transpose()?.unwrap_or_default();
        if let Some(window_ms) = late.window_ms {
            head.set_late_window(window_ms);
        }
        self.shared.head.store(head);
        self.shared.late.send_replace(late);
        self.shared.changes.replaced();
        self.limit(limits);
        self.sealed = (header[1] == 1).then_some(sealed);
        self.shared.sealed.send_replace(self.sealed);
        Ok(())
    }
}

fn read_limits(input: &mut dyn Read) -> io::Result<ShardLimits> {
    let mut length = [0; 4];
    input.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length);
    if length > LIMITS_BYTES_MAX {
        return Err(io::Error::other(format!("a shard snapshot with limits of {length} bytes")));
    }
    let mut bytes = vec![0; length as usize];
    input.read_exact(&mut bytes)?;
    ShardLimits::decode(&bytes).map_err(io::Error::other)
}

#[cfg(test)]
pub(super) mod tests {
    use batch::{BatchBuilder, BatchOutcome};
    use cluster::SeriesLimits;
    use consensus::FoundFile;
    use model::LabelSet;

    use super::*;

    /// Applies entries, one per call, and knows the log's index.
    struct TestLog(ShardMachine, u64);

    impl TestLog {
        fn apply(&mut self, command: &ShardCommand) -> Bytes {
            self.1 += 1;
            self.0.apply(self.1, &command.encode()).expect("of this release")
        }

        /// Appends a sample; returns whether it was accepted.
        fn append(&mut self, time_ms: i64) -> bool {
            let mut builder = BatchBuilder::new();
            let index = builder.declare(&LabelSet::from_pairs([("__name__", "up")]));
            builder.push_declared(index, TimestampMs(time_ms), 1.0);
            let batches = vec![builder.finish()];
            let answer = self.apply(&ShardCommand::Append {
                stamp_ms: TimestampMs(10_000),
                batches,
                newest: ShardId(1),
            });
            let outcomes = super::super::command::decode_outcomes(answer).expect("outcomes");
            BatchOutcome::decode(&outcomes[0]).expect("an outcome").accepted == 1
        }

        fn cut(&mut self, end_ms: i64) -> Option<BlockRange> {
            self.apply(&ShardCommand::Cut { end_ms: TimestampMs(end_ms), stamp_ms: TimestampMs(0) });
            self.0.sealed.map(|sealed| sealed.range)
        }
    }

    #[test]
    fn a_window_that_was_abandoned_goes_on_where_it_was_cut() {
        let dir = tempfile::tempdir().expect("a directory");
        let config =
            HeadConfig { out_of_order_window_ms: 300, future_ms_max: 0, series_max: 9, exemplars_max: 0 };
        let (machine, _shared) = ShardMachine::new(
            config,
            ClusterLevel::NEWEST,
            1000,
            dir.path().to_owned(),
            ExternalLabels::default(),
        );
        let mut log = TestLog(machine, 0);
        assert!(log.append(100) && log.append(200));
        assert_eq!(log.cut(201), Some(BlockRange::from_ms(0, 201)));
        assert!(log.append(300), "its writer goes on, while the block is built or later");
        assert!(!log.append(150), "what is cut is cut");
        log.apply(&ShardCommand::Drop { end_ms: TimestampMs(201), keep_from_ms: TimestampMs(150) });
        assert_eq!(log.cut(1000), Some(BlockRange::from_ms(201, 1000)), "blocks do not overlap");
        log.apply(&ShardCommand::Drop { end_ms: TimestampMs(1000), keep_from_ms: TimestampMs(1000) });
        assert!(log.append(1500));
        assert_eq!(log.cut(2000), Some(BlockRange::from_ms(1000, 2000)));
    }

    pub(crate) struct NoFiles;

    impl SnapshotFiles for NoFiles {
        fn find(&self, _: u128) -> io::Result<FoundFile> {
            Err(io::ErrorKind::NotFound.into())
        }
    }

    /// Collects a snapshot.
    #[derive(Clone, Default)]
    pub(crate) struct SnapshotStream(pub(crate) Arc<parking_lot::Mutex<Vec<u8>>>);

    impl Write for SnapshotStream {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn snapshot(machine: &mut ShardMachine) -> Vec<u8> {
        let stream = SnapshotStream::default();
        let mut frozen = machine.freeze(Box::new(stream.clone())).expect("memory takes it");
        while frozen.step().expect("memory takes it") {}
        stream.0.lock().clone()
    }

    /// Appends a sample of a series of a team, and returns whether it was accepted.
    fn append_of_team(log: &mut TestLog, team: &str, name: &str) -> Option<batch::RefusalKind> {
        let mut builder = BatchBuilder::new();
        let labels = [("__name__", name), ("team", team)];
        let index = builder.declare(&LabelSet::from_pairs(labels));
        builder.push_declared(index, TimestampMs(10_000 + log.1 as i64), 1.0);
        let batches = vec![builder.finish()];
        let answer =
            log.apply(&ShardCommand::Append { stamp_ms: TimestampMs(90_000), batches, newest: ShardId(1) });
        let outcomes = super::super::command::decode_outcomes(answer).expect("outcomes");
        BatchOutcome::decode(&outcomes[0]).expect("an outcome").first_refusal.map(|(_, kind)| kind)
    }

    /// Appends a sample of one series, or a delta if it has a start.
    fn append_value(log: &mut TestLog, start_ms: Option<i64>, time_ms: i64, value: f64) -> BatchOutcome {
        let mut builder = BatchBuilder::new();
        let name = if start_ms.is_some() { "total" } else { "gauge" };
        let index = builder.declare(&LabelSet::from_pairs([("__name__", name)]));
        builder.push_declared(index, TimestampMs(time_ms), value);
        if let Some(start_ms) = start_ms {
            builder.widen_last_as_delta(TimestampMs(start_ms), None);
        }
        let batches = vec![builder.finish()];
        let answer =
            log.apply(&ShardCommand::Append { stamp_ms: TimestampMs(9000), batches, newest: ShardId(1) });
        let outcomes = super::super::command::decode_outcomes(answer).expect("outcomes");
        BatchOutcome::decode(&outcomes[0]).expect("an outcome")
    }

    #[test]
    fn strict_rules_hold_from_their_entry_on_also_after_a_restart_and_in_late_heads() {
        let dir = tempfile::tempdir().expect("a directory");
        let config =
            HeadConfig { out_of_order_window_ms: 300, future_ms_max: 0, series_max: 9, exemplars_max: 0 };
        let machine = |level| {
            ShardMachine::new(config, level, 1000, dir.path().to_owned(), ExternalLabels::default()).0
        };
        let before = ClusterLevel(ClusterLevel::STRICT_APPENDS.0 - 1);
        let entry = ShardCommand::StrictRules.encode();
        assert_eq!(entry.as_ref(), [1, 10, 0, 0, 0, 0, 0, 0, 0, 0]);
        assert!(machine(before).apply(1, &entry).is_err());
        let mut log = TestLog(machine(ClusterLevel::NEWEST), 0);
        log.apply(&ShardCommand::LateWindow { window_ms: 9000 });
        log.apply(&ShardCommand::Drop { end_ms: TimestampMs(1000), keep_from_ms: TimestampMs(1000) });
        append_value(&mut log, None, 500, 1.0);
        assert_eq!(append_value(&mut log, None, 450, model::stale_nan()).accepted, 1);
        assert_eq!(snapshot(&mut log.0)[0], SNAPSHOT_FORMAT_LATE);
        log.apply(&ShardCommand::StrictRules);
        assert_eq!(append_value(&mut log, Some(1010), 2000, 1.0).accepted, 1);
        let written = snapshot(&mut log.0);
        let refused = machine(before).restore(&mut written.as_slice(), &NoFiles);
        assert!(refused.is_err_and(|error| error.to_string().contains("unknown format 7")));
        let mut restored = TestLog(machine(ClusterLevel::NEWEST), log.1);
        restored.0.restore(&mut written.as_slice(), &NoFiles).expect("as written");
        for log in [&mut log, &mut restored] {
            log.apply(&ShardCommand::StrictRules);
            assert_eq!(append_value(log, None, 480, model::stale_nan()).skipped_markers, 1);
            assert_eq!(append_value(log, Some(1010), 2000, 1.0).duplicate, 1);
            assert_eq!(append_value(log, Some(1020), 2000, 1.0).accepted, 1);
        }
        assert!(snapshot(&mut log.0) == snapshot(&mut restored.0));
    }

    #[test]
    fn limits_hold_from_their_entry_on_also_after_a_restart() {
        let dir = tempfile::tempdir().expect("a directory");
        let config =
            HeadConfig { out_of_order_window_ms: 300, future_ms_max: 0, series_max: 9, exemplars_max: 0 };
        let machine = |level| {
            ShardMachine::new(config, level, 1000, dir.path().to_owned(), ExternalLabels::default()).0
        };
        let mut log = TestLog(machine(ClusterLevel::NEWEST), 0);
        assert_eq!(snapshot(&mut log.0)[0], SNAPSHOT_FORMAT, "without limits the first release reads it");
        assert_eq!(append_of_team(&mut log, "a", "x"), None);
        assert_eq!(append_of_team(&mut log, "a", "y"), None);
        let limits = SeriesLimits { label: "team".to_owned(), series: 1, ..SeriesLimits::default() };
        let limits =
            ShardLimits { limits: Arc::new(limits), slots: model::ids::SLOT_COUNT, ..ShardLimits::default() };
        log.apply(&ShardCommand::Limit { stamp_ms: TimestampMs(0), limits });
        let written = snapshot(&mut log.0);
        let refused = machine(ClusterLevel(1)).restore(&mut written.as_slice(), &NoFiles);
        assert!(refused.is_err_and(|error| error.to_string().contains("unknown format 5")));
        let mut restored = TestLog(machine(ClusterLevel::NEWEST), log.1);
        restored.0.restore(&mut written.as_slice(), &NoFiles).expect("as written");
        for log in [&mut log, &mut restored] {
            let over = Some(batch::RefusalKind::OverLabelLimit);
            assert_eq!(append_of_team(log, "a", "x"), None, "what is there goes on");
            assert_eq!(append_of_team(log, "a", "z"), over);
            assert_eq!(append_of_team(log, "b", "z"), None, "others do not notice");
        }
    }

    #[test]
    fn series_that_a_split_moves_pass_limits_until_the_head_is_at_its_maximum() {
        let dir = tempfile::tempdir().expect("a directory");
        let config =
            HeadConfig { out_of_order_window_ms: 300, future_ms_max: 0, series_max: 20, exemplars_max: 0 };
        let external = ExternalLabels::default();
        let machine =
            ShardMachine::new(config, ClusterLevel::NEWEST, 1000, dir.path().to_owned(), external).0;
        let mut log = TestLog(machine, 0);
        let limits =
            SeriesLimits { label: "team".to_owned(), series: 1, total: 1, ..SeriesLimits::default() };
        let limits = ShardLimits {
            limits: Arc::new(limits),
            slots: model::ids::SLOT_COUNT,
            is_full: true,
            capacity: None,
        };
        log.apply(&ShardCommand::Limit { stamp_ms: TimestampMs(0), limits });
        assert_eq!(append_of_team(&mut log, "a", "moved_0"), Some(batch::RefusalKind::HeadsFull));
        let mut builder = BatchBuilder::new();
        for number in 0..21 {
            builder
                .declare(&LabelSet::from_pairs([("__name__", &*format!("moved_{number}")), ("team", "a")]));
        }
        let batches = vec![builder.finish()];
        log.apply(&ShardCommand::Append { stamp_ms: TimestampMs(0), batches, newest: ShardId(1) });
        assert_eq!(append_of_team(&mut log, "a", "moved_0"), None);
        assert_eq!(append_of_team(&mut log, "a", "moved_19"), None);
        assert_eq!(append_of_team(&mut log, "a", "moved_20"), Some(batch::RefusalKind::OverLimit));
    }
}
