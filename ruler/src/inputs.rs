//! What the rules of a group read, and so which of them may be evaluated at the same time. Pure.

use std::collections::BTreeMap;
use std::ops::Range;

use config::rules::RuleConfig;
use model::labels::METRIC_NAME;
use model::{MatchOp, Matcher};
use promql::ast::NodeKind;
use promql::{Expr, ParserOptions};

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
}

/// A rule with its parsed expression; files are checked when they are read, so there is one.
struct ParsedRule<'a> {
    rule: &'a RuleConfig,
    expr: Option<Expr>,
}

impl GroupInputs {
    pub(crate) fn from_rules(rules: &[RuleConfig], options: ParserOptions) -> Self {
        let parsed: Vec<ParsedRule<'_>> = rules
            .iter()
            .map(|rule| ParsedRule { rule, expr: promql::parse_with(rule.expr(), options).ok() })
            .collect();
        let mut independent: Vec<Range<usize>> = Vec::new();
        for (index, rule) in parsed.iter().enumerate() {
            match independent.last_mut() {
                Some(run) if !parsed[run.clone()].iter().any(|other| rule.conflicts_with(other)) => {
                    run.end += 1
                }
                _ => independent.push(index..index + 1),
            }
        }
        Self { rules: parsed.iter().map(ParsedRule::inputs).collect(), independent }
    }
}

impl ParsedRule<'_> {
    fn inputs(&self) -> RuleInputs {
        let Some(expr) = &self.expr else { return RuleInputs::default() };
        let ranges = expr.nodes().filter_map(|(_, node)| match &node.kind {
            NodeKind::Range(_, range) => Some(range),
            NodeKind::Subquery(subquery) => Some(&subquery.range),
            _ => None,
        });
        let matchers = expr.selectors().flatten();
        let names = matchers.filter(|matcher| &*matcher.name == METRIC_NAME && matcher.op == MatchOp::Equal);
        RuleInputs {
            is_heartbeat: matches!(self.rule, RuleConfig::Alerting(_)) && expr.selectors().next().is_none(),
            ranges_ms: ranges.filter_map(|range| range.resolve(0, 0).ok()).collect(),
            metrics: names.map(|matcher| matcher.value.to_string()).collect(),
        }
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
        let Some(expr) = &self.expr else { return true };
        self.may_query_in_template()
            || calls_info(expr)
            || expr.selectors().any(|selector| may_select(selector, metric))
    }

    /// A template can build its query at run time, so it may read anything.
    fn may_query_in_template(&self) -> bool {
        let RuleConfig::Alerting(rule) = self.rule else { return false };
        rule.labels.values().chain(rule.annotations.values()).any(|text| text.contains("query"))
    }
}

fn may_select(selector: &[Matcher], metric: &str) -> bool {
    selector.iter().all(|matcher| &*matcher.name != METRIC_NAME || matcher.matches(metric))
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
        assert_eq!(
            found.rules,
            expected.map(|(is_heartbeat, ranges_ms, metrics)| RuleInputs {
                is_heartbeat,
                ranges_ms,
                metrics
            })
        );
    }
}
