//! Lists of series and of label values from the cache: the variables of a dashboard ask for the same ones each time it opens.

use std::sync::Arc;

use memory::{MemoryReservation, QueryMemory};
use model::{LabelSet, Matcher, TimeRange};

use super::{CachedSelector, SelectionCache, SelectorKey};
use crate::read::look::STEP_ITEMS;
use crate::read::{VALUE_OVERHEAD_BYTES, has_samples_in, is_listed};
use crate::state::HeadState;
use crate::{Head, HeadError, SeriesList};

/// Changes whenever the values of a label do: they are only added, until the index frees a pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ValuesVersion {
    frees: u64,
    values: usize,
}

impl ValuesVersion {
    /// Returns `None` when there are no values to list, or deletes may hide some.
    fn for_label(state: &HeadState, name: &str, range: TimeRange) -> Option<Self> {
        let name = state
            .index
            .name_id(name)
            .filter(|_| has_samples_in(state, range) && state.tombstones.is_empty())?;
        Some(Self { frees: state.index.frees(), values: state.index.pairs_of_name(name).len() })
    }
}

impl SelectionCache {
    /// Lists what [`Head::series`] returns.
    ///
    /// # Errors
    /// Fails like [`Head::series`]; [`HeadError::Memory`].
    pub fn series(
        &self,
        head: &Head,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        limit: Option<usize>,
        memory: &QueryMemory,
    ) -> Result<SeriesList, HeadError> {
        let sorted = match selectors {
            [matchers] => self.sorted(head, matchers, &LabelSet::empty(), memory),
            _ => None,
        };
        let Some(sorted) = sorted else { return head.list_series(selectors, range, limit, memory) };
        let limit = limit.unwrap_or(usize::MAX);
        let mut reservation = memory.empty();
        let mut found = Vec::new();
        reservation.make_room(&mut found, sorted.series.len().min(limit))?;
        for step in sorted.series.chunks(STEP_ITEMS) {
            let state = head.state.read();
            step.iter().for_each(|(_, series)| state.slots.prefetch(*series));
            let listed = step.iter().filter(|(_, series)| is_listed(&state, *series, range));
            found.extend(listed.take(limit - found.len()).map(|(labels, _)| labels.clone()));
            if found.len() == limit {
                break;
            }
        }
        Ok(SeriesList::from_sorted(found, reservation))
    }

    /// Returns what [`Head::label_values`] does. `memory` grows by the values that are copied.
    ///
    /// # Errors
    /// Fails like [`Head::label_values`]; [`HeadError::Memory`].
    pub fn label_values(
        &self,
        head: &Head,
        name: &str,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        limit: Option<usize>,
        memory: &mut MemoryReservation,
    ) -> Result<Arc<[String]>, HeadError> {
        let fits = |version: &ValuesVersion| {
            (version.values * VALUE_OVERHEAD_BYTES) as u64 <= self.selector_bytes_max
        };
        let version = ValuesVersion::for_label(&head.state.read(), name, range);
        let Some(version) = version.filter(|version| selectors.is_empty() && fits(version)) else {
            return head.list_values(name, selectors, range, limit, memory).map(Arc::from);
        };
        let key = SelectorKey::for_values(head, name);
        let cached = self.selectors.lock().get(&key).cloned();
        let values = match cached {
            Some(CachedSelector::Values(known, values)) if known == version => values,
            _ => {
                // Values added since the version was read only make the entry miss.
                let values: Arc<[String]> = match head.list_values(name, &[], TimeRange::ALL, None, memory) {
                    // The first values may fit where all do not.
                    Err(HeadError::Memory(_)) if limit.is_some() => {
                        return head.list_values(name, selectors, range, limit, memory).map(Arc::from);
                    }
                    values => values?.into(),
                };
                let bytes: usize = values.iter().map(|value| value.len() + VALUE_OVERHEAD_BYTES).sum();
                self.keep(key, CachedSelector::Values(version, Arc::clone(&values)), bytes as u64);
                values
            }
        };
        Ok(match limit {
            Some(limit) if limit < values.len() => values[..limit].into(),
            _ => values,
        })
    }
}
