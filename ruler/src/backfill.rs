//! Recording rules as `norn backfill` needs them: read, scheduled and named by the code of a ruler, and put in [`stages`]. It sends no query.

mod stages;

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use config::rules::{RecordingRule, RuleReads};
use model::labels::METRIC_NAME;
use model::{BlockRange, LabelSet, Matcher, TimeRange, TimestampMs};
use promql::Expr;
use promql::ast::{AtModifier, DurationSpec, NodeKind, ValueType};
use promql::function::FunctionKind;
use selection::ExternalLabels;

use crate::definitions::load::{LoadedGroup, load, resolve};
use crate::evaluator::record::name_results;
use crate::query::QuerySample;
use crate::schedule::GroupSchedule;
use crate::{RulerConfig, RulerError};

/// One recording rule with the settings of its group.
pub struct BackfillRule {
    group: Arc<LoadedGroup>,
    rule: RecordingRule,
    expr: Expr,
    schedule: GroupSchedule,
    has_own_interval: bool,
}

impl BackfillRule {
    /// Reads the recording rules of the configured files, in stages of which each reads only the results of earlier ones.
    ///
    /// `groups` chooses groups by name, unless it is empty. `leases` are the names of the cluster's leases. `warn` gets what a ruler logs
    /// about the files.
    ///
    /// # Errors
    /// When a file or a chosen group is missing, a rule is invalid, or a rule reads its own results.
    pub fn load_stages(
        config: &RulerConfig,
        groups: &[String],
        leases: &[&str],
        mut warn: impl FnMut(String),
    ) -> Result<Vec<Vec<Self>>, RulerError> {
        let (files, unmatched) = load(config)?;
        let mut errors: Vec<String> =
            unmatched.iter().map(|pattern| format!("{}: there is no such file", pattern.display())).collect();
        let mut missing: BTreeSet<&String> = groups.iter().collect();
        let mut rules = Vec::new();
        for file in &files {
            file.file.warnings.iter().for_each(|warning| warn(format!("{}: {warning}", file.name)));
        }
        for (group, written) in
            files.iter().flat_map(|file| resolve(file, config).map(Arc::new).zip(&file.file.groups))
        {
            if !groups.is_empty() && !groups.contains(&group.name) {
                continue;
            }
            missing.remove(&group.name);
            let schedule =
                GroupSchedule::new(find_ruler_path(&group, leases), &group.name, group.interval_ms);
            for rule in group.recording_rules() {
                let expr =
                    promql::parse_with(&rule.expr, config.syntax.parser).expect("the file was checked");
                let rule = Self {
                    group: Arc::clone(&group),
                    rule: rule.clone(),
                    expr,
                    schedule,
                    has_own_interval: written.interval_ms.is_some(),
                };
                if !matches!(rule.expr.value_type(), ValueType::Scalar | ValueType::Vector) {
                    errors.push(format!("{rule}: only a scalar or an instant vector can be recorded"));
                }
                rules.push(rule);
            }
        }
        errors.extend(missing.iter().map(|name| format!("the files have no group {name:?}")));
        if errors.is_empty() { stages::arrange(rules) } else { Err(RulerError::Invalid(errors)) }
    }

    /// Returns the name of the recorded metric.
    pub fn metric(&self) -> &str {
        &self.rule.record
    }

    /// Returns the text of the expression.
    pub fn query(&self) -> &str {
        &self.rule.expr
    }

    /// Returns which clusters the rule reads.
    pub fn reads(&self) -> RuleReads {
        self.group.reads
    }

    /// Returns the time between two results.
    pub fn interval_ms(&self) -> i64 {
        self.group.interval_ms
    }

    /// Returns whether the rule's group states its interval.
    pub fn has_own_interval(&self) -> bool {
        self.has_own_interval
    }

    /// Returns the selectors of the expression.
    pub fn inputs(&self) -> impl Iterator<Item = &[Matcher]> {
        self.expr.selectors()
    }

    /// Returns a hash of all that decides the results of the rule's group.
    pub fn definition(&self) -> u64 {
        self.group.recording_definition()
    }

    /// Returns the first and the last time in a range for which a ruler would have stored a result by now; `None` if there is none.
    pub fn times_in(&self, range: BlockRange, now_ms: TimestampMs) -> Option<TimeRange> {
        let offset_ms = self.group.query_offset_ms;
        let first_ms = self.schedule.next_after(range.start + offset_ms - 1);
        let last_ms = self.schedule.next_after((range.end + offset_ms).min(now_ms) - 1) - self.interval_ms();
        (first_ms <= last_ms).then(|| TimeRange::new(first_ms - offset_ms, last_ms - offset_ms))
    }

    /// Returns a selector of all series that the rule can write.
    pub fn selector(&self, external: &ExternalLabels) -> Vec<Matcher> {
        let labels = self.rule.labels.iter();
        let labels =
            labels.map(|(name, value)| Matcher::equal(name.as_str(), external.displayed_value(name, value)));
        [Matcher::equal(METRIC_NAME, self.metric())].into_iter().chain(labels).collect()
    }

    /// Gives the series of a result the labels under which they are stored.
    ///
    /// # Errors
    /// When two series become one, or there are more than the group's limit. Over several times, that need not hold for any one of them.
    pub fn name_results<V>(
        &self,
        series: Vec<(LabelSet, V)>,
        external: &ExternalLabels,
    ) -> Result<Vec<(LabelSet, V)>, RulerError> {
        let series = series.into_iter().map(|(labels, value)| QuerySample { labels, value }).collect();
        name_results(series, &self.rule, external, self.group.limit)
    }

    /// Returns whether a range query would give other results than instant queries, since the expression refers to its range or step.
    pub fn needs_instant_queries(&self) -> bool {
        let is_moving = |at: Option<AtModifier>| matches!(at, Some(AtModifier::Start | AtModifier::End));
        self.expr.nodes().any(|(_, node)| match &node.kind {
            NodeKind::Selector(selector) => {
                is_moving(selector.at) || selector.offset.iter().any(refers_to_steps)
            }
            NodeKind::Range(_, range) => refers_to_steps(range),
            NodeKind::Subquery(subquery) => {
                let mut durations = subquery.step.iter().chain(&subquery.offset).chain([&subquery.range]);
                is_moving(subquery.at) || durations.any(refers_to_steps)
            }
            NodeKind::Call(function, _) => matches!(
                function.kind,
                FunctionKind::Start | FunctionKind::End | FunctionKind::Range | FunctionKind::Step
            ),
            _ => false,
        })
    }
}

impl fmt::Display for BackfillRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: group {:?}, rule {:?}", self.group.file, self.group.name, self.rule.record)
    }
}

/// Any computed duration counts, since it may call `step()` or `range()`.
fn refers_to_steps(duration: &DurationSpec) -> bool {
    matches!(duration, DurationSpec::Expression(_))
}

/// Returns the path under which rulers know a group's file, on which its evaluation times depend. The backfill may have been given a copy.
fn find_ruler_path<'a>(group: &'a LoadedGroup, leases: &[&'a str]) -> &'a str {
    let suffix = format!("/{}", group.name);
    let paths = leases.iter().filter_map(|lease| lease.strip_prefix("ruler/")?.strip_suffix(&suffix));
    let alike = paths.filter(|path| Path::new(path).file_name() == Path::new(&group.file).file_name());
    alike.min_by_key(|path| *path != group.file).unwrap_or(&group.file)
}
