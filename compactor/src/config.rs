//! Configuration of a compactor.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use block::{ObjectStoreReader, SplitLimits};
use cluster::SelectorRule;
use model::time::format_duration_ms;
use object_store::ObjectStore;

use crate::CompactorError;
use crate::plan::{ConfiguredRetention, DownsampleRules};

/// Validated configuration of a compactor.
#[derive(Clone)]
pub struct CompactorConfig {
    /// Object store with the blocks.
    pub objects: Arc<dyn ObjectStore>,
    /// How long samples are kept; put in force by the compactor with the retention lease.
    pub retention: ConfiguredRetention,
    /// Rules that keep some series for less time; put in force by the same compactor.
    pub selector_rules: Vec<SelectorRule>,
    /// Minimum time between the tombstone of a block and the deletion of its objects; blocks that running queries may
    /// read are kept longer. Protects queries of a querier that lost its membership.
    pub deletion_delay: Duration,
    /// Pause between retention rounds, and before a failed merge is retried.
    pub interval: Duration,
    /// Directory for the output of a merge until it is uploaded, in an anonymous file; created if missing.
    /// Needs space for the largest block and one of its row groups.
    pub spool_dir: PathBuf,
    /// Maximum size of a block; larger merges are split.
    pub split: SplitLimits,
    /// When samples are downsampled.
    pub downsampling: DownsampleRules,
    /// The time in which each block is verified once; `None` for never.
    pub scrub_interval: Option<Duration>,
    /// Set in an agent, whose blocks are only a backlog of remote write: they are not merged, and go once they are sent.
    pub backlog: Option<IsBlockSent>,
}

/// Says whether every receiver of remote write is done with a block.
pub type IsBlockSent = Arc<dyn Fn(&model::BlockMeta) -> bool + Send + Sync>;

impl CompactorConfig {
    /// One hour: thirty times the default limit of a query's time.
    pub const DELETION_DELAY: Duration = Duration::from_secs(3600);
    /// One minute, like Prometheus's own loop.
    pub const INTERVAL: Duration = Duration::from_secs(60);

    /// Returns a reader of the bucket that keeps the large parts of open blocks out of the heap.
    pub(crate) fn open_reader(&self) -> ObjectStoreReader {
        ObjectStoreReader::with_spool(Arc::clone(&self.objects), self.spool_dir.clone())
    }

    /// Creates a configuration with the default delay and interval, and no scrub.
    pub fn new(objects: Arc<dyn ObjectStore>, retention: ConfiguredRetention, spool_dir: PathBuf) -> Self {
        let deletion_delay = Self::DELETION_DELAY;
        let interval = Self::INTERVAL;
        let split = SplitLimits::DEFAULT;
        let downsampling = DownsampleRules::default();
        Self {
            objects,
            retention,
            selector_rules: Vec::new(),
            deletion_delay,
            interval,
            spool_dir,
            split,
            downsampling,
            scrub_interval: None,
            backlog: None,
        }
    }

    pub(crate) fn check(&self) -> Result<(), CompactorError> {
        check_retention(&self.retention, &self.selector_rules)?;
        if self.interval.is_zero() {
            return Err(CompactorError::Interval);
        }
        std::fs::create_dir_all(&self.spool_dir)
            .map_err(|source| CompactorError::SpoolDir { dir: self.spool_dir.clone(), source })
    }
}

/// Checks the settings of retention, without side effects.
///
/// # Errors
/// [`CompactorError::UndoWindow`]; [`CompactorError::RuleTooLong`] for a rule that the retention of blocks would cut short.
pub fn check_retention(
    retention: &ConfiguredRetention,
    rules: &[SelectorRule],
) -> Result<(), CompactorError> {
    if retention.undo_ms.is_some_and(|undo_ms| undo_ms < ConfiguredRetention::UNDO_MS_MIN) {
        return Err(CompactorError::UndoWindow);
    }
    let (in_force, _) = retention.with_defaults();
    let longest_ms =
        [in_force.raw_ms, in_force.five_minutes_ms, in_force.hour_ms].map(|ms| ms.unwrap_or(i64::MAX));
    let longest_ms = longest_ms.into_iter().fold(0, i64::max);
    let keeps = rules.iter().enumerate().filter_map(|(index, rule)| Some((rule.keep_ms?, index)));
    let Some((keep_ms, index)) = keeps.max().filter(|(keep_ms, _)| *keep_ms > longest_ms) else {
        return Ok(());
    };
    let [keep, retention] = [keep_ms, longest_ms].map(|ms| format_duration_ms(ms as u64));
    Err(CompactorError::RuleTooLong { index, keep, retention })
}
