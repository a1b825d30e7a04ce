//! Tracks the series of each value of the limited label, such as each namespace: how many there are, how fast they grow, and of which
//! metrics. This feeds Norn's metrics, the web page, and the reasons given to senders whose series are refused.
//!
//! Series are counted as the limits count them: from a head's postings, less those that are exempt. Followers count too, so that
//! a new leader knows the growth of the last hour.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use batch::{AppendBatch, BatchOutcome, SeriesSlot};
use cluster::ShardLimits;
use head::{Head, SeriesBreakdown};
use model::ShardId;
use model::cardinality::NameCount;
use model::labels::quote;
use parking_lot::Mutex;
use proto::ingest::LimitRefusal;
use proto::store::{self, LimitUseResponse, ValueUse};
use storage::LIMIT_REFUSALS_MAX;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::metrics::{LimitMetrics, LimitedValue, SeriesAndLimit};
use crate::shard::HostedShards;

/// How often the heads' series are counted.
const COUNT_INTERVAL: Duration = Duration::from_secs(10);
/// The pause before they are counted again on demand.
const RECOUNT_PAUSE: Duration = Duration::from_secs(1);
/// How far back growth is reported.
const HISTORY: Duration = Duration::from_secs(3600);
/// The time between two remembered counts.
const HISTORY_STEP: Duration = Duration::from_secs(300);
/// How many values are counted, those with the most series.
const VALUES_MAX: usize = 1000;
/// How many values get a breakdown of their series, those with the most series.
const BREAKDOWNS_MAX: usize = 20;
/// Why full heads refused new series.
pub(super) const FULL_HEADS_REASON: &str =
    "an ingester reached its head memory limit: no series can be added";
/// Why full heads refused samples of existing series.
const WIDE_HISTOGRAM_REASON: &str = "an ingester reached its head memory limit: no series can be added, and no histogram can get many more buckets";

/// Follows the heads of this node.
pub(crate) struct SeriesUse {
    shards: Arc<HostedShards>,
    metrics: LimitMetrics,
    by_shard: Mutex<BTreeMap<ShardId, ShardUse>>,
    /// Asks for a count before the interval is over.
    recount: Notify,
}

/// The series counts of one shard.
#[derive(Default)]
struct ShardUse {
    /// The limited label.
    label: String,
    /// Counts by value, the latest last.
    history: VecDeque<(Instant, HashMap<String, u64>)>,
    /// Breakdowns for the values above half of their limit.
    breakdowns: HashMap<String, SeriesBreakdown>,
}

/// The series of one head at one moment.
struct HeadCounts {
    total: u64,
    by_value: Vec<NameCount>,
    /// Only for values above half of their limit.
    breakdowns: HashMap<String, SeriesBreakdown>,
}

impl SeriesUse {
    pub(crate) fn new(shards: Arc<HostedShards>, metrics: LimitMetrics) -> Arc<Self> {
        Arc::new(Self { shards, metrics, by_shard: Mutex::default(), recount: Notify::new() })
    }

    /// Runs until shutdown.
    pub(crate) async fn run(
        self: Arc<Self>,
        shutdown: CancellationToken,
    ) -> Result<(), crate::IngesterError> {
        loop {
            self.count_all_heads().await;
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = tokio::time::sleep(COUNT_INTERVAL) => {}
                () = self.recount.notified() => tokio::time::sleep(RECOUNT_PAUSE).await,
            }
        }
    }

    async fn count_all_heads(&self) {
        let replicas = self.shards.list();
        self.by_shard.lock().retain(|shard, _| replicas.iter().any(|replica| replica.shard == *shard));
        let mut exported = BTreeMap::new();
        for replica in replicas {
            let limits = replica.limits();
            let head = replica.head();
            let thread_limits = Arc::clone(&limits);
            let counts = service::blocking(move || HeadCounts::from_head(&head, &thread_limits)).await;
            // A panic has been logged; the other shards continue.
            let Ok(counts) = counts else { continue };
            // Only leaders export, so that a sum over all ingesters has each series once.
            if replica.group.is_leader() {
                counts.add_to_exported(&limits, &mut exported);
            }
            self.store_counts(replica.shard, &limits.limits.label, counts);
        }
        self.metrics.export_only(exported);
    }

    fn store_counts(&self, shard: ShardId, label: &str, counts: HeadCounts) {
        let mut by_shard = self.by_shard.lock();
        let usage = by_shard.entry(shard).or_default();
        // The history of another label's values says nothing about these.
        if usage.label != label {
            *usage = ShardUse { label: label.to_owned(), ..ShardUse::default() };
        }
        usage.breakdowns = counts.breakdowns;
        usage.remember(counts.by_value, Instant::now());
    }

    /// Says why series of a batch were refused, and counts their samples.
    pub(crate) fn refusals(&self, shard: ShardId, batch: &[u8], outcome: &BatchOutcome) -> Vec<LimitRefusal> {
        // The batch was decoded before it was proposed, and again when it was applied.
        let Ok(batch) = AppendBatch::decode(batch) else {
            return Vec::new();
        };
        let Some(replica) = self.shards.get(shard) else {
            return Vec::new();
        };
        let limits = replica.limits();
        let label = &limits.limits.label;
        let mut shard_reason = explain_closed_shard(&limits, replica.head().counted_series());
        let is_by_value = shard_reason.is_none() && !label.is_empty();
        let inactive = replica.head().list_refused_activations(&batch, outcome);
        // The empty value stands for all samples that no single value's limit has refused.
        let mut refused = BTreeMap::<&str, u64>::new();
        let only_late = replica.head().find_only_late(&batch);
        for index in declared_index_per_sample(&batch) {
            // The head gives a refused series no reference.
            if outcome.declared_refs.get(index) == Some(&None) && !only_late[index] {
                let value = if is_by_value { batch.declared()[index].get(label) } else { "" };
                *refused.entry(value).or_default() += 1;
            }
        }
        for labels in &inactive {
            *refused.entry(if is_by_value { labels.get(label) } else { "" }).or_default() += 1;
        }
        // The other samples belong to active series, of which only full heads refuse any.
        let histograms = outcome.over_limit.saturating_sub(refused.values().sum::<u64>());
        if histograms > 0 {
            *refused.entry("").or_default() += histograms;
            shard_reason = Some(WIDE_HISTOGRAM_REASON.to_owned());
        }
        let mut refusals = Vec::new();
        for (value, samples) in refused.into_iter().take(LIMIT_REFUSALS_MAX) {
            let label = if value.is_empty() { String::new() } else { label.clone() };
            let limited = LimitedValue { label, value: value.to_owned() };
            self.metrics.count_refused(&limited, samples);
            let reason = match &shard_reason {
                Some(reason) => reason.clone(),
                None if value.is_empty() => "per-shard series limit reached".to_owned(),
                None => self.explain_value_limit(shard, &limits, value),
            };
            refusals.push(LimitRefusal { label: limited.label, value: limited.value, reason });
        }
        refusals
    }

    /// Says that a value is at its limit, and what most of its series are.
    fn explain_value_limit(&self, shard: ShardId, limits: &ShardLimits, value: &str) -> String {
        let label = &limits.limits.label;
        let max = limits.limits.for_value(value);
        let mut text = format!("{label}={} has {max} series, its limit", quote(value));
        match self.by_shard.lock().get(&shard).and_then(|usage| usage.breakdowns.get(value)) {
            Some(breakdown) => append_breakdown(breakdown, label, &mut text),
            // A breakdown takes too long for the write path. The sender's next refusals will have it.
            None => self.recount.notify_one(),
        }
        text
    }

    /// Reports the series in one head. CPU-bound.
    pub(crate) fn respond(&self, shard: ShardId, head: &Head, values_max: usize) -> LimitUseResponse {
        let limits = self.shards.get(shard).map(|replica| replica.limits()).unwrap_or_default();
        let label = limits.limits.label.clone();
        let counts = if label.is_empty() { Vec::new() } else { head.value_counts(&label, values_max) };
        let series = head.counted_series();
        let is_total_reached = is_at_total(&limits, series);
        let now = Instant::now();
        let mut values = Vec::with_capacity(counts.len());
        for (rank, count) in counts.into_iter().enumerate() {
            let breakdown = if rank < BREAKDOWNS_MAX {
                head.makeup(&label, &count.name)
            } else {
                SeriesBreakdown::default()
            };
            let shard_max = limits.part(limits.limits.for_value(&count.name));
            let is_at_own_limit = shard_max > 0 && count.series >= shard_max;
            let oldest =
                self.by_shard.lock().get(&shard).and_then(|usage| usage.oldest_count(&count.name, now));
            let (earlier_series, age) = oldest.unwrap_or_default();
            values.push(ValueUse {
                series: count.series,
                refuses: limits.is_full || is_total_reached || is_at_own_limit,
                grown: if age.is_zero() { 0 } else { count.series as i64 - earlier_series as i64 },
                grown_seconds: age.as_secs(),
                metrics: to_wire(breakdown.metrics),
                labels: to_wire(breakdown.labels),
                value: count.name,
            });
        }
        LimitUseResponse { series, is_total_reached, values, label, served: Vec::new() }
    }
}

impl ShardUse {
    fn remember(&mut self, counts: Vec<NameCount>, now: Instant) {
        if self.history.back().is_some_and(|(at, _)| now.duration_since(*at) < HISTORY_STEP) {
            return;
        }
        // The newest count that is older than the history stays until the next one is that old too.
        while self.history.get(1).is_some_and(|(at, _)| now.duration_since(*at) >= HISTORY) {
            self.history.pop_front();
        }
        let counts = counts.into_iter().map(|count| (count.name, count.series)).collect();
        self.history.push_back((now, counts));
    }

    /// Returns how many series a value had, and how long ago; `None` when nothing is known of that time.
    fn oldest_count(&self, value: &str, now: Instant) -> Option<(u64, Duration)> {
        let (at, counts) = self.history.front()?;
        Some((counts.get(value).copied().unwrap_or(0), now.duration_since(*at)))
    }
}

impl HeadCounts {
    /// Counts the series of a head. CPU-bound.
    fn from_head(head: &Head, limits: &ShardLimits) -> Self {
        let label = &limits.limits.label;
        let by_value = if label.is_empty() { Vec::new() } else { head.value_counts(label, VALUES_MAX) };
        let breakdowns = by_value
            .iter()
            .filter(|count| is_above_half(count.series, limits.limits.for_value(&count.name), limits))
            .take(BREAKDOWNS_MAX)
            .map(|count| (count.name.clone(), head.makeup(label, &count.name)))
            .collect();
        Self { total: head.counted_series(), by_value, breakdowns }
    }

    /// Adds the counts that are above half of their limit to those of other shards.
    fn add_to_exported(&self, limits: &ShardLimits, exported: &mut BTreeMap<LimitedValue, SeriesAndLimit>) {
        let values = self.by_value.iter().map(|count| {
            let value = LimitedValue { label: limits.limits.label.clone(), value: count.name.clone() };
            (value, count.series, limits.limits.for_value(&count.name))
        });
        let total = (LimitedValue::default(), self.total, limits.limits.total);
        for (value, series, series_max) in values.chain([total]) {
            if is_above_half(series, series_max, limits) {
                exported.entry(value).or_insert(SeriesAndLimit { series: 0, series_max }).series += series;
            }
        }
    }
}

/// Returns whether a head has more than half of its share of the cluster's limit `max`, where 0 is no limit.
fn is_above_half(series: u64, max: u64, limits: &ShardLimits) -> bool {
    max > 0 && series > limits.part(max) / 2
}

/// Returns whether a head with this many series has its share of the limit on all series.
fn is_at_total(limits: &ShardLimits, series: u64) -> bool {
    let total = limits.limits.total;
    total > 0 && series >= limits.part(total)
}

/// Returns why a shard accepts no new series at all, if that is the case.
fn explain_closed_shard(limits: &ShardLimits, series: u64) -> Option<String> {
    let total = limits.limits.total;
    if limits.is_full {
        return Some(FULL_HEADS_REASON.to_owned());
    }
    is_at_total(limits, series).then(|| format!("the cluster has {total} series, its limit"))
}

/// Adds what most of the series are, and by which label they differ.
fn append_breakdown(breakdown: &SeriesBreakdown, limited: &str, text: &mut String) {
    let Some(largest) = breakdown.metrics.first() else { return };
    let percent = 100 * largest.series / breakdown.series.max(1);
    write!(text, "; most: {} {percent} %", largest.name).expect("writing to a string cannot fail");
    if let Some(label) = breakdown.labels.iter().find(|label| label.name != limited) {
        write!(text, ", by {}", label.name).expect("writing to a string cannot fail");
    }
}

fn to_wire(counts: Vec<NameCount>) -> Vec<store::NameCount> {
    counts.into_iter().map(|count| store::NameCount { name: count.name, series: count.series }).collect()
}

/// Returns, for each sample of a series that the batch declares, the index of that series. Refusals are counted in samples, so a
/// reservation, which has none, counts as one for each series.
pub(super) fn declared_index_per_sample(batch: &AppendBatch) -> Vec<usize> {
    if batch.is_reservation() {
        return (0..batch.declared().len()).collect();
    }
    let mut indexes = Vec::new();
    for sample in batch.samples() {
        if let SeriesSlot::Declared(index) = sample.series {
            indexes.push(index as usize);
        }
    }
    indexes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(name: &str, series: u64) -> NameCount {
        NameCount { name: name.to_owned(), series }
    }

    #[test]
    fn a_refusal_names_metric_and_label() {
        let breakdown = SeriesBreakdown {
            series: 200,
            metrics: vec![count("requests", 143), count("up", 57)],
            labels: vec![count("path", 143), count("pod", 3)],
        };
        let mut text = "full".to_owned();
        append_breakdown(&breakdown, "namespace", &mut text);
        assert_eq!(text, "full; most: requests 71 %, by path");
        let mut text = "full".to_owned();
        append_breakdown(&SeriesBreakdown::default(), "namespace", &mut text);
        assert_eq!(text, "full");
    }

    #[test]
    fn growth_is_told_over_an_hour() {
        let mut usage = ShardUse::default();
        let start = Instant::now();
        assert_eq!(usage.oldest_count("a", start), None);
        for minute in 0..200 {
            usage.remember(vec![count("a", minute)], start + Duration::from_secs(60 * minute));
        }
        let now = start + Duration::from_secs(60 * 200);
        let (before, since) = usage.oldest_count("a", now).expect("it is known");
        assert!(since >= HISTORY && since < HISTORY + 2 * HISTORY_STEP, "{since:?}");
        assert_eq!(before, 200 - since.as_secs() / 60);
        assert_eq!(usage.oldest_count("b", now), Some((0, since)), "it is new");
    }
}
