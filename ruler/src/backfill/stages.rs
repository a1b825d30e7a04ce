//! Orders recording rules so that each comes after those whose results it reads, whatever their groups and files. Pure.

use std::collections::BTreeSet;

use model::labels::METRIC_NAME;
use model::{MatchOp, Matcher};

use super::BackfillRule;
use crate::RulerError;

/// How a selector reaches the results of a rule.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Dependency {
    ByName,
    /// By a pattern, or without a name. Such a selector may match nearly any rule, so a circle through it is no error.
    Possible,
}

/// Returns as few stages as possible, each with its rules in their given order.
///
/// # Errors
/// When a rule reads its own results, directly or through others: each of its times would need the one before it to be stored.
pub(super) fn arrange(rules: Vec<BackfillRule>) -> Result<Vec<Vec<BackfillRule>>, RulerError> {
    let mut dependencies = BTreeSet::new();
    for (reader, rule) in rules.iter().enumerate() {
        for selector in rule.expr.selectors() {
            for (writer, other) in rules.iter().enumerate() {
                dependencies.extend(find_dependency(selector, other).map(|kind| (kind, writer, reader)));
            }
        }
    }
    let mut inputs = vec![Vec::new(); rules.len()];
    // Dependencies by name sort first, so that a circle is broken at one that is only possible.
    for (kind, writer, reader) in dependencies {
        if !reads(&inputs, writer, reader) {
            inputs[reader].push(writer);
        } else if kind == Dependency::ByName {
            return Err(RulerError::Invalid(vec![format!(
                "{}: it depends on its own results by reading {}, and cannot be backfilled: leave it out",
                rules[reader],
                rules[writer].metric()
            )]));
        }
    }
    let mut waiting: Vec<Option<BackfillRule>> = rules.into_iter().map(Some).collect();
    let mut stages = Vec::new();
    while waiting.iter().any(Option::is_some) {
        let is_ready = |index: &usize| inputs[*index].iter().all(|input| waiting[*input].is_none());
        let ready: Vec<usize> = (0..waiting.len()).filter(is_ready).collect();
        stages.push(ready.into_iter().filter_map(|index| waiting[index].take()).collect());
    }
    Ok(stages)
}

fn find_dependency(selector: &[Matcher], writer: &BackfillRule) -> Option<Dependency> {
    let may_match = |matcher: &Matcher| match &*matcher.name {
        METRIC_NAME => matcher.matches(writer.metric()),
        // An empty value leaves room for an external label.
        name => writer.rule.labels.get(name).is_none_or(|value| value.is_empty() || matcher.matches(value)),
    };
    let has_name =
        selector.iter().any(|matcher| &*matcher.name == METRIC_NAME && matcher.op == MatchOp::Equal);
    selector.iter().all(may_match).then_some(if has_name { Dependency::ByName } else { Dependency::Possible })
}

/// Returns whether one rule is another, or reads it directly or through further rules.
fn reads(inputs: &[Vec<usize>], reader: usize, writer: usize) -> bool {
    let mut seen = BTreeSet::from([reader]);
    let mut open = vec![reader];
    while let Some(index) = open.pop() {
        open.extend(inputs[index].iter().filter(|input| seen.insert(**input)));
    }
    seen.contains(&writer)
}
