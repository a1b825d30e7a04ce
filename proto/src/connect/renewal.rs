//! Replaces the connection to a member when it has reached its age or the certificates have changed, without disturbing a call.
//!
//! 1. The first call after that starts a probe on a new connection, and itself still uses the old one.
//! 2. Once the peer has answered the probe, new calls use the new connection. If it does not, the old one stays for another
//!    period: an outage of DNS or a wrong certificate must not cut off a working cluster.
//! 3. The old connection closes when its last call has ended.
//!
//! Some streams never end. They all stay on one connection, or in time each would keep another one open.

use std::sync::{Arc, Mutex, MutexGuard, Weak};

use http_body_util::BodyExt as _;
use service::tcp::CONNECTION_AGE_MAX;
use tokio::time::{Instant, timeout};
use tonic::body::Body;
use tonic::transport::Endpoint;
use tonic::{Code, Status};
use tower::ServiceExt as _;
use tower::util::BoxCloneSyncService;
use tracing::{debug, warn};

use super::{CONNECT_TIMEOUT, CallCredentials, Channel, ChannelError, KEEPALIVE_TIMEOUT, open};
use crate::control::StatusRequest;
use crate::control::control_client::ControlClient;
use crate::relay;
use crate::tls::ClusterTls;

/// The methods whose streams last as long as both members do.
const ENDLESS_STREAMS: [&str; 5] = [
    "/norn.control.v1.Control/Watch",
    "/norn.ingest.v1.Ingest/Append",
    "/norn.notifications.v1.Notifications/Follow",
    "/norn.raft.v1.Raft/Heartbeats",
    "/norn.raft.v1.Raft/Stream",
];

/// The connections to one member.
pub(super) struct MemberConnections {
    endpoint: Endpoint,
    credentials: CallCredentials,
    state: Mutex<RenewalState>,
}

struct RenewalState {
    newest: Arc<Channel>,
    /// The channel of the endless streams, which own it.
    of_streams: Weak<Channel>,
    due_at: Instant,
    /// The certificates at the last attempt to renew.
    tls: Option<Arc<ClusterTls>>,
}

impl MemberConnections {
    pub(super) fn new(endpoint: Endpoint, credentials: CallCredentials) -> Arc<Self> {
        let state = RenewalState {
            newest: Arc::new(open(&endpoint, &credentials)),
            of_streams: Weak::new(),
            due_at: Instant::now() + CONNECTION_AGE_MAX,
            tls: credentials.tls.as_ref().map(|tls| tls.get()),
        };
        // Later connections may have no stream that keeps their pings going, and a dead one would hold up its next call.
        let endpoint = endpoint.keep_alive_while_idle(true);
        Arc::new(Self { endpoint, credentials, state: Mutex::new(state) })
    }

    pub(super) fn into_channel(self: Arc<Self>) -> Channel {
        BoxCloneSyncService::new(tower::service_fn(move |request| Arc::clone(&self).call(request)))
    }

    fn lock(&self) -> MutexGuard<'_, RenewalState> {
        self.state.lock().expect("no code panics under this lock")
    }

    async fn call(
        self: Arc<Self>,
        request: http::Request<Body>,
    ) -> Result<http::Response<Body>, ChannelError> {
        if self.claim_renewal() {
            // No call may wait for the probe, which has a time limit.
            tokio::spawn(Arc::clone(&self).renew());
        }
        let channel = self.choose_channel(request.uri().path());
        let response = Channel::clone(&channel).oneshot(request).await?;
        // The body owns this closure, and with it the channel.
        let hold = move |status: Status| {
            let _held = &channel;
            status
        };
        Ok(response.map(|body| Body::new(body.map_err(hold))))
    }

    fn choose_channel(&self, path: &str) -> Arc<Channel> {
        let mut state = self.lock();
        if !ENDLESS_STREAMS.contains(&path.strip_prefix(relay::PREFIX).unwrap_or(path)) {
            return Arc::clone(&state.newest);
        }
        let channel = state.of_streams.upgrade().unwrap_or_else(|| Arc::clone(&state.newest));
        state.of_streams = Arc::downgrade(&channel);
        channel
    }

    /// Returns whether a renewal is due, and if so begins the next period.
    fn claim_renewal(&self) -> bool {
        let mut state = self.lock();
        let tls = self.credentials.tls.as_ref().map(|tls| tls.get());
        let is_due = Instant::now() >= state.due_at
            || state.tls.as_ref().map(Arc::as_ptr) != tls.as_ref().map(Arc::as_ptr);
        if is_due {
            state.due_at = Instant::now() + CONNECTION_AGE_MAX;
            state.tls = tls;
        }
        is_due
    }

    async fn renew(self: Arc<Self>) {
        let channel = open(&self.endpoint, &self.credentials);
        let peer = self.endpoint.uri().authority().map(http::uri::Authority::as_str);
        match probe(channel.clone()).await {
            Ok(()) => {
                self.lock().newest = Arc::new(channel);
                debug!(peer, "renewed the connection to a member");
            }
            Err(status) => warn!(
                peer,
                error = status.message(),
                "cannot renew the connection to a member; keeping the old one"
            ),
        }
    }
}

/// Checks that the peer accepts calls on a channel. A handshake would not show that: TLS 1.3 refuses a client only after it.
async fn probe(channel: Channel) -> Result<(), Status> {
    let mut client = ControlClient::new(channel);
    let response = timeout(CONNECT_TIMEOUT + KEEPALIVE_TIMEOUT, client.status(StatusRequest {})).await;
    match response.map_err(|_| Status::deadline_exceeded("no response in time"))? {
        // Only ingesters have this method.
        Err(status) if status.code() != Code::Unimplemented => Err(status),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use bytes::Bytes;
    use futures::StreamExt as _;
    use futures::channel::mpsc;
    use http_body::Frame;
    use http_body_util::StreamBody;
    use tokio::net::TcpListener;

    use super::*;
    use crate::connect::{endpoint, incoming, server};
    use crate::link::PeerIdentity;
    use crate::tls::Acceptor;

    /// Returns the body of a request, and the port of its connection.
    async fn echo(request: http::Request<Body>) -> Result<http::Response<Body>, Infallible> {
        if request.uri().path().ends_with("/Status") {
            return Ok(Status::unimplemented("").into_http());
        }
        let port = request.extensions().get::<PeerIdentity>().unwrap().address.unwrap().port();
        let response =
            http::Response::builder().header("content-type", "application/grpc").header("port", port);
        Ok(response.body(request.into_body()).unwrap())
    }

    /// Starts a server that accepts only so many connections.
    async fn start(accepted: usize) -> Arc<MemberConnections> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = endpoint(&listener.local_addr().unwrap().to_string()).unwrap();
        let connections =
            incoming::<Acceptor>(listener, None, 16).take(accepted).chain(futures::stream::pending());
        tokio::spawn(server().serve_with_incoming(tower::service_fn(echo), connections));
        MemberConnections::new(endpoint, CallCredentials::default())
    }

    struct OpenCall {
        port: http::HeaderValue,
        sender: mpsc::UnboundedSender<Result<Frame<Bytes>, Status>>,
        response: Body,
    }

    async fn begin(member: &Arc<MemberConnections>, path: &str) -> OpenCall {
        let (sender, frames) = mpsc::unbounded();
        let request = http::Request::post(path).body(Body::new(StreamBody::new(frames))).unwrap();
        let response = Arc::clone(member).call(request).await.unwrap();
        OpenCall { port: response.headers()["port"].clone(), sender, response: response.into_body() }
    }

    #[tokio::test]
    async fn new_calls_leave_an_old_connection_and_running_ones_go_on() {
        let member = start(usize::MAX).await;
        let running = [begin(&member, ENDLESS_STREAMS[0]).await, begin(&member, "/short").await];
        let old_port = running[0].port.clone();
        assert_eq!(running[1].port, old_port);
        while begin(&member, "/short").await.port == old_port {
            // Only a running probe has another reference.
            if Arc::strong_count(&member) == 1 {
                member.lock().due_at = Instant::now();
            }
        }
        assert_eq!(begin(&member, ENDLESS_STREAMS[1]).await.port, old_port, "streams share a connection");
        for mut call in running {
            call.sender.unbounded_send(Ok(Frame::data("on".into()))).unwrap();
            assert_eq!(call.response.frame().await.unwrap().unwrap().into_data().unwrap(), "on");
        }
        assert_ne!(begin(&member, ENDLESS_STREAMS[0]).await.port, old_port, "its last stream has ended");
    }

    #[tokio::test]
    async fn a_connection_that_cannot_be_replaced_stays() {
        let member = start(1).await;
        let old_port = begin(&member, "/short").await.port;
        Arc::clone(&member).renew().await;
        assert_eq!(begin(&member, "/short").await.port, old_port);
    }
}
