//! Long ranges in slices: the same results as at once, in memory that does not grow with the range.

use std::future::ready;
use std::sync::Arc;

use async_trait::async_trait;
use model::{FloatHistogram, LabelSet, SampleValue, TenantScope, TimeRange, TimestampMs};
use promql::notation::MemoryStorage;
use promql::{Engine, EngineConfig, QueryOptions, QueryResult, QueryValue};
use proptest::prelude::*;
use storage::{
    DataChanges, DataMark, DownsampledSpan, LabelRequest, LabelResponse, QueryMemory, QuerySeries, Queryable,
    SampleSource, Samples, SelectRequest, SeriesSamples, SeriesSet, StorageError,
};

use crate::data::responding;
use crate::difference::difference;
use crate::divided::{DividedData, PeerBehaviour};
use crate::pushed::{QueryTimes, config, evaluate, evaluate_with, partitions, query, runtime};
use crate::random;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const DAY_MS: i64 = 24 * HOUR_MS;
const END_MS: i64 = 100 * DAY_MS;
const SERIES: usize = 10;
const SCRAPE_MS: i64 = 10 * MINUTE_MS;
/// A select reserves this much for each sample, so that few samples stand for many.
const SAMPLE_BYTES: u64 = 1000;
/// That is two days of samples.
const MEMORY_BYTES: u64 = 3_000_000;

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(1000) })]

    #[test]
    fn tiny_slices_change_no_result(
        query in query(),
        series in prop::collection::vec((random::points(), random::starts()), 5),
        partitions in partitions(),
        (start, step, steps) in (-3..30i64, 1..4i64, prop::sample::select(vec![1, 2, 30])),
        slice_ms in 5_000..100_000i64,
        (pushdown, delayed) in any::<(bool, bool)>(),
        slice_bytes in prop::sample::select(vec![1, 1, 100, 1 << 20]),
    ) {
        let times = QueryTimes { start_ms: start * 7_000, step_ms: step * 9_000, steps };
        let data = random::load(series).snapshot();
        let whole = Engine::new(EngineConfig { slice_ms: None, ..config(delayed) });
        let expected = runtime().block_on(evaluate(&whole, Arc::clone(&data), &query, times, false));
        let engine = Engine::new(EngineConfig { slice_ms: Some(slice_ms), slice_bytes, ..config(delayed) });
        let divided = Arc::new(DividedData { data, engine: engine.clone(), partitions });
        let found = runtime().block_on(evaluate(&engine, divided, &query, times, pushdown));
        let problem = difference(&query, &expected, &found);
        prop_assert!(problem.is_none(), "{} at {:?}: {}", query, times, problem.unwrap_or_default());
        drop(found);
        prop_assert_eq!(engine.memory().used(), 0);
    }
}

/// Counters that rise by 1 a second from some time on, as floats in `m_total` and as native histograms in `h`.
/// The older points of `downsampled_total` are intervals.
#[derive(Clone, Copy)]
struct SteadyCounters {
    first_ms: i64,
}

struct SteadySource {
    range: TimeRange,
    has_histograms: bool,
}

impl SampleSource for SteadySource {
    fn read(&self, range: TimeRange, out: &mut Samples) -> Result<(), StorageError> {
        let TimeRange { start, end } = range.intersect(&self.range);
        let first_ms = start.saturating_add(SCRAPE_MS - 1).align_down(SCRAPE_MS);
        for time_ms in (first_ms.0..=end.0).step_by(SCRAPE_MS as usize).map(TimestampMs) {
            let count = time_ms.seconds();
            let histogram = FloatHistogram { count, zero_count: count, ..FloatHistogram::default() };
            if self.has_histograms {
                out.push_histogram(time_ms, Arc::new(histogram));
            } else {
                out.push(time_ms, count);
            }
        }
        Ok(())
    }

    fn sample_count_max(&self) -> usize {
        (self.range.end.ms_since(self.range.start).max(0) / SCRAPE_MS) as usize + 1
    }
}

#[async_trait]
impl Queryable for SteadyCounters {
    async fn select(&self, request: &SelectRequest, memory: &QueryMemory) -> Result<SeriesSet, StorageError> {
        let name = &*request.matchers[0].value;
        let range = request.range.intersect(&TimeRange::from_ms(self.first_ms, END_MS));
        let samples = SeriesSamples::new(SteadySource { range, has_histograms: name == "h" });
        let series: Vec<QuerySeries> = (0..SERIES)
            .map(|i| LabelSet::from_pairs([("__name__", name), ("i", &i.to_string())]))
            .filter(|labels| {
                request.matchers.iter().all(|matcher| matcher.matches(labels.get(&matcher.name)))
            })
            .map(|labels| QuerySeries { labels, samples: samples.clone() })
            .collect();
        let memory = memory.reserve((series.len() * samples.sample_count_max()) as u64 * SAMPLE_BYTES)?;
        let intervals = DownsampledSpan::new(DownsampledSpan::FINE_MS, TimestampMs(END_MS - 20 * DAY_MS));
        let coarse = (name == "downsampled_total" && range.start < intervals.until_ms).then_some(intervals);
        Ok(SeriesSet { series, memory: Some(Arc::new(memory)), coarse, ..SeriesSet::default() })
    }

    /// Knows of no earlier moment, as after a restart.
    async fn changes(&self, since: &DataMark, _: &[SelectRequest]) -> Option<DataChanges> {
        Some(DataChanges {
            now: since.clone(),
            unchanged_until_ms: TimestampMs::MIN,
            absence_warnings: Vec::new(),
        })
    }

    async fn label_names(&self, _: &LabelRequest) -> Result<LabelResponse<String>, StorageError> {
        Ok(LabelResponse::default())
    }

    async fn label_values(&self, _: &str, _: &LabelRequest) -> Result<LabelResponse<String>, StorageError> {
        Ok(LabelResponse::default())
    }

    async fn series(&self, _: &LabelRequest) -> Result<LabelResponse<LabelSet>, StorageError> {
        Ok(LabelResponse::default())
    }

    fn scope(&self) -> TenantScope {
        TenantScope::All
    }

    fn series_max(&self) -> usize {
        usize::MAX
    }
}

async fn ask(engine: &Engine, data: Arc<dyn Queryable>, query: &str, hours: i64) -> QueryResult {
    let times = QueryTimes { start_ms: END_MS - hours * HOUR_MS, step_ms: HOUR_MS, steps: hours + 1 };
    let options = QueryOptions { use_cache: true, ..QueryOptions::default() };
    evaluate_with(engine, data, query, times, &options).await.expect(query)
}

fn values(result: &QueryResult) -> Vec<f64> {
    match &result.value {
        QueryValue::Vector(samples) => samples.iter().map(|sample| sample.value).collect(),
        QueryValue::Matrix(series) => {
            series.iter().flat_map(|one| &one.points).map(|point| point.1).collect()
        }
        other => panic!("{other:?} has no series"),
    }
}

#[tokio::test]
async fn a_month_takes_the_memory_of_three_days_whatever_the_cache_has() {
    let data = Arc::new(SteadyCounters { first_ms: 0 });
    for summary_cache_bytes_max in [0, 5000, 1 << 20] {
        for (template, is_graph) in [
            ("sum(rate(m_total[#d]))", false),
            ("histogram_count(sum(rate(h[#d])))", false),
            ("sum(quantile_over_time(0.5, rate(m_total[1h])[#d:1h]))", false),
            ("sum(rate(m_total[1h]))", true),
        ] {
            let config =
                EngineConfig { memory_bytes_max: MEMORY_BYTES, summary_cache_bytes_max, ..config(false) };
            let engine = Engine::new(config);
            let mut peaks = Vec::new();
            // The second time, a summary is made for the cache.
            for days in [3, 30, 30] {
                let query = template.replace('#', &days.to_string());
                let hours = if is_graph { days * 24 } else { 0 };
                let result = ask(&engine, data.clone(), &query, hours).await;
                let found = values(&result);
                assert_eq!(found.len() as i64, hours + 1, "{query}");
                assert!(found.iter().all(|rate| (rate - SERIES as f64).abs() < 1e-9), "{query}: {found:?}");
                peaks.push(result.stats.memory_bytes_peak);
            }
            assert!(peaks.iter().all(|peak| *peak <= peaks[0] * 3 / 2), "{template}: {peaks:?}");
            assert_eq!(engine.memory().used(), 0, "{template}");
        }
    }
}

#[tokio::test]
async fn what_has_no_summary_is_evaluated_in_slices_of_series() {
    let data = Arc::new(SteadyCounters { first_ms: 0 });
    for (query, hours, delayed) in [
        ("sum(quantile_over_time(0.9, m_total[30d]) - quantile_over_time(0.1, m_total[30d]))", 0, false),
        ("predict_linear(m_total[30d], time() / 2)", 2, false),
        ("sum(changes(h[30d]))", 0, false),
        ("increase(m_total[30d] anchored)", 0, false),
        ("rate(h[30d] smoothed)", 0, false),
        ("sum(rate(downsampled_total[30d]))", 0, false),
        ("absent_over_time(downsampled_total[30d]) or vector(2)", 0, false),
        ("sum(rate(m_total[1h]))", 30 * 24, true),
    ] {
        let whole = Engine::new(EngineConfig { slice_ms: None, ..config(delayed) });
        let expected = ask(&whole, data.clone(), query, hours).await;
        // That is enough for one series.
        let memory_bytes_max = 2 * MEMORY_BYTES;
        assert!(expected.stats.memory_bytes_peak > 7 * memory_bytes_max, "{query}");
        let engine = Engine::new(EngineConfig { memory_bytes_max, ..config(delayed) });
        let found = ask(&engine, data.clone(), query, hours).await;
        assert_eq!(found.stats.series, SERIES as u64, "{query}");
        assert_eq!(difference(query, &Ok(expected), &Ok(found)), None, "{query}");
        assert_eq!(engine.memory().used(), 0, "{query}");
    }
}

#[tokio::test]
async fn the_graph_of_a_window_as_long_as_itself_is_sliced() {
    const QUERY: &str = "sum(increase(m_total[14d]))";
    let data = Arc::new(SteadyCounters { first_ms: END_MS - 20 * DAY_MS });
    let times = QueryTimes { start_ms: END_MS - 14 * DAY_MS, step_ms: 20 * MINUTE_MS, steps: 14 * 72 + 1 };
    let whole = Engine::new(EngineConfig { slice_ms: None, ..config(false) });
    let expected = evaluate(&whole, data.clone(), QUERY, times, false).await;
    // The summaries for all steps take 580 kB. With the second limit, a quarter of them is too much as well.
    for memory_bytes_max in [500_000, 200_000] {
        let engine = Engine::new(EngineConfig { memory_bytes_max, ..config(false) });
        let found = evaluate(&engine, data.clone(), QUERY, times, false).await;
        assert!(found.is_ok(), "{memory_bytes_max}: {found:?}");
        assert_eq!(difference(QUERY, &expected, &found), None);
    }
}

#[tokio::test]
async fn the_graph_of_a_long_window_that_fits_reads_each_time_once() {
    let ranges = Arc::new(parking_lot::Mutex::new(Vec::new()));
    let noted = Arc::clone(&ranges);
    let data = responding(move |request| {
        noted.lock().push(request.range);
        ready(Ok(SeriesSet::default()))
    });
    let times = QueryTimes { start_ms: END_MS - 7 * DAY_MS, step_ms: 10 * MINUTE_MS, steps: 7 * 144 + 1 };
    let found = evaluate(&Engine::new(config(false)), data, "sum(increase(m_total[7d]))", times, false).await;
    assert!(found.is_ok(), "{found:?}");
    let read_ms: i64 = ranges.lock().iter().map(|range| range.end.ms_since(range.start)).sum();
    assert!((13 * DAY_MS..15 * DAY_MS).contains(&read_ms), "{} days", read_ms / DAY_MS);
}

#[tokio::test]
async fn slices_of_series_are_not_divided_further_when_the_results_fill_the_memory() {
    let selected = Arc::new(parking_lot::Mutex::new(Vec::new()));
    let noted = Arc::clone(&selected);
    let data = responding(move |request| {
        let samples = SeriesSamples::new(SteadySource { range: request.range, has_histograms: false });
        let series: Vec<QuerySeries> = (100..500)
            .map(|i| LabelSet::from_pairs([("__name__", "m"), ("i", &i.to_string())]))
            .filter(|labels| {
                request.matchers.iter().all(|matcher| matcher.matches(labels.get(&matcher.name)))
            })
            .map(|labels| QuerySeries { labels, samples: samples.clone() })
            .collect();
        noted.lock().push(series.len());
        ready(if series.len() * samples.sample_count_max() > 100_000 {
            Err(StorageError::new(model::ErrorKind::LimitExceeded, "too many bytes"))
        } else {
            Ok(SeriesSet { series, ..SeriesSet::default() })
        })
    });
    // The results take 2.4 MB.
    let engine = Engine::new(EngineConfig { memory_bytes_max: 1_000_000, ..config(false) });
    let times = QueryTimes { start_ms: END_MS - DAY_MS, step_ms: 5 * MINUTE_MS, steps: 289 };
    let error =
        evaluate(&engine, data, "sum(changes(m[2d]))", times, false).await.expect_err("it is too large");
    assert!(error.to_string().contains("--query.max-memory-bytes"), "{error}");
    let selected = selected.lock();
    assert!(selected.iter().all(|series| *series >= 10), "{selected:?}");
}

#[tokio::test]
async fn a_slice_that_is_too_large_is_read_in_parts() {
    // Slices grow while there are no samples, and even a day has too many.
    let data = Arc::new(SteadyCounters { first_ms: END_MS - 3 * DAY_MS });
    let engine = Engine::new(EngineConfig { memory_bytes_max: MEMORY_BYTES / 8, ..config(false) });
    let divided: Arc<dyn Queryable> = Arc::new(DividedData {
        data: data.clone(),
        engine: engine.clone(),
        partitions: vec![(PeerBehaviour::Responds, vec![(END_MS - HOUR_MS, PeerBehaviour::Responds)]); 3],
    });
    let samples = (3 * DAY_MS / SCRAPE_MS + 1) as f64 * SERIES as f64;
    assert_eq!(values(&ask(&engine, divided, "sum(count_over_time(m_total[30d]))", 0).await), [samples]);
    assert_eq!(values(&ask(&engine, data, "count(m_total)", 24).await), [SERIES as f64; 25]);
}

#[tokio::test]
async fn a_query_that_is_too_large_with_summaries_is_answered_without() {
    let mut storage = MemoryStorage::default();
    for pod in 0..300 {
        let labels = LabelSet::from_pairs([("__name__", "m"), ("pod", &pod.to_string())]);
        storage.append(labels, TimestampMs(END_MS - HOUR_MS), SampleValue::Float(1.0)).expect("a new time");
    }
    // Each of three evaluators may hold its own series, but the process with the summaries would hold all.
    let engine =
        Engine::new(EngineConfig { samples_max: 200, summary_cache_bytes_max: 1 << 20, ..config(false) });
    let partitions = vec![(PeerBehaviour::Responds, Vec::new()); 3];
    let data = Arc::new(DividedData { data: storage.snapshot(), engine: engine.clone(), partitions });
    for _ in 0..3 {
        assert_eq!(values(&ask(&engine, data.clone(), "sum(max_over_time(m[1d]) * 2)", 0).await), [600.0]);
    }
    assert!(engine.summary_stats().hits > 0);
}

#[tokio::test]
async fn partial_sums_of_histograms_are_not_taken_for_resets() {
    let mut storage = MemoryStorage::default();
    for hour in 0..72 {
        let count = 1000.0 + hour as f64;
        let histogram = FloatHistogram { count, zero_count: count, ..FloatHistogram::default() };
        let time_ms = TimestampMs(END_MS - (72 - hour) * HOUR_MS + 1);
        // The second day has fewer samples, and so a smaller sum.
        if !(30..48).contains(&hour) {
            let labels = LabelSet::from_pairs([("__name__", "h")]);
            storage.append(labels, time_ms, SampleValue::Histogram(Arc::new(histogram))).expect("a new time");
        }
    }
    let result =
        ask(&Engine::new(config(false)), storage.snapshot(), "histogram_count(sum_over_time(h[3d]))", 0)
            .await;
    assert_eq!(result.warnings, Vec::<String>::new());
}

#[tokio::test]
async fn series_that_come_and_go_cost_their_samples() {
    let mut storage = MemoryStorage::default();
    for alert in 0..300 {
        let labels = LabelSet::from_pairs([("__name__", "ALERTS"), ("instance", &alert.to_string())]);
        for days in [29, 1] {
            let time_ms = TimestampMs(END_MS - days * DAY_MS);
            storage.append(labels.clone(), time_ms, SampleValue::Float(1.0)).expect("a new time");
        }
    }
    // A value for each step between the two samples would take 97 MB.
    let engine = Engine::new(EngineConfig { memory_bytes_max: 2 << 20, ..config(false) });
    for inner in ["ALERTS", "max by (instance) (ALERTS)"] {
        let query = format!("sum(count_over_time({inner}[30d:1m]))");
        assert_eq!(values(&ask(&engine, storage.snapshot(), &query, 0).await), [3000.0]);
    }
}

#[tokio::test]
async fn a_window_over_downsampled_data_is_not_summarized() {
    let data = responding(|request| {
        let samples = SeriesSamples::new(SteadySource { range: request.range, has_histograms: false });
        let series = vec![QuerySeries { labels: LabelSet::from_pairs([("__name__", "m")]), samples }];
        let coarse = Some(DownsampledSpan::new(DownsampledSpan::FINE_MS, TimestampMs(END_MS - DAY_MS)));
        ready(Ok(SeriesSet { series, coarse, ..SeriesSet::default() }))
    });
    let result = ask(&Engine::new(config(false)), data, "count_over_time(m[3d])", 0).await;
    assert_eq!((values(&result), result.stats.samples_read), (vec![432.0], 432));
    assert!(result.infos[0].contains("approximate"), "{:?}", result.infos);
}
