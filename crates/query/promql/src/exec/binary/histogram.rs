//! Binary operators where either side is a native histogram.

use std::sync::Arc;

use model::FloatHistogram;
use model::histogram::CounterResetHint;
use parking_lot::Mutex;

use super::element;
use crate::ast::{BinaryExpr, BinaryOp};
use crate::exec::note::{EvalNote, EvalNotes, HistogramOperation};
use crate::exec::vector::{ABSENT, Cell, VectorRow, VectorRows, changed};

/// One side of an operator at a step.
#[derive(Clone, Copy)]
pub(super) enum BinaryOperand<'a> {
    Float(f64),
    Histogram(&'a Arc<FloatHistogram>),
}

impl<'a> BinaryOperand<'a> {
    /// Returns a row's sample at a step.
    pub(super) fn at_step(row: &'a VectorRow, step: usize) -> Option<Self> {
        row.floats.get(step).copied().map(Self::Float).or_else(|| row.histogram(step).map(Self::Histogram))
    }

    fn kind(self) -> &'static str {
        match self {
            Self::Float(_) => "float",
            Self::Histogram(_) => "histogram",
        }
    }
}

/// Computes results and gathers notes about them.
pub(super) struct OperatorEval<'a> {
    binary: &'a BinaryExpr,
    notes: Mutex<EvalNotes>,
}

impl<'a> OperatorEval<'a> {
    pub(super) fn new(binary: &'a BinaryExpr) -> Self {
        Self { binary, notes: Mutex::default() }
    }

    pub(super) fn into_notes(self) -> EvalNotes {
        self.notes.into_inner()
    }

    fn note(&self, note: EvalNote) {
        self.notes.lock().add(note);
    }

    /// Returns whether there is a result for samples of these types.
    pub(super) fn is_defined(&self, left: BinaryOperand<'_>, right: BinaryOperand<'_>) -> bool {
        use BinaryOp as B;
        let op = self.binary.op;
        match (left, right) {
            (BinaryOperand::Float(_), BinaryOperand::Float(_)) => !op.is_trim(),
            (BinaryOperand::Float(_), BinaryOperand::Histogram(_)) => op == B::Mul,
            (BinaryOperand::Histogram(_), BinaryOperand::Float(_)) => {
                matches!(op, B::Mul | B::Div) || op.is_trim()
            }
            (BinaryOperand::Histogram(_), BinaryOperand::Histogram(_)) => {
                matches!(op, B::Add | B::Sub | B::Equal | B::NotEqual)
            }
        }
    }

    /// Puts the result of two samples on a step, which has nothing yet.
    pub(super) fn compute(
        &self,
        left: BinaryOperand<'_>,
        right: BinaryOperand<'_>,
        step: usize,
        row: &mut VectorRow,
    ) {
        let op = self.binary.op;
        match (left, right) {
            (BinaryOperand::Float(left), BinaryOperand::Float(right)) if !op.is_trim() => {
                row.set(step, element(self.binary, left, right, left));
            }
            (BinaryOperand::Histogram(left), BinaryOperand::Histogram(right))
                if matches!(op, BinaryOp::Equal | BinaryOp::NotEqual) =>
            {
                let holds = left.equals(right) == (op == BinaryOp::Equal);
                if self.binary.return_bool {
                    row.set(step, f64::from(u8::from(holds)));
                } else if holds {
                    row.put(step, Arc::clone(left));
                }
            }
            _ => {
                if let Some(histogram) = self.histogram(left, right) {
                    row.put(step, histogram);
                }
            }
        }
    }

    /// Returns the result of an operator that yields histograms.
    pub(super) fn histogram(&self, left: BinaryOperand<'_>, right: BinaryOperand<'_>) -> Cell {
        let scaled = |histogram: &FloatHistogram, scale: &dyn Fn(&mut FloatHistogram)| {
            Some(changed(histogram, |histogram| {
                scale(histogram);
                histogram.compact();
            }))
        };
        match (left, self.binary.op, right) {
            (BinaryOperand::Histogram(histogram), BinaryOp::Mul, BinaryOperand::Float(factor))
            | (BinaryOperand::Float(factor), BinaryOp::Mul, BinaryOperand::Histogram(histogram)) => {
                scaled(histogram, &|histogram| histogram.scale(factor))
            }
            (BinaryOperand::Histogram(histogram), BinaryOp::Div, BinaryOperand::Float(divisor)) => {
                scaled(histogram, &|histogram| histogram.divide(divisor))
            }
            (BinaryOperand::Histogram(histogram), BinaryOp::TrimUpper, BinaryOperand::Float(value)) => {
                Some(Arc::new(histogram.trim_upper(value)))
            }
            (BinaryOperand::Histogram(histogram), BinaryOp::TrimLower, BinaryOperand::Float(value)) => {
                Some(Arc::new(histogram.trim_lower(value)))
            }
            (BinaryOperand::Histogram(left), BinaryOp::Add, BinaryOperand::Histogram(right)) => {
                self.combined(left, right, HistogramOperation::Addition)
            }
            (BinaryOperand::Histogram(left), BinaryOp::Sub, BinaryOperand::Histogram(right)) => {
                self.combined(left, right, HistogramOperation::Subtraction)
            }
            (_, op, _) => {
                self.note(EvalNote::IncompatibleTypes(left.kind(), op.as_str(), right.kind()));
                None
            }
        }
    }

    fn combined(&self, left: &FloatHistogram, right: &FloatHistogram, operation: HistogramOperation) -> Cell {
        let mut result = left.clone();
        let combined =
            if operation == HistogramOperation::Addition { result.add(right) } else { result.sub(right) };
        let Ok(combined) = combined else {
            self.note(EvalNote::IncompatibleBuckets(self.binary.op.as_str()));
            return None;
        };
        if combined.bounds_reconciled {
            self.note(EvalNote::Reconciled(operation));
        }
        if combined.reset_collision {
            self.note(EvalNote::ResetCollision(operation));
            return None;
        }
        if operation == HistogramOperation::Subtraction {
            result.reset_hint = CounterResetHint::Gauge;
        }
        result.compact();
        Some(Arc::new(result))
    }

    /// Computes the histograms of a vector against a scalar.
    pub(super) fn with_scalar(&self, vector: &mut VectorRows, scalar: &[f64], scalar_left: bool) {
        vector.map_histograms(|step, histogram| {
            let histogram = BinaryOperand::Histogram(histogram);
            let scalar = BinaryOperand::Float(scalar[step]);
            if scalar_left { self.histogram(scalar, histogram) } else { self.histogram(histogram, scalar) }
        });
    }

    /// Removes floats, which an operator for histograms ignores.
    pub(super) fn without_floats(&self, vector: &mut VectorRows) {
        if vector.rows.iter().any(|row| !row.floats.is_empty()) {
            self.note(EvalNote::IncompatibleTypes("float", self.binary.op.as_str(), "float"));
        }
        vector.map(|_| ABSENT);
    }
}
