//! The labels of a vector's rows: removes metric names and joins rows with equal labels.

use model::LabelSet;
use model::labels::{METRIC_NAME, NameFilter};

use super::{SeriesMeta, VectorRows};
use crate::error::QueryError;
use crate::exec::label_ids::{LabelIds, PREFETCHED_ROWS};
use crate::exec::meter::Meter;

/// The labels that are removed together with a metric's name.
pub(in super::super) const NAME_LABELS: [&str; 3] = [METRIC_NAME, "__type__", "__unit__"];

impl VectorRows {
    /// Removes the metric names, or only marks them for removal at the end of the query.
    pub(in super::super) fn drop_names(
        &mut self,
        is_delayed: bool,
        meter: &Meter<'_>,
    ) -> Result<(), QueryError> {
        if is_delayed {
            self.series.iter_mut().for_each(|series| series.drop_name = true);
            return Ok(());
        }
        self.remove_names(|_| true, meter)
    }

    /// Removes the names of chosen rows.
    pub(in super::super) fn remove_names(
        &mut self,
        choose: impl Fn(&SeriesMeta) -> bool,
        meter: &Meter<'_>,
    ) -> Result<(), QueryError> {
        // Rows that differ in more than their names cannot collide; those are all of one name, as a rule.
        let mut names_differ = false;
        let without_names = NameFilter::without(NAME_LABELS);
        let only_names = without_names.inverted();
        let mut last_names: Option<Vec<u8>> = None;
        let mut scratch = Vec::new();
        for index in 0..self.series.len() {
            if let Some(later) = self.series.get(index + PREFETCHED_ROWS).filter(|later| choose(later)) {
                model::prefetch(later.labels.as_bytes());
            }
            let series = &mut self.series[index];
            if !choose(series) {
                names_differ = true;
                continue;
            }
            let names = only_names.read(&series.labels, &mut scratch);
            if last_names.as_deref() != Some(names) {
                names_differ |= last_names.replace(names.to_vec()).is_some();
                if has_type_or_unit(&series.labels) {
                    // Without its type or unit, the row may equal one of another part.
                    meter.note_unmergeable();
                    names_differ = true;
                }
            }
            if !names.is_empty() {
                series.labels = without_names.apply(&series.labels);
            }
            series.drop_name = false;
        }
        if names_differ && last_names.is_some() { self.join_equal(meter) } else { Ok(()) }
    }

    /// Makes labels unique: rows with equal labels become one, unless both have a sample at one step.
    pub(in super::super) fn join_equal(&mut self, meter: &Meter<'_>) -> Result<(), QueryError> {
        let mut ids = LabelIds::default();
        let mut firsts: Vec<usize> = Vec::with_capacity(self.series.len());
        let mut joins: Vec<(usize, usize)> = Vec::new();
        for (index, series) in self.read_series().enumerate() {
            match firsts.get(ids.id(&series.labels) as usize) {
                None => firsts.push(index),
                Some(first) => joins.push((*first, index)),
            }
        }
        if joins.is_empty() {
            return Ok(());
        }
        for (into, from) in joins {
            let row = std::mem::take(&mut self.rows[from]);
            meter.charge(self.rows[into].absorbing_bytes(&row))?;
            self.rows[into].absorb(row)?;
            self.series[into].drop_name |= self.series[from].drop_name;
        }
        self.remove_empty_rows();
        Ok(())
    }
}

fn has_type_or_unit(labels: &LabelSet) -> bool {
    NAME_LABELS[1..].iter().any(|name| !labels.get(name).is_empty())
}

/// Returns whether sorted label sets have one name, and no type or unit: then they stay different without those.
pub(in super::super) fn share_one_name<'a>(
    mut sorted: impl DoubleEndedIterator<Item = &'a LabelSet> + Clone,
) -> bool {
    let Some(first) = sorted.clone().next() else { return true };
    // Sets with a type or a unit sort before the plain ones of their name, so plain ends have only plain sets between them.
    if plain_name(first).is_some_and(|name| sorted.clone().next_back().and_then(plain_name) == Some(name)) {
        return true;
    }
    let name = first.metric_name();
    sorted.all(|labels| labels.metric_name() == name && !has_type_or_unit(labels))
}

/// Returns the name of a set that begins with it, and goes on with a label that sorts after all [`NAME_LABELS`].
fn plain_name(labels: &LabelSet) -> Option<&str> {
    let mut labels = labels.iter();
    let (first, name) = labels.next()?;
    let (second, _) = labels.next()?;
    (first == METRIC_NAME && NAME_LABELS.iter().all(|label| second > *label)).then_some(name)
}

/// Prints labels in braces, the name among them, as some error texts do.
pub(in super::super) fn labels_text(labels: &LabelSet) -> String {
    let parts: Vec<String> = labels
        .iter()
        .map(|(name, value)| {
            let name = if model::labels::is_legacy_label_name(name) {
                name.to_owned()
            } else {
                model::labels::quote(name)
            };
            format!("{name}={}", model::labels::quote(value))
        })
        .collect();
    format!("{{{}}}", parts.join(", "))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn one_name_is_what_a_look_at_each_set_shows(
            sets in prop::collection::btree_set(
                ("x{0,2}", prop::collection::vec(("A|__type__|__unit__|[a-c]", "[12]"), 0..3)).prop_map(
                    |(name, others)| LabelSet::from_pairs(others.into_iter().chain([(METRIC_NAME.to_owned(), name)]))
                ),
                0..4,
            )
        ) {
            let is_alike = |a: &LabelSet| sets.iter().all(|b| a.only(&NAME_LABELS) == b.only(&[METRIC_NAME]));
            prop_assert_eq!(share_one_name(sets.iter()), sets.iter().all(is_alike));
        }
    }
}
