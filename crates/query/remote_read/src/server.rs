//! A remote read server: when to query it, and the request.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use config::RemoteRead;
use http::Method;
use http::header::{
    ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, USER_AGENT,
};
use http_client::{HttpClientSettings, HttpPool, HttpRequestHead};
use model::{LabelSet, MatchOp, Matcher, TimeRange, TimestampMs};
use prost::Message as _;
use proto::prometheus::read_request::ResponseType;
use proto::prometheus::{LabelMatcher, ReadQuery, ReadRequest, label_matcher};
use selection::{ExternalLabels, seamed};
use storage::{MemoryError, QueryMemory, QuerySeries, SelectRequest, SeriesSamples, StorageError};
use tracing::{Instrument as _, info_span};

use crate::response::{self, RemoteSeries};
use crate::samples::OtherSamples;

/// Maximum bytes read of an error response.
const REASON_BYTES_MAX: usize = 64 << 10;

/// Why a request failed.
#[derive(Debug)]
pub(crate) enum ReadFailure {
    /// The query exceeded a limit, which ends it.
    Limit(StorageError),
    /// The server did not answer, or not as it should.
    Response(String),
}

impl From<MemoryError> for ReadFailure {
    fn from(error: MemoryError) -> Self {
        Self::Limit(error.into())
    }
}

impl From<String> for ReadFailure {
    fn from(reason: String) -> Self {
        Self::Response(reason)
    }
}

/// A server from the configuration.
#[derive(Debug)]
pub(crate) struct ReadServer {
    pub(crate) config: RemoteRead,
    pool: HttpPool,
    headers: HeaderMap,
}

impl ReadServer {
    pub(crate) fn new(config: RemoteRead) -> Self {
        let header = |(name, value): (&String, &String)| {
            Some((
                HeaderName::from_bytes(name.as_bytes()).ok()?,
                HeaderValue::from_bytes(value.as_bytes()).ok()?,
            ))
        };
        let mut headers: HeaderMap = config.request_headers.iter().filter_map(header).collect();
        for (name, value) in [
            (CONTENT_ENCODING, "snappy"),
            (ACCEPT_ENCODING, "snappy"),
            (CONTENT_TYPE, "application/x-protobuf"),
            (USER_AGENT, concat!("Norn/", env!("CARGO_PKG_VERSION"))),
            (HeaderName::from_static("x-prometheus-remote-read-version"), "0.1.0"),
        ] {
            headers.insert(name, HeaderValue::from_static(value));
        }
        Self { pool: HttpPool::new(HttpClientSettings::new(&config.http)), headers, config }
    }

    /// Returns the series that a selector finds there, sorted by labels, with external labels attached.
    pub(crate) async fn select(
        &self,
        request: &SelectRequest,
        external: &ExternalLabels,
        own_start_ms: Option<TimestampMs>,
        memory: &QueryMemory,
    ) -> Result<Vec<QuerySeries>, ReadFailure> {
        let Some(range) = self.range(request.range, own_start_ms) else { return Ok(Vec::new()) };
        if !self.is_meant(&request.matchers) {
            return Ok(Vec::new());
        }
        let matchers = self.matchers(&request.matchers, external);
        let timeout = Duration::from_millis(self.config.timeout_ms);
        let span = info_span!(target: "spans", "Remote Read", otel.kind = "client", url = %self.config.url);
        let read = tokio::time::timeout(timeout, self.read(&matchers, range, memory)).instrument(span).await;
        let late = |_| ReadFailure::Response(format!("{}: no answer in time", self.config.url));
        let RemoteSeries { series, memory } = read.map_err(late)??;
        let memory = Arc::new(memory);
        let with_labels = |(labels, samples)| {
            let labels: LabelSet = external.attach(&labels);
            let source = OtherSamples { labels: labels.clone(), samples, _memory: Arc::clone(&memory) };
            QuerySeries { labels, samples: SeriesSamples::new(source) }
        };
        let mut series: Vec<QuerySeries> = series.into_iter().map(with_labels).collect();
        series.retain(|series| ExternalLabels::accepts(&request.matchers, &series.labels));
        series.sort_by(|a, b| a.labels.cmp(&b.labels));
        Ok(unique(&series))
    }

    /// Returns the times that the server is asked for: without `read_recent` only those before the local data begins.
    pub(crate) fn range(&self, requested: TimeRange, own_start_ms: Option<TimestampMs>) -> Option<TimeRange> {
        match own_start_ms.filter(|_| !self.config.reads_recent) {
            Some(own_start) if requested.start > own_start => None,
            Some(own_start) => Some(TimeRange { end: requested.end.min(own_start), ..requested }),
            None => Some(requested),
        }
    }

    /// Returns whether a selector has all `required_matchers`.
    pub(crate) fn is_meant(&self, matchers: &[Matcher]) -> bool {
        self.config.required_labels.iter().all(|(name, value)| {
            let is_it = |m: &Matcher| m.op == MatchOp::Equal && *m.name == **name && *m.value == **value;
            matchers.iter().any(is_it)
        })
    }

    /// Returns the selector for the server, which may or may not have the cluster's external labels on its series.
    fn matchers(&self, requested: &[Matcher], external: &ExternalLabels) -> Vec<Matcher> {
        if !self.config.filters_external_labels {
            return external.localize(requested);
        }
        let unnamed =
            external.labels().iter().filter(|(name, _)| !requested.iter().any(|m| *m.name == ***name));
        let added = unnamed.map(|(name, value)| Matcher::equal(name.as_str(), value.as_str()));
        requested.iter().cloned().chain(added).collect()
    }

    async fn read(
        &self,
        matchers: &[Matcher],
        range: TimeRange,
        memory: &QueryMemory,
    ) -> Result<RemoteSeries, ReadFailure> {
        let url = &self.config.url;
        let mut session = self.pool.session(&url.address);
        // Chunks are preferred: they come one after the other, and stay encoded.
        let accepted = [ResponseType::StreamedXorChunks, ResponseType::Samples];
        let body = Bytes::from(request(&[matchers], range, &accepted));
        let outgoing = HttpRequestHead { method: Method::POST, url, headers: &self.headers, body };
        let mut response = session.send(outgoing).await.map_err(|error| error.to_string())?;
        let status = response.status();
        if !status.is_success() {
            let text = session.read(response, REASON_BYTES_MAX).await.unwrap_or_default();
            let text = String::from_utf8_lossy(&text).trim().to_owned();
            return Err(format!("remote server {url} returned http status {status}: {text}").into());
        }
        let found = response::read(&mut response, self.config.message_bytes_max, memory).await;
        let found = found.map_err(|failure| match failure {
            ReadFailure::Response(reason) => {
                ReadFailure::Response(format!("{url}: {}", session.secrets().hide(&reason)))
            }
            limit => limit,
        })?;
        session.keep(response);
        Ok(found)
    }
}

/// Merges sorted series with the same labels: with and without external labels a server may have two.
pub(crate) fn unique(series: &[QuerySeries]) -> Vec<QuerySeries> {
    let one =
        |same: &[QuerySeries]| QuerySeries { labels: same[0].labels.clone(), samples: joined_source(same) };
    series.chunk_by(|a, b| a.labels == b.labels).map(one).collect()
}

/// Joins the samples of one or more series; on equal timestamps the earlier series wins. The tree is balanced, since
/// reading and dropping it take stack for each level.
fn joined_source(series: &[QuerySeries]) -> SeriesSamples {
    if let [only] = series {
        return only.samples.clone();
    }
    let (earlier, later) = series.split_at(series.len() / 2);
    seamed([earlier, later].map(|half| (TimeRange::ALL, joined_source(half))).into())
}

/// Returns the body of a request whose response [`decode_samples`](crate::decode_samples) reads.
pub fn samples_request(selectors: &[Vec<Matcher>], range: TimeRange) -> Vec<u8> {
    request(selectors, range, &[ResponseType::Samples])
}

fn request(selectors: &[impl AsRef<[Matcher]>], range: TimeRange, accepted: &[ResponseType]) -> Vec<u8> {
    let matcher = |matcher: &Matcher| {
        let op = match matcher.op {
            MatchOp::Equal => label_matcher::Type::Eq,
            MatchOp::NotEqual => label_matcher::Type::Neq,
            MatchOp::Regex => label_matcher::Type::Re,
            MatchOp::NotRegex => label_matcher::Type::Nre,
        };
        LabelMatcher { r#type: op as i32, name: matcher.name.to_string(), value: matcher.value.to_string() }
    };
    let query = |matchers: &[Matcher]| ReadQuery {
        start_timestamp_ms: range.start.0,
        end_timestamp_ms: range.end.0,
        matchers: matchers.iter().map(matcher).collect(),
    };
    let request = ReadRequest {
        queries: selectors.iter().map(|selector| query(selector.as_ref())).collect(),
        accepted_response_types: accepted.iter().map(|form| *form as i32).collect(),
    };
    let compressed = snap::raw::Encoder::new().compress_vec(&request.encode_to_vec());
    compressed.expect("a selector is far below 4 GiB")
}
