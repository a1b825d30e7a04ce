//! The labels of the series that a selector matched, in their order: copied for one query, or shared through the cache.

use std::sync::Arc;

use memory::{MemoryReservation, QueryMemory};
use model::{LabelSet, Matcher, SeriesRef};
use roaring::RoaringBitmap;

use crate::index::matching;
use crate::read::label_table::LabelTable;
use crate::read::look::{ReadStopped, STEP_ITEMS, SteppedView};
use crate::read::selection_cache::SortedSeries;
use crate::{Head, HeadError};

/// The labels and refs of series as they were copied under the lock, in no order.
pub(crate) struct UnsortedLabels {
    table: LabelTable,
    refs: Vec<SeriesRef>,
    /// Covers sorting them too.
    memory: MemoryReservation,
}

/// The labels of the series that one query selected. Label sets are built one by one, when they are needed.
#[derive(Debug)]
pub(crate) struct CopiedLabels {
    table: LabelTable,
    refs: Vec<SeriesRef>,
    /// Positions in `refs` and in the table, in the order of the stored labels.
    positions: Vec<u32>,
    defaults: LabelSet,
    _memory: MemoryReservation,
}

impl CopiedLabels {
    /// Copies and sorts the labels of the series that satisfy all matchers.
    pub(crate) fn matching(
        head: &Head,
        matchers: &[Matcher],
        defaults: &LabelSet,
        memory: &QueryMemory,
    ) -> Result<Self, HeadError> {
        let copied = head.try_look(|look| {
            let slots = matching::select(look, matchers)?;
            Self::copy(look, &slots, memory)
        })?;
        Ok(Self::sorted(copied, defaults))
    }

    /// Copies the labels of the series in some slots. Memory is reserved as the copy grows, so a refusal comes early.
    pub(crate) fn copy(
        view: &mut impl SteppedView,
        slots: &RoaringBitmap,
        memory: &QueryMemory,
    ) -> Result<UnsortedLabels, ReadStopped> {
        let refs_bytes = slots.len() * size_of::<SeriesRef>() as u64;
        let mut memory = memory.reserve(refs_bytes)?;
        let mut table = LabelTable::default();
        let mut refs = Vec::with_capacity(slots.len() as usize);
        for slot in slots {
            let state = view.state();
            let series = state.slots.get(slot).expect("postings hold slots of series");
            table.push(&state.index, &series.pairs);
            refs.push(state.slots.series_ref(slot).expect("it has a series"));
            memory.grow_to(refs_bytes + table.peak_bytes())?;
            if refs.len() % STEP_ITEMS == 0 {
                view.pause()?;
            }
        }
        Ok(UnsortedLabels { table, refs, memory })
    }

    /// Sorts copied labels; call it without the lock.
    pub(crate) fn sorted(
        UnsortedLabels { table, refs, memory }: UnsortedLabels,
        defaults: &LabelSet,
    ) -> Self {
        Self { positions: table.order(), table, refs, defaults: defaults.clone(), _memory: memory }
    }

    pub(crate) fn len(&self) -> usize {
        self.positions.len()
    }

    pub(crate) fn series_ref(&self, rank: usize) -> SeriesRef {
        self.refs[self.positions[rank] as usize]
    }

    pub(crate) fn labels(&mut self, rank: usize) -> LabelSet {
        let stored = self.table.label_set(self.positions[rank] as usize);
        if self.defaults.is_empty() { stored } else { stored.with_defaults(&self.defaults) }
    }
}

/// The labels and refs of selected series, by their rank in the order of labels.
#[derive(Debug)]
pub(crate) enum SelectedLabels {
    Copied(Box<CopiedLabels>),
    Cached(Arc<SortedSeries>),
}

impl SelectedLabels {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Copied(copied) => copied.len(),
            Self::Cached(sorted) => sorted.series.len(),
        }
    }

    pub(crate) fn series_ref(&self, rank: usize) -> SeriesRef {
        match self {
            Self::Copied(copied) => copied.series_ref(rank),
            Self::Cached(sorted) => sorted.series[rank].1,
        }
    }

    pub(crate) fn labels(&mut self, rank: usize) -> LabelSet {
        match self {
            Self::Copied(copied) => copied.labels(rank),
            Self::Cached(sorted) => sorted.series[rank].0.clone(),
        }
    }
}
