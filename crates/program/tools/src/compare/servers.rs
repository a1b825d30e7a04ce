//! The two servers: each request goes to both, and their results come back without external labels.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use model::{LabelSet, TimestampMs};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use server::cli::HttpFlags;
use server::client::{ServerAddress, ServerError};
use server::fatal::FatalError;

use crate::cli::CompareFlags;

/// The label that tells the two numbers of a native histogram apart.
const HISTOGRAM_PART: &str = "__histogram__";

/// Labels as the API writes them.
pub(super) type ApiLabels = BTreeMap<String, String>;
/// The result of a range query: the values of each series by the number of their step.
pub(super) type RangeResult = BTreeMap<LabelSet, BTreeMap<usize, f64>>;

/// The same thing of both servers.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sides<T> {
    pub(super) old: T,
    pub(super) new: T,
}

impl<T> Sides<T> {
    pub(super) fn map<U>(self, mut convert: impl FnMut(T) -> U) -> Sides<U> {
        Sides { old: convert(self.old), new: convert(self.new) }
    }
}

/// Why there are no two results.
#[derive(Debug)]
pub(super) enum FailedRequest {
    /// The old server failed, so there is nothing to compare with.
    Old(ServerError),
    /// Only the new server failed.
    New(ServerError),
}

/// The steps of a range query; both ends are steps.
#[derive(Clone, Copy, Debug)]
pub(super) struct StepGrid {
    pub(super) start_ms: TimestampMs,
    pub(super) end_ms: TimestampMs,
    pub(super) step_ms: i64,
}

impl StepGrid {
    pub(super) fn time_ms(&self, step: usize) -> TimestampMs {
        self.start_ms + step as i64 * self.step_ms
    }

    fn step_at(&self, seconds: f64) -> usize {
        ((seconds - self.start_ms.seconds()) * 1000.0 / self.step_ms as f64).round() as usize
    }
}

#[derive(Deserialize)]
struct Envelope<T> {
    data: T,
}

#[derive(Deserialize)]
struct Matrix {
    result: Option<Vec<MatrixRow>>,
}

#[derive(Deserialize)]
struct MatrixRow {
    metric: ApiLabels,
    #[serde(default)]
    values: Vec<(f64, String)>,
    #[serde(default)]
    histograms: Vec<(f64, HistogramTotals)>,
}

#[derive(Deserialize)]
struct HistogramTotals {
    count: String,
    sum: String,
}

/// Clients of both servers.
pub(super) struct ServerPair {
    addresses: Sides<ServerAddress>,
    timeout: Duration,
    /// Names and values. Some servers add them to results and some do not, so they are taken off both sides.
    external_labels: BTreeSet<(String, String)>,
    ignored_labels: Vec<String>,
}

impl ServerPair {
    /// Checks that both answer queries, and reads their external labels.
    pub(super) async fn connect(flags: &CompareFlags) -> Result<Self, FatalError> {
        let addresses = Sides {
            old: parse_address(&flags.old_url, flags.old_http_file.as_deref())?,
            new: parse_address(&flags.new_url, flags.new_http_file.as_deref())?,
        };
        let ignored_labels = flags.ignored_labels.clone();
        let mut pair =
            Self { addresses, timeout: flags.timeout, external_labels: BTreeSet::new(), ignored_labels };
        pair.get::<Value>("/api/v1/query", &[("query", "1")]).await.map_err(|failure| match failure {
            FailedRequest::Old(error) => FatalError::usage(format!("OLD answers no query: {}", error.text)),
            FailedRequest::New(error) => FatalError::usage(format!("NEW answers no query: {}", error.text)),
        })?;
        for server in [&pair.addresses.old, &pair.addresses.new] {
            // A server that shows no configuration, such as a Querier of Thanos, needs --ignore-label.
            let status =
                pair.read::<Value>(server.get("/api/v1/status/config", &[])).await.unwrap_or_default();
            pair.external_labels.extend(parse_external_labels(status["yaml"].as_str().unwrap_or_default()));
        }
        Ok(pair)
    }

    /// Returns for how long the old server keeps samples, if it says so.
    pub(super) async fn old_retention_ms(&self) -> Option<u64> {
        let info: Value = self.read(self.addresses.old.get("/api/v1/status/runtimeinfo", &[])).await.ok()?;
        model::time::parse_duration_ms(info["storageRetention"].as_str()?.split(" or ").next()?).ok()
    }

    /// Returns the labels by which the two sides are matched.
    pub(super) fn comparable_labels(&self, labels: ApiLabels) -> LabelSet {
        let is_kept = |label: &(String, String)| {
            !self.external_labels.contains(label) && !self.ignored_labels.contains(&label.0)
        };
        LabelSet::from_pairs(labels.into_iter().filter(is_kept))
    }

    /// Returns the member `data` of both responses.
    pub(super) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        parameters: &[(&str, &str)],
    ) -> Result<Sides<T>, FailedRequest> {
        let Sides { old, new } = &self.addresses;
        self.read_both(old.get(path, parameters), new.get(path, parameters)).await
    }

    /// Evaluates a query on both.
    pub(super) async fn query_range(
        &self,
        query: &str,
        grid: StepGrid,
    ) -> Result<Sides<RangeResult>, FailedRequest> {
        const PATH: &str = "/api/v1/query_range";
        let [start, end, step] =
            [grid.start_ms.seconds(), grid.end_ms.seconds(), grid.step_ms as f64 / 1000.0]
                .map(|seconds| seconds.to_string());
        // A partial answer would pass for a difference, or hide one.
        let parameters = [
            ("query", query),
            ("start", &*start),
            ("end", &*end),
            ("step", &*step),
            ("partial_response", "false"),
        ];
        let Sides { old, new } = &self.addresses;
        let matrices = self.read_both(old.ask(PATH, &parameters), new.ask(PATH, &parameters)).await?;
        Ok(matrices.map(|matrix| self.convert_matrix(matrix, grid)))
    }

    fn convert_matrix(&self, matrix: Matrix, grid: StepGrid) -> RangeResult {
        let mut result = RangeResult::new();
        for MatrixRow { metric, values, histograms } in matrix.result.unwrap_or_default() {
            let labels = self.comparable_labels(metric);
            let [count_labels, sum_labels] = ["count", "sum"].map(|part| {
                let mut builder = labels.to_builder();
                builder.set(HISTOGRAM_PART, part).build()
            });
            let floats = values.iter().map(|(seconds, text)| (&labels, seconds, text));
            let counts = histograms.iter().map(|(seconds, totals)| (&count_labels, seconds, &totals.count));
            let sums = histograms.iter().map(|(seconds, totals)| (&sum_labels, seconds, &totals.sum));
            for (labels, seconds, text) in floats.chain(counts).chain(sums) {
                let value = text.parse().unwrap_or(f64::NAN);
                // Replicas that differ only in an ignored label become one series.
                result.entry(labels.clone()).or_default().entry(grid.step_at(*seconds)).or_insert(value);
            }
        }
        result
    }

    async fn read_both<T: DeserializeOwned, F: Future<Output = Result<Vec<u8>, ServerError>>>(
        &self,
        old: F,
        new: F,
    ) -> Result<Sides<T>, FailedRequest> {
        let (old, new) = tokio::join!(self.read(old), self.read(new));
        Ok(Sides { old: old.map_err(FailedRequest::Old)?, new: new.map_err(FailedRequest::New)? })
    }

    fn read<T: DeserializeOwned>(
        &self,
        request: impl Future<Output = Result<Vec<u8>, ServerError>>,
    ) -> impl Future<Output = Result<T, ServerError>> {
        // Requests are large futures, and the checks hold several of them.
        let response = tokio::time::timeout(self.timeout, Box::pin(request));
        async move {
            let to_error = |text| ServerError { status: None, text };
            let body =
                response.await.map_err(|_| to_error("no answer in time: raise --timeout".to_owned()))??;
            let envelope = serde_json::from_slice::<Envelope<T>>(&body);
            envelope
                .map(|envelope| envelope.data)
                .map_err(|error| to_error(format!("unexpected response: {error}")))
        }
    }
}

fn parse_address(url: &str, http_file: Option<&Path>) -> Result<ServerAddress, FatalError> {
    let http = HttpFlags { http_config_file: http_file.map(Path::to_owned) };
    Ok(ServerAddress::new(url, &http)?.retrying_first_contact())
}

/// Reads `global.external_labels` of a configuration, whatever else it has.
fn parse_external_labels(yaml: &str) -> Vec<(String, String)> {
    let file: Value = config::read_yaml(yaml).ok().flatten().unwrap_or_default();
    let labels = file["global"]["external_labels"].as_object().into_iter().flatten();
    labels
        .map(|(name, value)| (name.clone(), value.as_str().map_or_else(|| value.to_string(), str::to_owned)))
        .collect()
}
