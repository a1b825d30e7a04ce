//! Renders the user's templates for one notification.

use std::collections::BTreeMap;

use alertmanager::message::{NotificationMessage, TextMap};
use alertmanager::receivers::TemplateRenderer;
use model::TimestampMs;
use templates::{
    EscapeMode, NotificationData, NotifiedAlert, TemplateError, TemplateSet, TemplateValue, ZonedTime,
};

/// The name, in errors, of a template that is written inline in the configuration.
const OWN_NAME: &str = "alertmanager.yml";

/// Renders templates that see one message.
pub(crate) struct MessageRenderer<'a> {
    templates: &'a TemplateSet,
    data: TemplateValue,
    now: ZonedTime,
}

impl<'a> MessageRenderer<'a> {
    /// `receiver` is the receiver's name as configured.
    pub(crate) fn new(
        templates: &'a TemplateSet,
        receiver: &str,
        message: &NotificationMessage,
        now: TimestampMs,
    ) -> Self {
        let data = TemplateValue::from(&notification(receiver, message));
        Self { templates, data, now: ZonedTime::from_unix_ms(now.0) }
    }

    fn expand(&self, template: &str, mode: EscapeMode) -> Result<String, String> {
        let expanded = self.templates.expand(OWN_NAME, template, mode, &self.data, &self.now);
        expanded.map_err(|error: TemplateError| error.to_string())
    }
}

impl TemplateRenderer for MessageRenderer<'_> {
    fn text(&self, template: &str) -> Result<String, String> {
        self.expand(template, EscapeMode::Text)
    }

    fn html(&self, template: &str) -> Result<String, String> {
        self.expand(template, EscapeMode::Html)
    }
}

/// Renders the labels of a route, which see the message without them. A label that fails is left out, with the reason.
///
/// Labels that refer to other labels of the route see the remaining labels, already rendered.
pub(crate) fn render_route_labels(
    templates: &TemplateSet,
    receiver: &str,
    message: &mut NotificationMessage,
    now: TimestampMs,
) -> Vec<String> {
    let configured = std::mem::take(&mut message.route_labels);
    let names_others = |template: &String| template.contains("outeLabels");
    let (last, first): (TextMap, TextMap) =
        configured.into_iter().partition(|(_, template)| names_others(template));
    let mut faults = Vec::new();
    for labels in [first, last] {
        if labels.is_empty() {
            continue;
        }
        let renderer = MessageRenderer::new(templates, receiver, message, now);
        let mut rendered = BTreeMap::new();
        for (name, template) in labels {
            match renderer.text(&template) {
                Ok(text) => drop(rendered.insert(name, text)),
                Err(fault) => faults.push(format!("route label {name}: {fault}")),
            }
        }
        message.route_labels.extend(rendered);
    }
    faults
}

fn notification(receiver: &str, message: &NotificationMessage) -> NotificationData {
    let time = |time: Option<TimestampMs>| {
        time.map_or_else(ZonedTime::default, |time| ZonedTime::from_unix_ms(time.0))
    };
    let alerts = message.alerts.iter().map(|alert| NotifiedAlert {
        is_firing: alert.status == "firing",
        labels: alert.labels.clone(),
        annotations: alert.annotations.clone(),
        starts_at: time(alert.starts_at),
        ends_at: time(alert.ends_at),
        generator_url: alert.generator_url.clone(),
        fingerprint: alert.fingerprint.clone(),
    });
    NotificationData {
        receiver: receiver.to_owned(),
        alerts: alerts.collect(),
        reason: message.notification_reason.to_owned(),
        group_labels: message.group_labels.clone(),
        route_labels: message.route_labels.clone(),
        external_url: message.external_url.clone(),
    }
}
