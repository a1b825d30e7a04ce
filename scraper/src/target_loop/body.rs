//! Decodes the body of a response within the size limit.

use std::io::Read;
use std::sync::Arc;

use flate2::read::MultiGzDecoder;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::ScraperError;

/// The largest body when the job sets no limit.
pub(crate) const BODY_BYTES_MAX: u64 = 512 << 20;

/// The size to which a body may decode without a share of the common memory, so that huge bodies do not block ordinary ones.
const USUAL_BYTES: usize = 16 << 20;

/// Maximum window of a Zstandard frame, as a power of two: 8 MiB, as RFC 8878 recommends.
const ZSTD_WINDOW_LOG_MAX: u32 = 23;

/// How a body is encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyEncoding {
    Identity,
    Gzip,
    Zstd,
}

impl BodyEncoding {
    /// Parses the `Content-Encoding` header, `""` if missing. Only gzip and zstd are requested, and many targets send
    /// plain text with `utf-8` or `none` in this header: like Prometheus, treat all other values as plain.
    pub(crate) fn parse(header: &str) -> Self {
        match header.trim().to_ascii_lowercase().as_str() {
            "gzip" | "x-gzip" => Self::Gzip,
            "zstd" => Self::Zstd,
            _ => Self::Identity,
        }
    }
}

/// Returns a job's limit in bytes.
pub(crate) fn limit_of(configured: u64) -> u64 {
    if configured == 0 { BODY_BYTES_MAX } else { configured.min(BODY_BYTES_MAX) }
}

/// A decoded body with its share of the common memory.
type DecodedBody = (Vec<u8>, Option<OwnedSemaphorePermit>);

/// Decodes a body. As in Prometheus, a body of exactly the limit is too large.
pub(crate) fn decode(
    body: Vec<u8>,
    encoding: BodyEncoding,
    limit: u64,
    room: &Arc<Semaphore>,
) -> Result<DecodedBody, ScraperError> {
    let decoded = match encoding {
        BodyEncoding::Identity => (body, None),
        BodyEncoding::Gzip => read_to_limit(MultiGzDecoder::new(body.as_slice()), "gzip", limit, room)?,
        BodyEncoding::Zstd => {
            let mut decoder = zstd::Decoder::with_buffer(body.as_slice()).map_err(decode_error("zstd"))?;
            decoder.window_log_max(ZSTD_WINDOW_LOG_MAX).map_err(decode_error("zstd"))?;
            read_to_limit(decoder, "zstd", limit, room)?
        }
    };
    if decoded.0.len() as u64 >= limit { Err(ScraperError::BodyTooLarge) } else { Ok(decoded) }
}

fn decode_error(encoding: &'static str) -> impl Fn(std::io::Error) -> ScraperError {
    move |error| ScraperError::Encoding(format!("{encoding}: {error}"))
}

/// Reads while there is memory, doubling the allowed size each time.
fn read_to_limit(
    mut decoder: impl Read,
    encoding: &'static str,
    limit: u64,
    room: &Arc<Semaphore>,
) -> Result<DecodedBody, ScraperError> {
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let mut decoded = Vec::new();
    let mut share = None;
    let mut allowed = USUAL_BYTES.min(limit);
    loop {
        let step = (allowed - decoded.len()) as u64;
        decoder.by_ref().take(step).read_to_end(&mut decoded).map_err(decode_error(encoding))?;
        if decoded.len() < allowed || allowed == limit {
            return Ok((decoded, share));
        }
        let more = allowed.min(limit - allowed);
        let taken = room.clone().try_acquire_many_owned(u32::try_from(more).unwrap_or(u32::MAX));
        let taken = taken.map_err(|_| ScraperError::NoRoomForBody)?;
        match &mut share {
            None => share = Some(taken),
            Some(share) => share.merge(taken),
        }
        decoded.reserve_exact(more);
        allowed += more;
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    /// Decodes a body with ample memory.
    fn decode(body: Vec<u8>, encoding: BodyEncoding, limit: u64) -> Result<Vec<u8>, ScraperError> {
        super::decode(body, encoding, limit, &Arc::new(Semaphore::new(0))).map(|(body, _)| body)
    }

    fn gzip(text: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(text).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn what_is_not_compressed_is_plain() {
        for header in ["", "identity", "utf-8", "none", "UTF-8"] {
            assert_eq!(BodyEncoding::parse(header), BodyEncoding::Identity, "{header}");
        }
        for header in ["gzip", " GZIP ", "x-gzip"] {
            assert_eq!(BodyEncoding::parse(header), BodyEncoding::Gzip, "{header}");
        }
        assert_eq!(BodyEncoding::parse("zstd"), BodyEncoding::Zstd);
    }

    #[test]
    fn undoes_compression_within_the_limit() {
        let text = vec![b'x'; 10_000];
        let zstd = zstd::encode_all(text.as_slice(), 3).unwrap();
        for (encoding, body) in [
            (BodyEncoding::Gzip, gzip(&text)),
            (BodyEncoding::Zstd, [zstd.clone(), zstd::encode_all(&b""[..], 3).unwrap()].concat()),
            (BodyEncoding::Identity, text.clone()),
        ] {
            assert_eq!(decode(body.clone(), encoding, 10_001).unwrap(), text, "{encoding:?}");
            assert!(
                matches!(decode(body, encoding, 10_000), Err(ScraperError::BodyTooLarge)),
                "{encoding:?}"
            );
        }
        for (encoding, mut torn) in [(BodyEncoding::Gzip, gzip(&text)), (BodyEncoding::Zstd, zstd)] {
            torn.truncate(12);
            assert!(
                matches!(decode(torn, encoding, 100_000), Err(ScraperError::Encoding(_))),
                "{encoding:?}"
            );
        }
    }

    #[test]
    fn large_bodies_share_their_room() {
        let zeros = |bytes: usize| zstd::encode_all(std::io::repeat(0).take(bytes as u64), 1).unwrap();
        let room = Arc::new(Semaphore::new(3 * USUAL_BYTES));
        let decode = |bytes| super::decode(zeros(bytes), BodyEncoding::Zstd, BODY_BYTES_MAX, &room);
        let large = decode(4 * USUAL_BYTES - 1).unwrap();
        assert_eq!((large.0.len(), room.available_permits()), (4 * USUAL_BYTES - 1, 0));
        assert!(matches!(decode(USUAL_BYTES), Err(ScraperError::NoRoomForBody)));
        assert!(decode(USUAL_BYTES - 1).is_ok(), "usual ones need no share");
        drop(large);
        assert!(decode(USUAL_BYTES).is_ok());
        assert_eq!(room.available_permits(), 3 * USUAL_BYTES);
    }

    #[test]
    fn a_frame_that_needs_too_much_memory_is_refused() {
        let mut encoder = zstd::Encoder::new(Vec::new(), 3).unwrap();
        encoder.window_log(ZSTD_WINDOW_LOG_MAX + 1).unwrap();
        encoder.write_all(b"text").unwrap();
        let body = encoder.finish().unwrap();
        assert!(matches!(decode(body, BodyEncoding::Zstd, 100), Err(ScraperError::Encoding(_))));
    }
}
