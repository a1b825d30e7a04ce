//! `tracing`: samples the spans of this process, and sends them to an OpenTelemetry collector.
//!
//! Finished spans wait in a bounded `queue`. One worker sends them (`collector`) every few seconds, or sooner when there are
//! many. An unreachable collector costs spans, and nothing else.

mod collector;
mod queue;

use std::convert::Infallible;
use std::time::Duration;

use config::TracingConfig;
use opentelemetry::KeyValue;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{Sampler, SdkTracerProvider};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use service::{ServiceContext, spans};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::collector::SpanCollector;
use crate::queue::{SpanQueue, WaitingSpans};

/// How long spans wait to be sent together.
const INTERVAL: Duration = Duration::from_secs(5);
/// How long the last spans may take when the process stops.
const FLUSH_DEADLINE: Duration = Duration::from_secs(3);

service::metrics! {
    /// Metrics of the export.
    struct TracerMetrics in "norn_tracing" {
        /// Sampled spans that did not reach the collector
        dropped: Counter = "spans_dropped",
    }
}

/// Exports spans according to the configuration.
pub struct SpanExporter {
    process: Resource,
    /// Outlives reloads, as spans do.
    queue: SpanQueue,
    metrics: TracerMetrics,
    running: Mutex<Option<(TracingConfig, CancellationToken)>>,
}

/// Sends to the collector of one configuration.
struct ExportWorker {
    collector: SpanCollector,
    queue: SpanQueue,
    metrics: TracerMetrics,
    is_failing: bool,
}

impl SpanExporter {
    /// Creates the exporter of the process with this node name; it is off until [`SpanExporter::set`].
    pub fn new(context: &ServiceContext, cluster: &str, node: &str) -> Self {
        let metrics = TracerMetrics::default();
        context.metrics().register(|registry| metrics.register(registry));
        let process = Resource::builder_empty().with_attributes([
            KeyValue::new("service.name", "norn"),
            KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
            KeyValue::new("service.instance.id", node.to_owned()),
            KeyValue::new("norn.cluster", cluster.to_owned()),
            KeyValue::new("norn.role", context.role()),
        ]);
        Self { process: process.build(), queue: SpanQueue::default(), metrics, running: Mutex::default() }
    }

    /// Applies this configuration from now on; `None` stops the export.
    pub fn set(&self, context: &ServiceContext, wanted: Option<&TracingConfig>) {
        let mut running = self.running.lock();
        if running.as_ref().map(|(known, _)| known) == wanted {
            return;
        }
        if let Some((_, stop)) = running.take() {
            spans::set_provider(None);
            stop.cancel();
        }
        let Some(tracing) = wanted else { return };
        let collector = match SpanCollector::new(tracing, &self.process) {
            Ok(collector) => collector,
            Err(error) => {
                error!(%error, "cannot export spans; check the section tracing and the variables OTEL_EXPORTER_OTLP_*");
                return;
            }
        };
        let provider = SdkTracerProvider::builder()
            .with_sampler(Sampler::parent_based(Sampler::TraceIdRatioBased(tracing.sampling_fraction)))
            .with_span_processor(self.queue.clone());
        spans::set_provider(Some(provider.build()));
        info!(collector = %tracing.collector, "sending spans");
        let worker = ExportWorker {
            collector,
            queue: self.queue.clone(),
            metrics: self.metrics.clone(),
            is_failing: false,
        };
        let stop = context.shutdown().child_token();
        context.spawn("tracing", worker.run(stop.clone()));
        *running = Some((tracing.clone(), stop));
    }
}

impl ExportWorker {
    async fn run(mut self, stop: CancellationToken) -> Result<(), Infallible> {
        let mut is_last = false;
        while !is_last {
            tokio::select! {
                () = stop.cancelled() => {}
                () = self.queue.has_many.notified() => {}
                () = tokio::time::sleep(INTERVAL) => {}
            }
            is_last = stop.is_cancelled();
            tokio::select! {
                () = self.send() => {}
                () = async { stop.cancelled().await; tokio::time::sleep(FLUSH_DEADLINE).await } => {
                    warn!("last spans dropped; the collector is not responding");
                    break;
                }
            }
        }
        Ok(())
    }

    async fn send(&mut self) {
        let WaitingSpans { spans, lost } = self.queue.take();
        if lost > 0 {
            self.metrics.dropped.inc_by(lost);
            warn!(lost, "spans dropped; too many to export");
        }
        if spans.is_empty() {
            return;
        }
        let count = spans.len() as u64;
        let sent = self.collector.send(spans).await;
        match &sent {
            Err(error) if !self.is_failing => {
                warn!(
                    error = service::chain(error),
                    "cannot export spans; check the section tracing of the configuration"
                )
            }
            Ok(()) if self.is_failing => info!("exporting spans works again"),
            _ => {}
        }
        self.is_failing = sent.is_err();
        if self.is_failing {
            self.metrics.dropped.inc_by(count);
        }
    }
}
