//! The firing alarms of the cluster, or of a querier without one, for the page Alerts.
//!
//! A querier learns their causes from its own heartbeats, so the list needs neither a ruler nor an Alertmanager. To other
//! clusters it travels as a group of rules without expressions, which other queriers pass on like any other.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use alerts::{Alarm, AlertNotice};
use model::TimestampMs;
use proto::control::AlarmCause;
use proto::rules::{Alert, Group, Rule};
use session::{ClusterAlarms, ClusterSession};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::QuerierMode;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The alarms that fire in the querier's own cluster, or in a querier without one.
pub(crate) struct FiringAlarms {
    session: Arc<ClusterSession>,
    /// The URL of the cluster's web page, below which the runbooks are.
    pub(crate) url: String,
    /// Also has the alarms that ended lately. Sent again whenever Alertmanagers need them renewed.
    pub(crate) notices: watch::Sender<Vec<AlertNotice>>,
}

impl FiringAlarms {
    /// Creates an empty list. `external_url` is that of the flag, which may be empty or only a path.
    pub(crate) fn new(session: Arc<ClusterSession>, external_url: &str) -> Self {
        let url = if external_url.contains("://") {
            external_url.to_owned()
        } else {
            format!("http://{}{external_url}", session.config().http_address)
        };
        Self { session, url, notices: watch::Sender::default() }
    }

    /// Keeps the list current until the shutdown.
    pub(crate) async fn run(
        self: Arc<Self>,
        mode: QuerierMode,
        shutdown: CancellationToken,
    ) -> Result<(), Infallible> {
        let mut alarms = ClusterAlarms::default();
        let mut connected_at = Instant::now();
        while shutdown.run_until_cancelled(tokio::time::sleep(CHECK_INTERVAL)).await.is_some() {
            let mut causes = match mode {
                QuerierMode::Member => self.session.alarm_causes(),
                QuerierMode::Tier => self.session.own_alarm_causes(),
            };
            if mode == QuerierMode::Tier || self.session.membership().is_some() {
                connected_at = Instant::now();
            } else if connected_at.elapsed().as_millis() as i64 >= Alarm::OUTAGE_ALARM_DELAY_MS {
                // No heartbeat can bring this cause.
                let name = &self.session.config().name;
                causes.push(AlarmCause {
                    alarm: Alarm::ControlGroupUnavailable.name().to_owned(),
                    text: format!("a majority of the ingesters cannot be reached (reported by {name})"),
                    ..AlarmCause::default()
                });
            }
            if let Some(notices) = alarms.update(&causes, &self.url, TimestampMs::now()) {
                self.notices.send_replace(notices);
            }
        }
        Ok(())
    }

    /// Returns whether an Alertmanager has accepted nothing from this process for a while.
    pub(crate) fn are_notifications_failing(&self) -> bool {
        self.session.own_alarm_causes().iter().any(|cause| cause.alarm == Alarm::NotificationsFailing.name())
    }

    /// Adds a group with a rule for each alarm, if any fires, to the own cluster's groups.
    pub(crate) fn add_to(&self, groups: &mut Vec<Group>) {
        let now_ms = TimestampMs::now();
        let rules: Vec<Rule> =
            self.notices.borrow().iter().filter(|notice| notice.ends_at_ms > now_ms).map(to_rule).collect();
        if rules.is_empty() {
            return;
        }
        // The link for silencing leads where that of other alerts does. Often only rulers are given the public URL.
        let external_url = groups.first().map_or(&self.url, |group| &group.external_url).clone();
        groups.push(Group {
            file: "built-in".to_owned(),
            name: "alarms".to_owned(),
            external_url,
            rules,
            ..Group::default()
        });
    }
}

/// Returns whether a group, of any cluster, lists alarms. A configured rule always has an expression.
pub(crate) fn lists_alarms(group: &Group) -> bool {
    group.rules.first().is_some_and(|rule| rule.query.is_empty())
}

fn to_rule(notice: &AlertNotice) -> Rule {
    let alert = Alert {
        labels: notice.labels.as_bytes().to_vec().into(),
        annotations: notice.annotations.iter().map(|(name, text)| (name.clone(), text.clone())).collect(),
        firing: true,
        active_at_ms: notice.starts_at_ms.0,
        kept_since_ms: 0,
        hold: None,
        value: 1.0,
    };
    Rule {
        alerting: true,
        name: notice.labels.get("alertname").to_owned(),
        health: "ok".to_owned(),
        state: "firing".to_owned(),
        alerts: vec![alert],
        ..Rule::default()
    }
}
