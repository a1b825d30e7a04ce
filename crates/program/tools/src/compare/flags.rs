//! Compares the flags that both servers have.

use serde_json::Value;

use super::Comparison;
use super::report::{Cause, ComparisonReport};
use super::servers::Sides;
use super::yaml::{describe_change, parse_amount};
use crate::cli::CompareCheck::Settings;

/// The values of a flag that the new server may have.
#[derive(Clone, Copy, PartialEq)]
enum Allowed {
    Equal,
    /// A limit, which 0 turns off.
    EqualOrHigher,
}

const QUERIER_FLAGS: [(&str, Allowed); 4] = [
    ("query.max-concurrency", Allowed::EqualOrHigher),
    ("query.max-samples", Allowed::EqualOrHigher),
    ("query.timeout", Allowed::EqualOrHigher),
    ("storage.tsdb.retention.size", Allowed::EqualOrHigher),
];
const RULER_FLAGS: [(&str, Allowed); 4] = [
    ("alertmanager.notification-queue-capacity", Allowed::EqualOrHigher),
    ("rules.alert.for-grace-period", Allowed::Equal),
    ("rules.alert.for-outage-tolerance", Allowed::Equal),
    ("rules.alert.resend-delay", Allowed::Equal),
];
/// The options of `--enable-feature` that are off by default in Norn too. A larger set does no harm.
const FEATURES: [&str; 4] = [
    "auto-reload-config",
    "created-timestamp-zero-ingestion",
    "promql-delayed-name-removal",
    "use-start-timestamps",
];
/// Options that only allow more syntax. A rule or query that needs one fails in its own check.
const SYNTAX_FEATURES: [&str; 2] = ["promql-binop-fill-modifiers", "promql-experimental-functions"];

pub(super) fn compare(comparison: &Comparison<'_>, report: &mut ComparisonReport) {
    let Sides { old, new } = &comparison.servers.settings;
    let flags = Sides { old: &old.flags, new: &new.flags };
    let mut changes = find_changes(flags, &QUERIER_FLAGS);
    changes.extend(describe_missing_features(flags, &FEATURES).map(|detail| ("enable-feature", detail)));
    if let Some(detail) = describe_missing_features(flags, &SYNTAX_FEATURES) {
        report.add_not_compared(Settings, "other queries that need --enable-feature", &detail);
    }
    if old.is_one_process && new.is_one_process {
        changes.extend(find_changes(flags, &RULER_FLAGS));
        // The servers have different addresses, so only a missing one is wrong.
        if is_unset_only_in_new(flags, "web.external-url") {
            let detail = "only OLD has it, so the links in NEW's alerts name its host: set NEW's public URL";
            changes.push(("web.external-url", detail.to_owned()));
        }
    } else {
        report.add_not_compared(Settings, "flags of rulers", "a querier does not show them");
    }
    let has_credentials =
        Sides { old: &comparison.flags.old_http_file, new: &comparison.flags.new_http_file }
            .map(Option::is_some);
    // Without credentials the file proves nothing, since the operator always passes one.
    if has_credentials.old && !has_credentials.new && is_unset_only_in_new(flags, "web.config.file") {
        changes.push(("web.config.file", "only OLD has it, and NEW answers without credentials".to_owned()));
    }
    for (name, detail) in changes {
        report.add_difference(Settings, Cause::SettingDiffers, &format!("--{name}"), detail);
    }
}

fn is_unset_only_in_new(flags: Sides<&Value>, name: &str) -> bool {
    flags.old[name].as_str().is_some_and(|text| !text.is_empty()) && flags.new[name] == ""
}

fn find_changes(flags: Sides<&Value>, compared: &[(&'static str, Allowed)]) -> Vec<(&'static str, String)> {
    let find_change = |&(name, allowed): &(&'static str, Allowed)| {
        let values = flags.map(|flags| &flags[name]);
        let limits = values.map(|value| {
            parse_amount(value.as_str()?).map(|amount| if amount == 0 { u64::MAX } else { amount })
        });
        if limits.new? > limits.old? && allowed == Allowed::EqualOrHigher {
            return None;
        }
        Some((name, describe_change(values, "")?))
    };
    compared.iter().filter_map(find_change).collect()
}

fn describe_missing_features(flags: Sides<&Value>, features: &[&str]) -> Option<String> {
    let (old, new) = (flags.old["enable-feature"].as_str()?, flags.new["enable-feature"].as_str()?);
    // In Norn the interval alone turns reloads on.
    let reloads = flags.new["config.auto-reload-interval"] != "0s";
    let is_in_new = |name: &str| new.contains(name) || (name == "auto-reload-config" && reloads);
    let missing: Vec<&str> =
        features.iter().copied().filter(|name| old.contains(name) && !is_in_new(name)).collect();
    (!missing.is_empty()).then(|| format!("only OLD has {}", missing.join(", ")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_limit_may_be_higher_or_off_but_not_lower() {
        for (old, new, differs) in [
            ("1GiB", "1GB", false),
            ("1GiB", "0B", false),
            ("1GiB", "2GB", false),
            ("0B", "9GB", true),
            ("2GiB", "1GB", true),
        ] {
            let flags = Sides { old, new }.map(|size| json!({"storage.tsdb.retention.size": size}));
            let changes = find_changes(Sides { old: &flags.old, new: &flags.new }, &QUERIER_FLAGS);
            assert_eq!(changes.len(), usize::from(differs), "{old}, {new}");
        }
    }

    #[test]
    fn only_features_that_need_the_flag_are_missed() {
        let old = &json!({"enable-feature": "exemplar-storage,use-start-timestamps"});
        let missing =
            describe_missing_features(Sides { old, new: &json!({"enable-feature": ""}) }, &FEATURES);
        assert_eq!(missing.as_deref(), Some("only OLD has use-start-timestamps"));
        assert_eq!(describe_missing_features(Sides { old, new: old }, &FEATURES), None);
    }
}
