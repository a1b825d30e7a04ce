//! Requests that a Querier compressed with snappy (`--grpc-compression=snappy`), which tonic does not know. Answers are not compressed.

use std::io::Read as _;

use axum::body::Body;
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use bytes::{BufMut as _, BytesMut};
use model::ErrorKind;
use proto::error::status;

/// The header that names the compression of messages.
const ENCODING: &str = "grpc-encoding";
/// The largest request, compressed and decompressed alike: selectors and a query are all that is in it.
const BYTES_MAX: usize = 4 << 20;
/// The prefix of each message: a compression flag and the length.
const PREFIX_BYTES: usize = 5;

/// Decompresses the messages of a request, if they are compressed with snappy.
pub(super) async fn decompress(request: Request, next: Next) -> Response {
    if request.headers().get(ENCODING).is_none_or(|encoding| encoding != "snappy") {
        return next.run(request).await;
    }
    let (mut head, body) = request.into_parts();
    head.headers.remove(ENCODING);
    let read = axum::body::to_bytes(body, BYTES_MAX).await.map_err(|error| error.to_string());
    match read.and_then(|body| plain(&body)) {
        Ok(body) => next.run(Request::from_parts(head, Body::from(body.freeze()))).await,
        Err(reason) => {
            let reason = format!("a request cannot be decompressed: {reason}");
            status(ErrorKind::Invalid, reason).into_http::<Body>().into_response()
        }
    }
}

/// Returns the same messages, none of them compressed.
fn plain(mut body: &[u8]) -> Result<BytesMut, String> {
    let mut messages = BytesMut::new();
    while !body.is_empty() {
        let Some(prefix) = body.first_chunk::<PREFIX_BYTES>() else {
            return Err("a message breaks off".to_owned());
        };
        let Some(rest) = body.get(PREFIX_BYTES..) else {
            return Err("a message breaks off".to_owned());
        };
        let length = u32::from_be_bytes([prefix[1], prefix[2], prefix[3], prefix[4]]) as usize;
        let (message, rest) = rest.split_at_checked(length).ok_or("a message breaks off")?;
        body = rest;
        let mut text = Vec::new();
        if prefix[0] == 0 {
            text.extend_from_slice(message);
        } else {
            let room = (BYTES_MAX - messages.len().min(BYTES_MAX)) as u64;
            let read = snap::read::FrameDecoder::new(message).take(room + 1).read_to_end(&mut text);
            read.map_err(|error| format!("snappy: {error}"))?;
        }
        if messages.len() + text.len() > BYTES_MAX {
            return Err(format!("more than {BYTES_MAX} bytes"));
        }
        messages.put_u8(0);
        messages.put_u32(text.len() as u32);
        messages.extend_from_slice(&text);
    }
    Ok(messages)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn message(flag: u8, text: &[u8]) -> Vec<u8> {
        [&[flag][..], &(text.len() as u32).to_be_bytes(), text].concat()
    }

    fn compressed(text: &[u8]) -> Vec<u8> {
        let mut encoder = snap::write::FrameEncoder::new(Vec::new());
        encoder.write_all(text).expect("memory takes everything");
        encoder.into_inner().expect("memory takes everything")
    }

    #[test]
    fn messages_are_decompressed_within_a_limit() {
        let sent = [message(1, &compressed(b"a query")), message(0, b"plain")].concat();
        let expected = [message(0, b"a query"), message(0, b"plain")].concat();
        assert_eq!(plain(&sent).as_deref(), Ok(&expected[..]));
        let large = message(1, &compressed(&vec![0; BYTES_MAX + 1]));
        assert!(large.len() < BYTES_MAX);
        for broken in [&sent[..3], &sent[..20], &message(1, b"not snappy"), &large] {
            assert!(plain(broken).is_err());
        }
    }
}
