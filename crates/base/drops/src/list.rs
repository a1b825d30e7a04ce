//! The entries, with an index that makes the cost of a series nearly independent of their number.

use std::collections::BTreeMap;

use hashbrown::HashMap;
use model::labels::METRIC_NAME;
use model::{MatchOp, Matcher};

use crate::overlap::list_names;
use crate::{Overlap, find_overlap, is_protected, names_metrics};

/// One entry of the list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DropEntry {
    /// The selector as it was written.
    pub text: String,
    /// All must match a series.
    pub matchers: Vec<Matcher>,
    /// Why the series are dropped, for those who ask for them.
    pub reason: String,
    /// Whether the series are kept, and only their readers are warned.
    pub is_preview: bool,
}

/// Why a selector cannot be an entry.
#[derive(Debug, thiserror::Error)]
pub enum InvalidEntry {
    /// It has the parser's message.
    #[error("{0}: write a series selector, like 'queue_depth{{namespace=\"shop\"}}'")]
    Syntax(String),
    /// None of its matchers asks for certain values.
    #[error("it could drop all series: name a metric, or the value of a label")]
    TooWide,
    /// It names this protected metric.
    #[error("{0} cannot be dropped, since Norn's own alerts need it: leave it out")]
    Protected(String),
}

/// The positions of entries, by a value that they require.
type EntriesByValue = HashMap<String, Vec<usize>>;

/// The entries of one cluster.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct DropList {
    entries: Vec<DropEntry>,
    /// A series without such a label has the cluster's value, as queries show it.
    external: BTreeMap<String, String>,
    /// Each entry is in one of the next four: the first that it fits.
    by_metric: EntriesByValue,
    with_pattern: Vec<usize>,
    by_label: BTreeMap<String, EntriesByValue>,
    unindexed: Vec<usize>,
    /// Matches the metrics that any entry of `with_pattern` does, in one pass. `None` without any, or if it would be too large.
    any_pattern: Option<Matcher>,
}

impl DropEntry {
    /// Creates an entry.
    ///
    /// # Errors
    /// If the selector could match all series, or names a protected metric.
    pub fn new(
        text: &str,
        matchers: Vec<Matcher>,
        reason: &str,
        is_preview: bool,
    ) -> Result<Self, InvalidEntry> {
        let is_narrow = |matcher: &Matcher| !matcher.matches_empty() && matcher.matches_present().is_none();
        if !matchers.iter().any(is_narrow) {
            return Err(InvalidEntry::TooWide);
        }
        if let Some(name) = list_names(&matchers).into_iter().flatten().find(|name| is_protected(name)) {
            return Err(InvalidEntry::Protected(name.to_owned()));
        }
        Ok(Self { text: text.to_owned(), matchers, reason: reason.to_owned(), is_preview })
    }
}

impl DropList {
    /// Indexes the entries of a cluster with these external labels.
    pub fn new(entries: Vec<DropEntry>, external: BTreeMap<String, String>) -> Self {
        let mut list = Self { external, ..Self::default() };
        let mut patterns = Vec::new();
        for (position, entry) in entries.iter().enumerate() {
            let add = |index: &mut EntriesByValue, values: Vec<&str>| {
                values.into_iter().for_each(|value| index.entry_ref(value).or_default().push(position));
            };
            if let Some(names) = list_names(&entry.matchers) {
                add(&mut list.by_metric, names);
                continue;
            }
            if let Some(pattern) =
                entry.matchers.iter().find(|matcher| names_metrics(std::slice::from_ref(matcher)))
            {
                patterns.push(format!("(?:{})", pattern.value));
                list.with_pattern.push(position);
                continue;
            }
            let positive = entry.matchers.iter().filter(|matcher| !matcher.is_negative());
            match positive.filter_map(|matcher| Some((&matcher.name, matcher.literal_values()?))).next() {
                Some((label, values)) => add(list.by_label.entry(label.to_string()).or_default(), values),
                None => list.unindexed.push(position),
            }
        }
        let joined = (!patterns.is_empty()).then(|| patterns.join("|"));
        let any_pattern = joined.and_then(|joined| Matcher::new(MatchOp::Regex, METRIC_NAME, joined).ok());
        Self { entries, any_pattern, ..list }
    }

    /// Returns the entries in the order of the configuration.
    pub fn entries(&self) -> &[DropEntry] {
        &self.entries
    }

    /// Returns whether a series is dropped. `get` returns the value of a label, and `""` if the series lacks it.
    pub fn drops<'a>(&self, get: impl Fn(&str) -> &'a str) -> bool {
        if self.entries.is_empty() {
            return false;
        }
        let metric = get(METRIC_NAME);
        let value_of = |label: &str| match if label == METRIC_NAME { metric } else { get(label) } {
            "" => self.external.get(label).map_or("", String::as_str),
            value => value,
        };
        let by_label = self.by_label.iter().filter_map(|(label, index)| index.get(value_of(label)));
        let candidates = self.by_metric.get(metric).into_iter().chain(by_label).chain([&self.unindexed]);
        candidates.flatten().chain(self.find_by_pattern(metric)).map(|position| &self.entries[*position]).any(
            |entry| {
                !entry.is_preview
                    && entry.matchers.iter().all(|matcher| matcher.matches(value_of(&matcher.name)))
            },
        ) && !is_protected(metric)
    }

    /// Returns the entries, also previews, that a selector overlaps at least as far as `least`.
    pub fn find_overlaps(&self, selector: &[Matcher], least: Overlap) -> Vec<(&DropEntry, Overlap)> {
        if self.entries.is_empty() {
            return Vec::new();
        }
        let mut positions = self.unindexed.clone();
        if let Some(names) = list_names(selector) {
            for name in names {
                positions
                    .extend(self.by_metric.get(name).into_iter().flatten().chain(self.find_by_pattern(name)));
            }
        } else if least == Overlap::Possible || names_metrics(selector) {
            positions.extend(self.by_metric.values().flatten().chain(&self.with_pattern));
        }
        for (label, index) in &self.by_label {
            // These entries name no metric, so an overlap is more than possible only if the selector has their label.
            let asking = selector.iter().find(|matcher| *matcher.name == **label && !matcher.is_negative());
            match asking.map(Matcher::literal_values) {
                Some(Some(values)) => {
                    positions.extend(values.into_iter().filter_map(|value| index.get(value)).flatten())
                }
                None if least > Overlap::Possible => {}
                _ => positions.extend(index.values().flatten()),
            }
        }
        positions.sort_unstable();
        positions.dedup();
        let entries = positions.into_iter().map(|position| &self.entries[position]);
        let overlaps = entries.filter_map(|entry| Some((entry, find_overlap(selector, &entry.matchers)?)));
        overlaps.filter(|(_, overlap)| *overlap >= least).collect()
    }

    /// Returns the entries with a pattern of names, unless none matches a metric.
    fn find_by_pattern(&self, metric: &str) -> &[usize] {
        let may_match =
            !self.with_pattern.is_empty() && self.any_pattern.as_ref().is_none_or(|any| any.matches(metric));
        if may_match { &self.with_pattern } else { &[] }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overlap::tests::parse;

    fn entry(text: &str, is_preview: bool) -> Result<DropEntry, InvalidEntry> {
        DropEntry::new(text, parse(text), "why", is_preview)
    }

    #[test]
    fn a_series_is_dropped_by_any_entry_but_a_preview() {
        let dropped = ["queue ns=shop", "__name__=~a|b", "__name__=~go_.*", "ns=junk", "local cluster=eu"];
        let entries = dropped.map(|text| entry(text, false)).into_iter().chain([entry("tried", true)]);
        let external = [("cluster".to_owned(), "eu".to_owned())].into();
        let list = DropList::new(entries.collect::<Result<_, _>>().expect("valid entries"), external);
        for (series, expected) in [
            ("queue ns=shop pod=1", true),
            ("queue ns=bank", false),
            ("queue", false),
            ("b", true),
            ("go_threads", true),
            ("any ns=junk", true),
            ("up ns=junk", false),
            ("norn_build_info ns=junk", false),
            ("local", true),
            ("local cluster=spoke", false),
            ("tried", false),
        ] {
            let labels = parse(series);
            let get = |name: &str| labels.iter().find(|one| *one.name == *name).map_or("", |one| &*one.value);
            assert_eq!(list.drops(get), expected, "{series}");
        }
        for selector in
            ["tried", "queue", "go_x ns=bank", "any ns=junk", "any ns=~ju.*", "__name__=~qu.*", "job=a"]
                .map(parse)
        {
            for least in [Overlap::Possible, Overlap::SameMetric, Overlap::Asked] {
                let all = list
                    .entries()
                    .iter()
                    .filter_map(|entry| Some((entry, find_overlap(&selector, &entry.matchers)?)));
                let expected = Vec::from_iter(all.filter(|(_, overlap)| *overlap >= least));
                assert_eq!(
                    list.find_overlaps(&selector, least),
                    expected,
                    "the index changes nothing: {selector:?}"
                );
            }
        }
    }

    #[test]
    fn an_entry_that_could_drop_everything_or_names_a_protected_metric_is_refused() {
        for text in ["__name__=~.+", "job!=", "job=~.+ ns!=prod", "up", "__name__=~a|norn_b job=c"] {
            assert!(entry(text, false).is_err(), "{text}");
        }
    }

    #[test]
    fn the_metrics_of_the_charts_rules_are_protected() {
        let files = [
            include_str!("../../../../charts/norn/files/alerts.yaml"),
            include_str!("../../../../charts/norn/files/spokes.yaml"),
        ];
        let words = files
            .iter()
            .flat_map(|file| file.split(|letter: char| !letter.is_alphanumeric() && letter != '_'));
        let metrics: Vec<&str> = words.filter(|word| word.starts_with("prometheus_")).collect();
        assert!(!metrics.is_empty() && metrics.iter().all(|metric| is_protected(metric)), "{metrics:?}");
    }
}
