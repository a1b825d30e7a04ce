//! Late samples through the state machine of a shard.

use batch::{BatchBuilder, BatchOutcome, RefusalKind};
use bytes::Bytes;
use cluster::{DeleteId, DeleteOrder, MatcherText, SeriesLimits, ShardLimits};
use consensus::StateMachine;
use head::{HeadConfig, HeadDigest};
use model::{BlockRange, LabelSet, ShardId};
use selection::ExternalLabels;
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::shard::command::ShardCommand;
use crate::shard::machine::tests::{NoFiles, SnapshotStream};
use crate::shard::machine::{ShardMachine, SharedState};
use crate::shard::outcomes::decode_outcomes;

const NOW_MS: TimestampMs = TimestampMs(10_000);

pub(crate) struct TestShard {
    pub(crate) machine: ShardMachine,
    pub(crate) shared: Arc<SharedState>,
    index: u64,
    _dir: TempDir,
}

impl TestShard {
    pub(crate) fn empty() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let config =
            HeadConfig { out_of_order_window_ms: 250, future_ms_max: 600, series_max: 9, exemplars_max: 0 };
        let (machine, shared) =
            ShardMachine::new(config, 1000, dir.path().to_owned(), ExternalLabels::default());
        Self { machine, shared, index: 0, _dir: dir }
    }

    /// Returns a shard with a sample at [`NOW_MS`] that has published everything before 9000.
    pub(crate) fn new(window_ms: Option<i64>) -> Self {
        let mut shard = Self::empty();
        if let Some(window_ms) = window_ms {
            shard.apply(&ShardCommand::LateWindow { window_ms });
        }
        assert_eq!(shard.append("live", &[NOW_MS.0]).accepted, 1);
        shard.apply(&ShardCommand::Drop { end_ms: TimestampMs(9000), keep_from_ms: TimestampMs(9000) });
        shard
    }

    pub(crate) fn apply(&mut self, command: &ShardCommand) -> Bytes {
        self.index += 1;
        self.machine.apply(self.index, &command.encode()).expect("of this release")
    }

    pub(crate) fn append(&mut self, name: &str, times_ms: &[i64]) -> BatchOutcome {
        let mut builder = BatchBuilder::new();
        let series = builder.declare(&LabelSet::from_pairs([("__name__", name)]));
        times_ms.iter().for_each(|time_ms| builder.push_declared(series, TimestampMs(*time_ms), 1.0));
        let batches = vec![builder.finish()];
        let response = self.apply(&ShardCommand::Append { stamp_ms: NOW_MS, batches, newest: ShardId(1) });
        BatchOutcome::decode(&decode_outcomes(response).expect("outcomes")[0]).expect("an outcome")
    }

    fn refusal(&mut self, name: &str, time_ms: i64) -> Option<RefusalKind> {
        self.append(name, &[time_ms]).first_refusal.map(|(_, kind)| kind)
    }

    fn delete(&mut self, name: &str) {
        let matcher = MatcherText { name: "__name__".into(), op: "=".into(), value: name.into() };
        let order = DeleteOrder {
            id: DeleteId(self.index.into()),
            selectors: vec![vec![matcher]],
            labels: None,
            start_ms: TimestampMs::MIN,
            end_ms: TimestampMs::MAX,
        };
        self.apply(&ShardCommand::Delete { stamp_ms: NOW_MS, order: order.encode().into() });
    }

    fn late(&self) -> LateHeads {
        self.shared.late.borrow().clone()
    }

    fn cut_late(&mut self) -> FrozenLate {
        self.apply(&ShardCommand::LateCut { stamp_ms: NOW_MS });
        self.late().frozen.expect("it had late samples")
    }

    /// Returns the names of the series that readers find in the late heads.
    fn readable(&self) -> Vec<String> {
        let all =
            |head: &Arc<Head>| head.select(&[], TimeRange::ALL, TimestampMs::MIN, 99).expect("few series");
        self.late().heads().flat_map(all).map(|series| series.labels.metric_name().to_owned()).collect()
    }

    /// Returns the digest; once per shard.
    async fn digest(&mut self) -> HeadDigest {
        self.apply(&ShardCommand::Digest { stamp_ms: NOW_MS });
        tokio::select! {
            () = self.shared.digests.run(CancellationToken::new()) => unreachable!("nobody shuts it down"),
            digest = self.shared.digests.at(self.index) => digest.expect("it is kept").expect("it is computed"),
        }
    }
}

#[test]
fn the_window_in_the_log_decides_what_is_too_old() {
    let too_old = Some(RefusalKind::TooOld);
    for (window_ms, name, time_ms, expected) in [
        (None, "away", 8999, too_old),
        (None, "live", 9500, too_old),
        (Some(5000), "live", 9500, None),
        (Some(5000), "away", 8999, None),
        (Some(5000), "live", 5000, None),
        (Some(5000), "away", 4999, too_old),
        (Some(100), "live", 9899, too_old),
        (Some(100), "away", 9000, None),
        (Some(0), "live", 9999, Some(RefusalKind::OutOfOrder)),
        (Some(0), "away", 8999, too_old),
    ] {
        assert_eq!(
            TestShard::new(window_ms).refusal(name, time_ms),
            expected,
            "{window_ms:?} {name} {time_ms}"
        );
    }
    let mut shard = TestShard::new(Some(5000));
    assert_eq!(shard.refusal("ahead", 10_600), None);
    assert_eq!(shard.refusal("away", 5000), None, "a clock that is ahead does not move the window");
    shard.apply(&ShardCommand::LateWindow { window_ms: 2000 });
    assert_eq!(shard.refusal("away", 5001), too_old);
}

#[test]
fn a_batch_is_divided_among_the_heads_and_counted_once() {
    let mut shard = TestShard::new(Some(5000));
    let outcome = shard.append("away", &[1000, 7000, 6000, 7000, 9500]);
    assert_eq!((outcome.accepted, outcome.duplicate, outcome.too_old), (3, 1, 1));
    assert_eq!(shard.late().filling.and_then(|head| range_of(&head)), Some(TimeRange::from_ms(6000, 7000)));
    assert_eq!(shard.shared.head.load().stats().min_ms, Some(TimestampMs(9500)));
}

#[test]
fn series_limits_hold_for_late_samples() {
    let mut shard = TestShard::new(Some(5000));
    let limits = Arc::new(SeriesLimits { total: 1, ..SeriesLimits::default() });
    let limits = ShardLimits { limits, slots: model::ids::SLOT_COUNT, ..ShardLimits::default() };
    shard.apply(&ShardCommand::Limit { stamp_ms: NOW_MS, limits });
    assert_eq!(shard.refusal("new", 7000), Some(RefusalKind::OverTotal));
    assert_eq!(shard.refusal("live", 7000), None);
}

#[test]
fn the_blocks_of_a_frozen_head_omit_only_earlier_deletes() {
    let mut shard = TestShard::new(Some(5000));
    for (name, time_ms) in [("before", 5500), ("after", 6500), ("kept", 8500)] {
        shard.append(name, &[time_ms]);
    }
    shard.delete("before");
    let frozen = shard.cut_late();
    shard.append("after", &[7500]);
    shard.delete("after");
    assert_eq!(shard.readable(), ["kept"]);
    let windows = frozen.head.windows(1000).expect("intact");
    assert_eq!(windows, [BlockRange::from_ms(6000, 7000), BlockRange::from_ms(8000, 9000)]);
}

#[test]
fn a_sample_that_a_delete_would_hide_is_refused() {
    let mut shard = TestShard::new(Some(5000));
    shard.append("m", &[6000, 7000, 9200, 9400]);
    shard.delete("m");
    let refusals = [6500, 9300, 7500, 9500].map(|time_ms| shard.refusal("m", time_ms));
    assert_eq!(refusals, [Some(RefusalKind::OutOfOrder), Some(RefusalKind::OutOfOrder), None, None]);
}

#[test]
fn repeated_cuts_and_drops_lose_nothing() {
    let mut shard = TestShard::new(Some(5000));
    shard.append("first", &[6000]);
    let first = shard.cut_late().cut;
    shard.append("second", &[6000]);
    assert_eq!(shard.cut_late().cut, first, "one at a time");
    let drop = ShardCommand::LateDrop { cut_at_ms: first.at_ms, version: 7 };
    shard.apply(&drop);
    assert!(shard.cut_late().cut.at_ms > first.at_ms, "though the clock stands still");
    shard.apply(&drop);
    assert_eq!(shard.readable(), ["second"]);
    let dropped = [6, 7].map(|version| shard.late().dropped_since(version).map(|range| range.end.0));
    assert_eq!(dropped, [Some(8999), None]);
}

#[tokio::test]
async fn a_snapshot_holds_all_heads_as_they_were_at_its_entry() {
    let mut shard = TestShard::new(Some(5000));
    shard.append("dropped", &[6000]);
    let cut_at_ms = shard.cut_late().cut.at_ms;
    shard.apply(&ShardCommand::LateDrop { cut_at_ms, version: 7 });
    shard.append("frozen", &[7000, 6000]);
    shard.append("deleted", &[7000]);
    let cut = shard.cut_late().cut;
    shard.delete("deleted");
    shard.append("filling", &[8000]);
    let stream = SnapshotStream::default();
    let mut frozen = shard.machine.freeze(Box::new(stream.clone())).expect("memory takes it");
    let mut restored = TestShard { index: shard.index, ..TestShard::empty() };
    assert_eq!(shard.append("filling", &[5000, 9900]).accepted, 2);
    while frozen.step().expect("memory takes it") {}
    let written = stream.0.lock().clone();
    restored.machine.restore(&mut written.as_slice(), &NoFiles).expect("as written");
    assert_eq!(restored.append("filling", &[5000, 9900]).accepted, 2);
    assert_eq!(restored.readable(), ["frozen", "filling"]);
    assert_eq!(restored.late().frozen.map(|frozen| frozen.cut), Some(cut));
    assert!(restored.late().dropped_since(6).is_some());
    let digest = restored.digest().await;
    assert_eq!((digest, digest.samples), (shard.digest().await, 7));
}

#[test]
fn entries_have_golden_bytes() {
    for (command, golden) in [
        (ShardCommand::LateWindow { window_ms: 5 }, &b"\x01\x08\x05\0\0\0\0\0\0\0"[..]),
        (ShardCommand::LateCut { stamp_ms: TimestampMs(6) }, b"\x01\x09\x06\0\0\0\0\0\0\0"),
        (
            ShardCommand::LateDrop { cut_at_ms: TimestampMs(6), version: 7 },
            b"\x01\x09\x06\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0",
        ),
    ] {
        assert_eq!(command.encode().as_ref(), golden);
        assert_eq!(ShardCommand::decode(golden), Ok(command));
    }
}
