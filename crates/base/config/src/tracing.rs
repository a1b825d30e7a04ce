//! `tracing`: where spans of queries and scrapes are sent.

use std::collections::BTreeMap;

use crate::ValueSources;
use crate::check::{ConfigErrors, KeyPath};
use crate::http_client::{self, HttpClient};
use crate::http_url::HttpUrl;
use crate::schema::Section;
use crate::{headers, raw};

/// How long one request may take by default.
const TIMEOUT_MS: u64 = 10_000;
/// The path at which collectors accept spans over HTTP.
const HTTP_PATH: &str = "/v1/traces";

/// Protocol of the collector.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TracingProtocol {
    /// OTLP over gRPC.
    #[default]
    Grpc,
    /// OTLP over HTTP, as protobuf.
    Http,
}

/// The validated section `tracing`.
#[derive(Clone, Debug, PartialEq)]
pub struct TracingConfig {
    /// Protocol of the collector.
    pub protocol: TracingProtocol,
    /// URL of the collector; over HTTP it includes the path.
    pub collector: HttpUrl,
    /// The fraction of the traces that begin here that is sent, 0 to 1.
    pub sampling_fraction: f64,
    /// Sent with each request.
    pub span_headers: BTreeMap<String, String>,
    /// Whether requests are compressed by gzip.
    pub is_compressed: bool,
    /// How long one request may take.
    pub timeout_ms: u64,
    /// TLS settings, with certificates.
    pub http: HttpClient,
}

impl raw::Tracing {
    /// Returns the section; `None` if an error leaves it without a collector.
    pub(crate) fn build(
        self,
        path: &KeyPath,
        sources: ValueSources<'_>,
        errors: &mut ConfigErrors,
    ) -> Option<TracingConfig> {
        self.report(path, errors);
        let client_type = self.client_type.as_ref();
        let protocol = errors.convert(&path.key("client_type"), client_type, |text| match text {
            "grpc" => Ok(TracingProtocol::Grpc),
            "http" => Ok(TracingProtocol::Http),
            "" => Err("expected tracing client type to be http or grpc, but got nothing".to_owned()),
            other => Err(format!("expected tracing client type to be http or grpc, but got {other}")),
        });
        let protocol = protocol.unwrap_or_default();
        let compression = self.compression.as_ref();
        let is_compressed = errors.convert(&path.key("compression"), compression, |text| match text {
            "" => Ok(false),
            "gzip" => Ok(true),
            other => Err(format!("invalid compression type {other} provided, valid options: gzip")),
        });
        let sampling_fraction = self.sampling_fraction.unwrap_or(0.0);
        let authorization = "custom authorization header configuration is not yet supported";
        let span_headers = headers::build(self.headers, authorization, path, errors);
        let mut tls = raw::HttpKeys::default();
        tls.tls_config = self.tls_config;
        let http = http_client::build(tls, path, sources, errors);
        let timeout_ms = errors.duration(&path.key("timeout"), self.timeout.as_ref());
        let endpoint = self.endpoint.filter(|endpoint| !endpoint.value.is_empty());
        if endpoint.is_none() {
            errors.add(&path.key("endpoint"), "tracing endpoint must be set");
        }
        let scheme = if self.insecure.unwrap_or(false) { "http" } else { "https" };
        let collector = errors.convert(&path.key("endpoint"), endpoint.as_ref(), |text| {
            // Prometheus accepts only an address, but many users write the URL that other programs expect.
            let is_url = text.contains("://");
            let mut url =
                if is_url { HttpUrl::parse(text)? } else { HttpUrl::parse(&format!("{scheme}://{text}"))? };
            if url.path_and_query == "/" && protocol == TracingProtocol::Http {
                url.path_and_query = HTTP_PATH.to_owned();
            }
            Ok::<_, crate::UrlError>(url)
        });
        Some(TracingConfig {
            protocol,
            collector: collector?,
            sampling_fraction,
            span_headers,
            is_compressed: is_compressed.unwrap_or_default(),
            timeout_ms: timeout_ms.filter(|ms| *ms > 0).unwrap_or(TIMEOUT_MS),
            http,
        })
    }
}
