//! The two servers: each request goes to both, and their results come back without external labels.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use model::{LabelSet, TimestampMs};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use server::cli::HttpFlags;
use server::client::{ServerAddress, ServerError};
use server::fatal::FatalError;

use super::settings::ServerSettings;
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

/// How a Norn matches series that have its external labels with those that lack them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum QueryView {
    Plain,
    /// As Prometheus does.
    AsCluster,
    /// Likewise, and it also reads the clusters that the query names.
    AsRule,
}

/// Clients of both servers.
pub(super) struct ServerPair {
    addresses: Sides<ServerAddress>,
    timeout: Duration,
    pub(super) settings: Sides<ServerSettings>,
    ignored_labels: Vec<String>,
}

impl ServerPair {
    /// Checks that both answer queries, and reads their settings.
    pub(super) async fn connect(flags: &CompareFlags) -> Result<Self, FatalError> {
        let addresses = Sides {
            old: parse_address(&flags.old_url, flags.old_http_file.as_deref())?,
            new: parse_address(&flags.new_url, flags.new_http_file.as_deref())?,
        };
        let ignored_labels = flags.ignored_labels.clone();
        let mut pair = Self { addresses, timeout: flags.timeout, settings: Sides::default(), ignored_labels };
        pair.get::<Value>("/api/v1/query", &[("query", "1")]).await.map_err(|failure| match failure {
            FailedRequest::Old(error) => FatalError::usage(format!("OLD answers no query: {}", error.text)),
            FailedRequest::New(error) => FatalError::usage(format!("NEW answers no query: {}", error.text)),
        })?;
        let old = pair.read_settings(&pair.addresses.old).await;
        let new = pair.read_settings(&pair.addresses.new).await;
        pair.settings = Sides { old, new };
        Ok(pair)
    }

    async fn read_settings(&self, server: &ServerAddress) -> ServerSettings {
        let read = async |page: &str| -> Value {
            self.read(server.get(&format!("/api/v1/status/{page}"), &[])).await.unwrap_or_default()
        };
        ServerSettings::from_status(
            &read("config").await,
            &read("flags").await,
            &read("runtimeinfo").await,
            &read("cluster").await,
        )
    }

    /// Adds to the parameters of each side that is a Norn which of its clusters it reads.
    fn choose_clusters<'a>(
        &'a self,
        parameters: &[(&'a str, &'a str)],
        view: QueryView,
    ) -> Sides<Vec<(&'a str, &'a str)>> {
        let Sides { old, new } = &self.settings;
        // A server that shows no configuration, such as a Querier of Thanos, may stand for many clusters.
        let is_old_known = old.external_labels.is_some();
        Sides { old, new }.map(|side| {
            let choice = match (side.cluster.as_deref(), view) {
                (Some(name), QueryView::AsCluster) => vec![("as_cluster", name)],
                (Some(name), QueryView::AsRule) if is_old_known => {
                    vec![("as_cluster", name), ("as_rule", "true")]
                }
                (Some(name), QueryView::Plain) if is_old_known && old.cluster.is_none() => {
                    vec![("clusters", name)]
                }
                _ => Vec::new(),
            };
            [parameters, &choice].concat()
        })
    }

    /// Returns the labels by which the two sides are matched.
    pub(super) fn comparable_labels(&self, labels: ApiLabels) -> LabelSet {
        // Some servers add their external labels to results and some do not, so they are taken off both sides.
        let external = [&self.settings.old.external_labels, &self.settings.new.external_labels];
        let is_kept = |(name, value): &(String, String)| {
            !self.ignored_labels.contains(name)
                && external.into_iter().flatten().all(|labels| labels.get(name) != Some(value))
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
        let parameters = self.choose_clusters(parameters, QueryView::Plain);
        self.read_both(old.get(path, &parameters.old), new.get(path, &parameters.new)).await
    }

    /// Returns the member `data` of the new server's response.
    pub(super) async fn get_from_new(
        &self,
        path: &str,
        parameters: &[(&str, &str)],
    ) -> Result<Value, ServerError> {
        self.read(self.addresses.new.get(path, &self.choose_clusters(parameters, QueryView::Plain).new)).await
    }

    /// Evaluates a query on both.
    pub(super) async fn query_range(
        &self,
        query: &str,
        grid: StepGrid,
    ) -> Result<Sides<RangeResult>, FailedRequest> {
        self.query_range_as(query, grid, QueryView::Plain).await
    }

    pub(super) async fn query_range_as(
        &self,
        query: &str,
        grid: StepGrid,
        view: QueryView,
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
            ("count_usage", "false"),
        ];
        let parameters = self.choose_clusters(&parameters, view);
        let Sides { old, new } = &self.addresses;
        let matrices = self.read_both(old.ask(PATH, &parameters.old), new.ask(PATH, &parameters.new)).await?;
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
    // This command has no such flag.
    let address = ServerAddress::new(url, &http)
        .map_err(|error| FatalError::usage(error.to_string().trim_start_matches("--url ")))?;
    Ok(address.retrying_first_contact())
}
