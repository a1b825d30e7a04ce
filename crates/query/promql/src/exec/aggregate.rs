//! Aggregations: rows to groups.
//!
//! The group of each series is known from its labels before a sample is looked at. Groups, and stretches of steps
//! within a group, are independent, so they go to different workers; within one, series are added in input order.

mod count_values;
mod fold;
pub(super) mod histograms;
mod rank;
mod ratio;
pub(super) mod state;
mod stream;

use model::LabelSet;
use model::labels::NameFilter;

use self::state::{AggregateState, GroupStates};
pub(super) use self::stream::SeriesOperand;
use super::label_ids::LabelIds;
use super::meter::Meter;
use super::note::EvalNote;
use super::operands::NodeResult;
use super::partial::PartialTable;
use super::quantile;
use super::step_values::StepValues;
use super::vector::{NAME_LABELS, RowIndexes, SeriesMeta, VectorRow, VectorRows};
use crate::ast::{AggregateExpr, AggregateOp, PositionRange};
use crate::error::QueryError;

/// The output form of an aggregation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AggregateOutput {
    /// The finished values of each group.
    Values,
    /// The raw states, [`AggregateState::CELLS`] cells per step, to be merged with those of other parts.
    States,
}

impl AggregateOutput {
    pub(super) fn cells<S: AggregateState>(self) -> usize {
        if self == Self::States { S::CELLS } else { 1 }
    }

    /// Returns the row of a group's states, which has [`Self::cells`] for each step.
    pub(super) fn row<S: AggregateState>(self, states: &GroupStates<S>) -> VectorRow {
        let cells = self.cells::<S>();
        let steps = states.steps();
        let mut floats = StepValues::new(steps.start * cells..steps.end * cells);
        for (state, cells) in states.as_slice().iter().zip(floats.as_mut_slice().chunks_exact_mut(cells)) {
            match state {
                Some(state) if self == Self::States => state.ship(cells),
                Some(state) => cells[0] = state.finish(),
                None => {}
            }
        }
        VectorRow::from_floats(floats)
    }
}

/// How the rows of a vector fall into groups, in order of first appearance.
pub(super) struct RowGroups {
    pub(super) series: Vec<SeriesMeta>,
    /// The rows of each group, in order.
    pub(super) rows: Vec<RowIndexes>,
}

impl RowGroups {
    /// Puts all rows into one group without labels.
    fn all(vector: &VectorRows) -> Self {
        if vector.series.is_empty() {
            return Self { series: Vec::new(), rows: Vec::new() };
        }
        let drop_name = vector.series.iter().any(|series| series.drop_name);
        let series = SeriesMeta { labels: LabelSet::empty(), drop_name };
        Self { series: vec![series], rows: vec![(0..vector.series.len() as u32).collect()] }
    }

    /// Groups rows by the labels whose names are kept.
    pub(super) fn new(vector: &VectorRows, filter: &NameFilter<'_>) -> Self {
        let mut ids = LabelIds::default();
        let mut rows: Vec<RowIndexes> = Vec::new();
        let mut drop_name = Vec::new();
        for (row, series) in vector.read_series().enumerate() {
            let id = ids.project(&series.labels, filter) as usize;
            rows.resize_with(ids.len(), RowIndexes::new);
            drop_name.resize(ids.len(), false);
            rows[id].push(row as u32);
            drop_name[id] |= series.drop_name;
        }
        let series = ids.into_sets().into_iter().zip(drop_name);
        Self { series: series.map(|(labels, drop_name)| SeriesMeta { labels, drop_name }).collect(), rows }
    }
}

/// Returns the labels that an aggregation's groups have.
fn group_labels(aggregate: &AggregateExpr) -> NameFilter<'_> {
    let listed = aggregate.grouping.iter().map(String::as_str);
    if aggregate.without { NameFilter::without(listed.chain(NAME_LABELS)) } else { NameFilter::only(listed) }
}

/// Returns whether there is a histogram at a step at which samples are ranked at all.
fn ranks_histograms(counts: &[f64], input: &VectorRows) -> bool {
    input.rows.iter().flat_map(VectorRow::histograms).any(|(step, _)| counts[step] >= 1.0)
}

/// An aggregation, and what it depends on besides its input.
pub(super) struct Aggregation<'a> {
    pub(super) expr: &'a AggregateExpr,
    pub(super) span: PositionRange,
    pub(super) operand_span: PositionRange,
    /// The position of the parameter, if there is one.
    pub(super) param_span: PositionRange,
    pub(super) output: AggregateOutput,
    /// Whether the order of rows is that of the query's result.
    pub(super) orders_result: bool,
    /// Whether metric names are removed at the end of the query.
    pub(super) delays_names: bool,
    pub(super) meter: &'a Meter<'a>,
}

impl Aggregation<'_> {
    /// Aggregates a table.
    pub(super) fn aggregate_table(
        &self,
        param: Option<NodeResult>,
        mut input: VectorRows,
    ) -> Result<PartialTable, QueryError> {
        let Self { expr: aggregate, meter, .. } = *self;
        if let Some(NodeResult::Text(label)) = &param {
            return count_values::evaluate(aggregate, label, &input, meter).map(PartialTable::from_rows);
        }
        let groups = if aggregate.grouping.is_empty() && !aggregate.without {
            RowGroups::all(&input)
        } else {
            RowGroups::new(&input, &group_labels(aggregate))
        };
        let ignored = match (aggregate.op, &param) {
            (AggregateOp::Quantile, _) => Some((self.operand_span, true)),
            (AggregateOp::TopK | AggregateOp::BottomK, Some(NodeResult::Scalar(counts))) => {
                Some((self.span, ranks_histograms(counts, &input)))
            }
            _ => None,
        };
        if let Some((span, is_noted)) = ignored.filter(|_| input.has_histograms()) {
            if is_noted {
                meter.note(span, EvalNote::IgnoredInAggregation(aggregate.op.as_str()), "");
            }
            input.rows.iter_mut().for_each(|row| row.cells = None);
        }
        let rows = match (aggregate.op, param) {
            (AggregateOp::Quantile, Some(NodeResult::Scalar(q))) => {
                self.warn_of_quantiles(&q);
                fold::quantiles(&q, &input, groups, meter)
            }
            (
                op @ (AggregateOp::TopK | AggregateOp::BottomK | AggregateOp::LimitK),
                Some(NodeResult::Scalar(k)),
            ) => rank::evaluate(op, &k, input, &groups, self.orders_result, meter),
            (AggregateOp::LimitRatio, Some(NodeResult::Scalar(ratios))) => {
                ratio::evaluate(&ratios, self.param_span, input, meter)
            }
            (op, _) => return fold::evaluate(op, self.operand_span, &input, groups, self.output, meter),
        };
        rows.map(PartialTable::from_rows)
    }

    fn warn_of_quantiles(&self, quantiles: &[f64]) {
        let known = quantiles.iter().copied().filter(|q| !q.is_nan());
        let least = known.clone().fold(f64::INFINITY, f64::min);
        let most = known.fold(f64::NEG_INFINITY, f64::max);
        if quantiles.iter().any(|q| q.is_nan()) {
            self.meter.warn(self.param_span, quantile::warning(f64::NAN));
        }
        if most > 1.0 {
            self.meter.warn(self.param_span, quantile::warning(most));
        }
        if least < 0.0 {
            self.meter.warn(self.param_span, quantile::warning(least));
        }
    }
}
