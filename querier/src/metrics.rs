//! The querier's metrics: queries, under Prometheus's names, and requests to peers.

use std::fmt;
use std::sync::Arc;

use api::{ApiError, QueryObserver, QueryReport};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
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

service::metrics! {
    /// Handles, resolved once.
    pub(crate) struct QuerierMetrics {
        /// The current number of queries being executed or waiting
        running: Gauge = "prometheus_engine_queries",
        /// The max number of concurrent queries
        running_max: Gauge = "prometheus_engine_queries_concurrent_max",
        /// The total number of samples loaded by all queries
        samples: Counter = "prometheus_engine_query_samples",
        /// Query timings
        durations: Family<SliceLabels, Histogram> = "prometheus_engine_query_duration_seconds"
            => Family::new_with_constructor(|| Histogram::new(DURATION_BUCKETS)),
        queued_seconds: Histogram => durations.get_or_create_owned(&SliceLabels { slice: "queue_time" }),
        evaluated_seconds: Histogram => durations.get_or_create_owned(&SliceLabels { slice: "inner_eval" }),
        /// Queries without a result, including those whose caller disconnected
        failed: Counter = "norn_querier_queries_failed",
        /// Queries that were refused because they are blocked
        blocked: Counter = "norn_querier_queries_blocked",
        /// Queries that were refused so that probes and pushes find a free connection
        without_connection: Counter = "norn_querier_connection_refusals",
        /// Range queries that reused steps from the result cache
        cache_hits: Counter = "norn_query_result_cache_hits",
        /// Queries that got the answer of an equal query
        shared: Counter = "norn_query_shared_answers",
        /// Requests that a leader or a gateway found large, so that their query moved to the lane of large ones
        pub(crate) large_reads: Counter = "norn_querier_large_reads",
        /// Attempts of queries that lacked memory because of other queries
        shortages: Counter = "norn_querier_memory_shortages",
        /// Responses from shard heads, by the role of the replica
        reads: Family<ReadLabels, Counter> = "norn_querier_head_reads",
        leader_reads: Counter => reads.get_or_create_owned(&ReadLabels { by: "leader" }),
        follower_reads: Counter => reads.get_or_create_owned(&ReadLabels { by: "follower" }),
        stale_reads: Counter => reads.get_or_create_owned(&ReadLabels { by: "stale" }),
        /// Retried requests to shards and gateways
        pub(crate) retries: Counter = "norn_querier_retries",
        /// Reads for which followers were asked beside a slow leader
        pub(crate) hedged: Counter = "norn_querier_hedged_reads",
        /// Reads of blocks for which a second gateway was asked beside a slow one
        pub(crate) gateway_hedges: Counter = "norn_querier_gateway_hedges",
        /// Selects with a partial response because a shard or gateway was missing
        pub(crate) partial: Counter = "norn_querier_partial_answers",
        /// Reads whose catalogue version had become too old
        pub(crate) conflicts: Counter = "norn_querier_stale_views",
        /// Bytes of labels and encoded samples received
        pub(crate) select_bytes: Counter = "norn_querier_select_bytes",
        /// Series received, after merging
        pub(crate) select_series: Counter = "norn_querier_select_series",
        /// Failed attempts to save which metrics were read
        pub(crate) usage_send_failures: Counter = "norn_usage_send_failures",
        /// Times that reads of metrics found no room in the usage book
        pub(crate) usage_overflows: Counter = "norn_usage_overflows",
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct EntryLabels {
    entry: String,
}

service::metrics! {
    /// Of the reads of other clusters and of Thanos, by their entry in the configuration.
    pub(crate) struct EntryMetrics {
        /// Reads of another cluster or of Thanos that were repeated after a connection or a proxy failed
        retries: Family<EntryLabels, Counter> = "norn_querier_remote_retries",
        /// Reads of another cluster or of Thanos that were also sent on another connection, because the first was slow or silent
        hedges: Family<EntryLabels, Counter> = "norn_querier_remote_hedges",
        /// Whether another cluster or a source of Thanos can be read in full
        up: Family<EntryLabels, Gauge> = "norn_querier_remote_up",
    }
}

/// The counters of one entry.
#[derive(Clone, Default)]
pub(crate) struct EntryCounters {
    pub(crate) retries: Counter,
    pub(crate) hedges: Counter,
}

impl EntryMetrics {
    pub(crate) fn up(&self, entry: &str) -> Gauge {
        self.up.get_or_create_owned(&EntryLabels { entry: entry.to_owned() })
    }

    pub(crate) fn remove_up(&self, entry: &str) {
        self.up.remove(&EntryLabels { entry: entry.to_owned() });
    }

    pub(crate) fn counters(&self, entry: &str) -> EntryCounters {
        let labels = EntryLabels { entry: entry.to_owned() };
        EntryCounters {
            retries: self.retries.get_or_create_owned(&labels),
            hedges: self.hedges.get_or_create_owned(&labels),
        }
    }
}

impl QuerierMetrics {
    /// Creates the metrics and registers them, together with those of the engine's memory.
    pub(crate) fn new(registry: &mut Registry, concurrency_max: usize, engine: &Arc<Engine>) -> Self {
        let metrics = Self::default();
        metrics.running_max.set(i64::try_from(concurrency_max).unwrap_or(i64::MAX));
        metrics.register(registry);
        registry.register_collector(Box::new(MemoryMetrics(Arc::clone(engine))));
        metrics
    }

    /// Counts a response of a head.
    pub(crate) fn count_read(&self, how: How) {
        match how {
            How::Leader => self.leader_reads.inc(),
            How::Follower => self.follower_reads.inc(),
            How::Stale => self.stale_reads.inc(),
        };
    }
}

/// Reads the memory of queries and of their caches at each scrape.
#[derive(Debug)]
struct MemoryMetrics(Arc<Engine>);

impl Collector for MemoryMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), fmt::Error> {
        let summaries = self.0.summary_stats();
        for (name, help, count) in [
            (
                "norn_query_summary_cache_hits",
                "Selectors of long windows that reused a summary",
                summaries.hits,
            ),
            (
                "norn_query_summaries_too_large",
                "Summaries of long windows that were too large to keep",
                summaries.too_large,
            ),
            // Every kind of sample has a summary now, but the metrics of a release stay.
            ("norn_query_summaries_unsupported", "Always 0 since release 0.5.0", 0),
        ] {
            let counter = ConstCounter::new(count);
            counter.encode(encoder.encode_descriptor(name, help, None, counter.metric_type())?)?;
        }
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
            ("norn_query_summary_cache_bytes", "Size of the summary cache in bytes", summaries.bytes),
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
        self.shared.inc_by(u64::from(report.is_shared));
        self.shortages.inc_by(report.shortages);
        self.samples.inc_by(report.samples_read);
        self.cache_hits.inc_by(u64::from(report.reused_steps > 0));
        self.queued_seconds.observe(report.queued.as_secs_f64());
        self.evaluated_seconds.observe(report.evaluated.as_secs_f64());
        if !report.succeeded {
            self.failed.inc();
        }
    }

    fn refused(&self, _: &ApiError) {
        self.without_connection.inc();
    }
}
