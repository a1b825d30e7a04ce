//! Queriers and gateways as the binary runs them, and the users of each querier: they push samples through it by remote write,
//! and compare its responses with the history.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use cluster::{ClusterLevel, MemberRole};
use gateway::{Gateway, GatewayConfig};
use http::{Request, StatusCode};
use model::{LabelSet, TimestampMs};
use promql::{Engine, EngineConfig};
use prost::Message as _;
use proto::prometheus::{Label, Sample, TimeSeries, WriteRequest};
use proto::query::query_server::QueryServer;
use querier::{QuerierConfig, QuerierRole};
use serde::Deserialize;
use service::ServiceContext;
use tokio::time::sleep;
use tonic::service::Routes;
use tower::ServiceExt as _;

use crate::clients::{METRIC, labels_of, series_of};
use crate::environment::{SimulationEnvironment, address_of};
use crate::history::SeriesNumber;
use crate::ingester::{ProcessExit, session, session_config};
use crate::network::MachineNumber;
use crate::random::SplitMix;
use crate::signals::SignalService;

/// From this time on, users push [`SERIES_MAX`] series in place of one, so that shards are split during the fault.
const MORE_SERIES_FROM: Duration = Duration::from_secs(12);
const SERIES_MAX: SeriesNumber = 8;
/// Pause between two requests of a user, ms: minimum and maximum.
const PAUSE_MS: (u64, u64) = (200, 600);
/// How far back a query reads: through the heads and into the blocks. Its response must stay so small that it needs no thread.
const RANGE_MS: i64 = 15_000;

/// The response to a query of a range vector.
#[derive(Deserialize)]
struct QueryResponse {
    data: QueryData,
    #[serde(default)]
    warnings: Vec<String>,
}

#[derive(Deserialize)]
struct QueryData {
    result: Vec<AnsweredSeries>,
}

#[derive(Deserialize)]
struct AnsweredSeries {
    metric: BTreeMap<String, String>,
    /// Seconds, and the value as text.
    values: Vec<(f64, String)>,
}

/// Runs the process of a gateway.
pub(crate) async fn run_gateway(environment: SimulationEnvironment, machine: MachineNumber) -> ProcessExit {
    let context = ServiceContext::new("gateway");
    let own = session_config(&environment, machine, MemberRole::Gateway, ClusterLevel::NEWEST);
    let session = session(&environment, machine, own, &context);
    let objects = Arc::new(environment.objects.clone());
    let engine = Engine::new(EngineConfig::default());
    let gateway = Gateway::build(GatewayConfig::default(), &context, session, objects, engine).await;
    let gateway = gateway.expect("the default configuration is valid");
    environment.network.listen(machine, &address_of(machine), gateway.grpc_routes());
    gateway.start();
    std::future::pending().await
}

/// Runs the process of a querier, and its users.
pub(crate) async fn run_querier(environment: SimulationEnvironment, machine: MachineNumber) -> ProcessExit {
    let context = ServiceContext::new("querier");
    // The checks of alerts know only the series of the signals.
    let signals = SignalService::new(&environment);
    environment.network.listen(machine, &address_of(machine), Routes::new(QueryServer::new(signals)));
    let own = session_config(&environment, machine, MemberRole::Querier, ClusterLevel::NEWEST);
    let session = session(&environment, machine, own, &context);
    let config =
        QuerierConfig { push_dialer: environment.network.dialer(machine), ..QuerierConfig::default() };
    let querier = QuerierRole::build(config, &context, session).await;
    let querier = querier.expect("the default configuration is valid");
    querier.start();
    let router = querier.http_routes().merge(querier.push_routes()).into_router();
    while context.ready().is_err() {
        sleep(Duration::from_millis(100)).await;
    }
    let users = QuerierUsers { environment, machine, router };
    futures::future::join(users.push(), users.query()).await;
    ProcessExit::Failed
}

struct QuerierUsers {
    environment: SimulationEnvironment,
    machine: MachineNumber,
    router: Router,
}

impl QuerierUsers {
    async fn push(&self) {
        let Self { environment, machine, .. } = self;
        let mut random = SplitMix::new(environment.seed, &format!("pushes at {machine}"));
        let first_series = *machine as SeriesNumber * 100;
        for number in 0_u32.. {
            sleep(random.millis(PAUSE_MS.0, PAUSE_MS.1)).await;
            let count = if crate::ambient::true_elapsed() < MORE_SERIES_FROM { 1 } else { SERIES_MAX };
            let time_ms = TimestampMs::now().0;
            let mut timeseries = Vec::new();
            for series in first_series..first_series + count {
                let value = f64::from(series) * 1e9 + f64::from(number);
                assert!(
                    environment.history.lock().write(series, time_ms, value),
                    "each push has a later time"
                );
                timeseries.push(to_time_series(series, time_ms, value));
            }
            if self.call(remote_write_request(timeseries)).await.is_none() {
                continue;
            }
            environment.progress.note(format!("push through machine {machine}"));
            for series in first_series..first_series + count {
                let mut history = environment.history.lock();
                history.see_clock(TimestampMs::now().0);
                if let Err(violation) = history.acknowledge(series, time_ms) {
                    environment.violations.record("nothing acknowledged is lost", &violation);
                }
            }
        }
    }

    async fn query(&self) {
        let Self { environment, machine, .. } = self;
        let mut random = SplitMix::new(environment.seed, &format!("queries at {machine}"));
        loop {
            sleep(random.millis(PAUSE_MS.0, PAUSE_MS.1)).await;
            let began = environment.history.lock().now();
            let end_ms = TimestampMs::now().0;
            let time = format!("{}.{:03}", end_ms / 1000, end_ms % 1000);
            let uri = format!("/api/v1/query?query={METRIC}%5B{RANGE_MS}ms%5D&time={time}");
            let request = Request::get(uri).body(Body::empty()).expect("a valid request");
            let Some(body) = self.call(request).await else { continue };
            let response: QueryResponse =
                serde_json::from_slice(&body).expect("a successful answer is a matrix");
            // A response with a warning has said that it may lack something.
            if !response.warnings.is_empty() {
                tracing::debug!(machine, warnings = ?response.warnings, "a user's answer has warnings");
                environment.trace.note("warning", &[*machine as u64], response.warnings.concat().as_bytes());
                continue;
            }
            environment.progress.note(format!("complete answer at machine {machine}"));
            let found = response.data.result.into_iter().map(to_samples).collect();
            let checked = environment.history.lock().query(end_ms - RANGE_MS + 1..=end_ms, began, &found);
            if let Err(violation) = checked {
                environment.violations.record("an answer is complete or says what is missing", &violation);
            }
        }
    }

    /// Returns the body of a successful response.
    async fn call(&self, request: Request<Body>) -> Option<Bytes> {
        let Ok(response) = self.router.clone().oneshot(request).await;
        let status = response.status();
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.ok()?;
        let is_success = matches!(status, StatusCode::OK | StatusCode::NO_CONTENT);
        if !is_success {
            let error = String::from_utf8_lossy(&body);
            tracing::debug!(machine = self.machine, %status, %error, "a user's request failed");
        }
        let detail = if is_success { &[][..] } else { &body[..] };
        self.environment.trace.note(
            "answer to a user",
            &[self.machine as u64, status.as_u16().into()],
            detail,
        );
        is_success.then_some(body)
    }
}

/// Builds the HTTP request that pushes these series.
pub(crate) fn remote_write_request(timeseries: Vec<TimeSeries>) -> Request<Body> {
    let body = WriteRequest { timeseries, ..WriteRequest::default() }.encode_to_vec();
    let body = snap::raw::Encoder::new().compress_vec(&body).expect("the body is small");
    Request::post("/api/v1/write")
        .header("content-encoding", "snappy")
        .header("content-type", "application/x-protobuf")
        .body(Body::from(body))
        .expect("a valid request")
}

fn to_time_series(series: SeriesNumber, timestamp: i64, value: f64) -> TimeSeries {
    let labels = labels_of(series);
    let labels = labels.iter().map(|(name, value)| Label { name: name.to_owned(), value: value.to_owned() });
    let samples = vec![Sample { timestamp, value }];
    TimeSeries { labels: labels.collect(), samples, ..TimeSeries::default() }
}

fn to_samples(series: AnsweredSeries) -> (SeriesNumber, Vec<(i64, f64)>) {
    let number = series_of(&LabelSet::from_pairs(series.metric)).unwrap_or(SeriesNumber::MAX);
    let mut samples = Vec::new();
    for (seconds, value) in series.values {
        samples.push(((seconds * 1000.0).round() as i64, value.parse().unwrap_or(f64::NAN)));
    }
    (number, samples)
}
