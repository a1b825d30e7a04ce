//! Channels to servers outside this cluster: remote queriers and Thanos stores. Errors explain why a connection failed, and how
//! to fix it.

use std::io;
use std::net::Ipv6Addr;
use std::sync::{Arc, Mutex};

use hyper_util::rt::TokioIo;
use service::files::FollowedValue;
use service::tcp::{self, CONNECTION_AGE_MAX};
use tokio::time::Instant;
use tonic::body::Body;
use tonic::transport::Endpoint;
use tower::ServiceExt as _;
use tower::util::BoxCloneSyncService;

use crate::connect::{
    AddressError, Channel, ChannelError, KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, endpoint, only_grpc, origin,
};
use crate::link::PeerConnection;
use crate::tls::{Dialer, explain};
use crate::traced::CallEnd;

/// The first byte of a TLS alert record; no initial HTTP/2 frame begins with it.
const ALERT_RECORD: u8 = 0x15;

/// Whether keepalive pings are sent on an idle connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pings {
    /// Pings are sent, as within the cluster.
    Sent,
    /// No pings: some servers disconnect clients that ping often.
    Left,
}

/// Why the last connection failed; `None` once the server has responded.
#[derive(Clone, Default)]
struct LastError(Arc<Mutex<Option<String>>>);

impl LastError {
    fn set(&self, reason: Option<String>) {
        *self.0.lock().expect("no code panics under this lock") = reason;
    }

    /// Returns the error of a call with the reason, where it is known.
    fn explain(&self, error: tonic::transport::Error) -> ChannelError {
        match self.0.lock().expect("no code panics under this lock").clone() {
            Some(reason) => ChannelError::new(reason),
            None => ChannelError::new(error),
        }
    }
}

/// A channel that keeps its connection for as long as that works.
struct OpenChannel {
    channel: Channel,
    tls: Option<Arc<Dialer>>,
    opened_at: Instant,
}

impl OpenChannel {
    fn is_current(&self, tls: Option<&Arc<Dialer>>) -> bool {
        self.opened_at.elapsed() < CONNECTION_AGE_MAX
            && self.tls.as_ref().map(Arc::as_ptr) == tls.map(Arc::as_ptr)
    }
}

/// Returns a channel to `host:port`, with TLS where it is given; it connects when first used and reconnects by itself.
/// Calls get a new connection once the certificates have changed or the old one has reached its age. Running calls go on.
///
/// Requests name the host `name`, or else that of the address. A proxy chooses the server by it.
///
/// # Errors
/// When the address is not `host:port`.
pub fn channel(
    address: &str,
    name: Option<&str>,
    tls: Option<Arc<FollowedValue<Dialer>>>,
    pings: Pings,
) -> Result<Channel, AddressError> {
    let scheme = if tls.is_some() { "https" } else { "http" };
    let origin = origin(scheme, &authority(address, name))?;
    let mut endpoint = endpoint(address)?.origin(origin);
    if pings == Pings::Sent {
        endpoint = endpoint
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(true);
    }
    let current = Arc::new(Mutex::new(open(&endpoint, tls.as_ref().map(|tls| tls.get()))));
    // The service is cloned for each call.
    let endpoint = Arc::new(endpoint);
    Ok(BoxCloneSyncService::new(tower::service_fn(move |request: http::Request<Body>| {
        let mut current = current.lock().expect("no code panics under this lock");
        let tls = tls.as_ref().map(|tls| tls.get());
        if !current.is_current(tls.as_ref()) {
            *current = open(&endpoint, tls);
        }
        current.channel.clone().oneshot(request)
    })))
}

fn open(endpoint: &Endpoint, tls: Option<Arc<Dialer>>) -> OpenChannel {
    let dialer = tls.clone();
    let failure = LastError::default();
    let noted = failure.clone();
    let connector = tower::service_fn(move |uri: http::Uri| {
        let tls = dialer.clone();
        let failure = noted.clone();
        async move {
            let address = uri.authority().map(http::uri::Authority::as_str).unwrap_or_default();
            connect(address, tls.as_deref(), failure).await.map(TokioIo::new)
        }
    });
    let channel = endpoint.connect_with_connector_lazy(connector);
    let channel =
        channel.map_err(move |error| failure.explain(error)).map_result(|response| only_grpc(response?));
    let channel = BoxCloneSyncService::new(CallEnd::Client.traced(channel));
    OpenChannel { channel, tls, opened_at: Instant::now() }
}

/// Returns `host:port` with another host, if one is given.
fn authority(address: &str, name: Option<&str>) -> String {
    match (name, address.rsplit_once(':')) {
        (Some(name), Some((_, port))) if name.parse::<Ipv6Addr>().is_ok() => format!("[{name}]:{port}"),
        (Some(name), Some((_, port))) => format!("{name}:{port}"),
        _ => address.to_owned(),
    }
}

async fn connect(address: &str, tls: Option<&Dialer>, failure: LastError) -> io::Result<PeerConnection> {
    failure.set(Some("no connection in time".to_owned()));
    let link = match tls {
        Some(tls) => tls.connect(address).await,
        None => tcp::connect(address).await.map(PeerConnection::plain),
    };
    let link = link.inspect_err(|error| failure.set(Some(explain(error))))?;
    let has_tls = tls.is_some();
    // A server that refuses the certificate of its caller says so after the handshake.
    let hung_up = if has_tls {
        "it hung up after the TLS handshake: check whether it takes the certificate of tls.cert_file"
    } else {
        "it hung up at once: set tls if it speaks TLS"
    };
    failure.set(Some(hung_up.to_owned()));
    Ok(link.noticing(move |read| match read {
        Ok([ALERT_RECORD, ..]) if !has_tls => failure.set(Some("it speaks TLS: set tls".to_owned())),
        Ok([]) => {}
        Ok(_) => failure.set(None),
        Err(error) => failure.set(Some(explain(error))),
    }))
}
