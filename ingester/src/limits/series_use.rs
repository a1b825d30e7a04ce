//! Tracks the series per value of the limited label: how many, how fast they grow, and what they are. Used for metrics, the
//! page, and senders whose series are refused.
//!
//! Counts come from the heads' own postings, less the series that have ended. The limits go by the same,
//! so what is shown is what is counted. Every replica remembers counts of the last hour; a new leader therefore knows how a team grew.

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

use super::metrics::{LimitMetrics, LimitedValue};
use crate::shard::HostedShards;
use crate::shard::replica::ShardReplica;

/// How often the heads' series are counted.
const ROUND: Duration = Duration::from_secs(10);
/// The pause before they are counted again on demand.
const WAKE_PAUSE: Duration = Duration::from_secs(1);
/// How far back growth is reported.
const HISTORY: Duration = Duration::from_secs(3600);
/// The time between two remembered counts.
const HISTORY_STEP: Duration = Duration::from_secs(300);
/// How many values are counted, those with the most series.
const VALUES_MAX: usize = 1000;
/// How many values get a breakdown of their series, those with the most series.
const MAKEUPS_MAX: usize = 20;
/// Why full heads refused new series.
pub(super) const FULL_HEADS_REASON: &str =
    "an ingester reached its head memory limit: no series can be added";
/// Why full heads refused samples of existing series.
const WIDE_HISTOGRAM_REASON: &str = "an ingester reached its head memory limit: no series can be added, and no histogram can get many more buckets";

/// Follows the heads of this node.
pub(crate) struct SeriesUse {
    shards: Arc<HostedShards>,
    metrics: LimitMetrics,
    known: Mutex<BTreeMap<ShardId, ShardUse>>,
    /// Signals a request for data that is not known yet.
    wake: Notify,
}

/// The series counts of one shard.
#[derive(Default)]
struct ShardUse {
    /// The limited label.
    label: String,
    /// Counts by value, the latest last.
    history: VecDeque<(Instant, HashMap<String, u64>)>,
    /// Breakdowns for the values above half of their limit.
    makeups: HashMap<String, SeriesBreakdown>,
}

impl SeriesUse {
    pub(crate) fn new(shards: Arc<HostedShards>, metrics: LimitMetrics) -> Arc<Self> {
        Arc::new(Self { shards, metrics, known: Mutex::default(), wake: Notify::new() })
    }

    /// Runs until shutdown.
    pub(crate) async fn run(
        self: Arc<Self>,
        shutdown: CancellationToken,
    ) -> Result<(), crate::IngesterError> {
        loop {
            let replicas = self.shards.list();
            self.known.lock().retain(|shard, _| replicas.iter().any(|replica| replica.shard == *shard));
            let mut exported = BTreeMap::new();
            for replica in replicas {
                self.look(&replica, &mut exported).await;
            }
            self.metrics
                .show(exported.into_iter().map(|(value, (series, max))| (value, series, max)).collect());
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = tokio::time::sleep(ROUND) => {}
                () = self.wake.notified() => tokio::time::sleep(WAKE_PAUSE).await,
            }
        }
    }

    /// Counts the series of one head, and adds what a leader shows.
    async fn look(&self, replica: &ShardReplica, exported: &mut BTreeMap<LimitedValue, (u64, u64)>) {
        let limits = replica.limits();
        let head = replica.head();
        let of_shard = Arc::clone(&limits);
        let looked = service::blocking(move || look_at(&head, &of_shard)).await;
        // A panic has been logged; the other shards continue.
        let Ok((total, counts, makeups)) = looked else { return };
        if replica.group.is_leader() {
            let label = &limits.limits.label;
            let of_value = |count: &NameCount| {
                let value = LimitedValue { label: label.clone(), value: count.name.clone() };
                (value, count.series, limits.limits.for_value(&count.name))
            };
            let all =
                (LimitedValue { label: String::new(), value: String::new() }, total, limits.limits.total);
            for (value, series, max) in counts.iter().map(of_value).chain([all]) {
                if is_above_half(series, max, &limits) {
                    let entry = exported.entry(value).or_insert((0, max));
                    entry.0 += series;
                }
            }
        }
        let mut known = self.known.lock();
        let known = known.entry(replica.shard).or_default();
        if known.label != limits.limits.label {
            *known = ShardUse { label: limits.limits.label.clone(), ..ShardUse::default() };
        }
        known.makeups = makeups;
        known.remember(counts, Instant::now());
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
        let mut general = general_reason(&limits, replica.head().counted_series());
        let mut refused = BTreeMap::<&str, u64>::new();
        for index in counted_series(&batch) {
            if outcome.declared_refs.get(index) == Some(&None) {
                let is_by_value = general.is_none() && !label.is_empty();
                let labels = &batch.declared()[index];
                *refused.entry(if is_by_value { labels.get(label) } else { "" }).or_default() += 1;
            }
        }
        // The other samples belong to existing series, of which only full heads refuse any.
        let histograms = outcome.over_limit.saturating_sub(refused.values().sum::<u64>());
        if histograms > 0 {
            *refused.entry("").or_default() += histograms;
            general = Some(WIDE_HISTOGRAM_REASON.to_owned());
        }
        let refusal = |(value, samples): (&str, u64)| {
            let label = if value.is_empty() { String::new() } else { label.clone() };
            let limited = LimitedValue { label, value: value.to_owned() };
            self.metrics.refused(limited.clone(), samples);
            let reason = match &general {
                Some(reason) => reason.clone(),
                None if value.is_empty() => "per-shard series limit reached".to_owned(),
                None => self.reason(shard, &limits, value),
            };
            LimitRefusal { label: limited.label, value: limited.value, reason }
        };
        refused.into_iter().map(refusal).take(LIMIT_REFUSALS_MAX).collect()
    }

    /// Says that a value is at its limit, and what most of its series are.
    fn reason(&self, shard: ShardId, limits: &ShardLimits, value: &str) -> String {
        let label = &limits.limits.label;
        let max = limits.limits.for_value(value);
        let mut text = format!("{label}={} has {max} series, its limit", quote(value));
        let known = self.known.lock();
        match known.get(&shard).and_then(|known| known.makeups.get(value)) {
            Some(makeup) => describe(makeup, label, &mut text),
            None => self.wake.notify_one(),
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
        let value = |(index, count): (usize, NameCount)| {
            let makeup = if index < MAKEUPS_MAX {
                head.makeup(&label, &count.name)
            } else {
                SeriesBreakdown::default()
            };
            let part = limits.part(limits.limits.for_value(&count.name));
            let (before, since) = self
                .known
                .lock()
                .get(&shard)
                .and_then(|known| known.before(&count.name, now))
                .unwrap_or_default();
            ValueUse {
                series: count.series,
                refuses: limits.is_full || is_total_reached || (part > 0 && count.series >= part),
                grown: if since.is_zero() { 0 } else { count.series as i64 - before as i64 },
                grown_seconds: since.as_secs(),
                metrics: to_wire(makeup.metrics),
                labels: to_wire(makeup.labels),
                value: count.name,
            }
        };
        LimitUseResponse {
            series,
            is_total_reached,
            values: counts.into_iter().enumerate().map(|(index, count)| value((index, count))).collect(),
            label: label.clone(),
            served: Vec::new(),
        }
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
    fn before(&self, value: &str, now: Instant) -> Option<(u64, Duration)> {
        let (at, counts) = self.history.front()?;
        Some((counts.get(value).copied().unwrap_or(0), now.duration_since(*at)))
    }
}

/// Returns how many series a head has, how many by value, and what the series of those near their limits are.
fn look_at(head: &Head, limits: &ShardLimits) -> (u64, Vec<NameCount>, HashMap<String, SeriesBreakdown>) {
    let label = &limits.limits.label;
    let counts = if label.is_empty() { Vec::new() } else { head.value_counts(label, VALUES_MAX) };
    let near = counts
        .iter()
        .filter(|count| is_above_half(count.series, limits.limits.for_value(&count.name), limits));
    let makeups =
        near.take(MAKEUPS_MAX).map(|count| (count.name.clone(), head.makeup(label, &count.name))).collect();
    (head.counted_series(), counts, makeups)
}

fn is_above_half(series: u64, max: u64, limits: &ShardLimits) -> bool {
    max > 0 && series > limits.part(max) / 2
}

/// Returns whether a head with this many series has its share of the limit on all series.
fn is_at_total(limits: &ShardLimits, series: u64) -> bool {
    let total = limits.limits.total;
    total > 0 && series >= limits.part(total)
}

/// Returns why a shard accepts no new series at all, if that is the case.
fn general_reason(limits: &ShardLimits, series: u64) -> Option<String> {
    let total = limits.limits.total;
    if limits.is_full {
        return Some(FULL_HEADS_REASON.to_owned());
    }
    is_at_total(limits, series).then(|| format!("the cluster has {total} series, its limit"))
}

/// Adds what most of the series are, and by which label they differ.
fn describe(makeup: &SeriesBreakdown, limited: &str, text: &mut String) {
    let Some(worst) = makeup.metrics.first() else { return };
    let percent = 100 * worst.series / makeup.series.max(1);
    write!(text, "; most: {} {percent} %", worst.name).expect("a string takes everything");
    if let Some(label) = makeup.labels.iter().find(|label| label.name != limited) {
        write!(text, ", by {}", label.name).expect("a string takes everything");
    }
}

fn to_wire(counts: Vec<NameCount>) -> Vec<store::NameCount> {
    counts.into_iter().map(|count| store::NameCount { name: count.name, series: count.series }).collect()
}

/// Returns the indexes of declared series, each as often as an outcome counts its refusal: once for each sample, or once in a reservation.
pub(super) fn counted_series(batch: &AppendBatch) -> Vec<usize> {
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
        let makeup = SeriesBreakdown {
            series: 200,
            metrics: vec![count("requests", 143), count("up", 57)],
            labels: vec![count("path", 143), count("pod", 3)],
        };
        let mut text = "full".to_owned();
        describe(&makeup, "namespace", &mut text);
        assert_eq!(text, "full; most: requests 71 %, by path");
        let mut text = "full".to_owned();
        describe(&SeriesBreakdown::default(), "namespace", &mut text);
        assert_eq!(text, "full");
    }

    #[test]
    fn growth_is_told_over_an_hour() {
        let mut known = ShardUse::default();
        let start = Instant::now();
        assert_eq!(known.before("a", start), None);
        for minute in 0..200 {
            known.remember(vec![count("a", minute)], start + Duration::from_secs(60 * minute));
        }
        let now = start + Duration::from_secs(60 * 200);
        let (before, since) = known.before("a", now).expect("it is known");
        assert!(since >= HISTORY && since < HISTORY + 2 * HISTORY_STEP, "{since:?}");
        assert_eq!(before, 200 - since.as_secs() / 60);
        assert_eq!(known.before("b", now), Some((0, since)), "it is new");
    }
}
