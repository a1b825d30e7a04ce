//! From a query's result to alerts: labels and annotations are templates.
//!
//! A template may ask for the result of another query. All alerts of a rule are expanded in rounds: the queries of one round
//! are answered before the next.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use alerts::FoundAlert;
use cluster::ControlState;
use config::http_url::escape_query;
use config::rules::AlertingRule;
use config::rules::RuleScope;
use model::labels::METRIC_NAME;
use model::{LabelSet, SampleValue, TimestampMs};
use selection::ExternalLabels;
use templates::{AlertData, AlertTemplate, ExpandOutcome, QueryResults, TemplateError};
use tracing::warn;

use crate::RulerError;
use crate::memory::TextMemory;
use crate::metrics::TemplateMetrics;
use crate::query::{QuerySample, RuleQueries};

/// The label with the rule's name.
const ALERT_NAME: &str = "alertname";
/// How many queries one alert may ask for, one after another.
const ROUNDS_MAX: usize = 10;
/// How many series the results to all templates of a rule may have together.
const ANSWERED_SERIES_MAX: usize = 1_000_000;
/// How many queries the templates of a rule may ask for, for all its alerts together.
const QUERIES_MAX: usize = 10_000;

/// The prefix that Prometheus adds to each template. Positions in error texts in annotations include it.
const DEFINITIONS: &str = "{{$labels := .Labels}}{{$externalLabels := .ExternalLabels}}\
                           {{$externalURL := .ExternalURL}}{{$value := .Value}}";

/// The beginning of the text that a failed template expands to.
pub(crate) const FAILURE_PREFIX: &str = "<error expanding template: ";

/// The context of all templates of a rule at one evaluation.
pub(crate) struct TemplateExpander {
    pub(crate) rule: AlertingRule,
    pub(crate) external_labels: ExternalLabels,
    pub(crate) external_url: String,
    pub(crate) eval_ms: TimestampMs,
    pub(crate) metrics: TemplateMetrics,
    /// `None` in unit tests of rules, which have no memory limit.
    pub(crate) memory: Option<Arc<TextMemory>>,
}

/// Templates by label or annotation, or their parse errors.
type ParsedTemplates<'a> = Vec<(&'a str, Result<AlertTemplate, TemplateError>)>;

/// All templates of a rule.
struct RuleTemplates<'a> {
    labels: ParsedTemplates<'a>,
    annotations: ParsedTemplates<'a>,
}

/// A template cannot be expanded before this query is answered.
struct NeedsQuery(String);

/// What one round passes on to the next.
struct ExpansionRound {
    samples: Vec<QuerySample>,
    /// The alert of each sample, once all its templates are expanded.
    alerts: Vec<Option<FoundAlert>>,
    results: QueryResults,
    /// Queries that are not answered yet.
    requested: BTreeSet<String>,
    /// The labels that queries add to every series.
    added_labels: ExternalLabels,
    /// In the last round, a template that asks for yet another query fails.
    is_last: bool,
}

impl TemplateExpander {
    /// Creates an alert from each series of a result.
    ///
    /// # Errors
    /// [`RulerError::Memory`], or [`RulerError::Worker`] when an expansion panicked. A template that fails expands to its error message.
    pub(crate) async fn expand<Q: RuleQueries>(
        self,
        samples: Vec<QuerySample>,
        queries: &Q,
    ) -> Result<Vec<FoundAlert>, RulerError> {
        if samples.is_empty() {
            return Ok(Vec::new());
        }
        let this = Arc::new(self);
        let mut answered_series = 0;
        let alerts = vec![None; samples.len()];
        let added_labels =
            if Q::ADDS_EXTERNAL_LABELS { this.external_labels.clone() } else { ExternalLabels::default() };
        let mut round = ExpansionRound {
            samples,
            alerts,
            results: QueryResults::new(),
            requested: BTreeSet::new(),
            added_labels,
            is_last: false,
        };
        for number in 0..=ROUNDS_MAX {
            round.is_last = number == ROUNDS_MAX;
            let expander = Arc::clone(&this);
            let work = service::blocking(move || expander.run_round(round));
            round = work.await.map_err(|_| RulerError::Worker("expanding templates"))??;
            if round.requested.is_empty() {
                break;
            }
            for query in std::mem::take(&mut round.requested) {
                let result = if answered_series > ANSWERED_SERIES_MAX || round.results.len() >= QUERIES_MAX {
                    Err("the templates of this rule exceed their query limit".to_owned())
                } else {
                    this.run_query(&query, queries).await
                };
                answered_series += result.as_ref().map_or(0, Vec::len);
                round.results.insert(query, result);
            }
        }
        Ok(round.alerts.into_iter().flatten().collect())
    }

    async fn run_query<Q: RuleQueries>(
        &self,
        query: &str,
        queries: &Q,
    ) -> Result<Vec<templates::QuerySample>, String> {
        let result = queries.ask(query, self.eval_ms).await.map_err(|error| error.to_string())?;
        let samples = result.into_iter().map(|sample| templates::QuerySample {
            labels: to_pairs(&sample.labels),
            value: to_template_value(&sample.value),
        });
        Ok(samples.collect())
    }

    /// Expands the remaining templates whose queries are answered. Slow for many alerts.
    fn run_round(&self, mut round: ExpansionRound) -> Result<ExpansionRound, RulerError> {
        let series = round.samples.len();
        let reserved = self.memory.as_ref().map(|memory| memory.reserve_templates(&self.rule));
        let _reservation = reserved.transpose().map_err(|source| RulerError::Memory { series, source })?;
        let templates = RuleTemplates {
            labels: self.parse(&self.rule.labels),
            annotations: self.parse(&self.rule.annotations),
        };
        for (index, sample) in round.samples.iter().enumerate() {
            if round.alerts[index].is_some() {
                continue;
            }
            match self.create_alert(&templates, sample, &round) {
                Ok(alert) => {
                    if let Some(memory) = &self.memory {
                        memory
                            .reserve(index, sample, &alert)
                            .map_err(|source| RulerError::Memory { series, source })?;
                    }
                    round.alerts[index] = Some(alert);
                }
                Err(NeedsQuery(query)) => {
                    round.requested.insert(query);
                }
            }
        }
        Ok(round)
    }

    fn parse<'a>(&self, texts: &'a BTreeMap<String, String>) -> ParsedTemplates<'a> {
        let name = self.template_name();
        texts.iter().map(|(label, text)| (label.as_str(), AlertTemplate::parse(&name, text))).collect()
    }

    /// Returns Prometheus's name for the rule's templates in messages.
    fn template_name(&self) -> String {
        format!("__alert_{}", self.rule.alert)
    }

    fn create_alert(
        &self,
        templates: &RuleTemplates<'_>,
        sample: &QuerySample,
        round: &ExpansionRound,
    ) -> Result<FoundAlert, NeedsQuery> {
        let value = to_template_value(&sample.value);
        let external: Vec<(String, String)> =
            self.external_labels.labels().iter().map(|(name, value)| (name.clone(), value.clone())).collect();
        let data = AlertData {
            labels: &to_pairs(&sample.labels),
            external_labels: &external,
            external_url: &self.external_url,
            value,
            now_ms: self.eval_ms.0,
        };
        let mut labels = sample.labels.to_builder();
        labels.remove(METRIC_NAME);
        for (name, template) in &templates.labels {
            labels.set(*name, self.expand_template(template, &data, round)?);
        }
        labels.set(ALERT_NAME, &self.rule.alert);
        let mut annotations = BTreeMap::new();
        for (name, template) in &templates.annotations {
            annotations.insert((*name).to_owned(), self.expand_template(template, &data, round)?);
        }
        // The cluster's labels are not stored on alerts: senders put back those in force.
        let labels = round.added_labels.canonical(&labels.build());
        Ok(FoundAlert { labels, annotations: Arc::new(annotations), value })
    }

    /// A template that fails expands to its error message, as in Prometheus.
    fn expand_template(
        &self,
        template: &Result<AlertTemplate, TemplateError>,
        data: &AlertData<'_>,
        round: &ExpansionRound,
    ) -> Result<String, NeedsQuery> {
        let expanded = match template {
            Ok(template) => template.expand(data, &round.results),
            Err(error) => Err(error.clone()),
        };
        let reason = match expanded {
            Ok(ExpandOutcome::Text(text)) => {
                self.metrics.expansions.inc();
                return Ok(text);
            }
            Ok(ExpandOutcome::Asks(query)) if !round.is_last => return Err(NeedsQuery(query)),
            Ok(ExpandOutcome::Asks(_)) => format!("it asks for more than {ROUNDS_MAX} queries"),
            Err(error) if error.line == 1 => {
                TemplateError { column: error.column + DEFINITIONS.len(), ..error }.to_string()
            }
            Err(error) => error.to_string(),
        };
        self.metrics.expansions.inc();
        self.metrics.failures.inc();
        warn!(rule = self.rule.alert, error = reason, "expanding a template of an alerting rule failed");
        let name = self.template_name();
        Ok(format!("{FAILURE_PREFIX}error executing template {name}: {reason}>"))
    }
}

fn to_pairs(labels: &LabelSet) -> Vec<(String, String)> {
    labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Returns the value that templates see; a histogram has none for them.
fn to_template_value(value: &SampleValue) -> f64 {
    match value {
        SampleValue::Float(value) => *value,
        SampleValue::Histogram(_) => 0.0,
    }
}

/// Returns the parameters with which a query sees what a rule of this cluster sees.
pub(crate) fn view_parameters(state: &ControlState, scope: Option<RuleScope>) -> String {
    // Without external labels, queries match as rules do.
    let Some(settings) = state.settings.as_ref().filter(|settings| !settings.external_labels.is_empty())
    else {
        return String::new();
    };
    let label = settings.external_labels.get("cluster").filter(|value| !value.is_empty());
    let name = escape_query(label.unwrap_or(&settings.name));
    match scope {
        Some(RuleScope::All) => String::new(),
        Some(RuleScope::Own) => format!("&as_cluster={name}"),
        None => format!("&as_cluster={name}&as_rule=true"),
    }
}
