//! Metrics of series limits. Values of the limited label become metric labels, so only those above half of their limit are
//! exported.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

/// How many values have counters of refused samples; the samples of further ones are not counted by value.
const REFUSED_VALUES_MAX: usize = 1000;

/// A value of the limited label; both are empty for all series together.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, EncodeLabelSet)]
pub(crate) struct LimitedValue {
    pub(crate) label: String,
    pub(crate) value: String,
}

/// How many series a value has in the shards that this node leads, and how many it may have in the cluster.
pub(super) struct SeriesAndLimit {
    pub(super) series: u64,
    pub(super) series_max: u64,
}

service::metrics! {
    /// The gauges and counters.
    pub(crate) struct LimitMetrics in "norn_limit" {
        /// Series per value of the limited label in shards that this node leads, if above half of the limit
        series: Family<LimitedValue, Gauge> = "series",
        /// Cluster-wide series limit of the label value
        series_max: Family<LimitedValue, Gauge> = "series_max",
        /// Samples of new series refused by a limit, by the value of the limited label, or by metric
        refused: Family<LimitedValue, Counter> = "refused_samples",
        /// Batches that were not taken because the heads were far above their memory limit; their senders retry
        pub(crate) deferred: Counter = "deferred_batches",
        /// Memory used by the heads of this node, and needed to build their largest block beyond the reserve for that
        heads_bytes: Gauge = "heads_bytes",
        /// Memory limit of the heads of this node; above it, new series are refused
        heads_bytes_max: Gauge = "heads_bytes_max",
        exported: Arc<Mutex<BTreeSet<LimitedValue>>>,
        counted: Arc<Mutex<BTreeSet<LimitedValue>>>,
    }
}

impl LimitMetrics {
    /// Exports the gauges of these values, and removes those of all others.
    pub(super) fn export_only(&self, values: BTreeMap<LimitedValue, SeriesAndLimit>) {
        let mut exported = self.exported.lock();
        for gone in exported.iter().filter(|value| !values.contains_key(value)) {
            self.series.remove(gone);
            self.series_max.remove(gone);
        }
        for (value, usage) in &values {
            self.series.get_or_create(value).set(usage.series as i64);
            self.series_max.get_or_create(value).set(i64::try_from(usage.series_max).unwrap_or(i64::MAX));
        }
        *exported = values.into_keys().collect();
    }

    /// Counts refused samples, unless [`REFUSED_VALUES_MAX`] other values have a counter already.
    pub(super) fn count_refused(&self, value: &LimitedValue, samples: u64) {
        let mut counted = self.counted.lock();
        if counted.len() < REFUSED_VALUES_MAX {
            counted.insert(value.clone());
        }
        if counted.contains(value) {
            self.refused.get_or_create(value).inc_by(samples);
        }
    }

    pub(crate) fn set_heads(&self, bytes: u64) {
        self.heads_bytes.set(bytes as i64);
    }

    pub(crate) fn set_heads_max(&self, bytes: u64) {
        self.heads_bytes_max.set(i64::try_from(bytes).unwrap_or(i64::MAX));
    }
}
