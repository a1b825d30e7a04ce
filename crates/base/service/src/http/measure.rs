//! Metrics of requests by route.
//!
//! Source of the metrics' names and buckets: Prometheus `web/web.go`.

use std::panic::AssertUnwindSafe;
use std::time::Instant;

use axum::extract::{MatchedPath, Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures::FutureExt;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use tracing::{Instrument as _, field, info_span};

use crate::spans;

/// The buckets of Prometheus's own request histogram, in seconds.
const DURATION_BUCKETS: [f64; 10] = [0.1, 0.2, 0.4, 1.0, 3.0, 8.0, 20.0, 60.0, 120.0, 300.0];

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabels {
    handler: String,
    code: u16,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct HandlerLabels {
    handler: String,
}

crate::metrics! {
    pub(crate) struct HttpMetrics {
        /// Counter of HTTP requests
        requests: Family<RequestLabels, Counter> = "prometheus_http_requests",
        /// Histogram of latencies for HTTP requests
        durations: Family<HandlerLabels, Histogram> = "prometheus_http_request_duration_seconds"
            => Family::new_with_constructor(|| Histogram::new(DURATION_BUCKETS)),
        /// Open HTTP connections
        pub(super) connections: Gauge = "norn_http_connections",
        /// Maximum number of HTTP connections per listener
        pub(super) connections_max: Gauge = "norn_http_connections_max",
        /// Idle HTTP connections that were closed to make room for new ones
        pub(super) evictions: Counter = "norn_http_connections_evicted",
    }
}

pub(super) async fn measure(State(metrics): State<HttpMetrics>, request: Request, next: Next) -> Response {
    let started = Instant::now();
    let path = request.extensions().get::<MatchedPath>().map_or("unmatched", MatchedPath::as_str);
    // Prometheus writes path parameters as `:name`.
    let handler = if path.contains('{') { path.replace('{', ":").replace('}', "") } else { path.to_owned() };
    let span = info_span!(
        target: spans::TARGET,
        "request",
        otel.name = format!("{} {}", request.method(), request.uri().path()),
        otel.kind = "server",
        http.response.status_code = field::Empty,
    );
    spans::continue_trace(&span, &spans::HeaderExtractor(request.headers()));
    // A panic fails one request; the panic hook has logged it.
    let response = AssertUnwindSafe(next.run(request)).catch_unwind().instrument(span.clone()).await;
    let response = response.unwrap_or_else(|_| {
        (StatusCode::INTERNAL_SERVER_ERROR, "the request failed unexpectedly, see the log\n").into_response()
    });
    span.record("http.response.status_code", i64::from(response.status().as_u16()));
    let labels = HandlerLabels { handler };
    metrics.durations.get_or_create(&labels).observe(started.elapsed().as_secs_f64());
    let labels = RequestLabels { handler: labels.handler, code: response.status().as_u16() };
    metrics.requests.get_or_create(&labels).inc();
    response
}
