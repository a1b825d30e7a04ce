//! Lists the label sets of series within a query's memory. Label sets are built one at a time, as the caller takes them.

use std::collections::BTreeSet;
use std::vec;

use memory::{MemoryReservation, QueryMemory};
use model::{LabelSet, Matcher, TimeRange};
use roaring::RoaringBitmap;

use crate::index::HeadIndex;
use crate::read::look::{ReadStopped, STEP_ITEMS, SteppedView};
use crate::read::selected_labels::{CopiedLabels, UnsortedLabels};
use crate::read::{RESULTS_MAX, find_listed};
use crate::{Head, HeadError};

/// The size of a label set in a collection, besides its bytes.
pub const LABEL_SET_OVERHEAD_BYTES: usize = size_of::<LabelSet>() + 32;

/// The label sets of some series, in their order. Holds its memory until it is dropped.
#[derive(Debug)]
pub struct SeriesList(ListSource);

#[derive(Debug)]
enum ListSource {
    Built { sets: vec::IntoIter<LabelSet>, _memory: MemoryReservation },
    Copied { labels: Box<CopiedLabels>, next_rank: usize },
}

/// What is copied while the head is locked.
enum CopiedSeries {
    /// All series that match. They are sorted once the lock is free.
    All(Box<UnsortedLabels>),
    /// As many as the limit allows.
    First(SeriesList),
}

impl SeriesList {
    /// Creates a list of label sets that are sorted and reserved.
    pub(crate) fn from_sorted(sets: Vec<LabelSet>, memory: MemoryReservation) -> Self {
        Self(ListSource::Built { sets: sets.into_iter(), _memory: memory })
    }
}

impl Iterator for SeriesList {
    type Item = LabelSet;

    fn next(&mut self) -> Option<LabelSet> {
        match &mut self.0 {
            ListSource::Built { sets, .. } => sets.next(),
            ListSource::Copied { labels, next_rank } => {
                let rank = Some(*next_rank).filter(|rank| *rank < labels.len())?;
                *next_rank += 1;
                Some(labels.labels(rank))
            }
        }
    }
}

impl Head {
    /// Returns label sets, sorted, at most `limit`, of series that satisfy a selector, or of all without selectors, and
    /// may have a sample in `range`. No memory limit applies; [`crate::SelectionCache::series`] has one.
    ///
    /// # Errors
    /// [`HeadError::LimitExceeded`] for more than [`RESULTS_MAX`].
    pub fn series(
        &self,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        limit: Option<usize>,
    ) -> Result<Vec<LabelSet>, HeadError> {
        Ok(self.list_series(selectors, range, limit, &QueryMemory::unlimited())?.collect())
    }

    /// Lists what [`Head::series`] returns.
    pub(crate) fn list_series(
        &self,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        limit: Option<usize>,
        memory: &QueryMemory,
    ) -> Result<SeriesList, HeadError> {
        let limit = limit.unwrap_or(usize::MAX);
        let copied = self.try_look(|view| {
            let slots = find_listed(view, selectors, range)?;
            let count = slots.len() as usize;
            if count.min(limit) > RESULTS_MAX {
                return Err(HeadError::LimitExceeded { limit: RESULTS_MAX }.into());
            }
            if count <= limit {
                CopiedLabels::copy(view, &slots, memory).map(|all| CopiedSeries::All(Box::new(all)))
            } else {
                copy_first(view, &slots, limit, memory).map(CopiedSeries::First)
            }
        })?;
        Ok(match copied {
            CopiedSeries::All(unsorted) => {
                let labels = Box::new(CopiedLabels::sorted(*unsorted, &LabelSet::empty()));
                SeriesList(ListSource::Copied { labels, next_rank: 0 })
            }
            CopiedSeries::First(list) => list,
        })
    }
}

/// Copies the first `limit` label sets of the series in some slots. The others are only compared, so memory follows the limit.
fn copy_first(
    view: &mut impl SteppedView,
    slots: &RoaringBitmap,
    limit: usize,
    memory: &QueryMemory,
) -> Result<SeriesList, ReadStopped> {
    let mut first = BTreeSet::<LabelSet>::new();
    let mut reservation = memory.empty();
    let mut held_bytes = 0;
    let mut scratch = Vec::new();
    for (position, slot) in slots.iter().enumerate() {
        if position % STEP_ITEMS == STEP_ITEMS - 1 {
            view.pause()?;
        }
        let state = view.state();
        let pairs = &state.slots.get(slot).expect("postings hold slots of series").pairs;
        if first.len() == limit {
            if !first.last().is_some_and(|last| is_before(&state.index, pairs, last)) {
                continue;
            }
            held_bytes -= first.pop_last().map_or(0, |last| last.as_bytes().len() + LABEL_SET_OVERHEAD_BYTES);
        }
        let parts = pairs.iter().map(|pair| state.index.pair_bytes(*pair));
        held_bytes += parts.clone().map(<[u8]>::len).sum::<usize>() + LABEL_SET_OVERHEAD_BYTES;
        reservation.grow_to(held_bytes as u64)?;
        first.insert(LabelSet::from_parts(parts, &mut scratch));
    }
    Ok(SeriesList::from_sorted(first.into_iter().collect(), reservation))
}

/// Returns whether the label set of some pairs sorts before another one.
fn is_before(index: &HeadIndex, pairs: &[u32], other: &LabelSet) -> bool {
    pairs.iter().map(|pair| (index.name_text(index.name_of_pair(*pair)), index.value(*pair))).lt(other.iter())
}
