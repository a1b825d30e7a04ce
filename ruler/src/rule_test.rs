//! Evaluates rules over samples in memory, one time after another, for rule tests.
//!
//! The steps are those of a ruler: the same templates, the same states of alerts, the same names of results. There is no
//! cluster, no alerts are sent, and the caller sets the time. It differs as `promtool test rules` does: every group is
//! evaluated at every step, whatever its own interval is.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use alerts::{AlertAnnotations, AlertState, RuleAlerts, RuleOptions};
use config::rules::{RuleConfig, RuleFile};
use model::{LabelSet, SampleValue, TimestampMs, stale_nan};
use promql::notation::{DuplicateSample, MemoryStorage};
use promql::{Engine, QueryOptions, QueryValue};
use selection::ExternalLabels;
use service::chain;
use storage::Queryable;

use crate::alerting::expand::TemplateExpander;
use crate::definitions::load::{LoadedGroup, NamedFile, resolve};
use crate::evaluator::record::name_results;
use crate::metrics::TemplateMetrics;
use crate::query::{QuerySample, RuleQueries};
use crate::{AlertSettings, RulerConfig, RulerError};

/// Settings for all rules of a [`RuleTester`].
#[derive(Clone, Debug, Default)]
pub struct RuleTestOptions {
    /// How far apart the evaluations are.
    pub interval_ms: i64,
    /// `$externalLabels` of templates.
    pub external_labels: BTreeMap<String, String>,
    /// `$externalURL` of templates.
    pub external_url: String,
}

/// A rule that could not be evaluated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("rule: {rule}, time: {}, err: {reason}", templates::GoDuration(eval_ms.0.saturating_mul(1_000_000)))]
pub struct RuleFailure {
    /// Name of the rule.
    pub rule: String,
    /// Time of the failed evaluation.
    pub eval_ms: TimestampMs,
    /// Error of the evaluation.
    pub reason: String,
}

/// Evaluates rules over samples in memory.
pub struct RuleTester {
    engine: Engine,
    memory: MemoryStorage,
    options: RuleTestOptions,
    groups: Vec<(LoadedGroup, Vec<RuleProgress>)>,
    /// The last evaluation; later samples are not visible.
    eval_ms: TimestampMs,
}

/// The state of a rule between two evaluations.
#[derive(Default)]
struct RuleProgress {
    alerts: RuleAlerts,
    /// The series that were written and not ended.
    written: HashSet<LabelSet>,
}

/// Answers queries from memory.
struct MemoryQueries<'a> {
    engine: &'a Engine,
    data: Arc<dyn Queryable>,
}

impl RuleQueries for MemoryQueries<'_> {
    const ADDS_EXTERNAL_LABELS: bool = false;

    async fn ask(&self, query: &str, time_ms: TimestampMs) -> Result<Vec<QuerySample>, RulerError> {
        let options = QueryOptions::default();
        let result = self.engine.instant(Arc::clone(&self.data), query, time_ms, &options).await;
        let result =
            result.map_err(|error| RulerError::Query { kind: error.kind(), message: error.to_string() })?;
        match result.value {
            QueryValue::Scalar { value, .. } => {
                Ok(vec![QuerySample { labels: LabelSet::empty(), value: SampleValue::Float(value) }])
            }
            QueryValue::Vector(samples) => {
                let sample = |sample: promql::VectorSample| {
                    let value = sample.histogram.map(SampleValue::Histogram);
                    let value = value.unwrap_or(SampleValue::Float(sample.value));
                    QuerySample { labels: sample.labels, value }
                };
                Ok(samples.into_iter().map(sample).collect())
            }
            QueryValue::String { .. } | QueryValue::Matrix(_) => Err(RulerError::Query {
                kind: model::ErrorKind::Invalid,
                message: "rule result is not a vector or scalar".to_owned(),
            }),
        }
    }
}

impl RuleTester {
    /// Prepares the rules of files, each with its name. Groups are evaluated in the order of `order`, which names some of them; the
    /// others come together with its first one.
    pub fn new(
        engine: Engine,
        memory: MemoryStorage,
        files: &[(String, RuleFile)],
        order: &[String],
        options: RuleTestOptions,
    ) -> Self {
        let config = RulerConfig::default();
        let mut groups = Vec::new();
        for (name, file) in files {
            let file = NamedFile { name: name.clone(), file: file.clone(), owner: None };
            groups.extend(resolve(&file, &config).map(|group| {
                let rules = group.rules.iter().map(|_| RuleProgress::default()).collect();
                (group, rules)
            }));
        }
        let rank = |group: &LoadedGroup| order.iter().position(|name| *name == group.name).unwrap_or(0);
        groups.sort_by_key(|(group, _)| rank(group));
        Self { engine, memory, options, groups, eval_ms: TimestampMs::MIN }
    }

    /// Evaluates all rules at one time; returns those that failed.
    pub async fn evaluate(&mut self, eval_ms: TimestampMs) -> Vec<RuleFailure> {
        self.eval_ms = eval_ms;
        let Self { engine, memory, options, groups, .. } = self;
        let mut failures = Vec::new();
        for (group, rules) in groups {
            let time_ms = eval_ms - group.query_offset_ms;
            for (rule, progress) in group.rules.iter().zip(rules) {
                let queries = MemoryQueries { engine, data: memory.snapshot_until(eval_ms) };
                let series =
                    progress.evaluate(rule, (eval_ms, time_ms), group.limit, options, &queries).await;
                drop(queries);
                let stored = match series {
                    Ok(series) => progress.store(memory, series, time_ms).map_err(|error| chain(&error)),
                    Err(error) => Err(chain(&error)),
                };
                if let Err(reason) = stored {
                    failures.push(RuleFailure { rule: rule.name().to_owned(), eval_ms, reason });
                }
            }
        }
        failures
    }

    /// Returns the firing alerts with this name, from all groups.
    pub fn firing(&self, name: &str) -> Vec<(LabelSet, AlertAnnotations)> {
        let rules = self.groups.iter().flat_map(|(group, rules)| group.rules.iter().zip(rules));
        let with_name =
            rules.filter(|(rule, _)| matches!(rule, RuleConfig::Alerting(rule) if rule.alert == name));
        let active = with_name.flat_map(|(_, progress)| progress.alerts.active());
        let firing = active.filter(|(_, alert)| alert.stage.state() == AlertState::Firing);
        firing.map(|(labels, alert)| (labels.clone(), Arc::clone(&alert.annotations))).collect()
    }

    /// Returns all samples up to the last evaluation, including those that rules wrote.
    pub fn data(&self) -> Arc<dyn Queryable> {
        self.memory.snapshot_until(self.eval_ms)
    }
}

impl RuleProgress {
    /// Returns the series that a rule produces at an evaluation; its query may be evaluated at another time.
    async fn evaluate(
        &mut self,
        rule: &RuleConfig,
        (eval_ms, time_ms): (TimestampMs, TimestampMs),
        limit: u64,
        options: &RuleTestOptions,
        queries: &MemoryQueries<'_>,
    ) -> Result<Vec<(LabelSet, SampleValue)>, RulerError> {
        let result = queries.ask(rule.expr(), time_ms).await?;
        let rule = match rule {
            RuleConfig::Recording(rule) => {
                return name_results(result, rule, &ExternalLabels::default(), limit);
            }
            RuleConfig::Alerting(rule) => rule,
        };
        let expander = TemplateExpander {
            memory: None,
            rule: rule.clone(),
            external_labels: ExternalLabels::new(&options.external_labels),
            external_url: options.external_url.clone(),
            eval_ms,
            metrics: TemplateMetrics::default(),
        };
        let found = expander.expand(result, queries).await?;
        let ms = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
        let rule_options = RuleOptions {
            for_ms: ms(rule.for_ms),
            keep_firing_for_ms: ms(rule.keep_firing_for_ms),
            limit,
            interval_ms: options.interval_ms,
            ..RuleOptions::default()
        };
        self.alerts.evaluate(found, eval_ms, &rule_options, &AlertSettings::default().times)?;
        let series = self.alerts.series().into_iter();
        Ok(series.map(|(labels, value)| (labels, SampleValue::Float(value))).collect())
    }

    /// Stores series, and ends those that have disappeared.
    fn store(
        &mut self,
        memory: &mut MemoryStorage,
        series: Vec<(LabelSet, SampleValue)>,
        time_ms: TimestampMs,
    ) -> Result<(), DuplicateSample> {
        let mut written = HashSet::new();
        let mut outcome = Ok(());
        for (labels, value) in series {
            match memory.append(labels.clone(), time_ms, value) {
                Ok(()) => drop(written.insert(labels)),
                Err(conflict) => outcome = Err(conflict),
            }
        }
        for labels in self.written.difference(&written) {
            // Another rule may write the same series by now.
            let _ = memory.append(labels.clone(), time_ms, SampleValue::Float(stale_nan()));
        }
        self.written = written;
        outcome
    }
}
