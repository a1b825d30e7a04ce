//! What the fleet adds to [`tests::harness`]: HTTP on both sides, and times as the logs have them.

pub(crate) use tests::harness::relay::{LinkQuality, NetworkRelay};
pub(crate) use tests::harness::{
    ApiClient, BinaryRelease, CACHE_ALL_GRAPHS, NornProcess, RandomNumbers, RemoteWriter, ResultLabels,
    ResultSample, WrittenSeries, exact_now_ms as now_ms, free_ports, norn_binary, norn_command, series, tell,
    until,
};

use std::sync::LazyLock;
use std::time::Duration;

use axum::Router;
use tokio::net::TcpListener;

/// One client for all requests, since each new one reads the system's certificates. It outwaits a query's timeout.
static CLIENT: LazyLock<reqwest::Client> = LazyLock::new(|| {
    reqwest::Client::builder().no_proxy().timeout(Duration::from_secs(150)).build().expect("a client")
});

/// Returns a client that waits for elections, which the schedule of faults causes at any time.
pub(crate) fn api_at(address: &str) -> ApiClient {
    ApiClient::over(&format!("http://{address}"), CLIENT.clone()).retrying_elections()
}

pub(crate) fn writer_to(address: &str) -> RemoteWriter {
    RemoteWriter::over(&format!("http://{address}"), CLIENT.clone())
}

/// Serves until the test's runtime ends, and returns the address.
pub(crate) async fn serve(router: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    tokio::spawn(async move { axum::serve(listener, router).await });
    address
}

/// Formats a time of day in UTC, as the logs have it.
pub(crate) fn clock(time_ms: i64) -> String {
    jiff::Timestamp::from_millisecond(time_ms).expect("a time of this run").strftime("%T").to_string()
}
