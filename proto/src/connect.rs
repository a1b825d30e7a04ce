//! Channels to other nodes: over TCP, or within the process if all roles run in one.
//!
//! A [`Connector`] returns one shared [`Channel`] per address. Services registered with [`Connector::serve_in_process`]
//! are called directly, through the same generated clients and servers, without a socket.
//!
//! [`serve`] is the server side. Calls over sockets carry this process's [`CallCredentials`], which a [`CallGuard`] checks.

mod in_flight;
mod renewal;
mod reserving;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{fmt, io};

use futures::{Stream, StreamExt as _};
use http_body_util::BodyExt as _;
use hyper_util::rt::TokioIo;
use service::connection_limit::ConnectionLimit;
use service::files::FollowedValue;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Endpoint, Server};
use tower::ServiceExt;
use tower::layer::layer_fn;
use tower::util::BoxCloneSyncService;

use self::in_flight::CountedCalls;
use self::renewal::MemberConnections;
pub use self::reserving::{
    RESERVED_MESSAGE_BYTES_MAX, ResponseReservation, keep_reserved, reserving, response_memory_bytes,
};
use crate::guard::{CallGuard, GuardLayer, KEY};
use crate::key::ClusterKeys;
use crate::link::PeerConnection;
use crate::timers;
use crate::tls::{Acceptor, ClusterTls, Dialer};
use crate::traced::CallEnd;

/// A connection for generated clients; cheap to clone, safe to share.
pub type Channel = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, ChannelError>;

/// The address of a peer cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{address:?} is not an address of the form host:port")]
pub struct AddressError {
    address: String,
    source: http::uri::InvalidUri,
}

/// A call that did not reach its peer, or was interrupted.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct ChannelError(tower::BoxError);

impl ChannelError {
    /// Wraps the error of a channel implemented elsewhere.
    pub fn new(cause: impl Into<tower::BoxError>) -> Self {
        Self(cause.into())
    }
}

/// The maximum number of open connections per listener. Each uses a file descriptor, and a process that runs out of
/// them cannot write.
const CONNECTIONS_MAX: usize = 1024;
/// How long a new connection may stay silent.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// The maximum number of concurrent calls per connection; more wait at the caller.
const STREAMS_MAX: u32 = 4096;
/// How many calls a peer may cancel before the server has seen them; one more closes the connection. During a stall every Raft
/// group's heartbeats time out, and h2's default of 20 is reached within two seconds.
const CANCELLED_STREAMS_MAX: usize = 1024;
/// Maximum number of concurrent handshakes.
const HANDSHAKES_MAX: usize = 512;
/// Timeout of connecting, after which the peer counts as unreachable.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// HTTP/2 keep-alive: a silent peer is found within this time plus its timeout.
pub(crate) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
pub(crate) const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between members. With the timeout, it leaves a query time to ask another replica within ten seconds.
const MEMBER_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(4);
const _: () = assert!(timers::fits(&[MEMBER_KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT], timers::FAILOVER_MAX));
/// HTTP/2 flow-control windows; the default of 64 KiB throttles streams of batches and frames.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// Flow-control window of the connection, shared by its streams.
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// Maximum size of an HTTP/2 frame. Each frame is written separately, so the default of 16 KiB makes long messages
/// expensive; longer frames would delay heartbeats on a slow link.
const FRAME_BYTES_MAX: u32 = 256 << 10;
/// How long a channel is kept after it was last asked for. Pods come back under new addresses.
const CHANNEL_IDLE_MAX: Duration = Duration::from_secs(600);
/// How long a channel that reaches the wrong node is kept. Its name may resolve wrongly for a while, and each call would connect anew.
const WRONG_CHANNEL_AGE_MIN: Duration = Duration::from_secs(5);
/// The largest message either side accepts, except for a response on a [`reserving()`] channel.
pub const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// Header that contains the status of a response without a body.
const GRPC_STATUS: &str = "grpc-status";

/// Returns a channel that notifies `begun`, if given, when a successful response starts.
pub fn noticing(channel: Channel, begun: Option<&Arc<Notify>>) -> Channel {
    let Some(begun) = begun.cloned() else { return channel };
    BoxCloneSyncService::new(channel.map_response(move |response: http::Response<Body>| {
        if !response.headers().contains_key(GRPC_STATUS) {
            begun.notify_one();
        }
        response
    }))
}

/// Returns a channel that calls `on_frame` for each piece of a response.
pub fn observing(channel: Channel, on_frame: impl Fn() + Clone + Send + Sync + 'static) -> Channel {
    BoxCloneSyncService::new(channel.map_response(move |response: http::Response<Body>| {
        response.map(|body| {
            Body::new(body.map_frame(move |frame| {
                on_frame();
                frame
            }))
        })
    }))
}

/// Credentials of a process for the calls it makes.
#[derive(Clone, Default)]
pub struct CallCredentials {
    /// Cluster keys; `None` for a cluster without keys.
    pub keys: Option<Arc<FollowedValue<ClusterKeys>>>,
    /// Certificates for TLS; `None` for plain connections.
    pub tls: Option<Arc<FollowedValue<ClusterTls>>>,
}

impl fmt::Debug for CallCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fields = [("has_keys", self.keys.is_some()), ("has_tls", self.tls.is_some())];
        f.debug_map().entries(fields).finish()
    }
}

/// Creates the channel to an address that is not served in this process.
type DialChannel = dyn Fn(&str) -> Result<Channel, AddressError> + Send + Sync;

/// Returns channels by address. Clones share the channels.
#[derive(Clone)]
pub struct Connector {
    channels: Arc<Mutex<HashMap<String, KeptChannel>>>,
    dial: Arc<DialChannel>,
    has_key: bool,
}

struct KeptChannel {
    channel: Channel,
    /// When it was last asked for; `None` for services of this process and redirects, which are always kept.
    used_at: Option<Instant>,
    created_at: Instant,
    /// How many channels to this address were dropped because they reached the wrong node.
    drops: u64,
}

impl Default for Connector {
    /// Makes a connector without credentials.
    fn default() -> Self {
        Self::new(CallCredentials::default())
    }
}

impl Connector {
    /// Creates a connector whose TCP channels carry these credentials.
    pub fn new(credentials: CallCredentials) -> Self {
        let has_key = credentials.keys.is_some();
        Self { has_key, ..Self::dialing(move |address| tcp(address, &credentials)) }
    }

    /// Creates a connector that gets its channels from `dial` instead of TCP.
    pub fn dialing(dial: impl Fn(&str) -> Result<Channel, AddressError> + Send + Sync + 'static) -> Self {
        Self { channels: Arc::default(), dial: Arc::new(dial), has_key: false }
    }

    /// Returns a connector with the same credentials that shares no connection with this one.
    pub(crate) fn with_own_connections(&self) -> Self {
        Self { channels: Arc::default(), ..self.clone() }
    }

    /// Returns whether calls carry a cluster key.
    pub fn has_key(&self) -> bool {
        self.has_key
    }

    /// Serves calls to `address` with `routes` within this process from now on.
    pub fn serve_in_process(&self, address: &str, routes: Routes) {
        let service = ServiceExt::<http::Request<Body>>::map_err(routes.prepare(), ChannelError::new);
        self.redirect(address, BoxCloneSyncService::new(CallEnd::Client.traced(service)));
    }

    /// Sends calls to `address` over `channel` from now on.
    pub fn redirect(&self, address: &str, channel: Channel) {
        let kept = KeptChannel { channel, used_at: None, created_at: Instant::now(), drops: 0 };
        self.channels.lock().expect("no code panics under this lock").insert(address.to_owned(), kept);
    }

    /// Returns the channel to `host:port`; it connects when first used and reconnects by itself.
    ///
    /// # Errors
    /// When the address is not `host:port`.
    pub fn channel(&self, address: &str) -> Result<Channel, AddressError> {
        self.channel_at(address, Instant::now())
    }

    /// Drops the channel to an address at which another node has answered, so that the next call looks the name up again.
    /// Calls that still run keep their connection.
    pub fn drop_wrong_channel(&self, address: &str, refusal: &str) {
        self.drop_wrong_channel_at(address, refusal, Instant::now());
    }

    fn drop_wrong_channel_at(&self, address: &str, refusal: &str, now: Instant) {
        let mut channels = self.channels.lock().expect("no code panics under this lock");
        let is_due = |kept: &KeptChannel| {
            kept.used_at.is_some() && now.duration_since(kept.created_at) >= WRONG_CHANNEL_AGE_MIN
        };
        // The address was valid when it was first dialled.
        if let Some(kept) = channels.get_mut(address)
            && is_due(kept)
            && let Ok(channel) = (self.dial)(address)
        {
            *kept = KeptChannel { channel, used_at: Some(now), created_at: now, drops: kept.drops + 1 };
            tracing::warn!(address, refusal, "a connection reached the wrong node; connecting again");
        }
    }

    /// Returns a number that changes when the channel to an address is dropped. The owner of a lasting stream then opens a new one.
    pub fn count_drops(&self, address: &str) -> u64 {
        let channels = self.channels.lock().expect("no code panics under this lock");
        channels.get(address).map_or(0, |kept| kept.drops)
    }

    fn channel_at(&self, address: &str, now: Instant) -> Result<Channel, AddressError> {
        let mut channels = self.channels.lock().expect("no code panics under this lock");
        if let Some(kept) = channels.get_mut(address) {
            kept.used_at = kept.used_at.and(Some(now));
            return Ok(kept.channel.clone());
        }
        // Calls that still run have their own clone.
        channels.retain(|_, kept| kept.used_at.is_none_or(|at| now.duration_since(at) < CHANNEL_IDLE_MAX));
        let channel = (self.dial)(address)?;
        channels.insert(
            address.to_owned(),
            KeptChannel { channel: channel.clone(), used_at: Some(now), created_at: now, drops: 0 },
        );
        Ok(channel)
    }
}

/// Returns a server whose limits fit the channels of [`Connector`].
pub fn server() -> Server {
    Server::builder()
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
        .max_concurrent_streams(STREAMS_MAX)
        .http2_max_pending_accept_reset_streams(Some(CANCELLED_STREAMS_MAX))
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
}

/// Serves the calls that the guard accepts, until `shutdown` completes.
///
/// # Errors
/// When the listener fails for good.
pub async fn serve(
    listener: TcpListener,
    routes: Routes,
    guard: Arc<CallGuard>,
    shutdown: impl Future<Output = ()>,
) -> Result<(), tonic::transport::Error> {
    let incoming = incoming(listener, guard.credentials().tls.clone(), CONNECTIONS_MAX);
    let traced = layer_fn(|routes: Routes| CallEnd::Server.traced(CountedCalls(routes)));
    let router = server().layer(GuardLayer(guard)).layer(traced).add_routes(routes);
    router.serve_with_incoming_shutdown(incoming, shutdown).await
}

/// Serves all callers, with TLS if it is configured, until `shutdown` completes.
///
/// # Errors
/// When the listener fails for good.
pub async fn serve_public(
    listener: TcpListener,
    routes: Routes,
    tls: Option<Arc<FollowedValue<Acceptor>>>,
    shutdown: impl Future<Output = ()>,
) -> Result<(), tonic::transport::Error> {
    let traced = layer_fn(|routes: Routes| CallEnd::PublicServer.traced(CountedCalls(routes)));
    let router = server().layer(traced).add_routes(routes);
    router.serve_with_incoming_shutdown(incoming(listener, tls, CONNECTIONS_MAX), shutdown).await
}

/// Accepts connections within a limit, and yields those that send data.
fn incoming<T: AsRef<Acceptor> + Send + Sync + 'static>(
    listener: TcpListener,
    tls: Option<Arc<FollowedValue<T>>>,
    connections_max: usize,
) -> impl Stream<Item = io::Result<PeerConnection>> {
    let port = listener.local_addr().map_or(0, |address| address.port());
    let description = format!("{connections_max} gRPC connections on port {port}");
    let limit = ConnectionLimit::new(description, connections_max, Default::default());
    let accept = move |stream: io::Result<TcpStream>| {
        let tls = tls.as_ref().map(|tls| tls.get());
        let limit = Arc::clone(&limit);
        async move {
            let stream = stream?;
            let slot = limit.admit().await;
            let link = match tls {
                Some(tls) => (*tls).as_ref().accept(stream).await?,
                None => PeerConnection::plain(begun(stream).await?),
            };
            Ok(link.with_slot(slot))
        }
    };
    let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
    incoming.map(accept).buffer_unordered(HANDSHAKES_MAX)
}

/// Returns a connection once its first byte is there.
async fn begun(stream: TcpStream) -> io::Result<TcpStream> {
    match tokio::time::timeout(SILENCE_MAX, stream.peek(&mut [0])).await {
        Ok(Ok(1..)) => Ok(stream),
        Ok(Ok(0)) => Err(io::ErrorKind::UnexpectedEof.into()),
        Ok(Err(error)) => Err(error),
        Err(_) => Err(io::ErrorKind::TimedOut.into()),
    }
}

fn tcp(address: &str, credentials: &CallCredentials) -> Result<Channel, AddressError> {
    let endpoint = endpoint(address)?
        .http2_keep_alive_interval(MEMBER_KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT);
    Ok(MemberConnections::new(endpoint, credentials.clone()).into_channel())
}

/// Returns a channel with a connection of its own. It connects when first used, and again after a failure.
fn open(endpoint: &Endpoint, credentials: &CallCredentials) -> Channel {
    let tls = credentials.tls.clone();
    let channel = endpoint.connect_with_connector_lazy(tower::service_fn(move |uri: http::Uri| {
        let tls = tls.as_ref().map(|tls| tls.get());
        async move {
            let address = uri.authority().map(http::uri::Authority::as_str).unwrap_or_default();
            let connection = match tls {
                Some(tls) => Dialer::connect((*tls).as_ref(), address).await,
                None => service::tcp::connect(address).await.map(PeerConnection::plain),
            };
            connection.map(TokioIo::new)
        }
    }));
    let channel = channel.map_err(ChannelError::new).map_result(|response| only_grpc(response?));
    let channel = CallEnd::Client.traced(channel);
    let Some(keys) = credentials.keys.clone() else { return BoxCloneSyncService::new(channel) };
    BoxCloneSyncService::new(channel.map_request(move |mut request: http::Request<Body>| {
        request.headers_mut().insert(KEY, keys.get().first());
        request
    }))
}

/// Treats a response that is not gRPC as an unreachable peer. Such a response comes from a proxy, or from a program
/// that got a dead peer's address. tonic would report a damaged message, and the caller would not try another peer.
pub(crate) fn only_grpc(response: http::Response<Body>) -> Result<http::Response<Body>, ChannelError> {
    let status = response.status();
    let media_type = response.headers().get(http::header::CONTENT_TYPE);
    let is_grpc = media_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"));
    if (status == http::StatusCode::OK && is_grpc) || response.headers().contains_key(GRPC_STATUS) {
        return Ok(response);
    }
    let advice = "check the port, and any proxy in between";
    Err(ChannelError::new(format!("it answered with HTTP status {status} instead of gRPC: {advice}")))
}

/// Returns the URI of a server at `host:port`.
pub(crate) fn origin(scheme: &str, address: &str) -> Result<http::Uri, AddressError> {
    format!("{scheme}://{address}")
        .parse()
        .map_err(|source| AddressError { address: address.to_owned(), source })
}

pub(crate) fn endpoint(address: &str) -> Result<Endpoint, AddressError> {
    // TLS, if any, is added by the connector.
    let endpoint = Endpoint::from(origin("http", address)?)
        .connect_timeout(CONNECT_TIMEOUT)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX);
    Ok(endpoint)
}

#[cfg(test)]
mod tests;
