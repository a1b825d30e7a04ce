//! Sends one request to a receiver, and reads the response. What that means for the samples is decided in `verdict`.

use std::time::Duration;

use config::{RemoteWrite, RemoteWriteMessage};
use http::header::{
    CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER, USER_AGENT,
};
use http::{Method, StatusCode};
use http_client::{HttpClientError, HttpClientSettings, HttpPool, HttpRequestHead, StreamDialer};
use jiff::Timestamp;
use model::ErrorReason;

use crate::RemoteWriteError;

/// The longest pause that a receiver may ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);
/// The longest response that is read. In remote write 2.0, Prometheus answers with a line for each sample that it refuses.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// How much of it logs and alarms show.
const SUMMARY_BYTES_MAX: usize = 256;
/// Headers by which a receiver of 2.0 says how many samples it has written. A refused exemplar is no loss of a sample, so theirs is not read.
const WRITTEN: [&str; 2] =
    ["x-prometheus-remote-write-samples-written", "x-prometheus-remote-write-histograms-written"];

/// Sends requests to one receiver.
pub(super) struct RemoteSender {
    pool: HttpPool,
    config: RemoteWrite,
    headers: HeaderMap,
}

/// A response after reading it.
#[derive(Debug)]
pub(super) struct WriteResponse {
    pub(super) status: StatusCode,
    pub(super) after: Option<Duration>,
    /// `None` when the receiver does not say.
    pub(super) written: Option<u64>,
    /// Whether the body is a web page, such as that of a login or of maintenance.
    pub(super) is_page: bool,
    /// Whether each line of the body is about samples that are out of order.
    pub(super) is_out_of_order: bool,
    pub(super) text: String,
}

impl RemoteSender {
    pub(super) fn new(config: RemoteWrite, dialer: StreamDialer) -> Result<Self, RemoteWriteError> {
        let to_error = |reason: String| RemoteWriteError { url: config.url.to_string(), reason };
        let mut headers = HeaderMap::new();
        for (name, value) in &config.headers {
            let name = HeaderName::try_from(name.as_str()).map_err(|error| to_error(error.to_string()))?;
            headers.insert(
                name,
                HeaderValue::from_bytes(value.as_bytes()).map_err(|error| to_error(error.to_string()))?,
            );
        }
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("snappy"));
        headers.insert(USER_AGENT, HeaderValue::from_static(concat!("Norn/", env!("CARGO_PKG_VERSION"))));
        Ok(Self { pool: HttpPool::new(HttpClientSettings::dialing(&config.http, dialer)), config, headers })
    }

    /// Sends `bytes`, which are a `message`, once. An error says why there is no response.
    pub(super) async fn send(
        &self,
        message: RemoteWriteMessage,
        bytes: &[u8],
    ) -> Result<WriteResponse, ErrorReason> {
        let body = snap::raw::Encoder::new().compress_vec(bytes).map_err(ErrorReason::from_cause)?;
        let timeout = Duration::from_millis(self.config.timeout_ms);
        match tokio::time::timeout(timeout, self.ask(message, body)).await {
            Ok(response) => response.map_err(ErrorReason::from_cause),
            Err(_) => Err("context deadline exceeded".to_owned().into()),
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
        let is_html = response.header(CONTENT_TYPE).starts_with("text/html");
        // The status says all that matters, even if the text breaks off.
        let text = session.read(response, RESPONSE_BYTES_MAX).await.unwrap_or_default();
        // Some frameworks call any text HTML, even a receiver's "OK".
        let is_page = is_html && text.trim_ascii_start().starts_with(b"<");
        let body = String::from_utf8_lossy(&text);
        let is_out_of_order = !body.is_empty()
            && body.lines().all(|line| line.contains("out of order") || line.contains("out-of-order"));
        let text = session.secrets().hide(summarize(&body));
        Ok(WriteResponse { status, after, written: sum_of_written(&written), is_page, is_out_of_order, text })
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

/// Returns the first line of a body, or the title of a proxy's error page.
fn summarize(body: &str) -> &str {
    let title = body.split_once("<title>").and_then(|(_, rest)| rest.split_once("</title>"));
    let text = title.filter(|_| body.starts_with('<')).map_or(body, |(title, _)| title.trim());
    let line = text.lines().next().unwrap_or_default();
    &line[..line.floor_char_boundary(SUMMARY_BYTES_MAX)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_page_is_named_by_its_title() {
        assert_eq!(summarize("<html>\r\n<head><title>400 No certificate</title>"), "400 No certificate");
        assert_eq!(summarize("bad label <title>a</title>\nand more"), "bad label <title>a</title>");
    }

    #[test]
    fn written_is_summed_and_pauses_are_read() {
        for (headers, expected) in
            [(["", ""], None), (["2", "1"], Some(3)), (["0", ""], Some(0)), (["x", ""], Some(0))]
        {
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
