//! The cost of recent queries, grouped by query text or by panel: shows which query to optimise first.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use access::Caller;
use model::TimestampMs;
use serde::Serialize;

use crate::encoding::as_json;
use crate::{QueryOrigin, Steps};

/// Number of finished queries that are remembered.
const ENDED_MAX: usize = 10_000;
/// How many users are named for each group.
const USERS_MAX: usize = 10;

/// Which queries cost together.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CostGrouping {
    Text,
    /// Those of one panel or rule group. Queries that name neither are left out.
    Origin,
}

impl CostGrouping {
    fn key(self, query: &EndedQuery) -> Option<[&str; 3]> {
        let QueryOrigin { dashboard, panel, rule_group, .. } = &*query.origin;
        match self {
            Self::Text => Some([&query.text, "", ""]),
            Self::Origin if dashboard.is_empty() && rule_group.is_empty() => None,
            Self::Origin => Some([dashboard, panel, rule_group]),
        }
    }
}

/// The cost of one query.
#[derive(Clone, Debug)]
pub(crate) struct EndedQuery {
    pub(crate) sender: Caller,
    pub(crate) text: Arc<str>,
    pub(crate) steps: Steps,
    pub(crate) origin: Arc<QueryOrigin>,
    pub(crate) ended_ms: TimestampMs,
    pub(crate) queued: Duration,
    pub(crate) evaluated: Duration,
    pub(crate) samples_read: u64,
    pub(crate) peak_bytes: u64,
    pub(crate) succeeded: bool,
}

/// The total cost of a group of queries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct QueryCost {
    /// The text of the slowest, cut when it is long.
    #[serde(rename = "query")]
    pub text: Arc<str>,
    /// The evaluation times of the slowest.
    #[serde(rename = "range")]
    pub steps: Steps,
    /// Who sent the slowest.
    pub origin: Arc<QueryOrigin>,
    /// The first few users who asked.
    pub users: BTreeSet<String>,
    /// How often it ran.
    pub count: u64,
    /// How often it had no result: an error, or its caller went away.
    pub failed: u64,
    /// Total evaluation time.
    #[serde(rename = "evaluationSeconds", serialize_with = "as_json::seconds")]
    pub evaluated: Duration,
    /// Longest evaluation time.
    #[serde(rename = "slowestSeconds", serialize_with = "as_json::seconds")]
    pub slowest: Duration,
    /// Total time in the queue.
    #[serde(rename = "queueSeconds", serialize_with = "as_json::seconds")]
    pub queued: Duration,
    /// Total number of samples decoded.
    pub samples_read: u64,
    /// Highest peak memory of one query, in bytes.
    #[serde(rename = "peakMemoryBytes")]
    pub peak_bytes: u64,
    /// When the last one ended, ms since the epoch.
    #[serde(rename = "lastTime", serialize_with = "as_json::rfc3339")]
    pub last_ms: TimestampMs,
}

/// The most recently finished queries, newest last.
#[derive(Debug, Default)]
pub(crate) struct Ended(VecDeque<EndedQuery>);

impl Ended {
    pub(crate) fn push(&mut self, query: EndedQuery) {
        if self.0.len() == ENDED_MAX {
            self.0.pop_front();
        }
        self.0.push_back(query);
    }

    /// Returns the cost of each group of queries whose senders are visible, longest total evaluation time first.
    pub(crate) fn costs(
        &self,
        is_visible: impl Fn(&Caller) -> bool,
        grouping: CostGrouping,
    ) -> Vec<QueryCost> {
        let mut groups = HashMap::new();
        for query in self.0.iter().filter(|query| is_visible(&query.sender)) {
            let Some(key) = grouping.key(query) else { continue };
            let cost = groups.entry(key).or_insert_with(|| QueryCost::new(query));
            cost.add(query);
        }
        let mut costs: Vec<QueryCost> = groups.into_values().collect();
        costs.sort_unstable_by(|a, b| b.evaluated.cmp(&a.evaluated).then_with(|| a.text.cmp(&b.text)));
        costs
    }
}

impl QueryCost {
    fn new(query: &EndedQuery) -> Self {
        Self {
            text: Arc::clone(&query.text),
            steps: query.steps,
            origin: Arc::clone(&query.origin),
            users: BTreeSet::new(),
            count: 0,
            failed: 0,
            evaluated: Duration::ZERO,
            slowest: Duration::ZERO,
            queued: Duration::ZERO,
            samples_read: 0,
            peak_bytes: 0,
            last_ms: TimestampMs::MIN,
        }
    }

    fn add(&mut self, query: &EndedQuery) {
        self.count += 1;
        self.failed += u64::from(!query.succeeded);
        self.evaluated += query.evaluated;
        if query.evaluated > self.slowest {
            self.slowest = query.evaluated;
            self.text = Arc::clone(&query.text);
            self.steps = query.steps;
            self.origin = Arc::clone(&query.origin);
        }
        if !query.origin.user.is_empty() && self.users.len() < USERS_MAX {
            self.users.insert(query.origin.user.clone());
        }
        self.queued += query.queued;
        self.samples_read += query.samples_read;
        self.peak_bytes = self.peak_bytes.max(query.peak_bytes);
        self.last_ms = self.last_ms.max(query.ended_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(text: &str, seconds: u64, peak_bytes: u64) -> EndedQuery {
        EndedQuery {
            sender: Caller::UNRESTRICTED,
            text: text.into(),
            steps: Steps::instant(TimestampMs(0)),
            origin: Arc::default(),
            ended_ms: TimestampMs(seconds as i64),
            queued: Duration::from_secs(1),
            evaluated: Duration::from_secs(seconds),
            samples_read: 10,
            peak_bytes,
            succeeded: seconds != 3,
        }
    }

    #[test]
    fn queries_of_one_text_cost_together() {
        let mut ended = Ended::default();
        [query("b", 3, 5), query("a", 4, 1), query("b", 2, 7)].into_iter().for_each(|one| ended.push(one));
        let costs = ended.costs(|_| true, CostGrouping::Text);
        let seconds = costs.iter().map(|cost| (&*cost.text, cost.evaluated.as_secs())).collect::<Vec<_>>();
        assert_eq!(seconds, [("b", 5), ("a", 4)], "the dearest first");
        let b = &costs[0];
        assert_eq!((b.count, b.failed, b.slowest.as_secs(), b.queued.as_secs()), (2, 1, 3, 2));
        assert_eq!((b.samples_read, b.peak_bytes, b.last_ms.0), (20, 7, 3));
    }

    #[test]
    fn the_oldest_are_forgotten() {
        let mut ended = Ended::default();
        ended.push(query("old", 9, 0));
        (0..ENDED_MAX).for_each(|_| ended.push(query("new", 1, 0)));
        let costs = ended.costs(|_| true, CostGrouping::Text);
        assert_eq!(costs.iter().map(|cost| (&*cost.text, cost.count)).collect::<Vec<_>>(), [("new", 10_000)]);
    }
}
