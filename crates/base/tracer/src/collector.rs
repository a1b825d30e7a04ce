//! OpenTelemetry's exporter over Norn's own connections, which know `tls_config` and read renewed certificates.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use config::secrets::SecretTexts;
use config::{HttpUrl, TracingConfig, TracingProtocol};
use http::header::{HeaderMap, HeaderName, HeaderValue, USER_AGENT};
use http::{Request, Response, Uri};
use http_client::{HttpClientError, HttpClientSettings, HttpRequestHead, HttpSession, open_stream};
use opentelemetry_http::{HttpClient, HttpError};
use opentelemetry_otlp::{
    Compression, ExporterBuildError, Protocol, SpanExporter, WithExportConfig as _, WithHttpConfig as _,
    WithTonicConfig as _,
};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkError;
use opentelemetry_sdk::trace::{SpanData, SpanExporter as _};
use parking_lot::Mutex;
use service::tcp::CONNECTION_AGE_MAX;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};

const AGENT: HeaderValue = HeaderValue::from_static(concat!("Norn/", env!("CARGO_PKG_VERSION")));
/// The longest response that is read.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Why the last HTTP request got no response. The exporter says only "network error".
type ConnectionError = Arc<Mutex<Option<Arc<HttpClientError>>>>;

/// Why spans did not reach the collector.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SpanExportError {
    #[error("no answer in time")]
    Timeout,
    #[error(transparent)]
    Connection(Arc<HttpClientError>),
    /// The exporter's text without secrets, since it quotes the collector's answer and the URL.
    #[error("{0}")]
    Exporter(String),
    #[error(transparent)]
    Renewal(ExporterBuildError),
}

/// The collector from the configuration.
pub(crate) struct SpanCollector {
    exporter: SpanExporter,
    tracing: TracingConfig,
    process: Resource,
    /// When the exporter is replaced, which is the only way to end its gRPC connection.
    renew_at: Instant,
    timeout: Duration,
    error: ConnectionError,
}

#[derive(Debug)]
struct HttpCollector {
    session: tokio::sync::Mutex<HttpSession>,
    url: HttpUrl,
    /// Not given to the exporter, which would percent-decode them.
    headers: HeaderMap,
    error: ConnectionError,
}

impl SpanCollector {
    pub(crate) fn new(tracing: &TracingConfig, process: &Resource) -> Result<Self, ExporterBuildError> {
        let client = HttpClientSettings::new(&tracing.http);
        let url = tracing.collector.clone();
        let timeout = Duration::from_millis(tracing.timeout_ms);
        let header = |(name, value): (&String, &String)| {
            Some((
                HeaderName::from_bytes(name.as_bytes()).ok()?,
                HeaderValue::from_bytes(value.as_bytes()).ok()?,
            ))
        };
        let mut headers: HeaderMap = tracing.span_headers.iter().filter_map(header).collect();
        headers.insert(USER_AGENT, AGENT);
        let error = ConnectionError::default();
        let mut exporter = match tracing.protocol {
            TracingProtocol::Http => {
                let mut builder = SpanExporter::builder()
                    .with_http()
                    .with_protocol(Protocol::HttpBinary)
                    .with_endpoint(url.expose());
                if tracing.is_compressed {
                    builder = builder.with_compression(Compression::Gzip);
                }
                let session = HttpSession::new(client).into();
                let client = HttpCollector { session, url, headers, error: Arc::clone(&error) };
                builder.with_http_client(client).with_timeout(timeout).build()?
            }
            TracingProtocol::Grpc => {
                let mut builder = SpanExporter::builder().with_tonic().with_channel(channel(client, url));
                if tracing.is_compressed {
                    builder = builder.with_compression(Compression::Gzip);
                }
                builder.with_metadata(MetadataMap::from_headers(headers)).with_timeout(timeout).build()?
            }
        };
        exporter.set_resource(process);
        let renew_at = Instant::now() + CONNECTION_AGE_MAX;
        Ok(Self { exporter, tracing: tracing.clone(), process: process.clone(), renew_at, timeout, error })
    }

    /// Sends spans; the exporter retries within the timeout.
    pub(crate) async fn send(&mut self, spans: Vec<SpanData>) -> Result<(), SpanExportError> {
        if self.tracing.protocol == TracingProtocol::Grpc && Instant::now() >= self.renew_at {
            *self = Self::new(&self.tracing, &self.process).map_err(SpanExportError::Renewal)?;
        }
        let sent = tokio::time::timeout(self.timeout, self.exporter.export(spans)).await;
        if !matches!(sent, Ok(Ok(()))) {
            self.renew_at = Instant::now();
        }
        let failure = self.error.lock().take();
        let sent = sent.map_err(|_| SpanExportError::Timeout)?;
        sent.map_err(|error| match failure {
            Some(failure) => SpanExportError::Connection(failure),
            None => SpanExportError::Exporter(self.hide_secrets(&error)),
        })
    }

    fn hide_secrets(&self, error: &OTelSdkError) -> String {
        let mut secrets = SecretTexts::default();
        secrets.add_url(&self.tracing.collector);
        self.tracing.span_headers.iter().for_each(|(name, value)| secrets.add_header(name, value.as_bytes()));
        secrets.hide(&error.to_string())
    }
}

#[tonic::async_trait]
impl HttpClient for HttpCollector {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let (mut head, body) = request.into_parts();
        head.headers.extend(self.headers.clone());
        let request = HttpRequestHead { method: head.method, url: &self.url, headers: &head.headers, body };
        let mut session = self.session.lock().await;
        let reply = session.send(request).await.map_err(Arc::new);
        *self.error.lock() = reply.as_ref().err().cloned();
        let reply = reply?;
        let mut response = Response::new(Bytes::new());
        *response.status_mut() = reply.status();
        *response.headers_mut() = reply.headers().clone();
        // A response that breaks off after its status says enough.
        *response.body_mut() = session.read(reply, RESPONSE_BYTES_MAX).await.unwrap_or_default().into();
        Ok(response)
    }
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
