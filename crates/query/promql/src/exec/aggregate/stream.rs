//! Aggregations directly over samples: `sum by (job) (rate(x[5m]))` without the table in between.
//!
//! The groups of all series are known from their labels. Series are then read a wave at a time, in parallel, and the
//! wave's rows are added to the groups' states in series order: results are those of the table to the last bit, and
//! memory is one wave and the states. Where that saves nothing, or rows may have equal labels, the table is built.

use model::LabelSet;
use rayon::prelude::*;
use storage::{QuerySeries, Samples};

use super::histograms::HistogramFold;
use super::state::{
    AggregateState, CountState, DeviationState, GroupState, GroupStates, MaxState, MinState, VarianceState,
    add_row,
};
use super::{AggregateOutput, Aggregation, group_labels};
use crate::ast::{AggregateExpr, AggregateOp};
use crate::error::QueryError;
use crate::exec::function::drops_name;
use crate::exec::kahan::{KahanSum, RunningMean};
use crate::exec::label_ids::{LabelIds, with_prefetch};
use crate::exec::meter::Meter;
use crate::exec::note::EvalNote;
use crate::exec::partial::PartialTable;
use crate::exec::range::RangeCall;
use crate::exec::rows::FilledRows;
use crate::exec::selector::{SelectorOutput, SeriesScan};
use crate::exec::step_values::hull;
use crate::exec::vector::{NAME_LABELS, RowIndexes, SeriesMeta, VectorRow, VectorRows, share_one_name};

/// About how many cells one wave has.
const WAVE_CELLS: usize = 1 << 20;
/// The fewest and the most series of a wave.
const WAVE_SERIES: std::ops::RangeInclusive<usize> = 512..=16_384;
/// How many steps of a single group a worker adds at a time.
const STEPS_TILE: usize = 64;

/// An operand that is read series by series.
pub(in super::super) enum SeriesOperand<'a> {
    /// An instant selector.
    Selector(SeriesScan<'a>),
    /// A function of a range selector.
    Call(Box<RangeCall<'a>>),
}

/// The groups of all series of a selector, in order of first appearance.
struct SeriesGroups {
    of_series: Vec<u32>,
    metas: Vec<SeriesMeta>,
    /// Series have lost their names before they are grouped.
    names_removed: bool,
}

impl SeriesOperand<'_> {
    fn scan(&self) -> &SeriesScan<'_> {
        match self {
            Self::Selector(scan) => scan,
            Self::Call(call) => call.scan().expect("the plan leaves ranges of selectors only"),
        }
    }

    fn steps(&self) -> usize {
        match self {
            Self::Selector(scan) => scan.plan.grid.steps,
            Self::Call(call) => call.grid.steps,
        }
    }

    fn drops_names(&self) -> bool {
        matches!(self, Self::Call(call) if drops_name(call.kind))
    }

    fn row(&self, index: usize, buffer: &mut Samples) -> Result<VectorRow, QueryError> {
        match self {
            Self::Selector(scan) => scan.row(&scan.series[index], SelectorOutput::Value, buffer),
            Self::Call(call) => call.row(index, buffer),
        }
    }

    fn table(&self) -> Result<VectorRows, QueryError> {
        match self {
            Self::Selector(scan) => scan.vector(SelectorOutput::Value),
            Self::Call(call) => call.table(),
        }
    }
}

impl Aggregation<'_> {
    /// Aggregates an operand that the plan left to the aggregation.
    pub(in super::super) fn aggregate_series(
        &self,
        operand: &SeriesOperand<'_>,
    ) -> Result<PartialTable, QueryError> {
        let series = operand.scan().series;
        let drops = operand.drops_names();
        let removed = drops && !self.delays_names;
        let mut groups = series_groups(self.expr, series, removed);
        // The states of one step are smaller than its rows, however many groups there are. Whoever merges them sorts the groups.
        let are_small = operand.steps() == 1 && self.output == AggregateOutput::States;
        let saves = are_small || groups.metas.len() * 2 <= series.len() && operand.steps() > 0;
        if !saves || removed && !share_one_name(series.iter().map(|one| &one.labels)) {
            let mut table = operand.table()?;
            if drops {
                table.drop_names(self.delays_names, self.meter)?;
            }
            return self.aggregate_table(None, table);
        }
        groups.metas.iter_mut().for_each(|meta| meta.drop_name = drops && !removed);
        match self.expr.op {
            AggregateOp::Sum => self.stream::<KahanSum>(operand, groups),
            AggregateOp::Avg => self.stream::<RunningMean>(operand, groups),
            AggregateOp::Min => self.stream::<MinState>(operand, groups),
            AggregateOp::Max => self.stream::<MaxState>(operand, groups),
            AggregateOp::Count => self.stream::<CountState>(operand, groups),
            AggregateOp::Group => self.stream::<GroupState>(operand, groups),
            AggregateOp::Stdvar => self.stream::<VarianceState>(operand, groups),
            AggregateOp::Stddev => self.stream::<DeviationState>(operand, groups),
            other => Err(QueryError::Internal(format!("{other} does not stream"))),
        }
    }

    fn stream<S: AggregateState>(
        &self,
        operand: &SeriesOperand<'_>,
        groups: SeriesGroups,
    ) -> Result<PartialTable, QueryError> {
        let Self { expr: aggregate, operand_span, output, meter, .. } = *self;
        let series = operand.scan().series;
        let steps = operand.steps();
        let mut states = vec![GroupStates::<S>::default(); groups.metas.len()];
        let mut histograms = HistogramFold::new(aggregate.op);
        let mut rows_of = vec![RowIndexes::new(); groups.metas.len()];
        let mut present: Vec<usize> = Vec::new();
        let wave = (WAVE_CELLS / steps).clamp(*WAVE_SERIES.start(), *WAVE_SERIES.end());
        for start in (0..series.len()).step_by(wave) {
            let end = series.len().min(start + wave);
            let FilledRows { indexes, rows } =
                FilledRows::fill(start..end, steps, meter, |index, buffer| operand.row(index, buffer))?;
            let samples = rows.iter().map(|row| row.floats.steps().len() + row.histogram_samples()).sum();
            meter.hold(samples)?;
            rows_of.iter_mut().for_each(RowIndexes::clear);
            for (at, (index, row)) in indexes.iter().zip(&rows).enumerate() {
                rows_of[groups.of_series[*index] as usize].push(at as u32);
                present.extend((!row.floats.is_empty()).then_some(index));
            }
            add_wave(&mut states, &rows_of, &rows, meter)?;
            histograms.add(&rows_of, &rows, meter, |row| {
                let labels = &series[indexes[row]].labels;
                let name = if groups.names_removed { "" } else { labels.metric_name() };
                meter.note(operand_span, EvalNote::MixedBuckets, name);
            })?;
            meter.release(samples);
            meter.give_back(rows.iter().map(VectorRow::size_bytes).sum());
        }
        if let SeriesOperand::Call(call) = operand {
            if groups.names_removed {
                // They all have one name.
                present.truncate(1);
            }
            call.annotate(present.iter().map(|index| series[*index].labels.metric_name()));
        }
        let cells = output.cells::<S>();
        let stored: usize = states.iter().map(|states| states.steps().len()).sum();
        meter.charge(stored.saturating_mul(cells * size_of::<f64>()))?;
        let rows = states.into_iter().map(|states| output.row(&states)).collect();
        let mut rows = VectorRows { series: groups.metas, steps: steps * cells, rows };
        let sums = histograms.finish(operand_span, output, &mut rows, meter);
        rows.remove_empty_rows();
        Ok(PartialTable::new(rows, sums))
    }
}

/// Adds rows to the states of their groups: groups side by side, or the stretches of a single one.
fn add_wave<S: AggregateState>(
    states: &mut [GroupStates<S>],
    rows_of: &[RowIndexes],
    rows: &[VectorRow],
    meter: &Meter<'_>,
) -> Result<(), QueryError> {
    let floats = |row: &u32| &rows[*row as usize].floats;
    let steps_of = |members: &[u32]| members.iter().map(|row| floats(row).steps()).fold(0..0, hull);
    meter.charge(
        states.iter().zip(rows_of).map(|(states, members)| states.widening_bytes(steps_of(members))).sum(),
    )?;
    let mut cells = 0;
    for (states, members) in states.iter_mut().zip(rows_of) {
        states.widen(steps_of(members));
        cells += states.steps().len();
    }
    meter.check_cells(cells)?;
    let items_min = meter.workers.items_min(1);
    let add = |states: &mut [Option<S>], first: usize, members: &[u32]| {
        members.iter().for_each(|row| add_row(states, first, floats(row)));
    };
    if let ([states], [members]) = (&mut *states, rows_of) {
        let first = states.steps().start;
        let tiles = states.as_mut_slice().par_chunks_mut(STEPS_TILE).with_min_len(items_min).enumerate();
        meter.divide(|| tiles.for_each(|(tile, states)| add(states, first + tile * STEPS_TILE, members)));
    } else {
        let groups = states.par_iter_mut().zip(rows_of).with_min_len(items_min);
        meter.divide(|| {
            groups.for_each(|(states, members)| {
                let first = states.steps().start;
                add(states.as_mut_slice(), first, members);
            })
        });
    }
    Ok(())
}

fn series_groups(aggregate: &AggregateExpr, series: &[QuerySeries], names_removed: bool) -> SeriesGroups {
    let mut groups = SeriesGroups { of_series: vec![0; series.len()], metas: Vec::new(), names_removed };
    if aggregate.grouping.is_empty() && !aggregate.without {
        groups.metas.push(SeriesMeta::new(LabelSet::empty()));
        return groups;
    }
    let mut ids = LabelIds::default();
    let filter = group_labels(aggregate).and_without(NAME_LABELS.into_iter().filter(|_| names_removed));
    for (one, group) in with_prefetch(series, |one| &one.labels).zip(&mut groups.of_series) {
        *group = ids.project(&one.labels, &filter);
    }
    groups.metas = ids.into_sets().into_iter().map(SeriesMeta::new).collect();
    groups
}
