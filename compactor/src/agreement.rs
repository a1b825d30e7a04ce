//! Decides how much of its own retention a compactor may put in force. It may keep more by itself, but less only when the compactors
//! agree (`docs/design/control-state.md#settings`).

use cluster::{ControlState, SelectorRule};
use session::SharedSettings;

use crate::CompactorConfig;
use crate::plan::ConfiguredRetention;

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
    settings.report(RETENTION, &config.retention);
    settings.report(SELECTOR_RULES, &config.selector_rules);
    settings.report("the downsampling", &config.downsampling);
    settings.report("norn.storage.scrub_interval", &config.scrub_interval);
}
