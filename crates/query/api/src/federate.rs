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

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::{HeaderValue, StatusCode, header};
use model::{IntervalAggregate, Matcher, SampleValue, Samples, TimeRange};
use route_table::{Handlers, get};
use storage::{Queryable, ResolutionRange, SelectRequest, SeriesSet, WantedSamples};

use crate::ApiError;
use crate::endpoint::{compress, takes_gzip};
use crate::params::Params;
use crate::query_api::QueryApi;
use crate::sources::{Completeness, ReadScope};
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
) -> Result<Vec<u8>, ApiError> {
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
        Ok::<_, ApiError>(sets)
    };
    let sets = api.queries.read(ReadScope::new(&params.caller, Completeness::Strict), run).await?;
    let mut reserved = memory.empty();
    let written = tokio::task::spawn_blocking(move || {
        let newest = newest(&sets, range)?;
        let bytes = newest.iter().map(|series| label_bytes(series, format.wire)).sum::<usize>();
        reserved.grow(bytes as u64).map_err(storage::StorageError::from)?;
        let body = write(newest, format);
        Ok::<_, ApiError>(if takes_gzip { compress(&body) } else { body })
    });
    written.await.map_err(|error| ApiError::Internal(format!("the answer could not be written: {error}")))?
}

fn select_request(matchers: &[Matcher], range: TimeRange) -> SelectRequest {
    SelectRequest {
        matchers: matchers.to_vec(),
        range,
        wanted: WantedSamples::Newest,
        aggregate: IntervalAggregate::Last,
        resolution: ResolutionRange::default(),
        series_limit: None,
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

/// Returns the memory that the labels of a series take while the response is written: two working copies, and one for each
/// line.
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

/// Writes samples in the order of their names.
fn write(newest: Vec<Newest>, format: FederateFormat) -> Vec<u8> {
    let newest = families::in_order(newest);
    let families = families::group(&newest);
    match format.wire {
        Wire::Text => text::write(&families, format.escaping).into_bytes(),
        Wire::Protobuf => protobuf::write(&families, format.escaping),
        Wire::ProtobufText => protobuf_text::write(&families, format.escaping, Layout::Lines),
        Wire::ProtobufCompactText => protobuf_text::write(&families, format.escaping, Layout::Compact),
    }
}

#[cfg(test)]
mod tests {
    use model::histogram::CUSTOM_BUCKETS_SCHEMA;
    use model::{FloatHistogram, LabelSet, TimestampMs};

    use super::*;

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
        let format = FederateFormat { wire: Wire::Text, escaping: config::EscapingScheme::AllowUtf8 };
        let written = write(vec![series], format).len();
        assert!((23 * long.len()..=charged).contains(&written), "{written} written, {charged} charged");
    }
}
