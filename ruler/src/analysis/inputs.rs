//! What the rules of a group read, and so which of them may be evaluated at the same time. Pure.

use std::collections::BTreeMap;
use std::ops::Range;

use config::rules::RuleConfig;
use model::labels::METRIC_NAME;
use model::{MatchOp, Matcher};
use promql::ast::NodeKind;
use promql::{Expr, ParserOptions};

use crate::analysis::needed_metrics::NeededMetrics;

/// The most rules of a run. Each is compared with all others, and a group may have tens of thousands.
const RUN_RULES_MAX: usize = 256;
/// How much memory a rule's patterns of metric names may keep, once they are compiled. Larger ones are forgotten.
const NAME_PATTERNS_BYTES_MAX: usize = 64 << 10;

/// The inputs of all rules of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupInputs {
    /// In the order of the rules.
    pub(crate) rules: Vec<RuleInputs>,
    /// The rules in their order, cut into runs in which none depends on another.
    pub(crate) independent: Vec<Range<usize>>,
}

/// The inputs of one rule.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RuleInputs {
    /// Whether it is an alerting rule that selects no series, such as `Watchdog`. Its alert says only that rules are evaluated,
    /// so it must end when they are not.
    pub(crate) is_heartbeat: bool,
    /// The ranges of its selectors and subqueries.
    pub(crate) ranges_ms: Vec<i64>,
    /// The metrics that its selectors name exactly.
    pub(crate) metrics: Vec<String>,
    pub(crate) selectors: Vec<NamedSelector>,
    pub(crate) needed: NeededMetrics,
}

/// A selector that gives the name of its metrics, exactly or by a pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NamedSelector {
    pub(crate) name: Matcher,
    /// The other labels that it compares with `=`, and their values.
    pub(crate) required_labels: Vec<(String, String)>,
}

/// What is kept of a rule's parsed expression, whose compiled patterns may take megabytes.
struct ParsedRule<'a> {
    rule: &'a RuleConfig,
    inputs: RuleInputs,
    /// Whether it may read more than the metrics of `inputs`, as `{job="x"}` does.
    reads_any_metric: bool,
}

impl GroupInputs {
    pub(crate) fn from_rules(rules: &[RuleConfig], options: ParserOptions) -> Self {
        let parsed: Vec<ParsedRule<'_>> = rules.iter().map(|rule| ParsedRule::new(rule, options)).collect();
        let mut independent: Vec<Range<usize>> = Vec::new();
        for (index, rule) in parsed.iter().enumerate() {
            match independent.last_mut().filter(|run| run.len() < RUN_RULES_MAX) {
                Some(run) if !parsed[run.clone()].iter().any(|other| rule.conflicts_with(other)) => {
                    run.end += 1
                }
                _ => independent.push(index..index + 1),
            }
        }
        Self { rules: parsed.into_iter().map(|rule| rule.inputs).collect(), independent }
    }
}

impl NamedSelector {
    fn from_matchers(matchers: &[Matcher]) -> Option<Self> {
        let name = matchers.iter().find(|matcher| &*matcher.name == METRIC_NAME && !matcher.is_negative())?;
        let required =
            matchers.iter().filter(|matcher| &*matcher.name != METRIC_NAME && matcher.op == MatchOp::Equal);
        let required_labels =
            required.map(|matcher| (matcher.name.to_string(), matcher.value.to_string())).collect();
        Some(Self { name: name.clone(), required_labels })
    }

    pub(crate) fn is_pattern(&self) -> bool {
        self.name.op == MatchOp::Regex
    }
}

impl<'a> ParsedRule<'a> {
    fn new(rule: &'a RuleConfig, options: ParserOptions) -> Self {
        // An uploaded rule may need a feature flag that is gone.
        let Ok(expr) = promql::parse_with(rule.expr(), options) else {
            return Self { rule, inputs: RuleInputs::default(), reads_any_metric: true };
        };
        let ranges = expr.nodes().filter_map(|(_, node)| match &node.kind {
            NodeKind::Range(_, range) => Some(range),
            NodeKind::Subquery(subquery) => Some(&subquery.range),
            _ => None,
        });
        let inputs = RuleInputs {
            is_heartbeat: matches!(rule, RuleConfig::Alerting(_)) && expr.selectors().next().is_none(),
            ranges_ms: ranges.filter_map(|range| range.resolve(0, 0).ok()).collect(),
            metrics: expr.selectors().filter_map(find_exact_name).collect(),
            selectors: list_named_selectors(&expr),
            needed: NeededMetrics::from_expr(&expr),
        };
        let reads_any_metric = inputs.metrics.len() < expr.selectors().count()
            || calls_info(&expr)
            || may_query_in_template(rule);
        Self { rule, inputs, reads_any_metric }
    }

    /// Returns whether the order of the two rules can change a result.
    fn conflicts_with(&self, other: &Self) -> bool {
        self.may_write_series_of(other) || self.reads_output_of(other) || other.reads_output_of(self)
    }

    /// Rules of one name write different series if they give a label different values, as alerts with two severities do.
    fn may_write_series_of(&self, other: &Self) -> bool {
        let differs = |(name, value): (&String, &String)| {
            other.labels().get(name).is_some_and(|other| other != value && is_fixed(value) && is_fixed(other))
        };
        self.rule.name() == other.rule.name() && !self.labels().iter().any(differs)
    }

    fn labels(&self) -> &BTreeMap<String, String> {
        match self.rule {
            RuleConfig::Recording(rule) => &rule.labels,
            RuleConfig::Alerting(rule) => &rule.labels,
        }
    }

    fn reads_output_of(&self, other: &Self) -> bool {
        match other.rule {
            RuleConfig::Recording(rule) => self.may_read(&rule.record),
            RuleConfig::Alerting(_) => self.may_read("ALERTS") || self.may_read("ALERTS_FOR_STATE"),
        }
    }

    /// When in doubt, this says yes: the two rules then only run one after the other.
    fn may_read(&self, metric: &str) -> bool {
        self.reads_any_metric || self.inputs.metrics.iter().any(|named| named == metric)
    }
}

/// A template can build its query at run time, so it may read anything.
fn may_query_in_template(rule: &RuleConfig) -> bool {
    let RuleConfig::Alerting(rule) = rule else { return false };
    rule.labels.values().chain(rule.annotations.values()).any(|text| text.contains("query"))
}

pub(crate) fn find_exact_name(selector: &[Matcher]) -> Option<String> {
    let name =
        selector.iter().find(|matcher| &*matcher.name == METRIC_NAME && matcher.op == MatchOp::Equal)?;
    Some(name.value.to_string())
}

fn list_named_selectors(expr: &Expr) -> Vec<NamedSelector> {
    let mut selectors: Vec<NamedSelector> =
        expr.selectors().filter_map(NamedSelector::from_matchers).collect();
    let patterns_bytes: usize = selectors.iter().map(|selector| selector.name.pattern_size_bytes()).sum();
    if patterns_bytes > NAME_PATTERNS_BYTES_MAX {
        selectors.retain(|selector| !selector.is_pattern());
    }
    selectors
}

/// `info()` reads series that no selector names.
fn calls_info(expr: &Expr) -> bool {
    expr.nodes().any(|(_, node)| matches!(&node.kind, NodeKind::Call(function, _) if function.name == "info"))
}

/// Returns whether all series of a rule have this value of a label: it is no template, and leaves no room for an external label.
fn is_fixed(value: &str) -> bool {
    !value.is_empty() && !value.contains("{{")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inputs(rules: &str) -> GroupInputs {
        let file =
            config::rules::parse(&format!("groups: [{{name: g, rules: [{rules}]}}]")).expect("valid rules");
        GroupInputs::from_rules(&file.groups[0].rules, ParserOptions::default())
    }

    #[test]
    fn rules_run_together_unless_one_can_see_or_overwrite_another() {
        let runs = |rules: &str| inputs(rules).independent.iter().map(Range::len).collect::<Vec<_>>();
        assert_eq!(
            runs(
                "{record: a, expr: up}, {record: b, expr: up}, {alert: A, expr: a > 1}, {alert: B, expr: b}"
            ),
            [2, 2]
        );
        assert_eq!(runs("{record: a, expr: b}, {record: b, expr: up}"), [1, 1], "a must see the former b");
        assert_eq!(runs("{record: a, expr: x}, {record: a, expr: y}"), [1, 1]);
        for (labels, expected) in
            [("s: low", &[2][..]), ("s: high", &[1, 1]), ("t: low", &[1, 1]), ("s: '{{ $value }}'", &[1, 1])]
        {
            let rules = format!(
                "{{alert: A, expr: x, labels: {{s: high}}}}, {{alert: A, expr: y, labels: {{{labels}}}}}"
            );
            assert_eq!(runs(&rules), expected, "{labels}");
        }
        assert_eq!(runs("{record: a, expr: up}, {record: b, expr: 'count({job=\"x\"})'}"), [1, 1]);
        assert_eq!(runs("{alert: A, expr: up}, {alert: B, expr: ALERTS}"), [1, 1]);
        assert_eq!(
            runs("{record: a, expr: up}, {alert: B, expr: up, annotations: {t: '{{ query \"a\" }}'}}"),
            [1, 1]
        );
    }

    #[test]
    fn a_heartbeat_selects_no_series() {
        let found =
            inputs("{alert: Watchdog, expr: vector(1)}, {alert: A, expr: 'max_over_time(rate(x[1m])[1h:])'}");
        let expected = [(true, vec![], vec![]), (false, vec![60_000, 3_600_000], vec!["x".to_owned()])];
        let rules = found.rules.into_iter().map(|rule| (rule.is_heartbeat, rule.ranges_ms, rule.metrics));
        assert_eq!(rules.collect::<Vec<_>>(), expected);
    }
}
