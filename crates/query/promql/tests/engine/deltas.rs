//! The marks in totals of deltas give infos, and change no value.

use model::{DeltaMark, LabelSet, TimestampMs};
use promql::notation::{LoadedSeries, MemoryStorage, SequenceValue, SeriesLine};
use promql::{Engine, EngineConfig, ParserOptions, QueryOptions, QueryResult};

const MINUTE_MS: i64 = 60_000;
const UNEVEN: &str = "PromQL info: this total of deltas has unevenly spaced samples, so its rate can be far off; use an anchored range";
const LONG_INTERVALS: &str = "if a delta covers more than 3 minutes, also set lookback_delta=15m";
const LATE: &str = "PromQL info: some deltas of this total arrived late and are counted at a later time, which shows as a spike";

/// Asks about an hour of a counter, whose sample of minute 23 may have a mark.
async fn ask(config: &EngineConfig, mark: Option<DeltaMark>, query: &str) -> QueryResult {
    let labels = LabelSet::from_pairs([("__name__", "m_total"), ("a", "b")]);
    let points = (0..=60).map(|minute| SequenceValue::Float(f64::from(minute))).collect();
    let mut starts = vec![None; 23];
    starts.push(mark.map(|mark| mark.to_start().0 - 23 * MINUTE_MS));
    let mut storage = MemoryStorage::default();
    let series = LoadedSeries { line: SeriesLine { labels, points }, interval_ms: MINUTE_MS, starts };
    storage.load(TimestampMs::ZERO, vec![series]);
    let engine = Engine::new(config.clone());
    let options = QueryOptions::default();
    engine.instant(storage.snapshot(), query, TimestampMs(60 * MINUTE_MS), &options).await.expect(query)
}

#[tokio::test]
async fn a_mark_gives_an_info_with_the_exact_query_and_changes_no_value() {
    let ratio = "sum(rate(m_total{a=\"b\"}[50m] offset 1m)) / sum(increase(m_total[50m] smoothed))";
    let exact_ratio =
        "sum(rate(m_total{a=\"b\"}[50m] anchored offset 1m)) / sum(increase(m_total[50m] smoothed))";
    let advise = |query: &str| format!("{UNEVEN}: `{query}`; {LONG_INTERVALS}");
    let cases = [
        (DeltaMark::Uneven, ratio, vec![advise(exact_ratio)]),
        (DeltaMark::Uneven, exact_ratio, vec![]),
        (
            DeltaMark::Uneven,
            "irate(m_total[38m] offset 22m @ 2700)",
            vec![advise("rate(m_total[38m] anchored @ 2700.000 offset 22m)")],
        ),
        (DeltaMark::Late, "rate(m_total[50m])", vec![LATE.to_owned(), advise("rate(m_total[50m] anchored)")]),
        (DeltaMark::Late, "increase(m_total[50m] anchored)", vec![LATE.to_owned()]),
        (DeltaMark::Late, "rate(m_total[30m])", vec![]),
        (DeltaMark::Late, "resets(m_total[50m])", vec![]),
        (DeltaMark::Late, "start_timestamp(m_total offset 37m)", vec![]),
    ];
    for (use_start_timestamps, slice_ms) in
        [(false, None), (true, None), (false, Some(10 * MINUTE_MS)), (true, Some(10 * MINUTE_MS))]
    {
        let parser = ParserOptions::everything();
        let config = EngineConfig { use_start_timestamps, slice_ms, parser, ..EngineConfig::default() };
        for (mark, query, infos) in &cases {
            let plain = ask(&config, None, query).await;
            let marked = ask(&config, Some(*mark), query).await;
            assert_eq!(marked.value, plain.value, "{query}");
            assert!(plain.infos.is_empty() && marked.warnings.is_empty(), "{query}");
            let without_position = |info: &String| info.rsplit_once(" (").expect("a position").0.to_owned();
            assert_eq!(
                &marked.infos.iter().map(without_position).collect::<Vec<_>>(),
                infos,
                "{query}, {slice_ms:?}"
            );
        }
    }
}
