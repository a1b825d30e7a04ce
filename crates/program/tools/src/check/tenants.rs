//! Checks `norn.access_file`, and whether the built-in Alertmanager and the rule files keep tenants apart.

use ::access::AccessPolicy;
use alertmanager::file::{AlertRoute, AlertmanagerConfig, GroupBy};
use alertmanager_state::AlertMatcher;
use anyhow::Context as _;
use config::ValueSources;
use discovery::Config;
use model::MatchOp;
use ruler::RuleSyntax;
use service::files::{FollowedFiles, expand};

/// Reads the access file of a configuration, if it has one. Returns warnings.
pub(crate) fn check(config: &Config) -> anyhow::Result<Vec<String>> {
    let Some(file) = &config.norn.access_file else { return Ok(Vec::new()) };
    let policy = AccessPolicy::read(file, &config.global.external_labels, &mut FollowedFiles::default());
    let mut policy = policy.context("norn.access_file")?;
    // `norn check alertmanager-config` reports the errors of that file.
    let routing = config.norn.alertmanager_file.as_deref().and_then(|file| {
        let sources = ValueSources { base_dir: file.parent()?, variable: &|name| std::env::var(name).ok() };
        alertmanager::file::parse(&config::read_text(file).ok()?, sources).ok()
    });
    policy.warnings.extend(routing.iter().flat_map(|routing| mixes(routing, policy.tenants.label())));
    policy.warnings.extend(unsafe_joins(config, policy.tenants.label()));
    Ok(policy.warnings)
}

/// Lists the rules that a tenant can make fail. Files that are invalid have their own check.
fn unsafe_joins(config: &Config, label: &str) -> Vec<String> {
    let syntax = RuleSyntax::default();
    let mut found = Vec::new();
    for path in config.rule_files.iter().flat_map(|pattern| expand(pattern).unwrap_or_default()) {
        let Ok(text) = config::read_text(&path) else { continue };
        let Ok(file) = ruler::parse_rules(&path, &text, syntax) else { continue };
        for group in &file.groups {
            let warnings = ruler::unsafe_joins(&group.rules, syntax.parser, label);
            found.extend(warnings.iter().map(|warning| format!("{}: {warning}", path.display())));
        }
    }
    found
}

/// Lists where alerts of one tenant can be sent together with those of another.
fn mixes(routing: &AlertmanagerConfig, label: &str) -> Vec<String> {
    let mut found = Vec::new();
    mixed_routes(&routing.route, "route", label, &mut found);
    found
}

fn mixed_routes(route: &AlertRoute, location: &str, label: &str, found: &mut Vec<String>) {
    if fixes(&route.matchers, label) {
        return;
    }
    let is_mixed = match &route.group_by {
        Some(GroupBy::Labels(names)) => !names.iter().any(|name| name == label),
        Some(GroupBy::All) => false,
        None => location == "route",
    };
    if is_mixed {
        found.push(format!(
            "{location}.group_by: a notification can have alerts of several tenants: add {label}"
        ));
    }
    for (index, child) in route.routes.iter().enumerate() {
        mixed_routes(child, &format!("{location}.routes[{index}]"), label, found);
    }
}

/// Returns whether matchers allow only one value of the label.
fn fixes(matchers: &[AlertMatcher], label: &str) -> bool {
    matchers.iter().any(|matcher| matcher.name == label && matcher.op == MatchOp::Equal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_without_the_label_are_named() {
        let text = "
receivers: [{name: r}]
route:
  receiver: r
  group_by: [team]
  routes:
    - {group_by: [alertname]}
    - {matchers: [team=a], routes: [{group_by: [alertname]}]}
    - {matchers: [severity=page]}
";
        let sources = ValueSources { base_dir: std::path::Path::new(""), variable: &|_| None };
        let found = mixes(&alertmanager::file::parse(text, sources).expect("a valid file"), "team");
        let locations: Vec<_> = found.iter().filter_map(|line| line.split(':').next()).collect();
        assert_eq!(locations, ["route.routes[0].group_by"]);
    }
}
