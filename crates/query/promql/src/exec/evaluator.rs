//! Walks over the plan of a query, children before parents, and evaluates each node from the results of its operands.
//!
//! This is the only module that knows the whole query. Operators get what they read, and a [`Meter`].

use storage::{MemoryReservation, SeriesSet};

use super::aggregate::{AggregateOutput, Aggregation, SeriesOperand};
use super::measure::{NodeClock, NodeStats, StepSamples};
use super::meter::{Meter, MeterReading};
use super::operands::{HeldResult, NodeResult, Operands};
use super::partial::{NodePieces, PartialTable};
use super::repeats::RepeatedResults;
use super::selector::{SelectorOutput, SeriesScan};
use super::vector::{VectorRows, changed};
use super::{EvalWorkers, FoldedSubquery, QueryBudget, binary, result};
use crate::annotation::{AnnotationLevel, AnnotationLocation, QueryAnnotations};
use crate::ast::{AggregateExpr, Expr, NodeId, NodeKind, PositionRange, UnaryOp, ValueType};
use crate::engine::EngineConfig;
use crate::error::QueryError;
use crate::plan::{QueryPlan, TimeReference};
use crate::value::QueryValue;

/// Evaluates the nodes of one query.
pub(super) struct Evaluator<'a> {
    pub(super) expr: &'a Expr,
    pub(super) plan: &'a QueryPlan,
    pub(super) config: &'a EngineConfig,
    /// The selected series, one set per select of the plan.
    sets: &'a [SeriesSet],
    budget: &'a QueryBudget,
    workers: EvalWorkers,
    step_samples: Option<&'a StepSamples>,
    /// By node: the results that their parents have not used yet.
    results: Vec<Option<HeldResult>>,
    /// The subqueries that were evaluated in slices, until they are needed.
    pub(super) subqueries: Vec<FoldedSubquery>,
    repeats: RepeatedResults<'a>,
    annotations: QueryAnnotations,
    /// The results hold for this part of the series only: see [`super::PartialResult::unmergeable`].
    pub(super) is_unmergeable: bool,
}

impl<'a> Evaluator<'a> {
    pub(super) fn new(
        expr: &'a Expr,
        plan: &'a QueryPlan,
        sets: &'a [SeriesSet],
        config: &'a EngineConfig,
        budget: &'a QueryBudget,
        workers: EvalWorkers,
        step_samples: Option<&'a StepSamples>,
    ) -> Self {
        Self {
            expr,
            plan,
            config,
            sets,
            budget,
            workers,
            step_samples,
            results: (0..expr.nodes.len()).map(|_| None).collect(),
            subqueries: Vec::new(),
            repeats: RepeatedResults::new(expr, plan, config, step_samples.is_some()),
            annotations: QueryAnnotations::default(),
            is_unmergeable: false,
        }
    }

    /// Evaluates all nodes, and returns their statistics.
    pub(super) fn evaluate_all(
        &mut self,
        pushed_down: Vec<NodePieces>,
    ) -> Result<Vec<Option<NodeStats>>, QueryError> {
        let mut pushed_down = pushed_down.into_iter().peekable();
        self.expr
            .nodes()
            .map(|(id, _)| self.evaluate(id, pushed_down.next_if(|pushed_down| pushed_down.node == id)))
            .collect()
    }

    /// Evaluates a node, whose children were evaluated before, and keeps its result for its parent. Returns its
    /// statistics; `None` when there was nothing to do.
    pub(super) fn evaluate(
        &mut self,
        id: NodeId,
        pushed_down: Option<NodePieces>,
    ) -> Result<Option<NodeStats>, QueryError> {
        let is_elsewhere = pushed_down.is_none() && (!self.plan[id].is_wanted || self.plan[id].is_inlined);
        if is_elsewhere || self.repeats.is_skipped(id) {
            return Ok(None);
        }
        let clock = NodeClock::start(self.budget);
        let (meter, mut operands) = self.begin(id)?;
        let data = match pushed_down {
            Some(pushed_down) => Some(self.merged(pushed_down, &mut operands, &meter)?),
            None => match self.repeats.take(id, &mut self.annotations, &meter)? {
                Some(kept) => Some(kept),
                None => match self.take_subquery(id, &meter) {
                    Some(folded) => Some(folded),
                    None => self.node(id, &mut operands, &meter)?,
                },
            },
        };
        let Some(data) = data else { return Ok(None) };
        let samples = data.samples();
        self.budget.hold(samples)?;
        let memory = self.end(meter, operands, data.size_bytes())?;
        let held = HeldResult { data, samples, memory };
        self.repeats.keep(id, &held, &self.annotations, self.budget);
        let stats = clock.stop(&held);
        self.results[id.index()] = Some(held);
        Ok(Some(stats))
    }

    /// Returns the result of a node if it is a subquery that was evaluated in slices.
    fn take_subquery(&mut self, id: NodeId, meter: &Meter<'_>) -> Option<NodeResult> {
        let index = self.subqueries.iter().position(|subquery| subquery.node == id)?;
        let FoldedSubquery { folded, is_unmergeable, .. } = self.subqueries.swap_remove(index);
        if is_unmergeable {
            meter.note_unmergeable();
        }
        let bytes = folded.memory.bytes();
        meter.keep_block(folded.memory);
        Some(NodeResult::Folded {
            series: folded.series.into_iter().collect(),
            samples: folded.samples,
            bytes,
        })
    }

    /// Takes the result of a node that has no parent here.
    pub(super) fn take_result(&mut self, id: NodeId) -> HeldResult {
        let held = self.results[id.index()].take().expect("the topmost node is evaluated");
        self.budget.release(held.samples);
        held
    }

    /// Begins a node: takes the results that it is evaluated from.
    pub(super) fn begin(&mut self, id: NodeId) -> Result<(Meter<'a>, Operands), QueryError> {
        self.budget.check()?;
        let meter = Meter::new(id, self.budget, self.workers);
        meter.charge(self.plan[id].grid.steps.saturating_mul(size_of::<f64>()))?;
        let operands = self.take_operands(id, &meter)?;
        Ok((meter, operands))
    }

    /// Ends a node: returns the reservation for its result, and releases the rest.
    pub(super) fn end(
        &mut self,
        meter: Meter<'_>,
        operands: Operands,
        result_bytes: u64,
    ) -> Result<MemoryReservation, QueryError> {
        drop(operands);
        let MeterReading { memory, annotations, is_unmergeable } = meter.finish(result_bytes)?;
        self.annotations.extend(annotations);
        self.is_unmergeable |= is_unmergeable;
        Ok(memory)
    }

    fn take_operands(&mut self, id: NodeId, meter: &Meter<'_>) -> Result<Operands, QueryError> {
        let owner = match &self.expr.node(id).kind {
            // An operand that the aggregation evaluates itself has operands of its own.
            NodeKind::Aggregate(aggregate) => self.inlined_operand(aggregate).unwrap_or(id),
            _ => id,
        };
        let steps = self.plan[owner].operand_grid.steps;
        let mut children = Vec::new();
        self.expr.node(owner).for_each_child(|child| children.push(child));
        let mut operands = Operands::default();
        for child in children {
            operands.push(self.results[child.index()].take(), steps, meter)?;
        }
        Ok(operands)
    }

    /// Evaluates a node from its operands; `None` for ranges that their function reads itself.
    pub(super) fn node(
        &self,
        id: NodeId,
        operands: &mut Operands,
        meter: &Meter<'_>,
    ) -> Result<Option<NodeResult>, QueryError> {
        let node = self.expr.node(id);
        let steps = self.plan[id].grid.steps;
        Ok(Some(match &node.kind {
            // Inside of a subquery without a step nothing is evaluated, so nothing can be wrong with it.
            _ if steps == 0 && self.expr.type_of(id) == ValueType::Vector => {
                NodeResult::Vector(VectorRows::new(0))
            }
            NodeKind::Number(value) | NodeKind::Duration(value) => NodeResult::Scalar(vec![*value; steps]),
            NodeKind::String(bytes) => NodeResult::Text(bytes.clone()),
            NodeKind::Paren(_) | NodeKind::Unary(UnaryOp::Plus, _) => return Ok(operands.next()),
            NodeKind::Unary(UnaryOp::Minus, _) => self.negate(operands.number(), meter)?,
            NodeKind::Selector(_) => NodeResult::Vector(self.scan(id, meter).vector(SelectorOutput::Value)?),
            NodeKind::Range(selector, _) if id == self.expr.unwrap_parens(self.expr.root()) => {
                NodeResult::Stored(self.scan(*selector, meter).stored_range()?)
            }
            NodeKind::Range(..) => return Ok(None),
            NodeKind::Subquery(_) => NodeResult::Subquery(operands.vector(), self.plan[id].operand_grid),
            NodeKind::Binary(binary) => {
                let lhs = operands.number();
                let rhs = operands.number();
                binary::evaluate(binary, node.span, lhs, rhs, self.config, meter)?
            }
            NodeKind::Aggregate(aggregate) => {
                let output = AggregateOutput::Values;
                let table = self.aggregate(id, aggregate, output, operands, meter)?;
                NodeResult::Vector(table.rows.spread(steps, meter)?)
            }
            NodeKind::Call(function, args) => self.call(id, function, args, operands, meter)?,
        }))
    }

    /// Evaluates an aggregation. Where the plan left the operand to it, the result has the steps of the operand.
    pub(super) fn aggregate(
        &self,
        id: NodeId,
        aggregate: &AggregateExpr,
        output: AggregateOutput,
        operands: &mut Operands,
        meter: &Meter<'_>,
    ) -> Result<PartialTable, QueryError> {
        let aggregation = self.aggregation(id, aggregate, output, meter);
        let Some(operand) = self.inlined_operand(aggregate) else {
            let param = aggregate.param.and_then(|_| operands.next());
            return aggregation.aggregate_table(param, operands.vector());
        };
        let operand = match &self.expr.node(operand).kind {
            NodeKind::Call(function, args) => {
                SeriesOperand::Call(Box::new(self.range_call(operand, function, args, operands, meter)?))
            }
            _ => SeriesOperand::Selector(self.scan(operand, meter)),
        };
        aggregation.aggregate_series(&operand)
    }

    pub(super) fn aggregation<'m>(
        &self,
        id: NodeId,
        aggregate: &'m AggregateExpr,
        output: AggregateOutput,
        meter: &'m Meter<'_>,
    ) -> Aggregation<'m> {
        Aggregation {
            expr: aggregate,
            span: self.expr.node(id).span,
            operand_span: self.argument_span(aggregate.expr),
            param_span: aggregate
                .param
                .map_or_else(PositionRange::default, |param| self.argument_span(param)),
            output,
            orders_result: self.orders_result(id),
            delays_names: self.config.delayed_name_removal,
            meter,
        }
    }

    /// Returns the operand of an aggregation that is evaluated with it.
    fn inlined_operand(&self, aggregate: &AggregateExpr) -> Option<NodeId> {
        let operand = self.expr.unwrap_parens(aggregate.expr);
        self.plan[operand].is_inlined.then_some(operand)
    }

    fn negate(&self, data: NodeResult, meter: &Meter<'_>) -> Result<NodeResult, QueryError> {
        Ok(match data {
            NodeResult::Scalar(mut values) => {
                values.iter_mut().for_each(|value| *value = -*value);
                NodeResult::Scalar(values)
            }
            NodeResult::Vector(mut vector) => {
                vector.map(|value| -value);
                vector
                    .map_histograms(|_, histogram| Some(changed(histogram, |negative| negative.scale(-1.0))));
                vector.drop_names(self.config.delayed_name_removal, meter)?;
                NodeResult::Vector(vector)
            }
            _ => unreachable!("the type check lets only numbers be negated"),
        })
    }

    /// Returns a scan of the series that were selected for a node.
    pub(super) fn scan<'m>(&self, id: NodeId, meter: &'m Meter<'_>) -> SeriesScan<'m>
    where
        'a: 'm,
    {
        let plan = &self.plan[id];
        let select = plan.select.expect("what is evaluated here was selected here");
        let SeriesSet { series, coarse, .. } = &self.sets[select];
        SeriesScan {
            series,
            plan,
            reference: TimeReference { coarse: *coarse, ..plan.reference },
            range: self.plan.selects[select].range,
            span: self.expr.node(id).span,
            use_start_timestamps: self.config.use_start_timestamps,
            step_samples: self.step_samples,
            meter,
        }
    }

    /// Returns the position of an argument, without the parentheses around it.
    pub(super) fn argument_span(&self, id: NodeId) -> PositionRange {
        self.expr.node(self.expr.unwrap_parens(id)).span
    }

    /// Returns whether the order of a node's rows may be that of the result, which instant queries keep.
    pub(super) fn orders_result(&self, id: NodeId) -> bool {
        self.plan.query.step_ms == 0 && self.plan[id].grid.steps == 1
    }

    /// Returns the value of the query, and its memory reservation.
    pub(super) fn value(&mut self) -> Result<(QueryValue, MemoryReservation), QueryError> {
        let root = self.expr.root();
        let grid = self.plan.query;
        let is_instant = grid.step_ms == 0;
        let held = self.take_result(root);
        let meter = Meter::new(root, self.budget, self.workers);
        if let NodeResult::Vector(vector) | NodeResult::Subquery(vector, _) = &held.data {
            meter.charge(result::size_bytes(vector))?;
        }
        let data = held.data.spread(grid.steps, &meter)?;
        let value = match data {
            NodeResult::Scalar(values) if is_instant => {
                QueryValue::Scalar { time_ms: grid.start_ms, value: values[0] }
            }
            NodeResult::Scalar(values) => result::scalar_matrix(&values, grid),
            NodeResult::Text(bytes) => {
                let value = String::from_utf8_lossy(&bytes).into_owned();
                QueryValue::String { time_ms: grid.start_ms, value }
            }
            NodeResult::Folded { series, .. } => result::folded_matrix(series),
            NodeResult::Stored(series) => QueryValue::Matrix(series),
            NodeResult::Vector(mut vector) => {
                vector.remove_names(|series| series.drop_name, &meter)?;
                if is_instant { result::vector(vector, grid.start_ms) } else { result::matrix(vector, grid) }
            }
            NodeResult::Subquery(mut vector, grid) => {
                vector.remove_names(|series| series.drop_name, &meter)?;
                result::matrix(vector, grid)
            }
        };
        Ok((value, meter.into_memory()))
    }

    /// Returns all annotations, with one for each selector that read downsampled data.
    pub(super) fn into_annotations(mut self) -> QueryAnnotations {
        for (id, node) in self.expr.nodes() {
            let Some(select) = self.plan[id].select else { continue };
            let Some(coarse) = self.sets.get(select).and_then(|set| set.coarse) else { continue };
            let text = if coarse.resolution_ms > self.plan.selects[select].resolution.preferred_ms {
                "the result is approximate: finer samples are gone for a part of the range, which was read at a resolution of"
            } else {
                "the result is approximate: as max_source_resolution allows, a part of the range was read at a resolution of"
            };
            let resolution = model::time::format_duration_ms(coarse.resolution_ms.unsigned_abs());
            let location = AnnotationLocation { node: id, span: node.span };
            self.annotations.add(AnnotationLevel::Info, format!("{text} {resolution}"), location);
        }
        self.annotations
    }
}
