//! The data of notification templates: a group of alerts, with the names and methods of Alertmanager.
//!
//! A group may have 100,000 alerts, of which a message lists a few. So an alert becomes a value only while a template reads it.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::LabelSet;

use crate::functions::{ArgumentKind, FunctionArguments, TemplateFunction, notifications};
use crate::time::ZonedTime;
use crate::value::{ContainerType, ElementKind, TemplateValue};

/// Labels or annotations.
pub type Labels = BTreeMap<String, String>;

/// The data of a notification: a group of alerts.
#[derive(Clone, Debug, Default)]
pub struct NotificationData {
    /// The receiver's name as configured.
    pub receiver: String,
    /// The alerts, in the order in which they are listed.
    pub alerts: Vec<Arc<NotifiedAlert>>,
    /// Why the notification is sent now.
    pub reason: String,
    /// The labels that the group is made by.
    pub group_labels: Labels,
    /// The labels of the route, already expanded.
    pub route_labels: Labels,
    /// Where people reach the Alertmanager.
    pub external_url: String,
}

/// One alert of a notification.
#[derive(Clone, Debug)]
pub struct NotifiedAlert {
    /// Whether it fires; otherwise it is resolved.
    pub is_firing: bool,
    /// All labels, `alertname` included.
    pub labels: LabelSet,
    /// Texts for people.
    pub annotations: Arc<Labels>,
    /// When the alert began to fire.
    pub starts_at: ZonedTime,
    /// When it was resolved, or will be unless it is sent again.
    pub ends_at: ZonedTime,
    /// Where its expression is shown.
    pub generator_url: Arc<str>,
    /// A hash of the labels, in hexadecimal.
    pub fingerprint: String,
}

static PAIR: ContainerType = ContainerType::plain("template.Pair", ElementKind::Anything);
static PAIRS: ContainerType = ContainerType {
    name: "template.Pairs",
    holds: ElementKind::Anything,
    methods: &[
        TemplateFunction::pure("Names", &[], None, |args| Ok(column(args.items(0), 0))),
        TemplateFunction::pure("Values", &[], None, |args| Ok(column(args.items(0), 1))),
        TemplateFunction::pure("String", &[], None, |args| Ok(pairs_text(args.value(0)).into())),
    ],
    text: Some(pairs_text),
    json: &[],
};
static STRINGS: ContainerType = ContainerType {
    name: "template.Strings",
    holds: ElementKind::Strings,
    methods: &[TemplateFunction::pure("Join", &[ArgumentKind::String], None, |args| {
        notifications::join(args.text(1), args.items(0))
    })],
    text: None,
    json: &[],
};
static LABELS: ContainerType = ContainerType {
    name: "template.KV",
    holds: ElementKind::Strings,
    methods: &[
        TemplateFunction::pure("SortedPairs", &[], None, |args| Ok(sorted_pairs(args.value(0)))),
        TemplateFunction::pure("Names", &[], None, |args| Ok(column(pairs(&sorted_pairs(args.value(0))), 0))),
        TemplateFunction::pure("Values", &[], None, |args| {
            Ok(column(pairs(&sorted_pairs(args.value(0))), 1))
        }),
        TemplateFunction::pure("Remove", &[ArgumentKind::Strings], None, remove),
        TemplateFunction::pure("String", &[], None, |args| Ok(labels_text(args.value(0)).into())),
    ],
    text: Some(labels_text),
    json: &[],
};
/// One type for templates. Which of the two a record has tells its status without making its fields.
static FIRING_ALERT: ContainerType = ALERT;
static RESOLVED_ALERT: ContainerType = ALERT;
const ALERT: ContainerType = ContainerType {
    name: "template.Alert",
    holds: ElementKind::Anything,
    methods: &[],
    text: None,
    json: &["status", "labels", "annotations", "startsAt", "endsAt", "generatorURL", "fingerprint"],
};
static SOME_ALERTS: ContainerType = ContainerType::plain("[]template.Alert", ElementKind::Anything);
static ALERTS: ContainerType = ContainerType {
    name: "template.Alerts",
    holds: ElementKind::Anything,
    methods: &[
        TemplateFunction::pure("Firing", &[], None, |args| Ok(with_status(args.items(0), &FIRING_ALERT))),
        TemplateFunction::pure("Resolved", &[], None, |args| Ok(with_status(args.items(0), &RESOLVED_ALERT))),
    ],
    text: None,
    json: &[],
};
static DATA: ContainerType = ContainerType {
    name: "*template.Data",
    holds: ElementKind::Anything,
    methods: &[],
    text: None,
    json: &[
        "receiver",
        "status",
        "alerts",
        "notification_reason",
        "groupLabels",
        "commonLabels",
        "commonAnnotations",
        "routeLabels",
        "externalURL",
    ],
};

impl From<&NotificationData> for TemplateValue {
    fn from(notification: &NotificationData) -> Self {
        notification.with_alerts(usize::MAX)
    }
}

impl NotificationData {
    /// Returns the data with at most this many alerts, firing ones by preference. The status and the common labels and
    /// annotations stay those of the whole group.
    pub fn with_alerts(&self, alerts_max: usize) -> TemplateValue {
        let alerts = &self.alerts;
        let firing = alerts.iter().filter(|alert| alert.is_firing).count();
        let is_firing = firing > 0;
        let mut firing_left = alerts_max;
        let mut resolved_left = alerts_max.saturating_sub(firing);
        let listed = alerts.iter().filter(|alert| {
            let left = if alert.is_firing { &mut firing_left } else { &mut resolved_left };
            left.checked_sub(1).map(|fewer| *left = fewer).is_some()
        });
        let fields = vec![
            // Links filter by receiver with a regular expression.
            ("Receiver", model::regexp::escape(&self.receiver).into()),
            ("Status", status(is_firing).into()),
            ("Alerts", TemplateValue::list_of(&ALERTS, listed.map(alert_value).collect())),
            ("NotificationReason", self.reason.as_str().into()),
            ("GroupLabels", labels(&self.group_labels)),
            ("CommonLabels", labels(&self.common_labels())),
            ("CommonAnnotations", labels(&common(alerts.iter().map(|alert| &*alert.annotations)))),
            ("RouteLabels", labels(&self.route_labels)),
            ("ExternalURL", self.external_url.as_str().into()),
        ];
        TemplateValue::record_of(&DATA, fields)
    }

    fn common_labels(&self) -> Labels {
        let mut common = self.alerts.first().map(|alert| label_map(&alert.labels)).unwrap_or_default();
        common.retain(|name, value| self.alerts.iter().all(|alert| alert.labels.get(name) == value.as_str()));
        common
    }
}

fn alert_value(alert: &Arc<NotifiedAlert>) -> TemplateValue {
    let kind = if alert.is_firing { &FIRING_ALERT } else { &RESOLVED_ALERT };
    let alert = Arc::clone(alert);
    // Two levels: the record, and its maps.
    TemplateValue::deferred_record_of(kind, 2, move || {
        let own_labels = alert.labels.iter().map(|(name, value)| (name.to_owned(), value.into()));
        vec![
            ("Status", status(alert.is_firing).into()),
            ("Labels", TemplateValue::map_of(&LABELS, own_labels.collect())),
            ("Annotations", labels(&alert.annotations)),
            ("StartsAt", TemplateValue::Time(alert.starts_at.clone())),
            ("EndsAt", TemplateValue::Time(alert.ends_at.clone())),
            ("GeneratorURL", TemplateValue::String(Arc::clone(&alert.generator_url))),
            ("Fingerprint", alert.fingerprint.as_str().into()),
        ]
    })
}

fn label_map(labels: &LabelSet) -> Labels {
    labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn status(is_firing: bool) -> &'static str {
    if is_firing { "firing" } else { "resolved" }
}

fn labels(labels: &Labels) -> TemplateValue {
    let entries = labels.iter().map(|(name, value)| (name.clone(), value.as_str().into()));
    TemplateValue::map_of(&LABELS, entries.collect())
}

/// Returns the pairs that all sets have in common.
fn common<'a>(mut sets: impl Iterator<Item = &'a Labels>) -> Labels {
    let mut common = sets.next().cloned().unwrap_or_default();
    for set in sets {
        common.retain(|name, value| set.get(name) == Some(value));
    }
    common
}

fn pairs(value: &TemplateValue) -> &[TemplateValue] {
    match value {
        TemplateValue::List(pairs) => pairs,
        _ => unreachable!("pairs are a list"),
    }
}

/// Returns labels as pairs by name, `alertname` first.
fn sorted_pairs(value: &TemplateValue) -> TemplateValue {
    let TemplateValue::Map(labels) = value else { unreachable!("labels are a map") };
    let mut sorted: Vec<_> = labels.iter().collect();
    sorted.sort_by_key(|(name, _)| *name != "alertname");
    let pair = |(name, value): (&String, &TemplateValue)| {
        TemplateValue::record_of(&PAIR, vec![("Name", name.as_str().into()), ("Value", value.clone())])
    };
    TemplateValue::list_of(&PAIRS, sorted.into_iter().map(pair).collect())
}

/// Returns all names or all values of pairs.
fn column(pairs: &[TemplateValue], number: usize) -> TemplateValue {
    let cell = |pair: &TemplateValue| match pair {
        TemplateValue::Record(fields) => fields[number].1.clone(),
        _ => unreachable!("a pair is a record"),
    };
    TemplateValue::list_of(&STRINGS, pairs.iter().map(cell).collect())
}

fn pairs_text(value: &TemplateValue) -> String {
    let text = |pair: &TemplateValue| match pair {
        TemplateValue::Record(fields) => {
            fields.iter().filter_map(|(_, value)| value.as_text()).collect::<Vec<_>>().join("=")
        }
        _ => unreachable!("a pair is a record"),
    };
    pairs(value).iter().map(text).collect::<Vec<_>>().join(", ")
}

fn labels_text(value: &TemplateValue) -> String {
    pairs_text(&sorted_pairs(value))
}

/// The method `.Remove NAMES` of labels.
fn remove(args: &FunctionArguments<'_>) -> Result<TemplateValue, crate::functions::FunctionError> {
    let TemplateValue::Map(labels) = args.value(0) else { unreachable!("labels are a map") };
    let removed: Vec<_> = args.items(1).iter().filter_map(TemplateValue::as_text).collect();
    let kept = labels.iter().filter(|(name, _)| !removed.contains(&name.as_str()));
    Ok(TemplateValue::map_of(&LABELS, kept.map(|(name, value)| (name.clone(), value.clone())).collect()))
}

fn with_status(alerts: &[TemplateValue], kind: &'static ContainerType) -> TemplateValue {
    let has_status = |alert: &&TemplateValue| match alert {
        TemplateValue::Record(record) => std::ptr::eq(record.kind(), kind),
        _ => unreachable!("an alert is a record"),
    };
    TemplateValue::list_of(&SOME_ALERTS, alerts.iter().filter(has_status).cloned().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{EscapeMode, TemplateSet};

    #[test]
    fn walking_through_the_alerts_keeps_no_copy_of_them() {
        let link: Arc<str> = "http://norn/graph".into();
        let alert = |pod: usize| {
            Arc::new(NotifiedAlert {
                is_firing: pod > 0,
                labels: LabelSet::from_pairs([("pod", pod.to_string())]),
                annotations: Arc::default(),
                starts_at: ZonedTime::default(),
                ends_at: ZonedTime::default(),
                generator_url: Arc::clone(&link),
                fingerprint: String::new(),
            })
        };
        let data = TemplateValue::from(&NotificationData {
            alerts: (0..3).map(alert).collect(),
            ..Default::default()
        });
        let template = "{{ len .Alerts.Firing }}:{{ range .Alerts }}{{ .Labels.pod }}{{ end }}";
        let text = TemplateSet::with_defaults().expand(
            "t",
            template,
            EscapeMode::Text,
            &data,
            &ZonedTime::default(),
        );
        assert_eq!(text.as_deref(), Ok("2:012"));
        // The value of an alert would have the link too.
        assert_eq!(Arc::strong_count(&link), 1 + 3);
    }
}
