//! Entries and snapshots of a shard, applied to a machine without Raft.

use batch::{BatchBuilder, BatchOutcome};
use cluster::SeriesLimits;
use consensus::FoundFile;
use model::LabelSet;

use super::snapshot::SNAPSHOT_FORMAT_LATE;
use super::*;
use crate::shard::outcomes::decode_outcomes;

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
        let response =
            self.apply(&ShardCommand::Append { stamp_ms: TimestampMs(10_000), batches, newest: ShardId(1) });
        let outcomes = decode_outcomes(response).expect("outcomes");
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
    let (machine, _shared) =
        ShardMachine::new(config, 1000, dir.path().to_owned(), ExternalLabels::default());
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

#[test]
fn windows_that_are_unfrozen_early_stay_until_they_are_dropped_also_after_a_restart() {
    let dir = tempfile::tempdir().expect("a directory");
    let config =
        HeadConfig { out_of_order_window_ms: 300, future_ms_max: 0, series_max: 9, exemplars_max: 0 };
    let machine = || ShardMachine::new(config, 1000, dir.path().to_owned(), ExternalLabels::default()).0;
    let mut log = TestLog(machine(), 0);
    assert!([100, 1100, 2100, 3500].into_iter().all(|time_ms| log.append(time_ms)));
    for end_ms in [1000, 2000] {
        assert_eq!(log.cut(end_ms), Some(BlockRange::from_ms(end_ms - 1000, end_ms)));
        log.apply(&ShardCommand::Drop { end_ms: TimestampMs(end_ms), keep_from_ms: TimestampMs::MIN });
    }
    assert_eq!(*log.0.shared.drops.borrow(), 0, "no snapshot is due");
    let written = snapshot(&mut log.0);
    let mut restored = TestLog(machine(), log.1);
    restored.0.restore(&mut written.as_slice(), &NoFiles).expect("as written");
    for log in [&mut log, &mut restored] {
        let head = log.0.shared.head.load_full();
        assert_eq!((head.dropped_until_ms(), head.stats().samples), (TimestampMs::MIN, 4));
        let third = log.cut(3000);
        assert_eq!(third, Some(BlockRange::from_ms(2000, 3000)));
        log.apply(&ShardCommand::Drop { end_ms: TimestampMs(1000), keep_from_ms: TimestampMs(500) });
        assert_eq!(log.0.sealed.map(|sealed| sealed.range), third, "a later window stays frozen");
        assert_eq!(
            (head.dropped_until_ms(), head.published_until_ms()),
            (TimestampMs(500), TimestampMs(2000))
        );
        assert_eq!(*log.0.shared.drops.borrow(), 1);
    }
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
    let response =
        log.apply(&ShardCommand::Append { stamp_ms: TimestampMs(90_000), batches, newest: ShardId(1) });
    let outcomes = decode_outcomes(response).expect("outcomes");
    BatchOutcome::decode(&outcomes[0]).expect("an outcome").first_refusal.map(|(_, kind)| kind)
}

/// Appends a sample of one series, or a delta if it has a start.
fn append_value(log: &mut TestLog, start_ms: Option<i64>, time_ms: i64, value: f64) -> BatchOutcome {
    let mut builder = BatchBuilder::new();
    let name = if start_ms.is_some() { "total" } else { "gauge" };
    let index = builder.declare(&LabelSet::from_pairs([("__name__", name)]));
    builder.push_declared(index, TimestampMs(time_ms), value);
    if let Some(start_ms) = start_ms {
        builder.widen_last_as_delta(TimestampMs(start_ms), None, None);
    }
    let batches = vec![builder.finish()];
    let response =
        log.apply(&ShardCommand::Append { stamp_ms: TimestampMs(9000), batches, newest: ShardId(1) });
    let outcomes = decode_outcomes(response).expect("outcomes");
    BatchOutcome::decode(&outcomes[0]).expect("an outcome")
}

#[test]
fn strict_rules_hold_from_their_entry_on_also_after_a_restart_and_in_late_heads() {
    let dir = tempfile::tempdir().expect("a directory");
    let config =
        HeadConfig { out_of_order_window_ms: 300, future_ms_max: 0, series_max: 9, exemplars_max: 0 };
    let machine = || ShardMachine::new(config, 1000, dir.path().to_owned(), ExternalLabels::default()).0;
    let entry = ShardCommand::StrictRules.encode();
    assert_eq!(entry.as_ref(), [1, 10, 0, 0, 0, 0, 0, 0, 0, 0]);
    let mut log = TestLog(machine(), 0);
    log.apply(&ShardCommand::LateWindow { window_ms: 9000 });
    log.apply(&ShardCommand::Drop { end_ms: TimestampMs(1000), keep_from_ms: TimestampMs(1000) });
    append_value(&mut log, None, 500, 1.0);
    assert_eq!(append_value(&mut log, None, 450, model::stale_nan()).accepted, 1);
    assert_eq!(snapshot(&mut log.0)[0], SNAPSHOT_FORMAT_LATE);
    log.apply(&ShardCommand::StrictRules);
    assert_eq!(append_value(&mut log, Some(1010), 2000, 1.0).accepted, 1);
    let written = snapshot(&mut log.0);
    let mut restored = TestLog(machine(), log.1);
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
    let machine = || ShardMachine::new(config, 1000, dir.path().to_owned(), ExternalLabels::default()).0;
    let mut log = TestLog(machine(), 0);
    assert_eq!(append_of_team(&mut log, "a", "x"), None);
    assert_eq!(append_of_team(&mut log, "a", "y"), None);
    let limits = SeriesLimits { label: "team".to_owned(), series: 1, ..SeriesLimits::default() };
    let limits =
        ShardLimits { limits: Arc::new(limits), slots: model::ids::SLOT_COUNT, ..ShardLimits::default() };
    log.apply(&ShardCommand::Limit { stamp_ms: TimestampMs(0), limits });
    let written = snapshot(&mut log.0);
    let mut restored = TestLog(machine(), log.1);
    restored.0.restore(&mut written.as_slice(), &NoFiles).expect("as written");
    for log in [&mut log, &mut restored] {
        let over = Some(batch::RefusalKind::OverLabelLimit);
        assert_eq!(append_of_team(log, "a", "x"), None, "what is there goes on");
        assert_eq!(append_of_team(log, "a", "z"), over);
        assert_eq!(append_of_team(log, "b", "z"), None, "others do not notice");
    }
}

#[test]
fn a_stored_snapshot_of_version_4_is_read_and_unknown_versions_are_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let machine =
        || ShardMachine::new(HeadConfig::LATE, 1000, dir.path().to_owned(), ExternalLabels::default()).0;
    let mut log = TestLog(machine(), 0);
    assert!(log.append(100));
    let written = snapshot(&mut log.0);
    // No frozen range, no deletes and no borders.
    let header = [0; 41];
    let limits = b"\x20\0\0\0{\"series\":0,\"total\":0,\"slots\":0}";
    let head = written.strip_prefix(&*[&[5], &header[..], limits].concat()).expect("version 5, as specified");
    let stored = |version| [&[version], &header[..], head].concat();
    let mut restored = machine();
    restored.restore(&mut stored(4).as_slice(), &NoFiles).expect("as specified");
    assert!(snapshot(&mut restored) == written);
    for version in [3, 14] {
        let refusal = machine().restore(&mut stored(version).as_slice(), &NoFiles).expect_err("unknown");
        assert!(refusal.to_string().contains(&format!("unknown format {version}")), "{refusal}");
    }
}

#[test]
fn series_that_a_split_moves_pass_limits_until_the_head_is_at_its_maximum() {
    let dir = tempfile::tempdir().expect("a directory");
    let config =
        HeadConfig { out_of_order_window_ms: 300, future_ms_max: 0, series_max: 20, exemplars_max: 0 };
    let external = ExternalLabels::default();
    let machine = ShardMachine::new(config, 1000, dir.path().to_owned(), external).0;
    let mut log = TestLog(machine, 0);
    let limits = SeriesLimits { label: "team".to_owned(), series: 1, total: 1, ..SeriesLimits::default() };
    let limits = ShardLimits {
        limits: Arc::new(limits),
        slots: model::ids::SLOT_COUNT,
        is_full: true,
        ..ShardLimits::default()
    };
    log.apply(&ShardCommand::Limit { stamp_ms: TimestampMs(0), limits });
    assert_eq!(append_of_team(&mut log, "a", "moved_0"), Some(batch::RefusalKind::HeadsFull));
    let mut builder = BatchBuilder::new();
    for number in 0..21 {
        builder.declare(&LabelSet::from_pairs([("__name__", &*format!("moved_{number}")), ("team", "a")]));
    }
    let batches = vec![builder.finish()];
    log.apply(&ShardCommand::Append { stamp_ms: TimestampMs(0), batches, newest: ShardId(1) });
    assert_eq!(append_of_team(&mut log, "a", "moved_0"), None);
    assert_eq!(append_of_team(&mut log, "a", "moved_19"), None);
    assert_eq!(append_of_team(&mut log, "a", "moved_20"), Some(batch::RefusalKind::OverLimit));
}

#[test]
fn a_reservation_adds_series_within_the_limits_and_stores_no_sample() {
    let dir = tempfile::tempdir().expect("a directory");
    let config =
        HeadConfig { out_of_order_window_ms: 300, future_ms_max: 0, series_max: 99, exemplars_max: 0 };
    let machine = || ShardMachine::new(config, 1000, dir.path().to_owned(), ExternalLabels::default()).0;
    let mut log = TestLog(machine(), 0);
    let limits = SeriesLimits { label: "team".to_owned(), series: 1, ..SeriesLimits::default() };
    let limits =
        ShardLimits { limits: Arc::new(limits), slots: model::ids::SLOT_COUNT, ..ShardLimits::default() };
    log.apply(&ShardCommand::Limit { stamp_ms: TimestampMs(0), limits });
    let mut builder = BatchBuilder::new();
    for number in 0..30 {
        builder.declare(&LabelSet::from_pairs([("__name__", &*format!("job_{number}")), ("team", "a")]));
    }
    let batches = vec![builder.finish_reservation()];
    let append = ShardCommand::Append { stamp_ms: TimestampMs(0), batches, newest: ShardId(1) };
    let entry = append.encode_packed(&**log.0.shared.head.load());
    log.1 += 1;
    let response = log.0.apply(log.1, &entry).expect("of this release");
    let outcome = BatchOutcome::decode(&decode_outcomes(response).expect("outcomes")[0]).expect("an outcome");
    assert_eq!(outcome.first_refusal, Some((1, batch::RefusalKind::OverLabelLimit)));
    assert_eq!((outcome.over_limit, outcome.refused()), (29, 29));
    let stats = log.0.shared.head.load().stats();
    assert_eq!((stats.series, stats.samples), (1, 0));
    assert_eq!(append_of_team(&mut log, "a", "job_0"), None);
    assert_eq!(append_of_team(&mut log, "a", "job_1"), Some(batch::RefusalKind::OverLabelLimit));
}

#[test]
fn metadata_that_nobody_repeats_is_removed_alike_on_a_restored_replica() {
    let dir = tempfile::tempdir().expect("a directory");
    let [mut leader, mut restored] = [(); 2].map(|()| {
        let external = ExternalLabels::default();
        TestLog(ShardMachine::new(HeadConfig::LATE, 1000, dir.path().to_owned(), external).0, 0)
    });
    let entry =
        |help: &str| model::MetricMetadata { family: "up".into(), help: help.into(), ..Default::default() };
    let send = |log: &mut TestLog, help, stamp_ms| {
        let mut builder = BatchBuilder::new();
        builder.push_metadata(&entry(help));
        log.apply(&ShardCommand::Append {
            stamp_ms: TimestampMs(stamp_ms),
            batches: vec![builder.finish()],
            newest: ShardId(1),
        });
    };
    let unsent =
        |log: &TestLog, since_ms| log.0.shared.head.load().find_unsent_metadata(TimestampMs(since_ms));
    send(&mut leader, "old", 10);
    send(&mut leader, "new", 10);
    restored.0.restore(&mut snapshot(&mut leader.0).as_slice(), &NoFiles).expect("as written");
    send(&mut leader, "new", 30);
    send(&mut restored, "new", 30);
    assert!(unsent(&restored, 20).is_empty(), "it does not know what was sent before its snapshot");
    let fingerprints = unsent(&leader, 20);
    assert_eq!(fingerprints, [xxhash_rust::xxh3::xxh3_64(b"up\xffunknown\xffold\xff")]);
    send(&mut restored, "new", 50);
    assert_eq!(unsent(&restored, 40), fingerprints);
    let removal = ShardCommand::RemoveMetadata { stamp_ms: TimestampMs(50), fingerprints };
    for log in [&mut leader, &mut restored] {
        log.apply(&removal);
        assert_eq!(log.0.shared.head.load().metadata(None), [entry("new")]);
        assert!(unsent(log, 20).is_empty());
    }
}
