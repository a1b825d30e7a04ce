//! Opens connections: TCP, possibly through a proxy or tunnel, optionally TLS, then HTTP/1.1.

use std::sync::Arc;

use bytes::Bytes;
use config::{HttpUrl, UrlScheme, UrlUser};
use futures::future::BoxFuture;
use http_body_util::Full;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use service::tcp::CONNECTION_AGE_MAX;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;

use crate::HttpClientError;
use crate::client::HttpClientSettings;
use crate::dial::ByteStream;
use crate::error::ConnectError;
use crate::proxy::{proxy_of, tunnel};
use crate::short_reads::ShortReads;

/// The maximum number of headers in a response. Devices with old servers send more than a hundred, fold them over lines, and
/// put spaces before colons; Go's client accepts all of that.
const HEADERS_MAX: usize = 1000;

/// An open HTTP connection.
#[derive(Debug)]
pub(crate) struct ClientConnection {
    /// Scheme of the server's URL.
    pub(crate) scheme: UrlScheme,
    pub(crate) address: String,
    /// Whether requests carry the whole URL, as a forwarding proxy needs.
    pub(crate) takes_urls: bool,
    /// The credentials for such a proxy.
    pub(crate) proxy_user: Option<Box<UrlUser>>,
    pub(crate) sender: SendRequest<Full<Bytes>>,
    opened_at: Instant,
    /// The configuration of its handshakes with the server and the proxy, if there were any.
    tls: Option<Arc<ClientConfig>>,
    _driver: AbortOnDropHandle<()>,
}

impl ClientConnection {
    /// Opens a connection to the server of a URL.
    ///
    /// # Errors
    /// With the reason, worded like Go's.
    pub(crate) async fn open(client: &HttpClientSettings, url: &HttpUrl) -> Result<Self, ConnectError> {
        if let Some(socket) = &client.config.unix_socket {
            let stream = UnixStream::connect(socket).await;
            let stream = stream.map_err(|error| ConnectError::Unix(socket.clone(), error))?;
            let (sender, driver) = speak(stream).await?;
            let scheme = url.scheme;
            let address = url.address.clone();
            return Ok(Self {
                scheme,
                address,
                takes_urls: false,
                proxy_user: None,
                opened_at: Instant::now(),
                tls: None,
                sender,
                _driver: driver,
            });
        }
        let mut hops = proxy_of(&client.config.proxy, url).into_iter().chain([url]);
        let uses_tls = hops.any(|hop| hop.scheme == UrlScheme::Https);
        // If the files change before the handshake, the connection is only replaced once too often.
        let tls = if uses_tls { Some(load_tls(client).await?) } else { None };
        let stream = connect_to(client, url, None).await?;
        let passes_on = proxy_of(&client.config.proxy, url).filter(|_| url.scheme == UrlScheme::Http);
        let (sender, driver) = speak(stream).await?;
        Ok(Self {
            scheme: url.scheme,
            address: url.address.clone(),
            takes_urls: passes_on.is_some(),
            proxy_user: passes_on.and_then(|proxy| proxy.user.clone()),
            opened_at: Instant::now(),
            tls,
            sender,
            _driver: driver,
        })
    }

    /// Returns whether it reaches the server of a URL, and still accepts requests.
    pub(crate) fn serves(&self, url: &HttpUrl) -> bool {
        (self.scheme, &self.address) == (url.scheme, &url.address) && self.is_usable()
    }

    /// Returns whether it is open, and young enough for another request.
    pub(crate) fn is_usable(&self) -> bool {
        !self.sender.is_closed() && self.opened_at.elapsed() < CONNECTION_AGE_MAX
    }

    /// Returns whether a new connection would use the same certificates and authorities.
    pub(crate) async fn has_current_tls(&self, client: &HttpClientSettings) -> bool {
        let Some(used) = &self.tls else { return true };
        load_tls(client).await.is_ok_and(|current| Arc::ptr_eq(&current, used))
    }
}

async fn load_tls(client: &HttpClientSettings) -> Result<Arc<ClientConfig>, ConnectError> {
    client.tls.get(&client.config.tls).await.map_err(|error| ConnectError::TlsSettings(Box::new(error)))
}

/// Opens a stream for a protocol other than HTTP/1.1, which `protocol` names for TLS (RFC 7301).
///
/// # Errors
/// With the reason, worded like Go's.
pub async fn open_stream(
    client: &HttpClientSettings,
    url: &HttpUrl,
    protocol: &str,
) -> Result<TokioIo<impl AsyncRead + AsyncWrite + Send + Unpin + use<>>, HttpClientError> {
    Ok(TokioIo::new(connect_to(client, url, Some(protocol)).await.map_err(HttpClientError::Connect)?))
}

/// Connects to the server of a URL: through a proxy, over TLS, or both, as the configuration says.
fn connect_to<'a>(
    client: &'a HttpClientSettings,
    url: &'a HttpUrl,
    protocol: Option<&'a str>,
) -> BoxFuture<'a, Result<Box<dyn ByteStream>, ConnectError>> {
    Box::pin(async move {
        let (host, port) = url.host_and_port()?;
        let proxy = proxy_of(&client.config.proxy, url);
        let mut stream = client.dialer.dial(proxy.unwrap_or(url)).await?;
        if let Some(proxy) = proxy {
            if proxy.scheme == UrlScheme::Https {
                let name = proxy.host_and_port()?.0;
                let encrypted = encrypt(client, stream, name, None).await;
                stream = encrypted.map_err(|error| ConnectError::Proxy(error.into()))?;
            }
            // Protocols other than HTTP/1.1 know nothing of proxies.
            if url.scheme == UrlScheme::Https || protocol.is_some() {
                let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
                tunnel(&mut stream, &format!("{host}:{port}"), proxy, &client.config.proxy).await?;
            }
        }
        match url.scheme {
            UrlScheme::Http => Ok(stream),
            UrlScheme::Https => encrypt(client, stream, host, protocol).await,
        }
    })
}

async fn encrypt(
    client: &HttpClientSettings,
    stream: Box<dyn ByteStream>,
    host: &str,
    protocol: Option<&str>,
) -> Result<Box<dyn ByteStream>, ConnectError> {
    let tls = &client.config.tls;
    let mut config = load_tls(client).await?;
    if let Some(protocol) = protocol {
        Arc::make_mut(&mut config).alpn_protocols = vec![protocol.as_bytes().to_vec()];
    }
    let name = tls.server_name.as_deref().unwrap_or(host).to_owned();
    let name = ServerName::try_from(name).map_err(ConnectError::ServerName)?;
    let encrypted = TlsConnector::from(config).connect(name, stream).await;
    Ok(Box::new(encrypted.map_err(ConnectError::Tls)?))
}

type OpenSender = (SendRequest<Full<Bytes>>, AbortOnDropHandle<()>);

async fn speak(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> Result<OpenSender, ConnectError> {
    let (sender, connection) = http1::Builder::new()
        .max_headers(HEADERS_MAX)
        .allow_obsolete_multiline_headers_in_responses(true)
        .allow_spaces_after_header_name_in_responses(true)
        .handshake(TokioIo::new(ShortReads(stream)))
        .await
        .map_err(ConnectError::Http)?;
    let driver = tokio::spawn(async move {
        // The request's own future reports what went wrong.
        drop(connection.await);
    });
    Ok((sender, AbortOnDropHandle::new(driver)))
}
