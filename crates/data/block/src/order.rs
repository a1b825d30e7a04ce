//! The order of a block's rows, chosen so that series that are queried together are stored together.
//!
//! Rows sort by metric name first, then by the labels that identify targets (they occur in many metrics: `namespace`,
//! `job`, `pod`), fewest distinct values first, then by the labels of single metrics (`le`, `path`), again fewest distinct
//! values first. An absent label sorts before every value. With the alphabetical order a query for one namespace of one
//! metric would touch most of the metric's pages.

use hashbrown::HashSet;
use model::labels::METRIC_NAME;
use model::{ErrorReason, LabelSet};

use crate::error::BlockError;
use crate::layout;
use crate::spool::BlockSpool;
use crate::texts::{StoredText, TextInterner, TextStore};

/// A label that occurs in this many metrics identifies targets ...
const TARGET_LABEL_METRICS_MIN: usize = 16;
/// ... and so does one that occurs in one metric of this many.
const TARGET_LABEL_METRICS_SHARE: usize = 5;

/// Most series have fewer labels than this.
const SERIES_LABELS_USUAL_MAX: usize = 16;

/// One label of one series: positions in [`LabelTable::names`] and in that name's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LabelCell {
    pub(crate) name: u32,
    pub(crate) value: u32,
}

/// The labels of many series with every text numbered: four bytes per label, and each value once, in a spool.
pub(crate) struct LabelTable {
    pub(crate) texts: TextStore,
    /// Label names, ascending.
    pub(crate) names: Vec<Box<str>>,
    /// Values of each name, ascending.
    pub(crate) values: Vec<Vec<StoredText>>,
    /// Each different label, ascending.
    pairs: Vec<LabelCell>,
    starts: Vec<usize>,
    /// Positions in `pairs`.
    cells: Vec<u32>,
}

/// Gathers the labels of series, one after the other, for a [`LabelTable`].
pub(crate) struct LabelTableBuilder {
    texts: TextStore,
    names: TextInterner,
    /// The values of each label name, and the position of each in `pairs`.
    values: Vec<(TextInterner, Vec<u32>)>,
    /// Each different label, in the order of its first appearance.
    pairs: Vec<LabelCell>,
    starts: Vec<usize>,
    cells: Vec<u32>,
}

impl LabelTableBuilder {
    /// Returns an empty builder whose label values go to a spool.
    pub(crate) fn new(spool: BlockSpool) -> Self {
        Self {
            texts: TextStore::new(spool),
            names: TextInterner::default(),
            values: Vec::new(),
            pairs: Vec::new(),
            starts: vec![0],
            cells: Vec::new(),
        }
    }

    /// Makes room for this many more series.
    pub(crate) fn reserve(&mut self, series: usize) {
        self.starts.reserve_exact(series);
        self.cells.reserve_exact(series * SERIES_LABELS_USUAL_MAX);
    }

    /// Appends the labels of a series.
    ///
    /// # Errors
    /// [`BlockError::Encode`] when the spool cannot be written.
    pub(crate) fn push(&mut self, labels: &LabelSet) -> Result<(), BlockError> {
        for (name, value) in labels {
            let name = self.names.number(&mut self.texts, name).map_err(not_spooled)?;
            if name as usize == self.values.len() {
                self.values.push(Default::default());
            }
            let (values, pairs) = &mut self.values[name as usize];
            let value = values.number(&mut self.texts, value).map_err(not_spooled)?;
            if value as usize == pairs.len() {
                pairs.push(
                    u32::try_from(self.pairs.len()).expect("2^32 different labels do not fit in memory"),
                );
                self.pairs.push(LabelCell { name, value });
            }
            self.cells.push(pairs[value as usize]);
        }
        self.starts.push(self.cells.len());
        Ok(())
    }

    /// Returns whether the labels of a series, by its number, are these.
    pub(crate) fn are_labels_of(&self, series: usize, labels: &LabelSet) -> bool {
        let text = |pair: &u32| {
            let LabelCell { name, value } = self.pairs[*pair as usize];
            (self.names.get(&self.texts, name), self.values[name as usize].0.get(&self.texts, value))
        };
        let expected = labels.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes()));
        self.cells[self.starts[series]..self.starts[series + 1]].iter().map(text).eq(expected)
    }

    /// Returns how many series there are.
    pub(crate) fn len(&self) -> usize {
        self.starts.len() - 1
    }

    /// Sorts all strings and returns the table.
    pub(crate) fn finish(self) -> LabelTable {
        let Self { mut texts, names, values, mut pairs, starts, cells } = self;
        texts.finish();
        let (sorted_names, name_ranks) = names.sort(&texts);
        let mut sorted_values = vec![Vec::new(); sorted_names.len()];
        for (name, (interner, positions)) in name_ranks.into_iter().zip(values) {
            let (sorted, ranks) = interner.sort(&texts);
            sorted_values[name as usize] = sorted;
            for (pair, value) in positions.into_iter().zip(ranks) {
                pairs[pair as usize] = LabelCell { name, value };
            }
        }
        let names = sorted_names.into_iter().map(|name| as_text(texts.get(name)).into()).collect();
        let mut table = LabelTable { texts, names, values: sorted_values, pairs, starts, cells };
        table.renumber(&(0..table.names.len() as u32).collect::<Vec<_>>());
        table
    }
}

fn not_spooled(error: std::io::Error) -> BlockError {
    BlockError::Encode { file: layout::SERIES_FILE, reason: ErrorReason::from_cause(error) }
}

fn as_text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("it was stored as a text")
}

impl LabelTable {
    /// Numbers the labels of series.
    #[cfg(test)]
    pub(crate) fn new<'a>(series: impl Iterator<Item = &'a LabelSet>) -> Self {
        let mut builder = LabelTableBuilder::new(BlockSpool::default());
        series.for_each(|labels| builder.push(labels).expect("memory takes everything"));
        builder.finish()
    }

    /// Returns the label set of one series.
    pub(crate) fn label_set(&self, series: usize) -> LabelSet {
        let text = |cell: LabelCell| (&*self.names[cell.name as usize], self.value(cell));
        LabelSet::from_sorted(self.cells(series).map(text)).expect("it was a label set")
    }

    /// Returns the value of a label.
    pub(crate) fn value(&self, cell: LabelCell) -> &str {
        as_text(self.texts.get(self.values[cell.name as usize][cell.value as usize]))
    }

    /// Returns how many series there are.
    pub(crate) fn len(&self) -> usize {
        self.starts.len() - 1
    }

    /// Returns the labels of one series, by name.
    pub(crate) fn cells(&self, series: usize) -> impl Iterator<Item = LabelCell> {
        self.pairs_of(series).iter().map(|pair| self.pairs[*pair as usize])
    }

    /// Returns the position of a series' value of a label.
    pub(crate) fn value_of(&self, series: usize, name: u32) -> Option<u32> {
        let own = self.pairs_of(series);
        let at = own.binary_search_by_key(&name, |pair| self.pairs[*pair as usize].name).ok()?;
        Some(self.pairs[own[at] as usize].value)
    }

    fn pairs_of(&self, series: usize) -> &[u32] {
        &self.cells[self.starts[series]..self.starts[series + 1]]
    }

    /// Returns how many series have each label name.
    pub(crate) fn frequencies(&self) -> Vec<usize> {
        let mut frequencies = vec![0; self.names.len()];
        for pair in &self.cells {
            frequencies[self.pairs[*pair as usize].name as usize] += 1;
        }
        frequencies
    }

    /// Returns the positions of all label names in the order in which they sort rows.
    pub(crate) fn sort_labels(&self) -> Vec<u32> {
        let metric_name = self
            .names
            .binary_search_by(|name| (**name).cmp(METRIC_NAME))
            .ok()
            .map(|position| position as u32);
        let mut seen = HashSet::new();
        let mut metrics_of_name = vec![0usize; self.names.len()];
        let mut metrics = HashSet::new();
        for series in 0..self.len() {
            let metric = metric_name.and_then(|name| self.value_of(series, name));
            metrics.insert(metric);
            for cell in self.cells(series) {
                if seen.insert((cell.name, metric)) {
                    metrics_of_name[cell.name as usize] += 1;
                }
            }
        }
        let is_target_label = |name: u32| {
            let count = metrics_of_name[name as usize];
            count >= TARGET_LABEL_METRICS_MIN || count * TARGET_LABEL_METRICS_SHARE >= metrics.len()
        };
        let mut order: Vec<u32> = (0..self.names.len() as u32).collect();
        order.sort_by_key(|name| {
            (Some(*name) != metric_name, !is_target_label(*name), self.values[*name as usize].len(), *name)
        });
        order
    }

    /// Returns the positions of label names, in the order given, without those that no series has.
    pub(crate) fn positions<'n>(&self, names: impl Iterator<Item = &'n str>) -> Vec<u32> {
        names
            .filter_map(|name| self.names.binary_search_by(|known| (**known).cmp(name)).ok())
            .map(|position| position as u32)
            .collect()
    }

    /// Returns the series in row order, and the positions of two series with the same labels, if there are any.
    /// It reorders the table's cells in place to compare them, and restores them before it returns.
    pub(crate) fn rows(&mut self, sort_labels: &[u32]) -> (Vec<u32>, Option<(u32, u32)>) {
        // Where two rows first differ, the one that lacks the label comes first: it has a later name there, or ends.
        // So later names get lower numbers, and rows compare from their highest number down.
        self.renumber(&sort_labels.iter().rev().copied().collect::<Vec<_>>());
        let mut rows: Vec<u32> = (0..self.len() as u32).collect();
        let key = |series: u32| self.pairs_of(series as usize).iter().rev();
        rows.sort_unstable_by(|a, b| key(*a).cmp(key(*b)).then(a.cmp(b)));
        let twins = rows.windows(2).find(|pair| key(pair[0]).eq(key(pair[1]))).map(|pair| (pair[0], pair[1]));
        self.renumber(&(0..self.names.len() as u32).collect::<Vec<_>>());
        (rows, twins)
    }

    /// Removes the labels of all other series, and the names and values that only those had. Series keep their
    /// positions; names and values do not.
    pub(crate) fn keep_only(&mut self, series: &[u32]) {
        let mut is_kept = vec![false; self.len()];
        series.iter().for_each(|series| is_kept[*series as usize] = true);
        let mut start = 0;
        let mut kept_cells = 0;
        for (end, is_kept) in self.starts[1..].iter_mut().zip(is_kept) {
            if is_kept {
                self.cells.copy_within(start..*end, kept_cells);
                kept_cells += *end - start;
            }
            start = std::mem::replace(end, kept_cells);
        }
        self.cells.truncate(kept_cells);
        self.remove_unused_pairs();
    }

    fn remove_unused_pairs(&mut self) {
        let mut is_used = vec![false; self.pairs.len()];
        self.cells.iter().for_each(|pair| is_used[*pair as usize] = true);
        let mut positions = Vec::with_capacity(self.pairs.len());
        self.pairs.clear();
        for (text, mut values) in
            std::mem::take(&mut self.names).into_iter().zip(std::mem::take(&mut self.values))
        {
            let name = self.names.len() as u32;
            let first = self.pairs.len();
            values.retain(|_| {
                let is_used = is_used[positions.len()];
                positions.push(self.pairs.len() as u32);
                if is_used {
                    self.pairs.push(LabelCell { name, value: (self.pairs.len() - first) as u32 });
                }
                is_used
            });
            if !values.is_empty() {
                self.names.push(text);
                self.values.push(values);
            }
        }
        self.cells.iter_mut().for_each(|pair| *pair = positions[*pair as usize]);
    }

    /// Orders the pairs by name, in the order given, and then by value; and sorts the cells of each series.
    fn renumber(&mut self, names: &[u32]) {
        let mut firsts = vec![0; self.names.len()];
        let mut pairs = Vec::with_capacity(self.pairs.len());
        for &name in names {
            firsts[name as usize] = pairs.len() as u32;
            pairs.extend((0..self.values[name as usize].len() as u32).map(|value| LabelCell { name, value }));
        }
        for pair in &mut self.cells {
            let LabelCell { name, value } = self.pairs[*pair as usize];
            *pair = firsts[name as usize] + value;
        }
        self.pairs = pairs;
        for bounds in self.starts.windows(2) {
            self.cells[bounds[0]..bounds[1]].sort_unstable();
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sorted(series: &[LabelSet]) -> Vec<String> {
        let mut table = LabelTable::new(series.iter());
        let (rows, twins) = table.rows(&table.sort_labels());
        assert_eq!(twins, None);
        rows.iter().map(|row| series[*row as usize].to_string()).collect()
    }

    #[test]
    fn target_labels_sort_before_local_ones_and_few_values_before_many() {
        // `job` and `pod` occur in every metric, `path` in one of six; `path` has fewer values than `pod`.
        let mut series = Vec::new();
        for metric in ["a", "b", "c", "d", "e", "http"] {
            for (job, pod) in [("x", "1"), ("x", "2"), ("x", "3"), ("y", "4")] {
                let mut labels = vec![("__name__", metric), ("job", job), ("pod", pod)];
                if metric == "http" {
                    labels.push(("path", if pod == "3" || pod == "4" { "/a" } else { "/b" }));
                }
                series.push(LabelSet::from_pairs(labels));
            }
        }
        series.reverse();
        let table = LabelTable::new(series.iter());
        let names: Vec<&str> = table.sort_labels().iter().map(|name| &*table.names[*name as usize]).collect();
        assert_eq!(names, ["__name__", "job", "pod", "path"]);
        let http: Vec<String> =
            sorted(&series).into_iter().filter(|labels| labels.starts_with("http")).collect();
        assert_eq!(
            http,
            [
                r#"http{job="x", path="/b", pod="1"}"#,
                r#"http{job="x", path="/b", pod="2"}"#,
                r#"http{job="x", path="/a", pod="3"}"#,
                r#"http{job="y", path="/a", pod="4"}"#,
            ]
        );
    }

    #[test]
    fn an_absent_label_sorts_before_every_value() {
        let set = |pairs: &[(&str, &str)]| LabelSet::from_pairs(pairs.iter().copied());
        let series = [
            set(&[("__name__", "m"), ("a", "1"), ("b", "1")]),
            set(&[("__name__", "m"), ("b", "1")]),
            set(&[("__name__", "m"), ("a", "1")]),
            set(&[("__name__", "m")]),
            set(&[]),
        ];
        assert_eq!(sorted(&series), ["{}", "m", r#"m{b="1"}"#, r#"m{a="1"}"#, r#"m{a="1", b="1"}"#]);
    }

    #[test]
    fn twins_are_found() {
        let twin = LabelSet::from_pairs([("a", "1")]);
        let series = [twin.clone(), LabelSet::from_pairs([("a", "2")]), twin];
        let mut table = LabelTable::new(series.iter());
        assert_eq!(table.rows(&table.sort_labels()).1, Some((0, 2)));
    }

    proptest! {
        #[test]
        fn a_table_that_keeps_some_series_is_like_one_made_of_them(
            series in prop::collection::vec(
                (prop::collection::vec(("[a-d]", "[w-z]"), 0..4).prop_map(LabelSet::from_pairs), any::<bool>()),
                0..10,
            )
        ) {
            let kept: Vec<u32> = (0..series.len() as u32).filter(|at| series[*at as usize].1).collect();
            let expected = LabelTable::new(kept.iter().map(|at| &series[*at as usize].0));
            let mut table = LabelTable::new(series.iter().map(|(labels, _)| labels));
            table.keep_only(&kept);
            for (position, at) in kept.iter().enumerate() {
                prop_assert_eq!(table.pairs_of(*at as usize), expected.pairs_of(position));
            }
            for cell in &expected.pairs {
                prop_assert_eq!(table.value(*cell), expected.value(*cell));
            }
            prop_assert!(table.values.iter().map(Vec::len).eq(expected.values.iter().map(Vec::len)));
            prop_assert_eq!(table.names, expected.names);
            prop_assert_eq!(table.pairs, expected.pairs);
            prop_assert_eq!(table.cells, expected.cells);
        }
    }
}
