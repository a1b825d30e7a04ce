//! Calls that an ingester passes on, for a caller whose own link to a peer does not work.
//!
//! A relayed call is the usual one, with `PREFIX` before its path and the peer's address in a header. The relay reads no
//! message, so streams pass too. It names the caller's role to the peer, and so the call gets no rights from the relay.
//!
//! Not here: when a relay is used, and which one.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderName, HeaderValue, Request, Response, Uri};
use http_body::Frame;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tower::util::BoxCloneSyncService;
use tower::{Service, ServiceExt as _};

use crate::connect::{AddressError, Channel, ChannelError, Connector};
use crate::guard::GrpcCaller;

/// The beginning of the path of a relayed call.
pub(crate) const PREFIX: &str = "/norn.relay.v1.Relay";
/// The header with the role of the original caller, if it has a certificate.
pub(crate) const CALLER_ROLE: HeaderName = HeaderName::from_static("norn-relayed-role");
/// The header with the peer's address.
const PEER: HeaderName = HeaderName::from_static("norn-relay-to");
/// Marks a response as the peer's, and not the relay's own.
const FROM_PEER: HeaderName = HeaderName::from_static("norn-relayed");

/// Returns a channel to `peer` through the channel to a relay. If the relay fails, the peer looks unreachable.
pub fn relayed(relay: Channel, peer: &str) -> Channel {
    let peer = HeaderValue::from_str(peer).ok();
    let addressed = relay.map_request(move |mut request: Request<Body>| {
        // A relay refuses a request that either step leaves out.
        if let Ok(uri) = Uri::try_from(format!("{PREFIX}{}", request.uri().path())) {
            *request.uri_mut() = uri;
        }
        request.headers_mut().extend(peer.clone().map(|peer| (PEER, peer)));
        request
    });
    BoxCloneSyncService::new(addressed.map_result(|response| only_from_peer(response?)))
}

fn only_from_peer(response: Response<Body>) -> Result<Response<Body>, ChannelError> {
    if response.headers().contains_key(FROM_PEER) {
        return Ok(response);
    }
    let status = Status::from_header_map(response.headers());
    let reason = status.as_ref().map_or("no reason given", Status::message);
    Err(ChannelError::new(format!("the relay did not pass the call on: {reason}")))
}

/// The service that passes calls on.
#[derive(Clone)]
pub struct RelayService {
    connector: Connector,
    is_peer: Arc<dyn Fn(&str) -> bool + Send + Sync>,
    shutdown: CancellationToken,
}

/// The peer's response on its way to the caller.
struct RelayedBody {
    inner: Body,
    shutdown: Pin<Box<WaitForCancellationFutureOwned>>,
}

/// Why a call was not passed on.
#[derive(Debug, thiserror::Error)]
enum RelayError {
    #[error("the call has no cluster key")]
    NoKey,
    #[error("only calls between members are relayed")]
    Method,
    #[error("{0:?} is not the address of a member")]
    UnknownPeer(String),
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error(transparent)]
    Call(#[from] ChannelError),
}

impl RelayService {
    /// Creates a relay that calls only the addresses that `is_peer` accepts. Its streams break at `shutdown`.
    pub fn new(
        connector: &Connector,
        is_peer: impl Fn(&str) -> bool + Send + Sync + 'static,
        shutdown: CancellationToken,
    ) -> Self {
        // A caller that stops reading must not fill the window of a connection that Raft uses.
        Self { connector: connector.with_own_connections(), is_peer: Arc::new(is_peer), shutdown }
    }

    async fn pass_on(self, request: Request<Body>) -> Result<Response<Body>, RelayError> {
        let (mut parts, body) = request.into_parts();
        let caller = parts.extensions.remove::<GrpcCaller>();
        if self.connector.has_key() && caller.is_some_and(|caller| !caller.has_key) {
            return Err(RelayError::NoKey);
        }
        let path = parts.uri.path().strip_prefix(PREFIX);
        let method = crate::METHODS.into_iter().find(|method| Some(*method) == path);
        let method = method.ok_or(RelayError::Method)?;
        let peer = parts.headers.remove(PEER);
        let peer = peer.as_ref().and_then(|peer| peer.to_str().ok()).unwrap_or_default();
        if !(self.is_peer)(peer) {
            return Err(RelayError::UnknownPeer(peer.to_owned()));
        }
        parts.uri = Uri::from_static(method);
        parts.extensions.clear();
        parts.headers.remove(CALLER_ROLE);
        if let Some(role) = caller.and_then(|caller| caller.role) {
            parts.headers.insert(CALLER_ROLE, HeaderValue::from_static(role));
        }
        let call = self.connector.channel(peer)?.oneshot(Request::from_parts(parts, body));
        let mut response = call.await?;
        response.headers_mut().insert(FROM_PEER, HeaderValue::from_static("true"));
        let shutdown = Box::pin(self.shutdown.cancelled_owned());
        Ok(response.map(|inner| Body::new(RelayedBody { inner, shutdown })))
    }
}

impl http_body::Body for RelayedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.shutdown.as_mut().poll(context).is_ready() {
            return Poll::Ready(Some(Err(Status::unavailable("the relay is stopping"))));
        }
        // A new error, since HTTP/2 would pass on the code of the first one, and some codes read as a normal end.
        Pin::new(&mut self.inner).poll_frame(context).map_err(|error| Status::unavailable(error.message()))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }
}

impl NamedService for RelayService {
    const NAME: &'static str = PREFIX.split_at(1).1;
}

impl Service<Request<Body>> for RelayService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let passed = self.clone().pass_on(request);
        Box::pin(async {
            Ok(passed.await.unwrap_or_else(|error| Status::unavailable(service::chain(&error)).into_http()))
        })
    }
}

#[cfg(test)]
mod tests {
    use tonic::service::Routes;

    use super::*;

    const STATUS: &str = "/norn.control.v1.Control/Status";

    /// Calls through a relay. The peer answers with the path and the headers that it got.
    async fn call(peer: &str, path: &str, caller: GrpcCaller) -> Result<Response<Body>, String> {
        let echo = tower::service_fn(async |request: Request<Body>| {
            let mut response = Response::new(Body::empty());
            *response.headers_mut() = request.headers().clone();
            response.headers_mut().insert("path", request.uri().path().parse().unwrap());
            Ok::<_, ChannelError>(response)
        });
        let connector = Connector::dialing(move |_| Ok(BoxCloneSyncService::new(echo)));
        let service = RelayService::new(&connector, |address| address == "peer:1", CancellationToken::new());
        connector.serve_in_process("relay:1", Routes::new(service));
        let request = Request::post(path).header(CALLER_ROLE, "ingester").extension(caller);
        let channel = relayed(connector.channel("relay:1").unwrap(), peer);
        channel.oneshot(request.body(Body::empty()).unwrap()).await.map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn a_call_keeps_its_role_and_reaches_only_the_methods_of_members() {
        let scraper = GrpcCaller { has_key: true, role: Some("scraper") };
        let response = call("peer:1", STATUS, scraper).await.unwrap();
        assert_eq!(response.headers()["path"], STATUS);
        assert_eq!(response.headers()[CALLER_ROLE], "scraper");
        let refusal = call("stranger:1", STATUS, scraper).await.unwrap_err();
        assert!(refusal.ends_with("is not the address of a member"), "{refusal}");
        let export = format!("/{}/Export", crate::guard::OTLP_SERVICE);
        for path in [export, format!("{PREFIX}{STATUS}")] {
            let refusal = call("peer:1", &path, scraper).await.unwrap_err();
            assert!(refusal.ends_with("only calls between members are relayed"), "{refusal}");
        }
    }
}
