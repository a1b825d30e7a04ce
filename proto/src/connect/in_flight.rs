//! Counts the calls of each connection until their responses end, so that a full listener evicts only idle connections.

use std::convert::Infallible;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use http::{Request, Response};
use http_body_util::BodyExt as _;
use service::connection_limit::ConnectionActivity;
use tonic::body::Body;
use tonic::service::Routes;
use tower::Service;

use crate::link::PeerIdentity;

/// Routes whose calls are counted.
#[derive(Clone)]
pub(super) struct CountedCalls(pub(super) Routes);

impl Service<Request<Body>> for CountedCalls {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Service::<Request<Body>>::poll_ready(&mut self.0, context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let activity = request.extensions().get::<PeerIdentity>().and_then(|peer| peer.activity.as_ref());
        let in_flight = activity.map(ConnectionActivity::begin_request);
        let response = self.0.call(request);
        // The body owns this closure, and with it the count.
        let hold = move |status: tonic::Status| {
            let _held = &in_flight;
            status
        };
        Box::pin(async move { Ok(response.await?.map(|body| Body::new(body.map_err(hold)))) })
    }
}
