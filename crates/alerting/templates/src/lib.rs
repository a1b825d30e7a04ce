//! The template language of alerts: Go's `text/template`, with the functions of Prometheus and of Alertmanager.
//!
//! Everything here is pure: no I/O, no clock, no async. When a template needs the result of a query, it asks its caller
//! ([`ExpandOutcome::Asks`]). A run is bounded in steps, text and depth, so that no template can stop or fill a
//! process.
//!
//! - Rules: [`check_alert_template`] when a file is read, [`value_use`](value_use()) for advice, [`AlertTemplate`] for the alerts.
//! - Notifications: a [`TemplateSet`], over the [`TemplateValue`] of a [`NotificationData`].
//!
//! 1. `syntax` parses a text; 2. `run` walks it over a [`TemplateValue`] and calls `functions`; 3. `format`
//!    prints values as Go does, and `html` escapes them for their context.
//!
//! Differences from Go: strings are UTF-8, there are no complex numbers, no functions as values, and no custom
//! delimiters.

mod alert;
mod error;
mod format;
mod functions;
mod html;
mod notification;
mod run;
mod set;
mod syntax;
mod time;
mod value;
mod value_use;

#[cfg(test)]
mod tests;

pub use alert::{AlertData, AlertTemplate, ExpandOutcome, QueryResults, QuerySample, check_alert_template};
pub use error::TemplateError;
pub use notification::{Labels, NotificationData, NotifiedAlert};
pub use run::EscapeMode;
pub use set::TemplateSet;
pub use time::{GoDuration, LocalZone, ZonedTime};
pub use value::{SafeKind, TemplateValue, TypedContainer};
pub use value_use::{ValueUse, value_use};
