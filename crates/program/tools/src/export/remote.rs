//! Prometheus's remote read, as a client.

use http::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderName};
use model::{LabelSet, Matcher, Samples, TimeRange, TimestampMs};
use server::client::{ServerAddress, ServerError};
use server::fatal::FatalError;

/// The largest response that is decompressed.
const DECODED_BYTES_MAX: usize = 2 << 30;

/// Why there is no response.
#[derive(Debug)]
pub(super) enum ReadError {
    /// The server refused the request as too large for one response.
    TooMuch(String),
    /// The server did not answer, or refused the request.
    Failed(String),
}

impl ReadError {
    pub(super) fn into_fatal(self) -> FatalError {
        let (Self::TooMuch(text) | Self::Failed(text)) = self;
        FatalError::failed(text)
    }
}

impl From<ServerError> for ReadError {
    fn from(refusal: ServerError) -> Self {
        let words = ["limit", "too many", "too large", "memory"];
        let is_too_much = refusal.status.is_some() && words.iter().any(|word| refusal.text.contains(word));
        if is_too_much { Self::TooMuch(refusal.text) } else { Self::Failed(refusal.text) }
    }
}

/// A server that supports remote read.
pub(super) struct RemoteReadServer(pub(super) ServerAddress);

impl RemoteReadServer {
    /// Returns the names of all metrics that the selectors match.
    pub(super) async fn metric_names(
        &self,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<Vec<String>, ReadError> {
        let seconds =
            |time_ms: TimestampMs| format!("{}.{:03}", time_ms.whole_seconds(), time_ms.phase_ms(1000));
        let start = seconds(range.start);
        let end = seconds(range.end);
        let selectors = selectors.iter().map(|selector| {
            let matchers: Vec<String> = selector.iter().map(Matcher::to_string).collect();
            format!("{{{}}}", matchers.join(","))
        });
        let selectors: Vec<String> = selectors.collect();
        let mut parameters = vec![("start", &*start), ("end", &*end)];
        parameters.extend(selectors.iter().map(|selector| ("match[]", &**selector)));
        let body = self.0.get("/api/v1/label/__name__/values", &parameters).await?;
        let malformed = || ReadError::Failed("malformed list of metric names".to_owned());
        let response: serde_json::Value = serde_json::from_slice(&body).map_err(|_| malformed())?;
        let names = response["data"].as_array().ok_or_else(malformed)?;
        names.iter().map(|name| name.as_str().map(str::to_owned).ok_or_else(malformed)).collect()
    }

    /// Returns the series of each selector with their samples in a closed range.
    pub(super) async fn read(
        &self,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<Vec<Vec<(LabelSet, Samples)>>, ReadError> {
        let body = remote_read::samples_request(selectors, range);
        let headers = [
            (CONTENT_TYPE, "application/x-protobuf"),
            (CONTENT_ENCODING, "snappy"),
            (HeaderName::from_static("x-prometheus-remote-read-version"), "0.1.0"),
        ];
        let response = self.0.post("/api/v1/read", &headers, body).await?;
        remote_read::decode_samples(&response, DECODED_BYTES_MAX)
            .map_err(|error| ReadError::Failed(error.to_string()))
    }
}
