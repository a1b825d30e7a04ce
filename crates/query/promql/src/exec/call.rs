//! Function calls: which function gets which operands.

use super::evaluator::Evaluator;
use super::function::{
    self, absent, absent_labels, drops_name, label, math, native, only_samples, single, sort,
};
use super::histogram::HistogramInput;
use super::meter::Meter;
use super::operands::{NodeResult, Operands};
use super::quantile;
use super::range::{RangeCall, RangeSamples, RangeVector};
use super::selector::SelectorOutput;
use super::vector::VectorRows;
use crate::ast::{NodeId, NodeKind, PositionRange, ValueType};
use crate::error::QueryError;
use crate::function::{FunctionKind as K, FunctionSpec};
use crate::plan::StepGrid;
use crate::plan::info::{data_matchers, name_matchers};

impl<'a> Evaluator<'a> {
    /// Evaluates a call.
    pub(super) fn call(
        &self,
        id: NodeId,
        function: &FunctionSpec,
        args: &[NodeId],
        operands: &mut Operands,
        meter: &Meter<'_>,
    ) -> Result<NodeResult, QueryError> {
        let grid = self.plan[id].grid;
        if function.returns == ValueType::Scalar {
            return Ok(NodeResult::Scalar(self.scalar_call(function.kind, grid, operands)?));
        }
        let mut vector = match function.kind {
            K::AbsentOverTime => {
                let range = self.expr.unwrap_parens(args[0]);
                let selector = match self.expr.node(range).kind {
                    NodeKind::Range(selector, _) => selector,
                    _ => range,
                };
                let is_present = self.range_call(id, function, args, operands, meter)?.presence()?;
                absent(absent_labels(self.expr, selector), &is_present)
            }
            _ if function.args.contains(&ValueType::Matrix) => {
                self.range_call(id, function, args, operands, meter)?.table()?
            }
            K::Vector => single(&operands.scalar()),
            K::Timestamp | K::StartTimestamp => {
                self.timestamp(function.kind, args[0], grid, operands, meter)?
            }
            K::Absent => {
                let labels = absent_labels(self.expr, self.expr.unwrap_parens(args[0]));
                absent(labels, &operands.vector().presence_of_all())
            }
            K::LabelReplace => label::replace(operands.vector(), &operands.texts(), meter)?,
            K::LabelJoin => label::join(operands.vector(), &operands.texts(), meter)?,
            K::Sort | K::SortDesc | K::SortByLabel | K::SortByLabelDesc => {
                self.sort(id, function.kind, args[0], operands, meter)
            }
            K::HistogramQuantile | K::HistogramQuantiles | K::HistogramFraction => {
                self.histogram_call(function.kind, args, grid, operands, meter)?
            }
            K::HistogramAvg
            | K::HistogramCount
            | K::HistogramStddev
            | K::HistogramStdvar
            | K::HistogramSum => native::evaluate(function.kind, &operands.vector()),
            K::Info => {
                let names = name_matchers(self.expr, args);
                let requested = data_matchers(self.expr, args);
                function::info::evaluate(&operands.vector(), &names, requested, &self.scan(id, meter))?
            }
            kind => {
                let mut vector = match args {
                    [] => single(&times(grid)),
                    _ => operands.vector(),
                };
                let scalars: Vec<Vec<f64>> = args.iter().skip(1).map(|_| operands.scalar()).collect();
                function::map_samples(kind, &mut vector, &scalars)?;
                vector
            }
        };
        if drops_name(function.kind) {
            vector.drop_names(self.config.delayed_name_removal, meter)?;
        }
        Ok(NodeResult::Vector(vector))
    }

    fn scalar_call(&self, kind: K, grid: StepGrid, operands: &mut Operands) -> Result<Vec<f64>, QueryError> {
        let constant = |value: f64| vec![value; grid.steps];
        let start_ms = self.plan.query.start_ms;
        let end_ms = self.plan.query_end_ms;
        Ok(match kind {
            K::Time => times(grid),
            K::Pi => constant(std::f64::consts::PI),
            K::Start => constant(start_ms.seconds()),
            K::End => constant(end_ms.seconds()),
            K::Step => constant(self.plan.query.step_ms as f64 / 1000.0),
            K::Range => constant(end_ms.ms_since(start_ms) as f64 / 1000.0),
            K::MinOf | K::MaxOf => {
                let choose = if kind == K::MinOf { math::go_min } else { math::go_max };
                let left = operands.scalar();
                let right = operands.scalar();
                left.iter().zip(&right).map(|(a, b)| choose(*a, *b)).collect()
            }
            K::Scalar => only_samples(&operands.vector()),
            other => return Err(QueryError::Internal(format!("{other:?} is not a scalar function"))),
        })
    }

    /// Returns the times of samples as stored, or of steps. Only samples as stored have a start timestamp, and only where
    /// start timestamps are used.
    fn timestamp(
        &self,
        kind: K,
        arg: NodeId,
        grid: StepGrid,
        operands: &mut Operands,
        meter: &Meter<'_>,
    ) -> Result<VectorRows, QueryError> {
        let selector = self.expr.unwrap_parens(arg);
        let is_stored = self.plan[selector].is_inlined;
        match kind {
            K::Timestamp if is_stored => {
                self.scan(selector, meter).vector(SelectorOutput::Timestamp)?.spread(grid.steps, meter)
            }
            K::Timestamp => {
                let mut vector = operands.vector();
                vector.replace_by(|step| grid.time(step).seconds());
                Ok(vector)
            }
            _ if is_stored && self.config.use_start_timestamps => {
                self.scan(selector, meter).vector(SelectorOutput::StartTimestamp)?.spread(grid.steps, meter)
            }
            _ => Ok(VectorRows::new(grid.steps)),
        }
    }

    fn sort(
        &self,
        id: NodeId,
        kind: K,
        arg: NodeId,
        operands: &mut Operands,
        meter: &Meter<'_>,
    ) -> VectorRows {
        let mut vector = operands.vector();
        if matches!(kind, K::Sort | K::SortDesc) {
            vector.remove_histograms();
        }
        // A step-invariant operand is evaluated once, so it does not count as a range.
        if self.plan[arg].end_ms > self.plan[id].grid.start_ms && !self.plan[arg].is_step_invariant {
            let hint = "sort is ineffective for range queries since results are always ordered by labels";
            meter.warn(self.expr.node(id).span, hint);
        }
        if self.orders_result(id) {
            sort::evaluate(kind, &mut vector, &operands.texts());
        }
        vector
    }

    fn histogram_call(
        &self,
        kind: K,
        args: &[NodeId],
        grid: StepGrid,
        operands: &mut Operands,
        meter: &Meter<'_>,
    ) -> Result<VectorRows, QueryError> {
        let quantiles = |arg: NodeId, operands: &mut Operands| {
            let quantiles = operands.scalar();
            quantile::warn_of_unusual(&quantiles, self.argument_span(arg), meter);
            quantiles
        };
        let input = |vector, arg: NodeId| HistogramInput {
            vector,
            grid,
            span: self.argument_span(arg),
            names_metrics: self.config.delayed_name_removal,
            meter,
        };
        match kind {
            K::HistogramQuantile => {
                let quantiles = quantiles(args[0], operands);
                input(&operands.vector(), args[1]).quantile(&quantiles)
            }
            K::HistogramQuantiles => {
                let vector = operands.vector();
                let label = operands.text();
                let quantiles: Vec<_> = args[2..].iter().map(|arg| quantiles(*arg, operands)).collect();
                input(&vector, args[0]).quantiles(&label, &quantiles)
            }
            _ => {
                let lower = operands.scalar();
                let upper = operands.scalar();
                input(&operands.vector(), args[2]).fraction(&lower, &upper)
            }
        }
    }

    /// Returns the call of a function with a range vector among its arguments.
    pub(super) fn range_call<'m>(
        &self,
        id: NodeId,
        function: &FunctionSpec,
        args: &[NodeId],
        operands: &mut Operands,
        meter: &'m Meter<'_>,
    ) -> Result<RangeCall<'m>, QueryError>
    where
        'a: 'm,
    {
        let mut range = None;
        let mut scalars = Vec::new();
        for arg in args {
            let inner = self.expr.unwrap_parens(*arg);
            let span = self.expr.node(inner).span;
            let reference = self.plan[inner].reference;
            match (operands.next(), &self.expr.node(inner).kind) {
                (Some(NodeResult::Scalar(values)), _) => scalars.push((span, values)),
                (Some(NodeResult::Subquery(vector, grid)), _) => {
                    // Prometheus loses the position of a subquery: its notes point at the start of the query.
                    let span = PositionRange::default();
                    range =
                        Some(RangeVector { samples: RangeSamples::Computed(vector, grid), reference, span });
                }
                (Some(NodeResult::Folded { series, .. }), _) => {
                    let span = PositionRange::default();
                    range = Some(RangeVector { samples: RangeSamples::Folded(series), reference, span });
                }
                (None, NodeKind::Range(selector, _)) => {
                    let samples = RangeSamples::Stored(self.scan(*selector, meter));
                    range = Some(RangeVector { samples, reference, span });
                }
                _ => unreachable!("the type check lets only scalars stand next to a range vector"),
            }
        }
        let range = range.expect("one argument is a range vector");
        RangeCall::new(function.kind, range, scalars, self.plan[id].grid, meter)
    }
}

/// Returns the time of each step in seconds.
fn times(grid: StepGrid) -> Vec<f64> {
    (0..grid.steps).map(|step| grid.time(step).seconds()).collect()
}
