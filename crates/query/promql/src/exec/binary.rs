//! Binary operators: between scalars, between a vector and a scalar, and between vectors.

mod external;
mod histogram;
mod matching;
mod set;

use self::histogram::OperatorEval;
use super::meter::Meter;
use super::operands::NodeResult;
use super::vector::{ABSENT, VectorRows};
use crate::ast::{BinaryExpr, BinaryOp, PositionRange};
use crate::engine::EngineConfig;
use crate::error::QueryError;

/// Computes arithmetic; comparisons yield 0 or 1.
fn compute(op: BinaryOp, left: f64, right: f64) -> f64 {
    match op {
        BinaryOp::Add => left + right,
        BinaryOp::Sub => left - right,
        BinaryOp::Mul => left * right,
        BinaryOp::Div => left / right,
        BinaryOp::Mod => left % right,
        BinaryOp::Pow => left.powf(right),
        BinaryOp::Atan2 => left.atan2(right),
        comparison => f64::from(u8::from(holds(comparison, left, right))),
    }
}

fn holds(op: BinaryOp, left: f64, right: f64) -> bool {
    match op {
        BinaryOp::Equal => left == right,
        BinaryOp::NotEqual => left != right,
        BinaryOp::Less => left < right,
        BinaryOp::LessEqual => left <= right,
        BinaryOp::Greater => left > right,
        BinaryOp::GreaterEqual => left >= right,
        _ => unreachable!("only comparisons hold or not"),
    }
}

/// Returns the result of two samples; a filter that does not hold leaves none, one that holds leaves `kept`.
fn element(binary: &BinaryExpr, left: f64, right: f64, kept: f64) -> f64 {
    if binary.op.is_comparison() && !binary.return_bool {
        if holds(binary.op, left, right) { kept } else { ABSENT }
    } else {
        compute(binary.op, left, right)
    }
}

/// Evaluates a binary operator.
pub(super) fn evaluate(
    binary: &BinaryExpr,
    span: PositionRange,
    lhs: NodeResult,
    rhs: NodeResult,
    config: &EngineConfig,
    meter: &Meter<'_>,
) -> Result<NodeResult, QueryError> {
    let vector = match (lhs, rhs) {
        (NodeResult::Scalar(_), NodeResult::Scalar(_)) if binary.op.is_trim() => {
            let op = model::labels::quote(binary.op.as_str());
            let message = format!("operator {op} not allowed for Scalar operations");
            return Err(QueryError::Execution(message));
        }
        (NodeResult::Scalar(left), NodeResult::Scalar(right)) => {
            let pairs = left.iter().zip(&right);
            let values = pairs.map(|(left, right)| compute(binary.op, *left, *right)).collect();
            return Ok(NodeResult::Scalar(values));
        }
        (NodeResult::Vector(left), NodeResult::Vector(right)) if binary.op.is_set() => {
            set::evaluate(binary, span, left, right, config, meter)?
        }
        (NodeResult::Vector(left), NodeResult::Vector(right)) => {
            matching::evaluate(binary, span, &left, &right, config, meter)?
        }
        (lhs, rhs) => {
            let mut vector = with_scalar(binary, span, lhs, rhs, meter);
            if binary.op.drops_name() || binary.return_bool {
                vector.drop_names(config.delayed_name_removal, meter)?;
            }
            vector
        }
    };
    Ok(NodeResult::Vector(vector))
}

/// Evaluates an operator between a vector and a scalar, on either side.
fn with_scalar(
    binary: &BinaryExpr,
    span: PositionRange,
    lhs: NodeResult,
    rhs: NodeResult,
    meter: &Meter<'_>,
) -> VectorRows {
    let operator = OperatorEval::new(binary);
    let (mut vector, scalar, scalar_left) = match (lhs, rhs) {
        (NodeResult::Vector(vector), NodeResult::Scalar(scalar)) => (vector, scalar, false),
        (NodeResult::Scalar(scalar), NodeResult::Vector(vector)) => (vector, scalar, true),
        _ => unreachable!("the type check lets only numbers stand here"),
    };
    if binary.op.is_trim() {
        operator.without_floats(&mut vector);
    } else if scalar_left {
        vector.map_steps(|step, value| element(binary, scalar[step], value, value));
    } else {
        vector.map_steps(|step, value| element(binary, value, scalar[step], value));
    }
    operator.with_scalar(&mut vector, &scalar, scalar_left);
    meter.notes(span, operator.into_notes(), "");
    vector.remove_empty_rows();
    vector
}
