//! Renders the user's templates for one notification.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, LazyLock};

use alertmanager::MessageError;
use alertmanager::message::{NotificationMessage, TextMap};
use alertmanager::receivers::TemplateRenderer;
use model::TimestampMs;
use templates::{
    EscapeMode, LocalZone, NotificationData, NotifiedAlert, TemplateError, TemplateSet, TemplateValue,
    ZonedTime,
};
use tracing::warn;

/// The name, in errors, of a template that is written inline in the configuration.
const OWN_NAME: &str = "alertmanager.yml";
/// How many errors of one notification are kept.
const ERRORS_MAX: usize = 16;

static BUILTIN_TEMPLATES: LazyLock<TemplateSet> = LazyLock::new(TemplateSet::with_defaults);
static LOCAL_ZONE: LazyLock<LocalZone> = LazyLock::new(local_zone);

/// The errors of a notification's templates, each once.
pub(crate) type TemplateErrors = RefCell<Vec<TemplateError>>;

/// Renders templates that see one message.
#[derive(Clone)]
pub(crate) struct MessageRenderer<'a> {
    templates: &'a TemplateSet,
    notification: Rc<NotificationData>,
    /// What templates see of the notification.
    data: TemplateValue,
    now: ZonedTime,
    errors: Option<&'a TemplateErrors>,
}

impl<'a> MessageRenderer<'a> {
    /// `receiver` is the receiver's name as configured.
    pub(crate) fn new(
        templates: &'a TemplateSet,
        receiver: &str,
        message: &NotificationMessage,
        now: TimestampMs,
    ) -> Self {
        let notification = Rc::new(notification(receiver, message));
        let data = TemplateValue::from(&*notification);
        let now = ZonedTime::from_unix_ms(now.0).in_local_zone(&LOCAL_ZONE);
        Self { templates, notification, data, now, errors: None }
    }

    pub(crate) fn reporting_to(self, errors: &'a TemplateErrors) -> Self {
        Self { errors: Some(errors), ..self }
    }

    fn expand(&self, template: &str, mode: EscapeMode) -> Result<String, MessageError> {
        self.templates.expand(OWN_NAME, template, mode, &self.data, &self.now).map_err(|error| {
            if let Some(mut errors) = self.errors.map(RefCell::borrow_mut)
                && errors.len() < ERRORS_MAX
                && !errors.contains(&error)
            {
                errors.push(error.clone());
            }
            MessageError::Template(error.to_string())
        })
    }
}

impl TemplateRenderer for MessageRenderer<'_> {
    fn text(&self, template: &str) -> Result<String, MessageError> {
        self.expand(template, EscapeMode::Text)
    }

    fn html(&self, template: &str) -> Result<String, MessageError> {
        self.expand(template, EscapeMode::Html)
    }

    fn trial(&self, alerts_max: usize) -> Box<dyn TemplateRenderer + '_> {
        let mut trial = Self { errors: None, ..self.clone() };
        if alerts_max < self.notification.alerts.len() {
            trial.data = self.notification.with_alerts(alerts_max);
        }
        Box::new(trial)
    }

    fn builtin(&self) -> Box<dyn TemplateRenderer + '_> {
        Box::new(Self { templates: &BUILTIN_TEMPLATES, ..self.clone() })
    }
}

/// Finds the zone of `.Local` as Go does: `TZ` names a zone or a file, and without it `/etc/localtime` applies.
fn local_zone() -> LocalZone {
    let from_file = |path: &str| LocalZone::from_tzif(&std::fs::read(path).ok()?);
    let Ok(variable) = std::env::var("TZ") else { return from_file("/etc/localtime").unwrap_or_default() };
    let name = variable.trim_start_matches(':');
    let zone = if name.starts_with('/') { from_file(name) } else { LocalZone::by_name(name) };
    zone.unwrap_or_else(|| {
        warn!(name, "TZ names no known time zone; local times in notifications are in UTC");
        LocalZone::default()
    })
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
    let mut errors = Vec::new();
    for labels in [first, last] {
        if labels.is_empty() {
            continue;
        }
        let renderer = MessageRenderer::new(templates, receiver, message, now);
        let mut rendered = BTreeMap::new();
        for (name, template) in labels {
            match renderer.text(&template) {
                Ok(text) => drop(rendered.insert(name, text)),
                Err(error) => errors.push(format!("route label {name}: {error}")),
            }
        }
        message.route_labels.extend(rendered);
    }
    errors
}

fn notification(receiver: &str, message: &NotificationMessage) -> NotificationData {
    let time = |time: Option<TimestampMs>| {
        time.map_or_else(ZonedTime::default, |time| ZonedTime::from_unix_ms(time.0))
    };
    let alerts = message.alerts.iter().map(|alert| NotifiedAlert {
        is_firing: alert.status == "firing",
        labels: alert.labels.clone(),
        annotations: Arc::clone(&alert.annotations),
        starts_at: time(alert.starts_at),
        ends_at: time(alert.ends_at),
        generator_url: Arc::clone(&alert.generator_url),
        fingerprint: alert.fingerprint.clone(),
    });
    NotificationData {
        receiver: receiver.to_owned(),
        alerts: alerts.map(Arc::new).collect(),
        reason: message.notification_reason.to_owned(),
        group_labels: message.group_labels.clone(),
        route_labels: message.route_labels.clone(),
        external_url: message.external_url.clone(),
    }
}
