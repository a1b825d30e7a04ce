//! Asks a querier which metrics of some rules are missing.
//!
//! A recording rule whose filter matches nothing has no series, and that is no fault. So a recorded metric counts as missing only if all rules
//! that record it miss a metric themselves. Those may run on another ruler, so their metrics are looked up here as well.

use std::collections::HashMap;
use std::fmt;

use config::rules::RuleConfig;
use futures::future::BoxFuture;
use proto::query::{JobMetric, MissingMetrics, NamedMetrics};
use service::chain;

use super::MetricCheck;
use crate::analysis::needed_metrics::{NeededJob, NeededMetrics};
use crate::definitions::load::LoadedGroup;
use crate::query::LiveQueriers;

/// How many recording rules one search checks for missing input. Any further ones are assumed to have their input.
const RECORDERS_MAX: usize = 200;
/// The longest chain of recording rules through which a missing metric is traced.
const CHAIN_LENGTH_MAX: usize = 8;

/// A metric without series, or without those of a job.
#[derive(Clone)]
pub(super) enum MissingMetric {
    Name(String),
    Job(NeededJob),
}

/// The missing metrics of one rule, or why they are not known.
type RuleResult = Result<Vec<MissingMetric>, String>;

/// One search, with what it has learned about recording rules.
pub(super) struct MetricSearch<'a> {
    check: &'a MetricCheck,
    /// Whether each checked recording rule is *blind*: it needs a metric that has no series. The key is the lease of
    /// the rule's group, and the rule's index.
    recorders: HashMap<(String, usize), bool>,
    chain_length: usize,
}

impl fmt::Display for MissingMetric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => f.write_str(name),
            Self::Job(job) => fmt::Display::fmt(job, f),
        }
    }
}

impl MissingMetric {
    /// Returns whether a rule may write such series.
    fn is_recorded_by(&self, rule: &RuleConfig) -> bool {
        let RuleConfig::Recording(rule) = rule else { return false };
        match self {
            Self::Name(name) => rule.record == *name,
            Self::Job(NeededJob { metric, job, is_pattern }) => {
                rule.record == *metric && (*is_pattern || rule.labels.get("job").is_none_or(|own| own == job))
            }
        }
    }
}

impl<'a> MetricSearch<'a> {
    pub(super) fn new(check: &'a MetricCheck) -> Self {
        Self { check, recorders: HashMap::new(), chain_length: 0 }
    }

    /// Returns a result for each of some rules of a group, which are given by their index and the metrics to look for.
    pub(super) fn find_missing<'b>(
        &'b mut self,
        group: &'b LoadedGroup,
        rules: Vec<(usize, NeededMetrics)>,
    ) -> BoxFuture<'b, Vec<RuleResult>> {
        Box::pin(async move {
            let configured = self.check.configured.index();
            let mut stored = Vec::new();
            let mut recorded = Vec::new();
            for (index, needed) in rules {
                stored.push((index, needed.filter(|name| !configured.is_recorded_for(group, name))));
                recorded.push((index, needed.filter(|name| configured.is_recorded_for(group, name))));
            }
            let mut results = self.look_up(group, stored).await;
            let without_series = self.look_up(group, recorded).await;
            for (result, without_series) in results.iter_mut().zip(without_series) {
                let (Ok(missing), Ok(without_series)) = (result, without_series) else { continue };
                for metric in without_series {
                    if self.are_recorders_blind(group, &metric).await {
                        missing.push(metric);
                    }
                }
            }
            results
        })
    }

    /// Returns whether every rule that may record `metric` for `reader` is known to lack a metric itself. That is also
    /// true if there is no such rule, as when all of them set another `job`.
    async fn are_recorders_blind(&mut self, reader: &LoadedGroup, metric: &MissingMetric) -> bool {
        let tenant = reader.owner.as_ref().map(|owner| &owner.tenant);
        let groups = self.check.configured.get();
        for group in groups.iter() {
            if group.owner.as_ref().is_some_and(|owner| Some(&owner.tenant) != tenant) {
                continue;
            }
            for (index, rule) in group.rules.iter().enumerate() {
                if metric.is_recorded_by(rule) && !self.is_blind(group, index).await {
                    return false;
                }
            }
        }
        true
    }

    async fn is_blind(&mut self, group: &LoadedGroup, index: usize) -> bool {
        let key = (group.lease(), index);
        if let Some(is_blind) = self.recorders.get(&key) {
            return *is_blind;
        }
        if self.recorders.len() >= RECORDERS_MAX || self.chain_length >= CHAIN_LENGTH_MAX {
            return false;
        }
        // A rule may read its own result.
        self.recorders.insert(key.clone(), false);
        self.chain_length += 1;
        let results = self.find_missing(group, vec![(index, group.inputs.rules[index].needed.clone())]).await;
        self.chain_length -= 1;
        let is_blind = results.iter().flatten().any(|missing| !missing.is_empty());
        self.recorders.insert(key, is_blind);
        is_blind
    }

    /// Returns the metrics without series, whether they are recorded or not. It sends one request, or none if no rule needs a metric.
    async fn look_up(&self, group: &LoadedGroup, rules: Vec<(usize, NeededMetrics)>) -> Vec<RuleResult> {
        let mut results = vec![Ok(Vec::new()); rules.len()];
        let mut positions = Vec::new();
        let mut request = Vec::new();
        for (position, (index, needed)) in rules.into_iter().enumerate() {
            if !needed.names.is_empty() {
                positions.push(position);
                request.push(self.encode_rule(group, index, needed));
            }
        }
        if request.is_empty() {
            return results;
        }
        let queriers =
            LiveQueriers { reads: group.reads, owner: group.owner.clone(), ..self.check.queriers.clone() };
        let responses = queriers.find_missing_metrics(request).await.unwrap_or_else(|error| {
            vec![MissingMetrics { error: chain(&error), ..MissingMetrics::default() }; positions.len()]
        });
        for (position, response) in positions.into_iter().zip(responses) {
            results[position] = decode_rule(response);
        }
        results
    }

    fn encode_rule(&self, group: &LoadedGroup, index: usize, needed: NeededMetrics) -> NamedMetrics {
        let jobs = needed.jobs.into_iter();
        NamedMetrics {
            query: group.rules[index].expr().to_owned(),
            metrics: needed.names,
            jobs: jobs
                .map(|NeededJob { metric, job, is_pattern }| JobMetric { metric, job, is_pattern })
                .collect(),
            reach_ms: needed
                .reach_ms
                .saturating_add(group.query_offset_ms)
                .saturating_add(self.check.lookback_ms),
        }
    }
}

fn decode_rule(response: MissingMetrics) -> RuleResult {
    if !response.error.is_empty() {
        return Err(response.error);
    }
    let mut missing: Vec<_> = response.metrics.iter().cloned().map(MissingMetric::Name).collect();
    for JobMetric { metric, job, is_pattern } in response.jobs {
        // The jobs of a metric that has no series at all would say nothing new.
        if !response.metrics.contains(&metric) {
            missing.push(MissingMetric::Job(NeededJob { metric, job, is_pattern }));
        }
    }
    Ok(missing)
}
