//! Removes the copies that a moved rule's alerts have left in a group that is gone.
//!
//! Notifiers take an alert as firing while any group has it so. A copy would delay its resolution, and hide its next beginning: for
//! minutes, or for an hour if no ruler saw the group go. A group that still exists lets its copies expire instead.

use std::convert::Infallible;
use std::sync::{Arc, Weak};
use std::time::Duration;

use alerts::{AlertCommand, GroupRight, RuleAlerts, RuleId};
use model::TimestampMs;
use parking_lot::Mutex;
use session::{KnownSession, SessionError};
use tracing::warn;

use super::{FormerRules, GroupAlerts, SharedAlerts};

/// The pause while a ruler that has not reloaded yet holds the former group, and after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const ATTEMPTS_MAX: usize = 5;

/// The removal for one rule. It ends when this ruler forgets the rule's alerts, and the next holder begins anew.
struct CopyRemoval {
    /// The first id of its namesakes.
    name: RuleId,
    alerts: Weak<Mutex<RuleAlerts>>,
    former: Arc<FormerRules>,
    session: KnownSession,
}

impl GroupAlerts {
    /// Begins to remove the copies of a rule's alerts, once under each lease. The rule's own must be committed.
    pub(super) fn remove_former_copies(&mut self, id: RuleId, name: RuleId, alerts: &SharedAlerts) {
        let Some(rule) = self.owned.rules.get_mut(&id) else { return };
        if std::mem::replace(&mut rule.has_checked_copies, true) {
            return;
        }
        let removal = CopyRemoval {
            name,
            alerts: Arc::downgrade(alerts),
            former: Arc::clone(&self.former),
            session: self.session.clone(),
        };
        // In a task of its own, because an evaluation may be dropped, and would then keep the former group's lease.
        let shutdown = self.context.shutdown();
        self.context.spawn(format!("moved alerts of rule group {}", self.group.key()), async move {
            shutdown.run_until_cancelled(removal.run()).await;
            Ok::<(), Infallible>(())
        });
    }
}

impl CopyRemoval {
    async fn run(self) {
        for rule in self.former.find(self.name, &self.session).await {
            let lease = &rule.lease;
            let mut failures = 0;
            while failures < ATTEMPTS_MAX
                && self.alerts.strong_count() > 0
                && !self.former.is_configured(lease)
            {
                match self
                    .former
                    .change_if_free(lease, &self.session, |right| self.remove(right, rule.id))
                    .await
                {
                    Ok(true) => break,
                    Ok(false) => {}
                    Err(error) => {
                        failures += 1;
                        warn!(lease, %error, "cannot remove moved alerts from their former group");
                    }
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }

    async fn remove(&self, right: GroupRight, id: RuleId) -> Result<(), SessionError> {
        let state = self.session.read_alerts(&right.group, &self.former.alert_state.latest()).await?;
        let (Some(copies), Some(alerts)) = (state.rules().get(&id), self.alerts.upgrade()) else {
            return Ok(());
        };
        let mut copies = RuleAlerts::from_state(copies);
        copies.forget_continued(&alerts.lock());
        let Some(change) = copies.changes(id) else { return Ok(()) };
        // The present time would prolong the group's other alerts.
        let take = AlertCommand::Take { right: right.clone(), at_ms: TimestampMs::ZERO };
        self.session.change_alerts(&take).await?;
        for part in change.split(&right.group) {
            self.session
                .change_alerts(&AlertCommand::Change { right: right.clone(), rules: vec![part] })
                .await?;
        }
        Ok(())
    }
}
