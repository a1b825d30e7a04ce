//! One row of a vector: its floats, and its native histograms next to them.

use std::ops::Range;
use std::sync::Arc;

use model::FloatHistogram;

use crate::error::QueryError;
use crate::exec::step_values::{StepValues, hull};
use crate::value;

/// A native histogram at a step, or none.
pub(in super::super) type Cell = Option<Arc<FloatHistogram>>;

/// How many bytes of a native histogram count as one sample.
const BYTES_PER_SAMPLE: usize = 16;

/// Returns the number of samples that a native histogram counts as.
pub(in super::super) fn histogram_samples(histogram: &FloatHistogram) -> usize {
    histogram.size_bytes().div_ceil(BYTES_PER_SAMPLE)
}

/// Returns a changed copy of a histogram.
pub(in super::super) fn changed(
    histogram: &FloatHistogram,
    change: impl FnOnce(&mut FloatHistogram),
) -> Arc<FloatHistogram> {
    let mut changed = histogram.clone();
    change(&mut changed);
    Arc::new(changed)
}

/// The samples of one series. A step has a float, a histogram, or neither.
#[derive(Clone, Debug, Default)]
pub(in super::super) struct VectorRow {
    pub(in super::super) floats: StepValues<f64>,
    /// `None` in a trimmed row without histograms.
    pub(in super::super) cells: Option<Box<StepValues<Cell>>>,
}

impl VectorRow {
    pub(in super::super) fn from_floats(floats: StepValues<f64>) -> Self {
        Self { floats, cells: None }
    }

    /// Returns the steps outside of which it has no sample.
    pub(in super::super) fn steps(&self) -> Range<usize> {
        hull(self.floats.steps(), self.histogram_steps())
    }

    pub(in super::super) fn histogram_steps(&self) -> Range<usize> {
        self.cells.as_ref().map_or(0..0, |cells| cells.steps())
    }

    pub(in super::super) fn histogram(&self, step: usize) -> Option<&Arc<FloatHistogram>> {
        self.cells.as_ref()?.get(step)?.as_ref()
    }

    /// Iterates over the steps that have a histogram.
    pub(in super::super) fn histograms(&self) -> impl Iterator<Item = (usize, &Arc<FloatHistogram>)> + Clone {
        let cells = self.cells.as_ref().map_or(&[][..], |cells| cells.as_slice());
        self.histogram_steps().zip(cells).filter_map(|(step, cell)| Some((step, cell.as_ref()?)))
    }

    /// Returns whether a step has a sample of either kind.
    pub(in super::super) fn has(&self, step: usize) -> bool {
        self.floats.has(step) || self.histogram(step).is_some()
    }

    /// Iterates over the steps that have a float, and then over those that have a histogram.
    pub(in super::super) fn sampled_steps(&self) -> impl Iterator<Item = usize> {
        self.floats.iter().map(|(step, _)| step).chain(self.histograms().map(|(step, _)| step))
    }

    /// Puts a float on a step that has no histogram.
    pub(in super::super) fn set(&mut self, step: usize, value: f64) {
        *self.floats.entry(step) = value;
    }

    /// Puts a histogram on a step that has no float.
    pub(in super::super) fn put(&mut self, step: usize, histogram: Arc<FloatHistogram>) {
        *self.cells.get_or_insert_default().entry(step) = Some(histogram);
    }

    /// Removes the samples of the steps that are not kept.
    pub(in super::super) fn retain(&mut self, keep: impl Fn(usize) -> bool) {
        self.floats.retain(&keep);
        if let Some(cells) = &mut self.cells {
            cells.retain(keep);
        }
    }

    /// Returns a copy with the samples of the chosen steps.
    pub(in super::super) fn only(&self, choose: impl Fn(usize) -> bool) -> Self {
        let mut row = self.clone();
        row.retain(choose);
        row.trim();
        row
    }

    /// Takes the samples of a row of the same series, which must be at other steps.
    pub(in super::super) fn absorb(&mut self, other: Self) -> Result<(), QueryError> {
        if other.sampled_steps().any(|step| self.has(step)) {
            return Err(QueryError::same_labelset());
        }
        self.floats.widen(other.floats.steps());
        other.floats.iter().for_each(|(step, value)| self.set(step, *value));
        other.histograms().for_each(|(step, histogram)| self.put(step, Arc::clone(histogram)));
        Ok(())
    }

    /// Returns about how many bytes [`Self::absorb`] adds: those of the steps between the two rows.
    pub(in super::super) fn absorbing_bytes(&self, other: &Self) -> usize {
        let (own, other) = (self.steps(), other.steps());
        let between = hull(own.clone(), other.clone()).len().saturating_sub(own.len() + other.len());
        between * size_of::<f64>()
    }

    /// Moves all samples to later steps.
    pub(in super::super) fn shift(&mut self, steps: usize) {
        self.floats.shift(steps);
        if let Some(cells) = &mut self.cells {
            cells.shift(steps);
        }
    }

    /// Stops storing the steps before the first sample and after the last.
    pub(in super::super) fn trim(&mut self) {
        self.floats.trim();
        if let Some(cells) = &mut self.cells {
            cells.trim();
        }
        self.cells.take_if(|cells| cells.is_empty());
    }

    /// Returns whether a trimmed row has no sample.
    pub(in super::super) fn is_empty(&self) -> bool {
        self.floats.is_empty() && self.cells.is_none()
    }

    /// Returns how many samples its histograms count as.
    pub(in super::super) fn histogram_samples(&self) -> usize {
        self.histograms().map(|(_, histogram)| histogram_samples(histogram)).sum()
    }

    /// Returns its size in bytes, with all of its histograms.
    pub(in super::super) fn size_bytes(&self) -> usize {
        self.own_bytes() + self.histograms().map(|(_, histogram)| histogram.size_bytes()).sum::<usize>()
    }

    /// Returns how many bytes are freed when it is dropped.
    pub(in super::super) fn unshared_bytes(&self) -> usize {
        let histograms = self.histograms().map(|(_, histogram)| value::unshared_bytes(histogram));
        self.own_bytes() + histograms.sum::<usize>()
    }

    fn own_bytes(&self) -> usize {
        let cells = self.cells.as_ref().map_or(0, |cells| size_of_val(&**cells) + cells.heap_bytes());
        size_of::<Self>() + self.floats.heap_bytes() + cells
    }
}
