//! Configuration of a scraper.

use std::sync::Arc;
use std::time::Duration;

use access::FollowedTenants;
use config::ScrapeDefaults;
use config::norn::NornConfig;
use discovery::ScrapeConfig;
use discovery::kubernetes::KubernetesClusters;
use http_client::StreamDialer;
use proto::timers::{ALARM_DELAY_MAX, fits};
use storage::MemoryPool;

/// The default number of samples that may wait for an append, over all targets.
const WAITING_SAMPLES_MAX: usize = 4_000_000;
/// The default memory limit for the series of all targets.
const SERIES_BYTES_MAX: usize = 1 << 30;
/// The default memory limit for the bodies of all targets.
const BODIES_BYTES_MAX: usize = 1 << 30;
/// How long a scrape's samples wait for an append: an outage of this length loses nothing, memory permitting.
const RETRY_FOR: Duration = Duration::from_secs(300);
/// How long a target may be without a scraper before an alarm is raised. Pods reload up to a minute apart.
const UNSCRAPED_ALARM_DELAY: Duration = Duration::from_secs(90);
const _: () = assert!(fits(&[UNSCRAPED_ALARM_DELAY], ALARM_DELAY_MAX));

/// Configuration of a scraper at its start.
#[derive(Clone)]
pub struct ScraperConfig {
    /// Scrape jobs of the configuration file.
    pub jobs: Vec<ScrapeConfig>,
    /// Defaults for the jobs of the operator's resources.
    pub global: ScrapeDefaults,
    /// The section `norn`, as the process started with it.
    pub norn: Arc<NornConfig>,
    /// The availability zone of this process, for its metrics; empty if unknown. Ownership follows the zone of its membership.
    pub zone: String,
    /// Confines and limits the monitors of tenants.
    pub tenants: FollowedTenants,
    /// Kubernetes API servers used by this process, with the metrics of discovery.
    pub clusters: KubernetesClusters,
    /// How many samples may wait for an append, over all targets; above it, whole scrapes are dropped and counted.
    pub waiting_samples_max: usize,
    /// How many bytes the series of all targets may use; above it, new ones are left out.
    pub series_bytes_max: usize,
    /// How many bytes the bodies being received may use, and as many again when they are decompressed.
    pub bodies_bytes_max: usize,
    /// How many bytes the labels of dropped targets may take in a list of all pools; further ones are only counted.
    pub listed_bytes_max: usize,
    /// New targets and lists of targets reserve from it.
    pub memory: Arc<MemoryPool>,
    /// How long samples wait for an append before they are dropped and counted.
    pub retry_for: Duration,
    /// How long a target may be without a scraper, beyond the refresh interval of its discovery, before an alarm is raised.
    pub unscraped_alarm_delay: Duration,
    /// Opens the connections to targets in place of TCP, as on a simulated network.
    pub dialer: Option<StreamDialer>,
    /// Whether to accept Zstandard in requests; compressed responses are decoded in any case.
    pub asks_for_zstd: bool,
    /// Whether `_created` lines are start timestamps instead of series.
    pub reads_starts: bool,
}

impl ScraperConfig {
    /// The largest [`Self::listed_bytes_max`] that leaves room for the active targets in the same message.
    pub const LISTED_BYTES_MAX: usize = 40 << 20;
    /// The memory of a sample that waits for an append, with the spare room of its list.
    pub const WAITING_SAMPLE_BYTES: usize = size_of::<writer::HandleSample>() * 5 / 4;

    /// Returns the defaults for these jobs.
    pub fn new(jobs: Vec<ScrapeConfig>) -> Self {
        let global = ScrapeDefaults::default();
        Self {
            jobs,
            global,
            norn: Arc::default(),
            zone: String::new(),
            tenants: None,
            clusters: KubernetesClusters::default(),
            waiting_samples_max: WAITING_SAMPLES_MAX,
            series_bytes_max: SERIES_BYTES_MAX,
            bodies_bytes_max: BODIES_BYTES_MAX,
            listed_bytes_max: Self::LISTED_BYTES_MAX,
            memory: MemoryPool::new(u64::MAX),
            retry_for: RETRY_FOR,
            unscraped_alarm_delay: UNSCRAPED_ALARM_DELAY,
            dialer: None,
            asks_for_zstd: false,
            reads_starts: false,
        }
    }
}
