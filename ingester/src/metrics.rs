//! The ingester's metrics. They have Prometheus's names where dashboards expect them.

use std::sync::Arc;
use std::time::Duration;

use cluster::ControlState;
use control::ControlFeed;
use head::ExemplarStats;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use service::{AlarmInputs, MetricsRegistry};
use tokio_util::sync::CancellationToken;

use crate::health::unreadable::StoppedReplica;
use crate::limits::metrics::LimitMetrics;
use crate::shard::HostedShards;

/// How often the gauges are brought up to date.
const REFRESH: Duration = Duration::from_secs(2);

/// The shard a value belongs to; bounded by the shards on this node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct ShardLabel {
    shard: u32,
}

/// The outcome of a sample.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct ResultLabel {
    result: &'static str,
}

service::metrics! {
    /// Counters of block cutting.
    pub(crate) struct CutterMetrics in "norn_ingester" {
        /// Blocks this node built, uploaded and published
        pub(crate) published: Counter = "blocks_published",
        /// Failed steps of cutting a block; each is retried
        pub(crate) failures: Counter = "block_cut_failures",
        /// Windows that this node cut before their end to free memory or disk space
        pub(crate) early_cuts: Counter = "early_cuts",
        /// Times that this node had deleted series removed from a head to free memory
        pub(crate) deleted_removals: Counter = "deleted_series_removals",
    }
}

service::metrics! {
    /// All metrics of an ingester.
    pub(crate) struct IngesterMetrics in "norn_ingester" {
        /// Samples appended to shards that this node leads, by result
        samples: Family<ResultLabel, Counter> = "samples",
        /// Batches that shards led here have applied
        batches: Counter = "batches",
        /// Staleness markers that shards led here did not store, because their series continue
        skipped_markers: Counter = "markers_skipped",
        /// Deltas that shards led here took for retries, because they equal counted ones in all that their senders gave
        repeated_deltas: Counter = "deltas_repeated",
        /// Log entries that replicas here skipped because norn.storage.skip_entries names them
        pub(crate) skipped_entries: Counter = "entries_skipped",
        /// Batches temporarily refused because their shard's late head was full
        pub(crate) late_deferred: Counter = "late_batches_deferred",
        /// Samples in a shard's late heads
        shard_late_samples: Family<ShardLabel, Gauge> = "shard_late_samples",
        /// Memory and files of a shard's late heads
        shard_late_bytes: Family<ShardLabel, Gauge> = "shard_late_bytes",
        /// Series in a shard's head
        shard_series: Family<ShardLabel, Gauge> = "shard_series",
        /// Samples in a shard's head
        shard_samples: Family<ShardLabel, Gauge> = "shard_samples",
        /// Approximate memory of a shard's head
        shard_bytes: Family<ShardLabel, Gauge> = "shard_bytes",
        /// Sealed chunks of a shard's head in local files
        shard_file_bytes: Family<ShardLabel, Gauge> = "shard_chunk_file_bytes",
        /// Failed writes of a head's chunk files; their chunks stay in memory
        shard_file_failures: Family<ShardLabel, Gauge> = "shard_chunk_file_failures",
        /// Whether this replica is the leader
        is_leader: Family<ShardLabel, Gauge> = "shard_is_leader",
        /// Last applied log index
        applied: Family<ShardLabel, Gauge> = "shard_applied_index",
        /// Raft term
        term: Family<ShardLabel, Gauge> = "shard_term",
        /// Local replicas stopped by data of a newer release, by a panic in apply, or by a stale disk in their group
        pub(crate) unreadable_replicas: Gauge = "unreadable_replicas",
        /// 1 for each of those replicas, with the reason, which names the log entry
        pub(crate) stopped_replicas: Family<StoppedReplica, Gauge> = "stopped_replica_info",
        heads: HeadMetrics = group,
        exemplars: ExemplarMetrics = group,
        pub(crate) cutter: CutterMetrics = group,
        pub(crate) cluster: ClusterMetrics = group,
        pub(crate) limits: LimitMetrics = group,
        alarm_inputs: AlarmInputs,
    }
}

service::metrics! {
    /// Metrics of the whole cluster, from the control state; the same on each ingester.
    pub(crate) struct ClusterMetrics in "norn_cluster" {
        /// What members of the cluster may write: norn admin level explains it
        level: Gauge = "level",
        /// Raft groups with two replicas in one availability zone
        groups_sharing_zone: Gauge = "groups_sharing_zone",
        /// Whether a Raft group has too few live replicas to survive the loss of an ingester; 0 for norn standalone
        redundancy_missing: Gauge = "redundancy_missing",
        /// 1 on the control leader while no ingester can take a replica that is needed
        pub(crate) placement_waiting: Gauge = "placement_waiting",
        /// Size of the control state as JSON; each member but scrapers holds it
        pub(crate) state_bytes: Gauge = "state_bytes",
    }
}

impl ClusterMetrics {
    pub(crate) fn set(&self, state: &ControlState) {
        self.level.set(i64::from(state.level.0));
        self.groups_sharing_zone.set(state.groups_sharing_zone() as i64);
        self.redundancy_missing.set(i64::from(state.missing_redundancy().is_some()));
    }

    /// Measures the control state after it has changed, until shutdown.
    pub(crate) async fn measure_state(
        self,
        feed: Arc<ControlFeed>,
        shutdown: CancellationToken,
    ) -> Result<(), crate::IngesterError> {
        /// Measuring costs as much as encoding.
        const PAUSE: Duration = Duration::from_secs(60);
        let mut states = feed.subscribe();
        let mut measured = 0;
        let measure = async {
            while states.wait_for(|state| state.version > measured && state.settings.is_some()).await.is_ok()
            {
                let state = feed.state();
                measured = state.version;
                if let Ok(bytes) = service::blocking(move || state.encoded_bytes()).await {
                    self.state_bytes.set(bytes.cast_signed());
                }
                tokio::time::sleep(PAUSE).await;
            }
        };
        shutdown.run_until_cancelled(measure).await;
        Ok(())
    }
}

service::metrics! {
    /// Metrics of series, and of appended and refused samples, with Prometheus's names, without its label `type`.
    struct HeadMetrics in "prometheus_tsdb" {
        /// Series in the heads of this node
        series: Gauge = "head_series",
        /// Samples appended by shards led here
        appended: Counter = "head_samples_appended",
        /// Samples refused because they were out of order and no out-of-order window is set
        out_of_order: Counter = "out_of_order_samples",
        /// Samples refused because they were too old
        too_old: Counter = "too_old_samples",
        /// Samples refused because they were too far in the future
        out_of_bound: Counter = "out_of_bound_samples",
    }
}

service::metrics! {
    /// Metrics of the exemplars in this node's heads, with Prometheus's names.
    struct ExemplarMetrics in "prometheus_tsdb_exemplar" {
        /// Exemplars appended to heads
        appended: Counter = "exemplars_appended",
        /// Exemplars refused because their series has a later one
        out_of_order: Counter = "out_of_order_exemplars",
        /// Exemplars held in heads
        held: Gauge = "exemplars_in_storage",
        /// Series with exemplars
        series: Gauge = "series_with_exemplars_in_storage",
        /// How many exemplars are held at most
        max: Gauge = "max_exemplars",
    }
}

impl ExemplarMetrics {
    /// Updates the metrics from the heads' counts; a head that a snapshot replaced restarts from zero.
    fn set(&self, stats: &[ExemplarStats]) {
        let sum = |of: fn(&ExemplarStats) -> u64| stats.iter().map(of).sum::<u64>();
        for (counter, counted) in
            [(&self.appended, sum(|s| s.appended)), (&self.out_of_order, sum(|s| s.out_of_order))]
        {
            counter.inc_by(counted.saturating_sub(counter.get()));
        }
        self.held.set(sum(|s| s.held) as i64);
        self.series.set(sum(|s| s.series) as i64);
        self.max.set(sum(|s| s.max) as i64);
    }
}

impl IngesterMetrics {
    /// Creates the metrics, registers them, and connects them to the process's alarms.
    pub(crate) fn new(registry: &MetricsRegistry) -> Self {
        let metrics = Self { alarm_inputs: registry.alarm_inputs(), ..Self::default() };
        registry.register(|registry| metrics.register(registry));
        metrics
    }

    /// Counts an applied batch, and the samples that it stored.
    pub(crate) fn count_stored(&self, outcome: &batch::BatchOutcome) {
        self.batches.inc();
        self.skipped_markers.inc_by(outcome.skipped_markers);
        self.repeated_deltas.inc_by(outcome.repeated_deltas);
        self.heads.appended.inc_by(outcome.accepted);
        self.count_result("accepted", outcome.accepted);
        self.count_result("duplicate", outcome.duplicate);
    }

    /// Counts the samples of a batch that were refused.
    pub(crate) fn count_refused(&self, outcome: &batch::BatchOutcome) {
        let lost_counts = [
            ("conflicting", outcome.conflicting),
            ("out_of_order", outcome.out_of_order),
            ("too_old", outcome.too_old),
            ("too_new", outcome.too_new),
            ("over_limit", outcome.over_limit),
        ];
        self.heads.out_of_order.inc_by(outcome.out_of_order);
        self.heads.too_old.inc_by(outcome.too_old);
        self.heads.out_of_bound.inc_by(outcome.too_new);
        for (result, count) in lost_counts {
            self.alarm_inputs.count_loss("norn_ingester_samples_total", &[("result", result)], count);
            self.count_result(result, count);
        }
    }

    fn count_result(&self, result: &'static str, count: u64) {
        if count > 0 {
            self.samples.get_or_create(&ResultLabel { result }).inc_by(count);
        }
    }

    /// Removes the gauges of a replica that has moved away: alerts would take it for one that lags, or that leads.
    fn forget(&self, shard: model::ShardId) {
        for gauges in [
            &self.shard_series,
            &self.shard_samples,
            &self.shard_bytes,
            &self.shard_file_bytes,
            &self.shard_file_failures,
            &self.shard_late_samples,
            &self.shard_late_bytes,
            &self.is_leader,
            &self.applied,
            &self.term,
        ] {
            gauges.remove(&ShardLabel { shard: shard.0 });
        }
    }

    /// Keeps the gauges up to date until shutdown.
    pub(crate) async fn refresh(
        self,
        shards: Arc<HostedShards>,
        shutdown: CancellationToken,
    ) -> Result<(), crate::IngesterError> {
        let mut exported = Vec::new();
        loop {
            let replicas = shards.list();
            let before =
                std::mem::replace(&mut exported, replicas.iter().map(|replica| replica.shard).collect());
            before.into_iter().filter(|shard| !exported.contains(shard)).for_each(|gone| self.forget(gone));
            let mut series = 0;
            let mut exemplars = Vec::new();
            for replica in replicas {
                let label = ShardLabel { shard: replica.shard.0 };
                let head = replica.head().stats();
                let raft = replica.group.status();
                series += head.series;
                exemplars.push(replica.head().exemplar_stats());
                self.shard_series.get_or_create(&label).set(head.series as i64);
                self.shard_samples.get_or_create(&label).set(head.samples as i64);
                self.shard_bytes.get_or_create(&label).set(head.bytes as i64);
                self.shard_file_bytes.get_or_create(&label).set(head.spooled_bytes as i64);
                self.shard_file_failures.get_or_create(&label).set(head.spool_failures as i64);
                let late = replica.late();
                let late_samples: u64 = late.heads().map(|head| head.stats().samples).sum();
                self.shard_late_samples.get_or_create(&label).set(late_samples as i64);
                self.shard_late_bytes.get_or_create(&label).set(late.size_bytes() as i64);
                self.is_leader.get_or_create(&label).set(i64::from(replica.group.is_leader()));
                self.applied.get_or_create(&label).set(raft.applied_index.unwrap_or_default() as i64);
                self.term.get_or_create(&label).set(raft.term as i64);
            }
            self.heads.series.set(series as i64);
            self.exemplars.set(&exemplars);
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = tokio::time::sleep(REFRESH) => {}
            }
        }
    }
}
