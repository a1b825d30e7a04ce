//! Accepts connections and serves their requests, with one task per connection.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;

use axum::Router;
use axum::body::{Body, HttpBody as _};
use axum::extract::{ConnectInfo, Request};
use axum::http::{HeaderValue, StatusCode, Version, header};
use axum::response::{IntoResponse, Response};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::ServiceExt as _;

use super::access::HttpCaller;
use super::connections::{HttpConnection, LimitedListener};
use super::paths::PathMatch;
use super::requests::RewrittenRequests;
use super::unread::DrainedBody;
use super::{HttpSite, tls};
use crate::connection_limit::{ConnectionActivity, FIRST_REQUEST_WAIT};

/// Maximum number of headers in a request. Go limits only their size; here each has a cost.
const HEADERS_MAX: usize = 1000;
/// Maximum size of an HTTP/2 request's headers: Go's limit.
const HEADERS_BYTES_MAX: u32 = 1 << 20;
/// Maximum number of concurrent requests on an HTTP/2 connection: Go's limit.
const STREAMS_MAX: u32 = 250;

type ConnectionBuilder = auto::Builder<TokioExecutor>;

/// A connection, encrypted or not. It is boxed, so that the server's code is compiled once for all kinds.
trait ClientStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> ClientStream for S {}

/// Shared by all connections of a listener.
struct ServerShared {
    router: Router,
    site: HttpSite,
    closing: CancellationToken,
}

/// Identity of the client of a connection.
#[derive(Clone, Copy)]
struct ClientIdentity {
    address: Option<std::net::SocketAddr>,
    has_certificate: bool,
}

/// Decides when a closing or full server may end a connection.
struct ConnectionEnd {
    closing: CancellationToken,
    activity: Arc<ConnectionActivity>,
    accepted: Instant,
    first_request: CancellationToken,
}

impl ConnectionEnd {
    fn new(closing: CancellationToken, activity: Arc<ConnectionActivity>) -> Self {
        Self { closing, activity, accepted: Instant::now(), first_request: CancellationToken::new() }
    }

    async fn due(&self) {
        self.closing.run_until_cancelled(self.activity.evicted()).await;
        tokio::select! {
            () = self.first_request.cancelled() => {}
            () = tokio::time::sleep_until(self.accepted + FIRST_REQUEST_WAIT) => {}
        }
    }
}

/// Serves until `closing` is cancelled and all requests in flight are answered.
pub(super) async fn run(
    mut listener: LimitedListener,
    router: Router,
    site: HttpSite,
    closing: CancellationToken,
) {
    let shared = Arc::new(ServerShared { router, site, closing: closing.clone() });
    let connections = TaskTracker::new();
    while let Some(connection) = closing.run_until_cancelled(listener.accept()).await {
        connections.spawn(serve(connection, Arc::clone(&shared)));
    }
    drop(listener);
    connections.close();
    connections.wait().await;
}

async fn serve(connection: HttpConnection, shared: Arc<ServerShared>) {
    let end = ConnectionEnd::new(shared.closing.clone(), connection.activity());
    let mut client = ClientIdentity { address: connection.peer(), has_certificate: false };
    let mut builder = ConnectionBuilder::new(TokioExecutor::new());
    builder.http1().max_headers(HEADERS_MAX);
    builder.http2().max_header_list_size(HEADERS_BYTES_MAX).max_concurrent_streams(STREAMS_MAX);
    let rules = shared.site.access.rules();
    let Some(tls) = rules.and_then(|rules| rules.tls.clone()) else {
        return speak(Box::new(RewrittenRequests::new(connection)), &builder, client, end, shared).await;
    };
    let opened = tokio::select! {
        opened = tls::accept(connection, tls) => opened,
        () = end.due() => None,
    };
    let Some(stream) = opened else { return };
    let (_, session) = stream.get_ref();
    client.has_certificate = session.peer_certificates().is_some();
    if session.alpn_protocol() == Some(tls::HTTP_2.as_bytes()) {
        speak(Box::new(stream), &builder.http2_only(), client, end, shared).await;
    } else {
        speak(Box::new(RewrittenRequests::new(stream)), &builder.http1_only(), client, end, shared).await;
    }
}

/// Serves the requests of a connection.
async fn speak(
    stream: Box<dyn ClientStream>,
    builder: &ConnectionBuilder,
    client: ClientIdentity,
    end: ConnectionEnd,
    shared: Arc<ServerShared>,
) {
    let first_request = end.first_request.clone();
    let activity = Arc::clone(&end.activity);
    let service = service_fn(move |mut request: hyper::Request<hyper::body::Incoming>| {
        first_request.cancel();
        let shared = Arc::clone(&shared);
        if let Some(address) = client.address {
            request.extensions_mut().insert(ConnectInfo(address));
        }
        let mut request = request.map(Body::new);
        if request.version() == Version::HTTP_2 {
            request = request.map(DrainedBody::wrap);
        }
        let in_flight = activity.begin_request();
        async move {
            // The body of the response needs no such guard: a graceful shutdown lets it finish.
            let _in_flight = in_flight;
            Ok::<_, Infallible>(respond(&shared, request, client.has_certificate).await)
        }
    });
    let mut shared = pin!(builder.serve_connection(TokioIo::new(stream), service));
    let result = tokio::select! {
        result = shared.as_mut() => result,
        () = end.due() => {
            shared.as_mut().graceful_shutdown();
            shared.await
        }
    };
    if let Err(error) = result {
        tracing::debug!(error = &*error, "an HTTP connection failed");
    }
}

/// Serves a request, if its sender has access.
async fn respond(shared: &ServerShared, mut request: Request, has_certificate: bool) -> Response {
    name_host(&mut request);
    let matched = shared.site.paths.look_up(request.uri());
    let access = &shared.site.access;
    let Some(rules) = access.rules() else { return respond_to_match(shared, matched, request).await };
    let route = match &matched {
        PathMatch::Route(uri) => Some(uri.path()),
        _ => None,
    };
    let mut response = match access.admit(&rules, request.headers(), has_certificate, route).await {
        Ok(HttpCaller::Known) => respond_to_match(shared, matched, request).await,
        Ok(HttpCaller::Stranger) => in_one_word(&respond_to_match(shared, matched, request).await),
        Err(refusal) => refusal,
    };
    for (name, value) in &rules.headers {
        response.headers_mut().entry(name).or_insert_with(|| value.clone());
    }
    response
}

/// HTTP/2 has the host in the URL; copy it to the header, where handlers expect it.
fn name_host(request: &mut Request) {
    if request.headers().contains_key(header::HOST) {
        return;
    }
    let host = request.uri().authority().and_then(|host| HeaderValue::from_str(host.as_str()).ok());
    if let Some(host) = host {
        request.headers_mut().insert(header::HOST, host);
    }
}

/// Reduces a response to whether the process is healthy, without details.
fn in_one_word(response: &Response) -> Response {
    let status = response.status();
    let word = match status {
        StatusCode::OK => "OK\n",
        StatusCode::SERVICE_UNAVAILABLE => "Unavailable\n",
        _ => "Refused\n",
    };
    (status, word).into_response()
}

async fn respond_to_match(shared: &ServerShared, matched: PathMatch, mut request: Request) -> Response {
    let paths = &shared.site.paths;
    match matched {
        PathMatch::Route(uri) => {
            let given = std::mem::replace(request.uri_mut(), uri);
            request.extensions_mut().insert(axum::extract::OriginalUri(given));
        }
        PathMatch::Redirect(location) => {
            return (StatusCode::FOUND, [(header::LOCATION, location)]).into_response();
        }
        PathMatch::None => return with_reason(StatusCode::NOT_FOUND.into_response()),
    }
    let mut response = match shared.router.clone().oneshot(request).await {
        Ok(response) => response,
        Err(never) => match never {},
    };
    if let Some(location) =
        response.headers().get(header::LOCATION).and_then(|to| paths.external_location(to))
    {
        response.headers_mut().insert(header::LOCATION, location);
    }
    with_reason(response)
}

/// Adds a message to error responses without a body, in the words of Prometheus.
fn with_reason(response: Response) -> Response {
    let reason = match response.status() {
        StatusCode::NOT_FOUND => "404 page not found\n",
        StatusCode::METHOD_NOT_ALLOWED => "Method Not Allowed\n",
        _ => return response,
    };
    if response.body().size_hint().exact() != Some(0) {
        return response;
    }
    let (mut parts, _) = response.into_parts();
    parts.headers.remove(header::CONTENT_LENGTH);
    (parts, reason).into_response()
}
