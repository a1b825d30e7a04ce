//! Sends one request to a receiver, and interprets the response.
//!
//! A receiver for remote write 1.0 may ignore the content type: it responds to a 2.0 request with success but stores
//! nothing. Only the headers with the numbers of written samples prove that it understood 2.0.
//!
//! Source: the remote write specification 2.0, "Required Written Response Headers"; Prometheus `storage/remote/client.go`.

use std::time::Duration;

use config::{RemoteWrite, RemoteWriteMessage};
use http::header::{
    CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER, USER_AGENT,
};
use http::{Method, StatusCode};
use http_client::{HttpClientError, HttpClientSettings, HttpPool, HttpRequestHead, StreamDialer};
use jiff::Timestamp;
use model::MetricMetadata;
use service::chain;
use tracing::debug;

use crate::{RemoteWriteError, encode};

/// The longest pause that a receiver may ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);
/// The longest response that is read, so that its connection can be kept.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// Headers by which a receiver of 2.0 says how much it has written.
const WRITTEN: [&str; 3] = [
    "x-prometheus-remote-write-samples-written",
    "x-prometheus-remote-write-histograms-written",
    "x-prometheus-remote-write-exemplars-written",
];

/// Result of a request for its samples.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SendResult {
    /// The samples are stored: all, or as many as the receiver reports.
    Stored(Option<u64>),
    /// The samples are refused permanently, except for as many as the receiver reports as written.
    Refused(String, u64),
    /// A retry may succeed; the receiver may have said when.
    Later(String, Option<Duration>),
    /// The receiver does not know this message: nothing is stored.
    UnknownMessage(String),
}

/// Sends requests to one receiver.
pub(super) struct RemoteSender {
    pool: HttpPool,
    config: RemoteWrite,
    headers: HeaderMap,
}

/// A response after reading it.
#[derive(Debug)]
struct WriteResponse {
    status: StatusCode,
    after: Option<Duration>,
    /// `None` when the receiver does not say.
    written: Option<u64>,
    text: String,
}

impl RemoteSender {
    pub(super) fn new(config: RemoteWrite) -> Result<Self, RemoteWriteError> {
        Self::dialing(config, StreamDialer::default())
    }

    pub(super) fn dialing(config: RemoteWrite, dialer: StreamDialer) -> Result<Self, RemoteWriteError> {
        let to_error = |reason: String| RemoteWriteError { url: config.url.to_string(), reason };
        let mut headers = HeaderMap::new();
        for (name, value) in &config.headers {
            let name = HeaderName::try_from(name.as_str()).map_err(|error| to_error(error.to_string()))?;
            headers.insert(name, HeaderValue::from_str(value).map_err(|error| to_error(error.to_string()))?);
        }
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("snappy"));
        headers.insert(USER_AGENT, HeaderValue::from_static(concat!("Norn/", env!("CARGO_PKG_VERSION"))));
        Ok(Self { pool: HttpPool::new(HttpClientSettings::dialing(&config.http, dialer)), config, headers })
    }

    /// Sends `bytes`, which are a `message`, once.
    pub(super) async fn send(&self, message: RemoteWriteMessage, bytes: &[u8]) -> SendResult {
        let body = match snap::raw::Encoder::new().compress_vec(bytes) {
            Ok(body) => body,
            Err(error) => return SendResult::Refused(error.to_string(), 0),
        };
        let timeout = Duration::from_millis(self.config.timeout_ms);
        match tokio::time::timeout(timeout, self.ask(message, body)).await {
            Ok(Ok(response)) if self.config.is_from_storage => judge_for_storage(message, response),
            Ok(Ok(response)) => judge(message, response, self.config.queue.retries_429),
            // Even a missing secret file may come back, so retry.
            Ok(Err(error)) => SendResult::Later(chain(&error), None),
            Err(_) => SendResult::Later("context deadline exceeded".to_owned(), None),
        }
    }

    /// Sends metadata once: it will be sent again anyway.
    pub(super) async fn send_metadata(&self, metadata: &[MetricMetadata]) {
        for part in metadata.chunks(self.config.queue.samples_per_send_max) {
            let bytes = encode::metadata(part);
            match self.send(RemoteWriteMessage::V1, &bytes).await {
                SendResult::Stored(_) => {}
                SendResult::Refused(reason, _)
                | SendResult::Later(reason, _)
                | SendResult::UnknownMessage(reason) => {
                    debug!(remote = self.config.name, error = reason, "metadata not sent");
                    return;
                }
            }
        }
    }

    async fn ask(
        &self,
        message: RemoteWriteMessage,
        body: Vec<u8>,
    ) -> Result<WriteResponse, HttpClientError> {
        let (media_type, version) = match message {
            RemoteWriteMessage::V1 => ("application/x-protobuf", "0.1.0"),
            RemoteWriteMessage::V2 => {
                ("application/x-protobuf;proto=io.prometheus.write.v2.Request", "2.0.0")
            }
        };
        let mut headers = self.headers.clone();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
        headers.insert("x-prometheus-remote-write-version", HeaderValue::from_static(version));
        let url = &self.config.url;
        let mut session = self.pool.session(&url.address);
        let headers = &headers;
        let response =
            session.send(HttpRequestHead { method: Method::POST, url, headers, body: body.into() }).await?;
        let status = response.status();
        let after = retry_after(response.header(RETRY_AFTER), Timestamp::from(model::TimestampMs::now()));
        let written = WRITTEN.map(|name| response.header(HeaderName::from_static(name)).to_owned());
        // The status says all that matters, even if the text breaks off.
        let text = session.read(response, RESPONSE_BYTES_MAX).await.unwrap_or_default();
        let text = String::from_utf8_lossy(&text[..text.len().min(256)]).into_owned();
        let text = text.lines().next().unwrap_or_default().to_owned();
        Ok(WriteResponse { status, after, written: sum_of_written(&written), text })
    }
}

/// Adds up the written counts that a receiver reports; `None` when it reports none.
fn sum_of_written(headers: &[String]) -> Option<u64> {
    let reported = headers.iter().filter(|count| !count.is_empty());
    reported.map(|count| count.trim().parse::<u64>().unwrap_or_default()).reduce(u64::saturating_add)
}

/// Reads `Retry-After`: seconds, or a date.
fn retry_after(text: &str, now: Timestamp) -> Option<Duration> {
    let seconds = text.parse().ok().or_else(|| {
        let date = jiff::fmt::rfc2822::parse(text).ok()?;
        u64::try_from(date.timestamp().as_second() - now.as_second()).ok()
    });
    seconds.map(|seconds| Duration::from_secs(seconds).min(RETRY_AFTER_MAX))
}

fn judge(message: RemoteWriteMessage, response: WriteResponse, retries_429: bool) -> SendResult {
    let WriteResponse { status, after, written, text } = response;
    let knows_second = written.is_some();
    match message {
        // The written counts are not specified for 1.0, and some receivers get them wrong.
        RemoteWriteMessage::V1 if status.is_success() => return SendResult::Stored(None),
        RemoteWriteMessage::V2 if status.is_success() && knows_second => return SendResult::Stored(written),
        RemoteWriteMessage::V2 if status.is_success() => {
            return SendResult::UnknownMessage(format!(
                "{status}, but the receiver reports nothing as written"
            ));
        }
        _ => {}
    }
    let reason = format!("server returned HTTP status {status}: {text}");
    let may_come = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS && retries_429;
    if may_come {
        SendResult::Later(reason, after)
    } else if message == RemoteWriteMessage::V2 && status == StatusCode::UNSUPPORTED_MEDIA_TYPE {
        SendResult::UnknownMessage(reason)
    } else {
        SendResult::Refused(reason, written.unwrap_or_default())
    }
}

/// Stored samples can wait until a password, a route or a limit is corrected, so only a verdict on the samples themselves is final.
fn judge_for_storage(message: RemoteWriteMessage, response: WriteResponse) -> SendResult {
    let is_about_samples = matches!(
        response.status,
        StatusCode::BAD_REQUEST | StatusCode::CONFLICT | StatusCode::UNPROCESSABLE_ENTITY
    );
    match judge(message, response, true) {
        SendResult::Refused(reason, _) if !is_about_samples => SendResult::Later(reason, None),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn success_is_what_the_receiver_says() {
        use RemoteWriteMessage::{V1, V2};
        let later =
            |status: &str| SendResult::Later(format!("server returned HTTP status {status}: x"), None);
        let refused = |status: &str, stored| {
            SendResult::Refused(format!("server returned HTTP status {status}: x"), stored)
        };
        for (message, status, written, expected) in [
            (V1, 204, None, SendResult::Stored(None)),
            (V1, 200, Some(0), SendResult::Stored(None)),
            (V2, 204, Some(3), SendResult::Stored(Some(3))),
            (V2, 204, Some(0), SendResult::Stored(Some(0))),
            (
                V2,
                200,
                None,
                SendResult::UnknownMessage("200 OK, but the receiver reports nothing as written".to_owned()),
            ),
            (
                V2,
                415,
                None,
                SendResult::UnknownMessage(
                    "server returned HTTP status 415 Unsupported Media Type: x".to_owned(),
                ),
            ),
            (V1, 415, None, refused("415 Unsupported Media Type", 0)),
            (V2, 400, Some(2), refused("400 Bad Request", 2)),
            (V2, 429, None, refused("429 Too Many Requests", 0)),
            (V2, 503, None, later("503 Service Unavailable")),
        ] {
            let status = StatusCode::from_u16(status).expect("a status");
            let response = WriteResponse { status, after: None, written, text: "x".to_owned() };
            assert_eq!(judge(message, response, false), expected, "{message:?} {status} {written:?}");
        }
    }

    #[test]
    fn stored_samples_wait_unless_they_are_refused_themselves() {
        for (status, waits) in
            [(400, false), (409, false), (401, true), (404, true), (429, true), (500, true)]
        {
            let status = StatusCode::from_u16(status).expect("a status");
            let response = WriteResponse { status, after: None, written: None, text: String::new() };
            let result = judge_for_storage(RemoteWriteMessage::V1, response);
            assert_eq!(matches!(result, SendResult::Later(..)), waits, "{status}");
        }
    }

    #[test]
    fn written_is_summed_and_pauses_are_read() {
        for (headers, expected) in [
            (["", "", ""], None),
            (["2", "", "1"], Some(3)),
            (["0", "0", "0"], Some(0)),
            (["x", "", ""], Some(0)),
        ] {
            assert_eq!(sum_of_written(&headers.map(str::to_owned)), expected, "{headers:?}");
        }
        let now: Timestamp = "2026-12-21T01:00:00Z".parse().expect("a time");
        for (text, expected) in [
            ("7", Some(7)),
            ("Mon, 21 Dec 2026 01:00:30 GMT", Some(30)),
            ("Mon, 21 Dec 2026 00:00:00 GMT", None),
            ("99999", Some(300)),
            ("soon", None),
            ("", None),
        ] {
            assert_eq!(retry_after(text, now), expected.map(Duration::from_secs), "{text}");
        }
    }
}
