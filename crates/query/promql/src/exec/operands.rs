//! The results of nodes, and how a node takes those of its children.

use std::collections::VecDeque;

use model::LabelSet;
use storage::{MemoryReservation, Samples};

use super::meter::Meter;
use super::vector::VectorRows;
use crate::error::QueryError;
use crate::plan::StepGrid;
use crate::value::MatrixSeries;

/// The result of a node.
#[derive(Debug)]
pub(super) enum NodeResult {
    /// One float per step.
    Scalar(Vec<f64>),
    Vector(VectorRows),
    /// A table at the steps of a subquery, which are not those of its parent.
    Subquery(VectorRows, StepGrid),
    /// The series of a subquery that was evaluated in slices, sorted, with what they count as in the limits.
    Folded {
        series: Vec<(LabelSet, Samples)>,
        samples: usize,
        bytes: u64,
    },
    Text(Box<[u8]>),
    /// Samples as stored, of a range that is the whole query.
    Stored(Vec<MatrixSeries>),
}

impl NodeResult {
    /// Returns the size of a result in bytes, without labels that it shares with the selected series.
    pub(super) fn size_bytes(&self) -> u64 {
        match self {
            Self::Scalar(values) => size_of_val(values.as_slice()) as u64,
            Self::Vector(vector) | Self::Subquery(vector, _) => vector.size_bytes(),
            Self::Folded { bytes, .. } => *bytes,
            Self::Text(bytes) => bytes.len() as u64,
            Self::Stored(series) => series.iter().map(MatrixSeries::size_bytes).sum(),
        }
    }

    /// Returns the number of samples that a table counts as.
    pub(super) fn samples(&self) -> usize {
        match self {
            Self::Vector(vector) | Self::Subquery(vector, _) => vector.samples(),
            Self::Folded { samples, .. } => *samples,
            _ => 0,
        }
    }

    /// Returns the result for this many steps: repeated when it is the same at all of them, which has one step.
    pub(super) fn spread(self, steps: usize, meter: &Meter<'_>) -> Result<Self, QueryError> {
        Ok(match self {
            Self::Scalar(values) => {
                meter.charge(steps.saturating_mul(size_of::<f64>()))?;
                let repeats = values.len() == 1 && steps != 1;
                Self::Scalar(if repeats { vec![values[0]; steps] } else { values })
            }
            Self::Vector(vector) => Self::Vector(vector.spread(steps, meter)?),
            other => other,
        })
    }
}

/// A result that waits for its node's parent.
pub(super) struct HeldResult {
    pub(super) data: NodeResult,
    /// The number of samples that it counts as.
    pub(super) samples: usize,
    pub(super) memory: MemoryReservation,
}

/// The results that a node is evaluated from: in the order of its children, each for all of its steps.
#[derive(Default)]
pub(super) struct Operands {
    results: VecDeque<Option<NodeResult>>,
    /// The reservations of the results, held until the node is evaluated.
    memory: Vec<MemoryReservation>,
}

impl Operands {
    /// Adds the result of a child, for this many steps. There is none where the node evaluates the child itself.
    pub(super) fn push(
        &mut self,
        held: Option<HeldResult>,
        steps: usize,
        meter: &Meter<'_>,
    ) -> Result<(), QueryError> {
        let mut result = None;
        if let Some(HeldResult { data, samples, memory }) = held {
            meter.release(samples);
            self.memory.push(memory);
            result = Some(data.spread(steps, meter)?);
        }
        self.results.push_back(result);
        Ok(())
    }

    /// Returns the next result, if there is one.
    pub(super) fn next(&mut self) -> Option<NodeResult> {
        self.results.pop_front().flatten()
    }

    /// Returns the next result, a scalar or a vector.
    pub(super) fn number(&mut self) -> NodeResult {
        self.next().expect("operands are evaluated before operators, and used once")
    }

    pub(super) fn vector(&mut self) -> VectorRows {
        match self.next() {
            Some(NodeResult::Vector(vector)) => vector,
            _ => unreachable!("the type check lets only vectors stand here"),
        }
    }

    pub(super) fn scalar(&mut self) -> Vec<f64> {
        match self.next() {
            Some(NodeResult::Scalar(values)) => values,
            _ => unreachable!("the type check lets only scalars stand here"),
        }
    }

    pub(super) fn text(&mut self) -> Box<[u8]> {
        match self.next() {
            Some(NodeResult::Text(bytes)) => bytes,
            _ => unreachable!("the type check lets only strings stand here"),
        }
    }

    /// Returns all that are left, which are texts.
    pub(super) fn texts(&mut self) -> Vec<Box<[u8]>> {
        (0..self.results.len()).map(|_| self.text()).collect()
    }
}
