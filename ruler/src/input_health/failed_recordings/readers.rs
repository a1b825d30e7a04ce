//! Follows the results of recording rules to the alerting rules that depend on them, also through further recording rules. Pure.

use std::collections::HashMap;
use std::sync::Arc;

use config::rules::{RecordingRule, RuleConfig};
use model::TimestampMs;

use super::RulePosition;
use crate::analysis::inputs::NamedSelector;
use crate::definitions::load::LoadedGroup;

/// A rule, by its group and its index in it.
type GroupRule<'a> = (&'a LoadedGroup, usize);

/// When a failed recording rule had its last result, and from when a reader lacks input for that reason.
#[derive(Clone, Copy)]
pub(super) struct InputLoss {
    pub(super) last_result_ms: TimestampMs,
    pub(super) missing_ms: TimestampMs,
}

/// Returns the alerting rules that depend on failed recording rules, each with its earliest loss of input.
pub(super) fn find_alerting_readers(
    groups: &[Arc<LoadedGroup>],
    failures: &HashMap<RulePosition, TimestampMs>,
    lookback_ms: i64,
) -> HashMap<RulePosition, InputLoss> {
    let mut unvisited: HashMap<&str, Vec<GroupRule<'_>>> = HashMap::new();
    let mut unvisited_with_patterns: Vec<GroupRule<'_>> = Vec::new();
    // Each comes with whether the loss is one only for readers with a range.
    let mut failed: Vec<(GroupRule<'_>, InputLoss, bool)> = Vec::new();
    for group in groups.iter().map(Arc::as_ref) {
        let mut position = (group.lease(), 0);
        for (index, inputs) in group.inputs.rules.iter().enumerate() {
            for metric in &inputs.metrics {
                unvisited.entry(metric).or_default().push((group, index));
            }
            if inputs.selectors.iter().any(NamedSelector::is_pattern) {
                unvisited_with_patterns.push((group, index));
            }
            position.1 = index;
            // After an edit, the position of a failure may be that of an alerting rule.
            if let (RuleConfig::Recording(_), Some(&last_ms)) = (&group.rules[index], failures.get(&position))
            {
                let loss = |missing_ms| InputLoss { last_result_ms: last_ms, missing_ms };
                failed.push(((group, index), loss(last_ms), true));
                failed.push(((group, index), loss(last_ms + lookback_ms), false));
            }
        }
    }
    // A stack, with the earliest loss on top. Its readers are all visited before the next loss, and each only once.
    failed.sort_by_key(|(_, loss, _)| std::cmp::Reverse(loss.missing_ms));
    let mut losses = HashMap::new();
    while let Some(((group, index), loss, needs_range)) = failed.pop() {
        let RuleConfig::Recording(rule) = &group.rules[index] else {
            losses.entry((group.lease(), index)).or_insert(loss);
            continue;
        };
        let notices =
            |(reader, at): GroupRule<'_>| !needs_range || !reader.inputs.rules[at].ranges_ms.is_empty();
        for readers in
            unvisited.get_mut(rule.record.as_str()).into_iter().chain([&mut unvisited_with_patterns])
        {
            let affected =
                readers.extract_if(.., |reader| notices(*reader) && may_read(*reader, group, rule));
            failed.extend(affected.map(|reader| (reader, loss, false)));
        }
    }
    losses
}

/// Returns whether a rule may select results of a recording rule. Many objectives share a name, and differ in their `labels`.
fn may_read((reader, index): GroupRule<'_>, group: &LoadedGroup, rule: &RecordingRule) -> bool {
    // A tenant must not be able to hold the alerts of others.
    let is_trusted = group
        .owner
        .as_ref()
        .is_none_or(|owner| reader.owner.as_ref().is_some_and(|other| other.tenant == owner.tenant));
    let inputs = &reader.inputs.rules[index];
    let agrees = |(name, value): &(String, String)| {
        rule.labels.get(name).is_none_or(|recorded| recorded.is_empty() || recorded == value)
    };
    let selects = |selector: &NamedSelector| {
        selector.name.matches(&rule.record) && selector.required_labels.iter().all(agrees)
    };
    is_trusted && inputs.selectors.iter().any(selects)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RulerConfig;
    use crate::definitions::load::{NamedFile, resolve};

    const RULES: &str = r#"
groups:
  - name: g
    rules:
      - {record: ratio, expr: x, labels: {slo: a}}
      - {record: ratio, expr: y, labels: {slo: b}}
      - {record: burn, expr: 'ratio{slo="a"} or burn'}
      - {alert: A, expr: 'ratio{slo="a", job="j"}'}
      - {alert: B, expr: 'up and ratio{slo="b"}'}
      - {alert: Any, expr: ratio}
      - {alert: Chained, expr: burn}
      - {alert: Other, expr: 'up or {__name__=~"rat|urn"}'}
      - {alert: Listed, expr: '{__name__=~"burn|fire"}'}
      - {alert: Prefix, expr: '{__name__=~"rat.*", slo="b"}'}
      - {record: slow, expr: z}
      - {record: mean, expr: 'avg_over_time(slow[1m])'}
      - {alert: Instant, expr: slow}
      - {alert: Range, expr: 'rate(slow[1m])'}
      - {alert: BehindRange, expr: mean}
"#;

    #[test]
    fn a_failure_reaches_the_alerts_that_may_read_its_results() {
        let file = config::rules::parse(RULES).expect("valid rules");
        let file = NamedFile { name: "r.yml".to_owned(), file, owner: None };
        let groups: Vec<_> = resolve(&file, &RulerConfig::default()).map(Arc::new).collect();
        for (failures, expected) in [
            (&[(0, 1)][..], "A 11, Any 11, Chained 11, Listed 11"),
            (&[(1, 1)], "Any 11, B 11, Prefix 11"),
            (&[(0, 2), (1, 1), (2, 3)], "A 12, Any 11, B 11, Chained 12, Listed 12, Prefix 11"),
            (&[(10, 1)], "BehindRange 1, Instant 11, Range 1"),
            (&[(3, 1), (99, 1)], ""),
        ] {
            let failures = failures
                .iter()
                .map(|(index, since_ms)| ((groups[0].lease(), *index), TimestampMs(*since_ms)));
            let mut starts: Vec<String> = find_alerting_readers(&groups, &failures.collect(), 10)
                .into_iter()
                .map(|((_, index), loss)| format!("{} {}", groups[0].rules[index].name(), loss.missing_ms.0))
                .collect();
            starts.sort();
            assert_eq!(starts.join(", "), expected);
        }
    }
}
