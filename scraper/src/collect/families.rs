//! Tracks the metadata of a target's metric families, and which are new.

use std::collections::{BTreeMap, HashSet};
use std::hash::BuildHasher;
use std::sync::Arc;

use hashbrown::DefaultHashBuilder;
use model::{MetricMetadata, MetricType, TimestampMs};
use scrape::ExpositionEntry;

/// Maximum number of families with remembered metadata; beyond that, all are dropped and sent again.
const FAMILIES_MAX: usize = 20_000;
/// The longest text that is remembered; the heads keep no longer ones.
const TEXT_BYTES_MAX: usize = 4096;

#[derive(Default)]
pub(crate) struct FamilyMetadata {
    known: KnownFamilies,
    changed: HashSet<String>,
    /// Hashes of the metadata lines of the last scrape, in order: they rarely change.
    said: Vec<u64>,
    /// Number of metadata lines in the current scrape so far.
    at: usize,
    hasher: DefaultHashBuilder,
    /// The last scrape that sent everything.
    repeated_ms: TimestampMs,
}

/// The metadata of all families of a target. Clones share it until it changes.
#[derive(Clone, Default)]
pub(crate) struct KnownFamilies(Arc<BTreeMap<Box<str>, KnownFamily>>);

/// The metadata of a family without its name. Many families have only a series or two, so their size matters.
#[derive(Clone, Default, PartialEq)]
struct KnownFamily {
    metric_type: MetricType,
    help: Box<str>,
    unit: Box<str>,
}

impl KnownFamily {
    fn to_metadata(&self, family: &str) -> MetricMetadata {
        MetricMetadata {
            family: family.to_owned(),
            metric_type: self.metric_type,
            help: self.help.to_string(),
            unit: self.unit.to_string(),
        }
    }
}

impl KnownFamilies {
    /// Returns the metadata of one family, or for `""` that of all, ordered by name.
    pub(crate) fn select(&self, family: &str) -> Vec<MetricMetadata> {
        if family.is_empty() {
            self.0.iter().map(|(name, known)| known.to_metadata(name)).collect()
        } else {
            self.0.get(family).map(|known| known.to_metadata(family)).into_iter().collect()
        }
    }
}

impl FamilyMetadata {
    /// Has the next scrape send all its metadata if that is due, since shards let it expire. Families that the target no longer has go.
    pub(crate) fn repeat_if_due(&mut self, time_ms: TimestampMs) {
        if (time_ms - self.repeated_ms).abs() >= batch::METADATA_REPEAT_MS {
            self.forget();
            self.repeated_ms = time_ms;
        }
    }

    /// Starts a scrape.
    pub(crate) fn begin(&mut self) {
        self.at = 0;
    }

    /// Records a metadata entry; ignores other entries.
    pub(crate) fn note(&mut self, entry: &ExpositionEntry<'_>) {
        let (family, kind, text) = match entry {
            ExpositionEntry::Type { family, metric_type } => (*family, 0, metric_type.as_str()),
            ExpositionEntry::Help { family, help } => (*family, 1, help.as_ref()),
            ExpositionEntry::Unit { family, unit } => (*family, 2, *unit),
            ExpositionEntry::Comment | ExpositionEntry::Sample(_) => return,
        };
        if family.len() + text.len() > TEXT_BYTES_MAX {
            return;
        }
        let fingerprint = self.hasher.hash_one((family, kind, text));
        let is_repeated = match self.said.get_mut(self.at) {
            Some(said) => std::mem::replace(said, fingerprint) == fingerprint,
            None => {
                self.said.push(fingerprint);
                false
            }
        };
        self.at += 1;
        if !is_repeated {
            self.update(family, entry);
        }
    }

    fn update(&mut self, family: &str, entry: &ExpositionEntry<'_>) {
        if self.known.0.len() >= FAMILIES_MAX && !self.known.0.contains_key(family) {
            self.forget();
        }
        let before = self.known.0.get(family);
        let mut known = before.cloned().unwrap_or_default();
        match entry {
            ExpositionEntry::Type { metric_type, .. } => known.metric_type = *metric_type,
            ExpositionEntry::Help { help, .. } => known.help = Box::from(&**help),
            ExpositionEntry::Unit { unit, .. } => known.unit = Box::from(*unit),
            ExpositionEntry::Comment | ExpositionEntry::Sample(_) => {}
        }
        if before != Some(&known) {
            Arc::make_mut(&mut self.known.0).insert(family.into(), known);
            self.changed.insert(family.to_owned());
        }
    }

    /// Returns the metadata that changed since the last call.
    pub(crate) fn take_changed(&mut self) -> Vec<MetricMetadata> {
        self.said.truncate(self.at);
        // Draining would keep the room for all families, which only the first scrape needs.
        let changed = std::mem::take(&mut self.changed);
        changed
            .iter()
            .filter_map(|family| Some(self.known.0.get(family.as_str())?.to_metadata(family)))
            .collect()
    }

    /// Returns the metadata of all families.
    pub(crate) fn all(&self) -> KnownFamilies {
        self.known.clone()
    }

    /// Drops everything, so that it is sent again.
    pub(crate) fn forget(&mut self) {
        self.known = KnownFamilies::default();
        self.changed.clear();
        self.said.clear();
        self.at = 0;
    }
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;

    use super::*;

    #[test]
    fn metadata_is_returned_when_it_changes() {
        let mut families = FamilyMetadata::default();
        let mut scrape = |helps: &[(&'static str, &'static str)]| {
            families.begin();
            helps.iter().for_each(|&(family, help)| {
                families.note(&ExpositionEntry::Help { family, help: Cow::Borrowed(help) });
            });
            let mut changed: Vec<String> = families.take_changed().into_iter().map(|m| m.help).collect();
            changed.sort();
            changed
        };
        assert_eq!(scrape(&[("a", "1"), ("b", "2")]), ["1", "2"]);
        assert!(scrape(&[("a", "1"), ("b", "2")]).is_empty());
        assert_eq!(scrape(&[("a", "1"), ("c", "3"), ("b", "2")]), ["3"]);
        assert_eq!(scrape(&[("a", "1"), ("c", "4"), ("b", "2")]), ["4"]);
        assert!(scrape(&[("b", "2")]).is_empty());
        families.forget();
        families.note(&ExpositionEntry::Unit { family: "a", unit: "s" });
        assert_eq!(families.take_changed().len(), 1);
        assert_eq!(families.all().select("")[0].unit, "s");
    }

    #[test]
    fn the_status_shares_the_metadata_until_it_changes() {
        let mut families = FamilyMetadata::default();
        families.note(&ExpositionEntry::Unit { family: "a", unit: "s" });
        let shown = families.all();
        families.note(&ExpositionEntry::Unit { family: "a", unit: "s" });
        assert!(Arc::ptr_eq(&shown.0, &families.all().0));
        families.note(&ExpositionEntry::Unit { family: "a", unit: "m" });
        assert_eq!(shown.select("a")[0].unit, "s");
        assert_eq!(families.all().select("a")[0].unit, "m");
        assert!(shown.select("b").is_empty());
    }

    #[test]
    fn unchanged_metadata_is_repeated_before_it_expires() {
        let mut families = FamilyMetadata::default();
        for (hour, sent) in [(100, 1), (103, 0), (104, 1), (105, 0), (50, 1)] {
            families.repeat_if_due(TimestampMs(hour * 3_600_000));
            families.begin();
            families.note(&ExpositionEntry::Unit { family: "a", unit: "s" });
            assert_eq!(families.take_changed().len(), sent, "at hour {hour}");
        }
    }
}
