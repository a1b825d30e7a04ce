//! Plans the commands of one round of retention: a pure function of the control state, the configuration and the time.

use std::collections::BTreeMap;

use cluster::{ControlCommand, ControlState, HistoryChange, LeaseFence};
use model::{BlockId, TimestampMs};

use super::{ConfiguredRetention, discarded, expired};

/// Maximum number of blocks per command; a command is a log entry and a message to every member.
pub(crate) const COMMAND_BLOCKS_MAX: usize = 500;

/// What a round of retention does.
#[derive(Debug, Default)]
pub struct RetentionRound {
    /// To be committed in this order.
    pub commands: Vec<ControlCommand>,
    /// The number of blocks past their retention that wait for their intervals.
    pub awaited: usize,
}

/// Plans a round: sets the retention, revives the retired blocks that it keeps, ends the undo windows that have passed, and retires
/// expired blocks. `delay_ms` is how long a retired block stays if the size limit has no room for it.
/// `configured` is `None` while no configuration has a majority: the retention in force then stays.
pub fn retention_round(
    state: &ControlState,
    configured: Option<&ConfiguredRetention>,
    now_ms: TimestampMs,
    delay_ms: i64,
    fence: &LeaseFence,
) -> RetentionRound {
    let catalogue = &state.catalogue;
    let (rules, undo_ms) = match (configured, state.retention) {
        (Some(configured), in_force) => configured.over(in_force, now_ms),
        (None, Some(in_force)) => (in_force.rules, in_force.undo_ms),
        (None, None) => return RetentionRound::default(),
    };
    let mut commands = Vec::new();
    let is_set = state.retention.is_some_and(|set| set.rules == rules && set.undo_ms == undo_ms);
    if !is_set {
        let change = HistoryChange::SetRetention { rules, undo_ms, at_ms: now_ms, fence: fence.clone() };
        commands.push(ControlCommand::ChangeHistory { change });
    }
    let expired = expired(catalogue, now_ms, rules);
    let revive = |ids: &[BlockId]| ControlCommand::ReviveBlocks { ids: ids.to_vec(), fence: fence.clone() };
    commands.extend(expired.revived.chunks(COMMAND_BLOCKS_MAX).map(revive));
    if expired.revived.is_empty() {
        let ids = discarded(catalogue, now_ms, rules, undo_ms, delay_ms);
        commands.extend(tombstones(&ids, "its undo window has passed", now_ms, fence));
    }
    let waiting = catalogue.deletes().filter(|request| request.is_undoable || request.is_open);
    let due = waiting.filter(|request| request.at_ms.saturating_add(undo_ms) <= now_ms);
    let deletes: Vec<_> = due.map(|request| request.order.id).collect();
    if !deletes.is_empty() {
        let change = HistoryChange::FinalizeDeletes { deletes, at_ms: now_ms, fence: fence.clone() };
        commands.push(ControlCommand::ChangeHistory { change });
    }
    let ages_ms =
        [rules.raw_ms, rules.five_minutes_ms, rules.hour_ms].map(|age_ms| age_ms.unwrap_or(i64::MAX));
    let kept_from_ms = now_ms.saturating_sub(ages_ms.into_iter().fold(0, i64::max));
    let deletes = catalogue.expired_past_deletes(now_ms, kept_from_ms);
    if !deletes.is_empty() {
        let change = HistoryChange::ForgetDeletes { deletes, fence: fence.clone() };
        commands.push(ControlCommand::ChangeHistory { change });
    }
    let mut by_reason: BTreeMap<String, Vec<BlockId>> = BTreeMap::new();
    for (id, retention_ms) in expired.by_time {
        let length = model::time::format_duration_ms(retention_ms.max(0) as u64);
        by_reason.entry(format!("older than the retention of {length}")).or_default().push(id);
    }
    if let Some(bytes) = rules.size_bytes {
        by_reason.insert(format!("beyond the {bytes} bytes that blocks may take"), expired.by_size);
    }
    for (reason, ids) in by_reason {
        commands.extend(ids.chunks(COMMAND_BLOCKS_MAX).map(|ids| ControlCommand::RetireBlocks {
            ids: ids.to_vec(),
            at_ms: now_ms,
            reason: reason.clone(),
            fence: fence.clone(),
        }));
    }
    RetentionRound { commands, awaited: expired.awaited.len() }
}

/// Returns the commands that tombstone blocks or orphans for good. A retired block keeps the time and reason of its tombstone.
pub(crate) fn tombstones(
    ids: &[BlockId],
    reason: &str,
    at_ms: TimestampMs,
    fence: &LeaseFence,
) -> Vec<ControlCommand> {
    let tombstone = |ids: &[BlockId]| ControlCommand::TombstoneBlocks {
        ids: ids.to_vec(),
        at_ms,
        reason: reason.to_owned(),
        fence: fence.clone(),
    };
    ids.chunks(COMMAND_BLOCKS_MAX).map(tombstone).collect()
}
