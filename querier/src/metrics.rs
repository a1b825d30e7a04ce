//! The querier's metrics: queries, under Prometheus's names, and requests to peers.

use std::fmt;
use std::sync::Arc;

use api::{QueryObserver, QueryReport};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use promql::Engine;
use proto::store::served::How;

/// Seconds, from cached panels to what the timeout allows.
const DURATION_BUCKETS: [f64; 12] = [0.001, 0.005, 0.01, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0, 15.0, 60.0, 120.0];

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct SliceLabels {
    slice: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReadLabels {
    by: &'static str,
}

/// Handles, resolved once.
#[derive(Clone)]
pub(crate) struct QuerierMetrics {
    running: Gauge,
    failed: Counter,
    blocked: Counter,
    samples: Counter,
    cache_hits: Counter,
    queued_seconds: Histogram,
    evaluated_seconds: Histogram,
    reads: [Counter; 3],
    /// Attempts that were made again elsewhere or later.
    pub(crate) retries: Counter,
    /// Reads for which followers were asked beside a slow leader.
    pub(crate) hedged: Counter,
    /// Answers that lacked something.
    pub(crate) partial: Counter,
    /// Views that became too old while a query ran.
    pub(crate) conflicts: Counter,
    /// Bytes of labels and chunks received.
    pub(crate) select_bytes: Counter,
    /// Series received, merged.
    pub(crate) select_series: Counter,
    pub(crate) usage_send_failures: Counter,
    pub(crate) usage_overflows: Counter,
}

impl QuerierMetrics {
    pub(crate) fn register(registry: &mut Registry, concurrency_max: usize, engine: &Arc<Engine>) -> Self {
        let new_histogram: fn() -> Histogram = || Histogram::new(DURATION_BUCKETS);
        let durations: Family<SliceLabels, Histogram, fn() -> Histogram> =
            Family::new_with_constructor(new_histogram);
        let slice = |slice| durations.get_or_create(&SliceLabels { slice }).clone();
        let reads = Family::<ReadLabels, Counter>::default();
        let read = |by| reads.get_or_create(&ReadLabels { by }).clone();
        let metrics = Self {
            reads: ["leader", "follower", "stale"].map(read),
            running: Gauge::default(),
            failed: Counter::default(),
            blocked: Counter::default(),
            samples: Counter::default(),
            cache_hits: Counter::default(),
            queued_seconds: slice("queue_time"),
            evaluated_seconds: slice("inner_eval"),
            retries: Counter::default(),
            hedged: Counter::default(),
            partial: Counter::default(),
            conflicts: Counter::default(),
            select_bytes: Counter::default(),
            select_series: Counter::default(),
            usage_send_failures: Counter::default(),
            usage_overflows: Counter::default(),
        };
        registry.register_collector(Box::new(MemoryMetrics(Arc::clone(engine))));
        let limit: Gauge = Gauge::default();
        limit.set(i64::try_from(concurrency_max).unwrap_or(i64::MAX));
        registry.register("prometheus_engine_query_duration_seconds", "Query timings", durations);
        registry.register(
            "norn_querier_head_reads",
            "Responses from shard heads, by the role of the replica",
            reads,
        );
        for (name, help, gauge) in [
            (
                "prometheus_engine_queries",
                "The current number of queries being executed or waiting",
                &metrics.running,
            ),
            ("prometheus_engine_queries_concurrent_max", "The max number of concurrent queries", &limit),
        ] {
            registry.register(name, help, gauge.clone());
        }
        metrics.register_counters(registry);
        metrics
    }

    fn register_counters(&self, registry: &mut Registry) {
        for (name, help, counter) in [
            (
                "prometheus_engine_query_samples",
                "The total number of samples loaded by all queries",
                &self.samples,
            ),
            (
                "norn_querier_queries_failed",
                "Queries without a result, including those whose caller disconnected",
                &self.failed,
            ),
            (
                "norn_query_result_cache_hits",
                "Range queries that reused steps from the result cache",
                &self.cache_hits,
            ),
            (
                "norn_querier_queries_blocked",
                "Queries that were refused because they are blocked",
                &self.blocked,
            ),
            ("norn_querier_retries", "Retried requests to shards and gateways", &self.retries),
            (
                "norn_querier_hedged_reads",
                "Reads for which followers were asked beside a slow leader",
                &self.hedged,
            ),
            (
                "norn_querier_partial_answers",
                "Selects with a partial response because a shard or gateway was missing",
                &self.partial,
            ),
            ("norn_querier_stale_views", "Reads whose catalogue version had become too old", &self.conflicts),
            ("norn_querier_select_bytes", "Bytes of labels and encoded samples received", &self.select_bytes),
            ("norn_querier_select_series", "Series received, after merging", &self.select_series),
            (
                "norn_usage_send_failures",
                "Failed attempts to save which metrics were read",
                &self.usage_send_failures,
            ),
            (
                "norn_usage_overflows",
                "Times that reads of metrics found no room in the usage book",
                &self.usage_overflows,
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
    }
}

impl QuerierMetrics {
    /// Counts an answer of a head.
    pub(crate) fn count_read(&self, how: How) {
        let [leader, follower, stale] = &self.reads;
        match how {
            How::Leader => leader,
            How::Follower => follower,
            How::Stale => stale,
        }
        .inc();
    }
}

/// Reads the memory of queries at each scrape.
#[derive(Debug)]
struct MemoryMetrics(Arc<Engine>);

impl Collector for MemoryMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), fmt::Error> {
        for (name, help, bytes) in [
            ("norn_query_memory_bytes", "Memory used by all queries in bytes", self.0.memory().used()),
            (
                "norn_query_memory_max_bytes",
                "Memory limit of all queries in bytes",
                self.0.config().memory_bytes_total_max,
            ),
            (
                "norn_query_result_cache_bytes",
                "Size of the result cache in bytes",
                self.0.result_cache_bytes(),
            ),
        ] {
            let gauge = ConstGauge::new(i64::try_from(bytes).unwrap_or(i64::MAX));
            gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)?;
        }
        Ok(())
    }
}

impl QueryObserver for QuerierMetrics {
    fn started(&self) {
        self.running.inc();
    }

    fn finished(&self, report: &QueryReport) {
        self.running.dec();
        self.blocked.inc_by(u64::from(report.is_blocked));
        self.samples.inc_by(report.samples_read);
        self.cache_hits.inc_by(u64::from(report.reused_steps > 0));
        self.queued_seconds.observe(report.queued.as_secs_f64());
        self.evaluated_seconds.observe(report.evaluated.as_secs_f64());
        if !report.succeeded {
            self.failed.inc();
        }
    }
}
