//! Client of a span collector, over gRPC or HTTP.

use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use config::{HttpUrl, TracingConfig, TracingProtocol};
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, USER_AGENT};
use http::{Method, Uri};
use http_client::{HttpClientSettings, HttpRequestHead, HttpSession, open_stream};
use otlp::TraceRequest;
use service::spans::EndedSpan;
use tonic::Code;
use tonic::codec::CompressionEncoding;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};

/// The resource attributes that identify this process to the collector.
const PROCESS: [(&str, &str); 2] = [("service.name", "norn"), ("service.version", env!("CARGO_PKG_VERSION"))];
const AGENT: HeaderValue = HeaderValue::from_static(concat!("Norn/", env!("CARGO_PKG_VERSION")));
/// The longest answer that is read.
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// Why a collector did not accept spans.
pub(crate) struct CollectorFault {
    pub(crate) reason: String,
    /// Whether the same request may succeed later.
    pub(crate) may_pass: bool,
}

/// The collector from the configuration.
pub(crate) struct SpanCollector {
    url: HttpUrl,
    way: CollectorConnection,
    headers: HeaderMap,
    is_compressed: bool,
    timeout: Duration,
}

enum CollectorConnection {
    Http(HttpSession),
    Grpc(Channel),
}

impl SpanCollector {
    pub(crate) fn new(tracing: &TracingConfig) -> Self {
        let client = HttpClientSettings::new(&tracing.http);
        let way = match tracing.protocol {
            TracingProtocol::Http => CollectorConnection::Http(HttpSession::new(client)),
            TracingProtocol::Grpc => CollectorConnection::Grpc(channel(client, tracing.collector.clone())),
        };
        let header = |(name, value): (&String, &String)| {
            Some((HeaderName::from_bytes(name.as_bytes()).ok()?, HeaderValue::from_str(value).ok()?))
        };
        let mut headers: HeaderMap = tracing.span_headers.iter().filter_map(header).collect();
        headers.insert(USER_AGENT, AGENT);
        Self {
            url: tracing.collector.clone(),
            way,
            headers,
            is_compressed: tracing.is_compressed,
            timeout: Duration::from_millis(tracing.timeout_ms),
        }
    }

    pub(crate) fn request(&self, spans: Vec<EndedSpan>) -> TraceRequest {
        TraceRequest::new(spans, &PROCESS)
    }

    /// Sends spans once.
    pub(crate) async fn send(&mut self, request: &TraceRequest) -> Result<(), CollectorFault> {
        let url = &self.url;
        let is_compressed = self.is_compressed;
        let sent = async {
            match &mut self.way {
                CollectorConnection::Http(session) => {
                    send_by_http(session, url, self.headers.clone(), request, is_compressed).await
                }
                CollectorConnection::Grpc(channel) => {
                    let headers = MetadataMap::from_headers(self.headers.clone());
                    let compression = is_compressed.then_some(CompressionEncoding::Gzip);
                    let sent = request.clone().export(channel.clone(), &headers, compression).await;
                    sent.map_err(|status| CollectorFault {
                        reason: format!("{url}: {:?}: {}", status.code(), status.message()),
                        may_pass: is_passing(status.code()),
                    })
                }
            }
        };
        let late = |_| CollectorFault { reason: format!("{url}: no answer in time"), may_pass: true };
        tokio::time::timeout(self.timeout, sent).await.map_err(late)?
    }
}

async fn send_by_http(
    session: &mut HttpSession,
    url: &HttpUrl,
    mut headers: HeaderMap,
    request: &TraceRequest,
    is_compressed: bool,
) -> Result<(), CollectorFault> {
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
    let mut body = request.to_bytes();
    if is_compressed {
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&body).expect("writing to memory cannot fail");
        body = encoder.finish().expect("writing to memory cannot fail");
    }
    let request = HttpRequestHead { method: Method::POST, url, headers: &headers, body: Bytes::from(body) };
    let failed =
        |error: http_client::HttpClientError| CollectorFault { reason: error.to_string(), may_pass: true };
    let answer = session.send(request).await.map_err(failed)?;
    let status = answer.status();
    // An answer that breaks off after its status says enough.
    let said = session.read(answer, ANSWER_BYTES_MAX).await.unwrap_or_default();
    if status.is_success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&said);
    let reason = format!("{url}: {status} {}", said.lines().next().unwrap_or_default());
    // The specification lists the statuses that may be retried.
    Err(CollectorFault { reason, may_pass: matches!(status.as_u16(), 429 | 502 | 503 | 504) })
}

/// Returns whether a later request may succeed (OTLP specification, "Failures").
fn is_passing(code: Code) -> bool {
    matches!(
        code,
        Code::Cancelled
            | Code::DeadlineExceeded
            | Code::Aborted
            | Code::OutOfRange
            | Code::Unavailable
            | Code::DataLoss
            | Code::ResourceExhausted
    )
}

/// Returns a channel that connects when it is needed, and again after a failure.
fn channel(client: Arc<HttpClientSettings>, url: HttpUrl) -> Channel {
    let origin: Uri = format!("{}://{}", url.scheme.as_str(), url.address).parse().expect("a URL is one");
    let connect = tower::service_fn(move |_: Uri| {
        let client = Arc::clone(&client);
        let url = url.clone();
        async move { open_stream(&client, &url, "h2").await.map_err(std::io::Error::other) }
    });
    Endpoint::from(origin).connect_with_connector_lazy(connect)
}
