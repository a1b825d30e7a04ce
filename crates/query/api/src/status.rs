//! The endpoints that describe Norn itself, and change nothing that is stored: the process, the cluster, its targets and rules, and
//! the queries that run.

pub(crate) mod active;
pub(crate) mod cluster;
pub(crate) mod features;
pub(crate) mod ha_pairs;
pub(crate) mod notifications;
pub(crate) mod own_metrics;
pub(crate) mod process;
pub(crate) mod rules;
pub(crate) mod stores;
pub(crate) mod targets;
pub(crate) mod tenant;
pub(crate) mod tsdb;
pub(crate) mod usage;
