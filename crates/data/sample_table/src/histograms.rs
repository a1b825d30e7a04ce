//! The column of native histograms: a struct with what the HTTP API's JSON has, or JSON text with the fields as they are stored.

use std::sync::Arc;

use arrow_array::builder::{Float64Builder, StringBuilder};
use arrow_array::{ArrayRef, BooleanArray, Float64Array, ListArray, StructArray};
use arrow_buffer::{NullBuffer, NullBufferBuilder, OffsetBuffer};
use arrow_schema::Field;
use model::FloatHistogram;
use model::float::format_plain;
use model::histogram::{HistogramBucket, HistogramSpan};
use serde_json::{Value, json};

use crate::batch::{Column, column};

/// The cells of one batch.
pub(crate) enum HistogramColumn {
    Json(StringBuilder),
    Struct(Box<HistogramStructs>),
}

pub(crate) struct HistogramStructs {
    nulls: NullBufferBuilder,
    counts: Float64Builder,
    sums: Float64Builder,
    /// How many of `buckets` each row has.
    lengths: Vec<usize>,
    buckets: Vec<HistogramBucket>,
}

impl HistogramColumn {
    pub(crate) fn json() -> Self {
        Self::Json(StringBuilder::new())
    }

    pub(crate) fn structs() -> Self {
        Self::Struct(Box::new(HistogramStructs {
            nulls: NullBufferBuilder::new(0),
            counts: Float64Builder::new(),
            sums: Float64Builder::new(),
            lengths: Vec::new(),
            buckets: Vec::new(),
        }))
    }

    /// Appends a cell, and returns the bytes of its buckets or its text.
    pub(crate) fn push(&mut self, histogram: &FloatHistogram) -> usize {
        match self {
            Self::Json(texts) => {
                let text = histogram_value(histogram).to_string();
                texts.append_value(&text);
                text.len()
            }
            Self::Struct(structs) => {
                let before = structs.buckets.len();
                structs.buckets.extend(histogram.buckets().filter(|bucket| bucket.count != 0.0));
                let length = structs.buckets.len() - before;
                structs.nulls.append_non_null();
                structs.counts.append_value(histogram.count);
                structs.sums.append_value(histogram.sum);
                structs.lengths.push(length);
                length * size_of::<HistogramBucket>()
            }
        }
    }

    pub(crate) fn push_nulls(&mut self, rows: usize) {
        match self {
            Self::Json(texts) => texts.append_nulls(rows),
            Self::Struct(structs) => {
                structs.nulls.append_n_nulls(rows);
                structs.counts.append_nulls(rows);
                structs.sums.append_nulls(rows);
                structs.lengths.resize(structs.lengths.len() + rows, 0);
            }
        }
    }

    /// Returns the cells, and starts again without any.
    pub(crate) fn take(&mut self) -> ArrayRef {
        match self {
            Self::Json(texts) => Arc::new(texts.finish()),
            Self::Struct(structs) => structs.take(),
        }
    }
}

impl HistogramStructs {
    fn take(&mut self) -> ArrayRef {
        let nulls = self.nulls.finish();
        let buckets = bucket_array(&std::mem::take(&mut self.buckets));
        let item = Arc::new(Field::new_list_field(buckets.data_type().clone(), true));
        let offsets = OffsetBuffer::from_lengths(self.lengths.drain(..));
        let members = vec![
            column("count", Arc::new(self.counts.finish())),
            column("sum", Arc::new(self.sums.finish())),
            column("buckets", Arc::new(ListArray::new(item, offsets, buckets, nulls.clone()))),
        ];
        struct_array(members, nulls)
    }
}

fn bucket_array(buckets: &[HistogramBucket]) -> ArrayRef {
    let lower = Float64Array::from_iter_values(buckets.iter().map(|bucket| bucket.lower));
    let upper = Float64Array::from_iter_values(buckets.iter().map(|bucket| bucket.upper));
    let count = Float64Array::from_iter_values(buckets.iter().map(|bucket| bucket.count));
    let lower_inclusive: Vec<bool> = buckets.iter().map(|bucket| bucket.lower_inclusive).collect();
    let upper_inclusive: Vec<bool> = buckets.iter().map(|bucket| bucket.upper_inclusive).collect();
    let members = vec![
        column("lower", Arc::new(lower)),
        column("upper", Arc::new(upper)),
        column("count", Arc::new(count)),
        column("lower_inclusive", Arc::new(BooleanArray::from(lower_inclusive))),
        column("upper_inclusive", Arc::new(BooleanArray::from(upper_inclusive))),
    ];
    struct_array(members, None)
}

fn struct_array(members: Vec<Column>, nulls: Option<NullBuffer>) -> ArrayRef {
    let (fields, arrays): (Vec<Field>, Vec<ArrayRef>) = members.into_iter().unzip();
    Arc::new(StructArray::new(fields.into(), arrays, nulls))
}

/// Returns a histogram as JSON with all fields as they are stored. Floats are strings, since JSON has no NaN.
pub fn histogram_value(histogram: &FloatHistogram) -> Value {
    let text = |value: f64| Value::from(format_plain(value));
    let texts = |values: &[f64]| values.iter().map(|value| text(*value)).collect::<Vec<_>>();
    let spans = |spans: &[HistogramSpan]| {
        spans.iter().map(|span| json!([span.offset, span.length])).collect::<Vec<_>>()
    };
    json!({
        "count": text(histogram.count),
        "sum": text(histogram.sum),
        "schema": histogram.schema,
        "zero_threshold": text(histogram.zero_threshold),
        "zero_count": text(histogram.zero_count),
        "positive_spans": spans(&histogram.positive_spans),
        "positive_buckets": texts(&histogram.positive_buckets),
        "negative_spans": spans(&histogram.negative_spans),
        "negative_buckets": texts(&histogram.negative_buckets),
        "custom_bounds": texts(&histogram.custom_bounds),
    })
}
