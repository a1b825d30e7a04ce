//! The parts of the end-to-end harness that the fleet uses, a clock, and HTTP on both sides.

#[path = "../end_to_end/harness/api.rs"]
#[allow(dead_code, reason = "the end-to-end tests ask more of an API")]
mod api;
#[path = "../end_to_end/harness/ports.rs"]
mod ports;
#[path = "../end_to_end/harness/process.rs"]
#[allow(dead_code, reason = "the end-to-end tests start more kinds of processes")]
mod process;
#[path = "../end_to_end/differential/random.rs"]
#[allow(dead_code, reason = "the differential tests draw more kinds of values")]
mod random;
#[path = "../end_to_end/harness/relay.rs"]
mod relay;
#[path = "../end_to_end/harness/remote.rs"]
#[allow(dead_code, reason = "the end-to-end tests write by other clients too")]
mod remote;
#[path = "../end_to_end/harness/wait.rs"]
mod wait;

pub(crate) use api::{ApiClient, ResultLabels, ResultSample};
pub(crate) use ports::free_ports;
pub(crate) use process::{BinaryRelease, NornProcess};
pub(crate) use random::RandomNumbers;
pub(crate) use relay::{LinkQuality, NetworkRelay};
pub(crate) use remote::{RemoteWriter, WrittenSeries, series};
pub(crate) use wait::until;

use std::fmt::Display;
use std::io::Write as _;
use std::sync::LazyLock;
use std::time::Duration;

use axum::Router;
use tokio::net::TcpListener;

/// The ports that the fleet listens on. The other tests have others, so that all can run at once.
const PORTS: std::ops::Range<u16> = 25_500..26_000;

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

/// Returns the wall clock, ms since the epoch.
pub(crate) fn now_ms() -> i64 {
    model::TimestampMs::now().0
}

/// Formats a time of day in UTC, as the logs have it.
pub(crate) fn clock(time_ms: i64) -> String {
    jiff::Timestamp::from_millisecond(time_ms).expect("a time of this run").strftime("%T").to_string()
}

/// Prints a line even if the test passes.
pub(crate) fn tell(line: impl Display) {
    // Not `eprintln`, whose output is captured unless a test fails. A failed write cannot be reported.
    let _ = writeln!(std::io::stderr(), "{line}");
}
