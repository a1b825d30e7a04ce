//! `alertmanager.yml`: receivers of notifications, routes, inhibition and mute times.
//!
//! It is read like `prometheus.yml`: all faults are collected and reported together, each with its key path and position.
//! Routes keep only their own settings; the notification planner applies inheritance.
//!
//! Not here: the templates themselves, whose syntax is checked where they are rendered.

mod inhibition;
mod intervals;
pub mod matchers;
mod part;
pub mod receivers;
mod routes;
mod shown;
#[cfg(test)]
mod tests;
mod tree;

use std::collections::{BTreeMap, HashSet};
use std::path::PathBuf;

use model::labels::quote;

pub use self::inhibition::InhibitRule;
pub use self::intervals::{DayRange, NumberRange, TimeInterval};
pub use self::matchers::{AlertMatcher, ParsedMatchers, parse_matcher, parse_matchers};
pub use self::part::AlertmanagerPart;
use self::receivers::ReceiverDefaults;
pub use self::receivers::{IntegrationConfig, IntegrationTarget, ReceiverConfig};
pub use self::routes::{AlertRoute, GroupBy};
pub use self::tree::YamlTree;
use crate::check::{ConfigFaults, KeyPath, SpannedText};
use crate::yaml::{self, FileKind, YamlDocument};
use crate::{ConfigError, ValueSources, raw, rules};

/// The default time after which an alert that is not repeated ends.
const RESOLVE_TIMEOUT_MS: u64 = 300_000;

/// The validated file.
#[derive(Clone, Debug)]
pub struct AlertmanagerConfig {
    /// How long an alert lasts that names no end and is not repeated.
    pub resolve_timeout_ms: u64,
    /// The root of the routes; it matches every alert.
    pub route: AlertRoute,
    /// Which alerts hide which others.
    pub inhibit_rules: Vec<InhibitRule>,
    /// In the order of the file; names are unique.
    pub receivers: Vec<ReceiverConfig>,
    /// Keyed by name. A time is within an entry if any interval of its list contains it.
    pub time_intervals: BTreeMap<String, Vec<TimeInterval>>,
    /// Patterns of files with templates, made absolute.
    pub templates: Vec<PathBuf>,
    /// Warnings to log about settings that are accepted but should be changed.
    pub warnings: Vec<String>,
    /// The file with all defaults and without secrets, as YAML.
    pub shown: String,
    /// `global`, for the receivers of parts.
    defaults: ReceiverDefaults,
}

/// Reads the text of an `alertmanager.yml`.
///
/// # Errors
/// As for [`crate::parse`].
pub fn parse(text: &str, sources: ValueSources<'_>) -> Result<AlertmanagerConfig, ConfigError> {
    let document = YamlDocument::first(text);
    yaml::misplaced(&document.text, FileKind::Alertmanager).map_or(Ok(()), Err)?;
    let raw: raw::AlertmanagerFile = yaml::read(&document.text)?;
    let mut faults = ConfigFaults::default();
    document.warning().into_iter().for_each(|warning| faults.warn(warning));
    let mut config = build(raw, sources, &mut faults);
    config.warnings = faults.take_warnings();
    config.shown = shown::with_defaults(&YamlTree::from_yaml(&document.text).unwrap_or_default());
    faults.into_result(config)
}

fn build(
    raw: raw::AlertmanagerFile,
    sources: ValueSources<'_>,
    faults: &mut ConfigFaults,
) -> AlertmanagerConfig {
    let root = KeyPath::root();
    raw.report(&root, faults);
    let global = raw.global.unwrap_or_default();
    let timeout =
        faults.duration(&root.key("global").key("resolve_timeout"), global.resolve_timeout.as_ref());
    let defaults = ReceiverDefaults::new(global, sources, faults);
    let receivers = receivers::build_all(raw.receivers, &defaults, sources, faults);
    let time_intervals = intervals::build_all(raw.time_intervals, raw.mute_time_intervals, faults);
    let place = root.key("route");
    if raw.route.is_none() {
        faults.add(&place, "missing: write a route with a receiver, which takes every alert");
    }
    let known = routes::KnownNames::of(&receivers, &time_intervals);
    let route = routes::build_root(raw.route.unwrap_or_default(), &known, &place, faults);
    AlertmanagerConfig {
        resolve_timeout_ms: timeout.unwrap_or(RESOLVE_TIMEOUT_MS),
        route,
        inhibit_rules: inhibition::build_all(raw.inhibit_rules, faults),
        receivers,
        time_intervals,
        templates: rules::patterns(raw.templates, sources.base_dir),
        warnings: Vec::new(),
        shown: String::new(),
        defaults,
    }
}

/// The three forms of matchers: equal values by name, patterns by name, and texts.
struct WrittenMatchers {
    equal: Option<BTreeMap<String, SpannedText>>,
    patterns: Option<BTreeMap<String, SpannedText>>,
    texts: Option<Vec<SpannedText>>,
}

impl WrittenMatchers {
    /// Returns all matchers, in the order of a group's key; `prefix` is the prefix of the keys.
    fn build(self, prefix: &str, place: &KeyPath, faults: &mut ConfigFaults) -> Vec<AlertMatcher> {
        let mut matchers = Vec::new();
        let by_name = [
            (format!("{prefix}match"), model::MatchOp::Equal, self.equal),
            (format!("{prefix}match_re"), model::MatchOp::Regex, self.patterns),
        ];
        for (key, op, labels) in by_name {
            for (name, value) in labels.into_iter().flatten() {
                let place = place.key(&key).key(&name);
                if !model::labels::is_legacy_label_name(&name) {
                    faults.at(&place, &value, format!("invalid label name {}", quote(&name)));
                }
                let made = |value: &str| AlertMatcher::new(op, name.as_str(), value);
                matchers.extend(faults.convert(&place, Some(&value), made));
            }
        }
        for (index, text) in self.texts.iter().flatten().enumerate() {
            let place = place.key(&format!("{prefix}matchers")).index(index);
            let Some(parsed) = faults.convert(&place, Some(text), parse_matchers) else { continue };
            if let Some(warning) = parsed.warning {
                faults.warn(format!("{place}: {warning}"));
            }
            matchers.extend(parsed.matchers);
        }
        matchers.sort();
        matchers
    }
}

/// Returns the names of a list of labels, each once.
fn label_names(raw: Option<&Vec<SpannedText>>, place: &KeyPath, faults: &mut ConfigFaults) -> Vec<String> {
    let mut names = HashSet::new();
    let mut kept = Vec::new();
    for (index, name) in raw.into_iter().flatten().enumerate() {
        let place = place.index(index);
        if name.value.is_empty() {
            faults.at(&place, name, "empty: write the name of a label");
        } else if !names.insert(&name.value) {
            faults.at(&place, name, format!("duplicated label {}", quote(&name.value)));
        } else {
            kept.push(name.value.clone());
        }
    }
    kept
}
