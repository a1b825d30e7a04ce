//! How requests reach a bucket whose address stands for many servers.
//!
//! - A read without a response after [`HEDGE_AFTER`] is sent again on a new connection, a few times. The first attempt goes on, so a slow bucket
//!   still works. Writes are never sent twice here.
//! - When that hedge wins, or a request times out, the idle connections are closed: they may lead to the same dead server.
//! - Large uploads go through `upload`.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::select_ok;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use tokio::sync::{OnceCell, Semaphore};

use super::upload::{UploadSettings, Uploader};

/// How long a read waits for the start of its response before it is hedged.
const HEDGE_AFTER: Duration = Duration::from_secs(2);
/// How often one read is hedged: a load balancer may choose the dead server again.
const HEDGES_PER_READ_MAX: u32 = 3;
/// The maximum number of hedges at once, so that a bucket that is slow for all gets little more load.
const HEDGES_MAX: usize = 16;
/// A request with a longer body counts as a large upload.
const SMALL_BODY_BYTES_MAX: usize = 64 << 10;

/// Creates the HTTP client of a bucket.
#[derive(Debug)]
pub(super) struct BucketConnector {
    pub(super) uploads: UploadSettings,
}

#[derive(Debug)]
struct BucketTransport {
    options: ClientOptions,
    uploads: UploadSettings,
    /// Replacing them closes their idle connections; requests in flight go on.
    pools: Mutex<Arc<ConnectionPools>>,
    /// Keeps no connection.
    unpooled: OnceCell<HttpClient>,
    hedges: Semaphore,
}

/// Clients with idle connections. Each is made at its first use, since that reads the system's certificates.
#[derive(Debug, Default)]
struct ConnectionPools {
    usual: OnceCell<HttpClient>,
    uploads: OnceCell<Uploader>,
}

impl HttpConnector for BucketConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        // This one is made at once, so that invalid options are reported at the start.
        let usual = ReqwestConnector::default().connect(options)?;
        let pools = ConnectionPools { usual: usual.into(), uploads: OnceCell::new() };
        Ok(HttpClient::new(BucketTransport {
            options: options.clone(),
            uploads: self.uploads.clone(),
            pools: Mutex::new(Arc::new(pools)),
            unpooled: OnceCell::new(),
            hedges: Semaphore::new(HEDGES_MAX),
        }))
    }
}

#[async_trait]
impl HttpService for BucketTransport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let pools = Arc::clone(&self.pools.lock().expect("no code panics under this lock"));
        let response = if request.method().is_safe() {
            self.read(&pools, request).await
        } else if request.body().content_length() > SMALL_BODY_BYTES_MAX {
            pools.uploads.get_or_try_init(|| Uploader::new(self.uploads.clone())).await?.send(request).await
        } else {
            self.send(&pools, request).await
        };
        if response.as_ref().is_err_and(|error| error.kind() == HttpErrorKind::Timeout) {
            self.discard(&pools);
        }
        response
    }
}

impl BucketTransport {
    async fn send(&self, pools: &ConnectionPools, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let client = pools.usual.get_or_try_init(|| make_client(self.options.clone())).await?;
        client.execute(request).await
    }

    async fn read(
        &self,
        pools: &Arc<ConnectionPools>,
        request: HttpRequest,
    ) -> Result<HttpResponse, HttpError> {
        let hedges = async {
            tokio::time::sleep(HEDGE_AFTER).await;
            select_ok((0..HEDGES_PER_READ_MAX).map(|earlier| Box::pin(self.hedge(request.clone(), earlier))))
                .await
        };
        tokio::select! {
            biased;
            response = self.send(pools, request.clone()) => response,
            // A hedge that fails leaves the first attempt running.
            Ok((response, _)) = hedges => {
                self.discard(pools);
                Ok(response)
            }
        }
    }

    async fn hedge(&self, request: HttpRequest, earlier: u32) -> Result<HttpResponse, HttpError> {
        tokio::time::sleep(HEDGE_AFTER * earlier).await;
        let _permit = self.hedges.acquire().await.expect("the semaphore is never closed");
        let options = self.options.clone().with_pool_max_idle_per_host(0);
        self.unpooled.get_or_try_init(|| make_client(options)).await?.execute(request).await
    }

    /// Closes the idle connections, unless another request has done so since these pools were taken.
    fn discard(&self, pools: &Arc<ConnectionPools>) {
        let mut current = self.pools.lock().expect("no code panics under this lock");
        if Arc::ptr_eq(&current, pools) {
            tracing::info!("a connection to the object store was silent; closing the idle ones");
            *current = Arc::default();
        }
    }
}

async fn make_client(options: ClientOptions) -> Result<HttpClient, HttpError> {
    let client = service::blocking(move || ReqwestConnector::default().connect(&options)).await;
    let client = client.map_err(|error| HttpError::new(HttpErrorKind::Connect, error))?;
    client.map_err(|error| HttpError::new(HttpErrorKind::Connect, error))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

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
            for number in 0.. {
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
        BucketConnector { uploads }.connect(&options.with_read_timeout(silence_max)).unwrap()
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
}
