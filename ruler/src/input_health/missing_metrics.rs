//! Looks now and then for the metrics that a group's rules need, and that have no series at all, or none of the job that a rule names.
//!
//! It only reports. It runs beside the evaluations, which never wait for it, and a rule whose lookup fails shows no missing metric.

mod search;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tracing::info;

use self::search::{MetricSearch, MissingMetric};
use crate::analysis::needed_metrics::NeededMetrics;
use crate::definitions::load::{ConfiguredGroups, LoadedGroup};
use crate::query::LiveQueriers;
use crate::status::SharedStatus;

/// How many groups of a ruler ask at once. After a start all are due, and they share the queriers' permits with dashboards.
pub(crate) const LOOKUPS_AT_ONCE_MAX: usize = 2;
const RULES_PER_REQUEST_MAX: usize = 100;
/// A group that is evaluated less often is checked as if it had this interval.
const INTERVAL_MAX: Duration = Duration::from_secs(60);
/// Each round asks again for what was missing or unknown.
const INTERVALS_PER_ROUND: u32 = 5;
/// All metrics are looked up once in this many rounds. That is once in 30 evaluations, or about 3 % more requests for a
/// group of one rule.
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
        let rules = indexes.iter().map(|index| (*index, self.list_due_metrics(*index, round))).collect();
        let mut search = MetricSearch::new(self);
        let results = search.find_missing(&self.group, rules).await;
        if let Some(error) = results.iter().find_map(|result| result.as_ref().err()) {
            info!(
                file = self.group.file,
                group = self.group.name,
                error,
                "cannot tell which metrics of a rule are missing"
            );
        }
        for (index, result) in indexes.iter().zip(results) {
            let texts = result.ok().map(|missing| missing.iter().map(MissingMetric::to_string).collect());
            self.status.note_missing_metrics(*index, texts);
        }
    }

    fn list_due_metrics(&self, index: usize, round: u32) -> NeededMetrics {
        let needed = &self.group.inputs.rules[index].needed;
        match self.status.list_missing_metrics(index).filter(|_| round > 0) {
            // An entry begins with the name of its metric.
            Some(missing) => needed.filter(|name| missing.iter().any(|entry| entry.starts_with(name))),
            None => needed.clone(),
        }
    }
}
