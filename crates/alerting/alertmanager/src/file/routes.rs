//! `route`: the tree that selects the receivers of an alert.

use std::collections::{BTreeMap, HashSet};

use alertmanager_state::AlertMatcher;
use config::schema::{ConfigErrors, KeyPath, RawLabels, Section, SpannedText, check_labels};
use config::{NameValidation, section};
use model::labels::quote;

use super::{MatcherTexts, TimeInterval, WrittenMatchers, label_names};
use crate::receivers::ReceiverConfig;

/// The value of `group_by` that means all labels.
const ALL_LABELS: &str = "...";

section! {
    /// `route`, and each one below it.
    RouteKeys {
        receiver: SpannedText,
        group_by: Vec<SpannedText>,
        r#match: BTreeMap<String, SpannedText>,
        match_re: BTreeMap<String, SpannedText>,
        matchers: MatcherTexts,
        mute_time_intervals: Vec<SpannedText>,
        active_time_intervals: Vec<SpannedText>,
        r#continue: bool = false,
        routes: Vec<Option<RouteKeys>>,
        group_wait: SpannedText,
        group_interval: SpannedText,
        repeat_interval: SpannedText,
        labels: RawLabels,
    }
}

/// A node of the tree, as written: `None` is inherited from the parent route.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AlertRoute {
    /// Name of the receiver.
    pub receiver: Option<String>,
    /// Which alerts are notified together.
    pub group_by: Option<GroupBy>,
    /// The matchers that select its alerts, in the order of a group's key.
    pub matchers: Vec<AlertMatcher>,
    /// No notifications are sent during these intervals. Not inherited by child routes.
    pub mute_time_intervals: Vec<String>,
    /// Unless empty, notifications are sent only during these intervals. Not inherited by child routes.
    pub active_time_intervals: Vec<String>,
    /// Whether a matching alert is also tried against the next routes.
    pub continues: bool,
    /// How long a new group waits for more alerts.
    pub group_wait_ms: Option<u64>,
    /// How long a group waits between two notifications.
    pub group_interval_ms: Option<u64>,
    /// After how long a notification is repeated when nothing changes.
    pub repeat_interval_ms: Option<u64>,
    /// Templates by label; added to those of the route above.
    pub labels: BTreeMap<String, String>,
    /// The child routes; the first that matches an alert gets it.
    pub routes: Vec<AlertRoute>,
}

/// Which alerts are combined in one notification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupBy {
    /// Alerts with equal values of these labels.
    Labels(Vec<String>),
    /// Each alert by itself.
    All,
}

/// Names that routes may refer to.
pub(super) struct KnownNames<'a> {
    pub(super) receivers: HashSet<&'a str>,
    pub(super) intervals: HashSet<&'a str>,
}

impl<'a> KnownNames<'a> {
    pub(super) fn new(
        receivers: &'a [ReceiverConfig],
        intervals: &'a BTreeMap<String, Vec<TimeInterval>>,
    ) -> Self {
        Self {
            receivers: receivers.iter().map(|receiver| receiver.name.as_str()).collect(),
            intervals: intervals.keys().map(String::as_str).collect(),
        }
    }
}

pub(super) fn build_root(
    raw: RouteKeys,
    known: &KnownNames<'_>,
    path: &KeyPath,
    errors: &mut ConfigErrors,
) -> AlertRoute {
    let route = build(raw, known, path, errors);
    if route.receiver.is_none() {
        errors.add(&path.key("receiver"), "missing: the root route needs a default receiver");
    }
    let forbidden = [
        (!route.matchers.is_empty(), "matchers: it takes every alert"),
        (!route.mute_time_intervals.is_empty(), "mute time intervals: write them at a route below"),
        (!route.active_time_intervals.is_empty(), "active time intervals: write them at a route below"),
        (route.continues, "continue: there is no route after it"),
    ];
    for (_, what) in forbidden.into_iter().filter(|(is_given, _)| *is_given) {
        errors.add(path, format!("the root route must not have {what}"));
    }
    route
}

pub(super) fn build(
    raw: RouteKeys,
    known: &KnownNames<'_>,
    path: &KeyPath,
    errors: &mut ConfigErrors,
) -> AlertRoute {
    raw.report(path, errors);
    let receiver = raw.receiver.filter(|receiver| !receiver.value.is_empty());
    if let Some(receiver) = receiver.as_ref().filter(|receiver| !known.receivers.contains(&*receiver.value)) {
        let message = format!("undefined receiver {}: add it to receivers", quote(&receiver.value));
        errors.at(&path.key("receiver"), receiver, message);
    }
    let written = WrittenMatchers { equal: raw.r#match, patterns: raw.match_re, texts: raw.matchers };
    let mut intervals = |key: &str, names: Option<Vec<SpannedText>>| -> Vec<String> {
        let names = names.unwrap_or_default();
        for (index, name) in names.iter().enumerate() {
            if !known.intervals.contains(&*name.value) {
                let message =
                    format!("undefined time interval {}: add it to time_intervals", quote(&name.value));
                errors.at(&path.key(key).index(index), name, message);
            }
        }
        names.into_iter().map(|name| name.value).collect()
    };
    let mute_time_intervals = intervals("mute_time_intervals", raw.mute_time_intervals);
    let active_time_intervals = intervals("active_time_intervals", raw.active_time_intervals);
    let mut positive = |key: &str, value: Option<&SpannedText>| {
        let ms = errors.duration(&path.key(key), value);
        if let (Some(0), Some(value)) = (ms, value) {
            errors.at(&path.key(key), value, "cannot be zero");
        }
        ms
    };
    let group_interval_ms = positive("group_interval", raw.group_interval.as_ref());
    let repeat_interval_ms = positive("repeat_interval", raw.repeat_interval.as_ref());
    let below = errors.items(&path.key("routes"), raw.routes, "route");
    AlertRoute {
        receiver: receiver.map(|receiver| receiver.value),
        group_by: group_by(raw.group_by, &path.key("group_by"), errors),
        matchers: written.build("", path, errors),
        mute_time_intervals,
        active_time_intervals,
        continues: raw.r#continue,
        group_wait_ms: errors.duration(&path.key("group_wait"), raw.group_wait.as_ref()),
        group_interval_ms,
        repeat_interval_ms,
        labels: check_labels(raw.labels, NameValidation::Utf8, &path.key("labels"), errors),
        routes: below.into_iter().map(|(path, raw)| build(raw, known, &path, errors)).collect(),
    }
}

fn group_by(raw: Option<Vec<SpannedText>>, path: &KeyPath, errors: &mut ConfigErrors) -> Option<GroupBy> {
    let raw = raw?;
    if !raw.iter().any(|name| name.value == ALL_LABELS) {
        return Some(GroupBy::Labels(label_names(Some(&raw), path, errors)));
    }
    if raw.iter().any(|name| name.value != ALL_LABELS) {
        errors.add(path, "cannot have wildcard group_by (`...`) and other labels at the same time");
    }
    Some(GroupBy::All)
}
