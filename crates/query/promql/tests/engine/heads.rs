//! A head that is read as in an ingester gives the answers of the same samples in plain lists.
//!
//! That covers cached and packed labels, newest values that are not decoded, and matchers that look at no value.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use batch::{AppendBatch, BatchBuilder};
use head::{Head, HeadConfig, SelectionCache};
use model::histogram::CounterResetHint;
use model::{FloatHistogram, LabelSet, Matcher, SampleValue, TimeRange, TimestampMs};
use promql::notation::MemoryStorage;
use promql::{Engine, EngineConfig, QueryOptions, QueryValue};
use seeded_random::{RandomNumbers, choose_seed};
use selection::{ExternalLabels, SelectOnlyStorage, SelectedPart, SeriesSelector, merge_heads};
use storage::{QueryMemory, Queryable, SelectRequest, SeriesSet, StorageError, WantedSamples};

use crate::divided::{divided, elsewhere};

const INTERVAL_MS: i64 = 15_000;
const ROUNDS: i64 = 6;
const ROUND_SCRAPES: i64 = 30;
const QUERIES: [&str; 12] = [
    "gauge",
    "gauge[1m]",
    "sum by (zone) (gauge{cluster='own'})",
    "avg without (pod, id) (gauge{zone=~'.+'})",
    "sum(max by (pod) (gauge{zone=~'.*', cluster!~'other'}))",
    "topk(3, gauge{zone!~'.+'} offset 20s)",
    "timestamp(gauge{cluster='other'} > 1)",
    "sum by (cluster) (rate(reads_total[1m]))",
    "irate(reads_total[1m]) + changes(gauge[2m])",
    "gauge * on (pod) group_left (node) topk by (pod) (1, pod_info)",
    "gauge * on (zone) group_left pod_info",
    "abs({pod='7'})",
];

struct CachedHead {
    head: Arc<Head>,
    selections: SelectionCache,
    external: ExternalLabels,
}

#[async_trait]
impl SeriesSelector for CachedHead {
    async fn select(&self, request: &SelectRequest, memory: &QueryMemory) -> Result<SeriesSet, StorageError> {
        let Self { head, selections, external } = self;
        let matchers = external.localize(&request.matchers);
        let mut selection = selections
            .selection(head, &matchers, external.label_set(), request.range, TimestampMs::MIN, memory)
            .expect("the head has dropped nothing");
        if request.wanted == WantedSamples::Newest {
            selection = selection.newest_only();
        }
        let mut part = SelectedPart { series: Vec::new(), is_ascending: selection.is_ascending() };
        while let Some(slice) = selection.next_samples(head).expect("the head has dropped nothing") {
            part.append(slice);
        }
        let unchecked = external.unchecked(&request.matchers);
        let series =
            merge_heads(vec![part], ExternalLabels::default(), unchecked, memory.work_pool()).await?;
        Ok(SeriesSet { series, ..SeriesSet::default() })
    }
}

/// The labels are long enough for a selector to fill several buffers.
fn label_pod(name: &str, pod: i64) -> LabelSet {
    LabelSet::from_pairs([
        ("__name__", name),
        ("cluster", if pod % 5 == 0 { "other" } else { "" }),
        ("id", &format!("{:0>700}", pod * 37 % 101)),
        ("node", if name == "pod_info" { "n" } else { "" }),
        ("pod", &pod.to_string()),
        ("zone", ["", "a", "b"][pod as usize % 3]),
    ])
}

fn choose_gauge(random: &mut RandomNumbers) -> SampleValue {
    SampleValue::Float(match random.below(100) {
        0 => {
            let reset_hint = CounterResetHint::Gauge;
            let histogram =
                FloatHistogram { reset_hint, count: 2.0, zero_count: 2.0, ..FloatHistogram::default() };
            return SampleValue::Histogram(Arc::new(histogram));
        }
        1 => f64::NAN,
        2..8 => f64::from_bits(model::STALE_NAN_BITS),
        // These cancel in sums, and tie in ranks.
        8..20 => 1e30,
        20..32 => -1e30,
        _ => random.fraction() * 2.0,
    })
}

/// Returns the samples of a round in the order of their arrival. Each round replaces three pods, and a tenth of its samples is late.
fn invent_round(round: i64, random: &mut RandomNumbers) -> Vec<((LabelSet, TimestampMs), SampleValue)> {
    let mut samples = Vec::new();
    for scrape in round * ROUND_SCRAPES..(round + 1) * ROUND_SCRAPES {
        for pod in round * 3..round * 3 + 20 {
            let time_ms = TimestampMs(scrape * INTERVAL_MS + random.between(1, 30));
            let counter = SampleValue::Float((scrape % (pod + 5)) as f64 * 1.1);
            let values = [
                ("gauge", choose_gauge(random)),
                ("reads_total", counter),
                ("pod_info", SampleValue::Float(1.0)),
            ];
            samples.extend(values.map(|(name, value)| ((label_pod(name, pod), time_ms), value)));
        }
    }
    samples.sort_by_cached_key(|_| random.percent(10));
    samples
}

fn append(head: &Head, (labels, time_ms): &(LabelSet, TimestampMs), value: &SampleValue) {
    let mut builder = BatchBuilder::new();
    let index = builder.declare(labels);
    match value {
        SampleValue::Float(value) => builder.push_declared(index, *time_ms, *value),
        SampleValue::Histogram(histogram) => {
            builder.push_declared(index, *time_ms, 0.0);
            builder.widen_last(TimestampMs::ZERO, Some(histogram));
        }
    }
    head.apply(*time_ms, &AppendBatch::decode(&builder.finish()).expect("a builder writes batches"));
}

/// Returns all that a client sees of an instant query and of a graph, with every digit.
async fn answer(engine: &Engine, data: &Arc<dyn Queryable>, query: &str, end_ms: TimestampMs) -> [String; 2] {
    let options = QueryOptions::default();
    let instant = engine.instant(Arc::clone(data), query, end_ms, &options).await;
    let graph = engine.range(Arc::clone(data), query, end_ms - 600_000, end_ms, 50_000, &options).await;
    assert!(instant.is_ok() || QUERIES[10..].contains(&query), "{query}: {instant:?}");
    [instant, graph].map(|result| match result {
        Ok(mut result) => {
            // Groups come in the order of their first series, and a port may leave out a series without samples.
            if let QueryValue::Vector(groups) = &mut result.value
                && ["sum", "avg"].iter().any(|op| query.starts_with(op))
            {
                groups.sort_by(|a, b| a.labels.cmp(&b.labels));
            }
            let is_packed = match &result.value {
                QueryValue::Vector(samples) => samples.iter().any(|one| one.labels.is_packed()),
                QueryValue::Matrix(series) => series.iter().any(|one| one.labels.is_packed()),
                _ => false,
            };
            assert!(!is_packed, "a cache would keep more of {query} than it counts");
            format!("{:?} {:?} {:?}", result.value, result.warnings, result.infos)
        }
        Err(error) => error.to_string(),
    })
}

#[tokio::test]
async fn a_head_answers_like_a_list_of_its_samples() {
    let mut random = RandomNumbers::new(choose_seed(99));
    let engine = Engine::new(EngineConfig::default());
    let external = ExternalLabels::new(&[("cluster".to_owned(), "own".to_owned())].into());
    let config = HeadConfig {
        out_of_order_window_ms: 3_600_000,
        future_ms_max: 60_000,
        series_max: 1000,
        exemplars_max: 0,
    };
    let head = Arc::new(Head::new(config));
    let selections = SelectionCache::new(16 << 20);
    let cached: Arc<dyn Queryable> = Arc::new(SelectOnlyStorage(CachedHead {
        head: Arc::clone(&head),
        selections,
        external: external.clone(),
    }));
    let mut stored = BTreeMap::new();
    for round in 0..ROUNDS {
        for (key, value) in invent_round(round, &mut random) {
            append(&head, &key, &value);
            stored.insert(key, value);
        }
        let end_ms = TimestampMs((round + 1) * ROUND_SCRAPES * INTERVAL_MS);
        let pod = (round * 3 + random.between(0, 19)).to_string();
        let deleted = TimeRange::new(end_ms - random.between(INTERVAL_MS, 400_000), end_ms);
        head.delete(&[vec![Matcher::equal("pod", pod.as_str())]], None, deleted).unwrap();
        stored.retain(|(labels, time_ms), _| labels.get("pod") != pod || !deleted.contains(*time_ms));
        let mut lists = MemoryStorage::default();
        for ((labels, time_ms), value) in &stored {
            lists.append(external.attach(labels), *time_ms, value.clone()).unwrap();
        }
        let central = [Arc::clone(&cached), lists.snapshot()];
        for [cached, lists] in [central.clone().map(|data| divided(data, &engine)), central] {
            for query in QUERIES {
                let expected = answer(&engine, &lists, query, end_ms).await;
                assert_eq!(
                    answer(&engine, &cached, query, end_ms).await,
                    expected,
                    "{query} in round {round}"
                );
            }
        }
    }
}

#[tokio::test]
async fn unpacking_an_answer_takes_no_more_of_the_limit_of_a_query() {
    let mut lists = MemoryStorage::default();
    for pod in 0..1000 {
        for minute in 0..40 {
            lists
                .append(label_pod("gauge", pod), TimestampMs(minute * 60_000), SampleValue::Float(1.0))
                .unwrap();
        }
    }
    let data = elsewhere(lists.snapshot(), &Engine::new(EngineConfig::default()));
    // The received rows take 1.2 MB, their table as much, and the answer's points 0.7. Another copy of the labels would take 0.75.
    let engine = Engine::new(EngineConfig { memory_bytes_max: 3_400_000, ..EngineConfig::default() });
    let options = QueryOptions::default();
    let graph =
        engine.range(data, "gauge > 0", TimestampMs(0), TimestampMs(39 * 60_000), 60_000, &options).await;
    assert!(matches!(graph.unwrap().value, QueryValue::Matrix(series) if series.len() == 1000));
}
