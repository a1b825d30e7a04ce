//! The retention worker: holds the lease and runs rounds, or stands by while another member holds it.

use std::time::Duration;

use alerts::Alarm;
use block::BlockError;
use cluster::{
    BlockState, Catalogue, ClusterRetention, ControlCommand, ControlState, HistoryChange, LeaseFence,
    RetentionRules,
};
use futures::{FutureExt, StreamExt, stream};
use model::time::format_duration_ms;
use model::{BlockId, BlockMeta, TimestampMs};
use session::{AlarmCheck, KnownSession, SessionError, SharedSettings};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use crate::metrics::CompactorMetrics;
use crate::plan::{COMMAND_BLOCKS_MAX, ConfiguredRetention};
use crate::settings::{can_fill_store, find_selector_rules, is_shorter, list_unapplied, may_shorten};
use crate::{CompactorConfig, CompactorError, plan};

/// Lease for tombstoning and purging blocks.
const LEASE: &str = "compactor/retention";
/// Maximum number of concurrent deletions.
const DELETES_MAX: usize = 8;
/// For how many rounds deletions must fail before the alarm. One may have to wait for a manifest.
const ROUNDS_BEFORE_ALARM: u32 = 5;
/// The share of the samples that a change of the retention may remove without an alarm.
const DROPPED_SHARE_MAX: f64 = 0.1;
/// The pause before a lease is given back again.
const RELEASE_PAUSE: Duration = Duration::from_secs(1);

/// Which of this compactor's settings more than half of the compactors have loaded.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Majorities {
    has_retention: bool,
    has_selector_rules: bool,
}

impl Majorities {
    fn new(settings: &SharedSettings) -> Self {
        Self {
            has_retention: settings.is_agreed(SharedSettings::RETENTION),
            has_selector_rules: settings.is_agreed(SharedSettings::SELECTOR_RULES),
        }
    }
}

/// Returns whether most compactors have another retention than this one. Only one of those can put it in force.
fn is_outvoted(settings: &SharedSettings) -> bool {
    settings.is_outvoted(SharedSettings::RETENTION) || settings.is_outvoted(SharedSettings::SELECTOR_RULES)
}

/// Returns the limits for the log, such as `raw 15d, 5m 90d, 1h unlimited`.
fn describe(rules: &RetentionRules) -> String {
    let [raw, five_minutes, hour] = [rules.raw_ms, rules.five_minutes_ms, rules.hour_ms].map(|age_ms| {
        age_ms.map_or_else(|| "unlimited".to_owned(), |ms| format_duration_ms(ms.unsigned_abs()))
    });
    let size = rules.size_bytes.map(|bytes| format!(", at most {bytes} bytes")).unwrap_or_default();
    format!("raw {raw}, 5m {five_minutes}, 1h {hour}{size}")
}

/// Returns the cause of the alarm if a recent change has removed a large share of the history.
fn describe_loss(share: f64, retention: ClusterRetention, now_ms: TimestampMs) -> Option<String> {
    (share > DROPPED_SHARE_MAX).then(|| {
        let before = retention.before_change(now_ms).map(|rules| format!(", and was {}", describe(&rules)));
        format!(
            "a change of the retention or of its rules has removed {:.0} % of the samples: the retention is {}{}; the undo window is {}",
            share * 100.0,
            describe(&retention.rules),
            before.unwrap_or_default(),
            format_duration_ms(retention.undo_ms.unsigned_abs())
        )
    })
}

/// Worker for retention and garbage collection.
pub(crate) struct RetentionWorker {
    pub(crate) config: CompactorConfig,
    pub(crate) session: KnownSession,
    pub(crate) metrics: CompactorMetrics,
}

/// Objects to delete.
enum GarbageObjects {
    Block(Box<BlockMeta>),
    /// A reserved name that never became a block; its objects may or may not exist.
    Orphan(BlockId),
}

impl RetentionWorker {
    /// Runs until shutdown. A failed round is logged and counted; the next one starts again.
    pub(crate) async fn run(self, shutdown: CancellationToken) -> Result<(), CompactorError> {
        tokio::select! {
            () = self.run_rounds() => {}
            () = self.report_unapplied() => {}
            // A round may be dropped at any point: committed steps stay, the others are planned again.
            () = shutdown.cancelled() => {}
        }
        self.metrics.lease_held.set(0);
        Ok(())
    }

    async fn run_rounds(&self) {
        self.session.wait_joined().await;
        let settings = self.session.shared_settings();
        loop {
            settings.wait_until(|settings| !is_outvoted(settings)).await;
            let held = self.session.hold_lease(LEASE).await;
            self.metrics.lease_held.set(1);
            info!(lease = LEASE, "retention active");
            tokio::select! {
                () = self.work(&held.fence) => {}
                _ = self.session.lease_lost(&held) => {}
                () = settings.wait_until(is_outvoted) => {}
            }
            self.metrics.lease_held.set(0);
            self.metrics.dropped_share.set(0.0);
            info!(lease = LEASE, "retention on standby");
            while is_outvoted(settings) && self.session.state().check(&held.fence).is_ok() {
                if let Err(error) = self.session.release_lease(&held.fence).await {
                    warn!(%error, "cannot leave retention to the compactors of the majority; retrying");
                    tokio::time::sleep(RELEASE_PAUSE).await;
                }
            }
        }
    }

    /// Keeps the list of this compactor's settings that are not in force up to date, also on standby.
    async fn report_unapplied(&self) {
        let settings = self.session.shared_settings();
        let mut states = self.session.watch();
        let mut reported = Vec::new();
        let mut has_warned = false;
        loop {
            let state = states.borrow_and_update().clone();
            if !has_warned && can_fill_store(&self.config.retention, &state) {
                warn!(
                    "blocks can fill the store, since this cluster has no size limit: set retention.size to half of its volume"
                );
                has_warned = true;
            }
            let unapplied = list_unapplied(&self.config, &state);
            drop(state);
            if unapplied != reported {
                self.metrics.settings_waiting.set(unapplied.len() as i64);
                settings.note_unapplied(unapplied.clone());
                reported = unapplied;
            }
            states.changed().await.expect("the sender lives as long as the session");
        }
    }

    /// Runs one round after the other.
    async fn work(&self, fence: &LeaseFence) {
        let mut states = self.session.watch();
        let mut alarm =
            self.session.alarm_check(Alarm::DeletionsFailing, self.config.interval * ROUNDS_BEFORE_ALARM);
        // The first round takes minutes if the bucket hangs.
        alarm.report_undecided();
        let mut loss_alarm = self.session.alarm_check(Alarm::RetentionDroppedMuch, Duration::ZERO);
        let settings = self.session.shared_settings();
        loop {
            let seen = self.session.state();
            self.note(&seen, &mut loss_alarm);
            let majorities = Majorities::new(settings);
            match self.round(&seen, majorities, fence, TimestampMs::now(), &mut alarm).await {
                Ok(()) => {
                    self.metrics.last_success.set(TimestampMs::now().whole_seconds());
                }
                Err(error) => {
                    self.metrics.round_failures.inc();
                    warn!(error = service::chain(&error), "retention round failed; retrying");
                }
            }
            // The effect of a new retention must show in the metrics at once.
            let changed = states.wait_for(|state| {
                state.retention != seen.retention
                    || state.catalogue.selector_retention() != seen.catalogue.selector_retention()
            });
            tokio::select! {
                _ = tokio::time::timeout(self.config.interval, changed) => {}
                () = settings.wait_until(|settings| Majorities::new(settings) != majorities) => {}
            }
        }
    }

    async fn round(
        &self,
        state: &ControlState,
        majorities: Majorities,
        fence: &LeaseFence,
        now_ms: TimestampMs,
        alarm: &mut AlarmCheck,
    ) -> Result<(), CompactorError> {
        self.metrics.rounds.inc();
        let may_shorten = may_shorten(state);
        let rules = if majorities.has_selector_rules && (may_shorten || self.config.selector_rules.is_empty())
        {
            self.config.selector_rules.as_slice()
        } else {
            find_selector_rules(state)
        };
        if let Some(command) = plan::selector_rules_change(state, rules, now_ms, fence) {
            self.commit("setting retention rules", &command).await?;
            self.report(&command, state);
            // Blocks may have come back, so the rest is planned in the next round, which starts at once.
            return Ok(());
        }
        // A new cluster takes the retention of its first compactor.
        let may_set = state.retention.is_none()
            || majorities.has_retention
                && (may_shorten || !is_shorter(&self.config.retention, state, now_ms));
        self.retain(state, may_set.then_some(&self.config.retention), now_ms, fence).await?;
        self.drop_sent(state, now_ms, fence).await?;
        let failure = self.collect(&state.catalogue, now_ms, fence).await?;
        alarm.report(failure.map(|error| service::chain(&error)));
        Ok(())
    }

    fn note(&self, state: &ControlState, loss_alarm: &mut AlarmCheck) {
        let catalogue = &state.catalogue;
        let now_ms = TimestampMs::now();
        let dropped = state.retention.map(|set| {
            plan::dropped_share(catalogue, now_ms, set).max(plan::expired_share(
                catalogue,
                now_ms,
                set.undo_ms,
            ))
        });
        let dropped = dropped.unwrap_or_default();
        self.metrics.dropped_share.set(dropped);
        loss_alarm.report(state.retention.and_then(|set| describe_loss(dropped, set, now_ms)));
        let progress = catalogue.selector_retention().map(|set| set.progress(catalogue, now_ms));
        let progress = progress.unwrap_or_default();
        self.metrics.rules_uncounted.set(progress.blocks_uncounted as i64);
        self.metrics.rules_due.set(progress.blocks_due as i64);
        self.metrics.rules_damaged.set(progress.blocks_damaged as i64);
        self.metrics.rules_undoable.set(progress.blocks_undoable as i64);
        let active = catalogue.iter().filter(|entry| entry.state == BlockState::Active).count();
        self.metrics.blocks_active.set(active as i64);
        self.metrics.blocks_tombstoned.set((catalogue.iter().count() - active) as i64);
        self.metrics.blocks_retired.set(catalogue.iter().filter(|entry| entry.is_retired).count() as i64);
    }

    /// Gives up the blocks of an agent that are sent. They are no history, so there is nothing to undo.
    async fn drop_sent(
        &self,
        state: &ControlState,
        now_ms: TimestampMs,
        fence: &LeaseFence,
    ) -> Result<(), CompactorError> {
        let Some(is_sent) = &self.config.backlog else { return Ok(()) };
        let stored =
            state.catalogue.iter().filter(|entry| entry.state == BlockState::Active || entry.is_retired);
        let sent: Vec<BlockId> =
            stored.filter(|entry| is_sent(&entry.meta)).map(|entry| entry.meta.id).collect();
        for command in plan::tombstones(&sent, "no receiver waits for it", now_ms, fence) {
            self.commit("dropping sent blocks", &command).await?;
            self.report(&command, state);
        }
        Ok(())
    }

    /// Commits what retention plans.
    async fn retain(
        &self,
        state: &ControlState,
        retention: Option<&ConfiguredRetention>,
        now_ms: TimestampMs,
        fence: &LeaseFence,
    ) -> Result<(), CompactorError> {
        let delay_ms = millis(self.config.deletion_delay);
        let round = plan::retention_round(state, retention, now_ms, delay_ms, fence);
        self.metrics.blocks_awaiting.set(round.awaited as i64);
        for command in &round.commands {
            self.commit("applying retention", command).await?;
            self.report(command, state);
        }
        Ok(())
    }

    /// Logs and counts a committed command; `state` is the one that it was planned from.
    fn report(&self, command: &ControlCommand, state: &ControlState) {
        match command {
            ControlCommand::ReviveBlocks { ids, .. } => {
                self.metrics.revived.inc_by(ids.len() as u64);
                info!(blocks = ids.len(), first = %ids[0], "restored tombstoned blocks that are within the retention again");
            }
            ControlCommand::RetireBlocks { ids, reason, .. }
            | ControlCommand::TombstoneBlocks { ids, reason, .. } => {
                let entries = ids.iter().filter_map(|id| state.catalogue.get(*id));
                self.metrics
                    .tombstoned
                    .inc_by(entries.filter(|entry| entry.state == BlockState::Active).count() as u64);
                info!(blocks = ids.len(), first = %ids[0], reason, "tombstoned blocks");
            }
            ControlCommand::ChangeHistory { change: HistoryChange::SetRetention { rules, undo_ms, .. } } => {
                let before = state.retention.map(|set| describe(&set.rules));
                info!(retention = describe(rules), undo_ms, before, "retention set");
            }
            ControlCommand::ChangeHistory {
                change: HistoryChange::SetSelectorRules { rules, from_ms, .. },
            } => {
                let restored =
                    state.catalogue.iter().filter(|entry| entry.expired_keep_ms().is_some()).count();
                self.metrics.revived.inc_by(restored as u64);
                let rules: Vec<String> = rules
                    .iter()
                    .map(|rule| format!("{} {}", rule.selector_text(), rule.keep_text()))
                    .collect();
                info!(rules = rules.join(", "), %from_ms, restored, "retention rules set; see norn admin retention");
            }
            ControlCommand::ChangeHistory { change: HistoryChange::FinalizeDeletes { deletes, .. } } => {
                info!(deletes = deletes.len(), first = %deletes[0], "undo window of deletes has passed");
            }
            _ => {}
        }
    }

    /// Records new orphans, deletes the objects of old tombstones and orphans, and purges them. Returns the error of a
    /// deletion that failed.
    async fn collect(
        &self,
        catalogue: &Catalogue,
        now_ms: TimestampMs,
        fence: &LeaseFence,
    ) -> Result<Option<BlockError>, CompactorError> {
        for command in
            plan::tombstones(&plan::unnoted_orphans(catalogue), "its job ended without it", now_ms, fence)
        {
            self.commit("tombstoning orphans", &command).await?;
        }
        let delay_ms = millis(self.config.deletion_delay);
        let (blocks, waiting) =
            plan::deletable(catalogue, now_ms, delay_ms, self.session.oldest_version_read());
        self.metrics.blocks_read.set(waiting as i64);
        let blocks = blocks.into_iter().map(|meta| GarbageObjects::Block(Box::new(meta)));
        let orphans =
            plan::deletable_orphans(catalogue, now_ms, delay_ms).into_iter().map(GarbageObjects::Orphan);
        let due: Vec<GarbageObjects> = blocks.chain(orphans).collect();
        let mut failure = None;
        for garbage in due.chunks(COMMAND_BLOCKS_MAX) {
            if self.session.membership().is_none() {
                return Err(CompactorError::Commit {
                    step: "deleting blocks",
                    source: SessionError::NoMembership,
                });
            }
            let deletes: Vec<_> = garbage.iter().map(|garbage| self.delete(garbage).boxed()).collect();
            let deleted: Vec<_> = stream::iter(deletes).buffer_unordered(DELETES_MAX).collect().await;
            let ids: Vec<BlockId> = deleted.iter().flatten().copied().collect();
            failure = deleted.into_iter().find_map(Result::err).or(failure);
            if ids.is_empty() {
                continue;
            }
            let count = ids.len();
            self.commit("purging blocks", &ControlCommand::PurgeBlocks { ids, fence: fence.clone() }).await?;
            info!(blocks = count, "deleted the objects of tombstoned blocks and of orphans");
        }
        Ok(failure)
    }

    /// Deletes the objects of a block or orphan; returns its id if they are gone.
    async fn delete(&self, garbage: &GarbageObjects) -> Result<BlockId, BlockError> {
        let objects = self.config.objects.as_ref();
        let (id, bytes, deleted) = match garbage {
            GarbageObjects::Block(meta) => {
                let bytes = meta.series_object.size_bytes + meta.chunks_object.size_bytes;
                (meta.id, bytes, block::delete(objects, meta).await)
            }
            GarbageObjects::Orphan(id) => (*id, 0, block::delete_orphan(objects, *id).await),
        };
        match deleted {
            Ok(()) => {
                self.metrics.deleted.inc();
                self.metrics.deleted_bytes.inc_by(bytes);
                debug!(block = %id, "deleted a block");
                Ok(id)
            }
            Err(error) => {
                self.metrics.delete_failures.inc();
                warn!(block = %id, error = service::chain(&error), "cannot delete a block; retrying");
                Err(error)
            }
        }
    }

    async fn commit(&self, step: &'static str, command: &ControlCommand) -> Result<(), CompactorError> {
        self.session
            .propose(command)
            .await
            .map(drop)
            .map_err(|source| CompactorError::Commit { step, source })
    }
}

/// Returns the retention lease, if this member holds it.
pub(crate) fn held_fence(session: &KnownSession, state: &ControlState) -> Option<LeaseFence> {
    let membership = session.membership()?;
    let lease = state.leases.get(LEASE).filter(|lease| lease.holder == membership.node)?;
    Some(LeaseFence { lease: LEASE.to_owned(), epoch: lease.epoch })
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
