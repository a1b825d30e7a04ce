//! `tracing`: sends the spans of this process to an OpenTelemetry collector.
//!
//! `service::spans` keeps the spans that ended. One worker takes them every few seconds, or sooner when there are many, and
//! sends them (`collector`) until the collector accepts them or `ATTEMPTS_MAX` requests have failed. Spans that end meanwhile
//! wait there, up to a limit: an unreachable collector costs spans, and nothing else.

mod collector;

use std::convert::Infallible;
use std::time::Duration;

use config::TracingConfig;
use parking_lot::Mutex;
use service::{ServiceContext, spans};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::collector::SpanCollector;

/// How long spans wait to be sent together.
const INTERVAL: Duration = Duration::from_secs(5);
/// How many times the same spans are sent before they are dropped.
const ATTEMPTS_MAX: u32 = 5;
/// The pause after the first failure; it doubles.
const PAUSE: Duration = Duration::from_secs(1);
/// How long the last spans may take when the process stops.
const FLUSH_DEADLINE: Duration = Duration::from_secs(3);

/// Exports spans according to the configuration.
#[derive(Default)]
pub struct SpanExporter {
    running: Mutex<Option<(TracingConfig, CancellationToken)>>,
}

impl SpanExporter {
    /// Applies this configuration from now on; `None` stops the export.
    pub fn set(&self, context: &ServiceContext, wanted: Option<&TracingConfig>) {
        let mut running = self.running.lock();
        if running.as_ref().map(|(known, _)| known) == wanted {
            return;
        }
        if let Some((_, stop)) = running.take() {
            stop.cancel();
        }
        spans::collect(wanted.map(|tracing| tracing.sampling_fraction));
        if let Some(tracing) = wanted {
            info!(collector = %tracing.collector, "sending spans");
            let stop = context.shutdown().child_token();
            context.spawn("tracing", run(SpanCollector::new(tracing), stop.clone()));
            *running = Some((tracing.clone(), stop));
        }
    }
}

async fn run(mut collector: SpanCollector, stop: CancellationToken) -> Result<(), Infallible> {
    let mut is_failing = false;
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            () = spans::many() => {}
            () = tokio::time::sleep(INTERVAL) => {}
        }
        let Some(sent) = stop.run_until_cancelled(send(&mut collector, ATTEMPTS_MAX)).await else { break };
        match sent {
            Err(reason) if !is_failing => {
                warn!(reason, "cannot export spans; check the section tracing of the configuration");
                is_failing = true;
            }
            Ok(true) if std::mem::take(&mut is_failing) => info!("exporting spans works again"),
            _ => {}
        }
    }
    // Best effort: the process is stopping.
    let _ = tokio::time::timeout(FLUSH_DEADLINE, send(&mut collector, 1)).await;
    Ok(())
}

/// Sends the waiting spans; returns whether there were any.
async fn send(collector: &mut SpanCollector, attempts_max: u32) -> Result<bool, String> {
    let spans::EndedSpans { spans, lost } = spans::take();
    if lost > 0 {
        warn!(lost, "spans dropped; too many to export");
    }
    if spans.is_empty() {
        return Ok(false);
    }
    let request = collector.request(spans);
    let mut attempt = 1;
    loop {
        match collector.send(&request).await {
            Ok(()) => return Ok(true),
            Err(fault) if !fault.may_pass || attempt == attempts_max => return Err(fault.reason),
            Err(_) => tokio::time::sleep(PAUSE * 2_u32.pow(attempt - 1)).await,
        }
        attempt += 1;
    }
}
