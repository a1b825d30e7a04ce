//! The port that lists scrape targets and their metadata.
//!
//! The types that derive `Serialize` are responses of the HTTP API, so the names of their fields must stay.

use std::collections::BTreeMap;

use async_trait::async_trait;
use model::{LabelSet, Matcher, MetricMetadata, TimestampMs};
use serde::Serialize;
use storage::StorageError;

use crate::encoding::as_json;

/// A target that is scraped.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ActiveTarget {
    /// Labels before relabeling.
    #[serde(serialize_with = "as_json::labels")]
    pub discovered_labels: LabelSet,
    /// After relabeling, as its series carry them.
    #[serde(serialize_with = "as_json::labels")]
    pub labels: LabelSet,
    /// Its scrape job.
    pub scrape_pool: String,
    /// URL that is scraped.
    pub scrape_url: String,
    /// The scrape URL as reachable from outside.
    pub global_url: String,
    /// Why the last scrape failed, or empty.
    pub last_error: String,
    /// When the last scrape began, ms; `None` before the first.
    #[serde(rename = "lastScrape", serialize_with = "as_json::rfc3339")]
    pub last_scrape_ms: Option<TimestampMs>,
    /// Duration of the last scrape.
    #[serde(rename = "lastScrapeDuration", serialize_with = "as_json::finite")]
    pub last_scrape_duration_seconds: f64,
    /// `up`, `down` or `unknown`.
    pub health: String,
    /// The scrape interval, as a Prometheus duration.
    pub scrape_interval: String,
    /// The scrape timeout, as a Prometheus duration.
    pub scrape_timeout: String,
    /// The member that scrapes it.
    pub scraper: String,
    /// Whether that is a member of another cluster.
    #[serde(rename = "remote", skip_serializing_if = "as_json::is_default")]
    pub is_remote: bool,
}

/// A target that relabeling dropped.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DroppedTarget {
    /// Labels before relabeling.
    #[serde(serialize_with = "as_json::labels")]
    pub discovered_labels: LabelSet,
    /// Its scrape job.
    pub scrape_pool: String,
}

/// Which targets are asked for; by default all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TargetFilter {
    /// Only those of this scrape job, unless it is empty.
    pub scrape_pool: String,
    /// Whether active targets are left out.
    pub without_active: bool,
    /// Whether the discovered labels of active targets are left out. They are most of a target's size.
    pub without_discovered_labels: bool,
    /// How many dropped targets are listed; the others are only counted.
    pub dropped_max: Option<usize>,
}

/// Active and dropped targets.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Targets {
    /// The targets that are scraped.
    pub active: Vec<ActiveTarget>,
    /// The targets that relabeling dropped.
    pub dropped: Vec<DroppedTarget>,
    /// How many more were dropped, by scrape pool.
    pub unlisted_dropped: BTreeMap<String, u64>,
    /// Why a scrape pool of the own cluster may lack targets: its discovery fails, or some are invalid.
    pub pool_errors: BTreeMap<String, String>,
    /// Warnings that name the scrapers that did not answer.
    pub warnings: Vec<String>,
}

impl Targets {
    /// Removes what a filter does not ask for.
    pub(crate) fn apply(&mut self, filter: &TargetFilter) {
        let is_in_pool = |pool: &str| filter.scrape_pool.is_empty() || filter.scrape_pool == pool;
        self.active.retain(|target| !filter.without_active && is_in_pool(&target.scrape_pool));
        if filter.without_discovered_labels {
            self.active.iter_mut().for_each(|target| target.discovered_labels = LabelSet::empty());
        }
        self.dropped.retain(|target| is_in_pool(&target.scrape_pool));
        self.unlisted_dropped.retain(|pool, _| is_in_pool(pool));
        self.pool_errors.retain(|pool, _| is_in_pool(pool));
        let unlisted =
            self.dropped.split_off(filter.dropped_max.unwrap_or(usize::MAX).min(self.dropped.len()));
        self.add_unlisted(unlisted.into_iter().map(|target| (target.scrape_pool, 1)));
    }

    /// Returns how many targets were dropped, by scrape pool.
    pub fn dropped_counts(&self) -> BTreeMap<String, u64> {
        let mut counts = self.unlisted_dropped.clone();
        for target in &self.dropped {
            let count = counts.entry(target.scrape_pool.clone()).or_default();
            *count = count.saturating_add(1);
        }
        counts
    }

    /// Counts more targets that were dropped and are not listed.
    pub fn add_unlisted(&mut self, counts: impl IntoIterator<Item = (String, u64)>) {
        for (pool, more) in counts {
            let count = self.unlisted_dropped.entry(pool).or_default();
            *count = count.saturating_add(more);
        }
    }
}

/// One target's metadata of one metric family.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TargetMetadata {
    /// The target's labels.
    pub labels: BTreeMap<String, String>,
    /// Type, help and unit of the family.
    pub metadata: MetricMetadata,
}

/// The metadata that targets expose.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TargetsMetadata {
    /// Sorted by target.
    pub entries: Vec<TargetMetadata>,
    /// Warnings that name the scrapers that did not answer.
    pub warnings: Vec<String>,
}

/// The result of one relabeling rule for a target.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct RelabelStep {
    /// Rule that was applied.
    pub rule: RelabelRule,
    /// The labels after the rule; empty once a rule dropped the target.
    pub output: BTreeMap<String, String>,
    /// Whether the target was kept so far.
    pub keep: bool,
}

/// A relabeling rule, with defaults filled in.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RelabelRule {
    /// The labels whose values are joined.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub source_labels: Vec<String>,
    /// The divisor of `hashmod`, else 0.
    #[serde(skip_serializing_if = "as_json::is_default")]
    pub modulus: u64,
    /// Separator between the values of the source labels.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub separator: String,
    /// The pattern that the joined text, or a label's name, must match.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub regex: String,
    /// The label that is set.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub target_label: String,
    /// The template of the new value.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub replacement: String,
    /// Relabeling action to perform.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub action: String,
}

/// Provides the targets of the whole cluster.
#[async_trait]
pub trait TargetsSource: Send + Sync {
    /// Returns the targets of the clusters that are named, or of all when none is. There may be more than the filter asks for, since
    /// other clusters do not apply it.
    ///
    /// # Errors
    /// When no member could be reached.
    async fn targets(&self, filter: &TargetFilter, clusters: &[String]) -> Result<Targets, StorageError>;

    /// Returns the metadata of one family, or of all when the name is empty, from targets whose labels satisfy
    /// all matchers. Adds no further target after `limit` entries.
    ///
    /// # Errors
    /// When no member could be reached.
    async fn metadata(
        &self,
        family: &str,
        matchers: &[Matcher],
        limit: Option<usize>,
    ) -> Result<TargetsMetadata, StorageError>;

    /// Returns the result of each relabeling rule of a job for a set of labels.
    ///
    /// # Errors
    /// With kind `NotFound` when there is no such job, and when no member could be reached.
    async fn relabel_steps(
        &self,
        scrape_pool: &str,
        labels: BTreeMap<String, String>,
    ) -> Result<Vec<RelabelStep>, StorageError>;
}
