//! Parts that are added to an `alertmanager.yml`, such as a team's `AlertmanagerConfig` resource.
//!
//! A part is written like the file, without `global` and `templates`. Its `route` goes below the file's root, and can name only
//! the part's own receivers and time intervals.

use std::collections::BTreeMap;

use model::labels::quote;

use super::{
    AlertRoute, AlertmanagerConfig, InhibitRule, ReceiverConfig, TimeInterval, YamlTree, inhibition,
    intervals, receivers, routes, shown,
};
use crate::check::{ConfigFaults, KeyPath};
use crate::{ConfigError, ValueSources, raw, yaml};

/// A part that is valid for the file that read it.
#[derive(Clone)]
pub struct AlertmanagerPart {
    /// With the defaults of the file's `global`.
    pub receivers: Vec<ReceiverConfig>,
    /// Warnings to log about settings that are accepted but should be changed.
    pub warnings: Vec<String>,
    route: Option<AlertRoute>,
    inhibit_rules: Vec<InhibitRule>,
    time_intervals: BTreeMap<String, Vec<TimeInterval>>,
    /// With its secrets.
    written: YamlTree,
}

impl std::fmt::Debug for AlertmanagerPart {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AlertmanagerPart").field("route", &self.route).finish_non_exhaustive()
    }
}

impl AlertmanagerConfig {
    /// Reads the text of a part.
    ///
    /// # Errors
    /// As for [`super::parse`]; also when the file has a receiver or time interval of the same name.
    pub fn parse_part(&self, text: &str, sources: ValueSources<'_>) -> Result<AlertmanagerPart, ConfigError> {
        let raw: raw::AlertmanagerPart = yaml::read(text)?;
        let root = KeyPath::root();
        let mut faults = ConfigFaults::default();
        raw.report(&root, &mut faults);
        let receivers = receivers::build_all(raw.receivers, &self.defaults, sources, &mut faults);
        let time_intervals = intervals::build_all(raw.time_intervals, None, &mut faults);
        let known = routes::KnownNames::of(&receivers, &time_intervals);
        let own = routes::KnownNames::of(&self.receivers, &self.time_intervals);
        for (key, mut taken) in [
            ("receivers", known.receivers.intersection(&own.receivers)),
            ("time_intervals", known.intervals.intersection(&own.intervals)),
        ] {
            if let Some(name) = taken.next() {
                faults.add(
                    &root.key(key),
                    format!("{} is also in alertmanager.yml: remove it there", quote(name)),
                );
            }
        }
        let route = raw.route.map(|raw| routes::build(raw, &known, &root.key("route"), &mut faults));
        let part = AlertmanagerPart {
            route,
            inhibit_rules: inhibition::build_all(raw.inhibit_rules, &mut faults),
            receivers,
            time_intervals,
            warnings: faults.take_warnings(),
            written: YamlTree::from_yaml(text).unwrap_or_default(),
        };
        faults.into_result(part)
    }

    /// Returns the configuration with parts whose names differ from one another's. Their routes come before the file's own.
    pub fn with_parts(&self, parts: Vec<AlertmanagerPart>) -> Self {
        let mut merged = self.clone();
        let mut written = YamlTree::from_yaml(&self.shown).unwrap_or_default();
        let mut routes = Vec::new();
        let mut written_routes = Vec::new();
        for part in parts {
            routes.extend(part.route);
            merged.receivers.extend(part.receivers);
            merged.inhibit_rules.extend(part.inhibit_rules);
            merged.time_intervals.extend(part.time_intervals);
            let YamlTree::Map(sections) = part.written else { continue };
            for (key, section) in sections {
                match section {
                    YamlTree::List(items) => list(&mut written, &[&key]).extend(items),
                    YamlTree::Map(_) => written_routes.push(section),
                    _ => {}
                }
            }
        }
        merged.route.routes.splice(..0, routes);
        list(&mut written, &["route", "routes"]).splice(..0, written_routes);
        merged.shown = shown::with_defaults(&written);
        merged
    }
}

/// Returns the list at a path of keys, which is created if it is missing.
fn list<'a>(tree: &'a mut YamlTree, path: &[&str]) -> &'a mut Vec<YamlTree> {
    match (path, &*tree) {
        ([], YamlTree::List(_)) | ([_, ..], YamlTree::Map(_)) => {}
        ([], _) => *tree = YamlTree::List(Vec::new()),
        _ => *tree = YamlTree::Map(BTreeMap::new()),
    }
    match tree {
        YamlTree::List(items) => items,
        YamlTree::Map(entries) => list(entries.entry(path[0].to_owned()).or_default(), &path[1..]),
        _ => unreachable!("it was made a list or a mapping"),
    }
}
