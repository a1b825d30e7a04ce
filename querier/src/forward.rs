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
use cluster::{ClusterLevel, ControlState, MemberRole, rendezvous};
use config::http_client::TlsClient;
use config::{HttpUrl, UrlScheme};
use http::header::{
    CACHE_CONTROL, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, EXPECT, HOST, HeaderMap, HeaderName,
    RETRY_AFTER, TE, TRANSFER_ENCODING, UPGRADE, WWW_AUTHENTICATE,
};
use http::{HeaderValue, Method, StatusCode};
use http_client::{HttpClientSettings, HttpPool, HttpRequestHead};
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

use self::affinity::{RecentLoad, sender_of};
use crate::config::{QuerierConfig, WriteCredentials};

/// The maximum body size, the same as on ingesters.
const BODY_BYTES_MAX: usize = 32 << 20;
/// The maximum response size; an ingester answers with a line or a list of pushed groups.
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
    }
}

/// Returns the routes that forward pushes to ingesters.
pub(crate) fn routes(
    session: Arc<ClusterSession>,
    config: &QuerierConfig,
    context: &ServiceContext,
) -> RouteTable {
    let forwarder = PushForwarder::new(session, MemberRole::Ingester, config);
    context.metrics().register(|registry| forwarder.metrics.register(registry));
    let samples = intake::REMOTE_WRITE_ENDPOINTS.into_iter().chain(intake::OTLP_ENDPOINTS);
    let routes = samples.map(|endpoint| endpoint.serve(post(push))).chain([
        intake::PUSHED_GROUPS_ENDPOINT.serve(get(push)),
        intake::PUSH_GROUP_ENDPOINT.serve(on(&[Method::PUT, Method::POST, Method::DELETE], push)),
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
        Endpoint::new(access, path, "Forward to the built-in Alertmanager").serve(any(ask_alertmanager))
    });
    RouteTable::with_state(Arc::new(PushForwarder::new(session, MemberRole::Alertmanager, config)), routes)
}

struct PushForwarder {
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
    silent: Mutex<BTreeMap<String, Instant>>,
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

async fn push(State(forward): State<Arc<PushForwarder>>, request: Request) -> Response {
    let (mut parts, body) = request.into_parts();
    let caller = Caller::from_request(&parts.extensions);
    if caller.tenant().is_some() {
        if forward.session.state().level < ClusterLevel::TENANTS {
            return later(
                "tenants need cluster level 4, which all members enforce: finish the upgrade (norn admin level)",
            );
        }
        name_tenants(&mut parts.headers, &caller);
    }
    let memory = request_body::request_memory(&parts.extensions);
    let body = match request_body::read_body(body, BODY_BYTES_MAX, &memory).await {
        Ok(body) => body,
        Err(error) if error.kind() == ErrorKind::Unavailable => return later(&error.to_string()),
        Err(error) => {
            if forward.role == MemberRole::Ingester {
                forward.metrics.refused.inc();
                forward
                    .log
                    .warn("forwarded_push", "bad_request", 1, || format!("{}: {error}", parts.uri.path()));
            }
            return (StatusCode::BAD_REQUEST, format!("{error}\n")).into_response();
        }
    };
    HOP_BY_HOP_HEADERS.iter().for_each(|name| drop(parts.headers.remove(name)));
    let path_and_query = parts.uri.path_and_query().map_or("/", |path| path.as_str()).to_owned();
    let addresses = forward.order(&forward.session.state(), &sender_of(&parts), body.len());
    let push = ForwardedRequest { method: parts.method, path_and_query, headers: parts.headers, body };
    let response = tokio::time::timeout(TIMEOUT, forward.send(&addresses, &push)).await;
    response.unwrap_or_else(|_| later(&format!("no {} answered in time", forward.role)))
}

fn name_tenants(headers: &mut HeaderMap, caller: &Caller) {
    let tenants = HeaderValue::try_from(caller.tenants().join("|")).expect("names of tenants are ASCII");
    TENANT_HEADERS.iter().for_each(|name| drop(headers.remove(*name)));
    headers.insert(HeaderName::try_from(TENANT_HEADERS[0]).expect("it is a header's name"), tenants);
    headers.insert(NEEDS_ACCESS_FILE, HeaderValue::from_static("true"));
}

async fn ask_alertmanager(State(forward): State<Arc<PushForwarder>>, mut request: Request) -> Response {
    let is_there = forward.session.state().live(MemberRole::Alertmanager).next().is_some();
    if is_there {
        forward.was_seen.store(true, Ordering::Relaxed);
    } else if !forward.was_seen.load(Ordering::Relaxed) {
        let message = "no Alertmanager runs in this cluster: start norn alertmanager";
        return (StatusCode::NOT_FOUND, Json(json!({ "code": 404, "message": message }))).into_response();
    }
    if request.method() == Method::POST && !request.headers().contains_key(&IDEMPOTENCY_KEY) {
        let key = HeaderValue::try_from(Uuid::new_v4().to_string()).expect("it is ASCII");
        request.headers_mut().insert(IDEMPOTENCY_KEY.clone(), key);
    }
    push(State(forward), request).await
}

impl PushForwarder {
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
            silent: Mutex::default(),
            metrics: ForwardMetrics::default(),
            log: LossLog::default(),
        }
    }

    /// Returns the members' addresses in the order in which to try them for a sender's request. Among notifiers the active one
    /// answers, so that a client sees its new silence at once.
    fn order(&self, state: &ControlState, sender: &[u8], bytes: usize) -> Vec<String> {
        let zone = &self.session.config().zone;
        let notifies = state.leases.get(NOTIFIER_LEASE).map(|lease| lease.holder);
        let mut nodes: Vec<_> = state.live(self.role).map(|member| member.node).collect();
        let mut silent = self.silent.lock();
        silent.retain(|_, until| Instant::now() < *until);
        let rank = |node: &_| {
            let member = &state.members[node];
            (silent.contains_key(&member.http_address), notifies != Some(member.node), member.zone != *zone)
        };
        if self.role == MemberRole::Ingester {
            nodes = rendezvous::preference(sender, nodes);
        }
        nodes.sort_by_key(rank);
        if self.role == MemberRole::Ingester && !nodes.is_empty() {
            let equals = nodes.partition_point(|node| rank(node) == rank(&nodes[0]));
            let chosen = self.load.choose(&nodes[..equals], bytes);
            nodes[..=chosen].rotate_right(1);
        }
        nodes.iter().map(|node| state.members[node].http_address.clone()).collect()
    }

    /// Sends a request to one member, and sets `receipt` when that begins to read it.
    async fn ask(
        &self,
        address: &str,
        push: &ForwardedRequest,
        receipt: watch::Sender<bool>,
    ) -> Result<Response, String> {
        let mut connection = self.pool.session(address);
        connection.report_receipt(receipt);
        let url = HttpUrl {
            scheme: self.scheme,
            address: address.to_owned(),
            path_and_query: push.path_and_query.clone(),
            user: None,
        };
        let request = HttpRequestHead {
            method: push.method.clone(),
            url: &url,
            headers: &push.headers,
            body: push.body.clone(),
        };
        let reply = if push.method.is_safe() || self.write_credentials == WriteCredentials::Querier {
            connection.send(request).await
        } else {
            connection.relay(request).await
        };
        let reply = reply.map_err(|error| self.failed(address, error.to_string()))?;
        let status = reply.status();
        let reported = FORWARDED_HEADERS.iter().filter_map(|name| {
            let value = reply.header(name);
            Some((name.clone(), HeaderValue::from_str(value).ok().filter(|_| !value.is_empty())?))
        });
        let reported: HeaderMap = reported.collect();
        let body = connection.read(reply, RESPONSE_BYTES_MAX).await;
        let body = body.map_err(|error| self.failed(address, error.to_string()))?;
        if status == StatusCode::BAD_REQUEST && body == TLS_WANTED {
            // The sender would think that it made a mistake, and drop its samples.
            let advice = "give this querier an --http.config.file with tls_config";
            return Err(format!("{address} expects HTTPS: {advice}"));
        }
        let mut response = Response::new(Body::from(body));
        *response.status_mut() = status;
        *response.headers_mut() = reported;
        Ok(response)
    }

    fn failed(&self, address: &str, reason: String) -> String {
        self.ask_last(address, SILENT_FOR);
        reason
    }

    fn ask_last(&self, address: &str, duration: Duration) {
        self.silent.lock().insert(address.to_owned(), Instant::now() + duration);
    }
}

/// Asks the sender to retry later.
fn later(reason: &str) -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, [(RETRY_AFTER, "1")], format!("{reason}\n")).into_response()
}

#[cfg(test)]
mod tests;
