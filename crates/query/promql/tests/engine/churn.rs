//! Over a long range with series that come and go, a query's memory follows its samples, and not all series times all steps.

use std::sync::Arc;

use model::{LabelSet, SampleValue, TimestampMs};
use promql::notation::MemoryStorage;
use promql::{Engine, EngineConfig, QueryOptions, QueryValue};
use storage::Queryable;

use crate::divided::{DividedData, PeerBehaviour};

const MINUTE_MS: i64 = 60_000;
/// Two pods run at any time, each for 20 minutes, for a week.
const PODS: i64 = 1000;
const END_MS: i64 = PODS * 10 * MINUTE_MS;

fn pods() -> Arc<dyn Queryable> {
    let mut storage = MemoryStorage::default();
    for pod in 0..PODS {
        let name = format!("pod-{pod}");
        for (metric, label, value) in
            [("cpu_total", "le", "1"), ("cpu_total", "le", "+Inf"), ("pod_info", "node", "a")]
        {
            let labels = LabelSet::from_pairs([("__name__", metric), ("pod", &name), (label, value)]);
            for minute in 0..20 {
                let value = SampleValue::Float(if metric == "pod_info" { 1.0 } else { (minute * 60) as f64 });
                let time_ms = TimestampMs((pod * 10 + minute) * MINUTE_MS);
                storage.append(labels.clone(), time_ms, value).expect("a new time");
            }
        }
    }
    storage.snapshot()
}

#[tokio::test]
async fn a_week_of_short_lives_fits_where_a_value_for_every_step_would_not() {
    // One table of all series and steps has 160 MB, and 20 million cells.
    let config = EngineConfig { memory_bytes_max: 16 << 20, samples_max: 500_000, ..EngineConfig::default() };
    let engine = Engine::new(config);
    let data = pods();
    // The inner steps before a boundary, across it and after it are evaluated apart, and travel as frames.
    let partitions = vec![(PeerBehaviour::Responds, vec![(END_MS / 2, PeerBehaviour::Responds)]); 2];
    let divided: Arc<dyn Queryable> =
        Arc::new(DividedData { data: Arc::clone(&data), engine: engine.clone(), partitions });
    for (inner, expected) in [
        ("rate(cpu_total[5m])", 1.0),
        ("sum by (pod) (rate(cpu_total[5m]))", 2.0),
        ("sum by (pod) (rate(cpu_total[5m]) * on (pod) group_left (node) pod_info)", 2.0),
        ("rate(cpu_total[5m]) and on (pod) pod_info or pod_info * 3", 3.0),
        ("topk(1, quantile by (pod) (0.5, rate(cpu_total[5m])))", 1.0),
        ("histogram_quantile(0.5, rate(cpu_total[5m]))", 0.5),
        ("count_values by (pod) ('value', cpu_total)", 2.0),
    ] {
        let query = format!("max(max_over_time(({inner})[7d:1m]))");
        for data in [&data, &divided] {
            let result =
                engine.instant(Arc::clone(data), &query, TimestampMs(END_MS), &QueryOptions::default()).await;
            let QueryValue::Vector(samples) = result.expect(&query).value else {
                panic!("{query} yields a vector")
            };
            assert!((samples[0].value - expected).abs() < 1e-9, "{query}: {}", samples[0].value);
        }
    }
}
