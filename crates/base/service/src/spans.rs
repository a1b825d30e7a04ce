//! Connects `tracing` spans to OpenTelemetry, and carries their W3C trace context between processes.
//!
//! Spans with the target [`TARGET`] are exported, and logs ignore them. `tracing-opentelemetry` makes attributes of their
//! fields, except `otel.name`, `otel.kind` and `otel.status_description`, which marks a failure. Not here: sampling and
//! sending (the crate `tracer`).

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::http::HeaderMap;
use opentelemetry::propagation::{Extractor, Injector as _, TextMapPropagator as _};
use opentelemetry::trace::{SpanBuilder, TraceContextExt as _, Tracer};
use opentelemetry::{Context, global};
pub use opentelemetry_http::HeaderExtractor;
use opentelemetry_http::HeaderInjector;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tracing::level_filters::LevelFilter;
use tracing::{Span, Subscriber};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::Layer;
use tracing_subscriber::registry::LookupSpan;

/// Target of spans to be exported.
pub const TARGET: &str = "spans";

static IS_ON: AtomicBool = AtomicBool::new(false);

/// Gives each span to the provider of the moment, which a reload replaces.
struct CurrentTracer;

impl Tracer for CurrentTracer {
    type Span = global::BoxedSpan;

    fn build_with_context(&self, builder: SpanBuilder, parent: &Context) -> Self::Span {
        global::tracer("norn").build_with_context(builder, parent)
    }
}

/// Gives spans to this provider from now on; `None` turns them off.
pub fn set_provider(provider: Option<SdkTracerProvider>) {
    let is_on = provider.is_some();
    if let Some(provider) = provider {
        global::set_tracer_provider(provider);
    }
    IS_ON.store(is_on, Ordering::Relaxed);
    tracing::callsite::rebuild_interest_cache();
}

/// Returns whether tracing is configured.
pub fn is_on() -> bool {
    IS_ON.load(Ordering::Relaxed)
}

/// Returns whether the caller runs within a trace, sampled or not.
pub fn is_in_trace() -> bool {
    is_on() && Context::map_current(|context| context.span().span_context().is_valid())
}

/// Returns trace id and span id of the current span, in hexadecimal.
pub fn current_ids() -> Option<(String, String)> {
    let ids = is_in_trace().then(|| Context::current().span().span_context().clone())?;
    Some((ids.trace_id().to_string(), ids.span_id().to_string()))
}

/// Returns `traceparent` and `tracestate` for a message sent in the current span; nothing outside a trace.
pub fn trace_context() -> HashMap<String, String> {
    let mut fields = HashMap::<String, String>::new();
    if is_on() {
        TraceContextPropagator::new().inject(&mut fields);
        fields.retain(|_, value| !value.is_empty());
    }
    fields
}

/// Adds [`trace_context`] to the headers of a request.
pub fn propagate(headers: &mut HeaderMap) {
    for (name, value) in trace_context() {
        HeaderInjector(headers).set(&name, value);
    }
}

/// Makes a span that was not entered yet a child of the one that a request names, if it names a valid one.
pub fn continue_trace(span: &Span, request: &dyn Extractor) {
    if !span.is_disabled() {
        // Fails only under a subscriber that exports nothing.
        let _ = span.set_parent(TraceContextPropagator::new().extract(request));
    }
}

/// Returns the layer that records spans.
pub(crate) fn layer<S: Subscriber + for<'a> LookupSpan<'a>>() -> impl Layer<S> {
    // Each call site that makes a span caches the response until `set_provider` is called, so spans that are off cost one load.
    let filter = filter_fn(|metadata| metadata.is_span() && metadata.target() == TARGET && is_on());
    tracing_opentelemetry::layer()
        .with_tracer(CurrentTracer)
        .with_location(false)
        .with_threads(false)
        .with_target(false)
        .with_tracked_inactivity(false)
        .with_filter(filter.with_max_level_hint(LevelFilter::INFO))
}
