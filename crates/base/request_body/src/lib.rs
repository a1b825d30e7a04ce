//! Reads and decompresses request bodies, within limits of size, time and memory.

use std::io::Read;
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody as _};
use flate2::read::{MultiGzDecoder, ZlibDecoder};
use futures::StreamExt as _;
use http::Extensions;
use memory::{RequestMemory, RequestMemoryError};
use model::ErrorKind;

/// How long a body may take to arrive, since its beginning holds memory.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);
/// How much is decompressed before it is counted.
const STEP_BYTES: u64 = 64 << 10;

/// Why a body was not read.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// It has more than this many bytes.
    #[error("length limit exceeded: the request body has more than the {0} bytes allowed")]
    TooLarge(usize),
    /// It ends early, or cannot be decompressed.
    #[error("{0}")]
    Unreadable(String),
    /// Its sender is too slow.
    #[error("the body did not arrive within {} seconds", BODY_TIMEOUT.as_secs())]
    Late,
    /// Other requests hold the memory.
    #[error(transparent)]
    Memory(#[from] RequestMemoryError),
}

impl BodyError {
    /// Returns `Unavailable` if the same request may succeed later, and `Invalid` otherwise.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::TooLarge(_) | Self::Unreadable(_) => ErrorKind::Invalid,
            Self::Late | Self::Memory(_) => ErrorKind::Unavailable,
        }
    }
}

/// How a pushed message is compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// Not at all.
    Identity,
    /// RFC 1952.
    Gzip,
    /// The zlib format, RFC 1950, in HTTP and in gRPC.
    Deflate,
}

/// The name of a compression that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("unsupported compression: {0}, supported: [gzip, deflate]")]
pub struct UnsupportedCompression(String);

impl Compression {
    /// Reads the value of `Content-Encoding` or `grpc-encoding`, which is empty if there is none.
    ///
    /// # Errors
    /// For any other name.
    pub fn from_name(name: &str) -> Result<Self, UnsupportedCompression> {
        match name {
            "" | "identity" => Ok(Self::Identity),
            "gzip" => Ok(Self::Gzip),
            "deflate" => Ok(Self::Deflate),
            other => Err(UnsupportedCompression(other.to_owned())),
        }
    }

    /// Decompresses a message, up to a limit.
    ///
    /// # Errors
    /// If it is corrupt or too large, or other requests hold the memory.
    pub fn decompress(
        self,
        bytes: Bytes,
        bytes_max: usize,
        memory: &RequestMemory,
    ) -> Result<Bytes, BodyError> {
        match self {
            Self::Identity => Ok(bytes),
            Self::Gzip => decompress(MultiGzDecoder::new(&*bytes), bytes_max, memory),
            Self::Deflate => decompress(ZlibDecoder::new(&*bytes), bytes_max, memory),
        }
    }
}

/// Returns the memory that the server gave a request. A router without a server has no limit.
pub fn request_memory(extensions: &Extensions) -> RequestMemory {
    extensions.get().cloned().unwrap_or_default()
}

/// Reads a whole body. Only bytes that have arrived are reserved, so a sender that stalls keeps nobody waiting.
///
/// # Errors
/// If the body has more than `bytes_max` bytes, breaks off or takes too long, or other requests hold the memory.
pub async fn read_body(body: Body, bytes_max: usize, memory: &RequestMemory) -> Result<Bytes, BodyError> {
    read_prefixed_body(body, |_| None, bytes_max, memory).await
}

/// Like [`read_body`], for a body whose first bytes announce its length: one that will be too large is refused at once.
///
/// # Errors
/// If the body has more than `bytes_max` bytes, breaks off or takes too long, or other requests hold the memory.
pub async fn read_prefixed_body(
    body: Body,
    announced_bytes: fn(&[u8]) -> Option<usize>,
    bytes_max: usize,
    memory: &RequestMemory,
) -> Result<Bytes, BodyError> {
    let read = async {
        let mut reserved = memory.growing();
        let mut bytes = Vec::new();
        let mut chunks = body.into_data_stream();
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|error| {
                BodyError::Unreadable(format!("the request body cannot be read: {error}"))
            })?;
            if bytes.len() + chunk.len() > bytes_max {
                return Err(BodyError::TooLarge(bytes_max));
            }
            reserved.grow_to(bytes.len() + chunk.len())?;
            // Most bodies arrive in one piece, which needs no copy.
            if bytes.is_empty() && chunks.is_end_stream() {
                return Ok(chunk);
            }
            bytes.extend_from_slice(&chunk);
            if announced_bytes(&bytes).is_some_and(|announced| announced > bytes_max) {
                return Err(BodyError::TooLarge(bytes_max));
            }
        }
        Ok(bytes.into())
    };
    tokio::time::timeout(BODY_TIMEOUT, read).await.unwrap_or(Err(BodyError::Late))
}

/// Reads a decompressor's output, up to a limit.
///
/// # Errors
/// If it is corrupt or too large, or other requests hold the memory.
pub fn decompress(
    mut reader: impl Read,
    bytes_max: usize,
    memory: &RequestMemory,
) -> Result<Bytes, BodyError> {
    let corrupt = |error| BodyError::Unreadable(format!("the compressed body is corrupt: {error}"));
    let mut reserved = memory.growing();
    let mut bytes = Vec::new();
    while reader.by_ref().take(STEP_BYTES).read_to_end(&mut bytes).map_err(corrupt)? > 0 {
        if bytes.len() > bytes_max {
            let reason = format!("the body decompresses to more than the {bytes_max} bytes allowed");
            return Err(BodyError::Unreadable(reason));
        }
        reserved.grow_to(bytes.len())?;
    }
    Ok(bytes.into())
}
