//! Decides how much of its own retention a compactor may put in force. It may keep more by itself, but less only when the compactors
//! agree (`docs/design/control-state.md#settings`).

use cluster::{ControlState, MatcherText, SelectorRule};
use session::SharedSettings;

use crate::CompactorConfig;
use crate::plan::{ConfiguredRetention, DownsampleAge};

const RETENTION: &str = "the retention";
const SELECTOR_RULES: &str = "norn.storage.retention_rules";

/// What a round of retention applies.
pub(crate) struct AllowedRetention<'a> {
    pub(crate) retention: ConfiguredRetention,
    pub(crate) selector_rules: &'a [SelectorRule],
    /// The names of the settings that wait for the other compactors.
    pub(crate) waiting: Vec<&'static str>,
}

impl<'a> AllowedRetention<'a> {
    pub(crate) fn new(config: &'a CompactorConfig, state: &ControlState, settings: &SharedSettings) -> Self {
        let mut allowed =
            Self { retention: config.retention, selector_rules: &config.selector_rules, waiting: Vec::new() };
        if let Some(in_force) = state.retention.filter(|_| !settings.is_agreed(RETENTION)) {
            allowed.retention = config.retention.without_shortening(in_force);
            if allowed.retention.over(state.retention) != config.retention.over(state.retention) {
                allowed.waiting.push(RETENTION);
            }
        }
        let are_in_force =
            state.catalogue.selector_retention().is_some_and(|set| set.rules == config.selector_rules);
        if !are_in_force && !config.selector_rules.is_empty() && !settings.is_agreed(SELECTOR_RULES) {
            // The new rules may correct those in force, so neither remove anything meanwhile.
            allowed.selector_rules = &[];
            allowed.waiting.push(SELECTOR_RULES);
        }
        allowed
    }
}

/// Reports the settings that all compactors should share.
pub(crate) fn report(config: &CompactorConfig, settings: &SharedSettings) {
    settings.report(RETENTION, &format_retention(config.retention));
    settings.report(SELECTOR_RULES, &format_rules(&config.selector_rules));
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
    let ConfiguredRetention { raw_ms, five_minutes_ms, hour_ms, size_bytes, undo_ms } = retention;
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
