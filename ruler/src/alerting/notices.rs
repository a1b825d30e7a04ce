//! Sends the alerts of one group to the Alertmanagers, also while its rules are not evaluated: silence would resolve them.
//!
//! An evaluation sends what is due. Without one, [`GroupNotices::resend`] repeats the firing alerts with a later end:
//!
//! | when | valid for |
//! |---|---|
//! | a rule has no result in time, because it fails, hangs or lacks memory | four resend delays, as usual |
//! | this ruler's membership has just lapsed, and it may die before it has a successor | an hour |
//! | the control group is away, for all groups (`outage`) | five minutes |
//!
//! The built-in Alertmanager reads the alert state instead, where it is enough to show that the group has a ruler.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use alerts::{AlertCommand, AlertNotice, AlertState, GroupRight, RuleOptions};
use cluster::LeaseFence;
use config::rules::AlertingRule;
use model::{Epoch, LabelSet, TimestampMs};
use proto::timers::{LEASE, UNRENEWED_ALERT_MS, USABLE_LEASE, fits};
use session::{KnownSession, LiveMembership};
use tracing::warn;

use crate::AlertSettings;
use crate::alerting::expand::view_parameters;
use crate::alerting::{OwnedRule, SharedAlerts};
use crate::definitions::load::LoadedGroup;
use crate::senders::{AlertSenders, SendRight};

/// How late a lapsed membership may be noticed for its alerts still to be sent one last time: the cluster gives the group to no
/// other ruler before the lease has run out.
const LAST_NOTICE_DELAY_MAX: Duration = Duration::from_secs(1);
const _: () = assert!(fits(&[USABLE_LEASE, LAST_NOTICE_DELAY_MAX], LEASE));
/// How often a group with firing alerts shows in the alert state that it has a ruler. Notifiers end the alerts of a group without one, and
/// a ruler that starts later overestimates the gap since then by at most this much.
const TOUCH_INTERVAL: Duration = Duration::from_secs(10);
/// The shortest time between two searches for overdue rules.
const RESEND_CHECK_MS_MIN: i64 = 100;

/// The way from one group to the Alertmanagers.
#[derive(Clone)]
pub(crate) struct GroupNotices {
    pub(crate) group: Arc<LoadedGroup>,
    pub(crate) session: KnownSession,
    pub(crate) senders: Arc<AlertSenders>,
    pub(crate) settings: AlertSettings,
}

/// Sends the alerts of a group under one lease, beside its evaluations.
pub(crate) struct OwnedNotices {
    pub(crate) notices: GroupNotices,
    /// The alerting rules, each with its index in the group.
    pub(crate) rules: Vec<(usize, OwnedRule)>,
    /// Results up to this time are from before a gap beyond the outage tolerance. Their alerts may be long over, and must not page again.
    pub(crate) outdated_ms: Option<TimestampMs>,
    pub(crate) right: (LiveMembership, Epoch),
}

impl GroupNotices {
    /// Returns the settings of the rule at an index.
    pub(crate) fn options(&self, (index, rule): (usize, &AlertingRule)) -> RuleOptions {
        let ms = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
        let inputs = &self.group.inputs.rules[index];
        RuleOptions {
            for_ms: ms(rule.for_ms),
            keep_firing_for_ms: ms(rule.keep_firing_for_ms),
            limit: self.group.limit,
            interval_ms: self.group.interval_ms,
            ranges_ms: inputs.ranges_ms.clone(),
            lifetime_ms: inputs.is_heartbeat.then(|| self.settings.times.validity_ms(self.group.interval_ms)),
        }
    }

    /// Sends the alerts of a rule that are due.
    pub(crate) async fn send_due(
        &self,
        index: usize,
        alerts: &SharedAlerts,
        eval_ms: TimestampMs,
        right: (LiveMembership, Epoch),
    ) {
        // Counted from a slow evaluation's time, the end could have passed already, which would resolve the alerts. Watchdog must end then.
        let is_heartbeat = self.group.inputs.rules[index].is_heartbeat;
        let valid_from_ms = if is_heartbeat { eval_ms } else { eval_ms.max(TimestampMs::now()) };
        let times = &self.settings.times;
        let notices =
            alerts.lock().notices(eval_ms, valid_from_ms + times.validity_ms(self.group.interval_ms), times);
        self.send(index, notices, self.make_send_right(right)).await;
    }

    /// Resends the firing alerts of the rule at `index`, with `endsAt` set to now plus `validity_ms`. `read_part`
    /// returns the next part of those alerts, as [`OwnedRule::prolong`] does.
    pub(crate) async fn resend(
        &self,
        index: usize,
        read_part: impl Fn(Option<&LabelSet>, TimestampMs) -> Vec<AlertNotice>,
        validity_ms: i64,
        right: &SendRight,
    ) {
        // Watchdog must end when its rule is not evaluated.
        if self.group.inputs.rules[index].is_heartbeat {
            return;
        }
        let mut after = None;
        loop {
            // Each part is read only now, so an alert that an evaluation has resolved meanwhile stays so.
            let part = read_part(after.as_ref(), TimestampMs::now() + validity_ms);
            let Some(last) = part.last() else { return };
            after = Some(last.labels.clone());
            self.send(index, part, right.clone()).await;
            // Queued at once, a storm would take much memory, and push itself out of the queue. Only the last notices cannot wait.
            if *right != SendRight::Anyone {
                self.senders.wait_until_drained().await;
            }
        }
    }

    /// Shows in the alert state that the group has a ruler now.
    pub(crate) async fn renew_in_state(&self, epoch: Epoch) {
        let right = GroupRight { group: self.group.lease(), epoch };
        if let Err(error) =
            self.session.change_alerts(&AlertCommand::Take { right, at_ms: TimestampMs::now() }).await
        {
            warn!(group = self.group.name, %error, "cannot renew a rule group in the alert state");
        }
    }

    /// Returns the link to the expression of the rule at an index.
    pub(crate) fn link_to(&self, index: usize) -> Arc<str> {
        let state = self.session.state();
        let view = view_parameters(&state, self.group.reads.scope);
        self.group.expressions[index].to_link(&self.settings.url_in(&state), &view)
    }

    fn make_send_right(&self, (membership, epoch): (LiveMembership, Epoch)) -> SendRight {
        SendRight::Holder { membership, lease: LeaseFence { lease: self.group.lease(), epoch } }
    }

    async fn send(&self, index: usize, notices: Vec<AlertNotice>, right: SendRight) {
        if !notices.is_empty() {
            let labels = self.settings.labels_in(&self.session.state());
            self.senders.send(notices, labels, self.link_to(index), right).await;
        }
    }
}

impl OwnedNotices {
    /// Keeps the alerts of rules without a result firing. Runs beside the evaluations until it is dropped.
    pub(crate) async fn keep_firing(&self) -> Infallible {
        if self.rules.is_empty() {
            std::future::pending::<!>().await;
        }
        // A slow Alertmanager must not hold up the alert state, nor the other way round.
        tokio::select! {
            never = self.resend_overdue() => never,
            never = self.keep_renewing() => never,
        }
    }

    async fn resend_overdue(&self) -> Infallible {
        let interval_ms = self.notices.group.interval_ms;
        let validity_ms = self.notices.settings.times.validity_ms(interval_ms);
        // So a notice is replaced long before it ends.
        let check_ms = (validity_ms / 8).max(RESEND_CHECK_MS_MIN);
        let right = self.notices.make_send_right(self.right);
        loop {
            for (index, rule) in self.list_current_rules() {
                if rule.evaluated_ms() < Some(TimestampMs::now() - interval_ms - check_ms) {
                    self.resend(*index, rule, validity_ms, &right).await;
                }
            }
            tokio::time::sleep(Duration::from_millis(check_ms as u64)).await;
        }
    }

    async fn keep_renewing(&self) -> Infallible {
        let (_, epoch) = self.right;
        let inputs = &self.notices.group.inputs.rules;
        loop {
            tokio::time::sleep(TOUCH_INTERVAL).await;
            let rules = self.list_current_rules();
            if rules
                .iter()
                .any(|(index, rule)| !inputs[*index].is_heartbeat && rule.may_have(AlertState::Firing))
            {
                self.notices.renew_in_state(epoch).await;
            }
        }
    }

    /// Sends the firing alerts with a distant end, because this process may have lost the cluster and there may be no successor.
    pub(crate) async fn note_lapse(&self, lapsed_for: Duration) {
        // Queued notices are dropped during a lapse, so the next evaluation sends all of them again.
        self.rules
            .iter()
            .filter_map(|(_, rule)| rule.loaded())
            .for_each(|alerts| alerts.lock().reset_notices());
        if lapsed_for >= LAST_NOTICE_DELAY_MAX {
            return;
        }
        // The storms that wait for memory go first, since a full queue drops the oldest.
        let mut rules = self.list_current_rules();
        rules.sort_by_key(|(_, rule)| rule.loaded().is_some());
        for (index, rule) in rules {
            self.resend(*index, rule, UNRENEWED_ALERT_MS, &SendRight::Anyone).await;
        }
    }

    async fn resend(&self, index: usize, rule: &OwnedRule, validity_ms: i64, right: &SendRight) {
        self.notices.resend(index, |after, end_ms| rule.prolong(after, end_ms), validity_ms, right).await;
    }

    /// Returns the rules that have a result which is not outdated.
    fn list_current_rules(&self) -> Vec<&(usize, OwnedRule)> {
        self.rules.iter().filter(|(_, rule)| rule.evaluated_ms() > self.outdated_ms).collect()
    }
}
