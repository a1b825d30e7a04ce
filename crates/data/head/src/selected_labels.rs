//! The labels of the series that a selector matched, in their order: copied for one query, or shared through the cache.

use std::sync::Arc;

use model::{LabelSet, Matcher, SeriesRef};
use roaring::RoaringBitmap;

use crate::label_table::LabelTable;
use crate::look::{STEP_ITEMS, SteppedView, ViewInvalidated};
use crate::selection_cache::SortedSeries;
use crate::{Head, matching};

/// The labels and refs of series as they were copied under the lock, in no order.
pub(crate) type UnsortedLabels = (LabelTable, Vec<SeriesRef>);

/// The labels of the series that one query selected. Label sets are built one by one, when they are needed.
#[derive(Debug)]
pub(crate) struct CopiedLabels {
    table: LabelTable,
    refs: Vec<SeriesRef>,
    /// Positions in `refs` and in the table, in the order of the stored labels.
    positions: Vec<u32>,
    defaults: LabelSet,
}

impl CopiedLabels {
    /// Copies and sorts the labels of the series that satisfy all matchers.
    pub(crate) fn matching(head: &Head, matchers: &[Matcher], defaults: &LabelSet) -> Self {
        let copied = head.look(|look| {
            let slots = matching::select(look, matchers)?;
            Self::copy(look, &slots)
        });
        Self::sorted(copied, defaults)
    }

    /// Copies the labels of the series in some slots.
    pub(crate) fn copy(
        view: &mut impl SteppedView,
        slots: &RoaringBitmap,
    ) -> Result<UnsortedLabels, ViewInvalidated> {
        let slots: Vec<u32> = slots.iter().collect();
        let mut table = LabelTable::default();
        let mut refs = Vec::with_capacity(slots.len());
        for slots in slots.chunks(STEP_ITEMS) {
            let state = view.state();
            for slot in slots {
                let series = state.slots.get(*slot).expect("postings hold slots of series");
                table.push(&state.index, &series.pairs);
                refs.push(state.slots.series_ref(*slot).expect("it has a series"));
            }
            view.pause()?;
        }
        Ok((table, refs))
    }

    /// Sorts copied labels; call it without the lock.
    pub(crate) fn sorted((table, refs): UnsortedLabels, defaults: &LabelSet) -> Self {
        Self { positions: table.order(), table, refs, defaults: defaults.clone() }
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

    /// Starts loading into the processor's cache what [`SelectedLabels::labels`] reads.
    pub(crate) fn prefetch(&self, rank: usize) {
        if let Self::Cached(sorted) = self {
            model::prefetch(sorted.series[rank].0.as_bytes());
        }
    }

    pub(crate) fn labels(&mut self, rank: usize) -> LabelSet {
        match self {
            Self::Copied(copied) => copied.labels(rank),
            Self::Cached(sorted) => sorted.series[rank].0.clone(),
        }
    }
}
