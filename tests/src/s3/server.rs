//! The HTTP side: one thread, one connection a task, faults before and after the S3 service.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::header::CONTENT_LENGTH;
use http::{Method, Request, StatusCode};
use http_body_util::StreamBody;
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use s3s::auth::SimpleAuth;
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{Body, HttpError, HttpResponse, s3_error};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::counters::CountedRequest;
use super::operations::BucketOperations;
use super::{ACCESS_KEY, ResponseFault, SECRET_KEY, ServerParts};

/// Returns what the server's thread runs; everything that can fail is done before.
pub(super) fn prepare(
    listener: std::net::TcpListener,
    shared: Arc<ServerParts>,
    stop: CancellationToken,
) -> io::Result<impl FnOnce() + Send + 'static> {
    listener.set_nonblocking(true)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let listener = {
        let _entered = runtime.enter();
        TcpListener::from_std(listener)?
    };
    let mut builder = S3ServiceBuilder::new(BucketOperations::new(Arc::clone(&shared)));
    builder.set_auth(SimpleAuth::from_single(ACCESS_KEY, SECRET_KEY));
    let service = builder.build();
    Ok(move || runtime.block_on(accept(listener, service, shared, stop)))
}

async fn accept(
    listener: TcpListener,
    service: S3Service,
    shared: Arc<ServerParts>,
    stop: CancellationToken,
) {
    let mut connections = JoinSet::new();
    loop {
        let stream = tokio::select! {
            () = stop.cancelled() => return,
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => stream,
                // A client that went away before it was accepted.
                Err(_) => continue,
            },
        };
        let service = service.clone();
        let shared = Arc::clone(&shared);
        connections.spawn(async move {
            let response = service_fn(|request| respond(request, &service, &shared));
            // A broken connection is the client's business, and sometimes the fault that a test asked for.
            drop(http1::Builder::new().serve_connection(TokioIo::new(stream), response).await);
        });
    }
}

async fn respond(
    request: Request<Incoming>,
    service: &S3Service,
    shared: &ServerParts,
) -> Result<HttpResponse, HttpError> {
    tokio::time::sleep(shared.faults.current_delay()).await;
    if shared.faults.take_slow_down() {
        shared.counting.add(CountedRequest::Slowed, 1);
        let error = s3_error!(SlowDown, "Please reduce your request rate.");
        return error.to_http_response().map_err(|error| HttpError::from_std_error(Box::new(error)));
    }
    if let Err(error) = shared.faults.check_storage(request.method(), request.uri().path()) {
        return error.to_http_response().map_err(|error| HttpError::from_std_error(Box::new(error)));
    }
    let is_put = request.method() == Method::PUT;
    if is_put && shared.faults.refuses_put(request.headers()) {
        return s3_error!(AccessDenied)
            .to_http_response()
            .map_err(|error| HttpError::from_std_error(Box::new(error)));
    }
    let fault = shared.faults.take_response_fault();
    if let Some(ResponseFault::BadRequest(code)) = fault {
        let mut response = HttpResponse::new(Body::from(format!("<Error><Code>{code}</Code></Error>")));
        *response.status_mut() = StatusCode::BAD_REQUEST;
        return Ok(response);
    }
    let response = service.call(request.map(Body::from)).await?;
    if is_put && response.status().is_success() && shared.faults.take_drop() {
        shared.counting.add(CountedRequest::Dropped, 1);
        return Err(HttpError::from_std_error("dropped after commit, as the test wished".into()));
    }
    match fault {
        Some(fault) => spoil_body(response, fault).await,
        None => Ok(response),
    }
}

/// Sends the first half of a body, and the second as the fault says.
async fn spoil_body(response: HttpResponse, fault: ResponseFault) -> Result<HttpResponse, HttpError> {
    let (mut head, body) = response.into_parts();
    let mut first =
        http_body_util::BodyExt::collect(body).await.map_err(HttpError::from_std_error)?.to_bytes();
    head.headers.insert(CONTENT_LENGTH, first.len().into());
    let second = first.split_off(first.len() / 2);
    let rest = stream::iter(second).then(move |byte| async move {
        match fault {
            ResponseFault::Trickle => tokio::time::sleep(Duration::from_secs(1)).await,
            ResponseFault::Stall => std::future::pending::<()>().await,
            ResponseFault::Cut | ResponseFault::BadRequest(_) => {
                // The first half is sent meanwhile.
                tokio::task::yield_now().await;
                return Err(io::Error::other("cut, as the test wished"));
            }
        }
        Ok(Bytes::from(vec![byte]))
    });
    let frames = stream::iter([Ok(first)]).chain(rest).map_ok(Frame::data);
    Ok(HttpResponse::from_parts(head, Body::http_body_unsync(StreamBody::new(frames))))
}
