//! The form in which selected series are stored: which of the cluster's own labels they still have.
//!
//! Two forms of one series have different hashes, so different shards may store them. Parts of a query can be merged only while
//! they have met the same form (`docs/design/shards.md#series-identity`).

use crate::labels::METRIC_NAME;
use crate::{MatchOp, Matcher, TimeRange};

/// The cluster's labels that a stored series has, by their ascending positions among its present and former labels.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SeriesForm(pub Vec<u32>);

impl SeriesForm {
    /// Returns whether the series has none of the cluster's labels.
    pub fn is_canonical(&self) -> bool {
        self.0.is_empty()
    }
}

/// The form of all series that one select has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SelectedForm {
    /// The metric name of the series; empty if they may have any.
    pub metric: String,
    /// The times that were selected.
    pub range: TimeRange,
    /// Which of the cluster's labels all of these series are stored with.
    pub form: SeriesForm,
}

impl SelectedForm {
    /// Describes the series that a selector has found in a range.
    pub fn new(matchers: &[Matcher], range: TimeRange, form: SeriesForm) -> Self {
        let name =
            matchers.iter().find(|matcher| matcher.op == MatchOp::Equal && &*matcher.name == METRIC_NAME);
        let metric = name.map_or_else(String::new, |matcher| matcher.value.to_string());
        Self { metric, range, form }
    }

    /// Returns whether the two selects may have found two forms of one series for the same step.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        let may_share_metric =
            self.metric.is_empty() || other.metric.is_empty() || self.metric == other.metric;
        self.form != other.form && may_share_metric && !self.range.intersect(&other.range).is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_conflict_if_they_found_different_forms_of_a_metric_at_one_time() {
        let selected = |op, metric: &str, start_ms, form: &[u32]| {
            let matchers = [Matcher::equal("job", "a"), Matcher::new(op, METRIC_NAME, metric).unwrap()];
            SelectedForm::new(
                &matchers,
                TimeRange::from_ms(start_ms, start_ms + 10),
                SeriesForm(form.to_vec()),
            )
        };
        let one = selected(MatchOp::Equal, "up", 0, &[0]);
        for (other, expected) in [
            (selected(MatchOp::Equal, "up", 10, &[]), true),
            (selected(MatchOp::Equal, "up", 0, &[0, 1]), true),
            (selected(MatchOp::NotEqual, "down", 0, &[]), true),
            (selected(MatchOp::Equal, "up", 0, &[0]), false),
            (selected(MatchOp::Equal, "up", 11, &[]), false),
            (selected(MatchOp::Equal, "down", 0, &[]), false),
        ] {
            assert_eq!(
                (one.conflicts_with(&other), other.conflicts_with(&one)),
                (expected, expected),
                "{other:?}"
            );
        }
    }
}
