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
    AggregateState, CountState, DeviationState, GroupState, MaxState, MinState, VarianceState,
};
use super::wave::{WaveRow, WaveRows};
use super::{Aggregation, group_labels};
use crate::ast::{AggregateExpr, AggregateOp};
use crate::error::QueryError;
use crate::exec::EvalWorkers;
use crate::exec::function::drops_name;
use crate::exec::kahan::{KahanSum, RunningMean};
use crate::exec::label_ids::LabelIds;
use crate::exec::note::EvalNote;
use crate::exec::partial::PartialTable;
use crate::exec::range::RangeCall;
use crate::exec::selector::{SelectorOutput, SeriesScan};
use crate::exec::vector::{
    ABSENT, NAME_LABELS, SeriesMeta, VectorRow, VectorRows, is_absent, share_one_name,
};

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

    /// Fills the row of a series.
    fn fill(&self, index: usize, buffer: &mut Samples, row: &mut VectorRow) -> Result<(), QueryError> {
        match self {
            Self::Selector(scan) => scan.fill(&scan.series[index], SelectorOutput::Value, buffer, row),
            Self::Call(call) => call.fill(index, buffer, row),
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
        let saves = groups.metas.len() * 2 <= series.len() && operand.steps() > 0;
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
        meter.check_cells(groups.metas.len(), steps)?;
        meter.charge(groups.metas.len().saturating_mul(steps).saturating_mul(size_of::<Option<S>>()))?;
        let mut states: Vec<Option<S>> = vec![None; groups.metas.len() * steps];
        let mut histograms = HistogramFold::new(aggregate.op, steps);
        let mut rows_of: Vec<Vec<u32>> = vec![Vec::new(); groups.metas.len()];
        let mut present: Vec<u32> = Vec::new();
        let wave = (WAVE_CELLS / steps).clamp(*WAVE_SERIES.start(), *WAVE_SERIES.end());
        for start in (0..series.len()).step_by(wave) {
            let end = series.len().min(start + wave);
            let filled = WaveRows::fill(start..end, steps, meter, |index, buffer, row| {
                operand.fill(index, buffer, row)
            })?;
            let samples = filled.samples(steps);
            meter.hold(samples)?;
            let rows = filled.rows();
            present.extend(rows.iter().filter(|row| !row.values.is_empty()).map(|row| row.series as u32));
            rows_of.iter_mut().for_each(Vec::clear);
            for (at, row) in rows.iter().enumerate() {
                rows_of[groups.of_series[row.series] as usize].push(at as u32);
            }
            add_wave(&mut states, &rows_of, &rows, steps, meter.workers);
            histograms.add(&rows_of, &filled.histograms, meter, |row| {
                let labels = &series[rows[row].series].labels;
                let name = if groups.names_removed { "" } else { labels.metric_name() };
                meter.note(operand_span, EvalNote::MixedBuckets, name);
            })?;
            meter.release(samples);
            meter.give_back(filled.charged_bytes());
        }
        if let SeriesOperand::Call(call) = operand {
            if groups.names_removed {
                // They all have one name.
                present.truncate(1);
            }
            call.annotate(present.iter().map(|index| series[*index as usize].labels.metric_name()));
        }
        let cells = output.cells::<S>();
        meter.charge(states.len().saturating_mul(cells).saturating_mul(size_of::<f64>()))?;
        let values = vec![ABSENT; states.len() * cells];
        let mut rows =
            VectorRows { series: groups.metas, steps: steps * cells, values, histograms: Vec::new() };
        output.put(states, &mut rows.values);
        let sums = histograms.finish(operand_span, output, &mut rows, meter);
        rows.remove_empty_rows();
        Ok(PartialTable::new(rows, sums))
    }
}

/// Adds rows to the states of their groups: groups side by side, or the stretches of a single one.
fn add_wave<S: AggregateState>(
    states: &mut [Option<S>],
    rows_of: &[Vec<u32>],
    rows: &[WaveRow<'_>],
    steps: usize,
    workers: EvalWorkers,
) {
    let items_min = workers.items_min(1);
    let add = |states: &mut [Option<S>], first_step: usize, of_group: &[u32]| {
        for row in of_group.iter().map(|row| &rows[*row as usize]) {
            let from = first_step.max(row.first_step);
            let states = states.get_mut(from - first_step..).unwrap_or_default();
            add_row(states, row.values.get(from - row.first_step..).unwrap_or_default());
        }
    };
    if let [of_group] = rows_of {
        let tiles = states.par_chunks_mut(STEPS_TILE).with_min_len(items_min).enumerate();
        tiles.for_each(|(tile, states)| add(states, tile * STEPS_TILE, of_group));
    } else {
        let groups = states.par_chunks_mut(steps).zip(rows_of).with_min_len(items_min);
        groups.for_each(|(states, of_group)| add(states, 0, of_group));
    }
}

/// Adds a row of samples to states, step by step.
pub(super) fn add_row<S: AggregateState>(states: &mut [Option<S>], row: &[f64]) {
    for (state, value) in states.iter_mut().zip(row) {
        if !is_absent(*value) {
            match state {
                Some(state) => state.add(*value),
                None => *state = Some(S::first(*value)),
            }
        }
    }
}

fn series_groups(aggregate: &AggregateExpr, series: &[QuerySeries], names_removed: bool) -> SeriesGroups {
    let mut groups = SeriesGroups { of_series: vec![0; series.len()], metas: Vec::new(), names_removed };
    if aggregate.grouping.is_empty() && !aggregate.without {
        groups.metas.push(SeriesMeta::new(LabelSet::empty()));
        return groups;
    }
    let mut ids = LabelIds::default();
    let filter = group_labels(aggregate).and_without(NAME_LABELS.into_iter().filter(|_| names_removed));
    for (one, group) in series.iter().zip(&mut groups.of_series) {
        *group = ids.project(&one.labels, &filter);
    }
    groups.metas = ids.into_sets().into_iter().map(SeriesMeta::new).collect();
    groups
}
