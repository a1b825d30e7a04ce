//! Accepts TLS on a connection, and explains it to clients that send plain HTTP.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::connections::HttpConnection;
use crate::tls::{buffered, enlarge_writes};

/// The name of HTTP/2 in a handshake (RFC 7301).
pub const HTTP_2: &str = "h2";
/// The name of HTTP/1.1 there.
pub const HTTP_1: &str = "http/1.1";
/// How long a handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The first byte of every handshake.
pub(super) const HANDSHAKE: u8 = 0x16;
/// Response of Go's servers to plain HTTP.
const ADVICE: &[u8] = b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";
/// Bytes of the request to read before that response: unread data could discard it.
const READ_MAX: u64 = 1 << 20;

/// Returns the encrypted connection; `None` if the handshake fails.
pub(super) async fn accept(
    connection: HttpConnection,
    tls: Arc<ServerConfig>,
) -> Option<TlsStream<BufReader<HttpConnection>>> {
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, shake_hands(connection, tls)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => {
            tracing::debug!(%error, "a TLS handshake failed");
            None
        }
        Err(_) => None,
    }
}

async fn shake_hands(
    mut connection: HttpConnection,
    tls: Arc<ServerConfig>,
) -> io::Result<Option<TlsStream<BufReader<HttpConnection>>>> {
    match connection.first_byte().await? {
        None => Ok(None),
        Some(HANDSHAKE) => TlsAcceptor::from(tls)
            .accept_with(buffered(connection), |session| enlarge_writes(session))
            .await
            .map(Some),
        Some(_) => {
            connection.write_all(ADVICE).await?;
            connection.shutdown().await?;
            tokio::io::copy(&mut connection.take(READ_MAX), &mut tokio::io::sink()).await?;
            Ok(None)
        }
    }
}
