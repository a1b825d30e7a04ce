//! Finds from which time on the cluster still has the raw samples that a rule reads. Pure.

use cluster::{ControlState, SelectorRule};
use model::{MatchOp, Matcher, ShardId, TimestampMs};

/// Returns the time before which whole raw blocks of a shard may be gone.
pub(super) fn find_raw_start(state: &ControlState, shard: ShardId) -> TimestampMs {
    let catalogue = &state.catalogue;
    let retired_ms = catalogue.retired_until_ms(shard);
    if catalogue.selector_retention().is_none() {
        return retired_ms;
    }
    // Retention rules retire blocks too, but leave the other series in new ones. So the blocks that are left must tell.
    let blocks = || catalogue.active().filter(|meta| meta.shard == shard);
    let oldest_ms = blocks().filter(|meta| meta.resolution_ms == 0).map(|meta| meta.range.start).min();
    let oldest_ms = oldest_ms.unwrap_or(retired_ms);
    // Before a split, its series were in another shard.
    let lacking_ms = (state.shard_map.begun_ms(shard) < Some(oldest_ms)).then_some(oldest_ms);
    let downsampled = blocks().filter_map(|meta| catalogue.only_copy(meta)).map(|times| times.end);
    downsampled.chain(lacking_ms).max().unwrap_or(TimestampMs::MIN).min(retired_ms)
}

/// Returns the retention rule with the shortest time that a series of a selector may belong to.
pub(super) fn find_shortest_rule<'a>(
    rules: &'a [SelectorRule],
    selector: &[Matcher],
) -> Option<&'a SelectorRule> {
    let mut possible = Vec::new();
    for rule in rules {
        let verdicts: Vec<Option<bool>> =
            rule.matchers.iter().map(|text| decide(&text.compile().ok()?, selector)).collect();
        if !verdicts.contains(&Some(false)) {
            possible.push(rule);
        }
        // A series belongs to the first rule that selects it.
        if verdicts.iter().all(|verdict| *verdict == Some(true)) {
            break;
        }
    }
    possible.into_iter().filter(|rule| rule.keep_ms.is_some()).min_by_key(|rule| rule.keep_ms)
}

/// Returns whether all series of a selector satisfy a matcher, or none does; `None` if that is unknown.
fn decide(matcher: &Matcher, selector: &[Matcher]) -> Option<bool> {
    selector.iter().filter(|own| own.name == matcher.name).find_map(|own| match (own.op, matcher.op) {
        (MatchOp::Equal, _) => Some(matcher.matches(&own.value)),
        (_, MatchOp::Equal) if !own.matches(&matcher.value) => Some(false),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use cluster::MatcherText;

    use super::*;

    fn parse(selector: &str) -> Vec<Matcher> {
        promql::parse(selector).unwrap().selectors().next().unwrap().to_vec()
    }

    #[test]
    fn only_retention_rules_that_may_select_the_input_count() {
        let rules =
            [("{__name__=~'slo:.+'}", None), ("{__name__=~'debug_.+'}", Some(2)), ("{env='test'}", Some(7))];
        let rules = rules.map(|(selector, keep_ms)| SelectorRule {
            matchers: parse(selector).iter().map(MatcherText::from).collect(),
            keep_ms,
        });
        for (selector, expected) in [
            ("load{env='prod'}", None),
            ("load{env!='test'}", None),
            ("slo:load", None),
            ("load", Some(7)),
            ("debug_load", Some(2)),
            ("{job='a'}", Some(2)),
        ] {
            assert_eq!(
                find_shortest_rule(&rules, &parse(selector)).and_then(|rule| rule.keep_ms),
                expected,
                "{selector}"
            );
        }
    }
}
