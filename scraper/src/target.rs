//! A target: one URL to scrape, and the labels of its series.

use std::collections::BTreeMap;
use std::sync::Arc;

use config::{HistogramRules, HttpClient, HttpUrl};
use discovery::{ScrapeConfig, TargetGroup};
use http_client::HttpClientSettings;
use model::LabelSet;

/// A job with its HTTP client.
#[derive(Clone, Debug)]
pub(crate) struct ScrapeJob {
    pub(crate) config: Arc<ScrapeConfig>,
    pub(crate) client: Arc<HttpClientSettings>,
}

impl ScrapeJob {
    pub(crate) fn new(config: &Arc<ScrapeConfig>) -> Self {
        Self { config: config.clone(), client: HttpClientSettings::new(&config.http) }
    }

    /// Returns a client for targets behind a Unix socket.
    pub(crate) fn client_through(&self, socket: &str) -> Arc<HttpClientSettings> {
        HttpClientSettings::new(&HttpClient { unix_socket: Some(socket.into()), ..self.config.http.clone() })
    }
}

/// Where a target was discovered. Refers to the group instead of copying labels, which are many and rarely needed.
#[derive(Clone, Debug)]
pub(crate) struct TargetOrigin {
    pub(crate) group: Arc<TargetGroup>,
    /// Position of the target in the group, from 0.
    pub(crate) index: usize,
}

/// A target after relabelling. Immutable; a changed target is a new one.
#[derive(Clone, Debug)]
pub(crate) struct ScrapeTarget {
    pub(crate) job: Arc<ScrapeConfig>,
    pub(crate) client: Arc<HttpClientSettings>,
    pub(crate) origin: TargetOrigin,
    /// Labels of its series: those after relabelling without a leading `__`.
    pub(crate) labels: LabelSet,
    /// URL of the metrics.
    pub(crate) url: HttpUrl,
    /// Availability zone; empty if unknown.
    pub(crate) zone: Box<str>,
    /// Time between two scrapes.
    pub(crate) interval_ms: u64,
    /// Timeout of a scrape.
    pub(crate) timeout_ms: u64,
    /// Which histograms are stored: the job's rules, unless relabeling decided otherwise.
    pub(crate) histograms: HistogramRules,
    /// Hash of labels and URL, equal on all scrapers.
    pub(crate) identity: u64,
    /// The hash by which scrapers share it; see [`crate::target_list::placement`].
    pub(crate) placement: u64,
    /// Set if the job has too many targets: scrapes fail without a request.
    pub(crate) over_target_limit: Option<usize>,
}

impl ScrapeTarget {
    /// Returns the identity of a target; `socket` is empty if it is reached by its address. The interval is not
    /// included: a target with another interval is still the same.
    pub(crate) fn identity_of(labels: &LabelSet, url: &HttpUrl, socket: &str) -> u64 {
        let labels = format!("{:016x}", labels.stable_hash());
        LabelSet::from_pairs([("labels", labels), ("url", url.expose() + socket)]).stable_hash()
    }

    /// Returns whether two discoveries of a target need the same scrapes.
    pub(crate) fn is_scraped_like(&self, other: &Self) -> bool {
        self.job == other.job
            && (self.interval_ms, self.timeout_ms) == (other.interval_ms, other.timeout_ms)
            && self.zone == other.zone
            && self.placement == other.placement
            && self.histograms == other.histograms
            && self.over_target_limit == other.over_target_limit
    }
}

/// Returns labels as a map.
pub(crate) fn label_map(labels: &LabelSet) -> BTreeMap<String, String> {
    labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}
