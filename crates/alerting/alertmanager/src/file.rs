//! `alertmanager.yml`: receivers of notifications, routes, inhibition and mute times.
//!
//! It is read like `prometheus.yml`: all errors are collected and reported together, each with its key path and position.
//! Routes keep only their own settings; the notification planner applies inheritance.
//!
//! Not here: the keys of receivers ([`receivers`]), and the templates, whose syntax is checked where they are rendered.

mod inhibition;
mod intervals;
mod part;
mod routes;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashSet};
use std::path::PathBuf;

use alertmanager_state::{AlertMatcher, parse_matchers};
use config::schema::{
    ConfigErrors, FileKind, KeyPath, Redact, RedactedValue, Section, SpannedText, ValueReader, YamlValue,
    patterns, read_file,
};
use config::{ConfigError, ValueSources, section};
use model::labels::quote;

use self::inhibition::InhibitKeys;
pub use self::inhibition::InhibitRule;
use self::intervals::NamedIntervalsKeys;
pub use self::intervals::{DayRange, NumberRange, TimeInterval};
pub use self::part::AlertmanagerPart;
use self::routes::RouteKeys;
pub use self::routes::{AlertRoute, GroupBy};
use crate::receivers::{self, GlobalKeys, ReceiverConfig, ReceiverDefaults, ReceiverKeys};

/// The default time after which an alert that is not repeated ends.
const RESOLVE_TIMEOUT_MS: u64 = 300_000;

section! {
    /// The whole file.
    FileKeys {
        read {
            global: GlobalKeys,
            route: RouteKeys,
            inhibit_rules: Vec<Option<InhibitKeys>>,
            receivers: Vec<Option<ReceiverKeys>>,
            templates: Vec<SpannedText>,
            time_intervals: Vec<Option<NamedIntervalsKeys>>,
            mute_time_intervals: Vec<Option<NamedIntervalsKeys>>,
        }
        unsupported { tracing, event_recorder, }
    }
}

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
    pub redacted: String,
    /// What `redacted` is made of, beside the receivers.
    values: RedactedValue,
    /// `global`, for the receivers of parts.
    defaults: ReceiverDefaults,
}

/// Reads the text of an `alertmanager.yml`.
///
/// # Errors
/// As for [`config::parse`].
pub fn parse(text: &str, sources: ValueSources<'_>) -> Result<AlertmanagerConfig, ConfigError> {
    let (raw, mut errors) = read_file(text, FileKind::Alertmanager)?;
    let config = build(raw, sources, &mut errors);
    errors.into_result(config)
}

fn build(raw: FileKeys, sources: ValueSources<'_>, errors: &mut ConfigErrors) -> AlertmanagerConfig {
    let root = KeyPath::root();
    raw.report(&root, errors);
    let mut values = raw.redacted();
    let global = raw.global.unwrap_or_default();
    let timeout =
        errors.duration(&root.key("global").key("resolve_timeout"), global.resolve_timeout.as_ref());
    let defaults = ReceiverDefaults::new(global, sources, errors);
    let receivers = receivers::build_all(raw.receivers, &defaults, sources, errors);
    values.set("global", defaults.redacted.clone());
    values.set_default(
        "global.resolve_timeout",
        model::time::format_duration_ms(RESOLVE_TIMEOUT_MS).redacted(),
    );
    values.set_default("templates", RedactedValue::List(Vec::new()));
    let time_intervals = intervals::build_all(raw.time_intervals, raw.mute_time_intervals, errors);
    let path = root.key("route");
    if raw.route.is_none() {
        errors.add(&path, "missing: write a route with a receiver, which takes every alert");
    }
    let known = routes::KnownNames::new(&receivers, &time_intervals);
    let route = routes::build_root(raw.route.unwrap_or_default(), &known, &path, errors);
    AlertmanagerConfig {
        resolve_timeout_ms: timeout.unwrap_or(RESOLVE_TIMEOUT_MS),
        route,
        inhibit_rules: inhibition::build_all(raw.inhibit_rules, errors),
        redacted: show(values.clone(), &receivers),
        receivers,
        time_intervals,
        templates: patterns(raw.templates, sources.base_dir),
        warnings: errors.take_warnings(),
        values,
        defaults,
    }
}

/// Writes the configuration so that `amtool` can read it as a file.
fn show(mut values: RedactedValue, receivers: &[ReceiverConfig]) -> String {
    values.set(
        "receivers",
        RedactedValue::List(receivers.iter().map(|receiver| receiver.redacted.clone()).collect()),
    );
    remove_blanks(&mut values);
    // Go refuses angle brackets in the user and the password of a URL.
    values.to_yaml().replace("<secret>@", "xxxxx@")
}

fn remove_blanks(value: &mut RedactedValue) {
    match value {
        RedactedValue::Section(entries) => entries.retain_mut(|(_, value)| {
            remove_blanks(value);
            !value.is_blank()
        }),
        RedactedValue::List(items) => items.iter_mut().for_each(remove_blanks),
        _ => {}
    }
}

/// Texts with matchers, which are shown sorted, one in each item.
#[derive(Clone, Debug)]
pub(crate) struct MatcherTexts(Vec<SpannedText>);

impl YamlValue for MatcherTexts {
    fn read(value: &mut dyn ValueReader) -> Option<Self> {
        Vec::read(value).map(Self)
    }
}

impl Redact for MatcherTexts {
    fn redacted(&self) -> RedactedValue {
        let parsed = self.0.iter().filter_map(|text| parse_matchers(&text.value).ok());
        let mut all: Vec<AlertMatcher> = parsed.flat_map(|parsed| parsed.matchers).collect();
        all.sort();
        RedactedValue::List(all.iter().map(|matcher| matcher.to_string().redacted()).collect())
    }
}

/// The three forms of matchers: equal values by name, patterns by name, and texts.
struct WrittenMatchers {
    equal: Option<BTreeMap<String, SpannedText>>,
    patterns: Option<BTreeMap<String, SpannedText>>,
    texts: Option<MatcherTexts>,
}

impl WrittenMatchers {
    /// Returns all matchers, in the order of a group's key; `prefix` is the prefix of the keys.
    fn build(self, prefix: &str, path: &KeyPath, errors: &mut ConfigErrors) -> Vec<AlertMatcher> {
        let mut matchers = Vec::new();
        let by_name = [
            (format!("{prefix}match"), model::MatchOp::Equal, self.equal),
            (format!("{prefix}match_re"), model::MatchOp::Regex, self.patterns),
        ];
        for (key, op, labels) in by_name {
            for (name, value) in labels.into_iter().flatten() {
                let path = path.key(&key).key(&name);
                if !model::labels::is_legacy_label_name(&name) {
                    errors.at(&path, &value, format!("invalid label name {}", quote(&name)));
                }
                let made = |value: &str| AlertMatcher::new(op, name.as_str(), value);
                matchers.extend(errors.convert(&path, Some(&value), made));
            }
        }
        for (index, text) in self.texts.iter().flat_map(|texts| &texts.0).enumerate() {
            let path = path.key(&format!("{prefix}matchers")).index(index);
            let Some(parsed) = errors.convert(&path, Some(text), parse_matchers) else { continue };
            if let Some(warning) = parsed.warning {
                errors.warn(format!("{path}: {warning}"));
            }
            matchers.extend(parsed.matchers);
        }
        matchers.sort();
        matchers
    }
}

/// Returns the names of a list of labels, each once.
fn label_names(raw: Option<&Vec<SpannedText>>, path: &KeyPath, errors: &mut ConfigErrors) -> Vec<String> {
    let mut names = HashSet::new();
    let mut kept = Vec::new();
    for (index, name) in raw.into_iter().flatten().enumerate() {
        let path = path.index(index);
        if name.value.is_empty() {
            errors.at(&path, name, "empty: write the name of a label");
        } else if !names.insert(&name.value) {
            errors.at(&path, name, format!("duplicated label {}", quote(&name.value)));
        } else {
            kept.push(name.value.clone());
        }
    }
    kept
}
