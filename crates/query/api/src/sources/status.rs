//! The build, flags and configuration that a process reports.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::TimestampMs;
use parking_lot::RwLock;
use serde::Serialize;

use crate::request::external::External;

/// Status information about the process.
#[derive(Clone, Debug, Default)]
pub struct ProcessStatus {
    /// Version of the program.
    pub version: String,
    /// The commit it was built from; empty if unknown.
    pub revision: String,
    /// The compiler's version.
    pub rust_version: String,
    /// When the process started, ms since the epoch.
    pub started_ms: TimestampMs,
    /// Its working directory.
    pub working_directory: String,
    /// Its command line flags with their values.
    pub flags: BTreeMap<String, String>,
    /// Its configuration, which it may read again.
    pub config: Arc<RwLock<DisplayedConfig>>,
    /// Address under which clients reach the process.
    pub external: External,
    /// How long samples are kept by its own settings, for people; shown until the cluster has a retention in force.
    pub storage_retention: String,
    /// The mechanisms of service discovery that its configuration may use, with Prometheus's names.
    pub discovery_mechanisms: Vec<&'static str>,
}

/// A retention, as the status API shows it.
#[derive(Clone, Debug)]
pub struct RetentionStatus {
    /// How long samples are kept, for people.
    pub summary: String,
    /// The flags that would set it, with their values.
    pub flags: BTreeMap<String, String>,
}

/// The configuration in force.
#[derive(Clone, Debug, Default)]
pub struct DisplayedConfig {
    /// The configuration as YAML, without secrets.
    pub yaml: String,
    /// The YAML of each scrape job, by its name.
    pub jobs: BTreeMap<String, String>,
    /// When it was read, ms since the epoch.
    pub loaded_ms: TimestampMs,
    /// Why a later one was refused.
    pub reload_error: Option<String>,
    /// Why the file of this process's Alertmanager was refused.
    pub alertmanager_error: Option<String>,
    /// Settings of the files or flags that are not in force.
    pub not_applied: Vec<UnappliedSetting>,
    /// External labels that the cluster had before, and that still mean it.
    pub former_labels: Vec<(String, String)>,
    /// Flags for which the cluster has a value of its own, with that value.
    pub flags: BTreeMap<String, String>,
}

/// A setting that is not in force.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UnappliedSetting {
    /// Its key in the configuration.
    pub key: &'static str,
    /// One word for programs.
    pub reason: &'static str,
    /// Cause and remedy, for people.
    pub message: String,
}
