//! Finds the metrics that a rule needs. A rule is *blind* while one of them has no series. Pure.

use std::collections::BTreeSet;
use std::fmt;

use model::labels::quote;
use model::{MatchOp, Matcher};
use promql::Expr;
use promql::ast::{AtModifier, DurationSpec, NodeKind};

use crate::analysis::inputs::find_exact_name;

/// How many metrics of one rule are looked up.
const METRICS_MAX: usize = 100;
/// Metrics that Norn writes only during trouble, or while a feature is in use. The chart's own rules read all but the first two.
const OPTIONAL_METRICS: [&str; 11] = [
    "ALERTS",
    "ALERTS_FOR_STATE",
    "norn_discovery_failing",
    "norn_discovery_rejected_resources",
    "norn_files_rejected",
    "norn_limit_refused_samples_total",
    "norn_limit_series",
    "norn_limit_series_max",
    "norn_remote_write_behind_seconds",
    "prometheus_remote_storage_samples_dropped_total",
    "prometheus_remote_storage_shards",
];

/// The metrics that a rule names exactly, and expects to exist.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NeededMetrics {
    /// Sorted, each once.
    pub(crate) names: Vec<String>,
    /// The metrics whose selectors name a job, each with that job. Sorted, without duplicates.
    pub(crate) jobs: Vec<NeededJob>,
    /// The largest sum of the ranges and offsets around one of them.
    pub(crate) reach_ms: i64,
}

/// The series of a metric that have a job. Other labels are usually filters, which match nothing while all is well.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NeededJob {
    pub(crate) metric: String,
    pub(crate) job: String,
    /// Whether `job` is a regular expression.
    pub(crate) is_pattern: bool,
}

impl NeededJob {
    fn from_selector(selector: &[Matcher]) -> Option<Self> {
        let matcher = selector.iter().find(|matcher| &*matcher.name == "job" && !matcher.is_negative())?;
        let is_pattern = matcher.op == MatchOp::Regex;
        Some(Self { metric: find_exact_name(selector)?, job: matcher.value.to_string(), is_pattern })
    }
}

impl fmt::Display for NeededJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let op = if self.is_pattern { MatchOp::Regex } else { MatchOp::Equal };
        write!(f, "{}{{job{}{}}}", self.metric, op.as_str(), quote(&self.job))
    }
}

impl NeededMetrics {
    /// Returns the metrics whose names meet a condition, with their jobs.
    pub(crate) fn filter(&self, keeps: impl Fn(&str) -> bool) -> Self {
        Self {
            names: self.names.iter().filter(|name| keeps(name)).cloned().collect(),
            jobs: self.jobs.iter().filter(|job| keeps(&job.metric)).cloned().collect(),
            reach_ms: self.reach_ms,
        }
    }

    pub(crate) fn from_expr(expr: &Expr) -> Self {
        let mut needed = BTreeSet::new();
        let mut jobs = BTreeSet::<NeededJob>::new();
        let mut exempt = BTreeSet::from(OPTIONAL_METRICS.map(str::to_owned));
        let mut reach_ms_max = 0;
        // By node: how far back its parents read, or `None` if one of them exempts it.
        let mut outer_ms = vec![Some(0_i64); expr.nodes().count()];
        for (id, node) in expr.nodes().rev() {
            let reach_ms = outer_ms[id.index()]
                .zip(measure_reach(&node.kind))
                .map(|(outer, own)| outer.saturating_add(own));
            node.for_each_child(|child| outer_ms[child.index()] = reach_ms);
            let NodeKind::Selector(selector) = &node.kind else { continue };
            let names = if reach_ms.is_some() { &mut needed } else { &mut exempt };
            names.extend(find_exact_name(&selector.matchers));
            jobs.extend(NeededJob::from_selector(&selector.matchers));
            reach_ms_max = reach_ms_max.max(reach_ms.unwrap_or(0));
        }
        // `x == 0 or absent(x)` notices that `x` is gone, so an exemption holds for the whole rule.
        let names: Vec<String> = needed.difference(&exempt).take(METRICS_MAX).cloned().collect();
        let jobs = jobs.into_iter().filter(|job| names.contains(&job.metric)).take(METRICS_MAX).collect();
        Self { names, jobs, reach_ms: reach_ms_max }
    }
}

/// Returns how much further back a node reads than its parent; `None` if it asks for absence, or reads a fixed or later time.
fn measure_reach(kind: &NodeKind) -> Option<i64> {
    match kind {
        NodeKind::Call(function, _) if matches!(function.name, "absent" | "absent_over_time") => None,
        NodeKind::Range(_, range) => resolve_ms(range),
        NodeKind::Selector(selector) => measure_shift(selector.at, selector.offset.as_ref()),
        NodeKind::Subquery(subquery) => {
            resolve_ms(&subquery.range)?.checked_add(measure_shift(subquery.at, subquery.offset.as_ref())?)
        }
        _ => Some(0),
    }
}

fn measure_shift(at: Option<AtModifier>, offset: Option<&DurationSpec>) -> Option<i64> {
    if matches!(at, Some(AtModifier::Time(_))) { None } else { offset.map_or(Some(0), resolve_ms) }
}

fn resolve_ms(duration: &DurationSpec) -> Option<i64> {
    duration.resolve(0, 0).ok().filter(|duration_ms| *duration_ms >= 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rule_that_the_chart_always_loads_needs_no_spoke() {
        let file = config::rules::parse(include_str!("../../../charts/norn/files/spokes.yaml"))
            .expect("a rule file");
        let rules = file.groups.iter().flat_map(|group| &group.rules);
        let needed = rules
            .flat_map(|rule| NeededMetrics::from_expr(&promql::parse(rule.expr()).expect("valid")).names);
        assert_eq!(Vec::from_iter(needed), ["up"]);
    }

    #[test]
    fn a_rule_needs_the_jobs_that_it_names_with_a_metric() {
        for (query, jobs) in [
            ("a{job='x', code='500'} / a{job='x'} + b{job=~'y.*'}", r#"a{job="x"} b{job=~"y.*"}"#),
            ("a{job!='x'} + b{job!~'x'} + {job='x'}", ""),
            ("up{job='x'} == 0 or absent(up{job='x'})", ""),
        ] {
            let needed = NeededMetrics::from_expr(&promql::parse(query).expect("a valid query"));
            assert_eq!(
                Vec::from_iter(needed.jobs.iter().map(NeededJob::to_string)).join(" "),
                jobs,
                "{query}"
            );
        }
    }

    #[test]
    fn a_rule_needs_the_metrics_that_it_names_unless_it_expects_their_absence() {
        for (query, names, reach_minutes) in [
            ("b{code='500'} / b + {'a.b'}", "a.b b", 0),
            ("max_over_time(rate(a[5m] offset 1m)[1h:] offset 1h) > b", "a b", 126),
            ("absent(sum(a)) or absent_over_time(b[1d]) or c", "c", 0),
            ("a == 0 or absent(a)", "", 0),
            ("a unless ALERTS", "a", 0),
            ("{__name__=~'a|b'} or {job='c'} or vector(1)", "", 0),
            ("a @ 100 + b offset -1h + c @ end() + max_over_time(d[1h:] @ 100)", "c", 0),
        ] {
            let needed = NeededMetrics::from_expr(&promql::parse(query).expect("a valid query"));
            assert_eq!(
                (needed.names.join(" ").as_str(), needed.reach_ms),
                (names, reach_minutes * 60_000),
                "{query}"
            );
        }
    }
}
