//! Logs on standard error, one line per event, as logfmt or JSON with Prometheus's keys (`time`, `level`, `source`, `msg`).
//!
//! An event has its own fields and those of the spans around it, outermost first. Noisy dependencies are logged from
//! level WARN on, a repetitive one from ERROR on. `dependencies` limits those that write through the `log` crate.

mod dependencies;
mod line;

use std::io::Write as _;
use std::sync::OnceLock;
use std::time::Instant;

use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context as LayerContext, Layer, SubscriberExt};
use tracing_subscriber::registry::{LookupSpan, Registry};
use tracing_subscriber::reload;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::ServiceError;
use crate::spans;
use dependencies::DependencyWarnings;
use line::{LineFormat, LogFields};

/// Dependencies whose INFO messages do not help operators.
const QUIET_TARGETS: [&str; 11] = [
    "aws_",
    "h2",
    "hickory_net",
    "hickory_resolver",
    "hyper",
    "hyper_util",
    "tonic",
    "tower",
    "reqwest",
    "rustls",
    "object_store",
];
/// Warns several times per second about each unreachable peer; the roles log leader changes and unreachable nodes once.
const REPEATING_TARGET: &str = "openraft";

/// Current log filter, which can be changed at runtime.
static FILTER: OnceLock<reload::Handle<Targets, Registry>> = OnceLock::new();

/// Returns the filter for a log level.
fn targets(level: &str) -> Result<Targets, ServiceError> {
    let filter = match level {
        "debug" => LevelFilter::DEBUG,
        "info" => LevelFilter::INFO,
        "warn" => LevelFilter::WARN,
        "error" => LevelFilter::ERROR,
        _ => return Err(ServiceError::LogLevel { level: level.to_owned() }),
    };
    let quiet = QUIET_TARGETS.map(|target| (target, filter.min(LevelFilter::WARN)));
    let repeating = if filter == LevelFilter::DEBUG { LevelFilter::WARN } else { LevelFilter::ERROR };
    Ok(Targets::new()
        .with_default(filter)
        .with_targets(quiet)
        .with_target(REPEATING_TARGET, repeating)
        .with_target(spans::TARGET, LevelFilter::OFF))
}

/// Changes the log level of this process; no effect before [`init`].
///
/// # Errors
/// When `level` is not one of debug, info, warn, error.
pub fn set_level(level: &str) -> Result<(), ServiceError> {
    let targets = targets(level)?;
    if let Some(filter) = FILTER.get() {
        // Fails only if logging has ended.
        let _ = filter.reload(targets);
    }
    Ok(())
}

/// Sends this process's logs to standard error, and panics into the logs.
///
/// # Errors
/// When `level` is not one of debug, info, warn, error, or `format` not one of logfmt, json, or at a second call.
pub fn init(level: &str, format: &str) -> Result<(), ServiceError> {
    let (filter, handle) = reload::Layer::new(targets(level)?);
    let format = match format {
        "logfmt" => LineFormat::Logfmt,
        "json" => LineFormat::Json,
        _ => return Err(ServiceError::LogFormat { format: format.to_owned() }),
    };
    let lines = LineLayer { format, dependencies: DependencyWarnings::default() };
    let subscriber = Registry::default().with(lines.with_filter(filter)).with(spans::layer());
    subscriber.try_init().map_err(|_| ServiceError::LogsTwice)?;
    let _ = FILTER.set(handle);
    std::panic::set_hook(Box::new(|panic| {
        let location = panic.location().map(ToString::to_string).unwrap_or_default();
        let text = panic.payload_as_str().unwrap_or("no message");
        let backtrace = std::backtrace::Backtrace::capture();
        if backtrace.status() == std::backtrace::BacktraceStatus::Captured {
            tracing::error!(location, panic = text, %backtrace, "panic");
        } else {
            tracing::error!(location, panic = text, "panic");
        }
    }));
    Ok(())
}

struct LineLayer {
    format: LineFormat,
    dependencies: DependencyWarnings,
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for LineLayer {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: LayerContext<'_, S>) {
        let mut fields = LogFields::default();
        attributes.record(&mut fields);
        if let Some(span) = context.span(id) {
            span.extensions_mut().replace(fields);
        }
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: LayerContext<'_, S>) {
        if let Some(span) = context.span(id)
            && let Some(fields) = span.extensions_mut().get_mut::<LogFields>()
        {
            values.record(fields);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: LayerContext<'_, S>) {
        let mut fields = LogFields::default();
        event.record(&mut fields);
        let metadata = event.metadata();
        let origin = fields.log_origin.take();
        if let Some(origin) = &origin {
            match self.dependencies.admit(origin, *metadata.level(), Instant::now()) {
                None => return,
                Some(0) => {}
                Some(count) => fields.push_count("suppressed", count),
            }
        }
        let source = origin.as_ref().map_or(metadata.target(), |origin| &origin.target);
        for span in context.event_scope(event).into_iter().flat_map(|scope| scope.from_root()) {
            if let Some(outer) = span.extensions().get::<LogFields>() {
                fields.extend(outer);
            }
        }
        #[expect(
            clippy::disallowed_methods,
            reason = "this crate may not import model; only log lines show this time"
        )]
        let time = format!("{:.3}", jiff::Timestamp::now());
        let line = self.format.line(&time, metadata.level().as_str(), source, &fields);
        // If standard error is closed, the message is lost.
        let _ = std::io::stderr().lock().write_all(line.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_of_the_log_crate_is_logged_once() {
        // Logging is set up once per process, so the test starts itself again.
        if std::env::var_os("NORN_LOGGING_CHILD").is_some() {
            init("info", "logfmt").unwrap();
            (0..100).for_each(|number| log::warn!(target: "library", "fault {number}"));
            log::info!(target: "library", "chatter");
            log::error!(target: "library", "worse");
            tracing::info!("ours");
            return;
        }
        let mut child = std::process::Command::new(std::env::current_exe().unwrap());
        child.arg("a_warning_of_the_log_crate").env("NORN_LOGGING_CHILD", "1");
        let text = String::from_utf8(child.output().unwrap().stderr).unwrap();
        let lines: Vec<&str> = text.lines().map(|line| line.split_once(' ').unwrap().1).collect();
        let expected = [
            r#"level=WARN source=library msg="fault 0""#,
            "level=ERROR source=library msg=worse",
            "level=INFO source=service::logs::tests msg=ours",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn unknown_settings_are_refused_with_what_is_known() {
        let error = init("loud", "logfmt").unwrap_err();
        assert_eq!(error.to_string(), r#"unknown log level "loud": one of debug, info, warn, error"#);
        let error = init("info", "xml").unwrap_err();
        assert_eq!(error.to_string(), r#"unknown log format "xml": one of logfmt, json"#);
    }
}
