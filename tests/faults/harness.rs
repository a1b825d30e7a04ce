//! What the tests of faults add to [`tests::harness`]: hosts that can fail, a cluster on them, and its load.
//!
//! Order of reading: [`host`], [`lab`], [`cluster`], [`load`], [`shim`].

mod cluster;
mod host;
mod lab;
mod load;
mod shim;

pub(crate) use cluster::{CONTROL, ClusterOptions, FaultsCluster, INGESTERS, PROCESSES, SHARDS};
pub(crate) use host::ProcessHost;
pub(crate) use lab::NetworkLab;
pub(crate) use load::ClusterLoad;
pub(crate) use shim::FaultSwitch;
pub(crate) use tests::harness::{
    ApiClient, NornProcess, RemoteWriter, ResultLabels, ResultSample, WebhookInbox, WrittenSeries,
    exact_now_ms as now_ms, free_ports, norn_binary, run_command, series, tell, until,
};
