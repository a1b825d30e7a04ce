//! Limits concurrent calls to a public service: requests wait for a permit with their bodies unread, and time out.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use http::{Request, Response};
use tokio::sync::Semaphore;
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tower::{Service, ServiceExt as _};

/// How many requests are read and answered concurrently: at the maximum size they use 1 GiB together.
const CONCURRENT_CALLS_MAX: usize = 16;
/// The timeout of one request, including its body.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A service whose calls wait for a permit. Clones share the permits.
#[derive(Clone, Debug)]
pub struct ConcurrencyLimited<S> {
    service: S,
    permits: Arc<Semaphore>,
}

impl<S> ConcurrencyLimited<S> {
    /// Wraps a service in the limit.
    pub fn new(service: S) -> Self {
        Self { service, permits: Arc::new(Semaphore::new(CONCURRENT_CALLS_MAX)) }
    }
}

impl<S: NamedService> NamedService for ConcurrencyLimited<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for ConcurrencyLimited<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let service = self.service.clone();
        let permits = Arc::clone(&self.permits);
        Box::pin(async move {
            let _permit = permits.acquire_owned().await.expect("the semaphore is never closed");
            let answer = tokio::time::timeout(TIMEOUT, service.oneshot(request)).await;
            answer.unwrap_or_else(|_| {
                let reason = format!("the request took longer than {} seconds", TIMEOUT.as_secs());
                Ok(Status::deadline_exceeded(reason).into_http())
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn requests_without_end_give_their_places_back() {
        let service = tower::service_fn(async |request: Request<Body>| {
            if request.uri().path() == "/endless" {
                std::future::pending::<()>().await;
            }
            Ok::<_, Infallible>(Response::new(Body::empty()))
        });
        let in_turn = ConcurrencyLimited::new(service);
        let ask = |path: &str| {
            let request = Request::builder().uri(path).body(Body::empty()).expect("a request");
            in_turn.clone().oneshot(request)
        };
        let (endless, good) =
            futures::join!(join_all((0..CONCURRENT_CALLS_MAX).map(|_| ask("/endless"))), ask("/good"));
        for answer in endless {
            assert_eq!(answer.expect("an answer").headers()["grpc-status"], "4");
        }
        assert!(!good.expect("an answer").headers().contains_key("grpc-status"));
    }
}
