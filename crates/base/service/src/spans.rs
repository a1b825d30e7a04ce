//! Tracing spans of this process, recorded only while they are exported to OpenTelemetry.
//!
//! 1. Code creates spans with the target [`TARGET`]; logs ignore them. Their fields become attributes, with exceptions:
//!    `otel.name` replaces the name, `otel.kind` is `server` or `client`, `error` marks a failure, and `traceparent`
//!    names the parent span in another process (W3C Trace Context).
//! 2. A trace that starts here is sampled by its id; other traces are sampled if their origin did.
//! 3. Finished spans wait for [`take`], at most [`SPANS_MAX`] of them.

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Subscriber, dispatcher};
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::{Context, Filter, Layer};
use tracing_subscriber::registry::{LookupSpan, Registry};

/// Target of spans to be exported.
pub const TARGET: &str = "spans";
/// Maximum number of waiting spans; further ones are dropped and counted.
pub const SPANS_MAX: usize = 2048;
/// [`many`] returns from this number of waiting spans on.
const MANY: usize = 512;
/// Maximum length of a text attribute; queries can be much longer.
const TEXT_BYTES_MAX: usize = 4096;
/// Traces with ids below this are sampled if the fraction is 1; ids have 63 bits here.
const ALL: u64 = 1 << 63;

static IS_ON: AtomicBool = AtomicBool::new(false);
static SAMPLED_BELOW: AtomicU64 = AtomicU64::new(0);
static WAITING: Mutex<EndedSpans> = Mutex::new(EndedSpans { spans: Vec::new(), lost: 0 });
static HAS_MANY: Notify = Notify::const_new();

/// Finished spans, and the number of dropped ones.
#[derive(Debug, Default)]
pub struct EndedSpans {
    /// Spans, ordered by their end.
    pub spans: Vec<EndedSpan>,
    /// Number of dropped spans.
    pub lost: u64,
}

/// Value of a span attribute.
#[derive(Clone, Debug, PartialEq)]
pub enum AttributeValue {
    /// UTF-8 text, truncated if too long.
    Text(String),
    /// Integer of 64 bits.
    Whole(i64),
    /// Number with a fraction.
    Float(f64),
    /// `true` or `false`.
    Flag(bool),
}

/// Relation of a span to other processes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SpanKind {
    /// No other process is involved.
    #[default]
    Internal,
    /// Handles a request of another process.
    Server,
    /// Sends a request to another process.
    Client,
}

/// A finished span.
#[derive(Clone, Debug, PartialEq)]
pub struct EndedSpan {
    /// Id of the trace, shared by all its spans.
    pub trace_id: u128,
    /// Unique id of the span.
    pub span_id: u64,
    /// Id of the parent span, 0 if there is none.
    pub parent_id: u64,
    /// Name of the operation.
    pub name: String,
    /// Relation to other processes.
    pub kind: SpanKind,
    /// Start in nanoseconds since the epoch.
    pub start_ns: u64,
    /// End in nanoseconds since the epoch.
    pub end_ns: u64,
    /// Other fields of the span.
    pub attributes: Vec<(&'static str, AttributeValue)>,
    /// Error message, if the operation failed.
    pub error: Option<String>,
}

/// A span in progress.
struct OpenSpan {
    span: EndedSpan,
    began: Instant,
    is_sampled: bool,
}

/// Samples this fraction of all traces from now on, 0 to 1; `None` disables recording.
pub fn collect(sampling_fraction: Option<f64>) {
    let bound = sampling_fraction.unwrap_or(0.0).clamp(0.0, 1.0) * ALL as f64;
    SAMPLED_BELOW.store(bound as u64, Ordering::Relaxed);
    IS_ON.store(sampling_fraction.is_some(), Ordering::Relaxed);
    tracing::callsite::rebuild_interest_cache();
}

/// Returns when many spans are waiting.
pub async fn many() {
    HAS_MANY.notified().await;
}

/// Removes and returns the waiting spans.
pub fn take() -> EndedSpans {
    std::mem::take(&mut *WAITING.lock())
}

/// Returns trace id and span id of the current span, in hexadecimal.
pub fn current_ids() -> Option<(String, String)> {
    current(|open| (format!("{:032x}", open.span.trace_id), format!("{:016x}", open.span.span_id)))
}

/// Returns the `traceparent` header for a request sent in the current span.
pub fn current_traceparent() -> Option<String> {
    let write = |open: &OpenSpan| {
        let EndedSpan { trace_id, span_id, .. } = open.span;
        format!("00-{trace_id:032x}-{span_id:016x}-{:02x}", u8::from(open.is_sampled))
    };
    current(write)
}

fn current<T>(read: impl Fn(&OpenSpan) -> T) -> Option<T> {
    if !IS_ON.load(Ordering::Relaxed) {
        return None;
    }
    dispatcher::get_default(|dispatch| {
        let registry = dispatch.downcast_ref::<Registry>()?;
        let innermost = registry.span(dispatch.current_span().id()?)?;
        innermost.scope().find_map(|span| span.extensions().get::<OpenSpan>().map(&read))
    })
}

/// Returns the filter of [`SpanLayer`]: spans cost nothing unless they are recorded.
pub(crate) fn filter<S>() -> impl Filter<S> {
    // The answer is cached at each place that makes a span, until `collect` is called.
    filter_fn(|metadata| metadata.is_span() && metadata.target() == TARGET && IS_ON.load(Ordering::Relaxed))
        .with_max_level_hint(LevelFilter::INFO)
}

/// Records spans from start to end.
pub(crate) struct SpanLayer;

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for SpanLayer {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let Some(span) = context.span(id) else { return };
        let mut seen = SpanFields { span: EndedSpan::new(attributes.metadata().name()), remote: None };
        attributes.record(&mut seen);
        let parent = span.parent().and_then(|parent| {
            let extensions = parent.extensions();
            extensions.get::<OpenSpan>().map(|open| (open.span.trace_id, open.span.span_id, open.is_sampled))
        });
        let mut open = OpenSpan { span: seen.span, began: Instant::now(), is_sampled: false };
        (open.span.trace_id, open.span.parent_id, open.is_sampled) =
            seen.remote.or(parent).unwrap_or_else(|| {
                let trace_id = (u128::from(random()) << 64) | u128::from(random());
                let is_sampled = (trace_id as u64) >> 1 < SAMPLED_BELOW.load(Ordering::Relaxed);
                (trace_id, 0, is_sampled)
            });
        span.extensions_mut().insert(open);
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, S>) {
        let Some(span) = context.span(id) else { return };
        if let Some(open) = span.extensions_mut().get_mut::<OpenSpan>() {
            let empty = EndedSpan::new("");
            let mut seen = SpanFields { span: std::mem::replace(&mut open.span, empty), remote: None };
            values.record(&mut seen);
            open.span = seen.span;
        }
    }

    fn on_close(&self, id: Id, context: Context<'_, S>) {
        let open = context.span(&id).and_then(|span| span.extensions_mut().remove::<OpenSpan>());
        let Some(OpenSpan { mut span, began, .. }) = open.filter(|open| open.is_sampled) else { return };
        span.end_ns = span.start_ns + began.elapsed().as_nanos() as u64;
        let mut waiting = WAITING.lock();
        if waiting.spans.len() < SPANS_MAX {
            waiting.spans.push(span);
        } else {
            waiting.lost += 1;
        }
        if waiting.spans.len() >= MANY {
            HAS_MANY.notify_one();
        }
    }
}

impl EndedSpan {
    #[expect(clippy::disallowed_methods, reason = "spans have nanoseconds")]
    fn new(name: &str) -> Self {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self {
            trace_id: 0,
            span_id: random(),
            parent_id: 0,
            name: name.to_owned(),
            kind: SpanKind::Internal,
            start_ns: since.as_nanos() as u64,
            end_ns: 0,
            attributes: Vec::new(),
            error: None,
        }
    }
}

/// Returns a random number that is unique across processes and not 0.
fn random() -> u64 {
    // The standard library seeds its hash maps with random numbers of the system.
    RandomState::new().hash_one(0u8).max(1)
}

/// Collects the fields of a span.
struct SpanFields {
    span: EndedSpan,
    /// Trace, parent span and sampling decision from another process.
    remote: Option<(u128, u64, bool)>,
}

impl SpanFields {
    fn text(&mut self, field: &Field, mut text: String) {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        match field.name() {
            "otel.name" => self.span.name = text,
            "otel.kind" if text == "server" => self.span.kind = SpanKind::Server,
            "otel.kind" => self.span.kind = SpanKind::Client,
            "error" => self.span.error = Some(text),
            "traceparent" => self.remote = parse_traceparent(&text),
            name => self.span.attributes.push((name, AttributeValue::Text(text))),
        }
    }
}

impl Visit for SpanFields {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.text(field, value[..value.floor_char_boundary(TEXT_BYTES_MAX)].to_owned());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.span.attributes.push((field.name(), AttributeValue::Whole(value)));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.record_i64(field, i64::try_from(value).unwrap_or(i64::MAX));
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.span.attributes.push((field.name(), AttributeValue::Float(value)));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.span.attributes.push((field.name(), AttributeValue::Flag(value)));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.text(field, format!("{value:?}"));
    }
}

/// Reads `VERSION-TRACE-SPAN-FLAGS`; `None` if it is malformed.
fn parse_traceparent(text: &str) -> Option<(u128, u64, bool)> {
    let mut parts = text.split('-');
    let mut hex = |length: usize| parts.next().filter(|part| part.len() == length);
    let version = hex(2)?;
    let trace = hex(32)?;
    let span = hex(16)?;
    let flags = hex(2)?;
    let trace = u128::from_str_radix(trace, 16).ok()?;
    let span = u64::from_str_radix(span, 16).ok()?;
    let flags = u8::from_str_radix(flags, 16).ok()?;
    (version != "ff" && trace != 0 && span != 0).then_some((trace, span, flags & 1 == 1))
}

#[cfg(test)]
mod tests {
    use tracing::{field, info_span};
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn spans_know_their_trace_wherever_it_began() {
        let subscriber = Registry::default().with(SpanLayer.with_filter(filter()));
        let _guard = tracing::subscriber::set_default(subscriber);
        let trace = || {
            let traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
            let outer =
                info_span!(target: TARGET, "outer", otel.name = "GET /x", otel.kind = "server", traceparent);
            let _outer = outer.enter();
            let log_span = info_span!("for the log", shard = 1);
            let _log_span = log_span.enter();
            let inner = info_span!(target: TARGET, "inner", steps = 7, error = field::Empty);
            let header = inner.in_scope(current_traceparent);
            inner.record("error", "too much");
            header
        };
        assert_eq!(trace(), None);
        collect(Some(0.0));
        let header = trace().expect("spans are collected");
        assert!(
            header.starts_with("00-0af7651916cd43dd8448eb211c80319c-") && header.ends_with("-01"),
            "{header}"
        );
        // No other process sampled this trace, and traces that begin here are not sampled.
        drop(info_span!(target: TARGET, "alone"));
        collect(Some(1.0));
        drop(info_span!(target: TARGET, "wanted"));
        collect(None);
        drop(info_span!(target: TARGET, "late"));
        let ended = take().spans;
        let names: Vec<&str> = ended.iter().map(|span| span.name.as_str()).collect();
        assert_eq!(names, ["inner", "GET /x", "wanted"]);
        let [inner, outer, wanted] = &ended[..] else { panic!("three spans") };
        assert_eq!((inner.trace_id, inner.parent_id), (outer.trace_id, outer.span_id));
        assert_eq!((outer.parent_id, outer.kind), (0xb7ad_6b71_6920_3331, SpanKind::Server));
        assert_eq!(inner.attributes, [("steps", AttributeValue::Whole(7))]);
        assert_eq!(inner.error.as_deref(), Some("too much"));
        assert!(
            wanted.parent_id == 0 && wanted.trace_id != outer.trace_id && wanted.end_ns >= wanted.start_ns
        );
    }

    #[test]
    fn what_names_no_span_is_left_out() {
        for text in ["", "00-0-0-01", "ff-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"] {
            assert_eq!(parse_traceparent(text), None, "{text}");
        }
        let zero = format!("00-{}-b7ad6b7169203331-01", "0".repeat(32));
        assert_eq!(parse_traceparent(&zero), None);
    }
}
