//! Looks now and then for the metrics that a group's rules need, and that have no series at all.
//!
//! It only reports. It runs beside the evaluations, which never wait for it, and a rule whose lookup fails shows no missing metric.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use cluster::ClusterLevel;
use proto::query::{MissingMetrics, NamedMetrics};
use service::chain;
use tokio::sync::Semaphore;
use tracing::info;

use crate::load::{ConfiguredGroups, LoadedGroup};
use crate::query::LiveQueriers;
use crate::status::SharedStatus;

/// How many groups of a ruler ask at once. After a start all are due, and they share the queriers' permits with dashboards.
pub(crate) const LOOKUPS_AT_ONCE_MAX: usize = 2;
const RULES_PER_REQUEST_MAX: usize = 100;
/// A group that is evaluated less often is checked as if it had this interval.
const INTERVAL_MAX: Duration = Duration::from_secs(60);
/// Each round asks again for what was missing or unknown.
const INTERVALS_PER_ROUND: u32 = 5;
/// Every so many rounds all metrics are looked up: once in 30 evaluations, so about 3 % more requests for a group of one rule.
const ROUNDS_PER_FULL_CHECK: u32 = 6;

/// Checks the rules of one group.
#[derive(Clone)]
pub(crate) struct MetricCheck {
    pub(crate) group: Arc<LoadedGroup>,
    pub(crate) configured: ConfiguredGroups,
    pub(crate) queriers: LiveQueriers,
    pub(crate) status: SharedStatus,
    pub(crate) permits: Arc<Semaphore>,
    pub(crate) lookback_ms: i64,
}

impl MetricCheck {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) -> Infallible {
        let interval = Duration::from_millis(self.group.interval_ms as u64).min(INTERVAL_MAX);
        // New rules often come together with their targets, which need a scrape first.
        tokio::time::sleep(interval).await;
        while self.queriers.session.state().level < ClusterLevel::MISSING_METRICS {
            tokio::time::sleep(interval).await;
        }
        let indexes = Vec::from_iter(0..self.group.rules.len());
        loop {
            for round in 0..ROUNDS_PER_FULL_CHECK {
                for indexes in indexes.chunks(RULES_PER_REQUEST_MAX) {
                    // Boxed, so that thousands of waiting groups do not each hold the memory of a call.
                    Box::pin(self.check_rules(indexes, round)).await;
                }
                tokio::time::sleep(interval * INTERVALS_PER_ROUND).await;
            }
        }
    }

    async fn check_rules(&self, indexes: &[usize], round: u32) {
        let _permit = self.permits.acquire().await.expect("nothing closes the semaphore");
        let mut asked_indexes = Vec::new();
        let mut rules = Vec::new();
        for &index in indexes {
            let rule = self.list_due_metrics(index, round);
            if rule.metrics.is_empty() {
                self.status.note_missing_metrics(index, Some(Vec::new()));
            } else {
                asked_indexes.push(index);
                rules.push(rule);
            }
        }
        if rules.is_empty() {
            return;
        }
        let results = self.queriers.find_missing_metrics(rules).await.unwrap_or_else(|error| {
            vec![MissingMetrics { metrics: Vec::new(), error: chain(&error) }; asked_indexes.len()]
        });
        if let Some(MissingMetrics { error, .. }) = results.iter().find(|result| !result.error.is_empty()) {
            info!(
                file = self.group.file,
                group = self.group.name,
                error,
                "cannot tell which metrics of a rule are missing"
            );
        }
        for (index, result) in asked_indexes.into_iter().zip(results) {
            self.status.note_missing_metrics(index, result.error.is_empty().then_some(result.metrics));
        }
    }

    fn list_due_metrics(&self, index: usize, round: u32) -> NamedMetrics {
        let group = &self.group;
        let needed = &group.inputs.rules[index].needed;
        let missing = self.status.list_missing_metrics(index).filter(|_| round > 0);
        let mut metrics = missing.unwrap_or_else(|| needed.names.clone());
        // A recording rule whose filter matches nothing has no series. If it is blind, it shows that itself.
        let configured = self.configured.index();
        metrics.retain(|metric| !configured.is_recorded_for(group, metric));
        NamedMetrics {
            query: group.rules[index].expr().to_owned(),
            metrics,
            reach_ms: needed.reach_ms.saturating_add(group.query_offset_ms).saturating_add(self.lookback_ms),
        }
    }
}
