//! Reports a compactor's settings to the control group, and compares them with those in force (`docs/design/control-state.md#settings`).

use cluster::{ControlState, MatcherText, MemberRole, SelectorRule};
use model::TimestampMs;
use session::SharedSettings;

use crate::CompactorConfig;
use crate::plan::{ConfiguredRetention, DownsampleAge};

/// Returns the retention rules in force.
pub(crate) fn find_selector_rules(state: &ControlState) -> &[SelectorRule] {
    state.catalogue.selector_retention().map_or(&[], |set| set.rules.as_slice())
}

/// Returns whether any majority of the live compactors is also one of all that the cluster remembers. Until then those that are away may be
/// the majority, so nothing is shortened.
pub(crate) fn may_shorten(state: &ControlState) -> bool {
    let all =
        state.members.values().filter(|member| member.role == MemberRole::Compactor && !member.is_command());
    let live = all.clone().filter(|member| member.live).count();
    2 * (live / 2 + 1) > all.count()
}

/// Returns whether a configuration would remove samples that the retention in force keeps, or keep removed ones for less time.
pub(crate) fn is_shorter(
    configured: &ConfiguredRetention,
    state: &ControlState,
    now_ms: TimestampMs,
) -> bool {
    state.retention.is_some_and(|in_force| {
        let (rules, undo_ms) = configured.over(Some(in_force), now_ms);
        rules.widest(in_force.rules) != rules || undo_ms < in_force.undo_ms
    })
}

/// Returns the keys of a compactor's retention whose values are not in force.
pub(crate) fn list_unapplied(config: &CompactorConfig, state: &ControlState) -> Vec<&'static str> {
    let Some(in_force) = state.retention else { return Vec::new() };
    let (own, undo_ms) = config.retention.over(Some(in_force), TimestampMs::now());
    let differences = [
        ("norn.storage.retention_time", own.raw_ms != in_force.rules.raw_ms),
        ("norn.storage.retention_5m", own.five_minutes_ms != in_force.rules.five_minutes_ms),
        ("norn.storage.retention_1h", own.hour_ms != in_force.rules.hour_ms),
        ("norn.storage.retention_size", own.size_bytes != in_force.rules.size_bytes),
        ("norn.storage.undo_window", undo_ms != in_force.undo_ms),
        (SharedSettings::SELECTOR_RULES, config.selector_rules != find_selector_rules(state)),
    ];
    differences.into_iter().filter_map(|(key, differs)| differs.then_some(key)).collect()
}

/// Returns whether the store has a known size, but the cluster is older than that knowledge and has no size limit.
pub(crate) fn can_fill_store(configured: &ConfiguredRetention, state: &ControlState) -> bool {
    configured.initial_size_bytes.is_some()
        && configured.size_bytes.is_none()
        && state.retention.is_some_and(|in_force| in_force.rules.size_bytes.is_none())
}

/// Reports the settings that all compactors should share.
pub(crate) fn report(config: &CompactorConfig, settings: &SharedSettings) {
    settings.report(SharedSettings::RETENTION, &format_retention(config.retention));
    settings.report(SharedSettings::SELECTOR_RULES, &format_rules(&config.selector_rules));
    let ages = [config.downsampling.five_minutes, config.downsampling.hour].map(|age| match age {
        DownsampleAge::BeforeExpiry => "before expiry".to_owned(),
        DownsampleAge::After(age_ms) => age_ms.to_string(),
        DownsampleAge::Never => "never".to_owned(),
    });
    settings.report("the downsampling", &ages.join(", "));
    let scrub_interval_ms = config.scrub_interval.map(|interval| interval.as_millis());
    settings.report("norn.storage.scrub_interval", &format_option(scrub_interval_ms));
}

/// Writes the text that 0.7.0 takes the digest of.
fn format_retention(retention: ConfiguredRetention) -> String {
    let ConfiguredRetention { raw_ms, five_minutes_ms, hour_ms, size_bytes, undo_ms, .. } = retention;
    let [raw, five_minutes, hour, size, undo] =
        [raw_ms, five_minutes_ms, hour_ms, size_bytes, undo_ms].map(format_option);
    format!(
        "ConfiguredRetention {{ raw_ms: {raw}, five_minutes_ms: {five_minutes}, hour_ms: {hour}, size_bytes: {size}, undo_ms: {undo} }}"
    )
}

/// Writes the text that 0.7.0 takes the digest of.
fn format_rules(rules: &[SelectorRule]) -> String {
    format_list(rules.iter().map(|SelectorRule { matchers, keep_ms }| {
        let matchers = format_list(matchers.iter().map(format_matcher));
        format!("SelectorRule {{ matchers: {matchers}, keep_ms: {} }}", format_option(*keep_ms))
    }))
}

fn format_matcher(MatcherText { name, op, value }: &MatcherText) -> String {
    let [name, op, value] = [name, op, value].map(|text| SharedSettings::quote(text));
    format!("MatcherText {{ name: {name}, op: {op}, value: {value} }}")
}

fn format_list(items: impl Iterator<Item = String>) -> String {
    format!("[{}]", items.collect::<Vec<_>>().join(", "))
}

fn format_option(number: Option<impl std::fmt::Display>) -> String {
    number.map_or_else(|| "None".to_owned(), |number| format!("Some({number})"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_retention_has_the_digests_of_0_7_0() {
        let retention = ConfiguredRetention {
            raw_ms: Some(1),
            five_minutes_ms: Some(2),
            hour_ms: Some(3),
            size_bytes: Some(4),
            initial_size_bytes: None,
            undo_ms: Some(5),
        };
        let matchers = [("job", "=", "node"), ("path", "=~", "a\\.b")].map(|(name, op, value)| MatcherText {
            name: name.to_owned(),
            op: op.to_owned(),
            value: value.to_owned(),
        });
        let rules = [
            SelectorRule { matchers: matchers.into(), keep_ms: Some(6) },
            SelectorRule { matchers: Vec::new(), keep_ms: None },
        ];
        for (text, digest) in [
            (format_retention(ConfiguredRetention::default()), 0xbbbc_ce84_e810_ff10),
            (format_retention(retention), 0x4d57_d38b_4a51_0394),
            (format_rules(&[]), 0x8311_5411_0e30_ac6a),
            (format_rules(&rules), 0x8651_228f_fc40_656a),
        ] {
            assert_eq!(SharedSettings::digest(&text), digest, "{text}");
        }
    }
}
