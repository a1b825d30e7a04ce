//! Vectors: one row of samples for each series.
//!
//! A row stores only the steps from its first sample to its last ([`super::step_values`]). In between, a step without a float holds
//! the staleness marker's bits: no other result has them, since selectors turn markers into absence and arithmetic only
//! yields NaNs of its own. Histograms are stored next to the floats; where there is one, there is no float, so code that handles
//! only floats skips histograms. Between operators, all rows are trimmed, and rows without any sample are left out.

mod names;
mod row;

use std::ops::Range;
use std::sync::Arc;

use model::{FloatHistogram, LabelSet};
use smallvec::SmallVec;

use super::label_ids::with_prefetch;
use super::meter::{BlockMemory, Meter};
use super::step_values::{StepValues, hull, overlap};
use crate::error::QueryError;

pub(super) use self::names::{NAME_LABELS, labels_text, share_one_name};
pub(super) use self::row::{Cell, VectorRow, changed, histogram_samples};
pub(super) use super::step_values::{ABSENT, is_absent};

/// How many steps are gone through with one list of the rows that reach into them.
const STRETCH_STEPS: usize = 64;

/// The indexes of the rows in one group. Rules make many groups of few rows, which need no allocation.
pub(super) type RowIndexes = SmallVec<u32, 4>;

/// The identity of a row.
#[derive(Clone, Debug)]
pub(super) struct SeriesMeta {
    pub(super) labels: LabelSet,
    /// The name is to be removed at the end.
    pub(super) drop_name: bool,
}

impl SeriesMeta {
    pub(super) fn new(labels: LabelSet) -> Self {
        Self { labels, drop_name: false }
    }
}

/// Rows of samples, one per series.
#[derive(Clone, Debug, Default)]
pub(crate) struct VectorRows {
    pub(super) series: Vec<SeriesMeta>,
    pub(super) steps: usize,
    /// One for each series.
    pub(super) rows: Vec<VectorRow>,
}

impl VectorRows {
    pub(super) fn new(steps: usize) -> Self {
        Self { series: Vec::new(), steps, rows: Vec::new() }
    }

    /// Iterates over the series for a caller that reads all their labels.
    pub(super) fn read_series(&self) -> impl Iterator<Item = &SeriesMeta> {
        with_prefetch(&self.series, |series| &series.labels)
    }

    /// Returns whether any row has a histogram. Looks at all rows.
    pub(super) fn has_histograms(&self) -> bool {
        self.rows.iter().any(|row| row.cells.is_some())
    }

    /// Appends a row, unless it is empty.
    pub(super) fn push(&mut self, series: SeriesMeta, mut row: VectorRow) {
        row.trim();
        if !row.is_empty() {
            self.series.push(series);
            self.rows.push(row);
        }
    }

    /// Like [`Self::push`], and reserves the bytes of the row.
    pub(super) fn push_reserved(
        &mut self,
        series: SeriesMeta,
        mut row: VectorRow,
        memory: &mut BlockMemory<'_>,
    ) -> Result<(), QueryError> {
        row.trim();
        if !row.is_empty() {
            memory.grow(row.size_bytes())?;
            self.series.push(series);
            self.rows.push(row);
        }
        Ok(())
    }

    /// Appends a row with a value for every step, unless all are absent.
    pub(super) fn push_floats(&mut self, series: SeriesMeta, values: &[f64]) {
        self.push(series, VectorRow::from_floats(StepValues::from_values(0, values.iter().copied())));
    }

    /// Appends the rows of a vector with as many steps.
    pub(super) fn extend(&mut self, part: Self) {
        self.series.extend(part.series);
        self.rows.extend(part.rows);
    }

    /// Returns the steps outside of which some rows have no sample.
    pub(super) fn steps_of(&self, rows: &[u32]) -> Range<usize> {
        rows.iter().map(|row| self.rows[*row as usize].steps()).fold(0..0, hull)
    }

    /// Cuts the steps of some rows into stretches, and yields each with the rows that reach into it, in their order. Whoever goes
    /// from step to step then looks at few rows that have ended or not begun.
    pub(super) fn stretches(&self, rows: &[u32]) -> impl Iterator<Item = (Range<usize>, RowIndexes)> {
        let all = self.steps_of(rows);
        all.clone().step_by(STRETCH_STEPS).map(move |first| {
            let steps = first..all.end.min(first + STRETCH_STEPS);
            let reaches = |row: &u32| !overlap(self.rows[*row as usize].steps(), steps.clone()).is_empty();
            let reaching = rows.iter().copied().filter(reaches).collect();
            (steps, reaching)
        })
    }

    /// Marks the steps at which any of some rows has a sample.
    pub(super) fn presence(&self, rows: &[u32]) -> StepValues<bool> {
        let mut present = StepValues::new(self.steps_of(rows));
        for row in rows {
            self.rows[*row as usize].sampled_steps().for_each(|step| *present.entry(step) = true);
        }
        present
    }

    /// Says for every step whether it has any sample.
    pub(super) fn presence_of_all(&self) -> Vec<bool> {
        let mut present = vec![false; self.steps];
        for row in &self.rows {
            row.sampled_steps().for_each(|step| present[step] = true);
        }
        present
    }

    /// Returns how many samples there are; a histogram counts as several.
    pub(super) fn samples(&self) -> usize {
        let floats =
            |row: &VectorRow| row.floats.as_slice().iter().filter(|value| !is_absent(**value)).count();
        self.rows.iter().map(|row| floats(row) + row.histogram_samples()).sum()
    }

    /// Removes the histograms, and rows that have nothing else.
    pub(super) fn remove_histograms(&mut self) {
        if self.has_histograms() {
            self.rows.iter_mut().for_each(|row| row.cells = None);
            self.remove_empty_rows();
        }
    }

    /// Returns the size of the table in bytes, without shared labels and histograms.
    pub(super) fn size_bytes(&self) -> u64 {
        let labels = LabelSet::sum_unshared_bytes(self.series.iter().map(|series| &series.labels));
        let rows: usize = self.rows.iter().map(VectorRow::unshared_bytes).sum();
        (labels + rows + self.series.capacity() * size_of::<SeriesMeta>()) as u64
    }

    /// Changes every float.
    pub(super) fn map(&mut self, change: impl Fn(f64) -> f64) {
        self.map_steps(|_, value| change(value));
    }

    /// Replaces every sample with a float, given its step.
    pub(super) fn replace_by(&mut self, value: impl Fn(usize) -> f64) {
        self.map_steps(|step, _| value(step));
        for row in &mut self.rows {
            let Some(cells) = row.cells.take() else { continue };
            cells.iter().for_each(|(step, _)| row.set(step, value(step)));
        }
    }

    /// Changes or removes every float, given its step.
    pub(super) fn map_steps(&mut self, change: impl Fn(usize, f64) -> f64) {
        for row in &mut self.rows {
            for (step, value) in row.floats.steps().zip(row.floats.as_mut_slice()) {
                *value = if is_absent(*value) { ABSENT } else { change(step, *value) };
            }
        }
    }

    /// Changes or removes every histogram, given its step.
    pub(super) fn map_histograms(&mut self, mut change: impl FnMut(usize, &Arc<FloatHistogram>) -> Cell) {
        for cells in self.rows.iter_mut().filter_map(|row| row.cells.as_mut()) {
            for (step, cell) in cells.iter_mut() {
                *cell = cell.as_ref().and_then(|histogram| change(step, histogram));
            }
        }
    }

    /// Keeps the samples that a predicate of row and step chooses, and the rows that then have any.
    pub(super) fn retain_samples(&mut self, keep: impl Fn(usize, usize) -> bool) {
        for (index, row) in self.rows.iter_mut().enumerate() {
            row.retain(|step| keep(index, step));
        }
        self.remove_empty_rows();
    }

    /// Trims the rows, and leaves out those that became empty.
    pub(super) fn remove_empty_rows(&mut self) {
        self.rows.iter_mut().for_each(VectorRow::trim);
        if self.rows.iter().any(VectorRow::is_empty) {
            let kept: Vec<usize> =
                (0..self.rows.len()).filter(|index| !self.rows[*index].is_empty()).collect();
            self.choose(&kept);
        }
    }

    /// Leaves only some rows, in a new order; no row twice.
    pub(super) fn choose(&mut self, order: &[usize]) {
        let mut series: Vec<_> = std::mem::take(&mut self.series).into_iter().map(Some).collect();
        self.series =
            order.iter().map(|index| series[*index].take().expect("no row is chosen twice")).collect();
        self.rows = order.iter().map(|index| std::mem::take(&mut self.rows[*index])).collect();
    }

    /// Returns the vector with its rows sorted by labels.
    pub(super) fn sorted(mut self) -> Self {
        let mut order: Vec<usize> = (0..self.series.len()).collect();
        order.sort_by(|a, b| self.series[*a].labels.cmp(&self.series[*b].labels));
        self.choose(&order);
        self
    }

    /// Returns the vector repeated over this many steps, when it has one.
    pub(super) fn spread(mut self, steps: usize, meter: &Meter<'_>) -> Result<Self, QueryError> {
        if self.steps != 1 || steps == 1 {
            return Ok(self);
        }
        if steps == 0 {
            return Ok(Self::new(0));
        }
        meter.charge(self.series.len().saturating_mul(steps).saturating_mul(size_of::<f64>()))?;
        for row in &mut self.rows {
            if let Some(value) = row.floats.get(0) {
                row.floats = StepValues::filled(0..steps, *value);
            }
            if let Some(histogram) = row.histogram(0) {
                row.cells = Some(Box::new(StepValues::filled(0..steps, Some(Arc::clone(histogram)))));
            }
        }
        Ok(Self { steps, ..self })
    }
}
