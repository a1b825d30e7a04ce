//! Groups of metrics pushed by batch jobs, as in the Pushgateway.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{MetricType, TimestampMs};

/// Maximum size of one group, as [`PushedGroup::bytes`] counts it.
pub const GROUP_BYTES_MAX: usize = 128 << 10;
/// Maximum number of groups.
pub const GROUPS_MAX: usize = 5_000;
/// Maximum bytes of all groups together.
pub const GROUPS_BYTES_MAX: usize = 8 << 20;

/// Labels that identify a group; they always include `job`.
pub type GroupLabels = BTreeMap<String, String>;

/// The latest metrics of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PushedGroup {
    /// Labels that identify the group.
    pub labels: GroupLabels,
    /// Metric families by name.
    pub families: BTreeMap<String, PushedFamily>,
    /// Time of the last accepted push, ms; 0 if there was none.
    pub pushed_ms: TimestampMs,
    /// Time of the last refused push, ms; 0 if there was none.
    pub failed_ms: TimestampMs,
}

/// One metric family of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PushedFamily {
    /// Type of the family.
    pub metric_type: MetricType,
    /// Help text, unescaped.
    pub help: String,
    /// Samples in the classic text format, one per line, with the group's labels and without timestamps.
    pub samples: String,
    /// Time of the push, ms.
    pub pushed_ms: TimestampMs,
}

/// What happens to the families of a group that a push does not contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OtherFamilies {
    /// Keeps the other families.
    Kept,
    /// Deletes the other families.
    Dropped,
}

impl PushedGroup {
    /// Returns the approximate size in bytes.
    pub fn bytes(&self) -> usize {
        let labels = self.labels.iter().map(|(name, value)| name.len() + value.len());
        let families =
            self.families.iter().map(|(name, family)| name.len() + family.help.len() + family.samples.len());
        labels.chain(families).sum()
    }
}
