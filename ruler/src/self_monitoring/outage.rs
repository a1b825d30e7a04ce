//! What every ruler sends to Alertmanagers besides the alerts of its groups: Norn's alarms, and during an outage of the control
//! group the alerts of all groups.
//!
//! The ruler that owned a group may have died in the outage, so each ruler follows the alert state. Alertmanagers merge what
//! several rulers send.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use alerts::{Alarm, AlertingState};
use model::{LabelSet, TimestampMs};
use proto::control::AlarmCause;
use session::{ClusterAlarms, ClusterSession};
use tokio::sync::Notify;

use crate::alerting::notices::GroupNotices;
use crate::alerting::{PART_ALERTS_MAX, match_stored_ids};
use crate::groups::GroupWorkers;
use crate::senders::SendRight;
use crate::status::peers::ask_others;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long the control group must be away before alerts are sent from the alert state: a ruler that was only paused is back by then.
const RESEND_AFTER: Duration = Duration::from_secs(5);
/// How often they are sent again, and for how long they are valid.
const RESEND_INTERVAL: Duration = Duration::from_secs(30);
const VALID_MS: i64 = 10 * RESEND_INTERVAL.as_millis() as i64;

/// An outage of the control group, as this ruler sees it.
struct ControlOutage {
    since: Instant,
    next_resend: Instant,
    /// Whether another ruler still evaluates rules: then only this one is cut off, and what it knows is outdated.
    is_only_here: bool,
}

impl ControlOutage {
    fn begin() -> Self {
        let since = Instant::now();
        Self { since, next_resend: since + RESEND_AFTER, is_only_here: false }
    }

    /// Keeps the alerts of all groups firing, unless another ruler still evaluates rules.
    async fn resend_if_due(&mut self, groups: &GroupWorkers, resend: &Notify) {
        let now = Instant::now();
        if now < self.next_resend {
            return;
        }
        self.next_resend = now + RESEND_INTERVAL;
        self.is_only_here = another_evaluates(&groups.ports.session).await;
        if !self.is_only_here {
            // A round that is still being sent counts as this one.
            resend.notify_waiters();
        }
    }

    /// Returns the cause of the alarm about this outage, once it has lasted long enough.
    fn alarm_cause(&self, session: &ClusterSession) -> Option<AlarmCause> {
        (self.since.elapsed().as_millis() as i64 >= Alarm::OUTAGE_ALARM_DELAY_MS).then(|| AlarmCause {
            alarm: Alarm::ControlGroupUnavailable.name().to_owned(),
            text: format!(
                "a majority of the ingesters cannot be reached (reported by {})",
                session.config().name
            ),
            ..AlarmCause::default()
        })
    }
}

/// Runs until it is dropped.
pub(crate) async fn run(groups: &GroupWorkers) -> Infallible {
    groups.ports.senders.wait_configured().await;
    let resend = Notify::new();
    tokio::select! {
        never = groups.ports.alert_state.follow(&groups.ports.session) => never,
        never = keep_sending(groups, &resend) => never,
        never = resend_on_request(groups, &resend) => never,
    }
}

/// Runs beside the alarms, which must not wait until a slow Alertmanager has taken a whole storm.
async fn resend_on_request(groups: &GroupWorkers, resend: &Notify) -> Infallible {
    loop {
        resend.notified().await;
        resend_firing_alerts(groups, &groups.ports.alert_state.latest()).await;
    }
}

async fn keep_sending(groups: &GroupWorkers, resend: &Notify) -> Infallible {
    let session = &groups.ports.session;
    let mut alarms = ClusterAlarms::default();
    // Kept apart, because no other ruler may know of this one, and so none would end it.
    let mut outage_alarm = ClusterAlarms::default();
    let mut outage: Option<ControlOutage> = None;
    loop {
        let mut causes = session.alarm_causes();
        let mut outage_cause = None;
        if session.membership().is_some() {
            outage = None;
        } else {
            let outage = outage.get_or_insert_with(ControlOutage::begin);
            outage.resend_if_due(groups, resend).await;
            if outage.is_only_here {
                // The others send the alarms, and know when they end.
                causes.clear();
                alarms = ClusterAlarms::default();
            } else {
                outage_cause = outage.alarm_cause(session);
            }
        }
        send_alarms(groups, &mut alarms, &causes).await;
        send_alarms(groups, &mut outage_alarm, outage_cause.as_slice()).await;
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Takes in the present causes, and sends the alarms if they are due.
async fn send_alarms(groups: &GroupWorkers, alarms: &mut ClusterAlarms, causes: &[AlarmCause]) {
    let settings = groups.alert_settings();
    let session = &groups.ports.session;
    let url = settings.find_url(session);
    if let Some(notices) = alarms.update(causes, &url, TimestampMs::now()) {
        groups
            .ports
            .senders
            .send(notices, settings.find_labels(session), url.into(), SendRight::Anyone)
            .await;
    }
}

/// Sends the firing alerts of the configured rules as the alert state last had them.
async fn resend_firing_alerts(groups: &GroupWorkers, state: &AlertingState) {
    let ports = &groups.ports;
    // The alert state may arrive first, but the labels of its alerts come from the control state.
    let session = ports.session.known().await;
    for (group, _) in groups.with_rules() {
        let Some(group_state) = state.group(&group.lease()) else { continue };
        let ids = match_stored_ids(&group, group_state.rules(), &ports.configured.get());
        let notices = GroupNotices {
            group,
            session: session.clone(),
            senders: Arc::clone(&ports.senders),
            settings: groups.alert_settings(),
        };
        for (index, id) in ids {
            let Some(rule) = group_state.rules().get(&id) else { continue };
            let read_part = |after: Option<&LabelSet>, end_ms| {
                rule.prolong(after, end_ms).take(PART_ALERTS_MAX).collect()
            };
            notices.resend(index, read_part, VALID_MS, &SendRight::CutOff).await;
        }
    }
}

/// Returns whether another ruler owns a group, which it can only while it reaches the control group.
async fn another_evaluates(session: &Arc<ClusterSession>) -> bool {
    // A ruler that never reached its cluster cannot find the others, so it raises the alarm itself.
    let Ok(session) = session.try_known() else { return false };
    ask_others(&session).await.iter().flat_map(|response| &response.groups).any(|group| group.owned)
}
