//! Evaluates a group's recording rules at the slots that were missed, the oldest first. Alerting rules are never evaluated late.
//!
//! 1. The worker notes each current slot. Those that it skipped, or at which a rule got no answer, join the `backlog`.
//! 2. The alert state says up to which slot the former ruler had come, so the slots since then join it too. So do those at which a group
//!    whose results this one reads has added some (`producers`), and those whose input has arrived late (`late_arrivals`, `late_input`).
//! 3. While the current slots succeed, and once the producers have come as far, a slot's missing results are stored (`fill`).
//!    A group whose next slot is far off does not wait for it, but probes with its oldest missed one.
//! 4. The progress is committed periodically, and as soon as the backlog is empty.
//!
//! Invariants: no stored sample changes; no slot is evaluated from before the rules were as they are now; a current evaluation waits for
//! nothing here. Nothing happens below the cluster level that stores the progress.

mod backlog;
mod fill;
mod late_arrivals;
mod late_input;
mod producers;

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use alerts::{AlertCommand, GroupRight, RecordingProgress};
use cluster::{ClusterLevel, ClusterSettings};
use model::{Epoch, TimeRange, TimestampMs};
use service::chain;
use session::{ClusterSession, SessionError};
use storage::Appender;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use self::backlog::{CatchUpPace, NextSlot, SlotBacklog, SlotOutcome};
use self::fill::SlotFiller;
use self::late_arrivals::LateArrivals;
use self::late_input::{LateInput, LateSlots};
use self::producers::GroupProducers;
use crate::group::EvaluationEnd;
use crate::load::{ConfiguredGroups, LoadedGroup};
use crate::metrics::CatchUpMetrics;
use crate::query::LiveQueriers;
use crate::recorder::GroupRecorder;
use crate::schedule::GroupSchedule;
use crate::status::SharedStatus;

/// How many queries for missed slots a ruler runs at once: a tenth of the queriers' quota for rules.
const QUERIES_AT_ONCE_MAX: usize = 2;
/// How many missed slots have their results in memory. They are more than the queries, since a slot also waits for its commits.
const SLOTS_AT_ONCE_MAX: usize = 8;
/// How often a missed slot is tried, each time after a current one has succeeded.
const ATTEMPTS_MAX: usize = 5;
/// The progress is committed once in this time or in this many slots, whichever is sooner. A successor checks the slots since then again.
const SYNC_INTERVAL_MS_MAX: i64 = 60_000;
const SYNC_SLOTS_MAX: i64 = 20;
/// For how many of those times the progress names filled slots, so that every group that reads them has seen it.
const FILLED_SHOWN_MS: i64 = 3 * SYNC_INTERVAL_MS_MAX;
/// The longest pause after a failed read of the progress, and before a producer is asked again.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);
/// The pause before each probe. After a restart, it also lets a sender's backlog be noticed first.
const PROBE_PAUSE: Duration = Duration::from_secs(15);

/// The missed slots of one group, shared by its worker and its catch-up.
pub(crate) type SharedBacklog = watch::Sender<SlotBacklog>;

/// What the catch-ups of all groups share.
#[derive(Clone)]
pub(crate) struct CatchUpPorts {
    appender: Arc<dyn Appender>,
    configured: ConfiguredGroups,
    max_age_ms: i64,
    slot_permits: Arc<Semaphore>,
    query_permits: Arc<Semaphore>,
    arrivals: Arc<LateArrivals>,
}

/// Makes up for the missed slots of one group.
#[derive(Clone)]
pub(crate) struct GroupCatchUp {
    pub(crate) ports: CatchUpPorts,
    pub(crate) recorder: GroupRecorder,
    pub(crate) queriers: LiveQueriers,
    pub(crate) schedule: GroupSchedule,
    pub(crate) metrics: CatchUpMetrics,
    pub(crate) status: SharedStatus,
}

/// A catch-up under one lease.
struct HeldCatchUp {
    owner: GroupCatchUp,
    backlog: SharedBacklog,
    right: GroupRight,
    progress: RecordingProgress,
    /// The slots that got results since the last commit.
    filled: Option<TimeRange>,
    /// Those of recent commits, each with its time.
    shown: VecDeque<(TimestampMs, TimeRange)>,
    filler: SlotFiller,
    producers: GroupProducers,
    late_input: LateInput,
    /// How often the oldest slot has failed.
    failures: usize,
}

impl CatchUpPorts {
    pub(crate) fn new(
        appender: Arc<dyn Appender>,
        configured: ConfiguredGroups,
        max_age: Option<Duration>,
    ) -> Self {
        let max_age_ms = max_age.and_then(|age| i64::try_from(age.as_millis()).ok()).unwrap_or(i64::MAX);
        let slot_permits = Arc::new(Semaphore::new(SLOTS_AT_ONCE_MAX));
        let query_permits = Arc::new(Semaphore::new(QUERIES_AT_ONCE_MAX));
        Self { appender, configured, max_age_ms, slot_permits, query_permits, arrivals: Arc::default() }
    }

    /// Watches for late samples, for as long as it is polled.
    pub(crate) async fn watch_arrivals(&self, session: &ClusterSession) {
        if self.max_age_ms > 0 {
            drop(session.watch().wait_for(|state| state.level >= ClusterLevel::RECORDING_PROGRESS).await);
            self.arrivals.watch(session).await;
        }
    }
}

impl GroupCatchUp {
    pub(crate) fn new_backlog(&self) -> SharedBacklog {
        let first_ms = self.schedule.next_after(TimestampMs::now());
        watch::Sender::new(SlotBacklog::new(self.schedule, self.metrics.clone(), first_ms))
    }

    /// Notes a current slot that was evaluated.
    pub(crate) fn note_slot(&self, backlog: &SharedBacklog, slot_ms: TimestampMs, end: EvaluationEnd) {
        if self.group().recording_rules().next().is_none() {
            return;
        }
        let mut abandoned = 0;
        backlog.send_modify(|backlog| {
            backlog.note_current(slot_ms, end);
            abandoned = backlog.abandon_before(self.oldest_slot_ms(slot_ms));
        });
        if abandoned > 0 && self.ports.max_age_ms > 0 {
            let LoadedGroup { file, name: group, .. } = self.group();
            warn!(file, group, abandoned, "missed evaluations are too old to be made up for");
        }
    }

    /// Runs beside the group's current evaluations until it is dropped.
    pub(crate) async fn run(self, backlog: SharedBacklog, epoch: Epoch) -> Infallible {
        if self.ports.max_age_ms == 0 || self.group().recording_rules().next().is_none() {
            return std::future::pending().await;
        }
        drop(self.session().watch().wait_for(|state| state.level >= ClusterLevel::RECORDING_PROGRESS).await);
        let right = GroupRight { group: self.group().lease(), epoch };
        let progress = loop {
            match self.take_over(&right, &backlog).await {
                Ok(progress) => break progress,
                Err(error) => {
                    warn!(lease = right.group, %error, "cannot read the progress of recording rules; retrying")
                }
            }
            sleep(self.retry_pause()).await;
        };
        // The former ruler may not have seen what producers filled after its last look.
        let followed_ms = progress.complete_ms - self.sync_interval_ms();
        let filler = SlotFiller::new(&self);
        let producers =
            GroupProducers::new(Arc::clone(&self.recorder.group), self.ports.configured.clone(), followed_ms);
        let shown = [(progress.filled_at_ms, progress.filled)]
            .into_iter()
            .filter(|(_, slots)| !slots.is_empty())
            .collect();
        let CatchUpPorts { configured, arrivals, .. } = self.ports.clone();
        let late_input = LateInput::new(Arc::clone(&self.recorder.group), configured, arrivals);
        let held = HeldCatchUp {
            owner: self,
            backlog,
            right,
            progress,
            filled: None,
            shown,
            filler,
            producers,
            late_input,
            failures: 0,
        };
        held.run().await
    }

    /// Adds the slots that the former ruler left to the backlog, and returns the progress to continue with.
    async fn take_over(
        &self,
        right: &GroupRight,
        backlog: &SharedBacklog,
    ) -> Result<RecordingProgress, SessionError> {
        // The worker has not taken the group in the alert state if the level has only just risen.
        self.session()
            .change_alerts(&AlertCommand::Take { right: right.clone(), at_ms: TimestampMs::now() })
            .await?;
        let former = self.session().read_alerts(&right.group).await?.progress();
        let first_ms = backlog.borrow().first_ms();
        let begun = RecordingProgress::begun(self.group().recording_definition(), first_ms - 1);
        let Some(former) = former else { return Ok(begun) };
        let left = TimeRange::new(former.complete_ms.saturating_add(1), first_ms - 1);
        let is_same = former.definition == begun.definition;
        let oldest_ms = if is_same { self.oldest_slot_ms(first_ms) } else { first_ms };
        backlog
            .send_modify(|backlog| backlog.add_unsure(TimeRange::new(left.start.max(oldest_ms), left.end)));
        // The former ruler has probably stored the slots that followed its last commit.
        let lost = TimeRange::new(
            left.start.saturating_add(self.sync_interval_ms() + self.schedule.interval_ms()),
            oldest_ms - 1,
        );
        let abandoned = self.schedule.count(lost);
        if abandoned > 0 {
            self.metrics.missed.inc_by(abandoned);
            self.metrics.abandoned.inc_by(abandoned);
            let reason = if is_same { "they are too old" } else { "the rules have changed" };
            warn!(lease = right.group, abandoned, reason, "missed evaluations are not made up for");
        }
        Ok(if is_same { former } else { begun })
    }

    /// Returns the time from which slots may be evaluated while `slot_ms` is the current one.
    fn oldest_slot_ms(&self, slot_ms: TimestampMs) -> TimestampMs {
        let window_ms = self.session().state().settings.as_deref().map_or(0, ClusterSettings::late_window_ms);
        let age_ms = self.ports.max_age_ms.min(window_ms.saturating_sub(self.group().query_offset_ms));
        slot_ms.saturating_sub(age_ms.max(0))
    }

    fn sync_interval_ms(&self) -> i64 {
        SYNC_INTERVAL_MS_MAX.min(self.schedule.interval_ms().saturating_mul(SYNC_SLOTS_MAX))
    }

    fn retry_pause(&self) -> Duration {
        RETRY_PAUSE_MAX.min(Duration::from_millis(self.schedule.interval_ms() as u64))
    }

    fn group(&self) -> &LoadedGroup {
        &self.recorder.group
    }

    fn session(&self) -> &ClusterSession {
        &self.recorder.session
    }
}

impl HeldCatchUp {
    async fn run(mut self) -> Infallible {
        loop {
            self.follow_inputs().await;
            self.commit().await;
            let sync_at = Instant::now() + Duration::from_millis(self.owner.sync_interval_ms() as u64);
            while Instant::now() < sync_at {
                let Some(slot_ms) = self.wait_for_slot().await else { continue };
                if !self.producers.have_reached(slot_ms) || !self.late_input.has_reached(slot_ms) {
                    sleep(self.owner.retry_pause()).await;
                    self.follow_inputs().await;
                    continue;
                }
                self.attempt(slot_ms).await;
                // Groups that read the results wait for the commit.
                if self.backlog.borrow().is_empty() {
                    break;
                }
            }
        }
    }

    /// Returns the oldest missed slot as soon as it may be evaluated, or `None` after a pause.
    async fn wait_for_slot(&mut self) -> Option<TimestampMs> {
        let mut changes = self.backlog.subscribe();
        let due_ms = changes.borrow_and_update().next();
        if due_ms.is_some() {
            return due_ms;
        }
        if timeout(PROBE_PAUSE, changes.changed()).await.is_err() {
            let until_ms = TimestampMs::now() + PROBE_PAUSE.as_millis() as i64;
            self.backlog.send_if_modified(|backlog| backlog.probe_if_idle_until(until_ms));
        }
        // An outage has just ended, so what is known of the inputs may be from before it.
        changes.borrow().next()?;
        self.follow_inputs().await;
        self.backlog.borrow().next()
    }

    async fn follow_inputs(&mut self) {
        self.follow_late_input().await;
        self.follow_producers().await;
    }

    /// Adds the slots whose input has arrived late, and shows that their stored values may be incomplete.
    async fn follow_late_input(&mut self) {
        let LateSlots { changed_from_ms, complete } = self.late_input.read(self.owner.session()).await;
        if let Some(from_ms) = changed_from_ms {
            self.show_late_input(from_ms);
        }
        if let Some(slots) = complete {
            let slots = TimeRange::new(slots.start.max(self.first_allowed_ms()), slots.end);
            self.backlog.send_modify(|backlog| backlog.add_unsure(slots));
        }
    }

    /// Shows that the values which were stored from a slot on may have been computed from incomplete input.
    fn show_late_input(&self, from_ms: TimestampMs) {
        let offset_ms = self.owner.group().query_offset_ms;
        let time =
            TimeRange::new(from_ms.max(self.progress.since_ms) - offset_ms, TimestampMs::now() - offset_ms);
        if !time.is_empty() {
            self.owner.status.note_late_input(time);
        }
    }

    /// Returns the first slot that is not too old, nor from before the last edit of the rules.
    fn first_allowed_ms(&self) -> TimestampMs {
        self.progress.since_ms.max(self.owner.oldest_slot_ms(TimestampMs::now()))
    }

    /// Reads how far the producers are, and adds the slots that read what they have filled.
    async fn follow_producers(&mut self) {
        for slots in self.producers.read(self.owner.session()).await {
            let slots = TimeRange::new(slots.start.max(self.progress.since_ms), slots.end);
            self.show_late_input(slots.start);
            self.backlog.send_modify(|backlog| backlog.add_unsure(slots));
        }
        if self.backlog.borrow().is_empty() {
            self.producers.stop_waiting();
        }
    }

    /// Evaluates the oldest missed slot once.
    async fn attempt(&mut self, slot_ms: TimestampMs) {
        let permit = self.owner.ports.slot_permits.acquire().await.expect("nothing closes the semaphore");
        let next = self.backlog.borrow().successor(slot_ms);
        let is_probe = self.backlog.borrow().pace() != CatchUpPace::Running;
        let result = self.filler.fill(slot_ms, next).await;
        drop(permit);
        let has_added = self.filler.take_has_added();
        if has_added {
            self.filled = Some(hull(self.filled.into_iter().chain([TimeRange::new(slot_ms, slot_ms)])));
            if next == NextSlot::Stored && self.owner.group().reads_own_history() {
                self.show_late_input(slot_ms);
            }
        }
        let outcome = match result {
            Ok(()) if has_added => SlotOutcome::Filled,
            Ok(()) => SlotOutcome::Unchanged,
            Err(error) if error.is_temporary() && (is_probe || self.failures + 1 < ATTEMPTS_MAX) => {
                // Probes that run into timeouts would keep the permits from other groups.
                let pace = if error.is_unavailable() { CatchUpPace::Paused } else { CatchUpPace::Stopped };
                self.backlog.send_modify(|backlog| backlog.set_pace(pace));
                self.failures += usize::from(!is_probe);
                return;
            }
            Err(error) => {
                let lease = &self.right.group;
                warn!(lease, slot_ms = slot_ms.0, error = chain(&error), "giving up a missed evaluation");
                SlotOutcome::Abandoned
            }
        };
        self.failures = 0;
        self.backlog.send_modify(|backlog| backlog.finish(slot_ms, outcome, next));
    }

    async fn commit(&mut self) {
        let now_ms = TimestampMs::now();
        if let Some(slots) = self.filled.take() {
            info!(
                lease = self.right.group,
                from_ms = slots.start.0,
                to_ms = slots.end.0,
                "made up for missed evaluations"
            );
            self.shown.retain(|(at_ms, _)| now_ms.ms_since(*at_ms) < FILLED_SHOWN_MS);
            self.shown.push_back((now_ms, slots));
            self.progress.filled = hull(self.shown.iter().map(|(_, slots)| *slots));
            self.progress.filled_at_ms = now_ms;
        }
        // A successor must check the slots that wait for late input too.
        let waiting_ms = self.late_input.waiting_from_ms().unwrap_or(TimestampMs::MAX);
        let complete_ms = self.backlog.borrow().complete_ms();
        self.progress.complete_ms = complete_ms.min(waiting_ms.max(self.first_allowed_ms()) - 1);
        let command = AlertCommand::Progress { right: self.right.clone(), progress: self.progress };
        // The next commit replaces this one; until then a successor checks more slots than it needs to.
        if let Err(error) = self.owner.session().change_alerts(&command).await {
            warn!(lease = self.right.group, %error, "cannot save the progress of recording rules");
        }
    }
}

/// Returns the shortest range that contains all of some ranges.
fn hull(ranges: impl Iterator<Item = TimeRange>) -> TimeRange {
    let none = TimeRange::new(TimestampMs::MAX, TimestampMs::MIN);
    ranges.fold(none, |hull, range| TimeRange::new(hull.start.min(range.start), hull.end.max(range.end)))
}
