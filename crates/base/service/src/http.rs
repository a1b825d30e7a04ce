//! The HTTP server of every process: health, readiness and metrics, with the leniency of Go's servers.
//!
//! A request passes `requests` (rewrites its head for hyper), `paths` (finds the route), `access` (authentication),
//! `measure` (metrics), and the route.
//!
//! Source of the paths: Prometheus `web/web.go`.

mod access;
mod connections;
mod framing;
mod head;
mod measure;
mod passwords;
mod paths;
mod requests;
mod server;
mod tls;
mod unread;

use std::future::Future;
use std::io;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware;
use axum::response::{IntoResponse, Response};
use route_table::{Access, Endpoint, RouteTable, get};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::ServiceContext;
use crate::connection_limit::ConnectionLimit;
use crate::metrics::TextFormat;
pub use access::{AccessRules, HttpAccess, HttpCredentials, RateLimiter};
pub use connections::CONNECTIONS_MAX;
use connections::LimitedListener;
pub(crate) use measure::HttpMetrics;
pub use paths::WebPaths;
#[cfg(feature = "fuzzing")]
pub use requests::rewritten;
pub use tls::{HTTP_1, HTTP_2};

/// Paths and access rules of a server.
#[derive(Clone, Debug, Default)]
pub struct HttpSite {
    /// Path prefixes of the server.
    pub paths: WebPaths,
    /// Authentication of clients.
    pub access: HttpAccess,
    /// The maximum number of open connections; `None` for [`CONNECTIONS_MAX`].
    pub connections_max: Option<usize>,
}

/// Returns the routes of every process: `/-/healthy`, `/-/ready` and `/metrics`.
pub fn base_routes(context: &ServiceContext) -> RouteTable {
    let routes = [
        Endpoint::new(Access::Probe, "/-/healthy", "Liveness probe").serve(get(healthy)),
        Endpoint::new(Access::Probe, "/-/ready", "Readiness probe").serve(get(ready)),
        Endpoint::new(Access::ReadAll, "/metrics", "Metrics of this process").serve(get(metrics)),
    ];
    RouteTable::with_state(context.clone(), routes)
}

/// Returns a router with only [`base_routes`].
pub fn base_router(context: &ServiceContext) -> Router {
    base_routes(context).into_router()
}

async fn healthy(State(context): State<ServiceContext>) -> Response {
    tell(context.healthy(), "Norn is Healthy.\n", "Norn is not healthy.")
}

async fn ready(State(context): State<ServiceContext>) -> Response {
    tell(context.ready(), "Norn is Ready.\n", "Norn is not ready.")
}

fn tell(state: Result<(), Vec<String>>, good: &'static str, bad: &str) -> Response {
    match state {
        Ok(()) => good.into_response(),
        Err(reasons) => {
            let text = format!("{bad}\n{}\n", reasons.join("\n"));
            (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
        }
    }
}

async fn metrics(State(context): State<ServiceContext>, headers: HeaderMap) -> Response {
    let format = TextFormat::from_headers(&headers);
    // Collectors read files, so they run off the async threads.
    let encoded = tokio::task::spawn_blocking(move || context.metrics().encode_as(format)).await;
    match encoded {
        Ok(text) => {
            ([(header::CONTENT_TYPE, format.content_type()), (header::VARY, "Accept")], text).into_response()
        }
        Err(error) => {
            tracing::error!(%error, "metrics cannot be encoded");
            (StatusCode::INTERNAL_SERVER_ERROR, "metrics cannot be encoded, see the log\n").into_response()
        }
    }
}

/// Serves `router` on `listener` until the process shuts down and running requests are answered.
///
/// Run it as a worker: `context.spawn("http", serve(&context, listener, router, site))`.
///
/// # Errors
/// None in practice: failing connections are dropped one by one.
pub fn serve(
    context: &ServiceContext,
    listener: TcpListener,
    router: Router,
    site: HttpSite,
) -> impl Future<Output = io::Result<()>> + Send + 'static + use<> {
    let (closing, requests) = context.requests();
    requests.track_future(serve_until(context, listener, router, site, closing))
}

/// Like [`serve`], until `over` is cancelled: for a process that is still starting.
///
/// # Errors
/// As [`serve`].
pub fn serve_until(
    context: &ServiceContext,
    listener: TcpListener,
    router: Router,
    site: HttpSite,
    over: CancellationToken,
) -> impl Future<Output = io::Result<()>> + Send + 'static + use<> {
    let metrics = context.http_metrics();
    let router = router.layer(middleware::from_fn_with_state(metrics.clone(), measure::measure));
    // Otherwise axum builds a route and its layers again for each request.
    let router = router.with_state(());
    let connections_max = site.connections_max.unwrap_or(CONNECTIONS_MAX);
    metrics.connections_max.set(connections_max as i64);
    let description = format!("--web.max-connections={connections_max}");
    let limit = ConnectionLimit::new(description, connections_max, metrics.evictions.clone());
    let listener = LimitedListener::new(listener, limit, metrics.connections.clone());
    async move {
        server::run(listener, router, site, over).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use axum::body::{Body, to_bytes};
    use axum::http::Request;
    use axum::routing::{get, post};
    use hyper::client::conn::http2;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;
    use tokio::sync::mpsc;

    use super::*;

    async fn panics() {
        assert!(std::hint::black_box(false), "this handler fails");
    }

    #[tokio::test]
    async fn serves_health_readiness_and_metrics_until_shutdown() {
        let context = ServiceContext::new("test");
        let gate = context.gate("log");
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let base = format!("http://{}", listener.local_addr().unwrap());
        let router = base_router(&context).route("/panic", get(panics));
        context.spawn("http", serve(&context, listener, router, HttpSite::default()));
        let fetch = async |path: &str| {
            let response = reqwest::get(format!("{base}{path}")).await.unwrap();
            (response.status().as_u16(), response.text().await.unwrap())
        };
        assert_eq!(fetch("/-/healthy").await, (200, "Norn is Healthy.\n".into()));
        assert_eq!(fetch("/-/ready").await, (503, "Norn is not ready.\nlog: starting\n".into()));
        assert_eq!(fetch("/panic").await, (500, "the request failed unexpectedly, see the log\n".into()));
        gate.open();
        assert_eq!(fetch("/-/ready").await, (200, "Norn is Ready.\n".into()));
        let (status, text) = fetch("/metrics").await;
        assert_eq!(status, 200);
        assert!(
            text.contains(r#"prometheus_http_requests_total{handler="/-/ready",code="503"} 1"#),
            "{text}"
        );
        assert!(text.contains("\n# TYPE norn_build_info gauge\n") && !text.contains("# EOF"), "{text}");
        assert_eq!(context.stop(Duration::from_secs(60)).await, Vec::<String>::new());
        assert!(reqwest::get(format!("{base}/-/healthy")).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_closing_server_answers_a_new_connection_and_ends_a_silent_one() {
        // A blocking task keeps paused time from advancing.
        let (hold_time, mut released) = mpsc::channel::<()>(1);
        tokio::task::spawn_blocking(move || released.blocking_recv());
        let context = ServiceContext::new("test");
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let over = CancellationToken::new();
        let site = HttpSite::default();
        let server = tokio::spawn(serve_until(&context, listener, base_router(&context), site, over.clone()));
        let mut late = TcpStream::connect(address).await.unwrap();
        let _silent = TcpStream::connect(address).await.unwrap();
        while context.http_metrics().connections.get() < 2 {
            tokio::task::yield_now().await;
        }
        over.cancel();
        while TcpStream::connect(address).await.is_ok() {}

        late.write_all(b"GET /-/healthy HTTP/1.1\r\nhost: norn\r\n\r\n").await.unwrap();
        let mut response = String::new();
        late.read_to_string(&mut response).await.unwrap();
        assert!(response.ends_with("Norn is Healthy.\n"), "{response}");
        let began = tokio::time::Instant::now();
        drop(hold_time);
        server.await.unwrap().unwrap();
        assert!(began.elapsed() < Duration::from_secs(2), "in paused time, and not by the idle timeout");
    }

    #[tokio::test(start_paused = true)]
    async fn an_early_response_does_not_reset_an_http2_stream() {
        // A blocking task keeps paused time from advancing, so the server never stops waiting for the body.
        let (_hold_time, mut released) = mpsc::channel::<()>(1);
        tokio::task::spawn_blocking(move || released.blocking_recv());
        let context = ServiceContext::new("test");
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let router =
            Router::new().route("/", post(|| async { (StatusCode::UNAUTHORIZED, "Unauthorized\n") }));
        context.spawn("http", serve(&context, listener, router, HttpSite::default()));
        let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
        let (mut client, connection) =
            http2::handshake::<_, _, Body>(TokioExecutor::new(), stream).await.unwrap();
        tokio::spawn(connection);
        let mut check_refused = async |body: Body| {
            let request = Request::post(format!("http://{address}/")).body(body).unwrap();
            let response = client.send_request(request).await.unwrap();
            assert_eq!(response.status(), StatusCode::UNAUTHORIZED);
            let text = to_bytes(Body::new(response.into_body()), usize::MAX).await.unwrap();
            assert_eq!(text, "Unauthorized\n");
        };

        let (sender, mut chunks) = mpsc::channel::<io::Result<&'static str>>(1);
        let chunks = futures::stream::poll_fn(move |context| chunks.poll_recv(context));
        check_refused(Body::from_stream(chunks)).await;
        // Frames arrive in order, so a reset of the first stream would arrive before this response.
        check_refused(Body::empty()).await;
        // hyper shows a reset only by dropping the body. The second chunk fits only after it has taken the first.
        for chunk in ["first", "second"] {
            sender.send(Ok(chunk)).await.expect("the stream is not reset");
        }
        drop(sender);
        check_refused(Body::empty()).await;
    }
}
