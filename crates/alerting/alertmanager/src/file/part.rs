//! Parts that are added to an `alertmanager.yml`, such as a team's `AlertmanagerConfig` resource.
//!
//! A part is written like the file, without `global` and `templates`. Its `route` goes below the file's root, and can name only
//! the part's own receivers and time intervals.

use std::collections::BTreeMap;

use config::schema::{FileKind, KeyPath, Redact, RedactedValue, Section, read_file};
use config::{ConfigError, ValueSources, section};
use model::labels::quote;

use super::{
    AlertRoute, AlertmanagerConfig, InhibitKeys, InhibitRule, NamedIntervalsKeys, RouteKeys, TimeInterval,
    inhibition, intervals, routes, show,
};
use crate::receivers::{self, ReceiverConfig, ReceiverKeys};

section! {
    /// A part that is added to the file.
    PartKeys {
        route: RouteKeys,
        inhibit_rules: Vec<Option<InhibitKeys>>,
        receivers: Vec<Option<ReceiverKeys>>,
        time_intervals: Vec<Option<NamedIntervalsKeys>>,
    }
}

/// A part that is valid for the file that read it.
#[derive(Clone, Debug)]
pub struct AlertmanagerPart {
    /// With the defaults of the file's `global`.
    pub receivers: Vec<ReceiverConfig>,
    /// Warnings to log about settings that are accepted but should be changed.
    pub warnings: Vec<String>,
    route: Option<AlertRoute>,
    inhibit_rules: Vec<InhibitRule>,
    time_intervals: BTreeMap<String, Vec<TimeInterval>>,
    values: RedactedValue,
}

impl AlertmanagerConfig {
    /// Reads the text of a part.
    ///
    /// # Errors
    /// As for [`super::parse`]; also when the file has a receiver or time interval of the same name.
    pub fn parse_part(&self, text: &str, sources: ValueSources<'_>) -> Result<AlertmanagerPart, ConfigError> {
        let (raw, mut errors) = read_file::<PartKeys>(text, FileKind::Other)?;
        let values = raw.redacted();
        let root = KeyPath::root();
        raw.report(&root, &mut errors);
        let receivers = receivers::build_all(raw.receivers, &self.defaults, sources, &mut errors);
        let time_intervals = intervals::build_all(raw.time_intervals, None, &mut errors);
        let known = routes::KnownNames::new(&receivers, &time_intervals);
        let own = routes::KnownNames::new(&self.receivers, &self.time_intervals);
        for (key, mut taken) in [
            ("receivers", known.receivers.intersection(&own.receivers)),
            ("time_intervals", known.intervals.intersection(&own.intervals)),
        ] {
            if let Some(name) = taken.next() {
                errors.add(
                    &root.key(key),
                    format!("{} is also in alertmanager.yml: remove it there", quote(name)),
                );
            }
        }
        let route = raw.route.map(|raw| routes::build(raw, &known, &root.key("route"), &mut errors));
        let part = AlertmanagerPart {
            route,
            inhibit_rules: inhibition::build_all(raw.inhibit_rules, &mut errors),
            receivers,
            time_intervals,
            warnings: errors.take_warnings(),
            values,
        };
        errors.into_result(part)
    }

    /// Returns the configuration with parts whose names differ from one another's. Their routes come before the file's own.
    pub fn with_parts(&self, parts: Vec<AlertmanagerPart>) -> Self {
        let mut merged = self.clone();
        let mut routes = Vec::new();
        let mut displayed_routes = Vec::new();
        for part in parts {
            routes.extend(part.route);
            merged.receivers.extend(part.receivers);
            merged.inhibit_rules.extend(part.inhibit_rules);
            merged.time_intervals.extend(part.time_intervals);
            displayed_routes.extend(part.values.at("route").cloned());
            for key in ["inhibit_rules", "time_intervals"] {
                if let Some(more) = part.values.at(key) {
                    list(merged.values.entry(key)).extend_from_slice(more.items());
                }
            }
        }
        merged.route.routes.splice(..0, routes);
        if !displayed_routes.is_empty() {
            list(merged.values.entry("route.routes")).splice(..0, displayed_routes);
        }
        merged.redacted = show(merged.values.clone(), &merged.receivers);
        merged
    }
}

/// Returns the items of a list, which is created if it is absent.
fn list(value: &mut RedactedValue) -> &mut Vec<RedactedValue> {
    if *value == RedactedValue::Absent {
        *value = RedactedValue::List(Vec::new());
    }
    let RedactedValue::List(items) = value else { unreachable!("the schema has a list at this key") };
    items
}
