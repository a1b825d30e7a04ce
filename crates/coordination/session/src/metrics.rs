//! Metrics of the sessions of a process.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

service::metrics! {
    /// How a process follows its cluster, and reaches its peers.
    pub struct SessionMetrics in "norn_member" {
        /// Time since the copy of the control state was last known to be current
        pub(crate) state_age_seconds: Gauge = "state_age_seconds",
        /// Times that an ingester was left as the source of the control state because it was behind
        pub(crate) stale_sources: Counter = "stale_sources",
        /// Peers that are called through another ingester because the direct link does not work
        pub(crate) relayed_peers: Gauge = "relayed_peers",
    }
}
