//! Native histograms in aggregations that keep one state per group and step. The floats are folded next to
//! them, as if there were no histograms; in the end both are put together.

use std::sync::atomic::{AtomicUsize, Ordering};

use rayon::prelude::*;

use super::AggregateOutput;
use crate::ast::{AggregateOp, PositionRange};
use crate::error::QueryError;
use crate::exec::accumulate::HistogramTotal;
use crate::exec::meter::Meter;
use crate::exec::note::{EvalNote, EvalNotes};
use crate::exec::partial::SumRow;
use crate::exec::vector::{ABSENT, Cell, Cells, VectorRows, is_absent, no_cells};

/// How many steps of a group a worker adds at a time.
const STEPS_TILE: usize = 16;
/// How many groups a worker takes at a time, at least.
const GROUPS_MIN: usize = 16;

/// The sum of a group's histograms at each step.
pub(in super::super) type Sums = Vec<Option<Box<HistogramTotal>>>;

/// The histogram state of a group, by step.
enum GroupHistograms {
    /// The state of `sum` and `avg`.
    Accumulated(Sums),
    /// The state of `count` and `group`.
    Counted(Vec<u32>),
    /// The other operators: they ignore histograms.
    Ignored,
}

impl GroupHistograms {
    fn new(op: AggregateOp, steps: usize) -> Self {
        match op {
            AggregateOp::Sum | AggregateOp::Avg => Self::Accumulated(vec![None; steps]),
            AggregateOp::Count | AggregateOp::Group => Self::Counted(vec![0; steps]),
            _ => Self::Ignored,
        }
    }

    /// Adds the rows of a group in order. `mixed` is called for rows whose kind of buckets differs from those before.
    fn add(&mut self, op: AggregateOp, rows: &GroupRows<'_>, mixed: &(impl Fn(usize) + Sync)) {
        match self {
            Self::Accumulated(states) => {
                let items_min = rows.meter.workers.items_min(1);
                let tiles = states.par_chunks_mut(STEPS_TILE).with_min_len(items_min).enumerate();
                tiles.for_each(|(tile, states)| rows.accumulate(op, tile * STEPS_TILE, states, mixed));
            }
            Self::Counted(counts) => {
                for (_, cells) in rows.with_cells() {
                    for (count, cell) in counts.iter_mut().zip(cells) {
                        *count += u32::from(cell.is_some());
                    }
                }
            }
            Self::Ignored => {}
        }
    }

    /// Writes the histogram results of a group next to, or instead of, its float results.
    fn finish(self, op: AggregateOp, values: &mut [f64], notes: &mut EvalNotes) -> Cells {
        match self {
            Self::Accumulated(sums) => Some(finish_sums(op, sums, values, notes)),
            Self::Counted(counts) => {
                for (count, value) in counts.into_iter().zip(values).filter(|(count, _)| *count > 0) {
                    let floats = if is_absent(*value) { 0.0 } else { *value };
                    *value = if op == AggregateOp::Group { 1.0 } else { floats + f64::from(count) };
                }
                None
            }
            Self::Ignored => {
                notes.add(EvalNote::IgnoredInAggregation(op.as_str()));
                None
            }
        }
    }
}

/// Replaces a group's float results with the sums or means of its histograms; a step that has both kinds gets
/// no result.
pub(in super::super) fn finish_sums(
    op: AggregateOp,
    sums: Sums,
    values: &mut [f64],
    notes: &mut EvalNotes,
) -> Box<[Cell]> {
    let mut cells = no_cells(values.len());
    for ((sum, value), cell) in sums.into_iter().zip(values).zip(&mut cells) {
        let Some(sum) = sum else { continue };
        if !is_absent(*value) {
            notes.add(EvalNote::MixedGroup);
            *value = ABSENT;
            continue;
        }
        sum.note(notes);
        let result = if op == AggregateOp::Avg { sum.mean() } else { sum.sum() };
        *cell = result.map(|mut histogram| {
            histogram.compact();
            histogram.into()
        });
    }
    cells
}

/// The rows of one group.
struct GroupRows<'a> {
    rows: &'a [u32],
    /// The histograms of all rows.
    histograms: &'a [Cells],
    meter: &'a Meter<'a>,
    /// The size of newly created states.
    new_bytes: &'a AtomicUsize,
}

impl GroupRows<'_> {
    fn with_cells(&self) -> impl Iterator<Item = (usize, &[Cell])> {
        let rows = self.rows.iter().map(|row| *row as usize);
        rows.filter_map(|row| Some((row, self.histograms[row].as_deref()?)))
    }

    /// Adds a stretch of steps; stops soon when the query is stopped.
    fn accumulate(
        &self,
        op: AggregateOp,
        first: usize,
        states: &mut [Option<Box<HistogramTotal>>],
        mixed: &impl Fn(usize),
    ) {
        for (row, cells) in self.with_cells() {
            if self.meter.check().is_err() {
                return;
            }
            for (state, cell) in states.iter_mut().zip(&cells[first..]) {
                let Some(histogram) = cell else { continue };
                let is_mixed = match state {
                    None => {
                        let new = HistogramTotal::new(histogram);
                        self.new_bytes.fetch_add(new.size_bytes(), Ordering::Relaxed);
                        *state = Some(Box::new(new));
                        false
                    }
                    Some(state) if op == AggregateOp::Avg => state.add_to_mean(histogram),
                    Some(state) => state.add(histogram),
                };
                if is_mixed {
                    mixed(row);
                }
            }
        }
    }
}

/// The histogram states of all groups; most operators have none.
pub(super) struct HistogramFold {
    op: AggregateOp,
    steps: usize,
    groups: Vec<Option<GroupHistograms>>,
}

impl HistogramFold {
    pub(super) fn new(op: AggregateOp, steps: usize) -> Self {
        Self { op, steps, groups: Vec::new() }
    }

    /// Adds rows, given those of each group; `mixed` is called for rows whose kind of buckets differs from those
    /// before.
    pub(super) fn add(
        &mut self,
        rows_of: &[Vec<u32>],
        histograms: &[Cells],
        meter: &Meter<'_>,
        mixed: impl Fn(usize) + Sync,
    ) -> Result<(), QueryError> {
        if histograms.is_empty() {
            return Ok(());
        }
        let op = self.op;
        let steps = self.steps;
        self.groups.resize_with(rows_of.len(), || None);
        let new_bytes = AtomicUsize::new(0);
        let groups_min = meter.workers.items_min(GROUPS_MIN);
        self.groups.par_iter_mut().zip(rows_of).with_min_len(groups_min).for_each(|(seen, rows)| {
            let rows = GroupRows { rows, histograms, meter, new_bytes: &new_bytes };
            if rows.with_cells().next().is_some() {
                seen.get_or_insert_with(|| GroupHistograms::new(op, steps)).add(op, &rows, &mixed);
            }
        });
        meter.check()?;
        meter.charge(new_bytes.into_inner())
    }

    /// Adds the results to the table of float results, one row per group. Returns the sums that remain states.
    pub(super) fn finish(
        self,
        span: PositionRange,
        output: AggregateOutput,
        vector: &mut VectorRows,
        meter: &Meter<'_>,
    ) -> Vec<SumRow> {
        let mut notes = EvalNotes::default();
        let mut states = Vec::new();
        for (group, seen) in self.groups.into_iter().enumerate() {
            let Some(seen) = seen else { continue };
            let seen = match seen {
                GroupHistograms::Accumulated(sums) if output == AggregateOutput::States => {
                    states.push(SumRow { series: vector.series[group].clone(), sums });
                    continue;
                }
                seen => seen,
            };
            let cells = seen.finish(self.op, vector.row_mut(group), &mut notes);
            if cells.is_some() {
                vector.histograms.resize(vector.series.len(), None);
                vector.histograms[group] = cells;
            }
        }
        meter.notes(span, notes, "");
        states
    }
}
