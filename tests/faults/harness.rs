//! Shared by the tests, besides parts of the end-to-end harness: hosts, a cluster, its load.
//!
//! Order of reading: [`host`], [`lab`], [`cluster`], [`load`], [`shim`].

#[path = "../end_to_end/harness/api.rs"]
#[allow(dead_code, reason = "the end-to-end tests ask more of an API")]
mod api;
mod cluster;
mod host;
#[path = "../end_to_end/harness/inbox.rs"]
#[allow(dead_code, reason = "the end-to-end tests ask more of it")]
mod inbox;
mod lab;
mod load;
#[path = "../end_to_end/harness/ports.rs"]
mod ports;
#[path = "../end_to_end/harness/process.rs"]
#[allow(dead_code, reason = "the end-to-end tests start more kinds of processes")]
mod process;
#[path = "../end_to_end/harness/remote.rs"]
#[allow(dead_code, reason = "the end-to-end tests write by other clients too")]
mod remote;
mod shim;
#[path = "../end_to_end/harness/wait.rs"]
mod wait;

pub(crate) use api::ApiClient;
pub(crate) use cluster::{CONTROL, ClusterOptions, FaultsCluster, INGESTERS, PROCESSES, SHARDS};
pub(crate) use host::ProcessHost;
pub(crate) use inbox::WebhookInbox;
pub(crate) use lab::NetworkLab;
pub(crate) use load::ClusterLoad;
pub(crate) use process::NornProcess;
pub(crate) use remote::{RemoteWriter, series};
pub(crate) use shim::FaultSwitch;
pub(crate) use wait::until;

use std::fmt::Display;
use std::io::Write as _;

/// The ports that these tests listen on. The end-to-end tests have others, so that both can run at once.
const PORTS: std::ops::Range<u16> = 26_000..32_000;

/// Returns the wall clock, ms since the epoch.
pub(crate) fn now_ms() -> i64 {
    model::TimestampMs::now().0
}

/// Prints a line even if the test passes: skipped tests, and measurements.
pub(crate) fn tell(line: impl Display) {
    // Not `eprintln`, whose output is captured unless a test fails. A failed write cannot be reported.
    let _ = writeln!(std::io::stderr(), "{line}");
}
