//! What the tests share: processes, ports, HTTP, a remote-write client, scrape targets.
//!
//! Order of reading: [`process`], [`local_cluster`], [`api`], [`remote`], [`load`], [`target`], [`relay`], [`inbox`], [`wait`].

mod api;
mod inbox;
mod load;
mod local_cluster;
mod ports;
mod process;
pub(crate) mod relay;
mod remote;
mod target;
mod wait;

pub(crate) use api::{ApiClient, ResultLabels, ResultSample};
pub(crate) use inbox::{InboxBehaviour, ReceivedRequest, WebhookInbox, time_ms};
pub(crate) use load::SteadyLoad;
pub(crate) use local_cluster::{ListedProcess, LocalCluster, NO_SCRAPES};
pub(crate) use ports::free_ports;
pub(crate) use process::recovered::{SHIP_EACH_SECOND, recover_bucket};
pub(crate) use process::{BinaryRelease, NornProcess, send_signal};
pub(crate) use remote::{RemoteWriter, WrittenSeries, request, series};
pub(crate) use target::ScrapeTarget;
pub(crate) use wait::until;

/// The ports that these tests listen on. The tests of faults and the fleet have others, so that all can run at once.
const PORTS: std::ops::Range<u16> = 10_000..25_500;

/// Returns the wall clock in milliseconds, rounded down to a second.
pub(crate) fn now_ms() -> i64 {
    model::TimestampMs::now().0 / 1000 * 1000
}
