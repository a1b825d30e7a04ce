//! The column of summaries: which blocks have it, what merges and imports write into it, and what a select reads of it.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use chunk::{EncodedChunk, StoredSummary};
use model::{
    BlockId, BlockMeta, BlockRange, FloatHistogram, LabelSet, Matcher, Samples, SortRange, SummaryKind,
    SummaryRequest, TimeRange, TimeRanges, TimestampMs,
};
use object_store::ObjectStore;
use object_store::memory::InMemory;
use seeded_random::RandomNumbers;
use storage::QueryMemory;

use super::support::{labels, spec};
use crate::{
    BlockDeletions, BlockError, BlockReader, BlockSeries, BlockSpec, DownsampleSpec, ImportedSeries,
    MergeOutput, MergedBlock, NoDeletions, ObjectStoreReader, RangeReader, SelectLimits, build_imported,
    downsample, inspect, merge, upload_merged, verify,
};

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
/// Half of it is before 1970.
const FORTNIGHT: BlockRange = BlockRange { start: TimestampMs(-7 * DAY_MS), end: TimestampMs(7 * DAY_MS) };
/// The metrics of plain floats, in the order of their labels.
const PLAIN: [&str; 4] = ["counter", "ended", "gauge", "rare"];

/// Returns the samples that a metric has within a range of whole hours.
fn make_samples(metric: &str, range: BlockRange) -> Samples {
    let mut samples = Samples::default();
    for hour in range.start.0 / HOUR_MS..range.end.0 / HOUR_MS {
        let time_ms = TimestampMs(hour * HOUR_MS);
        match metric {
            "counter" => samples.push(time_ms, hour.rem_euclid(36) as f64 / 7.0),
            "ended" if hour < 24 => samples.push(time_ms, 1.0),
            "ended" if hour == 24 => samples.push(time_ms, model::stale_nan()),
            "gauge" => samples.push(time_ms, hour.rem_euclid(2) as f64),
            "rare" if hour % 50 == 0 => samples.push(time_ms, f64::NAN),
            "mixed" if hour == 100 => samples.push_histogram(time_ms, Arc::new(FloatHistogram::default())),
            "mixed" | "started" => samples.push(time_ms, 2.0),
            _ => {}
        }
        if metric == "started" && hour == 100 {
            samples.start_last(TimestampMs(HOUR_MS));
        }
    }
    samples
}

fn make_all_series(range: BlockRange) -> Vec<(&'static str, Samples)> {
    PLAIN
        .into_iter()
        .chain(["mixed", "started"])
        .map(|metric| (metric, make_samples(metric, range)))
        .collect()
}

/// Returns the summary of each day on which a metric has samples in a range that are not erased.
fn summarize_days(metric: &str, range: BlockRange, erase: &dyn BlockDeletions) -> Vec<EncodedChunk> {
    let all = make_samples(metric, range);
    let erased = erase.erased(BlockId(0), &labels(&[("__name__", metric)]));
    let summarize = |day: i64| {
        let is_kept = |time_ms: TimestampMs| time_ms.0.div_euclid(DAY_MS) == day && !erased.contains(time_ms);
        let mut of_day = Samples::default();
        of_day.extend_from(&all, (0..all.len()).filter(|at| is_kept(all.timestamps[*at])));
        StoredSummary::encode(&mut of_day)
    };
    (-7..7).filter_map(summarize).collect()
}

/// Deletes some times of the counter from all blocks.
struct CounterDeletion(TimeRange);

impl BlockDeletions for CounterDeletion {
    fn erased(&self, _block: BlockId, labels: &LabelSet) -> TimeRanges {
        (labels.metric_name() == "counter").then_some(self.0).into_iter().collect()
    }

    fn is_nothing(&self) -> bool {
        false
    }
}

/// A bucket that counts the bytes that are read, and how often a read begins while no other one is under way.
struct TestBucket {
    store: Arc<dyn ObjectStore>,
    last_id: AtomicU64,
    in_flight: AtomicU64,
    rounds: AtomicU64,
    bytes: AtomicU64,
}

#[async_trait]
impl RangeReader for TestBucket {
    async fn read(&self, key: &str, range: Range<u64>) -> Result<Bytes, BlockError> {
        if self.in_flight.fetch_add(1, Ordering::Relaxed) == 0 {
            self.rounds.fetch_add(1, Ordering::Relaxed);
        }
        self.bytes.fetch_add(range.end - range.start, Ordering::Relaxed);
        // Lets the other reads of the round begin.
        tokio::task::yield_now().await;
        self.in_flight.fetch_sub(1, Ordering::Relaxed);
        ObjectStoreReader::new(Arc::clone(&self.store)).read(key, range).await
    }
}

impl TestBucket {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            store: Arc::new(InMemory::new()),
            last_id: AtomicU64::new(0),
            in_flight: AtomicU64::new(0),
            rounds: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
        })
    }

    /// Returns the rounds and the bytes since the last call.
    fn take_reads(&self) -> (u64, u64) {
        (self.rounds.swap(0, Ordering::Relaxed), self.bytes.swap(0, Ordering::Relaxed))
    }

    fn plan_output(&self, level: u8) -> MergeOutput {
        let id = BlockId(u128::from(self.last_id.fetch_add(1, Ordering::Relaxed) + 1));
        MergeOutput { id, level, sort_range: SortRange::ALL }
    }

    /// Uploads a block, verifies it, and opens it.
    async fn add(self: &Arc<Self>, block: MergedBlock) -> BlockReader {
        upload_merged(&*self.store, &block).await.expect("the name is free");
        let found = verify(&**self, &block.meta, &|_| ()).await.expect("memory answers");
        assert!(found.errors.is_empty(), "{:?}", found.errors);
        BlockReader::open(self.clone(), block.meta).await.expect("undamaged")
    }

    async fn import(
        self: &Arc<Self>,
        range: BlockRange,
        level: u8,
        series: Vec<(&str, Samples)>,
    ) -> BlockReader {
        let spec = BlockSpec { id: self.plan_output(level).id, level, ..spec(range) };
        let series = series.into_iter().map(|(metric, samples)| {
            Ok::<_, BlockError>((labels(&[("__name__", metric)]), ImportedSeries::Raw(samples)))
        });
        self.add(build_imported(&spec, series, &std::env::temp_dir()).expect("valid")).await
    }

    /// Imports each day of the fortnight as a block.
    async fn import_days(self: &Arc<Self>, level: u8) -> Vec<BlockReader> {
        let mut days = Vec::new();
        for day in -7..7 {
            let range = BlockRange::from_ms(day * DAY_MS, (day + 1) * DAY_MS);
            days.push(self.import(range, level, make_all_series(range)).await);
        }
        days
    }

    async fn merge(
        self: &Arc<Self>,
        inputs: Vec<BlockReader>,
        erase: Arc<dyn BlockDeletions>,
    ) -> BlockReader {
        let output = self.plan_output(3);
        self.add(merge(&output, inputs, erase, &std::env::temp_dir()).await.expect("undamaged")).await
    }

    /// Returns the format that both files of a block name, and the name of its last column of chunks.
    async fn describe(&self, meta: &BlockMeta) -> String {
        let found = inspect(self, meta).await.expect("undamaged");
        assert_eq!(found.series.key_values[0], found.chunks.key_values[0]);
        let (key, format) = &found.chunks.key_values[0];
        format!("{key}={format} {}", found.chunks.columns.last().expect("a column").name)
    }
}

/// Selects a range that is one piece.
async fn select(
    block: &BlockReader,
    matchers: &[Matcher],
    range: TimeRange,
    kind: SummaryKind,
    erase: Arc<dyn BlockDeletions>,
) -> Vec<BlockSeries> {
    let request = SummaryRequest { kind, pieces: vec![range] };
    let limits = SelectLimits { series: usize::MAX, bytes: u64::MAX };
    let memory = QueryMemory::unlimited();
    block
        .select_summarized(matchers, range, &request, erase, limits, &memory)
        .await
        .expect("undamaged")
        .series
}

/// Checks that a block has the summary of each day for the plain floats, and chunks for the other series.
async fn check_summaries(block: &BlockReader, erase: &dyn BlockDeletions) {
    let range = block.meta().range;
    let found = select(block, &[], range.closed(), SummaryKind::Ends, Arc::new(NoDeletions)).await;
    let raw = block.select(&[], range.closed(), usize::MAX).await.expect("undamaged");
    assert_eq!((found.len(), raw.len()), (PLAIN.len() + 2, PLAIN.len() + 2));
    for (series, raw) in found.iter().zip(raw) {
        let metric = series.labels.metric_name();
        let expected =
            if PLAIN.contains(&metric) { summarize_days(metric, range, erase) } else { raw.chunks };
        assert_eq!(series.chunks, expected, "{metric}");
    }
}

#[tokio::test]
async fn a_fortnight_has_the_same_summaries_however_it_was_made() {
    let bucket = TestBucket::new();
    let imported = bucket.import(FORTNIGHT, 3, make_all_series(FORTNIGHT)).await;
    check_summaries(&imported, &NoDeletions).await;
    let summarized = bucket.import_days(2).await;
    let unsummarized = bucket.import_days(1).await;
    // The second block has some samples of a day once more.
    let again = BlockRange::from_ms(30 * HOUR_MS, 33 * HOUR_MS);
    let again = bucket.import(again, 2, make_all_series(again)).await;
    // The deletion ends within two days, and covers the one between them.
    let deletion = Arc::new(CounterDeletion(TimeRange::from_ms(-5 * HOUR_MS, 30 * HOUR_MS)));
    let erasures: [Arc<dyn BlockDeletions>; 2] = [deletion, Arc::new(NoDeletions)];
    for inputs in [summarized, unsummarized, vec![imported, again]] {
        for erase in &erasures {
            check_summaries(&bucket.merge(inputs.clone(), Arc::clone(erase)).await, &**erase).await;
        }
    }
}

#[tokio::test]
async fn a_block_that_ends_within_days_has_summaries_of_its_parts_of_them() {
    let bucket = TestBucket::new();
    let range = BlockRange::from_ms(-29 * HOUR_MS, 103 * HOUR_MS);
    let mut halves = Vec::new();
    for half in
        [BlockRange::from_ms(range.start.0, 7 * HOUR_MS), BlockRange::from_ms(7 * HOUR_MS, range.end.0)]
    {
        halves.push(bucket.import(half, 2, make_all_series(half)).await);
    }
    let block = bucket.merge(halves, Arc::new(NoDeletions)).await;
    check_summaries(&block, &NoDeletions).await;
    // Its columns end within days too, so chunks are cut where the summaries begin and end.
    let cut = TimeRange::from_ms(-3 * HOUR_MS, 50 * HOUR_MS);
    let matchers = [Matcher::equal("__name__", "counter")];
    let found = select(&block, &matchers, cut, SummaryKind::Ends, Arc::new(NoDeletions)).await;
    let mut samples = Samples::default();
    chunk::read_summarized(&found[0].chunks, SummaryKind::Ends, cut, &mut samples).expect("nothing overlaps");
    let hours: Vec<i64> = samples.timestamps.iter().map(|time_ms| time_ms.0 / HOUR_MS).collect();
    assert_eq!(hours, [-3, -2, -1, 0, 23, 24, 47, 48, 49, 50]);
}

#[tokio::test]
async fn a_series_keeps_its_chunks_if_it_has_many_resets_or_a_deleted_sample() {
    let bucket = TestBucket::new();
    let block = bucket.import(FORTNIGHT, 3, make_all_series(FORTNIGHT)).await;
    let raw = block.select(&[], FORTNIGHT.closed(), usize::MAX).await.expect("undamaged");
    let deletion = Arc::new(CounterDeletion(TimeRange::from_ms(0, 0)));
    let found = select(&block, &[], FORTNIGHT.closed(), SummaryKind::Counter, deletion).await;
    let unchanged = found.iter().filter(|series| raw.contains(series));
    let metrics: Vec<&str> = unchanged.map(|series| series.labels.metric_name()).collect();
    assert_eq!(metrics, ["counter", "gauge", "mixed", "started"]);
}

#[tokio::test]
async fn summaries_and_the_chunks_beside_them_take_one_round_of_small_reads() {
    // These values do not compress, so the days between the ends are too large to be read as a gap.
    let mut random = RandomNumbers::new(1);
    let mut noise = Samples::default();
    for time_ms in (FORTNIGHT.start.0..FORTNIGHT.end.0).step_by(20_000) {
        noise.push(TimestampMs(time_ms), random.fraction());
    }
    let bucket = TestBucket::new();
    let block = bucket.import(FORTNIGHT, 3, vec![("noise", noise)]).await;
    let range = TimeRange::new(FORTNIGHT.start + HOUR_MS, FORTNIGHT.closed().end);
    bucket.take_reads();
    block.select(&[], range, usize::MAX).await.expect("undamaged");
    let (_, all_bytes) = bucket.take_reads();
    select(&block, &[], range, SummaryKind::Sum, Arc::new(NoDeletions)).await;
    let (rounds, bytes) = bucket.take_reads();
    assert!(rounds == 1 && bytes < all_bytes / 10, "{rounds} rounds, {bytes} of {all_bytes} bytes");
    // Only its summaries tell that the series has too many resets.
    select(&block, &[], range, SummaryKind::Counter, Arc::new(NoDeletions)).await;
    assert_eq!(bucket.take_reads().0, 2);
}

#[tokio::test]
async fn only_raw_blocks_from_level_2_on_get_summaries() {
    let bucket = TestBucket::new();
    let day = BlockRange::from_ms(0, DAY_MS);
    let dir = std::env::temp_dir();
    let input = bucket.import(day, 2, make_all_series(day)).await;
    for (level, expected) in [(1, "norn.format=1 c1"), (2, "norn.format=2 summaries")] {
        let imported = bucket.import(day, level, make_all_series(day)).await;
        let output = bucket.plan_output(level);
        let merged = merge(&output, vec![input.clone()], Arc::new(NoDeletions), &dir).await;
        for block in [imported, bucket.add(merged.expect("undamaged")).await] {
            assert_eq!(bucket.describe(block.meta()).await, expected);
            let found = select(&block, &[], day.closed(), SummaryKind::Max, Arc::new(NoDeletions)).await;
            assert_eq!(found[0].chunks[0].is_summary(), expected.ends_with("summaries"));
        }
    }
    let output = bucket.plan_output(3);
    let hours = DownsampleSpec { resolution_ms: HOUR_MS, window: day };
    let downsampled = downsample(&output, hours, vec![input], Arc::new(NoDeletions), &dir).await;
    let block = bucket.add(downsampled.expect("undamaged")).await;
    assert_eq!(bucket.describe(block.meta()).await, "norn.format=1 max0");
}
