//! Remote read: `POST /api/v1/read`, snappy-compressed `prometheus.ReadRequest`, answered with samples or with
//! chunks one after the other (`chunked`), whichever the caller prefers.
//!
//! Every sample of the range comes as it is stored, staleness markers and native histograms among them; labels include
//! external labels. Not here: hints, which may be ignored.
//!
//! Source: Prometheus `storage/remote/read_handler.go` and its limit of samples, `--storage.remote.read-sample-limit`.

mod chunked;

use std::sync::Arc;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};
use model::{IntervalAggregate, LabelSet, MatchOp, Matcher, Samples, TimeRange};
use promql::PATTERN_BYTES_MAX;
use prost::Message as _;
use proto::convert::histogram_to_prometheus;
use proto::prometheus::read_request::ResponseType;
use proto::prometheus::{
    Label, QueryResult, ReadQuery, ReadRequest, ReadResponse, Sample, TimeSeries, label_matcher,
};
use request_body::{read_body, request_memory};
use route_table::{Handlers, post};
use storage::{
    MemoryReservation, QuerySeries, Queryable, ResolutionRange, SelectRequest, SeriesSet, WantedSamples,
    WorkPool,
};

use crate::ApiError;
use crate::query_api::QueryApi;
use crate::request::params::parsing::{off_thread, reserve_matchers};
use crate::sources::Completeness;

/// The largest request, compressed and decompressed alike.
const BODY_BYTES_MAX: usize = 1 << 20;
/// How many queries one request has at most.
const QUERIES_MAX: usize = 100;
/// How many samples a response has at most; Prometheus's default.
const SAMPLES_MAX: usize = 50_000_000;

const MEDIA_TYPE: &str = "application/x-protobuf";

/// Why the body of a request is refused.
#[derive(Debug, thiserror::Error)]
enum ReadRequestError {
    #[error("snappy: {0}")]
    Snappy(snap::Error),
    #[error("a request of {length} bytes, at most {BODY_BYTES_MAX} are read")]
    TooLong { length: usize },
    #[error(transparent)]
    Protobuf(#[from] prost::DecodeError),
    #[error(
        "server does not support any of the requested response types: {0:?}; supported: [SAMPLES, STREAMED_XOR_CHUNKS]"
    )]
    ResponseTypes(Vec<i32>),
    #[error("{0} queries, at most {QUERIES_MAX} are answered")]
    TooManyQueries(usize),
    #[error(transparent)]
    Pattern(#[from] model::RegexpError),
    #[error("the patterns take more than the {PATTERN_BYTES_MAX} bytes allowed")]
    PatternsTooLarge,
}

/// Serves the handler.
pub(crate) fn route(api: &Arc<QueryApi>) -> Handlers {
    let api = Arc::clone(api);
    post(async move |request: Request| respond(&api, request).await.unwrap_or_else(|error| refuse(&error)))
}

/// Errors are plain text, as senders of this protocol expect.
fn refuse(error: &ApiError) -> Response {
    let status = match error.status().0 {
        // Prometheus returns this status when a request exceeds a limit.
        422 => StatusCode::BAD_REQUEST,
        status => StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
    };
    (status, format!("{error}\n")).into_response()
}

async fn respond(api: &Arc<QueryApi>, request: Request) -> Result<Response, ApiError> {
    let request_memory = request_memory(request.extensions());
    let caller = access::Caller::from_request(request.extensions());
    let body = read_body(request.into_body(), BODY_BYTES_MAX, &request_memory).await?;
    let decoded = off_thread(move || decode(&body)).await?;
    let (queries, form) = decoded.map_err(|error| ApiError::BadData(error.to_string()))?;
    reserve_matchers(queries.iter().flat_map(|query| &query.matchers), &request_memory)?;
    queries.iter().try_for_each(|query| api.queries.check_matchers_not_blocked(&query.matchers, &caller))?;
    api.queries.note_usage(&caller, "remote read", queries.iter().map(|query| &query.matchers));
    let memory = api.queries.memory_of(&caller);
    let requests = &queries;
    let held = &memory;
    let run = |data: Arc<dyn Queryable>| async move {
        let mut responses = Vec::new();
        let mut samples = 0usize;
        for request in requests {
            let selected = data.select(request, held).await?;
            samples += selected.series.iter().map(|series| series.samples.sample_count_max()).sum::<usize>();
            if samples > SAMPLES_MAX {
                return Err(too_many());
            }
            responses.push((request.range, selected));
        }
        if form == ResponseType::StreamedXorChunks {
            return Ok(chunked::respond(responses));
        }
        // Within the attempt, so that it waits for the memory of its answer too.
        respond_with_samples(responses, held.empty()).await
    };
    api.queries.read_own(&caller, Completeness::Exact, run).await
}

async fn respond_with_samples(
    selected: Vec<(TimeRange, SeriesSet)>,
    mut reserved: MemoryReservation,
) -> Result<Response, ApiError> {
    let encoded = WorkPool::People.run(move || {
        let mut results = Vec::with_capacity(selected.len());
        for (range, set) in &selected {
            let timeseries: Result<Vec<TimeSeries>, ApiError> = set
                .series
                .iter()
                .filter_map(|series| encode_series(series, *range, &mut reserved).transpose())
                .collect();
            results.push(QueryResult { timeseries: timeseries? });
        }
        compress(&ReadResponse { results })
    });
    let to_error = |error| ApiError::Internal(format!("the answer could not be written: {error}"));
    let body = encoded.await.map_err(to_error)??;
    Ok(([(header::CONTENT_TYPE, MEDIA_TYPE), (header::CONTENT_ENCODING, "snappy")], body).into_response())
}

fn too_many() -> ApiError {
    ApiError::BadData(format!("exceeded sample limit ({SAMPLES_MAX})"))
}

/// Decodes the queries, and the response type: the first supported one that the caller lists.
fn decode(body: &[u8]) -> Result<(Vec<SelectRequest>, ResponseType), ReadRequestError> {
    let length = snap::raw::decompress_len(body).map_err(ReadRequestError::Snappy)?;
    if length > BODY_BYTES_MAX {
        return Err(ReadRequestError::TooLong { length });
    }
    let bytes = snap::raw::Decoder::new().decompress_vec(body).map_err(ReadRequestError::Snappy)?;
    let request = ReadRequest::decode(bytes.as_slice())?;
    let accepted = &request.accepted_response_types;
    let known = accepted.iter().find_map(|form| ResponseType::try_from(*form).ok());
    let form = known.or_else(|| accepted.is_empty().then_some(ResponseType::Samples));
    let form = form.ok_or_else(|| ReadRequestError::ResponseTypes(accepted.clone()))?;
    if request.queries.len() > QUERIES_MAX {
        return Err(ReadRequestError::TooManyQueries(request.queries.len()));
    }
    let mut selects = Vec::new();
    let mut patterns_bytes = 0;
    for query in &request.queries {
        let select = select_request(query)?;
        patterns_bytes += select.matchers.iter().map(Matcher::pattern_size_bytes).sum::<usize>();
        if patterns_bytes > PATTERN_BYTES_MAX {
            return Err(ReadRequestError::PatternsTooLarge);
        }
        selects.push(select);
    }
    Ok((selects, form))
}

fn select_request(query: &ReadQuery) -> Result<SelectRequest, ReadRequestError> {
    let op = |wire: &proto::prometheus::LabelMatcher| match wire.r#type() {
        label_matcher::Type::Eq => MatchOp::Equal,
        label_matcher::Type::Neq => MatchOp::NotEqual,
        label_matcher::Type::Re => MatchOp::Regex,
        label_matcher::Type::Nre => MatchOp::NotRegex,
    };
    let parts = query.matchers.iter().map(|wire| (op(wire), wire.name.as_str(), wire.value.as_str()));
    Ok(SelectRequest {
        matchers: Matcher::selector(parts)?,
        range: TimeRange::from_ms(query.start_timestamp_ms, query.end_timestamp_ms),
        wanted: WantedSamples::All,
        steps: 1,
        // Samples as they are; where only intervals are left, the last one of each.
        aggregate: IntervalAggregate::Last,
        resolution: ResolutionRange::default(),
        series_limit: None,
        summaries: None,
    })
}

/// Decodes a series' samples and puts them into the form of the wire; `None` when it has none in the range.
fn encode_series(
    series: &QuerySeries,
    range: TimeRange,
    reserved: &mut MemoryReservation,
) -> Result<Option<TimeSeries>, ApiError> {
    let mut samples = Samples::default();
    series.samples.read(range, &mut samples)?;
    samples.remove_previous_totals();
    if samples.is_empty() {
        return Ok(None);
    }
    // Count the series twice: decoded, and encoded.
    let bytes = 2 * (samples.size_bytes() + series.labels.as_bytes().len());
    reserved.grow(bytes as u64).map_err(storage::StorageError::from)?;
    let mut wire = TimeSeries { labels: encode_labels(&series.labels), ..TimeSeries::default() };
    for (at, timestamp) in samples.timestamps.iter().enumerate() {
        match samples.histogram(at) {
            None => wire.samples.push(Sample { value: samples.floats[at], timestamp: timestamp.0 }),
            Some(histogram) => wire.histograms.push(histogram_to_prometheus(timestamp.0, histogram)),
        }
    }
    Ok(Some(wire))
}

fn encode_labels(labels: &LabelSet) -> Vec<Label> {
    labels.iter().map(|(name, value)| Label { name: name.to_owned(), value: value.to_owned() }).collect()
}

fn compress(response: &ReadResponse) -> Result<Vec<u8>, ApiError> {
    let bytes = response.encode_to_vec();
    let compressed = snap::raw::Encoder::new().compress_vec(&bytes);
    compressed.map_err(|error| ApiError::BadData(format!("the answer is too large: {error}")))
}
