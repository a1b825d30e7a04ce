//! What a change log reports of the batches that a real head has applied.

use batch::BatchBuilder;
use head::HeadConfig;
use model::LabelSet;

use super::*;

const NOW_MS: i64 = 1_000 * LATE_MS;

struct TrackedHead {
    head: Head,
    log: ChangeLog,
}

impl TrackedHead {
    /// Returns a head that has a current sample, and accepts any late one.
    fn new() -> Self {
        let tracked = Self { head: Head::new(HeadConfig::LATE), log: ChangeLog::default() };
        tracked.append(&[("up", NOW_MS)]);
        tracked
    }

    /// Applies one batch, in which known series are named by their refs.
    fn append(&self, samples: &[(&str, i64)]) {
        let mut builder = BatchBuilder::new();
        for (metric, time_ms) in samples {
            let labels = labels_of(metric);
            if let Some(series) = self.head.refs_of(std::slice::from_ref(&labels))[0] {
                builder.push_ref(series, TimestampMs(*time_ms), 1.0);
            } else {
                let index = builder.declare(&labels);
                builder.push_declared(index, TimestampMs(*time_ms), 1.0);
            }
        }
        self.apply(builder);
    }

    fn apply(&self, builder: BatchBuilder) {
        let batch = AppendBatch::decode(&builder.finish()).expect("a batch");
        let outcome = self.head.apply(TimestampMs(NOW_MS), &batch);
        self.log.appended(&self.head, TimestampMs(NOW_MS), &batch, &outcome);
    }

    /// Applies a log entry with one sample.
    fn apply_entry(&self, index: u64, time_ms: i64) {
        self.append(&[("up", time_ms)]);
        self.log.applied(index, &time_ms.to_le_bytes());
    }

    fn now(&self) -> ChangeMark {
        self.log.since(ShardId(1), &ChangesRequest::default()).now.expect("it is always told")
    }

    fn since(&self, mark: ChangeMark, metrics: &[&str]) -> i64 {
        let metrics = metrics.iter().map(|metric| (*metric).to_owned()).collect();
        self.log
            .since(ShardId(1), &ChangesRequest { scope: None, since: vec![mark], metrics })
            .unchanged_until_ms
    }
}

fn labels_of(metric: &str) -> LabelSet {
    LabelSet::from_pairs([("Zone", "a"), ("__name__", metric)])
}

#[test]
fn another_memory_knows_nothing() {
    let tracked = TrackedHead::new();
    let mark = tracked.now();
    assert_eq!(tracked.since(mark, &["up"]), i64::MAX);
    assert_eq!(tracked.since(ChangeMark { shard: 2, ..mark }, &["up"]), i64::MIN);
    tracked.log.replaced();
    assert_eq!(tracked.since(mark, &["up"]), i64::MIN);
    assert_eq!(tracked.since(tracked.now(), &["up"]), i64::MAX);
}

#[test]
fn another_replica_knows_a_mark_by_its_entry() {
    let [leader, follower] = [(); 2].map(|()| TrackedHead::new());
    follower.log.caught_up();
    // Their counts differ from here on.
    follower.log.replaced();
    leader.apply_entry(1, 1);
    let mark = leader.now();
    assert_eq!(follower.since(mark, &["up"]), i64::MIN, "it lags");
    follower.apply_entry(1, 1);
    assert_eq!(follower.since(mark, &["up"]), i64::MAX);
    follower.apply_entry(2, 7);
    assert_eq!(follower.since(mark, &["up"]), 7);
    assert_eq!(
        follower.since(ChangeMark { entry_hash: 0, ..mark }, &["up"]),
        i64::MIN,
        "a mark from before any entry"
    );
}

#[test]
fn a_recovered_replica_knows_no_earlier_mark() {
    let [lost, survivor] = [(); 2].map(|()| TrackedHead::new());
    let marks = [1, 2].map(|index| {
        lost.apply_entry(index, index as i64);
        lost.now()
    });
    survivor.apply_entry(1, 1);
    survivor.log.caught_up();
    survivor.apply_entry(2, 9);
    assert_eq!(marks.map(|mark| survivor.since(mark, &["up"])), [i64::MIN; 2]);
}

#[test]
fn a_late_sample_changes_only_its_metric() {
    let tracked = TrackedHead::new();
    // The first time its series is declared, and then it has a ref.
    for late_ms in [7, 5] {
        let mark = tracked.now();
        tracked.append(&[("cloud", late_ms + 100), ("cloud", late_ms), ("up", NOW_MS - late_ms)]);
        assert_eq!(tracked.since(mark, &["up"]), NOW_MS - late_ms);
        assert_eq!(tracked.since(mark, &["up", "cloud"]), late_ms);
        assert_eq!(tracked.since(mark, &[]), late_ms, "a selector without a name may read it");
    }
}

#[test]
fn a_delta_changes_its_metric_from_its_start() {
    let tracked = TrackedHead::new();
    let mark = tracked.now();
    let mut builder = BatchBuilder::new();
    let index = builder.declare(&labels_of("deltas"));
    builder.push_declared(index, TimestampMs(NOW_MS), 1.0);
    builder.widen_last_as_delta(TimestampMs(NOW_MS - 5 * LATE_MS), None, None);
    tracked.apply(builder);
    assert_eq!(tracked.since(mark, &["deltas"]), NOW_MS - 5 * LATE_MS);
    assert_eq!(tracked.since(mark, &["up"]), NOW_MS);
}

#[test]
fn too_many_late_metrics_count_for_all_once() {
    let tracked = TrackedHead::new();
    let before = tracked.now();
    let names: Vec<String> = (0..=METRICS_MAX).map(|number| format!("m{number}")).collect();
    tracked.append(&names.iter().map(|name| (name.as_str(), 5)).collect::<Vec<_>>());
    assert!(tracked.log.0.lock().by_metric.len() <= METRICS_MAX);
    assert_eq!(tracked.since(before, &["m7"]), 5);
    let after = tracked.now();
    tracked.append(&[("m7", 6)]);
    assert_eq!([tracked.since(after, &["m7"]), tracked.since(after, &["m8"])], [6, i64::MAX]);
}

#[test]
fn nothing_older_than_the_reported_time_has_changed() {
    const METRICS: [&str; 4] = ["up", "cloud", "queue", ""];
    let tracked = TrackedHead::new();
    let mut changes = Vec::new();
    for at in 1..20_000i64 {
        let random = at.wrapping_mul(0x5851_f42d_4c95_7f2d) >> 33 & 0xffff;
        let metric = random as usize % METRICS.len();
        // Each metric lags by another time, and some samples by more. No two have the same time.
        let minutes = metric as i64 * 3 + if random % 997 == 0 { random % 500 } else { 0 };
        let time_ms = NOW_MS - minutes * LATE_MS - 20_000 + at;
        changes.push((tracked.now(), metric, time_ms));
        tracked.append(&[(METRICS[metric], time_ms)]);
    }
    let mut oldest_ms = [i64::MAX; METRICS.len()];
    for (mark, changed, time_ms) in changes.into_iter().rev() {
        oldest_ms[changed] = oldest_ms[changed].min(time_ms);
        for (metric, expected_ms) in METRICS.into_iter().zip(oldest_ms) {
            assert!(tracked.since(mark, &[metric]) <= expected_ms, "{metric} at {mark:?}");
            assert!(tracked.since(mark, &[]) <= expected_ms, "all at {mark:?}");
        }
    }
}
