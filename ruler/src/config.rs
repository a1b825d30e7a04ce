//! The configuration of a ruler.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use alerts::AlertTimes;
use cluster::{ControlState, MemberRole};
use config::norn::NornConfig;
use config::rules::UnknownKeys;
use discovery::AlertingConfig;
use discovery::kubernetes::KubernetesClusters;
use http_client::StreamDialer;
use promql::ParserOptions;
use session::ClusterSession;

/// Configuration of the ruler role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RulerConfig {
    /// The syntax that rule files may use.
    pub syntax: RuleSyntax,
    /// Patterns of rule files, absolute, with `*`, `?` and `[...]` as in Go's `filepath.Glob`.
    pub rule_files: Vec<PathBuf>,
    /// How often groups without an interval of their own are evaluated; not zero.
    pub evaluation_interval: Duration,
    /// How far in the past groups without an offset of their own are evaluated.
    pub query_offset: Duration,
    /// The section `norn`, as it was last loaded.
    pub norn: Arc<NornConfig>,
    /// How long one query may take, however many queriers are asked.
    pub query_timeout: Duration,
    /// How old a missed evaluation of recording rules may be to be made up for; zero switches that off. Fixed while the process runs.
    pub catch_up_max_age: Duration,
    /// The Alertmanagers that receive alerts.
    pub alerting: AlertingConfig,
    /// Settings for all alerting rules.
    pub alerts: AlertSettings,
}

/// The syntax that rule files may use beyond what a stock Prometheus reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RuleSyntax {
    /// The enabled feature gates of the query language.
    pub parser: ParserOptions,
    /// How unknown keys are handled.
    pub unknown_keys: UnknownKeys,
}

/// How many alerts wait for one Alertmanager by default: as many as the cluster remembers, and twice what one rule may have.
/// A rule queues all its alerts at once, so a smaller queue would drop the same ones at each resend.
const QUEUE_CAPACITY: usize = 100_000;

/// How Alertmanagers are found and reached.
#[derive(Clone, Debug, Default)]
pub struct AlertmanagerAccess {
    /// The Kubernetes API servers used to discover Alertmanagers.
    pub clusters: KubernetesClusters,
    /// Opens the connections to Alertmanagers.
    pub dialer: StreamDialer,
}

/// Settings for all alerting rules, fixed while the process runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlertSettings {
    /// The delays and intervals of an alert's life cycle.
    pub times: AlertTimes,
    /// The maximum number of queued alerts per Alertmanager.
    pub queue_capacity: usize,
    /// The external URL of the web page, without a trailing slash. A bare path, or an empty value, refers to a querier's address.
    pub external_url: String,
    /// The external labels of the configuration file, for the alarm of a ruler that has never reached its cluster.
    pub external_labels: BTreeMap<String, String>,
}

impl AlertSettings {
    /// Returns the labels that all alerts of the cluster get.
    pub(crate) fn labels_in(&self, state: &ControlState) -> BTreeMap<String, String> {
        state.settings.as_ref().map_or(&self.external_labels, |settings| &settings.external_labels).clone()
    }

    /// Returns the external URL of the web page. If only a path is configured, it is joined to a querier's address.
    pub(crate) fn url_in(&self, state: &ControlState) -> String {
        self.url_at(state.live(MemberRole::Querier).next().map(|querier| querier.http_address.as_str()))
    }

    /// As [`Self::url_in`], for a ruler that may not have reached its cluster.
    pub(crate) fn find_url(&self, session: &ClusterSession) -> String {
        session.known_state().map_or_else(|_| self.url_at(None), |state| self.url_in(&state))
    }

    /// As [`Self::labels_in`]. A ruler that has not reached its cluster takes those of its own configuration.
    pub(crate) fn find_labels(&self, session: &ClusterSession) -> BTreeMap<String, String> {
        session.known_state().map_or_else(|_| self.external_labels.clone(), |state| self.labels_in(&state))
    }

    fn url_at(&self, querier: Option<&str>) -> String {
        let configured = &self.external_url;
        if configured.contains("://") {
            return configured.clone();
        }
        let querier = querier.unwrap_or("localhost");
        format!("http://{querier}{configured}")
    }
}

impl RulerConfig {
    /// Two minutes, the default limit of a query's time.
    pub const QUERY_TIMEOUT: Duration = Duration::from_secs(120);
}

impl Default for RulerConfig {
    /// No rules, and Prometheus's defaults.
    fn default() -> Self {
        Self {
            syntax: RuleSyntax::default(),
            rule_files: Vec::new(),
            evaluation_interval: Duration::from_secs(60),
            query_offset: Duration::ZERO,
            norn: Arc::default(),
            query_timeout: Self::QUERY_TIMEOUT,
            catch_up_max_age: Duration::ZERO,
            alerting: AlertingConfig::default(),
            alerts: AlertSettings::default(),
        }
    }
}

impl Default for AlertSettings {
    fn default() -> Self {
        let times = AlertTimes {
            lookback_ms: 5 * 60_000,
            outage_tolerance_ms: 3_600_000,
            grace_ms: 10 * 60_000,
            resend_delay_ms: 60_000,
        };
        Self {
            times,
            queue_capacity: QUEUE_CAPACITY,
            external_url: String::new(),
            external_labels: BTreeMap::new(),
        }
    }
}
