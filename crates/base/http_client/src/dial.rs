//! Opens byte streams to servers: over TCP, or as a simulation says.

use std::sync::Arc;
use std::{fmt, io};

use config::HttpUrl;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::error::ConnectError;

/// A byte stream: TCP, TLS over TCP, or one within the process.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

type OpenStream = dyn Fn(&HttpUrl) -> io::Result<Box<dyn ByteStream>> + Send + Sync;

/// Opens byte streams to servers; over TCP by default.
#[derive(Clone, Default)]
pub struct StreamDialer(Option<Arc<OpenStream>>);

impl StreamDialer {
    /// Creates a dialer that gets its streams from `open` instead of TCP.
    pub fn dialing(
        open: impl Fn(&HttpUrl) -> io::Result<Box<dyn ByteStream>> + Send + Sync + 'static,
    ) -> Self {
        Self(Some(Arc::new(open)))
    }

    /// Opens a stream to the server of a URL, whatever its scheme.
    ///
    /// # Errors
    /// With the reason, worded like Go's.
    pub(crate) async fn dial(&self, url: &HttpUrl) -> Result<Box<dyn ByteStream>, ConnectError> {
        if let Some(open) = &self.0 {
            return open(url).map_err(ConnectError::InProcess);
        }
        let stream =
            service::tcp::connect(url.host_and_port()?).await.map_err(|error| match error.kind() {
                io::ErrorKind::ConnectionRefused => ConnectError::Refused(url.address.clone()),
                _ => ConnectError::Tcp(url.address.clone(), error),
            })?;
        Ok(Box::new(stream))
    }
}

impl fmt::Debug for StreamDialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "StreamDialer(in process)" } else { "StreamDialer(TCP)" })
    }
}
