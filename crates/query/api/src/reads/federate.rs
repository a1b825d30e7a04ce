//! `/federate`: the newest sample of each series that `match[]` selects, for another Prometheus to scrape.
//!
//! The caller's `Accept` selects the format and the escaping of names outside the classic character set
//! ([`FederateFormat`]). Labels include external labels, and `instance` also where there is none, so that the
//! scraper adds none of its own. Series that ended are left out.
//!
//! Source: Prometheus `web/federate.go`.

mod families;
mod format;
mod protobuf;
mod protobuf_text;
mod text;

use std::collections::HashSet;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::{HeaderValue, StatusCode, header};
use model::{IntervalAggregate, Matcher, SampleValue, Samples, TimeRange};
use response_body::{PartSender, ResponseBody, compress_parts, stream_parts};
use route_table::{Handlers, get};
use storage::{
    MemoryReservation, Queryable, ResolutionRange, SelectRequest, SeriesSet, WantedSamples, WorkPool,
};

use crate::ApiError;
use crate::query_api::QueryApi;
use crate::reads::query::read_scope;
use crate::request::endpoint::{compress, takes_gzip};
use crate::request::params::Params;
use families::Newest;
use format::{FederateFormat, Wire};
use protobuf_text::Layout;

/// Serves the handler.
pub(crate) fn route(api: &Arc<QueryApi>) -> Handlers {
    let api = Arc::clone(api);
    get(async move |request: Request| {
        let takes_gzip = takes_gzip(request.headers());
        let format = FederateFormat::negotiate(request.headers());
        match respond(&api, request, format, takes_gzip).await {
            Ok(body) => {
                let content_type = [(header::CONTENT_TYPE, format.content_type())];
                let mut response = (content_type, body).into_response();
                if takes_gzip {
                    let headers = response.headers_mut();
                    headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
                }
                response
            }
            Err(error) => refuse(&error),
        }
    })
}

/// Errors are plain text, as scrapers show them.
fn refuse(error: &ApiError) -> Response {
    let status = StatusCode::from_u16(error.status().0).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    (status, format!("{error}\n")).into_response()
}

async fn respond(
    api: &Arc<QueryApi>,
    request: Request,
    format: FederateFormat,
    takes_gzip: bool,
) -> Result<Body, ApiError> {
    let params = Params::read(request).await?;
    let selectors = api.series_selectors(&params, ApiError::BadData).await?;
    api.queries.note_usage(&params.caller, "federation", &selectors);
    let engine = api.queries.engine();
    let now_ms = api.queries.now_ms();
    let range = TimeRange::new(now_ms - engine.config().lookback_ms, now_ms);
    let memory = api.queries.memory_of(&params.caller);
    let requests = &selectors;
    let held = &memory;
    let run = |data: Arc<dyn Queryable>| async move {
        let mut sets = Vec::new();
        for matchers in requests {
            sets.push(data.select(&select_request(matchers, range), held).await?);
        }
        // Within the attempt, so that it waits for the memory of its answer too.
        begin_body(sets, range, format, takes_gzip, held.empty()).await
    };
    // The response has no place for a warning, so `--query.partial-response` does not apply: only the caller may ask for that.
    let mut scope = read_scope(&params);
    if scope.completeness != crate::Completeness::Partial {
        scope.completeness = crate::Completeness::Exact;
    }
    api.queries.read(scope, run).await
}

async fn begin_body(
    sets: Vec<SeriesSet>,
    range: TimeRange,
    format: FederateFormat,
    takes_gzip: bool,
    mut reserved: MemoryReservation,
) -> Result<Body, ApiError> {
    let written = WorkPool::People.run(move || {
        let newest = newest(&sets, range)?;
        reserved.grow(estimate_bytes(&newest, format.wire) as u64).map_err(storage::StorageError::from)?;
        let body = ResponseBody::begin(|sender| async move {
            let _held = reserved;
            write(newest, format, sender).await
        });
        Ok::<_, ApiError>(match body {
            ResponseBody::Whole(body) if takes_gzip => Body::from(compress(&body)),
            ResponseBody::Whole(body) => Body::from(body),
            ResponseBody::Parts(parts) if takes_gzip => stream_parts(compress_parts(parts)),
            ResponseBody::Parts(parts) => stream_parts(parts),
        })
    });
    written.await.map_err(|error| ApiError::Internal(format!("the answer could not be written: {error}")))?
}

pub(crate) fn select_request(matchers: &[Matcher], range: TimeRange) -> SelectRequest {
    SelectRequest {
        matchers: matchers.to_vec(),
        range,
        wanted: WantedSamples::Newest,
        steps: 1,
        aggregate: IntervalAggregate::Last,
        resolution: ResolutionRange::default(),
        series_limit: None,
        summaries: None,
    }
}

/// Returns the newest sample of each series, each series once.
fn newest(sets: &[SeriesSet], range: TimeRange) -> Result<Vec<Newest>, ApiError> {
    let mut newest = Vec::new();
    let mut seen = HashSet::new();
    let mut samples = Samples::default();
    for series in sets.iter().flat_map(|set| &set.series) {
        if !seen.insert(series.labels.clone()) {
            continue;
        }
        samples.clear();
        series.samples.read(range, &mut samples)?;
        let Some(last) = samples.len().checked_sub(1) else { continue };
        let value = samples.value(last);
        if !value.is_stale() {
            newest.push(Newest { labels: series.labels.clone(), time_ms: samples.timestamps[last], value });
        }
    }
    Ok(newest)
}

/// Returns the memory that a response holds until it is read: all samples, and the text of the largest.
fn estimate_bytes(newest: &[Newest], wire: Wire) -> usize {
    let mut bytes = size_of_val(newest);
    for series in newest {
        bytes += series.labels.as_bytes().len();
        if let SampleValue::Histogram(histogram) = &series.value {
            bytes += histogram.size_bytes();
        }
    }
    bytes + newest.iter().map(|series| label_bytes(series, wire)).max().unwrap_or(0)
}

/// Returns the memory that the labels of a series take while it is written: two working copies, and one for each line.
fn label_bytes(series: &Newest, wire: Wire) -> usize {
    let lines = match &series.value {
        SampleValue::Histogram(histogram) if wire == Wire::Text && histogram.uses_custom_buckets() => {
            // The bucket `+Inf`, the sum and the count follow those with a bound.
            histogram.custom_bounds.len() + 3
        }
        _ => 1,
    };
    (2 + lines) * series.labels.as_bytes().len()
}

/// Writes samples in the order of their names, and returns the last part.
async fn write(newest: Vec<Newest>, format: FederateFormat, sender: PartSender) -> Vec<u8> {
    let newest = families::in_order(newest);
    let families = families::group(&newest);
    let pieces = match format.wire {
        Wire::Text => text::write(&families, format.escaping),
        Wire::Protobuf => protobuf::write(&families, format.escaping),
        Wire::ProtobufText => protobuf_text::write(&families, format.escaping, Layout::Lines),
        Wire::ProtobufCompactText => protobuf_text::write(&families, format.escaping, Layout::Compact),
    };
    let mut bytes = Vec::new();
    for piece in pieces {
        bytes.extend(piece);
        sender.send_if_full(&mut bytes).await;
    }
    bytes
}

#[cfg(test)]
mod tests {
    use model::histogram::CUSTOM_BUCKETS_SCHEMA;
    use model::{FloatHistogram, LabelSet, TimestampMs};
    use prost::Message as _;

    use super::*;

    #[test]
    fn one_large_family_is_written_in_parts_as_one_message() {
        let long = "x".repeat(4000);
        let newest = (0..100).map(|number| Newest {
            labels: LabelSet::from_pairs([("__name__", "a"), ("long", &format!("{long}{number}"))]),
            time_ms: TimestampMs(7),
            value: SampleValue::Float(1.0),
        });
        let format = FederateFormat { wire: Wire::Protobuf, escaping: config::EscapingScheme::AllowUtf8 };
        let body = ResponseBody::begin(|sender| write(newest.collect(), format, sender));
        let ResponseBody::Parts(parts) = body else { panic!("it is whole") };
        let bytes: Vec<u8> = parts.flat_map(|part| part.expect("a part")).collect();
        let family = protobuf::MetricFamily::decode_length_delimited(bytes.as_slice()).expect("a message");
        assert_eq!(family.metric.len(), 100);
        assert!(family.encode_length_delimited_to_vec() == bytes, "it has other bytes than a whole message");
    }

    #[test]
    fn labels_are_charged_for_each_line_of_a_classic_histogram() {
        let histogram = FloatHistogram {
            schema: CUSTOM_BUCKETS_SCHEMA,
            custom_bounds: (0..20_u32).map(f64::from).collect(),
            ..FloatHistogram::default()
        };
        let long = "x".repeat(4000);
        let series = Newest {
            labels: LabelSet::from_pairs([("__name__", "h"), ("long", long.as_str())]),
            time_ms: TimestampMs(7),
            value: SampleValue::Histogram(Arc::new(histogram)),
        };
        assert_eq!(label_bytes(&series, Wire::Protobuf), 3 * series.labels.as_bytes().len());
        let charged = label_bytes(&series, Wire::Text);
        let written =
            text::write(&families::group(&[series]), config::EscapingScheme::AllowUtf8).flatten().count();
        assert!((23 * long.len()..=charged).contains(&written), "{written} written, {charged} charged");
    }
}
