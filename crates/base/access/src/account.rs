//! The limits of a tenant, and what it uses in this process. Only the rate for the cluster is shared between processes.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use tokio::time::Instant;
use tracing::warn;

use crate::rate::{RateBucket, SharedRate};

/// Tenants with an account of their own. A caller with `by_header` can invent names; further ones share one account.
const ACCOUNTS_MAX: usize = 10_000;
/// The name of that account, which no tenant can have.
const OVERFLOW: &str = "<other>";
/// A tenant that was quiet may write the samples of this many seconds at once.
const BURST_SECONDS: f64 = 10.0;
/// Refusals of one kind are logged at most this often.
const LOG_PAUSE: Duration = Duration::from_secs(60);

/// The limits of a tenant; `None` for the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TenantLimits {
    /// Queries that run at once; by default half of `--query.max-concurrency`.
    pub running_queries: Option<usize>,
    /// Queries that wait; by default all of `--query.max-queued`.
    pub queued_queries: Option<usize>,
    /// The memory of all its queries.
    pub query_memory_bytes: Option<u64>,
    /// The length of time that one selector reads.
    pub query_range_ms: Option<u64>,
    /// Samples that are pushed to one process.
    pub samples_per_second: Option<u64>,
    /// Samples of pushes, monitors and recording rules, in the whole cluster.
    pub cluster_samples_per_second: Option<u64>,
    /// Rules in all its `PrometheusRule`s.
    pub rules: Option<usize>,
    /// The length of time that one selector of a rule reads.
    pub rule_range_ms: Option<u64>,
    /// The shortest interval of its rule groups.
    pub rule_interval_ms_min: Option<u64>,
    /// The shortest interval of its monitors.
    pub scrape_interval_ms_min: Option<u64>,
}

impl TenantLimits {
    pub(crate) fn or(self, defaults: Self) -> Self {
        Self {
            running_queries: self.running_queries.or(defaults.running_queries),
            queued_queries: self.queued_queries.or(defaults.queued_queries),
            query_memory_bytes: self.query_memory_bytes.or(defaults.query_memory_bytes),
            query_range_ms: self.query_range_ms.or(defaults.query_range_ms),
            samples_per_second: self.samples_per_second.or(defaults.samples_per_second),
            cluster_samples_per_second: self
                .cluster_samples_per_second
                .or(defaults.cluster_samples_per_second),
            rules: self.rules.or(defaults.rules),
            rule_range_ms: self.rule_range_ms.or(defaults.rule_range_ms),
            rule_interval_ms_min: self.rule_interval_ms_min.or(defaults.rule_interval_ms_min),
            scrape_interval_ms_min: self.scrape_interval_ms_min.or(defaults.scrape_interval_ms_min),
        }
    }
}

/// A limit that can refuse a tenant's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TenantLimit {
    /// A query timed out while the tenant's others ran.
    RunningQueries,
    /// Its queue is full, or is the longest of a full gate.
    QueuedQueries,
    /// See [`TenantLimits::query_memory_bytes`].
    QueryMemory,
    /// See [`TenantLimits::query_range_ms`].
    QueryRange,
    /// It pushed faster than its rate allows.
    SamplesPerSecond,
    /// See [`TenantLimits::cluster_samples_per_second`].
    ClusterSamplesPerSecond,
    /// See [`TenantLimits::rules`].
    Rules,
    /// See [`TenantLimits::rule_range_ms`].
    RuleRange,
    /// See [`TenantLimits::rule_interval_ms_min`].
    MinRuleInterval,
    /// See [`TenantLimits::scrape_interval_ms_min`].
    MinScrapeInterval,
    /// Its share of the named table.
    Table(&'static str),
}

impl TenantLimit {
    /// Returns its key in the access file, or the name of the table.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::RunningQueries => "running_queries",
            Self::QueuedQueries => "queued_queries",
            Self::QueryMemory => "query_memory",
            Self::QueryRange => "query_range",
            Self::SamplesPerSecond => "samples_per_second",
            Self::ClusterSamplesPerSecond => "cluster_samples_per_second",
            Self::Rules => "rules",
            Self::RuleRange => "rule_range",
            Self::MinRuleInterval => "min_rule_interval",
            Self::MinScrapeInterval => "min_scrape_interval",
            Self::Table(name) => name,
        }
    }
}

type TenantLabel = [(&'static str, String); 1];

service::metrics! {
    /// What tenants use.
    pub(crate) struct TenantMetrics in "norn_tenant" {
        /// Samples that a tenant pushed and that were stored
        written: Family<TenantLabel, Counter> = "samples_written",
        /// Samples that a tenant's queries read
        read: Family<TenantLabel, Counter> = "samples_read",
        /// Time for which a tenant's queries ran
        query_seconds: Family<TenantLabel, Counter<f64, AtomicU64>> = "query_seconds",
        /// Requests that a limit of the tenant refused
        refused: Family<[(&'static str, String); 2], Counter> = "refusals",
    }
}

/// Lets one line of each kind through in a while.
#[derive(Debug, Default)]
pub(crate) struct LogThrottle(Mutex<HashMap<&'static str, Instant>>);

impl LogThrottle {
    pub(crate) fn allows(&self, kind: &'static str) -> bool {
        let mut logged = self.0.lock();
        let is_due = logged.get(kind).is_none_or(|at| at.elapsed() >= LOG_PAUSE);
        if is_due {
            logged.insert(kind, Instant::now());
        }
        is_due
    }
}

/// What one tenant uses. It outlives reloads of the file.
#[derive(Debug)]
pub(crate) struct TenantAccount {
    pub(crate) name: String,
    pub(crate) memory_used: Arc<AtomicU64>,
    pushed: Mutex<RateBucket>,
    pub(crate) cluster_rate: Mutex<SharedRate>,
    pub(crate) written: Counter,
    pub(crate) read: Counter,
    pub(crate) query_seconds: Counter<f64, AtomicU64>,
    refused: Family<[(&'static str, String); 2], Counter>,
    log: LogThrottle,
}

impl TenantAccount {
    /// Takes pushed samples from the rate of this process.
    pub(crate) fn admits(&self, samples: u64, per_second: u64) -> bool {
        self.pushed.lock().admits(samples, per_second as f64, BURST_SECONDS)
    }

    /// Takes samples from the rate for the cluster. If that is used up, counts the refusal and returns its message.
    pub(crate) fn exceeds_cluster_rate(&self, samples: u64, per_second: u64) -> Option<String> {
        if self.cluster_rate.lock().admits(samples, per_second) {
            return None;
        }
        let message = format!(
            "tenant {:?} pushes, scrapes and records more than the {per_second} samples a second that its limit \
             cluster_samples_per_second in norn.access_file allows: write fewer, or raise the limit",
            self.name
        );
        self.count_refusal(TenantLimit::ClusterSamplesPerSecond, &message);
        Some(message)
    }

    pub(crate) fn count_refusal(&self, limit: TenantLimit, message: &str) {
        let limit = limit.as_str();
        self.refused.get_or_create(&[("tenant", self.name.clone()), ("limit", limit.to_owned())]).inc();
        if self.log.allows(limit) {
            warn!(tenant = self.name, limit, error = message, "a tenant is at a limit");
        }
    }
}

/// The accounts of the tenants that have called.
#[derive(Debug, Default)]
pub(crate) struct TenantAccounts {
    pub(crate) metrics: TenantMetrics,
    by_name: Mutex<HashMap<String, Arc<TenantAccount>>>,
}

/// A process has one set of accounts, whatever they hold.
impl PartialEq for TenantAccounts {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for TenantAccounts {}

impl TenantAccounts {
    pub(crate) fn all(&self) -> Vec<Arc<TenantAccount>> {
        self.by_name.lock().values().cloned().collect()
    }

    pub(crate) fn for_tenant(&self, tenant: &str) -> Arc<TenantAccount> {
        let mut by_name = self.by_name.lock();
        if let Some(known) = by_name.get(tenant) {
            return Arc::clone(known);
        }
        let name = if by_name.len() < ACCOUNTS_MAX { tenant } else { OVERFLOW };
        Arc::clone(by_name.entry(name.to_owned()).or_insert_with(|| Arc::new(self.open(name))))
    }

    fn open(&self, name: &str) -> TenantAccount {
        let label = [("tenant", name.to_owned())];
        TenantAccount {
            name: name.to_owned(),
            memory_used: Arc::default(),
            pushed: Mutex::new(RateBucket::new()),
            cluster_rate: Mutex::new(SharedRate::new()),
            written: self.metrics.written.get_or_create_owned(&label),
            read: self.metrics.read.get_or_create_owned(&label),
            query_seconds: self.metrics.query_seconds.get_or_create_owned(&label),
            refused: self.metrics.refused.clone(),
            log: LogThrottle::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_large_push_passes_and_is_paid_for_afterwards() {
        let account = TenantAccounts::default().for_tenant("a");
        assert!(account.admits(3000, 100));
        tokio::time::advance(Duration::from_secs(19)).await;
        assert!(!account.admits(1, 100));
        tokio::time::advance(Duration::from_secs(2)).await;
        assert!(account.admits(1, 100));
    }

    #[test]
    fn invented_names_share_an_account() {
        let accounts = TenantAccounts::default();
        let last = (0..ACCOUNTS_MAX + 5)
            .map(|number| accounts.for_tenant(&number.to_string()))
            .fold(None, |_, one| Some(one));
        assert_eq!(last.expect("accounts").name, OVERFLOW);
        assert_eq!(accounts.for_tenant("7").name, "7");
    }
}
