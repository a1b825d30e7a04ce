//! What can be wrong with a part of an exposition. `ParseError` adds the position.
//!
//! Bytes of the body are kept as `quote` prints them, which also limits their length.

use model::histogram::HistogramError;
use model::protobuf::FieldError;

/// Why the value of a metric is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ValueError {
    #[error(
        "the {parts} series of a metric take more than the {bytes_max} bytes allowed: shorten its name and labels, or use fewer buckets"
    )]
    ExpansionTooLarge { parts: usize, bytes_max: usize },
    #[error("composite value required for metric type {metric_type:?}")]
    NotComposite { metric_type: &'static str },
    #[error("the value of a counter is NaN")]
    NanCounter,
    #[error("the value of an info metric is not 1")]
    InvalidInfo,
    #[error("the value of a state is neither 0 nor 1")]
    InvalidState,
    #[error("a state has no label with the name of its family")]
    MissingStateLabel,
    #[error("missing field: {0}")]
    MissingField(&'static str),
    #[error("no field {name} in a value of type {metric_type}")]
    UnknownField { name: String, metric_type: &'static str },
    #[error("{text} is negative")]
    Negative { text: String },
    #[error("schema {text} is not between -4 and 8")]
    Schema { text: String },
    #[error("{text} is not a list in brackets")]
    NotList { text: String },
    #[error("no colon in {item}")]
    MissingColon { item: String },
    #[error("{item} is not a span")]
    NotSpan { item: String },
    #[error("{item} is not larger than the value before it")]
    NotAscending { item: String },
    #[error("the last bucket is not that of +Inf")]
    MissingInfinity,
    #[error("quantile {quantile} is not between 0 and 1")]
    QuantileRange { quantile: f64 },
    #[error(transparent)]
    Number(#[from] NumberError),
    #[error(transparent)]
    Histogram(#[from] HistogramError),
    #[error(transparent)]
    Protobuf(#[from] FieldError),
}

/// Why a text is not a number, in Go's words.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum NumberError {
    #[error("unsupported character in float")]
    UnsupportedCharacter,
    #[error("strconv.ParseFloat: parsing {text}: invalid syntax")]
    Syntax { text: String },
    #[error("strconv.ParseFloat: parsing {text}: value out of range")]
    FloatRange { text: String },
    #[error("strconv.ParseInt: parsing {text}: value out of range")]
    IntegerRange { text: String },
}

/// Why the description of a protobuf metric family is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FamilyError {
    #[error("invalid metric name: {name}")]
    Name { name: String },
    #[error("invalid help for metric {name}: {help}")]
    Help { name: String, help: String },
    #[error("unknown metric type for metric {name}: {kind}")]
    Type { name: String, kind: u64 },
    #[error("invalid unit for metric {name}: {unit}")]
    Unit { unit: String, name: String },
}
