//! Forwards requests that other roles serve, so that one address serves everything: pushed samples to ingesters, and
//! Alertmanager's API to notifiers.
//!
//! A request is read in full and sent to one member, in this querier's zone if there is one (`affinity`). `copies` decides when another member is
//! asked too. A write carries the sender's credentials, so that a user who may only read cannot write through a querier; a read
//! carries the querier's, if it has any. A tenant's request names its tenants, so the member narrows either to them. Not here: parsing and handling the requests.

mod affinity;
mod copies;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use access::{Caller, NEEDS_ACCESS_FILE, TENANT_HEADERS};
use axum::Json;
use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use cluster::{ControlState, MemberRole, rendezvous};
use config::http_client::TlsClient;
use config::{HttpUrl, UrlScheme};
use http::header::{
    CACHE_CONTROL, CONNECTION, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, EXPECT, HOST, HeaderMap,
    HeaderName, RETRY_AFTER, TE, TRANSFER_ENCODING, UPGRADE, WWW_AUTHENTICATE,
};
use http::{HeaderValue, Method, StatusCode};
use http_client::{HttpClientError, HttpClientSettings, HttpPool, HttpRequestHead, HttpResponse};
use model::ErrorKind;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use route_table::{Access, Endpoint, RouteTable, any, get, on, post};
use serde_json::json;
use service::ServiceContext;
use session::{ClusterSession, LossLog, NOTIFIER_LEASE};
use tokio::sync::watch;
use tokio::time::Instant;
use uuid::Uuid;

use self::affinity::RecentLoad;
use crate::config::{QuerierConfig, WriteCredentials};

/// The maximum body size, the same as on ingesters.
const BODY_BYTES_MAX: usize = 32 << 20;
/// The maximum size of a response that is not streamed; an ingester answers with a line or a list of pushed groups.
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// The timeout for all attempts together: longer than an ingester waits for its shards.
const TIMEOUT: Duration = Duration::from_secs(40);
/// How long a member that did not answer is asked last.
const SILENT_FOR: Duration = Duration::from_secs(5);
/// How long a member that kept a request for too long is asked last. Finding that out again costs more.
const STUCK_FOR: Duration = Duration::from_secs(30);

/// The reply of a TLS server to plain HTTP, the same in Norn and in Go.
const TLS_WANTED: &[u8] = b"Client sent an HTTP request to an HTTPS server.\n";

/// Headers that apply to one connection only, and are not forwarded.
static HOP_BY_HOP_HEADERS: [HeaderName; 7] =
    [CONNECTION, CONTENT_LENGTH, EXPECT, HOST, TE, TRANSFER_ENCODING, UPGRADE];
/// Identifies a new silence, so that sending it again creates no duplicate.
static IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// The response headers that are passed back to the sender.
static FORWARDED_HEADERS: [HeaderName; 7] = [
    CACHE_CONTROL,
    CONTENT_TYPE,
    RETRY_AFTER,
    WWW_AUTHENTICATE,
    HeaderName::from_static("x-prometheus-remote-write-samples-written"),
    HeaderName::from_static("x-prometheus-remote-write-histograms-written"),
    HeaderName::from_static("x-prometheus-remote-write-exemplars-written"),
];

service::metrics! {
    /// Metrics of pushes that no ingester sees, and so none counts.
    struct ForwardMetrics in "norn_querier" {
        /// Pushes that were refused here as too large or unreadable; their samples are lost
        refused: Counter = "pushes_refused",
        alarm_inputs: service::AlarmInputs,
    }
}

impl ForwardMetrics {
    fn count_refused(&self) {
        self.refused.inc();
        // The request was not decoded, so it counts as one sample.
        self.alarm_inputs.count_loss("norn_querier_pushes_refused_total", &[], 1);
    }
}

/// Returns the routes that forward pushes to ingesters.
pub(crate) fn routes(
    session: Arc<ClusterSession>,
    config: &QuerierConfig,
    context: &ServiceContext,
) -> RouteTable {
    let mut forwarder = RequestForwarder::new(session, MemberRole::Ingester, config);
    forwarder.metrics.alarm_inputs = context.metrics().alarm_inputs();
    context.metrics().register(|registry| forwarder.metrics.register(registry));
    let samples = intake::REMOTE_WRITE_ENDPOINTS.into_iter().chain(intake::OTLP_ENDPOINTS);
    let routes = samples.map(|endpoint| endpoint.serve(post(forward_request))).chain([
        intake::PUSHED_GROUPS_ENDPOINT.serve(get(forward_request)),
        intake::PUSH_GROUP_ENDPOINT.serve(on(&[Method::PUT, Method::POST, Method::DELETE], forward_request)),
    ]);
    RouteTable::with_state(Arc::new(forwarder), routes)
}

/// Returns the routes of Alertmanager's API, which notifiers answer.
pub(crate) fn alertmanager_routes(session: Arc<ClusterSession>, config: &QuerierConfig) -> RouteTable {
    let paths = [
        ("/api/v2/alerts", Access::Write),
        ("/api/v2/", Access::Silence),
        ("/api/v2/{*rest}", Access::Silence),
    ];
    let routes = paths.map(|(path, access)| {
        Endpoint::new(access, path, "Forward to the built-in Alertmanager")
            .serve(any(forward_to_alertmanager))
    });
    RouteTable::with_state(Arc::new(RequestForwarder::new(session, MemberRole::Alertmanager, config)), routes)
}

/// Forwards requests to the members of one role.
struct RequestForwarder {
    session: Arc<ClusterSession>,
    /// Role whose members answer.
    role: MemberRole,
    /// Whether a member with that role has been seen since this process started.
    was_seen: AtomicBool,
    pool: HttpPool,
    write_credentials: WriteCredentials,
    scheme: UrlScheme,
    load: RecentLoad,
    /// Until when each member that failed to answer is asked last. Old entries are removed.
    demoted_until: Mutex<BTreeMap<String, Instant>>,
    metrics: ForwardMetrics,
    log: LossLog,
}

/// A request, read whole.
#[derive(Default)]
struct ForwardedRequest {
    method: Method,
    path_and_query: String,
    headers: HeaderMap,
    body: Bytes,
}

/// Why a member gave no response that the sender could use.
#[derive(Debug, thiserror::Error)]
enum ForwardError {
    #[error("no {0} is live")]
    NoMember(MemberRole),
    #[error(transparent)]
    Connection(HttpClientError),
    #[error("{address} expects HTTPS: give this querier an --http.config.file with tls_config")]
    ExpectsTls { address: String },
    #[error("{address} is not responding")]
    MemberLeft { address: String },
}

/// Reads a request in full, so that it can be sent more than once, and returns the response of a member.
async fn forward_request(State(forwarder): State<Arc<RequestForwarder>>, request: Request) -> Response {
    let session = match forwarder.session.try_known() {
        Ok(session) => session,
        Err(error) => return retry_later(&error.to_string()),
    };
    let (mut parts, body) = request.into_parts();
    let caller = Caller::from_request(&parts.extensions);
    if caller.tenant().is_some() {
        set_tenant_headers(&mut parts.headers, &caller);
    }
    let memory = request_body::request_memory(&parts.extensions);
    let body = match request_body::read_body(body, BODY_BYTES_MAX, &memory).await {
        Ok(body) => body,
        // Memory is short at the moment. The sender keeps its samples on a 503.
        Err(error) if error.kind() == ErrorKind::Unavailable => return retry_later(&error.to_string()),
        Err(error) => {
            // The sender drops its samples on a 400, and no ingester will count that loss.
            if forwarder.role == MemberRole::Ingester {
                forwarder.metrics.count_refused();
                forwarder
                    .log
                    .warn("forwarded_push", "bad_request", 1, || format!("{}: {error}", parts.uri.path()));
            }
            return (StatusCode::BAD_REQUEST, format!("{error}\n")).into_response();
        }
    };
    HOP_BY_HOP_HEADERS.iter().for_each(|name| drop(parts.headers.remove(name)));
    let path_and_query = parts.uri.path_and_query().map_or("/", |path| path.as_str()).to_owned();
    let sender = affinity::sender_address(&parts.headers, &parts.extensions).unwrap_or_default();
    let addresses = forwarder.rank_members(&session.state(), &sender, body.len());
    let request = ForwardedRequest { method: parts.method, path_and_query, headers: parts.headers, body };
    let response = tokio::time::timeout(TIMEOUT, forwarder.send(&addresses, &request)).await;
    response.unwrap_or_else(|_| retry_later(&format!("no {} answered in time", forwarder.role)))
}

fn set_tenant_headers(headers: &mut HeaderMap, caller: &Caller) {
    let tenants = HeaderValue::try_from(caller.tenants().join("|")).expect("names of tenants are ASCII");
    TENANT_HEADERS.iter().for_each(|name| drop(headers.remove(*name)));
    headers.insert(HeaderName::try_from(TENANT_HEADERS[0]).expect("it is a header's name"), tenants);
    headers.insert(NEEDS_ACCESS_FILE, HeaderValue::from_static("true"));
}

async fn forward_to_alertmanager(
    State(forwarder): State<Arc<RequestForwarder>>,
    mut request: Request,
) -> Response {
    let is_live = match forwarder.session.known_state() {
        Ok(state) => state.live(MemberRole::Alertmanager).next().is_some(),
        Err(error) => return retry_later(&error.to_string()),
    };
    if is_live {
        forwarder.was_seen.store(true, Ordering::Relaxed);
    } else if !forwarder.was_seen.load(Ordering::Relaxed) {
        if forwarder.session.membership().is_none() {
            // One may run and be unable to join, and a sender does not retry a 404.
            return retry_later(
                "no Alertmanager is known, and this querier cannot reach a majority of the ingesters",
            );
        }
        // An Alertmanager that was seen before is probably restarting, and its clients get a 503 instead.
        let message = "no Alertmanager runs in this cluster: start norn alertmanager";
        return (StatusCode::NOT_FOUND, Json(json!({ "code": 404, "message": message }))).into_response();
    }
    if request.method() == Method::POST && !request.headers().contains_key(&IDEMPOTENCY_KEY) {
        let key = HeaderValue::try_from(Uuid::new_v4().to_string()).expect("it is ASCII");
        request.headers_mut().insert(IDEMPOTENCY_KEY.clone(), key);
    }
    forward_request(State(forwarder), request).await
}

impl RequestForwarder {
    fn new(session: Arc<ClusterSession>, role: MemberRole, config: &QuerierConfig) -> Self {
        let client = &config.push_client;
        Self {
            session,
            role,
            was_seen: AtomicBool::new(false),
            pool: HttpPool::new(HttpClientSettings::dialing(client, config.push_dialer.clone())),
            write_credentials: config.write_credentials,
            scheme: if client.tls == TlsClient::default() { UrlScheme::Http } else { UrlScheme::Https },
            load: RecentLoad::default(),
            demoted_until: Mutex::default(),
            metrics: ForwardMetrics::default(),
            log: LossLog::default(),
        }
    }

    /// Returns the members' addresses in the order in which to try them for a sender's request. Among notifiers the active one
    /// answers, so that a client sees its new silence at once.
    fn rank_members(&self, state: &ControlState, sender: &[u8], bytes: usize) -> Vec<String> {
        let zone = &self.session.config().zone;
        let active_notifier = state.leases.get(NOTIFIER_LEASE).map(|lease| lease.holder);
        let mut nodes: Vec<_> = state.live(self.role).map(|member| member.node).collect();
        let mut demoted_until = self.demoted_until.lock();
        demoted_until.retain(|_, until| Instant::now() < *until);
        let rank = |node: &_| {
            let member = &state.members[node];
            (
                demoted_until.contains_key(&member.http_address),
                active_notifier != Some(member.node),
                member.zone != *zone,
            )
        };
        if self.role == MemberRole::Ingester {
            // A sender stays with one ingester, whose writer already knows the sender's series.
            nodes = rendezvous::preference(sender, nodes);
        }
        nodes.sort_by_key(rank);
        if self.role == MemberRole::Ingester && !nodes.is_empty() {
            let best_count = nodes.partition_point(|node| rank(node) == rank(&nodes[0]));
            let position = self.load.choose(&nodes[..best_count], bytes);
            nodes[..=position].rotate_right(1);
        }
        nodes.iter().map(|node| state.members[node].http_address.clone()).collect()
    }

    /// Sends a request to one member, and sets `receipt` when that begins to read it.
    async fn call_member(
        &self,
        address: &str,
        request: &ForwardedRequest,
        receipt: watch::Sender<bool>,
    ) -> Result<Response, ForwardError> {
        let mut connection = self.pool.session(address);
        connection.report_receipt(receipt);
        let url = HttpUrl {
            scheme: self.scheme,
            address: address.to_owned(),
            path_and_query: request.path_and_query.clone(),
            user: None,
        };
        let head = HttpRequestHead {
            method: request.method.clone(),
            url: &url,
            headers: &request.headers,
            body: request.body.clone(),
        };
        let reply = if request.method.is_safe() || self.write_credentials == WriteCredentials::Querier {
            connection.send(head).await
        } else {
            connection.relay(head).await
        };
        let reply = reply.map_err(|error| self.handle_connection_error(address, error))?;
        let status = reply.status();
        let mut headers = HeaderMap::new();
        for name in &FORWARDED_HEADERS {
            let text = reply.header(name);
            if !text.is_empty()
                && let Ok(value) = HeaderValue::from_str(text)
            {
                headers.insert(name.clone(), value);
            }
        }
        let body = if request.method == Method::GET && is_streamed(&reply) {
            relay_body(reply)
        } else {
            let body = connection.read_verbatim(reply, RESPONSE_BYTES_MAX).await;
            let body = body.map_err(|error| self.handle_connection_error(address, error))?;
            if status == StatusCode::BAD_REQUEST && body == TLS_WANTED {
                // The sender would think that it made a mistake, and drop its samples.
                return Err(ForwardError::ExpectsTls { address: address.to_owned() });
            }
            Body::from(body)
        };
        let mut response = Response::new(body);
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        Ok(response)
    }

    fn handle_connection_error(&self, address: &str, error: HttpClientError) -> ForwardError {
        self.demote(address, SILENT_FOR);
        ForwardError::Connection(error)
    }

    /// Ranks a member last for a while, so that not every request has to discover its failure.
    fn demote(&self, address: &str, duration: Duration) {
        self.demoted_until.lock().insert(address.to_owned(), Instant::now() + duration);
    }
}

/// Returns whether a member writes its response as it is read, as it does a long list of alerts.
fn is_streamed(reply: &HttpResponse) -> bool {
    reply.status() == StatusCode::OK
        && reply.header(CONTENT_LENGTH).is_empty()
        && reply.header(CONTENT_ENCODING).is_empty()
}

/// Passes a body on as the client reads it. If the member fails or falls silent, the body breaks off.
fn relay_body(reply: HttpResponse) -> Body {
    Body::from_stream(futures::stream::try_unfold(reply, |mut reply| async move {
        let chunk = tokio::time::timeout(TIMEOUT, reply.chunk()).await??;
        Ok::<_, axum::BoxError>(chunk.map(|chunk| (chunk, reply)))
    }))
}

/// Asks the sender to retry later.
fn retry_later(reason: &str) -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, [(RETRY_AFTER, "1")], format!("{reason}\n")).into_response()
}

#[cfg(test)]
mod tests;
