//! A query's value as Prometheus's `resultType` and `result`, in this order: readers that stream need the type first.

use promql::{MatrixSeries, QueryValue, VectorSample};

use crate::encoding::json_writer::{JsonWriter, write_histogram};

/// Returns Prometheus's name for the type of a value.
pub(super) fn result_type(value: &QueryValue) -> &'static str {
    match value {
        QueryValue::Scalar { .. } => "scalar",
        QueryValue::String { .. } => "string",
        QueryValue::Vector(_) => "vector",
        QueryValue::Matrix(_) => "matrix",
    }
}

/// Writes `"resultType":...,"result":...` without the object's brackets.
pub(crate) async fn write_value(json: &mut JsonWriter, value: &QueryValue) {
    json.key(0, "resultType");
    json.text(result_type(value));
    json.key(1, "result");
    match value {
        QueryValue::Scalar { time_ms, value } => {
            json.raw("[");
            json.seconds(*time_ms);
            json.raw(",");
            // Never with an exponent, unlike all other values.
            json.text(&model::float::format_plain(*value));
            json.raw("]");
        }
        QueryValue::String { time_ms, value } => {
            json.raw("[");
            json.seconds(*time_ms);
            json.raw(",");
            json.text(value);
            json.raw("]");
        }
        QueryValue::Vector(samples) => json.long_array(samples, write_sample).await,
        QueryValue::Matrix(series) => {
            json.raw("[");
            for (at, series) in series.iter().enumerate() {
                json.comma(at);
                write_series(json, series).await;
            }
            json.raw("]");
        }
    }
}

fn write_sample(json: &mut JsonWriter, sample: &VectorSample) {
    json.raw("{\"metric\":");
    json.labels(&sample.labels);
    match &sample.histogram {
        None => {
            json.raw(",\"value\":");
            json.point(sample.time_ms, sample.value);
        }
        Some(histogram) => {
            json.raw(",\"histogram\":[");
            json.timestamp(sample.time_ms);
            json.raw(",");
            write_histogram(json, histogram);
            json.raw("]");
        }
    }
    json.raw("}");
}

async fn write_series(json: &mut JsonWriter, series: &MatrixSeries) {
    json.raw("{\"metric\":");
    json.labels(&series.labels);
    if !series.points.is_empty() {
        json.raw(",\"values\":");
        json.long_array(&series.points, |json, (time_ms, value)| json.point(*time_ms, *value)).await;
    }
    if !series.histograms.is_empty() {
        json.raw(",\"histograms\":");
        json.long_array(&series.histograms, |json, (time_ms, histogram)| {
            json.raw("[");
            json.timestamp(*time_ms);
            json.raw(",");
            write_histogram(json, histogram);
            json.raw("]");
        })
        .await;
    }
    json.raw("}");
}
