//! `norn check round-trip`: writes one sample by remote write and reads it back, as `helm test` does.
//!
//! All runs write the same series. The value is the sample's time, so that no earlier run can pass for this one.

use std::time::Duration;

use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use model::TimestampMs;
use prost::Message as _;
use proto::prometheus::{Label, Sample, TimeSeries, WriteRequest};
use server::cli::HttpFlags;
use server::client::{ServerAddress, ServerError};
use server::fatal::FatalError;
use tokio::time::Instant;

use crate::cli::RoundTripFlags;

const METRIC: &str = "norn_round_trip_check";
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Runs the command.
///
/// # Errors
/// One line that names the step that failed.
pub(super) fn run(flags: &RoundTripFlags) -> Result<(), FatalError> {
    let reader = ServerAddress::new(&flags.url, &flags.http)?;
    let http_config_file =
        flags.write_http_config_file.clone().or_else(|| flags.http.http_config_file.clone());
    let writer =
        ServerAddress::new(flags.write_url.as_ref().unwrap_or(&flags.url), &HttpFlags { http_config_file })?;
    crate::tools::print(async |out| {
        let deadline = Instant::now() + flags.timeout;
        let time_ms = TimestampMs::now();
        retry("write", deadline, async || write(&writer, time_ms).await).await?;
        retry("read", deadline, async || read(&reader, time_ms).await).await?;
        Ok(writeln!(out, "SUCCESS: wrote a sample of {METRIC} and read it back")?)
    })
}

/// Repeats a step until it passes, the server refuses it for good, or the time is up.
async fn retry(
    step: &str,
    deadline: Instant,
    attempt: impl AsyncFn() -> Result<(), ServerError>,
) -> Result<(), FatalError> {
    let mut last = "no answer in time".to_owned();
    while let Ok(outcome) = tokio::time::timeout_at(deadline, attempt()).await {
        let Err(error) = outcome else { return Ok(()) };
        last = error.text;
        let is_final = error.status.is_some_and(|status| status < 500 && status != 429);
        if is_final || Instant::now() + RETRY_PAUSE >= deadline {
            break;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Err(FatalError::failed(format!(
        "cannot {step} a sample: {last}: check the URL, the credentials and norn check ready"
    )))
}

async fn write(server: &ServerAddress, time_ms: TimestampMs) -> Result<(), ServerError> {
    let series = TimeSeries {
        labels: vec![Label { name: "__name__".to_owned(), value: METRIC.to_owned() }],
        samples: vec![Sample { timestamp: time_ms.0, value: time_ms.0 as f64 }],
        ..TimeSeries::default()
    };
    let request = WriteRequest { timeseries: vec![series], ..WriteRequest::default() };
    let body =
        snap::raw::Encoder::new().compress_vec(&request.encode_to_vec()).expect("the request is small");
    let headers = [(CONTENT_TYPE, "application/x-protobuf"), (CONTENT_ENCODING, "snappy")];
    server.post("/api/v1/write", &headers, body).await.map(drop)
}

async fn read(server: &ServerAddress, time_ms: TimestampMs) -> Result<(), ServerError> {
    let query = format!("{METRIC} == {}", time_ms.0);
    let time = time_ms.seconds().to_string();
    // A remote cluster that is down says nothing about this one.
    let parameters = [("query", &*query), ("time", &*time), ("partial_response", "true")];
    let body = server.get("/api/v1/query", &parameters).await?;
    let response: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    if response["data"]["result"][0].is_object() {
        return Ok(());
    }
    Err(ServerError { status: None, text: format!("the write was accepted, but {query} finds nothing") })
}
