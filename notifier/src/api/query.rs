//! Parameters of requests: flags, matchers, and patterns of receivers.

use std::collections::BTreeMap;

use alertmanager::file::AlertmanagerConfig;
use alertmanager::receivers::ReceiverConfig;
use alertmanager_state::{AlertMatcher, parse_matcher};
use model::{MatchOp, Regexp};

use super::error::ApiError;

/// How much memory the patterns of one parameter may take together: a few bytes of text may take megabytes once they are compiled.
const PATTERNS_BYTES_MAX: usize = 64 << 20;

/// All parameters in their order.
pub(crate) type QueryParameters = Vec<(String, String)>;

/// Why the matchers of a parameter are refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FilterError {
    #[error(transparent)]
    Matcher(#[from] alertmanager_state::InputError),
    #[error("the patterns take more than the {PATTERNS_BYTES_MAX} bytes allowed")]
    PatternsTooLarge,
}

/// Reads a flag as Alertmanager does: any value but its words for yes means no; without a value the flag is on.
pub(crate) fn flag(parameters: &QueryParameters, name: &str) -> bool {
    let given = parameters.iter().rev().find(|(key, _)| key == name).map(|(_, value)| value.to_lowercase());
    let yes = ["true", "1", "yes", "ok", "y", "on", "selected", "checked", "t", "enabled"];
    given.is_none_or(|value| value.is_empty() || yes.contains(&value.as_str()))
}

/// Reads the matchers of a parameter that may come several times.
pub(crate) fn matchers(parameters: &QueryParameters, name: &str) -> Result<Vec<AlertMatcher>, FilterError> {
    let mut matchers = Vec::new();
    let mut patterns_bytes = 0;
    for (_, text) in parameters.iter().filter(|(key, _)| key == name) {
        let matcher = parse_matcher(text)?;
        patterns_bytes += matcher.pattern_size_bytes();
        if patterns_bytes > PATTERNS_BYTES_MAX {
            return Err(FilterError::PatternsTooLarge);
        }
        matchers.push(matcher);
    }
    Ok(matchers)
}

/// Returns whether labels satisfy a filter. A filter for an empty value checks whether the label is there.
pub(crate) fn holds<'l>(filter: &[AlertMatcher], label: impl Fn(&str) -> Option<&'l str>) -> bool {
    filter.iter().all(|matcher| {
        let value = label(&matcher.name);
        let is_negative = matches!(matcher.op, MatchOp::NotEqual | MatchOp::NotRegex);
        (matcher.value.is_empty() && is_negative == value.is_some())
            || matcher.matches(value.unwrap_or_default())
    })
}

/// Which receivers are asked for.
pub(crate) struct ReceiverFilter {
    name: Option<Regexp>,
    labels: Vec<AlertMatcher>,
}

impl ReceiverFilter {
    pub(crate) fn read(parameters: &QueryParameters) -> Result<Self, ApiError> {
        let pattern = parameters.iter().rev().find(|(key, _)| key == "receiver").map(|(_, value)| value);
        let name = pattern.map(|pattern| Regexp::for_matching(pattern)).transpose();
        let name =
            name.map_err(|error| ApiError::content(format!("failed to parse receiver param: {error}")))?;
        let labels = matchers(parameters, "receiver_matchers");
        let labels = labels.map_err(|error| {
            ApiError::content(format!("failed to parse receiver_matchers param: {error}"))
        })?;
        Ok(Self { name, labels })
    }

    /// Returns whether one of an alert's receivers has the name, and one the labels.
    pub(crate) fn takes(&self, config: &AlertmanagerConfig, names: &[&str]) -> bool {
        let has_name = |pattern: &Regexp| names.iter().any(|name| pattern.is_match(name));
        let mut receivers =
            config.receivers.iter().filter(|receiver| names.contains(&receiver.name.as_str()));
        self.name.as_ref().is_none_or(has_name)
            && (self.labels.is_empty() || receivers.any(|receiver| self.takes_labels(receiver)))
    }

    /// Returns whether a receiver has the labels.
    pub(crate) fn takes_labels(&self, receiver: &ReceiverConfig) -> bool {
        let labels: &BTreeMap<String, String> = &receiver.labels;
        holds(&self.labels, |name| labels.get(name).map(String::as_str))
    }
}
