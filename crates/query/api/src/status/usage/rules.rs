//! What the rules of a cluster read, by their expressions. That is known also of a rule that has never been evaluated. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use drops::Overlap;
use model::Matcher;
use model::labels::METRIC_NAME;
use promql::ParserOptions;
use promql::ast::NodeKind;
use serde::Serialize;

use super::outputs::{KeptLabels, trace_selectors};
use crate::sources::{Rule, RuleGroup, RuleKind};

/// A rule, as responses name it.
#[derive(Serialize)]
pub(super) struct ReadingRule {
    pub(super) file: String,
    pub(super) group: String,
    pub(super) name: String,
    #[serde(rename = "type")]
    kind: &'static str,
    /// The fixed labels of its results, if it records any.
    #[serde(skip)]
    recorded_labels: Option<BTreeMap<String, String>>,
}

/// A selector of a rule.
pub(super) struct RuleInput {
    /// The position of its rule.
    pub(super) rule: usize,
    matchers: Vec<Matcher>,
    kept: KeptLabels,
}

/// The selectors of some rules, by the metrics that they read.
#[derive(Default)]
pub(super) struct RuleIndex {
    pub(super) rules: Vec<ReadingRule>,
    selectors: Vec<RuleInput>,
    by_metric: HashMap<String, Vec<usize>>,
    with_pattern: Vec<usize>,
    /// The selectors that name no metric. They count only for the metrics that [`RuleIndex::add_metrics`] gives them.
    without_name: Vec<usize>,
    recorded: BTreeSet<String>,
    /// Why a rule's selectors are not known.
    pub(super) unknown: Vec<String>,
}

impl RuleIndex {
    pub(super) fn new(groups: &[RuleGroup]) -> Self {
        let mut index = Self::default();
        for group in groups {
            for rule in &group.rules {
                match list_selectors(rule) {
                    Some(selectors) => {
                        selectors.into_iter().for_each(|selector| index.add_selector(selector))
                    }
                    None => index
                        .unknown
                        .push(format!("the expression of the rule {} cannot be parsed", rule.name)),
                }
                let is_recording = rule.kind == RuleKind::Recording;
                index.recorded.extend(is_recording.then(|| rule.name.clone()));
                let kind = if is_recording { "recording" } else { "alerting" };
                index.rules.push(ReadingRule {
                    file: group.file.clone(),
                    group: group.name.clone(),
                    name: rule.name.clone(),
                    kind,
                    recorded_labels: is_recording.then(|| rule.labels.clone()),
                });
            }
        }
        index
    }

    /// Adds a selector of the rule that is pushed next.
    fn add_selector(&mut self, (selector, kept): (Vec<Matcher>, KeptLabels)) {
        let position = self.selectors.len();
        let naming = selector.iter().find(|matcher| drops::names_metrics(std::slice::from_ref(matcher)));
        match naming.map(Matcher::literal_values) {
            Some(Some(names)) => self.add_metrics(position, names.into_iter().map(str::to_owned)),
            Some(None) => self.with_pattern.push(position),
            None => self.without_name.push(position),
        }
        self.selectors.push(RuleInput { rule: self.rules.len(), matchers: selector, kept });
    }

    /// Returns the selectors that name no metric, with their positions.
    pub(super) fn list_without_name(&self) -> Vec<(usize, Vec<Matcher>)> {
        self.without_name
            .iter()
            .map(|position| (*position, self.selectors[*position].matchers.clone()))
            .collect()
    }

    /// Notes the metrics that a selector reads.
    pub(super) fn add_metrics(&mut self, selector: usize, metrics: impl IntoIterator<Item = String>) {
        metrics.into_iter().for_each(|metric| self.by_metric.entry(metric).or_default().push(selector));
    }

    /// Returns the metrics that the rules read.
    pub(super) fn list_metrics(&self) -> impl Iterator<Item = &str> {
        self.by_metric.keys().map(String::as_str)
    }

    /// Returns whether a rule records a metric. No entry drops the results of rules.
    pub(super) fn records(&self, metric: &str) -> bool {
        self.recorded.contains(metric)
    }

    /// Returns the metrics of which a rule asks for the series of an entry by their labels.
    pub(super) fn list_asked_metrics(&self, entry: &[Matcher]) -> impl Iterator<Item = &str> {
        let asks = move |position: &usize| {
            drops::find_overlap(&self.selectors[*position].matchers, entry) == Some(Overlap::Asked)
        };
        self.by_metric
            .iter()
            .filter(move |(_, positions)| positions.iter().any(asks))
            .map(|(metric, _)| metric.as_str())
    }

    /// Returns the selectors that may read those series of a metric that match `series`.
    pub(super) fn find_inputs(&self, metric: &str, series: &[Matcher]) -> Vec<&RuleInput> {
        let candidates = self.by_metric.get(metric).into_iter().flatten().chain(&self.with_pattern);
        let reads = |input: &&RuleInput| {
            input.matchers.iter().all(|matcher| *matcher.name != *METRIC_NAME || matcher.matches(metric))
                && drops::may_share_series(&input.matchers, series)
        };
        candidates.map(|position| &self.selectors[*position]).filter(reads).collect()
    }

    /// Returns the positions of the rules with such a selector.
    pub(super) fn find_readers(&self, metric: &str, series: &[Matcher]) -> BTreeSet<usize> {
        self.find_inputs(metric, series).into_iter().map(|input| input.rule).collect()
    }

    /// Returns the selector of the recorded series that may change when an input loses some series; `None` for an alerting rule.
    pub(super) fn find_changed(&self, input: &RuleInput, lost: &[Matcher]) -> Option<Vec<Matcher>> {
        let rule = &self.rules[input.rule];
        Some(input.kept.find_changed(&rule.name, rule.recorded_labels.as_ref()?, lost))
    }
}

/// Returns all that a rule may select; `None` if its expression cannot be parsed.
fn list_selectors(rule: &Rule) -> Option<Vec<(Vec<Matcher>, KeptLabels)>> {
    let expr = promql::parse_with(&rule.query, ParserOptions::everything()).ok()?;
    let mut metrics = BTreeSet::new();
    if expr
        .nodes()
        .any(|(_, node)| matches!(&node.kind, NodeKind::Call(function, _) if function.name == "info"))
    {
        metrics.insert("target_info");
    }
    if let RuleKind::Alerting { annotations, .. } = &rule.kind {
        // A template may put its query together, so each word of one that has a query counts as a metric.
        let templates = annotations
            .values()
            .chain(rule.labels.values())
            .filter(|text| text.contains("{{") && text.contains("query"));
        let is_separator = |letter: char| !letter.is_ascii_alphanumeric() && letter != '_' && letter != ':';
        metrics.extend(templates.flat_map(|text| text.split(is_separator)).filter(|word| !word.is_empty()));
    }
    let named =
        metrics.into_iter().map(|metric| (vec![Matcher::equal(METRIC_NAME, metric)], KeptLabels::NONE));
    Some(trace_selectors(&expr).into_iter().chain(named).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_reads_what_its_selectors_patterns_and_templates_may_match() {
        let annotations = [(
            "text".to_owned(),
            r#"{{ with printf "owner{a='%s'}" $labels.a | query }}{{ end }}"#.to_owned(),
        )]
        .into();
        let alerting = RuleKind::Alerting {
            state: String::new(),
            for_seconds: 0.0,
            keep_firing_for_seconds: 0.0,
            annotations,
            alerts: None,
        };
        let rules =
            ["queue{team='shop'}", "queue{team!='shop'}", "{__name__=~'que.*'}", "info(other)", "((", "up"]
                .map(|query| Rule { query: query.to_owned(), ..Rule::default() });
        let mut group = RuleGroup { rules: rules.into(), ..RuleGroup::default() };
        group.rules[5].kind = alerting;
        let index = RuleIndex::new(&[group]);
        assert_eq!(index.find_readers("queue", &[]), [0, 1, 2].into());
        assert_eq!(index.find_readers("queue", &[Matcher::equal("team", "shop")]), [0, 2].into());
        assert_eq!(index.find_readers("target_info", &[]), [3].into());
        assert_eq!(index.find_readers("owner", &[]), [5].into());
        assert_eq!((index.find_readers("unread", &[]).len(), index.unknown.len()), (0, 1));
    }
}
