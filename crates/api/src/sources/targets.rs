//! What is scraped.

use std::collections::BTreeMap;

use async_trait::async_trait;
use model::{Matcher, MetricMetadata, TimestampMs};
use storage::StorageError;

/// A target that is scraped.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ActiveTarget {
    /// Its scrape job.
    pub scrape_pool: String,
    /// Labels before relabeling.
    pub discovered_labels: BTreeMap<String, String>,
    /// After relabeling, as its series carry them.
    pub labels: BTreeMap<String, String>,
    /// URL that is scraped.
    pub scrape_url: String,
    /// The same, as reachable from elsewhere.
    pub global_url: String,
    /// Why the last scrape failed, or empty.
    pub last_error: String,
    /// When the last scrape began, ms; `None` before the first.
    pub last_scrape_ms: Option<TimestampMs>,
    /// Duration of the last scrape.
    pub last_scrape_duration_seconds: f64,
    /// `up`, `down` or `unknown`.
    pub health: String,
    /// As a Prometheus duration.
    pub scrape_interval: String,
    /// As a Prometheus duration.
    pub scrape_timeout: String,
    /// The member that scrapes it.
    pub scraper: String,
}

/// A target that relabeling dropped.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DroppedTarget {
    /// Its scrape job.
    pub scrape_pool: String,
    /// Labels before relabeling.
    pub discovered_labels: BTreeMap<String, String>,
}

/// Active and dropped targets.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Targets {
    /// Those that are scraped.
    pub active: Vec<ActiveTarget>,
    /// Those that were dropped.
    pub dropped: Vec<DroppedTarget>,
    /// Which scrapers did not answer, by name.
    pub warnings: Vec<String>,
}

/// What one target says of one metric family.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TargetMetadata {
    /// The target's labels.
    pub labels: BTreeMap<String, String>,
    /// Type, help and unit of the family.
    pub metadata: MetricMetadata,
}

/// What targets say of their families.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TargetsMetadata {
    /// Sorted by target.
    pub entries: Vec<TargetMetadata>,
    /// Which scrapers did not answer, by name.
    pub warnings: Vec<String>,
}

/// What one relabeling rule made of a target's labels.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RelabelStep {
    /// Rule that was applied.
    pub rule: RelabelRule,
    /// The labels behind it; none once a rule dropped the target.
    pub output: BTreeMap<String, String>,
    /// Whether the target was kept so far.
    pub keep: bool,
}

/// A relabeling rule, with what it was not given filled in.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RelabelRule {
    /// The labels whose values are joined.
    pub source_labels: Vec<String>,
    /// Separator between the values of the source labels.
    pub separator: String,
    /// What the joined text, or a label's name, must match.
    pub regex: String,
    /// The divisor of `hashmod`, else 0.
    pub modulus: u64,
    /// The label that is set.
    pub target_label: String,
    /// The template of what is set.
    pub replacement: String,
    /// Relabeling action to perform.
    pub action: String,
}

/// Knows the targets of the whole cluster.
#[async_trait]
pub trait TargetsSource: Send + Sync {
    /// Returns all targets of the clusters that are named, or of all when none is.
    ///
    /// # Errors
    /// When nobody could be asked.
    async fn targets(&self, clusters: &[String]) -> Result<Targets, StorageError>;

    /// Returns what targets whose labels satisfy all matchers say of one family, or of all when it is empty; from `limit`
    /// entries on, of no further target.
    ///
    /// # Errors
    /// When nobody could be asked.
    async fn metadata(
        &self,
        family: &str,
        matchers: &[Matcher],
        limit: Option<usize>,
    ) -> Result<TargetsMetadata, StorageError>;

    /// Returns what each relabeling rule of a job makes of labels.
    ///
    /// # Errors
    /// With kind `NotFound` when there is no such job, and when nobody could be asked.
    async fn relabel_steps(
        &self,
        scrape_pool: &str,
        labels: BTreeMap<String, String>,
    ) -> Result<Vec<RelabelStep>, StorageError>;
}
