//! Calls that a Querier compresses with snappy (`--grpc-compression=snappy`), which tonic does not know.

use std::io::{Read as _, Write as _};

use axum::body::Body;
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use bytes::{BufMut as _, Bytes, BytesMut};
use http::HeaderValue;
use http_body_util::BodyExt as _;
use model::ErrorKind;
use proto::error::status;

/// The header that names the compression of messages.
const ENCODING: &str = "grpc-encoding";
/// The largest request, compressed and decompressed alike: selectors and a query are all that is in it.
const BYTES_MAX: usize = 4 << 20;
/// The prefix of each message: a compression flag and the length.
const PREFIX_BYTES: usize = 5;

/// Decompresses the messages of a request if they are compressed with snappy, and then compresses those of its response.
pub(super) async fn translate(request: Request, next: Next) -> Response {
    if request.headers().get(ENCODING).is_none_or(|encoding| encoding != "snappy") {
        return next.run(request).await;
    }
    let (mut head, body) = request.into_parts();
    head.headers.remove(ENCODING);
    let read = axum::body::to_bytes(body, BYTES_MAX).await.map_err(DecompressError::Body);
    match read.and_then(|body| decompress_messages(&body)) {
        Ok(body) => {
            let mut response = next.run(Request::from_parts(head, Body::from(body.freeze()))).await;
            response.headers_mut().insert(ENCODING, HeaderValue::from_static("snappy"));
            response.map(|body| {
                Body::new(body.map_frame(|frame| frame.map_data(|data| compress_messages(&data))))
            })
        }
        Err(reason) => {
            let reason = format!("a request cannot be decompressed: {reason}");
            status(ErrorKind::Invalid, reason).into_http::<Body>().into_response()
        }
    }
}

/// Why the body of a request cannot be decompressed.
#[derive(Debug, thiserror::Error)]
enum DecompressError {
    #[error(transparent)]
    Body(axum::Error),
    #[error("a message is truncated")]
    Truncated,
    #[error("snappy: {0}")]
    Snappy(std::io::Error),
    #[error("more than {BYTES_MAX} bytes")]
    TooLarge,
}

/// Splits off the first message; returns whether it is compressed, and its bytes.
fn next_message<'a>(body: &mut &'a [u8]) -> Option<(bool, &'a [u8])> {
    let ([flag, length @ ..], rest) = body.split_first_chunk::<PREFIX_BYTES>()?;
    let (message, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    *body = rest;
    Some((*flag != 0, message))
}

/// Returns the same messages, each compressed.
fn compress_messages(mut body: &[u8]) -> Bytes {
    let mut messages = BytesMut::new();
    while !body.is_empty() {
        let (_, message) = next_message(&mut body).expect("tonic yields whole messages");
        let mut encoder = snap::write::FrameEncoder::new(Vec::new());
        encoder.write_all(message).expect("memory takes everything");
        let message = encoder.into_inner().expect("memory takes everything");
        messages.put_u8(u8::from(!message.is_empty()));
        messages.put_u32(message.len() as u32);
        messages.extend_from_slice(&message);
    }
    messages.freeze()
}

/// Returns the same messages, none of them compressed.
fn decompress_messages(mut body: &[u8]) -> Result<BytesMut, DecompressError> {
    let mut messages = BytesMut::new();
    while !body.is_empty() {
        let (is_compressed, message) = next_message(&mut body).ok_or(DecompressError::Truncated)?;
        let mut text = Vec::new();
        if !is_compressed {
            text.extend_from_slice(message);
        } else {
            let room = (BYTES_MAX - messages.len().min(BYTES_MAX)) as u64;
            let read = snap::read::FrameDecoder::new(message).take(room + 1).read_to_end(&mut text);
            read.map_err(DecompressError::Snappy)?;
        }
        if messages.len() + text.len() > BYTES_MAX {
            return Err(DecompressError::TooLarge);
        }
        messages.put_u8(0);
        messages.put_u32(text.len() as u32);
        messages.extend_from_slice(&text);
    }
    Ok(messages)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(flag: u8, text: &[u8]) -> Vec<u8> {
        [&[flag][..], &(text.len() as u32).to_be_bytes(), text].concat()
    }

    #[test]
    fn messages_are_compressed_one_by_one() {
        let response = [message(0, &[7; 10_000]), message(0, b""), message(0, b"short")].concat();
        let sent = compress_messages(&response);
        assert!(sent.len() < 1000, "{} bytes", sent.len());
        assert_eq!(decompress_messages(&sent).unwrap(), response);
    }

    #[test]
    fn messages_are_decompressed_within_a_limit() {
        let sent = [compress_messages(&message(0, b"a query")).to_vec(), message(0, b"plain")].concat();
        let expected = [message(0, b"a query"), message(0, b"plain")].concat();
        assert_eq!(decompress_messages(&sent).unwrap(), expected);
        let large = compress_messages(&message(0, &vec![0; BYTES_MAX + 1]));
        assert!(large.len() < BYTES_MAX);
        for broken in [&sent[..3], &sent[..20], &message(1, b"not snappy"), &large] {
            assert!(decompress_messages(broken).is_err());
        }
    }
}
