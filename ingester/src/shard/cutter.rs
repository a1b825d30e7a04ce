//! Turns windows into blocks. Runs on every replica, but acts only while it is the leader.
//!
//! A reconciler over the frozen window that apply reports:
//! 1. no window frozen: propose `Cut` when the oldest window in the head is over, or [earlier](super::early_cut) to free a full disk
//!    or memory, for which deleted series leave first;
//! 2. a window frozen, not in the catalogue: build its block, upload it, publish it;
//! 3. in the catalogue: wait for the grace period, propose `Drop`. The end of the window stays in the head, where queries find
//!    all samples that they need for their first steps after it.
//!
//! If the next window is over too, as in a backfill, it does not wait for that grace period. A `Drop` that keeps every sample
//! unfreezes the published window, and a later one drops all windows whose grace period has passed.
//!
//! Windows without samples get no block: a cut passes over them, and its block begins after them.
//!
//! A leader that dies between two steps leaves nothing to clean: the next one finds the same frozen window, builds the same
//! samples under the same name, and continues. A step that fails is logged and tried again after a pause.

mod publish;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use alerts::Alarm;
use block::BlockError;
use cluster::{ClusterSettings, ControlCommand};
use model::{BlockId, BlockRange, ShardId, TimeRange, TimestampMs};
use object_store::ObjectStore;
use service::Backoff;
use session::KnownSession;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::builds::BlockBuilds;
use super::command::ShardCommand;
use super::early_cut::{EarlyCut, FREED_PERCENT_MIN};
use super::full_disk::FullDiskTimer;
use super::machine::SealedWindow;
use super::replica::ShardReplica;
use crate::limits::room::{HeadsPressure, HeadsRoom};
use crate::metrics::CutterMetrics;

/// The longest interval between checks of the head.
const ROUND_MAX: Duration = Duration::from_secs(5);
/// The shortest interval between checks of the head.
const ROUND_MIN: Duration = Duration::from_millis(200);
/// The pauses after failed steps.
pub(super) const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// How long steps may fail before an alarm is raised; with short windows, as long as a window.
const ALARM_DELAY_MAX: Duration = Duration::from_secs(300);
const ALARM_DELAY_MIN: Duration = Duration::from_secs(30);
/// Where late samples are accepted, a cut waits at most a quarter of a window.
const ALLOWANCE_PART: i64 = 4;
/// Deleted series are removed once they take this share of a head. Apply goes through all series for it.
const DELETED_PERCENT_MIN: u64 = 1;
/// A gap is searched for new samples this often in the time of a window. Each search may decode a chunk of every series.
const GAP_SEARCHES: u64 = 24;
/// The most metadata that one entry removes, which keeps it far below the usual size of entries.
const REMOVED_METADATA_MAX: usize = 50_000;

/// The cutter of one shard.
#[derive(Clone)]
pub(crate) struct WindowCutter {
    pub(crate) replica: Arc<ShardReplica>,
    pub(crate) session: KnownSession,
    pub(crate) objects: Arc<dyn ObjectStore>,
    pub(crate) settings: Arc<ClusterSettings>,
    /// A directory for the files of a block that is being built.
    pub(crate) spool_dir: PathBuf,
    pub(crate) builds: BlockBuilds,
    pub(crate) room: Arc<HeadsRoom>,
    pub(crate) publish_grace: Duration,
    pub(crate) metrics: CutterMetrics,
}

/// Why a step failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum StepError {
    #[error("cannot read the head")]
    Head(#[from] head::HeadError),
    #[error("cannot build or upload the block")]
    Block(#[from] BlockError),
    #[error("cannot build or upload the block")]
    Unwritable(#[from] block::FailedTestWrite),
    #[error("catalogue")]
    Publish(#[from] session::SessionError),
    #[error("shard log")]
    Log(#[from] consensus::ConsensusError),
    #[error("this node no longer leads the shard")]
    LeadershipLost,
}

/// The state of the head when samples last arrived.
struct QuietPeriod {
    samples: u64,
    since: Instant,
    full_disks: FullDiskTimer,
}

impl QuietPeriod {
    fn begin(samples: u64) -> Self {
        Self { samples, since: Instant::now(), full_disks: FullDiskTimer::default() }
    }
}

/// What a cutter remembers between its steps.
struct CutterProgress {
    quiet: QuietPeriod,
    /// The end of the last window that this replica published; its copy of the catalogue may not have that yet.
    published_until_ms: TimestampMs,
    pending_drop: Option<PendingDrop>,
    gap: Option<KnownGap>,
}

/// A time without samples at the start of the head.
struct KnownGap {
    range: BlockRange,
    next_search: Instant,
}

/// A cut that is due.
struct DueCut {
    end_ms: TimestampMs,
    /// Why it does not wait for the window's end.
    early_cause: Option<&'static str>,
}

/// Published samples that stay in the head for queries with an older catalogue.
#[derive(Clone, Copy)]
struct PendingDrop {
    end_ms: TimestampMs,
    due: Instant,
}

impl CutterProgress {
    /// Begins the grace period of everything before `end_ms`, unless an earlier one is still running.
    fn schedule_drop(&mut self, end_ms: TimestampMs, grace: Duration) {
        self.pending_drop.get_or_insert(PendingDrop { end_ms, due: Instant::now() + grace });
    }
}

impl WindowCutter {
    /// Runs until shutdown.
    pub(crate) async fn run(self, shutdown: CancellationToken) -> Result<(), crate::IngesterError> {
        let round =
            Duration::from_millis(self.settings.block_duration_ms as u64 / 100).clamp(ROUND_MIN, ROUND_MAX);
        let mut sealed = self.replica.sealed();
        let mut progress = CutterProgress {
            quiet: QuietPeriod::begin(0),
            published_until_ms: TimestampMs::MIN,
            pending_drop: None,
            gap: None,
        };
        let mut backoff = RETRY_BACKOFF;
        let mut check = self.session.alarm_check(Alarm::NoBlockPublished, self.alarm_delay());
        loop {
            let next_round = Instant::now() + round;
            let wake = progress.pending_drop.map_or(next_round, |pending| pending.due.min(next_round));
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = tokio::time::sleep_until(wake) => {}
                changed = sealed.changed() => if changed.is_err() { return Ok(()) },
            }
            if !self.replica.group.is_leader() {
                progress.pending_drop = None;
                // Without a leader, nobody can tell whether the frozen window could be published.
                if sealed.borrow().is_some() && self.replica.group.leader().is_none() {
                    check.report_undecided();
                } else {
                    check.report(None);
                }
                continue;
            }
            let frozen = *sealed.borrow_and_update();
            if frozen.is_some() && !backoff.has_failed() {
                // An upload that hangs fails only after minutes, and those count.
                check
                    .report(Some(format!("shard {}: publishing a block takes too long", self.replica.shard)));
            }
            let step = self.step(frozen, &mut progress).await;
            // That is no failure: the next leader publishes the block.
            if matches!(step, Err(StepError::LeadershipLost)) {
                continue;
            }
            let step = step.map_err(|error| service::chain(&error));
            // Without a frozen window no block is due: the shard has no majority, which has other alarms.
            check.report(
                step.as_ref()
                    .err()
                    .filter(|_| frozen.is_some())
                    .map(|error| format!("shard {}: {error}", self.replica.shard)),
            );
            match step {
                Ok(()) => backoff.reset(),
                Err(error) => {
                    self.metrics.failures.inc();
                    let pause = backoff.next_pause();
                    warn!(shard = %self.replica.shard, %error, retry_in = ?pause, "block cut failed; the head keeps the data");
                    tokio::select! {
                        () = shutdown.cancelled() => return Ok(()),
                        () = tokio::time::sleep(pause) => {}
                    }
                }
            }
        }
    }

    /// Returns how long steps may fail before an alarm is raised.
    pub(super) fn alarm_delay(&self) -> Duration {
        let window = Duration::from_millis(self.settings.block_duration_ms as u64);
        window.clamp(ALARM_DELAY_MIN, ALARM_DELAY_MAX)
    }

    /// Returns whether full disks refuse this shard's samples now.
    pub(super) fn are_disks_full(&self) -> bool {
        self.replica.group.check_room().is_err()
    }

    /// Returns how long after its end a window stays open, ms.
    fn allowance_ms(&self) -> i64 {
        match self.replica.late().window_ms {
            Some(window_ms) => window_ms.min(self.settings.block_duration_ms / ALLOWANCE_PART),
            None => self.settings.out_of_order_window_ms,
        }
    }

    /// Does the next thing that is due.
    async fn step(
        &self,
        frozen: Option<SealedWindow>,
        progress: &mut CutterProgress,
    ) -> Result<(), StepError> {
        if let Some(PendingDrop { end_ms, .. }) =
            progress.pending_drop.filter(|pending| pending.due <= Instant::now())
        {
            let keep_from_ms = self.keep_from_ms(end_ms);
            self.replica.group.propose(ShardCommand::Drop { end_ms, keep_from_ms }.encode()).await?;
            progress.pending_drop = None;
            return self.expire_metadata().await;
        }
        if let Some(window) = frozen {
            return self.finish(window, progress).await;
        }
        // Windows that were unfrozen early, perhaps by another leader, are still here.
        let head = self.replica.head();
        let end_ms = head.published_until_ms();
        if head.dropped_until_ms() < end_ms.saturating_sub(self.settings.kept_after_publishing_ms()) {
            progress.schedule_drop(end_ms, self.publish_grace);
        }
        self.maybe_remove_deleted().await?;
        self.maybe_cut(progress).await
    }

    /// Proposes the removal of the metadata that no writer has sent for its lifetime.
    async fn expire_metadata(&self) -> Result<(), StepError> {
        let stamp_ms = self.replica.group.now_ms().await?;
        let mut fingerprints =
            self.replica.head().find_unsent_metadata(stamp_ms.saturating_sub(batch::METADATA_LIFETIME_MS));
        fingerprints.truncate(REMOVED_METADATA_MAX);
        let entries = fingerprints.len();
        if entries > 0 {
            self.replica
                .group
                .propose(ShardCommand::RemoveMetadata { stamp_ms, fingerprints }.encode())
                .await?;
            info!(shard = %self.replica.shard, entries, "removed metadata that nobody sends any more");
        }
        Ok(())
    }

    /// Proposes the removal of deleted series when memory is short. Otherwise they leave with their window.
    async fn maybe_remove_deleted(&self) -> Result<(), StepError> {
        if self.room.pressure(&self.replica) < HeadsPressure::Near
            || self.replica.head().deleted_percent() < DELETED_PERCENT_MIN
        {
            return Ok(());
        }
        // A delete still reads the samples that it has masked, for the copy by which it can be cancelled.
        let Ok(_no_delete) = self.replica.copying.try_lock() else { return Ok(()) };
        let stamp_ms = self.replica.group.now_ms().await?;
        self.replica.group.propose(ShardCommand::RemoveDeleted { stamp_ms }.encode()).await?;
        info!(shard = %self.replica.shard, "heads are short of memory; deleted series removed");
        self.metrics.deleted_removals.inc();
        Ok(())
    }

    /// Proposes the cut of the oldest window when it is over, or when memory or disk space is short.
    async fn maybe_cut(
        &self,
        CutterProgress { quiet, gap, .. }: &mut CutterProgress,
    ) -> Result<(), StepError> {
        let stats = self.replica.head().stats();
        if stats.samples != quiet.samples {
            *quiet = QuietPeriod::begin(stats.samples);
        }
        quiet.full_disks.record(self.are_disks_full());
        let Some(bound_ms) = stats.min_ms else { return Ok(()) };
        let Some(last_ms) = stats.max_ms else { return Ok(()) };
        let now_ms = self.replica.group.now_ms().await?;
        gap.take_if(|gap| gap.range.start != bound_ms || gap.next_search <= Instant::now());
        let known_ms = gap.as_ref().map_or(bound_ms, |gap| gap.range.end);
        let mut cut = self.plan_cut(known_ms, last_ms, now_ms, quiet);
        // A known gap only saves searches. Samples may have arrived in it, so no cut relies on it.
        if cut.is_some() {
            let first_ms = self.skip_empty_windows(TimeRange::new(bound_ms, last_ms)).await;
            let pause = Duration::from_millis(self.settings.block_duration_ms as u64 / GAP_SEARCHES);
            *gap = Some(KnownGap {
                range: BlockRange { start: bound_ms, end: first_ms },
                next_search: Instant::now() + pause,
            });
            if first_ms != known_ms {
                cut = self.plan_cut(first_ms, last_ms, now_ms, quiet);
            }
        }
        let Some(DueCut { end_ms, early_cause }) = cut else { return Ok(()) };
        match early_cause {
            Some(cause) => {
                warn!(shard = %self.replica.shard, end_ms = end_ms.0, "{cause}; cutting a window early")
            }
            None => info!(shard = %self.replica.shard, end_ms = end_ms.0, "cutting a window"),
        }
        self.replica.group.propose(ShardCommand::Cut { end_ms, stamp_ms: now_ms }.encode()).await?;
        self.metrics.early_cuts.inc_by(u64::from(early_cause.is_some()));
        Ok(())
    }

    /// Returns the cut of the window of `first_ms`, if that is due.
    fn plan_cut(
        &self,
        first_ms: TimestampMs,
        last_ms: TimestampMs,
        now_ms: TimestampMs,
        quiet: &QuietPeriod,
    ) -> Option<DueCut> {
        let quiet_ms = quiet.since.elapsed().as_millis() as i64;
        let duration_ms = self.settings.block_duration_ms;
        if let Some(end_ms) =
            window_over(duration_ms, self.allowance_ms(), first_ms, last_ms, now_ms, quiet_ms)
        {
            return Some(DueCut { end_ms, early_cause: None });
        }
        let reached_ms = now_ms.min(last_ms.saturating_add(quiet_ms));
        let cut = self.describe_early_cut(first_ms, last_ms, reached_ms, quiet);
        let (ended_ms, end_ms) = cut.plan()?;
        let cause = if cut.is_stalled_by_disk { "disks are full" } else { "heads are short of memory" };
        let frees_enough = self.replica.head().ended_percent(ended_ms) >= FREED_PERCENT_MIN;
        frees_enough.then_some(DueCut { end_ms, early_cause: Some(cause) })
    }

    /// Returns the start of a range without the empty windows with which it begins.
    async fn skip_empty_windows(&self, range: TimeRange) -> TimestampMs {
        let head = self.replica.head();
        let duration_ms = self.settings.block_duration_ms;
        let first = service::blocking(move || head.find_first_window(range, duration_ms)).await;
        let first = first.expect("reading a head does not panic and is not cancelled");
        first.map_or(range.start, |window| window.start.max(range.start))
    }

    /// Gathers what a cut before the window's end depends on.
    fn describe_early_cut(
        &self,
        first_ms: TimestampMs,
        last_ms: TimestampMs,
        reached_ms: TimestampMs,
        quiet: &QuietPeriod,
    ) -> EarlyCut {
        let pressure = self.room.pressure(&self.replica);
        let has_room = pressure == HeadsPressure::Near && !self.replica.limits().is_full;
        let duration_ms = self.settings.block_duration_ms;
        EarlyCut {
            pressure,
            is_stalled_by_disk: quiet.full_disks.is_stalled(),
            is_contained: has_room && self.room.recent_refusal().is_some(),
            takes_late_samples: self.replica.late().window_ms >= Some(duration_ms + self.allowance_ms()),
            duration_ms,
            sealed_ms: self.replica.head().sealed_until_ms(),
            first_ms,
            last_ms,
            reached_ms,
        }
    }

    /// Brings a frozen window into the catalogue, and unfreezes it if the next one is waiting.
    async fn finish(&self, mut window: SealedWindow, progress: &mut CutterProgress) -> Result<(), StepError> {
        let shard = self.replica.shard;
        let end_ms = window.range.end;
        let listed_until_ms = self.session.state().catalogue.published_until_ms(shard);
        if listed_until_ms.max(progress.published_until_ms) < end_ms {
            // The range is frozen, so every leader finds the same start.
            window.range.start = self.skip_empty_windows(window.range.closed()).await;
            let id = block_id(&self.settings.uuid, shard, window, end_ms);
            self.publish(self.replica.head(), id, window, |meta| ControlCommand::PublishBlock { meta })
                .await?;
            progress.published_until_ms = end_ms;
        }
        progress.schedule_drop(end_ms, self.publish_grace);
        // Not for every window, since apply goes through all series for each drop.
        if self.is_next_over(end_ms).await? {
            let unfreeze = ShardCommand::Drop { end_ms, keep_from_ms: TimestampMs::MIN };
            self.replica.group.propose(unfreeze.encode()).await?;
        }
        Ok(())
    }

    /// Returns whether later samples have ended the window that begins at `start_ms`.
    async fn is_next_over(&self, start_ms: TimestampMs) -> Result<bool, StepError> {
        let Some(last_ms) = self.replica.head().stats().max_ms else { return Ok(false) };
        let now_ms = self.replica.group.now_ms().await?;
        let duration_ms = self.settings.block_duration_ms;
        let quiet_ms = 0;
        Ok(window_over(duration_ms, self.allowance_ms(), start_ms, last_ms, now_ms, quiet_ms).is_some())
    }

    /// Returns the time from which a published window stays in the head.
    fn keep_from_ms(&self, end_ms: TimestampMs) -> TimestampMs {
        // Nothing stays if there are no later samples, or memory or disk space is short.
        let goes_on = self.replica.head().stats().max_ms >= Some(end_ms);
        let is_short = self.room.pressure(&self.replica) >= HeadsPressure::Near || self.are_disks_full();
        // An early cut must free its series even if another shard has relieved the node meanwhile.
        let is_early = BlockRange::window_of(end_ms, self.settings.block_duration_ms).start < end_ms;
        if goes_on && !is_short && !is_early {
            end_ms.saturating_sub(self.settings.kept_after_publishing_ms())
        } else {
            end_ms
        }
    }
}

/// Returns where to cut if the oldest window is over. Cuts at the window's end once that and the allowance have passed and
/// later samples have arrived. Otherwise, once the clock is another window further and no more samples arrive, cuts after the
/// newest sample if that is earlier.
fn window_over(
    duration_ms: i64,
    allowance_ms: i64,
    first_ms: TimestampMs,
    last_ms: TimestampMs,
    now_ms: TimestampMs,
    quiet_ms: i64,
) -> Option<TimestampMs> {
    let end_ms = BlockRange::window_of(first_ms, duration_ms).end;
    let closed_ms = end_ms.saturating_add(allowance_ms);
    // Samples of a sender whose clock is ahead must not close the window that all others write to.
    let passed = last_ms.min(now_ms) >= closed_ms;
    let abandoned = now_ms >= closed_ms.saturating_add(duration_ms) && quiet_ms >= duration_ms;
    // Samples that resume after a pause come after the newest sample.
    let abandoned_ms = end_ms.min(last_ms.saturating_add(1));
    if passed { Some(end_ms) } else { abandoned.then_some(abandoned_ms) }
}

/// Names a block after what it holds: every replica that builds it gives it the same name. Names sort by `order_ms`, and where
/// blocks have samples of the same time, that of the first one counts.
pub(super) fn block_id(
    cluster_uuid: &str,
    shard: ShardId,
    window: SealedWindow,
    order_ms: TimestampMs,
) -> BlockId {
    let identity: BTreeMap<&str, String> = BTreeMap::from([
        ("cluster", cluster_uuid.to_owned()),
        ("cut_at", window.cut_at_ms.to_string()),
        ("cut_index", window.cut_index.to_string()),
        ("shard", shard.to_string()),
        ("start", window.range.start.to_string()),
    ]);
    let text = format!("{identity:?}");
    let hash = xxhash_rust::xxh3::xxh3_128(text.as_bytes());
    let time = (order_ms.0.max(0) as u128) << 80;
    BlockId(time & !(u128::MAX >> 48) | hash & (u128::MAX >> 48))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_is_over_by_its_samples_or_when_abandoned() {
        let over = |first, last, now, quiet| window_over(1000, 300, first, last, now, quiet);
        assert_eq!(
            over(TimestampMs(100), TimestampMs(1299), TimestampMs(1299), 0),
            None,
            "late samples may still come"
        );
        assert_eq!(over(TimestampMs(100), TimestampMs(1300), TimestampMs(1300), 0), Some(TimestampMs(1000)));
        assert_eq!(
            over(TimestampMs(100), TimestampMs(9000), TimestampMs(9000), 0),
            Some(TimestampMs(1000)),
            "one window at a time"
        );
        assert_eq!(
            over(TimestampMs(100), TimestampMs(9000), TimestampMs(1299), 0),
            None,
            "one sender's clock is ahead"
        );
        assert_eq!(over(TimestampMs(100), TimestampMs(200), TimestampMs(2299), 5000), None);
        assert_eq!(
            over(TimestampMs(100), TimestampMs(200), TimestampMs(2300), 1000),
            Some(TimestampMs(201)),
            "nothing comes any more"
        );
        assert_eq!(
            over(TimestampMs(100), TimestampMs(1100), TimestampMs(2300), 1000),
            Some(TimestampMs(1000)),
            "a cut is within one window"
        );
        assert_eq!(
            over(TimestampMs(201), TimestampMs(900), TimestampMs(3300), 1000),
            Some(TimestampMs(901)),
            "what came after the pause"
        );
        assert_eq!(
            over(TimestampMs(100), TimestampMs(200), TimestampMs(99_000), 10),
            None,
            "old samples still come"
        );
    }

    #[test]
    fn a_block_name_follows_from_its_content_and_sorts_by_time() {
        let window = |end, cut_index| SealedWindow {
            range: BlockRange::from_ms(end - 1000, end),
            cut_index,
            cut_at_ms: TimestampMs(0),
        };
        let id = |end, index| block_id("u", ShardId(1), window(end, index), TimestampMs(end));
        assert_eq!(id(1000, 7), id(1000, 7));
        assert_ne!(id(1000, 7), id(1000, 8));
        assert!(id(2000, 1) > id(1000, 9));
        assert_ne!(block_id("v", ShardId(1), window(1000, 7), TimestampMs(1000)), id(1000, 7));
        assert_ne!(block_id("u", ShardId(2), window(1000, 7), TimestampMs(1000)), id(1000, 7));
    }
}
