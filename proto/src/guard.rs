//! Decides which calls a gRPC server accepts. It runs before all services, so no method can be forgotten.

use std::future::{Ready, ready};
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures::future::Either;
use http::{HeaderName, Request, Response};
use service::http::HttpAccess;
use tonic::Status;
use tonic::body::Body;
use tower::{Layer, Service};
use tracing::warn;

use crate::connect::CallCredentials;
use crate::link::PeerIdentity;
use crate::relay;
use crate::rights::{INGESTER, ROLES, may_call};

/// The header with the cluster key.
pub(crate) const KEY: HeaderName = HeaderName::from_static("norn-key");
/// Open to all callers, unless [`CallGuard::close_to_exporters`] was called: exporters of OpenTelemetry are not members.
pub const OTLP_SERVICE: &str = "opentelemetry.proto.collector.metrics.v1.MetricsService";
/// How the paths of the services for other clusters and Thanos begin. Their port has no key.
const GLOBAL_PREFIXES: [&str; 2] = ["/norn.clusters.v1.", "/thanos."];
/// Why a process with a key answers a call without one.
const OPEN_UNTIL_KEYED: &str = "anyone may call this port until every process of the cluster has had norn.cluster.key_file for norn.cluster.raise_level_after";
/// Calls that are refused, or lack the key, are logged at most this often.
const LOG_PAUSE: Duration = Duration::from_secs(60);

/// Returns the method that a call's path names, if it is one of [`OTLP_SERVICE`].
pub fn otlp_method(path: &str) -> Option<&str> {
    path.strip_prefix('/')?.strip_prefix(OTLP_SERVICE)?.strip_prefix('/')
}

/// How a server with a key treats calls without one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum KeylessCalls {
    /// Refuse them temporarily: the process does not know yet whether all members send a key.
    Unknown,
    /// Accept them, since some members do not send a key.
    Answered,
    /// Refuse them permanently.
    Refused,
}

/// What the server knows about the sender of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GrpcCaller {
    /// Whether the request has the cluster key.
    pub has_key: bool,
    /// Role in the caller's certificate; `None` if no certificate is needed.
    pub role: Option<&'static str>,
}

impl GrpcCaller {
    /// Returns the sender of a request. Requests from within the process pass no guard, and are always allowed.
    pub fn from_request<T>(request: &tonic::Request<T>) -> Self {
        request.extensions().get().copied().unwrap_or(Self { has_key: true, role: None })
    }
}

/// Checks the credentials of all calls to a server.
pub struct CallGuard {
    credentials: CallCredentials,
    keyless: AtomicU8,
    logged: Mutex<Option<Instant>>,
    /// Whether it was logged that metric exporters have a separate port.
    has_sent_exporters_away: AtomicBool,
    /// Whether metric exporters need the key, too.
    is_closed_to_exporters: AtomicBool,
    /// While this asks for credentials, no call is answered without the key.
    http: OnceLock<HttpAccess>,
}

impl CallGuard {
    /// Creates the guard of a process. Without a key it accepts all calls.
    pub fn new(credentials: CallCredentials) -> Arc<Self> {
        let keyless = AtomicU8::new(KeylessCalls::Unknown as u8);
        Arc::new(Self {
            credentials,
            keyless,
            logged: Mutex::default(),
            has_sent_exporters_away: AtomicBool::new(false),
            is_closed_to_exporters: AtomicBool::new(false),
            http: OnceLock::new(),
        })
    }

    /// Creates a guard that accepts all calls, for public ports.
    pub fn open() -> Arc<Self> {
        Self::new(CallCredentials::default())
    }

    /// Requires the key from metric exporters, too: otherwise they could bypass the authentication of the HTTP servers.
    /// A process without a key refuses them all.
    pub fn close_to_exporters(&self) {
        self.is_closed_to_exporters.store(true, Ordering::Relaxed);
    }

    /// Gives members no time to get the key once HTTP asks for credentials. A stranger could join in that time, and prolong it.
    pub fn close_with(&self, http: HttpAccess) {
        self.http.get_or_init(|| http);
    }

    pub(crate) fn credentials(&self) -> &CallCredentials {
        &self.credentials
    }

    /// Sets how calls without a key are treated. Refusing them is permanent.
    pub fn treat_keyless(&self, how: KeylessCalls) {
        self.keyless.fetch_max(how as u8, Ordering::Relaxed);
    }

    fn check(&self, request: &Request<Body>) -> Result<GrpcCaller, Status> {
        let path = request.uri().path();
        // Otherwise the caller would be asked for the cluster key, which another cluster must not have.
        if self.credentials.keys.is_some() && GLOBAL_PREFIXES.iter().any(|prefix| path.starts_with(prefix)) {
            return Err(Status::unauthenticated(
                "this port is for the cluster's own members: use the port of norn.global.listen_address of its queriers",
            ));
        }
        let role = role_of(request);
        let method = path.strip_prefix(relay::PREFIX).unwrap_or(path);
        if let Some(role) = role.filter(|role| !may_call(role, method)) {
            let who = if role.is_empty() { "a certificate without a role" } else { role };
            return Err(Status::permission_denied(format!("{who} may not call {path}")));
        }
        let keyless = Ok(GrpcCaller { has_key: false, role });
        let is_export = otlp_method(path).is_some();
        if is_export && self.is_closed_to_exporters.load(Ordering::Relaxed) {
            // Members never export, so the grace period for members without a key does not apply.
            if self.credentials.keys.is_none() || !request.headers().contains_key(KEY) {
                return Err(Status::unauthenticated(
                    "OTLP over gRPC has no basic authentication, so --web.config.file disables it: send metrics over HTTP",
                ));
            }
        } else if is_export && role.is_none() {
            self.send_exporters_away();
            return keyless;
        }
        let Some(keys) = &self.credentials.keys else { return keyless };
        match request.headers().get(KEY) {
            Some(presented) if keys.get().accept(presented) => Ok(GrpcCaller { has_key: true, role }),
            Some(_) => Err(Status::unauthenticated("the call carries another cluster key")),
            None => match self.keyless.load(Ordering::Relaxed) {
                how if how == KeylessCalls::Unknown as u8 => {
                    Err(Status::unavailable("this process is starting"))
                }
                how if how == KeylessCalls::Answered as u8
                    && !self.http.get().is_some_and(HttpAccess::needs_credentials) =>
                {
                    self.log(request, "call without the cluster key answered", OPEN_UNTIL_KEYED);
                    keyless
                }
                _ => Err(Status::unauthenticated(
                    "the call has no cluster key: name its file in norn.cluster.key_file, or give a command --cluster.key-file",
                )),
            },
        }
    }

    fn send_exporters_away(&self) {
        if !self.has_sent_exporters_away.swap(true, Ordering::Relaxed) {
            warn!(
                "OpenTelemetry metrics sent to the cluster port; send them to norn.node.otlp_listen_address, usually port 4317"
            );
        }
    }

    fn log(&self, request: &Request<Body>, event: &str, reason: &str) {
        let now = Instant::now();
        let mut logged = self.logged.lock().expect("no code panics under this lock");
        if logged.is_none_or(|logged| now.duration_since(logged) >= LOG_PAUSE) {
            *logged = Some(now);
            let address = request.extensions().get::<PeerIdentity>().and_then(|peer| peer.address);
            let address = address.map(|address| address.to_string());
            warn!(address, method = request.uri().path(), error = reason, "{event}");
        }
    }
}

/// Returns the role in the caller's certificate, or that of the member for which an ingester relays the call.
fn role_of(request: &Request<Body>) -> Option<&'static str> {
    let role = request.extensions().get::<PeerIdentity>()?.role?;
    match request.headers().get(relay::CALLER_ROLE) {
        Some(named) if role == INGESTER => {
            Some(ROLES.into_iter().find(|role| named == role).unwrap_or_default())
        }
        _ => Some(role),
    }
}

/// Adds a guard before the services of a server.
#[derive(Clone)]
pub(crate) struct GuardLayer(pub(crate) Arc<CallGuard>);

impl<S> Layer<S> for GuardLayer {
    type Service = GuardedService<S>;

    fn layer(&self, inner: S) -> GuardedService<S> {
        GuardedService { guard: Arc::clone(&self.0), inner }
    }
}

/// Services behind a guard.
#[derive(Clone)]
pub(crate) struct GuardedService<S> {
    guard: Arc<CallGuard>,
    inner: S,
}

impl<S: Service<Request<Body>, Response = Response<Body>>> Service<Request<Body>> for GuardedService<S> {
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<S::Future, Ready<Result<Response<Body>, S::Error>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        match self.guard.check(&request) {
            Ok(caller) => {
                request.headers_mut().remove(KEY);
                request.extensions_mut().insert(caller);
                Either::Left(self.inner.call(request))
            }
            Err(refusal) => {
                self.guard.log(&request, "gRPC call refused", refusal.message());
                Either::Right(ready(Ok(refusal.into_http())))
            }
        }
    }
}
