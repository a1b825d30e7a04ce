//! A remote-write 1.0 client: what a Prometheus sends, made by hand.

use prost::Message as _;
use proto::prometheus::{Label, Sample, TimeSeries, WriteRequest};

/// One series with its samples in time order.
#[derive(Clone, Debug)]
pub struct WrittenSeries {
    /// Sorted, with the name of the metric.
    pub labels: Vec<(String, String)>,
    /// Times in milliseconds, with their values.
    pub samples: Vec<(i64, f64)>,
}

/// Creates a series; labels are given sorted, the metric's name first.
pub fn series(name: &str, labels: &[(&str, &str)], samples: Vec<(i64, f64)>) -> WrittenSeries {
    let pairs = [("__name__", name)].into_iter().chain(labels.iter().copied());
    WrittenSeries {
        labels: pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        samples,
    }
}

/// A sender to one server.
#[derive(Clone)]
pub struct RemoteWriter {
    url: String,
    client: reqwest::Client,
}

impl RemoteWriter {
    /// Makes one for `host:port`.
    pub fn new(address: &str) -> Self {
        Self { url: format!("http://{address}/api/v1/write"), client: reqwest::Client::new() }
    }

    /// Makes one by a URL, for a client of its own.
    pub fn over(url: &str, client: reqwest::Client) -> Self {
        Self { url: format!("{url}/api/v1/write"), client }
    }

    /// Sends series; `Err` holds status and body, or why there was no response.
    pub async fn write(&self, series: &[WrittenSeries]) -> Result<(), String> {
        self.write_request(&request(series)).await
    }

    /// Sends a request of any content.
    pub async fn write_request(&self, request: &WriteRequest) -> Result<(), String> {
        let body = snap::raw::Encoder::new().compress_vec(&request.encode_to_vec()).expect("small enough");
        let (status, text) = self.post(body).await?;
        if (200..300).contains(&status) { Ok(()) } else { Err(format!("{status} {text}")) }
    }

    /// Sends any body and returns status and answer.
    pub async fn post(&self, body: Vec<u8>) -> Result<(u16, String), String> {
        let request = self.client.post(&self.url).body(body);
        let request = request
            .header("Content-Encoding", "snappy")
            .header("Content-Type", "application/x-protobuf")
            .header("X-Prometheus-Remote-Write-Version", "0.1.0");
        let response = request.send().await.map_err(|error| format!("{error:?}"))?;
        let status = response.status().as_u16();
        Ok((status, response.text().await.map_err(|error| format!("{error:?}"))?))
    }
}

/// Makes the request that sends series.
pub fn request(series: &[WrittenSeries]) -> WriteRequest {
    let label = |(name, value): &(String, String)| Label { name: name.clone(), value: value.clone() };
    let sample = |(timestamp, value): &(i64, f64)| Sample { timestamp: *timestamp, value: *value };
    let one = |series: &WrittenSeries| TimeSeries {
        labels: series.labels.iter().map(label).collect(),
        samples: series.samples.iter().map(sample).collect(),
        ..TimeSeries::default()
    };
    WriteRequest { timeseries: series.iter().map(one).collect(), ..WriteRequest::default() }
}
