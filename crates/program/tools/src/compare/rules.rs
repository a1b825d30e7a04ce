//! Compares the loaded rules by name. Their files and groups may differ.

use std::collections::BTreeMap;

use promql::ParserOptions;
use serde::Deserialize;

use super::Comparison;
use super::queries::ComparedQuery;
use super::report::{Cause, ComparisonReport};
use super::servers::{ApiLabels, ServerPair};
use crate::cli::CompareCheck::Rules;

#[derive(Deserialize)]
struct GroupList {
    groups: Option<Vec<Group>>,
}

#[derive(Deserialize)]
struct Group {
    rules: Option<Vec<Rule>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rule {
    name: String,
    query: String,
    /// The seconds of `for`.
    duration: f64,
    keep_firing_for: f64,
    labels: Option<ApiLabels>,
    health: String,
    last_error: String,
}

/// The rules of one name, by the text of what decides their output.
type RulesByDefinition = BTreeMap<String, Rule>;

/// Returns the expressions of the old server's rules, for the check of answers.
pub(super) async fn compare(
    comparison: &Comparison<'_>,
    report: &mut ComparisonReport,
) -> Vec<ComparedQuery> {
    let servers = &comparison.servers;
    let rules = match servers.get::<GroupList>("/api/v1/rules", &[("exclude_alerts", "true")]).await {
        Ok(lists) => lists.map(|list| index_by_name(list, servers)),
        Err(failure) => {
            report.add_failure(Rules, "all", failure);
            return Vec::new();
        }
    };
    if rules.old.is_empty() {
        report.add_not_compared(Rules, "all", "OLD has no rules");
    }
    let mut queries = Vec::new();
    for (name, old_rules) in &rules.old {
        for (definition, old) in old_rules {
            queries.push(ComparedQuery { origin: format!("rule {name}"), text: old.query.clone() });
            match find_difference(definition, old_rules, rules.new.get(name)) {
                Some((cause, detail)) => {
                    report.add_difference(Rules, cause, name, detail);
                    report.blame_name(name, "", cause);
                }
                None => report.add_same(Rules, 1),
            }
        }
    }
    for name in rules.new.keys().filter(|name| !rules.old.contains_key(*name)) {
        report.add_difference(Rules, Cause::OnlyInNew, name, "a rule".to_owned());
        report.blame_name(name, "", Cause::OnlyInNew);
    }
    queries
}

fn index_by_name(list: GroupList, servers: &ServerPair) -> BTreeMap<String, RulesByDefinition> {
    let mut rules: BTreeMap<String, RulesByDefinition> = BTreeMap::new();
    for rule in list.groups.into_iter().flatten().flat_map(|group| group.rules.unwrap_or_default()) {
        rules.entry(rule.name.clone()).or_default().insert(write_definition(&rule, servers), rule);
    }
    rules
}

fn write_definition(rule: &Rule, servers: &ServerPair) -> String {
    // Servers format expressions in their own ways.
    let expression = promql::parse_with(&rule.query, ParserOptions::everything());
    let mut text = expression.map_or_else(|_| rule.query.clone(), |expression| expression.to_string());
    for (key, seconds) in [("for", rule.duration), ("keep_firing_for", rule.keep_firing_for)] {
        if seconds > 0.0 {
            text += &format!(", {key} {seconds}s");
        }
    }
    let labels = servers.comparable_labels(rule.labels.clone().unwrap_or_default());
    if labels.is_empty() { text } else { format!("{text}, labels {labels}") }
}

fn find_difference(
    definition: &str,
    old_rules: &RulesByDefinition,
    new_rules: Option<&RulesByDefinition>,
) -> Option<(Cause, String)> {
    if let Some(new) = new_rules.and_then(|rules| rules.get(definition)) {
        let fails_only_in_new = new.health == "err" && old_rules[definition].health != "err";
        return fails_only_in_new.then(|| (Cause::RuleFails, new.last_error.clone()));
    }
    let mut definitions = new_rules.into_iter().flat_map(BTreeMap::keys);
    Some(match definitions.find(|other| !old_rules.contains_key(*other)) {
        Some(other) => (Cause::RuleDiffers, format!("OLD has {definition}; NEW has {other}")),
        None => (Cause::RuleMissing, definition.to_owned()),
    })
}
