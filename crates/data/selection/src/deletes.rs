//! Computes which samples of a series are deleted: the only code that matches the selectors of deletes with labels.
//!
//! Selectors refer to series with the external labels that the cluster had then, and are matched with exactly those: nothing is
//! widened, unlike where a selector only looks for candidates.

use std::sync::Arc;

use model::{LabelSet, Matcher, TimeRange, TimeRanges};

use crate::ExternalLabels;

/// A request that deleted samples.
#[derive(Clone, Debug)]
pub struct SeriesDelete {
    /// A series is affected when it satisfies all matchers of one selector, external labels included.
    pub selectors: Vec<Vec<Matcher>>,
    /// The cluster's labels when the delete was requested.
    pub external: Arc<ExternalLabels>,
    /// The times at which samples are deleted.
    pub range: TimeRange,
}

impl SeriesDelete {
    /// Returns the delete with another range: in a downsampled block it removes whole intervals.
    pub fn with_range(self: &Arc<Self>, range: TimeRange) -> Arc<Self> {
        if range == self.range { Arc::clone(self) } else { Arc::new(Self { range, ..Self::clone(self) }) }
    }

    /// Returns whether a selector matches a series; its labels are as stored, without external labels.
    pub fn selects(&self, stored: &LabelSet) -> bool {
        let is_concerned = self.selectors.iter().any(|matchers| self.external.concerns(matchers));
        let attached = is_concerned.then(|| self.external.attach(stored));
        let attached = attached.as_ref().unwrap_or(stored);
        self.selectors.iter().any(|matchers| ExternalLabels::accepts(matchers, attached))
    }
}

/// All deletes that concern some series, such as those of a block.
#[derive(Clone, Debug, Default)]
pub struct DeleteSet {
    deletes: Vec<Arc<SeriesDelete>>,
}

impl DeleteSet {
    /// Creates a set of deletes.
    pub fn new(deletes: Vec<Arc<SeriesDelete>>) -> Self {
        Self { deletes }
    }

    /// Returns whether nothing is deleted.
    pub fn is_empty(&self) -> bool {
        self.deletes.is_empty()
    }

    /// Returns at which times samples of a series are deleted; `labels` are as stored, without external labels.
    pub fn for_series(&self, labels: &LabelSet) -> TimeRanges {
        if self.deletes.is_empty() {
            return TimeRanges::default();
        }
        let concerning = self.deletes.iter().filter(|delete| delete.selects(labels));
        concerning.map(|delete| delete.range).collect()
    }
}

#[cfg(test)]
mod tests {
    use model::MatchOp;

    use super::*;

    fn delete(matchers: &[(MatchOp, &str, &str)], start_ms: i64, end_ms: i64) -> Arc<SeriesDelete> {
        let matcher = |(op, name, value): &(MatchOp, &str, &str)| {
            Matcher::new(*op, *name, *value).expect("it compiles")
        };
        let selectors = vec![matchers.iter().map(matcher).collect()];
        let external = Arc::new(ExternalLabels::new(&[("cluster".to_owned(), "a".to_owned())].into()));
        Arc::new(SeriesDelete { selectors, external, range: TimeRange::from_ms(start_ms, end_ms) })
    }

    #[test]
    fn selectors_mean_series_with_their_external_labels() {
        let plain = LabelSet::from_pairs([("__name__", "up"), ("job", "x")]);
        let own = LabelSet::from_pairs([("__name__", "up"), ("cluster", "b")]);
        for (op, value, of_plain, of_own) in [
            (MatchOp::Equal, "a", true, false),
            (MatchOp::Equal, "", false, false),
            (MatchOp::NotEqual, "a", false, true),
            (MatchOp::NotEqual, "", true, true),
            (MatchOp::Regex, "a|c", true, false),
            (MatchOp::NotRegex, "|b", true, false),
        ] {
            let deletes = DeleteSet::new(vec![delete(&[(op, "cluster", value)], 5, 9)]);
            assert_eq!(!deletes.for_series(&plain).is_empty(), of_plain, "{op:?} {value:?}");
            assert_eq!(!deletes.for_series(&own).is_empty(), of_own, "{op:?} {value:?}");
        }
    }

    #[test]
    fn times_of_several_deletes_are_one_set() {
        let up = (MatchOp::Equal, "__name__", "up");
        let down = (MatchOp::Equal, "__name__", "down");
        let all =
            vec![delete(&[up], 20, 29), delete(&[down], 0, 99), delete(&[up], 10, 19), delete(&[], 50, 50)];
        let deletes = DeleteSet::new(all);
        let labels = LabelSet::from_pairs([("__name__", "up")]);
        let times = |deletes: &DeleteSet| -> Vec<(i64, i64)> {
            deletes.for_series(&labels).as_slice().iter().map(|range| (range.start.0, range.end.0)).collect()
        };
        assert_eq!(times(&deletes), [(10, 29), (50, 50)]);
    }
}
