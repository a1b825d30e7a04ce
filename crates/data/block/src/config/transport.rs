//! How requests reach a bucket whose address stands for many servers.
//!
//! - A read without a response after [`HEDGE_AFTER`] is sent again on a new connection, a few times. The first attempt goes on, so a slow bucket
//!   still works. Writes are never sent twice here.
//! - A listing or a refusal counts as a response once it is complete: see `response`. The body of an object is passed on as it
//!   arrives, and is hedged if it stops or trickles: see `body`.
//! - A hedge that is refused does not win, and none is sent for [`OVERLOAD_PAUSE`] after the store said that it is overloaded.
//! - When a hedge wins, or a request times out, the idle connections are closed: they may lead to the same dead server.
//!   They are also closed after 401, 403 and 5xx, when `ca_file` changes, and with age.
//! - Large uploads go through `upload`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::FuturesUnordered;
use futures::{StreamExt as _, TryFutureExt as _};
use http_body_util::BodyExt as _;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
    HttpService, ReqwestConnector,
};
use reqwest::StatusCode;
use reqwest::header::{ETAG, HeaderValue};
use service::files::FollowedValue;
use service::tcp::{CONNECTION_AGE_MAX, ends_connection};
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::body::{BodyPieces, HedgedBody};
use super::refusal::{find_secrets, hide_in_refusal};
use super::response::ExpectedBody;
use super::upload::{UploadSettings, Uploader};

/// How long a read waits for its response, or for more of an object, before it is hedged.
pub(super) const HEDGE_AFTER: Duration = Duration::from_secs(2);
/// How often a response is hedged, and then its object: a load balancer may choose the dead server again.
pub(super) const HEDGES_PER_READ_MAX: u32 = 3;
/// The maximum number of hedges at once, so that a bucket that is slow for all gets little more load.
const HEDGES_MAX: usize = 16;
/// How long hedges wait after a status 429 or 503.
const OVERLOAD_PAUSE: Duration = Duration::from_secs(5);
/// The age at which connections end once one of them had a refusal. The library closes only all together, and a store that
/// refuses many requests must not get a round of handshakes for each.
const REFUSED_AGE_MAX: Duration = Duration::from_secs(5);
/// A request with a longer body counts as a large upload.
const SMALL_BODY_BYTES_MAX: usize = 64 << 10;

/// Hands the bucket's library a client that is made already.
#[derive(Debug)]
pub(super) struct BucketConnector(pub(super) HttpClient);

/// What new connections are opened with.
#[derive(Debug)]
pub(super) struct TransportSettings {
    pub(super) options: ClientOptions,
    pub(super) uploads: UploadSettings,
}

/// The HTTP client of a bucket. Clones share everything.
#[derive(Clone, Debug)]
pub(super) struct BucketTransport {
    settings: Arc<FollowedValue<TransportSettings>>,
    /// Replacing them closes their idle connections; requests in flight go on.
    pools: Arc<Mutex<Arc<ConnectionPools>>>,
    hedges: Arc<Semaphore>,
    overloaded_until: Arc<Mutex<Instant>>,
}

/// Clients with idle connections. Each is made at its first use, since that reads the system's certificates.
#[derive(Debug)]
struct ConnectionPools {
    settings: Arc<TransportSettings>,
    created_at: Instant,
    was_refused: AtomicBool,
    usual: OnceCell<HttpClient>,
    uploads: OnceCell<Uploader>,
    /// Keeps no connection.
    unpooled: OnceCell<HttpClient>,
}

impl HttpConnector for BucketConnector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(self.0.clone())
    }
}

impl ConnectionPools {
    fn new(settings: Arc<TransportSettings>) -> Self {
        Self {
            settings,
            created_at: Instant::now(),
            was_refused: AtomicBool::new(false),
            usual: OnceCell::new(),
            uploads: OnceCell::new(),
            unpooled: OnceCell::new(),
        }
    }

    fn is_expired(&self) -> bool {
        let age_max =
            if self.was_refused.load(Ordering::Relaxed) { REFUSED_AGE_MAX } else { CONNECTION_AGE_MAX };
        self.created_at.elapsed() >= age_max
    }

    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let expected = ExpectedBody::for_request(&request);
        let secrets = find_secrets(&request);
        let response = if request.body().content_length() > SMALL_BODY_BYTES_MAX {
            let uploader =
                self.uploads.get_or_try_init(|| Uploader::new(self.settings.uploads.clone())).await?;
            uploader.send(request).await?
        } else {
            let client = self.usual.get_or_try_init(|| make_client(self.settings.options.clone())).await?;
            client.execute(request).await?
        };
        expected.complete(hide_in_refusal(response, secrets)).await
    }

    async fn send_unpooled(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let expected = ExpectedBody::for_request(&request);
        let secrets = find_secrets(&request);
        let options = self.settings.options.clone().with_pool_max_idle_per_host(0);
        let client = self.unpooled.get_or_try_init(|| make_client(options)).await?;
        expected.complete(hide_in_refusal(client.execute(request).await?, secrets)).await
    }
}

#[async_trait]
impl HttpService for BucketTransport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let pools = self.current_pools().await;
        let response = if request.method().is_safe() {
            let response = self.read(&pools, &request).await;
            response.map(|response| self.hedge_object(&pools, request, response))
        } else {
            pools.send(request).await
        };
        match &response {
            Ok(response) => {
                self.note_overload(response.status());
                pools.was_refused.fetch_or(ends_connection(response.status()), Ordering::Relaxed);
            }
            Err(error) if error.kind() == HttpErrorKind::Timeout => self.discard(&pools),
            Err(_) => {}
        }
        response
    }
}

impl BucketTransport {
    /// Creates a client without connections.
    pub(super) fn open(settings: FollowedValue<TransportSettings>) -> object_store::Result<HttpClient> {
        let mut pools = ConnectionPools::new(settings.get());
        // This one is made at once, so that invalid options are reported at the start.
        pools.usual = ReqwestConnector::default().connect(&pools.settings.options)?.into();
        Ok(HttpClient::new(Self {
            settings: Arc::new(settings),
            pools: Arc::new(Mutex::new(Arc::new(pools))),
            hedges: Arc::new(Semaphore::new(HEDGES_MAX)),
            overloaded_until: Arc::new(Mutex::new(Instant::now())),
        }))
    }

    async fn current_pools(&self) -> Arc<ConnectionPools> {
        let settings = self.settings.refresh().await;
        let mut pools = self.pools.lock().expect("no code panics under this lock");
        if pools.is_expired() || !Arc::ptr_eq(&pools.settings, &settings) {
            *pools = Arc::new(ConnectionPools::new(settings));
        }
        Arc::clone(&pools)
    }

    async fn read(
        &self,
        pools: &Arc<ConnectionPools>,
        request: &HttpRequest,
    ) -> Result<HttpResponse, HttpError> {
        let hedges = async {
            let mut open = FuturesUnordered::new();
            let mut sent = 0;
            loop {
                let next_turn = async {
                    tokio::time::sleep(HEDGE_AFTER).await;
                    self.wait_for_permit().await
                };
                tokio::select! {
                    permit = next_turn, if sent < HEDGES_PER_READ_MAX => {
                        open.push(self.hedge(pools, request.clone(), permit));
                        sent += 1;
                    }
                    Some(outcome) = open.next() => if outcome.is_some() { return outcome },
                    else => return None,
                }
            }
        };
        tokio::select! {
            biased;
            response = pools.send(request.clone()) => response,
            // Hedges that fail leave the first attempt running.
            Some((response, _permit)) = hedges => {
                self.discard(pools);
                Ok(response)
            }
        }
    }

    /// Lets hedges complete the body of a response, if that is an object.
    fn hedge_object(
        &self,
        pools: &Arc<ConnectionPools>,
        request: HttpRequest,
        response: HttpResponse,
    ) -> HttpResponse {
        let is_object = ExpectedBody::for_request(&request).is_object(response.status());
        // Without an ETag nothing says that a hedge has the same bytes.
        let Some(version) = find_version(&response).filter(|_| is_object) else { return response };
        let send_hedge = {
            let transport = self.clone();
            let pools = Arc::clone(pools);
            move || {
                let pieces =
                    transport.clone().hedge_body(Arc::clone(&pools), request.clone(), version.clone());
                pieces.try_flatten_stream().boxed()
            }
        };
        let transport = self.clone();
        let pools = Arc::clone(pools);
        let (head, body) = response.into_parts();
        let hedged = HedgedBody::new(body.bytes_stream(), send_hedge, move || transport.discard(&pools));
        let body = reqwest::Body::wrap_stream(hedged.into_pieces())
            .map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error));
        HttpResponse::from_parts(head, HttpResponseBody::new(body))
    }

    /// Reads an object again, unless it has changed.
    async fn hedge_body(
        self,
        pools: Arc<ConnectionPools>,
        request: HttpRequest,
        version: (StatusCode, HeaderValue),
    ) -> Result<BodyPieces, HttpError> {
        let permit = self.wait_for_permit().await;
        match self.hedge(&pools, request, permit).await {
            Some((response, permit)) if find_version(&response).as_ref() == Some(&version) => {
                let pieces = response.into_body().bytes_stream().inspect(move |_| {
                    let _held_until_the_end = &permit;
                });
                Ok(pieces.boxed())
            }
            _ => Err(HttpError::new_boxed(HttpErrorKind::Interrupted, "the hedge got no such object".into())),
        }
    }

    /// Returns when another hedge may be sent.
    async fn wait_for_permit(&self) -> OwnedSemaphorePermit {
        loop {
            let permit =
                Arc::clone(&self.hedges).acquire_owned().await.expect("the semaphore is never closed");
            if *self.overloaded_until.lock().expect("no code panics under this lock") <= Instant::now() {
                return permit;
            }
            drop(permit);
            tokio::time::sleep(HEDGE_AFTER).await;
        }
    }

    /// Returns the response and the permit, unless the hedge fails or is refused.
    async fn hedge(
        &self,
        pools: &ConnectionPools,
        request: HttpRequest,
        permit: OwnedSemaphorePermit,
    ) -> Option<(HttpResponse, OwnedSemaphorePermit)> {
        let response = pools.send_unpooled(request).await.ok()?;
        let status = response.status();
        self.note_overload(status);
        let is_refusal = ends_connection(status)
            || matches!(status, StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS);
        (!is_refusal).then_some((response, permit))
    }

    fn note_overload(&self, status: StatusCode) {
        if matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
            *self.overloaded_until.lock().expect("no code panics under this lock") =
                Instant::now() + OVERLOAD_PAUSE;
        }
    }

    /// Closes the idle connections, unless another request has done so since these pools were taken.
    fn discard(&self, pools: &Arc<ConnectionPools>) {
        let mut current = self.pools.lock().expect("no code panics under this lock");
        if Arc::ptr_eq(&current, pools) {
            tracing::info!("a connection to the object store was silent or slow; closing the idle ones");
            *current = Arc::new(ConnectionPools::new(self.settings.get()));
        }
    }
}

/// Returns what two responses to one request have in common if their bodies are equal.
fn find_version(response: &HttpResponse) -> Option<(StatusCode, HeaderValue)> {
    Some((response.status(), response.headers().get(ETAG)?.clone()))
}

async fn make_client(options: ClientOptions) -> Result<HttpClient, HttpError> {
    let client = service::blocking(move || ReqwestConnector::default().connect(&options)).await;
    let client = client.map_err(|error| HttpError::new(HttpErrorKind::Connect, error))?;
    client.map_err(|error| HttpError::new(HttpErrorKind::Connect, error))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// The pause of the server after each piece of a body.
    const PIECE_PAUSE: Duration = Duration::from_millis(50);
    const PIECE_BYTES: usize = 64 << 10;

    /// Starts a server that answers with the number of the connection, unless that is below `dead_below`. Returns its URL.
    async fn start(dead_below: Arc<AtomicUsize>) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        tokio::spawn(async move {
            for number in 0..usize::MAX {
                tokio::spawn(serve(listener.accept().await.unwrap().0, number, Arc::clone(&dead_below)));
            }
        });
        url
    }

    async fn serve(stream: TcpStream, number: usize, dead_below: Arc<AtomicUsize>) {
        let mut stream = BufReader::new(stream);
        let mut line = String::new();
        let mut body_bytes = 0;
        while let Ok(1..) = stream.read_line(&mut line).await {
            if let Some(length) = line.strip_prefix("content-length: ") {
                body_bytes = length.trim().parse().unwrap();
            } else if line == "\r\n" && number >= dead_below.load(Ordering::Relaxed) {
                for _ in 0..std::mem::take(&mut body_bytes) / PIECE_BYTES {
                    stream.read_exact(&mut vec![0; PIECE_BYTES]).await.unwrap();
                    tokio::time::sleep(PIECE_PAUSE).await;
                }
                let response = format!("HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\n{number:3}");
                // The client may have taken the response of another connection.
                drop(stream.write_all(response.as_bytes()).await);
            }
            line.clear();
        }
    }

    fn client(silence_max: Duration) -> HttpClient {
        let options = ClientOptions::new().with_allow_http(true).with_timeout_disabled();
        let uploads = UploadSettings {
            silence_max,
            allows_http: true,
            accepts_any_certificate: false,
            authorities: Vec::new(),
        };
        let options = options.with_read_timeout(silence_max);
        let settings = FollowedValue::new::<HttpError>("settings", move |_| {
            Ok(TransportSettings { options: options.clone(), uploads: uploads.clone() })
        });
        BucketTransport::open(settings.unwrap()).unwrap()
    }

    /// Returns the number of the connection that answered.
    async fn ask(
        client: &HttpClient,
        method: &str,
        url: &str,
        body_bytes: usize,
    ) -> Result<usize, HttpError> {
        let mut request = HttpRequest::new(vec![0; body_bytes].into());
        *request.uri_mut() = url.parse().unwrap();
        *request.method_mut() = method.parse().unwrap();
        let body = client.execute(request).await?.into_body().bytes().await?;
        Ok(std::str::from_utf8(&body).unwrap().trim().parse().unwrap())
    }

    #[tokio::test]
    async fn a_read_on_a_silent_connection_is_answered_on_a_new_one() {
        let dead_below = Arc::new(AtomicUsize::new(0));
        let url = start(Arc::clone(&dead_below)).await;
        let client = client(Duration::from_secs(30));
        let reads =
            futures::future::try_join_all((0..4).map(|_| ask(&client, "GET", &url, 0))).await.unwrap();
        let first_new = reads.into_iter().max().unwrap() + 1;
        // The first hedge finds a dead server too.
        dead_below.store(first_new + 1, Ordering::Relaxed);
        assert!(ask(&client, "GET", &url, 0).await.unwrap() >= first_new);
        // A write is not hedged, so it would time out on one of the other dead connections.
        assert!(ask(&client, "PUT", &url, 0).await.unwrap() >= first_new);
    }

    #[tokio::test]
    async fn a_write_is_sent_once() {
        let url = start(Arc::new(AtomicUsize::new(1))).await;
        let error = ask(&client(HEDGE_AFTER + Duration::from_millis(500)), "PUT", &url, 0).await.unwrap_err();
        assert_eq!(error.kind(), HttpErrorKind::Timeout);
    }

    #[tokio::test]
    async fn a_slow_upload_may_take_longer_than_a_silence() {
        let url = start(Arc::default()).await;
        assert_eq!(ask(&client(4 * PIECE_PAUSE), "PUT", &url, 16 * PIECE_BYTES).await.unwrap(), 0);
    }

    /// Reads a request without a body, and answers it with a status and a number.
    async fn respond(stream: &mut TcpStream, status: u16, number: usize) {
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            request.push(stream.read_u8().await.unwrap());
        }
        let response = format!("HTTP/1.1 {status} X\r\ncontent-length: 3\r\n\r\n{number:3}");
        stream.write_all(response.as_bytes()).await.unwrap();
    }

    async fn check_refused_hedge(status: u16, pause_min: Duration) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let server = tokio::spawn(async move {
            let mut first = listener.accept().await.unwrap().0;
            let mut hedge = listener.accept().await.unwrap().0;
            let refused_at = Instant::now();
            respond(&mut hedge, status, 1).await;
            let _next_hedge = listener.accept().await.unwrap();
            let pause = refused_at.elapsed();
            respond(&mut first, 200, 0).await;
            pause
        });
        assert_eq!(ask(&client(Duration::from_secs(300)), "GET", &url, 0).await.unwrap(), 0, "{status}");
        assert!(server.await.unwrap() >= pause_min, "{status}");
    }

    #[tokio::test]
    async fn a_refused_hedge_does_not_win_and_overload_delays_the_next() {
        let cases =
            [(408, Duration::ZERO), (500, Duration::ZERO), (429, OVERLOAD_PAUSE), (503, OVERLOAD_PAUSE)];
        futures::future::join_all(cases.map(|(status, pause)| check_refused_hedge(status, pause))).await;
    }

    #[tokio::test]
    async fn a_connection_ends_after_a_refusal() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let mut first = listener.accept().await.unwrap().0;
            respond(&mut first, 503, 0).await;
            tokio::spawn(serve(first, 0, Arc::default()));
            serve(listener.accept().await.unwrap().0, 1, Arc::default()).await;
        });
        let client = client(Duration::from_secs(300));
        assert_eq!(ask(&client, "PUT", &url, 0).await.unwrap(), 0);
        tokio::time::pause();
        tokio::time::advance(REFUSED_AGE_MAX).await;
        tokio::time::resume();
        assert_eq!(ask(&client, "PUT", &url, 0).await.unwrap(), 1);
    }
}
