//! Finds targets: those of `*_sd_configs`, and the resources of prometheus-operator.
//!
//! 1. [`DiscoverySet`] runs one finder for each configuration in use; jobs with equal ones share it.
//! 2. A finder (`file`, `http`, `dns`, `kubernetes`, `consul`, `ec2`, `list`) hands everything it knows to its `sink`: all
//!    groups of targets at once. Groups that stayed the same are the same `Arc`, so the consumer sees what is new.
//! 3. When a finder fails, its last targets stay. The first failure and the first success after it are logged; a metric shows
//!    the failure in between.
//!
//! Not here: relabeling, and what a target is for a scraper. Source of labels, defaults and messages: Prometheus `discovery/`.

mod consul;
mod discoveries;
mod dns;
mod ec2;
mod file;
mod group;
mod http;
pub mod kubernetes;
mod lenient;
mod list;
mod metrics;
mod operator;
mod refresh;
mod sink;

pub use discoveries::{DiscoverySet, FoundTargets};
pub use dns::services;
pub use file::read as read_target_file;
pub use group::TargetGroup;
pub use operator::{AlertmanagerResources, OperatorFollower, OperatorJobs};
