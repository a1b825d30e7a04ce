//! Finds which results of a recording rule change when some series of its input are lost. Pure.
//!
//! If a label passes from a selector to the results, then losing the series with one value changes only the results with that value.

use std::collections::BTreeMap;

use model::Matcher;
use model::labels::METRIC_NAME;
use promql::Expr;
use promql::ast::{NodeId, NodeKind, ValueType};

/// The labels that pass unchanged from a node to the results.
#[derive(Clone, Debug, Default)]
pub(super) struct KeptLabels {
    /// `None` for all.
    only: Option<Vec<String>>,
    except: Vec<String>,
}

impl KeptLabels {
    /// For an input that may change any result.
    pub(super) const NONE: Self = Self { only: Some(Vec::new()), except: Vec::new() };

    pub(super) fn contains(&self, label: &str) -> bool {
        let has = |labels: &Vec<String>| labels.iter().any(|one| one == label);
        label != METRIC_NAME && self.only.as_ref().is_none_or(has) && !has(&self.except)
    }

    fn restrict(&self, labels: &[String]) -> Self {
        Self {
            only: Some(labels.iter().filter(|label| self.contains(label)).cloned().collect()),
            except: Vec::new(),
        }
    }

    fn remove(&self, labels: &[String]) -> Self {
        Self { only: self.only.clone(), except: [&self.except, labels].concat() }
    }

    /// Returns the selector of the results that may change if the series of `lost` are missing from this input.
    pub(super) fn find_changed(
        &self,
        record: &str,
        fixed: &BTreeMap<String, String>,
        lost: &[Matcher],
    ) -> Vec<Matcher> {
        let mut changed = vec![Matcher::equal(METRIC_NAME, record)];
        changed.extend(fixed.iter().map(|(name, value)| Matcher::equal(name.as_str(), value.as_str())));
        changed.extend(
            lost.iter()
                .filter(|matcher| self.contains(&matcher.name) && !fixed.contains_key(&*matcher.name))
                .cloned(),
        );
        changed
    }
}

/// Returns each selector of an expression, with the labels that pass from it to the results.
pub(super) fn trace_selectors(expr: &Expr) -> Vec<(Vec<Matcher>, KeptLabels)> {
    let mut by_node = vec![KeptLabels::default(); expr.nodes().count()];
    let mut selectors = Vec::new();
    // Parents come before their children.
    for (id, node) in expr.nodes().rev() {
        let kept = std::mem::take(&mut by_node[id.index()]);
        let below = pass_through(expr, id, &kept);
        node.for_each_child(|child| by_node[child.index()] = below.clone());
        if let NodeKind::Selector(selector) = &node.kind {
            selectors.push((selector.matchers.clone(), kept));
        }
    }
    selectors
}

fn pass_through(expr: &Expr, id: NodeId, kept: &KeptLabels) -> KeptLabels {
    let read_label = |argument: Option<&NodeId>| match &expr.node(expr.unwrap_parens(*argument?)).kind {
        NodeKind::String(text) => Some(String::from_utf8_lossy(text).into_owned()),
        _ => None,
    };
    match &expr.node(id).kind {
        NodeKind::Aggregate(aggregate) if aggregate.op.as_str() == "count_values" => KeptLabels::NONE,
        NodeKind::Aggregate(aggregate) if aggregate.without => kept.remove(&aggregate.grouping),
        NodeKind::Aggregate(aggregate) => kept.restrict(&aggregate.grouping),
        NodeKind::Binary(binary) if binary.matching.on => kept.restrict(&binary.matching.labels),
        NodeKind::Binary(binary) => kept.remove(&binary.matching.labels),
        NodeKind::Call(..) if expr.type_of(id) == ValueType::Scalar => KeptLabels::NONE,
        NodeKind::Call(function, arguments) => match function.name {
            "absent" | "absent_over_time" | "info" | "histogram_quantiles" => KeptLabels::NONE,
            "histogram_quantile" | "histogram_fraction" => kept.remove(&["le".to_owned()]),
            "label_replace" | "label_join" => {
                read_label(arguments.get(1)).map_or(KeptLabels::NONE, |label| kept.remove(&[label]))
            }
            _ => kept.clone(),
        },
        _ => kept.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_is_kept_if_no_result_mixes_its_values() {
        for (query, expected) in [
            ("rate(lost[5m]) * 2", true),
            ("sum by (team) (lost)", true),
            ("sum without (pod) (lost) / other", true),
            ("other * on (team, pod) group_left (node) lost", true),
            ("histogram_quantile(0.9, sum by (le, team) (lost))", true),
            (r#"label_replace(lost, "a", "$1", "team", "(.*)")"#, true),
            ("sum(lost)", false),
            ("sum by (team) (sum without (team) (lost))", false),
            ("topk(3, lost)", false),
            ("other / scalar(lost)", false),
            ("other * on (node) group_left lost", false),
            ("other unless ignoring (team) lost", false),
            ("absent(lost)", false),
            (r#"label_replace(lost, "team", "$1", "a", "(.*)")"#, false),
        ] {
            let selectors = trace_selectors(&promql::parse(query).expect("a valid query"));
            let (_, kept) =
                selectors.iter().find(|(matchers, _)| &*matchers[0].value == "lost").expect("it is there");
            assert_eq!(kept.contains("team"), expected, "{query}");
        }
    }
}
