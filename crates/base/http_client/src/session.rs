//! Sends requests to one server at a time over one connection.
//!
//! A connection is reused only after its response was read to the end; any interruption closes it. So do the statuses
//! 401, 403 and 5xx, a change of the TLS files, and its age.
//!
//! Servers quote requests when they refuse them. So errors, and the body of a response with an error status, come without the
//! secrets of the request. Whoever shows a part of any other response hides [`HttpSession::secrets`] in it.

use std::io::Read;
use std::sync::Arc;

use bytes::Bytes;
use config::HttpUrl;
use config::secrets::SecretTexts;
use flate2::read::MultiGzDecoder;
use futures::future::BoxFuture;
use http::header::{
    AUTHORIZATION, CONTENT_ENCODING, EXPECT, HOST, HeaderMap, HeaderValue, LOCATION, PROXY_AUTHORIZATION,
};
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use model::ErrorReason;
use service::chain;
use tokio::sync::watch;

use crate::aws::{AwsSigner, SESSION_TOKEN};
use crate::client::HttpClientSettings;
use crate::connect::ClientConnection;
use crate::{HttpClientError, credentials};

/// How many redirects are followed, as in Go's client.
const REDIRECTS_MAX: usize = 10;

/// A request without its body.
#[derive(Clone, Debug)]
pub struct HttpRequestHead<'a> {
    /// Method of the request.
    pub method: Method,
    /// URL of the server and resource.
    pub url: &'a HttpUrl,
    /// Headers besides those of the configuration.
    pub headers: &'a HeaderMap,
    /// The body; may be empty.
    pub body: Bytes,
}

/// A response whose body is not read yet.
#[derive(Debug)]
pub struct HttpResponse {
    response: Response<Incoming>,
    connection: ClientConnection,
    method: Method,
    url: HttpUrl,
}

/// Sends requests one after another.
#[derive(Debug)]
pub struct HttpSession {
    client: Arc<HttpClientSettings>,
    pub(crate) kept: Option<ClientConnection>,
    receipt: Option<watch::Sender<bool>>,
    /// Those in the URL and the headers of the last request.
    secrets: SecretTexts,
}

impl HttpSession {
    /// Makes a session without a connection.
    pub fn new(client: Arc<HttpClientSettings>) -> Self {
        Self { client, kept: None, receipt: None, secrets: SecretTexts::default() }
    }

    /// Returns the secrets of the last request, except those in its body.
    pub fn secrets(&self) -> SecretTexts {
        let mut secrets = self.secrets.clone();
        let proxy = &self.client.config.proxy;
        proxy.http.iter().chain(&proxy.https).for_each(|url| secrets.add_url(url));
        for (name, values) in &proxy.connect_headers {
            values.iter().for_each(|value| secrets.add_header(name, value.expose().as_bytes()));
        }
        secrets
    }

    /// A redirect may have a secret in its path, and a proxy in its refusal.
    fn hide_secrets(&self, error: HttpClientError) -> HttpClientError {
        let HttpClientError::Request { method, url, reason } = error else { return error };
        let secrets = self.secrets();
        let shown = secrets.hide(&reason.to_string());
        let reason = if shown == reason.to_string() { reason } else { shown.into() };
        HttpClientError::Request { method, url: secrets.hide(&url), reason }
    }

    /// Sets `receipt` to true when a server begins to read the body of a later request (`100 Continue`). The body is sent
    /// without waiting for that.
    pub fn report_receipt(&mut self, receipt: watch::Sender<bool>) {
        self.receipt = Some(receipt);
    }

    fn with_receipt<B>(&self, mut request: Request<B>, body: &Bytes) -> Request<B> {
        if let Some(receipt) = self.receipt.clone().filter(|_| !body.is_empty()) {
            request.headers_mut().insert(EXPECT, HeaderValue::from_static("100-continue"));
            hyper::ext::on_informational(&mut request, move |_| {
                receipt.send_replace(true);
            });
        }
        request
    }

    /// Sends a request, and follows redirects if the configuration allows it. Cancel-safe: the next call opens a new connection.
    ///
    /// # Errors
    /// When there is no response; an error status counts as a response.
    pub async fn send(&mut self, request: HttpRequestHead<'_>) -> Result<HttpResponse, HttpClientError> {
        let authorization = credentials::authorization(&self.client).await?;
        let client = Arc::clone(&self.client);
        let response = self.send_with(request, authorization, client.signer.as_ref()).await;
        let response = response.map_err(|error| self.hide_secrets(error))?;
        if response.status() == StatusCode::UNAUTHORIZED {
            crate::oauth2::record_refusal(&client, std::time::Instant::now()).await;
        }
        Ok(response)
    }

    /// Sends a request on behalf of someone else: as [`send`](Self::send), but never with the configuration's `Authorization`.
    ///
    /// # Errors
    /// As [`send`](Self::send).
    pub async fn relay(&mut self, request: HttpRequestHead<'_>) -> Result<HttpResponse, HttpClientError> {
        self.send_with(request, None, None).await
    }

    /// Sends a request; `authorization` replaces that of the request.
    fn send_with<'a>(
        &'a mut self,
        request: HttpRequestHead<'a>,
        authorization: Option<HeaderValue>,
        mut signer: Option<&'a AwsSigner>,
    ) -> BoxFuture<'a, Result<HttpResponse, HttpClientError>> {
        Box::pin(async move {
            let mut own_headers = request.headers.clone();
            own_headers.extend(credentials::further(&self.client).await?);
            if let Some(authorization) = authorization {
                own_headers.insert(AUTHORIZATION, authorization);
            }
            self.secrets = SecretTexts::default();
            self.secrets.add_url(request.url);
            own_headers
                .iter()
                .for_each(|(name, value)| self.secrets.add_header(name.as_str(), value.as_bytes()));
            let mut headers = &own_headers;
            let mut url = request.url.clone();
            for _ in 0..=REDIRECTS_MAX {
                let requested =
                    PendingRequest { method: &request.method, url: &url, headers, body: &request.body };
                let response = match signer {
                    Some(signer) => self.send_signed(requested, signer).await?,
                    None => self.send_once(requested).await?,
                };
                let is_followed =
                    self.client.config.follow_redirects && is_repeated(response.status(), &request.method);
                let Some(location) = response.response.headers().get(LOCATION).filter(|_| is_followed) else {
                    return Ok(response);
                };
                let location = String::from_utf8_lossy(location.as_bytes()).into_owned();
                url = url
                    .join(&location)
                    .map_err(|error| failed(&request.method, &url, ErrorReason::from_cause(error)))?;
                // Credentials are only for the original host. Once a redirect has left it, they are not sent again.
                if !is_within(&url, request.url) {
                    headers = request.headers;
                    signer = None;
                }
            }
            Err(failed(&request.method, &url, format!("stopped after {REDIRECTS_MAX} redirects").into()))
        })
    }

    async fn send_signed(
        &mut self,
        requested: PendingRequest<'_>,
        signer: &AwsSigner,
    ) -> Result<HttpResponse, HttpClientError> {
        let signed = signer
            .sign(requested)
            .await
            .map_err(|error| failed(requested.method, requested.url, ErrorReason::from_cause(error)))?;
        if let Some(token) = signed.headers.get(SESSION_TOKEN) {
            self.secrets.add_header(SESSION_TOKEN, token.as_bytes());
        }
        self.send_once(PendingRequest { url: &signed.url, headers: &signed.headers, ..requested }).await
    }

    /// Sends one request; over the kept connection if it still accepts one.
    async fn send_once(&mut self, requested: PendingRequest<'_>) -> Result<HttpResponse, HttpClientError> {
        let method = requested.method.clone();
        let url = requested.url.clone();
        if let Some(mut kept) = self.kept.take().filter(|kept| kept.serves(&url))
            && kept.has_current_tls(&self.client).await
        {
            let request = self.with_receipt(requested.request(&kept)?, requested.body);
            // The server may have closed it at this moment: that is no failure of the server.
            if kept.sender.ready().await.is_ok()
                && let Ok(response) = kept.sender.send_request(request).await
            {
                return Ok(HttpResponse { response, connection: kept, method, url });
            }
        }
        let opened = ClientConnection::open(&self.client, &url).await;
        let mut connection = opened.map_err(|error| failed(&method, &url, ErrorReason::from_cause(error)))?;
        let request = self.with_receipt(requested.request(&connection)?, requested.body);
        let response = connection.sender.send_request(request).await;
        let response =
            response.map_err(|error| failed(&method, &url, ErrorReason::new(chain(&error), error)))?;
        Ok(HttpResponse { response, connection, method, url })
    }

    /// Reads the rest of a response, decompresses it, and keeps its connection.
    ///
    /// # Errors
    /// When the connection breaks, or the rest is longer than `limit` bytes.
    pub async fn read(&mut self, response: HttpResponse, limit: usize) -> Result<Vec<u8>, HttpClientError> {
        let is_success = response.status().is_success();
        let body = self.read_verbatim(response, limit).await?;
        Ok(if is_success { body } else { self.secrets().hide_in_bytes(&body) })
    }

    /// As [`read`](Self::read), and hides nothing: for an answer that goes only to the author of the request.
    ///
    /// # Errors
    /// As [`read`](Self::read).
    pub async fn read_verbatim(
        &mut self,
        mut response: HttpResponse,
        limit: usize,
    ) -> Result<Vec<u8>, HttpClientError> {
        let mut body = Vec::new();
        while let Some(data) = response.chunk().await? {
            if body.len() + data.len() > limit {
                return Err(HttpClientError::TooLong { url: response.url.to_string(), limit });
            }
            body.extend_from_slice(&data);
        }
        let is_gzip = response.header(CONTENT_ENCODING).eq_ignore_ascii_case("gzip");
        let method = response.method.clone();
        let url = response.url.clone();
        self.keep(response);
        if !is_gzip {
            return Ok(body);
        }
        let mut text = Vec::new();
        let read = MultiGzDecoder::new(body.as_slice()).take(limit as u64 + 1).read_to_end(&mut text);
        match read {
            Err(error) => Err(failed(&method, &url, ErrorReason::with_context("gzip", error))),
            Ok(length) if length > limit => Err(HttpClientError::TooLong { url: url.to_string(), limit }),
            Ok(_) => Ok(text),
        }
    }

    /// Keeps the connection of a response that was read to its end, unless the status speaks against it.
    pub fn keep(&mut self, response: HttpResponse) {
        self.kept = (!service::tcp::ends_connection(response.status())).then_some(response.connection);
    }
}

impl HttpResponse {
    /// Returns the status.
    pub fn status(&self) -> StatusCode {
        self.response.status()
    }

    /// Returns all headers.
    pub fn headers(&self) -> &HeaderMap {
        self.response.headers()
    }

    /// Returns a header's value, `""` when it is not there or not text.
    pub fn header(&self, name: impl http::header::AsHeaderName) -> &str {
        self.response.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// Returns the next part of the body, `None` at its end.
    ///
    /// # Errors
    /// When the connection breaks.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, HttpClientError> {
        while let Some(frame) = self.response.body_mut().frame().await {
            let frame = frame
                .map_err(|error| failed(&self.method, &self.url, ErrorReason::new(chain(&error), error)))?;
            if let Ok(data) = frame.into_data() {
                return Ok(Some(data));
            }
        }
        Ok(None)
    }
}

/// Returns whether a status asks to send the same request elsewhere. After 301, 302 and 303 a client continues with GET, which
/// is useless for a request with a body.
fn is_repeated(status: StatusCode, method: &Method) -> bool {
    match status.as_u16() {
        301..=303 => matches!(*method, Method::GET | Method::HEAD),
        307 | 308 => true,
        _ => false,
    }
}

/// Returns whether a URL is on the same host as another, or on one below it, whatever port and scheme (Go's `net/http`,
/// `shouldCopyHeaderOnRedirect`).
fn is_within(url: &HttpUrl, first: &HttpUrl) -> bool {
    let host = |url: &HttpUrl| url.host_and_port().map(|(host, _)| host.to_ascii_lowercase());
    let Ok(first) = host(first) else { return false };
    let Ok(host) = host(url) else { return false };
    host == first || (!host.contains([':', '%']) && host.ends_with(&format!(".{first}")))
}

/// A request in progress, which redirects may change.
#[derive(Clone, Copy)]
pub(crate) struct PendingRequest<'a> {
    pub(crate) method: &'a Method,
    pub(crate) url: &'a HttpUrl,
    pub(crate) headers: &'a HeaderMap,
    pub(crate) body: &'a Bytes,
}

impl PendingRequest<'_> {
    fn request(&self, connection: &ClientConnection) -> Result<Request<Full<Bytes>>, HttpClientError> {
        let to_error =
            |error: http::Error| HttpClientError::BadRequest(ErrorReason::with_context(self.url, error));
        let target = if connection.takes_urls { self.url.expose() } else { self.url.path_and_query.clone() };
        let request = Request::builder().method(self.method).uri(target).header(HOST, &self.url.address);
        let mut request = request.body(Full::new(self.body.clone())).map_err(to_error)?;
        let headers = request.headers_mut();
        headers.extend(self.headers.clone());
        if let Some(user) = self.url.user.as_ref().filter(|_| !headers.contains_key(AUTHORIZATION)) {
            headers.insert(AUTHORIZATION, credentials::from_user(user));
        }
        if let Some(user) = connection.proxy_user.as_ref() {
            headers.insert(PROXY_AUTHORIZATION, credentials::from_user(user));
        }
        service::spans::propagate(headers);
        Ok(request)
    }
}

fn failed(method: &Method, url: &HttpUrl, reason: ErrorReason) -> HttpClientError {
    // Go writes `Get`, not `GET`.
    let (first, rest) = method.as_str().split_at(1);
    let method = format!("{first}{}", rest.to_ascii_lowercase());
    HttpClientError::Request { method, url: url.to_string(), reason }
}
