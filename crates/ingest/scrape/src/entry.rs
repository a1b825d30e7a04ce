//! The entries of an exposition.

use std::borrow::Cow;

use model::samples::SampleValue;
use model::{LabelSet, MetricType, TimestampMs};

/// An entry of an exposition.
#[derive(Clone, Debug, PartialEq)]
pub enum ExpositionEntry<'a> {
    /// A family's type.
    Type {
        /// The family's name.
        family: &'a str,
        /// Type of the family.
        metric_type: MetricType,
    },
    /// A family's help text.
    Help {
        /// The family's name.
        family: &'a str,
        /// The text, unescaped.
        help: Cow<'a, str>,
    },
    /// A family's unit.
    Unit {
        /// The family's name.
        family: &'a str,
        /// The unit, may be empty.
        unit: &'a str,
    },
    /// A comment, which has no meaning for the parser.
    Comment,
    /// A sample. The parser provides its series, labels and exemplars until the next entry is read.
    Sample(ExposedSample),
}

/// Value and times of a sample.
#[derive(Clone, Debug, PartialEq)]
pub struct ExposedSample {
    /// The value; a float that is NaN has the normal NaN bit pattern, so it is never a staleness marker.
    pub value: SampleValue,
    /// Milliseconds since the epoch, when the target says so.
    pub time_ms: Option<TimestampMs>,
    /// The start timestamp (ms since the epoch), 0 for unknown. Texts before OpenMetrics 2.0 put it in separate series.
    pub start_ms: TimestampMs,
}

impl ExposedSample {
    /// Creates a float sample without a start timestamp.
    pub(crate) fn float(value: f64, time_ms: Option<TimestampMs>) -> Self {
        Self { value: SampleValue::Float(value), time_ms, start_ms: TimestampMs::ZERO }
    }
}

/// The exemplar of a sample.
#[derive(Clone, Debug, PartialEq)]
pub struct SampleExemplar {
    /// Its labels, may be none.
    pub labels: LabelSet,
    /// The value; a NaN has the normal NaN bit pattern.
    pub value: f64,
    /// Milliseconds since the epoch, when the target says so.
    pub time_ms: Option<TimestampMs>,
}
