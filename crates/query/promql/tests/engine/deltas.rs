//! Rates of totals of deltas count each delta once, however rare the deltas are. Their marks change no other function.

use model::{DeltaMark, LabelSet, TimestampMs};
use promql::notation::{LoadedSeries, MemoryStorage, SequenceValue, SeriesLine};
use promql::{Engine, EngineConfig, ParserOptions, QueryOptions, QueryResult, QueryValue};

const MINUTE_MS: i64 = 60_000;
const UNEVEN: &str = "PromQL info: these deltas were stored before cluster level 11";
const LATE: &str = "PromQL info: some deltas of this total arrived late";

type StoredSample = (i64, f64, Option<DeltaMark>);

/// Returns the samples that a head stores for deltas of one event, which have a length and end at some multiples of it.
fn store_deltas(length_ms: i64, ends: impl IntoIterator<Item = i64>) -> Vec<StoredSample> {
    let mut samples = Vec::new();
    let mut previous = None;
    for (total, end) in (0..).map(f64::from).zip(ends) {
        let step_ms = if previous.replace(end) == Some(end - 1) { length_ms } else { 0 };
        if step_ms == 0 {
            samples.push(((end - 1) * length_ms + 1, total, Some(DeltaMark::Uneven)));
        }
        samples.push((end * length_ms - 1, total, Some(DeltaMark::previous_total(step_ms))));
        samples.push((end * length_ms, total + 1.0, None));
    }
    samples
}

fn without_previous_totals(samples: &[StoredSample]) -> Vec<StoredSample> {
    samples
        .iter()
        .filter(|(.., mark)| !matches!(mark, Some(DeltaMark::PreviousTotal { .. })))
        .copied()
        .collect()
}

/// Evaluates a query at the end of ten hours, with and without slices and start timestamps, which must change nothing.
async fn ask(samples: &[StoredSample], query: &str) -> QueryResult {
    let mut storage = MemoryStorage::default();
    for (time_ms, value, mark) in samples {
        let labels = LabelSet::from_pairs([("__name__", "m_total")]);
        let line = SeriesLine { labels, points: vec![SequenceValue::Float(*value)] };
        let starts = vec![mark.map(|mark| mark.to_start().0 - time_ms)];
        storage.load(TimestampMs(*time_ms), vec![LoadedSeries { line, interval_ms: 1, starts }]);
    }
    let mut results = Vec::new();
    for (use_start_timestamps, slice_ms) in [(false, None), (true, None), (false, Some(10 * MINUTE_MS))] {
        let parser = ParserOptions::everything();
        let engine =
            Engine::new(EngineConfig { use_start_timestamps, slice_ms, parser, ..EngineConfig::default() });
        let at_ms = TimestampMs(600 * MINUTE_MS);
        results.push(
            engine.instant(storage.snapshot(), query, at_ms, &QueryOptions::default()).await.expect(query),
        );
    }
    for other in &results[1..] {
        assert!((to_number(other) - to_number(&results[0])).abs() < 1e-9, "{query}: {results:?}");
        assert_eq!((&other.infos, &other.warnings), (&results[0].infos, &Vec::new()), "{query}");
    }
    results.remove(0)
}

fn to_number(result: &QueryResult) -> f64 {
    let QueryValue::Vector(samples) = &result.value else { panic!("{result:?}") };
    samples.iter().map(|sample| sample.value).sum()
}

#[tokio::test]
async fn a_graph_of_rates_adds_up_to_the_events_however_often_they_come() {
    for length_ms in [MINUTE_MS, 10 * MINUTE_MS] {
        for percent in [2, 30, 60, 90, 100] {
            let ends = (100 * MINUTE_MS / length_ms..500 * MINUTE_MS / length_ms)
                .filter(|end| end * end * 37 % 101 <= percent);
            let samples = store_deltas(length_ms, ends.clone());
            let events = ends.count() as f64;
            for range in ["[5m]", "[4m30s]", "[1h]", "[5m] anchored", "[1m] anchored"] {
                let result =
                    ask(&samples, &format!("sum_over_time(rate(m_total{range})[10h:10s]) * 10")).await;
                let counted = to_number(&result);
                assert!(
                    (counted - events).abs() <= events * 0.02,
                    "{counted} of {events} in {range}, {length_ms} ms"
                );
                assert_eq!(result.infos, Vec::<String>::new());
            }
            assert_eq!(to_number(&ask(&samples, "increase(m_total[10h])").await), events);
        }
    }
}

#[tokio::test]
async fn a_busy_sender_has_the_rates_of_a_counter() {
    let deltas = store_deltas(MINUTE_MS, 1..=600);
    let totals: Vec<StoredSample> = (1..=600).map(|end| (end * MINUTE_MS, end as f64, None)).collect();
    for query in ["rate(m_total[4m30s])", "increase(m_total[2h20s] offset 10s)", "irate(m_total[5m])"] {
        assert_eq!(ask(&deltas, query).await.value, ask(&totals, query).await.value, "{query}");
    }
}

#[tokio::test]
async fn a_busy_sender_has_a_steady_rate_in_ranges_with_one_or_two_deltas() {
    for (length_ms, range) in
        [(MINUTE_MS, "1m"), (MINUTE_MS, "75s"), (MINUTE_MS, "110s"), (10 * MINUTE_MS, "15m")]
    {
        let deltas = store_deltas(length_ms, 1..=600 * MINUTE_MS / length_ms);
        for function in ["min_over_time", "max_over_time"] {
            let rate = to_number(&ask(&deltas, &format!("{function}(rate(m_total[{range}])[1h:7s])")).await);
            assert!((rate * length_ms as f64 - 1000.0).abs() < 1e-6, "{function} of {range} is {rate}");
        }
    }
}

#[tokio::test]
async fn other_functions_do_not_see_the_previous_totals() {
    let samples = store_deltas(MINUTE_MS, [540, 541, 550, 598, 599]);
    for function in ["irate", "idelta", "delta", "count_over_time", "avg_over_time", "changes", "deriv"] {
        let query = format!("{function}(m_total[2h])");
        let expected = ask(&without_previous_totals(&samples), &query).await;
        assert_eq!(ask(&samples, &query).await.value, expected.value, "{query}");
    }
}

#[tokio::test]
async fn late_deltas_and_those_of_earlier_levels_have_an_info() {
    let earlier = without_previous_totals(&store_deltas(MINUTE_MS, [580, 590]));
    let mut late = store_deltas(MINUTE_MS, [590]);
    late.push((590 * MINUTE_MS + 1, 2.0, Some(DeltaMark::Late)));
    for (samples, query, expected) in [
        (&earlier, "rate(m_total[50m])", &[UNEVEN][..]),
        (&earlier, "rate(m_total[50m] anchored)", &[]),
        (&late, "increase(m_total[50m])", &[LATE]),
        (&late, "resets(m_total[50m])", &[]),
    ] {
        let infos = ask(samples, query).await.infos;
        let is_expected = infos.len() == expected.len()
            && infos.iter().zip(expected).all(|(info, start)| info.starts_with(start));
        assert!(is_expected, "{query}: {infos:?}");
    }
}
