//! Starts processes and clusters of the real binary, and talks to them as a user does.
//!
//! A test takes ports from [`free_ports`], starts a [`NornProcess`] or a [`LocalCluster`], writes with a [`RemoteWriter`], and
//! waits with [`until`] for what an [`ApiClient`] should see. Processes end when they are dropped, and a failed test prints their logs.

mod api;
mod binary;
mod inbox;
mod load;
mod local_cluster;
mod ports;
mod process;
mod recovered;
pub mod relay;
mod remote;
mod target;
mod wait;

use std::fmt::Display;
use std::io::Write as _;

pub use api::{ApiClient, ResultLabels, ResultSample};
pub use binary::{BinaryRelease, norn_binary, norn_command, run_command};
pub use inbox::{DISK_ALARM, InboxBehaviour, ReceivedRequest, WebhookInbox, time_ms};
pub use load::SteadyLoad;
pub use local_cluster::{ListedProcess, LocalCluster, NO_SCRAPES};
pub use ports::free_ports;
pub use process::{CACHE_ALL_GRAPHS, NornProcess, RefusedStart, send_signal};
pub use recovered::{SHIP_EACH_SECOND, recover_bucket};
pub use remote::{RemoteWriter, WrittenSeries, request, series};
pub use seeded_random::{RandomNumbers, choose_seed};
pub use target::ScrapeTarget;
pub use wait::until;

/// Returns the wall clock in milliseconds, rounded down to a second.
pub fn now_ms() -> i64 {
    exact_now_ms() / 1000 * 1000
}

/// Returns the wall clock in milliseconds.
pub fn exact_now_ms() -> i64 {
    model::TimestampMs::now().0
}

/// Prints a line even if the test passes: progress, and measurements.
pub fn tell(line: impl Display) {
    // Not `eprintln`, whose output is captured unless a test fails. A failed write cannot be reported.
    let _ = writeln!(std::io::stderr(), "{line}");
}
