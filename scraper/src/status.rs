//! The status of targets: written by the loops, read by the gRPC service.

pub(crate) mod progress;
pub(crate) mod scrape_service;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use model::{LabelSet, TimestampMs};
use parking_lot::Mutex;
use storage::MemoryReservation;
use tokio::time::Instant;

use self::progress::TargetProgress;
use crate::collect::families::KnownFamilies;
use crate::target::{ScrapeTarget, TargetOrigin};
use crate::target_list::populate::{DiscardedTarget, before_relabeling};

/// Health of a target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum TargetHealth {
    /// Not scraped yet.
    #[default]
    Unknown,
    /// The last scrape was good.
    Up,
    /// The last scrape failed.
    Down,
}

impl TargetHealth {
    /// Returns the name as the HTTP API prints it.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Up => "up",
            Self::Down => "down",
        }
    }
}

/// Result of the last scrape.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastScrape {
    pub(crate) health: TargetHealth,
    /// Why the scrape failed, or why samples were not stored; empty if all is well.
    pub(crate) error: String,
    /// Start of the scrape, ms; 0 before the first.
    pub(crate) time_ms: TimestampMs,
    pub(crate) duration_seconds: f64,
}

/// Status of a target that this scraper owns.
pub(crate) struct TargetStatus {
    pub(crate) target: Arc<ScrapeTarget>,
    /// Where the target was last discovered: labels that relabelling drops may change while the target stays.
    origin: Mutex<TargetOrigin>,
    last: Mutex<LastScrape>,
    /// Limit that refused series of the last appended scrape.
    limit: Mutex<Option<String>>,
    /// Metadata of the target's families, ordered by name; replaced completely on a change.
    metadata: Mutex<KnownFamilies>,
    /// Whether something of the target was dropped since [`Self::take_lost`].
    lost: AtomicBool,
    pub(crate) progress: Mutex<TargetProgress>,
    /// Whether it has no loop, for lack of memory.
    pub(crate) is_waiting: bool,
    /// Held until the first scrape. From then on the target counts by the allocator's figure.
    reservation: Mutex<Option<Arc<MemoryReservation>>>,
}

impl TargetStatus {
    pub(crate) fn new(target: Arc<ScrapeTarget>) -> Self {
        let origin = Mutex::new(target.origin.clone());
        Self {
            target,
            origin,
            last: Mutex::default(),
            limit: Mutex::default(),
            metadata: Mutex::default(),
            lost: AtomicBool::new(false),
            progress: Mutex::default(),
            is_waiting: false,
            reservation: Mutex::default(),
        }
    }

    pub(crate) fn admitted(target: Arc<ScrapeTarget>, reservation: Arc<MemoryReservation>) -> Self {
        Self { reservation: Mutex::new(Some(reservation)), ..Self::new(target) }
    }

    pub(crate) fn waiting(target: Arc<ScrapeTarget>) -> Self {
        let error = "the scraper has no memory for the new targets of this job".to_owned();
        let last = LastScrape { health: TargetHealth::Down, error, ..LastScrape::default() };
        Self { is_waiting: true, last: Mutex::new(last), ..Self::new(target) }
    }

    /// Returns the labels before relabeling.
    pub(crate) fn discovered(&self) -> LabelSet {
        before_relabeling(&self.target.job, &self.origin.lock()).build()
    }

    pub(crate) fn set_origin(&self, origin: &TargetOrigin) {
        self.origin.lock().clone_from(origin);
    }

    /// Returns the last scrape. If it succeeded, its error is the limit that refused some series.
    pub(crate) fn last(&self) -> LastScrape {
        let mut last = self.last.lock().clone();
        if last.error.is_empty() {
            last.error = self.limit.lock().clone().unwrap_or_default();
        }
        last
    }

    pub(crate) fn set_limit(&self, limit: Option<String>) {
        *self.limit.lock() = limit;
    }

    pub(crate) fn note_lost(&self) {
        self.lost.store(true, Ordering::Relaxed);
    }

    /// Returns whether anything was dropped since the last call: then metadata and exemplars must be sent again.
    pub(crate) fn take_lost(&self) -> bool {
        self.lost.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn metadata(&self) -> KnownFamilies {
        self.metadata.lock().clone()
    }

    pub(crate) fn set_metadata(&self, metadata: KnownFamilies) {
        *self.metadata.lock() = metadata;
    }

    pub(crate) fn set(&self, last: LastScrape) {
        *self.last.lock() = last;
        *self.reservation.lock() = None;
    }
}

/// Goes with a finished scrape, and collects the shards' responses. The target's status shows them once the last part is done.
pub(crate) struct ScrapeReport {
    status: Arc<TargetStatus>,
    finished: Instant,
    limit: Mutex<Option<String>>,
}

impl ScrapeReport {
    pub(crate) fn new(status: Arc<TargetStatus>) -> Self {
        let finished = Instant::now();
        status.progress.lock().note_finished(finished);
        Self { status, finished, limit: Mutex::default() }
    }

    /// Notes that samples were dropped before the shards could decide about them.
    pub(crate) fn note_dropped(&self) {
        self.status.note_lost();
        self.status.progress.lock().note_missed(self.finished);
    }

    pub(crate) fn status(&self) -> &TargetStatus {
        &self.status
    }

    /// Records the limit that refused some of the series.
    pub(crate) fn set_limit(&self, limit: String) {
        *self.limit.lock() = Some(limit);
    }
}

impl Drop for ScrapeReport {
    fn drop(&mut self) {
        self.status.set_limit(self.limit.get_mut().take());
        self.status.progress.lock().note_settled(self.finished);
    }
}

/// Status of all targets that this scraper reports.
#[derive(Default)]
pub(crate) struct StatusBoard {
    targets: Mutex<Arc<ReportedTargets>>,
    /// The version of the control state that the targets follow.
    state_version: AtomicU64,
}

/// Targets to report; active ones by identity.
#[derive(Default)]
pub(crate) struct ReportedTargets {
    pub(crate) active: BTreeMap<u64, Arc<TargetStatus>>,
    pub(crate) dropped: Vec<DiscardedTarget>,
    /// The targets that went to other scrapers. Each status lives as long as its loop, or a scrape that is not stored yet.
    pub(crate) handed_over: Vec<Weak<TargetStatus>>,
    /// Whether the scraper knows its share, and waits for no first result of discovery.
    pub(crate) is_complete: bool,
}

impl StatusBoard {
    pub(crate) fn displayed(&self) -> Arc<ReportedTargets> {
        self.targets.lock().clone()
    }

    /// Returns the placements of the targets that are scraped.
    pub(crate) fn placements(&self) -> Vec<u64> {
        self.targets
            .lock()
            .active
            .values()
            .filter(|status| !status.is_waiting)
            .map(|status| status.target.placement)
            .collect()
    }

    pub(crate) fn show(&self, displayed: ReportedTargets) {
        *self.targets.lock() = Arc::new(displayed);
    }

    pub(crate) fn state_version(&self) -> u64 {
        self.state_version.load(Ordering::Acquire)
    }

    pub(crate) fn set_state_version(&self, version: u64) {
        self.state_version.store(version, Ordering::Release);
    }
}
