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
use crate::exec::step_values::{StepValues, hull, overlap};
use crate::exec::vector::{ABSENT, Cell, RowIndexes, VectorRow, VectorRows};

/// How many steps of a group a worker adds at a time.
const STEPS_TILE: usize = 16;
/// How many groups a worker takes at a time, at least.
const GROUPS_MIN: usize = 16;

/// The sum of a group's histograms at each step.
pub(in super::super) type Sums = StepValues<Option<Box<HistogramTotal>>>;

/// The histogram state of a group, by step.
enum GroupHistograms {
    /// The state of `sum` and `avg`.
    Accumulated(Sums),
    /// The state of `count` and `group`.
    Counted(StepValues<Option<u32>>),
    /// The other operators: they ignore histograms.
    Ignored,
}

impl GroupHistograms {
    fn new(op: AggregateOp) -> Self {
        match op {
            AggregateOp::Sum | AggregateOp::Avg => Self::Accumulated(Sums::default()),
            AggregateOp::Count | AggregateOp::Group => Self::Counted(StepValues::default()),
            _ => Self::Ignored,
        }
    }

    /// Adds the rows of a group in order. `mixed` is called for rows whose kind of buckets differs from those before.
    fn add(&mut self, op: AggregateOp, rows: &GroupRows<'_>, mixed: &(impl Fn(usize) + Sync)) {
        let steps = rows.with_cells().map(|(_, cells)| cells.steps()).fold(0..0, hull);
        match self {
            Self::Accumulated(sums) => {
                rows.new_bytes.fetch_add(sums.widening_bytes(steps.clone()), Ordering::Relaxed);
                sums.widen(steps.clone());
                let items_min = rows.meter.workers.items_min(1);
                let tiles = sums.slice_mut(steps.clone()).par_chunks_mut(STEPS_TILE).with_min_len(items_min);
                tiles.enumerate().for_each(|(tile, sums)| {
                    rows.accumulate(op, steps.start + tile * STEPS_TILE, sums, mixed);
                });
            }
            Self::Counted(counts) => {
                counts.widen(steps);
                for (step, _) in rows.with_cells().flat_map(|(_, cells)| cells.iter()) {
                    *counts.entry(step).get_or_insert(0) += 1;
                }
            }
            Self::Ignored => {}
        }
    }

    /// Writes the histogram results of a group next to, or instead of, its float results.
    fn finish(self, op: AggregateOp, row: &mut VectorRow, notes: &mut EvalNotes) {
        match self {
            Self::Accumulated(sums) => finish_sums(op, sums, row, notes),
            Self::Counted(counts) => {
                for (step, count) in counts.into_steps() {
                    let all = row.floats.get(step).unwrap_or(&0.0) + f64::from(count.unwrap_or(0));
                    row.set(step, if op == AggregateOp::Group { 1.0 } else { all });
                }
            }
            Self::Ignored => notes.add(EvalNote::IgnoredInAggregation(op.as_str())),
        }
    }
}

/// Replaces a group's float results with the sums or means of its histograms; a step that has both kinds gets
/// no result.
pub(in super::super) fn finish_sums(op: AggregateOp, sums: Sums, row: &mut VectorRow, notes: &mut EvalNotes) {
    for (step, sum) in sums.into_steps() {
        let Some(sum) = sum else { continue };
        if row.floats.has(step) {
            notes.add(EvalNote::MixedGroup);
            row.set(step, ABSENT);
            continue;
        }
        sum.note(notes);
        if let Some(mut histogram) = if op == AggregateOp::Avg { sum.mean() } else { sum.sum() } {
            histogram.compact();
            row.put(step, histogram.into());
        }
    }
}

/// The rows of one group.
struct GroupRows<'a> {
    /// Indexes into `all`.
    rows: &'a [u32],
    all: &'a [VectorRow],
    meter: &'a Meter<'a>,
    /// The size of newly created states.
    new_bytes: &'a AtomicUsize,
}

impl GroupRows<'_> {
    fn with_cells(&self) -> impl Iterator<Item = (usize, &StepValues<Cell>)> {
        let rows = self.rows.iter().map(|row| *row as usize);
        rows.filter_map(|row| Some((row, self.all[row].cells.as_deref()?)))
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
            let steps = overlap(first..first + states.len(), cells.steps());
            for (state, cell) in states.iter_mut().skip(steps.start - first).zip(cells.slice(steps)) {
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
    groups: Vec<Option<GroupHistograms>>,
}

impl HistogramFold {
    pub(super) fn new(op: AggregateOp) -> Self {
        Self { op, groups: Vec::new() }
    }

    /// Adds rows, given those of each group; `mixed` is called for rows whose kind of buckets differs from those
    /// before.
    pub(super) fn add(
        &mut self,
        rows_of: &[RowIndexes],
        all: &[VectorRow],
        meter: &Meter<'_>,
        mixed: impl Fn(usize) + Sync,
    ) -> Result<(), QueryError> {
        if all.iter().all(|row| row.cells.is_none()) {
            return Ok(());
        }
        let op = self.op;
        self.groups.resize_with(rows_of.len(), || None);
        let new_bytes = AtomicUsize::new(0);
        let groups_min = meter.workers.items_min(GROUPS_MIN);
        let groups = self.groups.par_iter_mut().zip(rows_of).with_min_len(groups_min);
        meter.divide(|| {
            groups.for_each(|(seen, rows)| {
                let rows = GroupRows { rows, all, meter, new_bytes: &new_bytes };
                if rows.with_cells().next().is_some() {
                    seen.get_or_insert_with(|| GroupHistograms::new(op)).add(op, &rows, &mixed);
                }
            })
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
            seen.finish(self.op, &mut vector.rows[group], &mut notes);
        }
        meter.notes(span, notes, "");
        states
    }
}
