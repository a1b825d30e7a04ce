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
use crate::metrics::TemplateMetrics;
use crate::query::{QuerySample, RuleQueries};

/// The label with the rule's name.
const ALERT_NAME: &str = "alertname";
/// How many queries one alert may ask for, one after another.
const ROUNDS_MAX: usize = 10;
/// How many series the results to all templates of a rule may have together.
const ANSWERED_SERIES_MAX: usize = 1_000_000;
/// How many queries the templates of a rule may ask for, for all its alerts together.
const QUESTIONS_MAX: usize = 10_000;

/// The prefix that Prometheus adds to each template. Positions in error texts in annotations include it.
const DEFINITIONS: &str = "{{$labels := .Labels}}{{$externalLabels := .ExternalLabels}}\
                           {{$externalURL := .ExternalURL}}{{$value := .Value}}";

/// The context of all templates of a rule at one slot.
pub(crate) struct TemplateExpander {
    pub(crate) rule: AlertingRule,
    pub(crate) external_labels: ExternalLabels,
    pub(crate) external_url: String,
    pub(crate) slot_ms: TimestampMs,
    pub(crate) metrics: TemplateMetrics,
}

/// Templates by label or annotation, or their parse errors.
type ParsedTemplates<'a> = Vec<(&'a str, Result<AlertTemplate, TemplateError>)>;

/// Alerts of which some templates may have been expanded.
struct ExpansionRound {
    samples: Vec<QuerySample>,
    found: Vec<Option<FoundAlert>>,
    results: QueryResults,
    /// Queries that are not answered yet.
    requested: BTreeSet<String>,
    /// The labels that queries add to every series.
    added: ExternalLabels,
}

impl TemplateExpander {
    /// Creates an alert from each series of a result.
    ///
    /// # Errors
    /// [`RulerError::Worker`] when an expansion panicked. A template that fails expands to its error message.
    pub(crate) async fn expand<Q: RuleQueries>(
        self,
        samples: Vec<QuerySample>,
        queries: &Q,
    ) -> Result<Vec<FoundAlert>, RulerError> {
        if samples.is_empty() {
            return Ok(Vec::new());
        }
        let this = Arc::new(self);
        let mut answered = 0;
        let found = vec![None; samples.len()];
        let added =
            if Q::ADDS_EXTERNAL_LABELS { this.external_labels.clone() } else { ExternalLabels::default() };
        let mut round = ExpansionRound {
            samples,
            found,
            results: QueryResults::new(),
            requested: BTreeSet::new(),
            added,
        };
        for number in 0..=ROUNDS_MAX {
            let expander = Arc::clone(&this);
            let work = service::blocking(move || expander.run(round, number == ROUNDS_MAX));
            round = work.await.map_err(|_| RulerError::Worker("expanding templates"))?;
            if round.requested.is_empty() {
                break;
            }
            for query in std::mem::take(&mut round.requested) {
                let result = if answered > ANSWERED_SERIES_MAX || round.results.len() >= QUESTIONS_MAX {
                    Err("the templates of this rule exceed their query limit".to_owned())
                } else {
                    this.run_queries(&query, queries).await
                };
                answered += result.as_ref().map_or(0, Vec::len);
                round.results.insert(query, result);
            }
        }
        Ok(round.found.into_iter().flatten().collect())
    }

    async fn run_queries<Q: RuleQueries>(
        &self,
        query: &str,
        queries: &Q,
    ) -> Result<Vec<templates::QuerySample>, String> {
        let result = queries.ask(query, self.slot_ms).await.map_err(|error| error.to_string())?;
        let sample = |sample: QuerySample| templates::QuerySample {
            labels: pairs(&sample.labels),
            value: float(&sample.value),
        };
        Ok(result.into_iter().map(sample).collect())
    }

    /// Expands the remaining templates whose queries are answered. Slow for many alerts.
    fn run(&self, mut round: ExpansionRound, is_last: bool) -> ExpansionRound {
        let ExpansionRound { samples, found, results, requested, added } = &mut round;
        let templates = [self.parse(&self.rule.labels), self.parse(&self.rule.annotations)];
        for (sample, found) in samples.iter().zip(found).filter(|(_, found)| found.is_none()) {
            match self.alert(&templates, sample, results, added, is_last) {
                Ok(alert) => *found = Some(alert),
                Err(query) => drop(requested.insert(query)),
            }
        }
        round
    }

    fn parse<'a>(&self, texts: &'a BTreeMap<String, String>) -> ParsedTemplates<'a> {
        let name = self.template_name();
        texts.iter().map(|(label, text)| (label.as_str(), AlertTemplate::parse(&name, text))).collect()
    }

    /// Returns Prometheus's name for the rule's templates in messages.
    fn template_name(&self) -> String {
        format!("__alert_{}", self.rule.alert)
    }

    /// Creates an alert from one series; or returns the query that one of its templates asks for.
    fn alert(
        &self,
        [labels_of_rule, annotations_of_rule]: &[ParsedTemplates<'_>; 2],
        sample: &QuerySample,
        results: &QueryResults,
        added: &ExternalLabels,
        is_last: bool,
    ) -> Result<FoundAlert, String> {
        let value = float(&sample.value);
        let external: Vec<(String, String)> =
            self.external_labels.labels().iter().map(|(name, value)| (name.clone(), value.clone())).collect();
        let data = AlertData {
            labels: &pairs(&sample.labels),
            external_labels: &external,
            external_url: &self.external_url,
            value,
            now_ms: self.slot_ms.0,
        };
        let text = |template: &Result<AlertTemplate, TemplateError>| {
            let expanded = template.as_ref().map_err(TemplateError::clone);
            self.text(expanded.and_then(|template| template.expand(&data, results)), is_last)
        };
        let mut labels = sample.labels.to_builder();
        labels.remove(METRIC_NAME);
        for (name, template) in labels_of_rule {
            labels.set(*name, text(template)?);
        }
        labels.set(ALERT_NAME, &self.rule.alert);
        let annotations = annotations_of_rule.iter();
        let annotations = annotations.map(|(name, template)| Ok(((*name).to_owned(), text(template)?)));
        let annotations = annotations.collect::<Result<BTreeMap<_, _>, String>>()?;
        // The cluster's labels are not stored on alerts: senders put back those in force.
        let labels = added.canonical(&labels.build());
        Ok(FoundAlert { labels, annotations: Arc::new(annotations), value })
    }

    /// Returns a template's expansion, or the query that it asks for. A failed template expands to its error message, as in
    /// Prometheus.
    fn text(&self, expanded: Result<ExpandOutcome, TemplateError>, is_last: bool) -> Result<String, String> {
        let reason = match expanded {
            Ok(ExpandOutcome::Text(text)) => {
                self.metrics.expansions.inc();
                return Ok(text);
            }
            Ok(ExpandOutcome::Asks(query)) if !is_last => return Err(query),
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
        Ok(format!("<error expanding template: error executing template {name}: {reason}>"))
    }
}

/// Checks the templates of a rule; returns an error for each invalid one.
pub(crate) fn check_templates(rule: &AlertingRule) -> impl Iterator<Item = (String, TemplateError)> {
    let name = format!("__alert_{}", rule.alert);
    let labels = rule.labels.iter().map(|(label, text)| (format!("label {label:?}"), text));
    let annotations = rule.annotations.iter().map(|(label, text)| (format!("annotation {label:?}"), text));
    labels.chain(annotations).filter_map(move |(index, text)| {
        templates::check_alert_template(&name, text).err().map(|error| (index, error))
    })
}

fn pairs(labels: &LabelSet) -> Vec<(String, String)> {
    labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Returns the value that templates see; a histogram has none for them.
fn float(value: &SampleValue) -> f64 {
    match value {
        SampleValue::Float(value) => *value,
        SampleValue::Histogram(_) => 0.0,
    }
}

/// Returns the link to a rule's expression (Prometheus `util/strutil`, `TableLinkForExpression`), followed by `view`.
pub(crate) fn generator_url(external_url: &str, expr: &str, view: &str) -> Arc<str> {
    // Prometheus writes the expression as its parser prints it.
    let expr = promql::parse(expr).map_or_else(|_| expr.to_owned(), |expr| expr.to_string());
    let expr = escape_query(&expr);
    format!("{external_url}/graph?g0.expr={expr}&g0.tab=1{view}").into()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_lead_to_the_expression() {
        let link = generator_url("http://n/a", "up==0 and  on(x) y{z=\"ü &\"}", "");
        let expected =
            "http://n/a/graph?g0.expr=up+%3D%3D+0+and+on+%28x%29+y%7Bz%3D%22%C3%BC+%26%22%7D&g0.tab=1";
        assert_eq!(&*link, expected);
    }
}
