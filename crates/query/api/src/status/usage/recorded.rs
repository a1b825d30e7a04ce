//! Extends `norn.dropped_series` to the recorded series whose input it drops, so that their readers are warned too. Pure.
//!
//! A rule counts only if its last evaluation was warned of the entry. Only that shows which tenants and clusters it reads.

use std::collections::BTreeSet;
use std::sync::Arc;

use config::norn::DROPPED_SERIES_MAX;
use drops::{DropEntry, DropList, Overlap};
use model::Matcher;
use model::labels::METRIC_NAME;
use promql::ParserOptions;

use super::format_selector;
use super::outputs::{KeptLabels, trace_selectors};
use crate::sources::{Rule, RuleKind};

/// Begins the reason of such an entry.
const REASON_PREFIX: &str = "its rule lacks input: ";
/// How much of a reason is looked for in a rule's warnings, which are cut.
const REASON_BYTES_MAX: usize = 200;
/// No series has this label, and no selector names it. So an entry with it counts as one about only some series of its metric.
const PARTLY_LABEL: &str = "__partly_dropped__";

/// Returns entries for the results of the rules that lose input to one of the lists, directly or through other rules. They only warn.
pub fn list_recorded_losses(rules: &[Rule], mut lists: Vec<Arc<DropList>>) -> Vec<DropEntry> {
    let is_warned =
        |rule: &&Rule| rule.blind_spots.warnings.iter().any(|warning| warning.contains(drops::SETTING));
    let mut inputs = Vec::new();
    for rule in rules.iter().filter(|rule| rule.kind == RuleKind::Recording).filter(is_warned) {
        let expr = promql::parse_with(&rule.query, ParserOptions::everything());
        inputs.extend(expr.iter().flat_map(trace_selectors).map(|(selector, kept)| (rule, selector, kept)));
    }
    let mut entries = Vec::new();
    let mut seen = BTreeSet::new();
    while entries.len() < DROPPED_SERIES_MAX {
        let mut found = Vec::new();
        for (rule, selector, kept) in &inputs {
            let overlaps = lists.iter().flat_map(|list| list.find_overlaps(selector, Overlap::Possible));
            found.extend(overlaps.filter_map(|(entry, _)| follow(rule, selector, kept, entry)));
        }
        found.retain(|entry| seen.insert((entry.text.clone(), entry.reason.clone(), entry.is_preview)));
        if found.is_empty() {
            break;
        }
        entries.extend_from_slice(&found);
        lists = vec![Arc::new(DropList::new(found, Default::default()))];
    }
    entries.truncate(DROPPED_SERIES_MAX);
    entries
}

/// Returns the entry for the results that one selector of a rule loses, if the rule was warned of that.
fn follow(rule: &Rule, selector: &[Matcher], kept: &KeptLabels, entry: &DropEntry) -> Option<DropEntry> {
    let reason = entry.reason.strip_prefix(REASON_PREFIX).unwrap_or(&entry.reason);
    let beginning = &reason[..reason.floor_char_boundary(REASON_BYTES_MAX)];
    rule.blind_spots.warnings.iter().find(|warning| warning.contains(beginning))?;
    let mut changed = kept.find_changed(&rule.name, &rule.labels, &entry.matchers);
    changed.retain(|matcher| *matcher.name != *PARTLY_LABEL);
    let is_settled = |matcher: &Matcher| {
        *matcher.name == *METRIC_NAME || selector.contains(matcher) || changed.contains(matcher)
    };
    if !entry.matchers.iter().all(is_settled) {
        changed.push(Matcher::equal(PARTLY_LABEL, ""));
    }
    DropEntry::new(&format_selector(&changed), changed, &format!("{REASON_PREFIX}{reason}"), entry.is_preview)
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse_drop_entry;
    use crate::sources::BlindSpots;

    #[test]
    fn a_loss_passes_through_the_rules_that_were_warned_of_it() {
        let rule = |(name, query, warning): (&str, &str, &str)| Rule {
            name: name.to_owned(),
            query: query.to_owned(),
            blind_spots: BlindSpots {
                warnings: vec![format!("{}: {warning}", drops::SETTING)],
                ..BlindSpots::default()
            },
            ..Rule::default()
        };
        let rules = [
            ("by_team", "sum by (team) (lost)", "why"),
            ("total", "sum(by_team) or total", "why"),
            ("of_dev", r#"sum(lost{team="dev"})"#, "why"),
            ("of_prod", r#"sum(by_team{team="prod"})"#, "why"),
            ("of_a_tenant", "sum(lost)", "another reason"),
        ]
        .map(rule);
        let entry = parse_drop_entry(r#"lost{team="dev"}"#, "why", false).expect("a valid entry");
        let found =
            list_recorded_losses(&rules, vec![Arc::new(DropList::new(vec![entry], Default::default()))]);
        let expected = [
            r#"{__name__="by_team",team="dev"}"#,
            r#"{__name__="of_dev"}"#,
            r#"{__name__="total",__partly_dropped__=""}"#,
        ];
        assert_eq!(Vec::from_iter(found.iter().map(|entry| entry.text.as_str())), expected);
        assert!(found.iter().all(|entry| entry.reason == "its rule lacks input: why"));
        assert_eq!(
            list_recorded_losses(&rules, Vec::new()),
            [],
            "a rule that reads itself keeps no loss alive"
        );
    }
}
