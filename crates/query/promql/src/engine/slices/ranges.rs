//! Divides the series of a selector by ranges of label values. Each range is a pair of matchers, so every index can select it.
//!
//! Invariant: the parts of a share match every series of the share exactly once, also one that was not known when it was divided.

use std::collections::{BTreeMap, BTreeSet};

use model::regexp::escape;
use model::{LabelSet, MatchOp, Matcher};

use crate::error::QueryError;
use crate::plan::ORIGIN_LABEL;

/// Values are told apart by this many characters, since a pattern grows with the square of its bound.
const BOUND_CHARS_MAX: usize = 128;

/// Some of a selector's series.
pub(super) struct SeriesShare {
    /// What they match besides the selector.
    pub(super) matchers: Vec<Matcher>,
    /// Those that are known, each with about how many bytes it takes.
    pub(super) series: Vec<(LabelSet, u64)>,
}

impl SeriesShare {
    pub(super) fn bytes(&self) -> u64 {
        self.series.iter().map(|(_, bytes)| bytes).sum()
    }

    /// Divides the share by one label into two or more parts, or into none if nothing tells its series apart. A part is larger than
    /// `bytes_max` only if its series have one value.
    pub(super) fn divide(&self, bytes_max: u64) -> Result<Vec<Self>, QueryError> {
        let Some(name) = self.first_varying_name() else { return Ok(Vec::new()) };
        let mut by_value: BTreeMap<&str, Vec<(LabelSet, u64)>> = BTreeMap::new();
        for (labels, bytes) in &self.series {
            by_value.entry(beginning(labels.get(name))).or_default().push((labels.clone(), *bytes));
        }
        let bytes_max = bytes_max.min(self.bytes() / 2);
        let mut parts: Vec<Self> = Vec::new();
        let mut last_bytes = 0;
        let mut last_value = "";
        for (value, series) in by_value {
            let mut next = Self { matchers: self.matchers.clone(), series };
            let bytes = next.bytes();
            match parts.last_mut() {
                // Series without a known size are kept apart, so that there are always two parts.
                Some(last) if last_bytes + bytes <= bytes_max && bytes > 0 => {
                    last.series.append(&mut next.series);
                    last_bytes += bytes;
                }
                last => {
                    if let Some(last) = last {
                        let pattern = pattern_from(shortest_bound(last_value, value));
                        last.matchers.push(matcher(MatchOp::NotRegex, name, &pattern)?);
                        next.matchers.push(matcher(MatchOp::Regex, name, &pattern)?);
                    }
                    parts.push(next);
                    last_bytes = bytes;
                }
            }
            last_value = value;
        }
        Ok(parts)
    }

    /// Returns the first label in which the series differ. Blocks sort their series by labels, so its ranges share few pages.
    fn first_varying_name(&self) -> Option<&str> {
        let (first, _) = self.series.first()?;
        let names: BTreeSet<&str> =
            self.series.iter().flat_map(|(labels, _)| labels.iter()).map(|(name, _)| name).collect();
        // The label of a series' origin is added after the select.
        names.into_iter().filter(|name| *name != ORIGIN_LABEL).find(|name| {
            let value = beginning(first.get(name));
            self.series.iter().any(|(labels, _)| beginning(labels.get(name)) != value)
        })
    }
}

fn beginning(value: &str) -> &str {
    value.char_indices().nth(BOUND_CHARS_MAX).map_or(value, |(end, _)| &value[..end])
}

/// Returns the shortest beginning of a value that is greater than a lower value.
fn shortest_bound<'a>(lower: &str, value: &'a str) -> &'a str {
    value.char_indices().map(|(end, _)| &value[..end]).find(|bound| *bound > lower).unwrap_or(value)
}

/// Returns a pattern for a text and all that are greater.
fn pattern_from(bound: &str) -> String {
    let mut pattern = format!("{}.*", escape(bound));
    for (end, next) in bound.char_indices().filter(|(_, next)| *next < char::MAX) {
        pattern.push_str(&format!(r"|{}[^\x00-\x{{{:x}}}].*", escape(&bound[..end]), u32::from(next)));
    }
    pattern
}

fn matcher(op: MatchOp, name: &str, pattern: &str) -> Result<Matcher, QueryError> {
    Matcher::new(op, name, pattern)
        .map_err(|error| QueryError::Internal(format!("cannot divide series by {name}: {error}")))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn labels() -> impl Strategy<Value = LabelSet> {
        let value = r"(x{126})?[a-c.\\\n\x00é\u{d7ff}\u{10ffff}]{0,4}";
        prop::collection::btree_map("[ab]", value, 0..3).prop_map(LabelSet::from_pairs)
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(40) })]

        #[test]
        fn every_series_is_in_one_part(
            series in prop::collection::vec((labels(), 0..10u64), 2..8),
            unknown in prop::collection::vec(labels(), 20),
            bytes_max in 0..30u64,
        ) {
            let parts = SeriesShare { matchers: Vec::new(), series }.divide(bytes_max).expect("patterns");
            prop_assert_ne!(parts.len(), 1);
            for part in &parts {
                prop_assert!(part.series.iter().all(|(labels, _)| has(part, labels)));
                for labels in part.series.iter().map(|(labels, _)| labels).chain(&unknown) {
                    prop_assert_eq!(parts.iter().filter(|part| has(part, labels)).count(), 1, "{}", labels);
                }
            }
        }
    }

    fn has(share: &SeriesShare, labels: &LabelSet) -> bool {
        share.matchers.iter().all(|matcher| matcher.matches(labels.get(&matcher.name)))
    }
}
