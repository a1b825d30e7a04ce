//! Tries a setup on one made-up alert, for `norn check route`: its groups, what would mute it, and its messages.
//!
//! The planner and the receivers do the work, as for a real alert. Nothing is stored. [`exchange`] shows or sends a message, and
//! [`mod@format`] makes it readable.

mod exchange;
mod format;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use alertmanager::message::NotificationMessage;
use alertmanager::{InhibitionIndex, LastSteps, NotificationReason, SilenceIndex, plan};
use alertmanager_state::{AlertFingerprint, AlertMatcher, PostedAlert};
use model::{LabelSet, TimestampMs};

pub use self::exchange::TrialDelivery;
use crate::setup::NotifierSetup;
use crate::snapshot::NotifierSnapshot;
use crate::store::StateView;

/// Begins the summary of an alert that is really sent.
const TEST_PREFIX: &str = "TEST: ";
/// The label that such an alert also gets, for programs.
const TEST_LABEL: &str = "norn_test";

/// A made-up alert.
#[derive(Clone, Debug)]
pub struct TrialAlert {
    /// All labels, including the external ones that a cluster would add.
    pub labels: LabelSet,
    /// Texts for the templates.
    pub annotations: BTreeMap<String, String>,
    /// When it begins. Time intervals are checked for this time.
    pub at: TimestampMs,
    /// Whether to try the message about its end.
    pub is_resolved: bool,
}

/// What happens to the messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrialMode {
    /// They are only rendered. No file of a secret is read.
    Render,
    /// They are marked as a test, and each is sent once.
    Send,
}

/// A group that the alert would belong to.
#[derive(Debug)]
pub struct TrialGroup {
    /// The name of the receiver.
    pub receiver: String,
    /// The matchers of the route and its parents.
    pub route: String,
    /// The labels that alerts are grouped by.
    pub labels: LabelSet,
    /// `group_wait`, `group_interval` and `repeat_interval`.
    pub timers_ms: [i64; 3],
    /// The route's `mute_time_intervals`.
    pub mute_time_intervals: Vec<String>,
    /// The route's `active_time_intervals`.
    pub active_time_intervals: Vec<String>,
    /// The time intervals that mute the route at the alert's time.
    pub muted_by: Vec<String>,
    /// One for each integration of the receiver.
    pub deliveries: Vec<TrialDelivery>,
}

/// An inhibition rule whose target matchers match the alert.
#[derive(Debug, PartialEq, Eq)]
pub struct TrialInhibition {
    /// Its position in `inhibit_rules`, from 0.
    pub index: usize,
    /// The matchers that an alert must satisfy to inhibit this one, including those that follow from `equal`.
    pub source: String,
    /// One of the firing alerts that does so.
    pub firing: Option<LabelSet>,
}

impl NotifierSetup {
    /// Returns the rules that can inhibit an alert with these labels. `firing` has the labels of the alerts that fire now.
    pub fn try_inhibitions(&self, labels: &LabelSet, firing: Vec<LabelSet>) -> Vec<TrialInhibition> {
        let at = TimestampMs::ZERO;
        let posted = |labels| {
            make_posted(&TrialAlert { labels, annotations: BTreeMap::new(), at, is_resolved: false }, "")
        };
        let firing: Vec<PostedAlert> = firing.into_iter().map(posted).collect();
        let firing: Vec<&PostedAlert> = firing.iter().collect();
        let mut inhibitions = Vec::new();
        for (index, rule) in self.config.inhibit_rules.iter().enumerate() {
            if !AlertMatcher::all_match(&rule.target, labels) {
                continue;
            }
            let equal = rule.equal.iter().filter_map(|name| {
                AlertMatcher::new(model::MatchOp::Equal, name.as_str(), labels.get(name)).ok()
            });
            let source: Vec<AlertMatcher> = rule.source.iter().cloned().chain(equal).collect();
            let inhibitor =
                InhibitionIndex::new(std::slice::from_ref(rule), &firing, None).inhibited_by(labels, at);
            let found =
                firing.iter().find(|alert| Some(AlertFingerprint::from_labels(&alert.labels)) == inhibitor);
            let firing = found.map(|alert| alert.labels.clone());
            inhibitions.push(TrialInhibition { index, source: AlertMatcher::join(&source), firing });
        }
        inhibitions
    }

    /// Returns the groups of an alert with their messages, also those that are muted. Links begin with `external_url`.
    pub async fn try_routes(
        self: &Arc<Self>,
        alert: &TrialAlert,
        external_url: &str,
        mode: TrialMode,
    ) -> Vec<TrialGroup> {
        let view =
            StateView { ruled: [Arc::new(make_posted(alert, external_url))].into(), ..StateView::default() };
        let snapshot = NotifierSnapshot::new(view, Arc::clone(self), &None, alert.at);
        let planned = snapshot.look(&SilenceIndex::default(), &LastSteps::default(), |look| {
            let groups = plan(look).groups.into_iter();
            groups
                .map(|group| (NotificationMessage::from_group(look, &group, external_url), group))
                .collect::<Vec<_>>()
        });
        let reason =
            if alert.is_resolved { NotificationReason::AllResolved } else { NotificationReason::First };
        let mut groups = Vec::new();
        for (mut message, group) in planned {
            let route = self.routes.route(group.route);
            message.notification_reason = reason.as_str();
            let mut key = group.key;
            if mode == TrialMode::Send {
                mark_as_test(&mut message);
                // Services name an incident by this key, so a test can neither join nor resolve a real one.
                key.push_str(":test");
            }
            groups.push(TrialGroup {
                receiver: self.config.receivers[route.receiver].name.clone(),
                route: route.key.clone(),
                labels: group.labels,
                timers_ms: [route.group_wait_ms, route.group_interval_ms, route.repeat_interval_ms],
                mute_time_intervals: route.mute_time_intervals.clone(),
                active_time_intervals: route.active_time_intervals.clone(),
                muted_by: group.muted_by,
                deliveries: exchange::try_receiver(self, route.receiver, &message, &key, mode).await,
            });
        }
        groups
    }
}

fn make_posted(alert: &TrialAlert, external_url: &str) -> PostedAlert {
    PostedAlert {
        labels: alert.labels.clone(),
        annotations: Arc::new(alert.annotations.clone()),
        starts_at: alert.at,
        ends_at: if alert.is_resolved { alert.at } else { TimestampMs::MAX },
        has_default_end: false,
        generator_url: external_url.into(),
        received_at: alert.at,
        updated_at: alert.at,
        end_known_at: None,
    }
}

/// Marks the alert itself, for receivers that get no title. Its own labels stay, since templates may choose a channel by them.
fn mark_as_test(message: &mut NotificationMessage) {
    message.common_annotations.entry("summary".to_owned()).or_default().insert_str(0, TEST_PREFIX);
    message.common_labels.insert(TEST_LABEL.to_owned(), "true".to_owned());
    for alert in &mut message.alerts {
        alert.labels = LabelSet::from_pairs(&message.common_labels);
        alert.annotations = Arc::new(message.common_annotations.clone());
        alert.fingerprint = AlertFingerprint::from_labels(&alert.labels).to_string();
    }
}
