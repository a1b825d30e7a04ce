//! Prometheus's remote read, as a client.

use std::sync::Arc;

use http::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderName};
use model::histogram::{CounterResetHint, HistogramSpan};
use model::{FloatHistogram, LabelSet, MatchOp, Matcher, Samples, TimeRange, TimestampMs};
use prost::Message as _;
use proto::prometheus::read_request::ResponseType;
use proto::prometheus::{
    BucketSpan, Histogram, LabelMatcher, ReadQuery, ReadRequest, ReadResponse, TimeSeries, histogram,
    label_matcher,
};

use crate::fault::FatalError;
use crate::server::{ServerAddress, ServerError};

/// The largest answer that is decompressed.
const DECODED_BYTES_MAX: u64 = 2 << 30;

/// Why there is no answer.
#[derive(Debug)]
pub(super) enum ReadError {
    /// The server refused the request as too large for one answer.
    TooMuch(String),
    /// The server did not answer, or refused the request.
    Failed(String),
}

impl ReadError {
    pub(super) fn fault(self) -> FatalError {
        let (Self::TooMuch(text) | Self::Failed(text)) = self;
        FatalError::failed(text)
    }
}

impl From<ServerError> for ReadError {
    fn from(refusal: ServerError) -> Self {
        let words = ["limit", "too many", "too large", "memory"];
        let is_too_much = refusal.status.is_some() && words.iter().any(|word| refusal.text.contains(word));
        if is_too_much { Self::TooMuch(refusal.text) } else { Self::Failed(refusal.text) }
    }
}

/// A server that supports remote read.
pub(super) struct RemoteReadServer(pub(super) ServerAddress);

impl RemoteReadServer {
    /// Returns the names of all metrics that the selectors match.
    pub(super) async fn metric_names(
        &self,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<Vec<String>, ReadError> {
        let seconds =
            |time_ms: TimestampMs| format!("{}.{:03}", time_ms.whole_seconds(), time_ms.phase_ms(1000));
        let start = seconds(range.start);
        let end = seconds(range.end);
        let selectors = selectors.iter().map(|selector| {
            let matchers: Vec<String> = selector.iter().map(Matcher::to_string).collect();
            format!("{{{}}}", matchers.join(","))
        });
        let selectors: Vec<String> = selectors.collect();
        let mut parameters = vec![("start", &*start), ("end", &*end)];
        parameters.extend(selectors.iter().map(|selector| ("match[]", &**selector)));
        let body = self.0.get("/api/v1/label/__name__/values", &parameters).await?;
        let malformed = || ReadError::Failed("the list of metrics is not one".to_owned());
        let answer: serde_json::Value = serde_json::from_slice(&body).map_err(|_| malformed())?;
        let names = answer["data"].as_array().ok_or_else(malformed)?;
        names.iter().map(|name| name.as_str().map(str::to_owned).ok_or_else(malformed)).collect()
    }

    /// Returns the series of each selector with their samples in a closed range.
    pub(super) async fn read(
        &self,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<Vec<Vec<(LabelSet, Samples)>>, ReadError> {
        let query = |selector: &Vec<Matcher>| ReadQuery {
            start_timestamp_ms: range.start.0,
            end_timestamp_ms: range.end.0,
            matchers: selector.iter().map(matcher).collect(),
        };
        let request = ReadRequest {
            queries: selectors.iter().map(query).collect(),
            accepted_response_types: vec![ResponseType::Samples as i32],
        };
        let malformed = |reason: String| ReadError::Failed(format!("the answer is malformed: {reason}"));
        let body = snap::raw::Encoder::new().compress_vec(&request.encode_to_vec());
        let body = body.map_err(|error| malformed(error.to_string()))?;
        let headers = [
            (CONTENT_TYPE, "application/x-protobuf"),
            (CONTENT_ENCODING, "snappy"),
            (HeaderName::from_static("x-prometheus-remote-read-version"), "0.1.0"),
        ];
        let answer = self.0.post("/api/v1/read", &headers, body).await?;
        let decode = move || {
            let length = snap::raw::decompress_len(&answer).map_err(|error| error.to_string())?;
            if length as u64 > DECODED_BYTES_MAX {
                return Err(format!("{length} bytes"));
            }
            let bytes =
                snap::raw::Decoder::new().decompress_vec(&answer).map_err(|error| error.to_string())?;
            let response = ReadResponse::decode(bytes.as_slice()).map_err(|error| error.to_string())?;
            let series = |series: TimeSeries| decode_series(series);
            response
                .results
                .into_iter()
                .map(|result| result.timeseries.into_iter().map(series).collect())
                .collect()
        };
        decode().map_err(malformed)
    }
}

fn matcher(matcher: &Matcher) -> LabelMatcher {
    let op = match matcher.op {
        MatchOp::Equal => label_matcher::Type::Eq,
        MatchOp::NotEqual => label_matcher::Type::Neq,
        MatchOp::Regex => label_matcher::Type::Re,
        MatchOp::NotRegex => label_matcher::Type::Nre,
    };
    LabelMatcher { r#type: op as i32, name: matcher.name.to_string(), value: matcher.value.to_string() }
}

/// Merges the floats and histograms of a series in time order.
fn decode_series(wire: TimeSeries) -> Result<(LabelSet, Samples), String> {
    let labels = LabelSet::from_pairs(wire.labels.into_iter().map(|label| (label.name, label.value)));
    let mut samples = Samples::default();
    let mut histograms = wire.histograms.into_iter().peekable();
    let mut push = |time_ms: TimestampMs, value: Result<f64, FloatHistogram>| {
        if samples.timestamps.last().is_some_and(|last| *last >= time_ms) {
            return Err(format!("samples of {labels} do not ascend at {time_ms}"));
        }
        match value {
            Ok(float) => samples.push(time_ms, float),
            Err(histogram) => samples.push_histogram(time_ms, Arc::new(histogram)),
        }
        Ok(())
    };
    for sample in wire.samples {
        while let Some(histogram) = histograms.next_if(|histogram| histogram.timestamp < sample.timestamp) {
            push(TimestampMs(histogram.timestamp), Err(decode_histogram(histogram)?))?;
        }
        push(TimestampMs(sample.timestamp), Ok(sample.value))?;
    }
    for histogram in histograms {
        push(TimestampMs(histogram.timestamp), Err(decode_histogram(histogram)?))?;
    }
    Ok((labels, samples))
}

fn decode_histogram(wire: Histogram) -> Result<FloatHistogram, String> {
    let spans = |spans: &[BucketSpan]| {
        spans.iter().map(|span| HistogramSpan { offset: span.offset, length: span.length }).collect()
    };
    let absolute = |deltas: &[i64]| -> Vec<f64> {
        let mut count = 0i64;
        let add = |delta: &i64| {
            count = count.wrapping_add(*delta);
            count as f64
        };
        deltas.iter().map(add).collect()
    };
    let is_float = matches!(wire.count, Some(histogram::Count::CountFloat(_)));
    let counts = |floats: &[f64], deltas: &[i64]| if is_float { floats.to_vec() } else { absolute(deltas) };
    let decoded = FloatHistogram {
        reset_hint: match wire.reset_hint() {
            histogram::ResetHint::Yes => CounterResetHint::Reset,
            histogram::ResetHint::Gauge => CounterResetHint::Gauge,
            histogram::ResetHint::Unknown | histogram::ResetHint::No => CounterResetHint::Unknown,
        },
        schema: wire.schema,
        zero_threshold: wire.zero_threshold,
        zero_count: match wire.zero_count {
            Some(histogram::ZeroCount::ZeroCountFloat(count)) => count,
            Some(histogram::ZeroCount::ZeroCountInt(count)) => count as f64,
            None => 0.0,
        },
        count: match wire.count {
            Some(histogram::Count::CountFloat(count)) => count,
            Some(histogram::Count::CountInt(count)) => count as f64,
            None => 0.0,
        },
        sum: wire.sum,
        positive_spans: spans(&wire.positive_spans),
        negative_spans: spans(&wire.negative_spans),
        positive_buckets: counts(&wire.positive_counts, &wire.positive_deltas),
        negative_buckets: counts(&wire.negative_counts, &wire.negative_deltas),
        custom_bounds: wire.custom_values,
    };
    match decoded.is_storable() {
        true => Ok(decoded),
        false => Err(format!("a histogram at {} has other spans than buckets", wire.timestamp)),
    }
}
