//! Finished spans that wait for the collector. The SDK's batch processor does not count what it drops, and exports outside
//! the runtime that Norn's connections need.

use std::sync::Arc;
use std::time::Duration;

use opentelemetry::trace::Status;
use opentelemetry::{Context, Value};
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{Span, SpanData, SpanProcessor};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Maximum number of waiting spans; further ones are dropped and counted.
const SPANS_MAX: usize = 2048;
/// Flush at this many spans.
const FLUSH_SPANS: usize = 512;
/// Maximum length of a text in a span; queries can be much longer.
const TEXT_BYTES_MAX: usize = 4096;

/// The queue. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct SpanQueue {
    waiting: Arc<Mutex<WaitingSpans>>,
    pub(crate) has_many: Arc<Notify>,
}

#[derive(Debug, Default)]
pub(crate) struct WaitingSpans {
    pub(crate) spans: Vec<SpanData>,
    /// How many found no room.
    pub(crate) lost: u64,
}

impl SpanQueue {
    pub(crate) fn take(&self) -> WaitingSpans {
        std::mem::take(&mut *self.waiting.lock())
    }
}

impl SpanProcessor for SpanQueue {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, mut span: SpanData) {
        shorten(&mut span.name);
        if let Status::Error { description } = &mut span.status {
            shorten(description);
        }
        for attribute in &mut span.attributes {
            if let Value::String(text) = &mut attribute.value {
                shorten(text);
            }
        }
        let mut waiting = self.waiting.lock();
        if waiting.spans.len() < SPANS_MAX {
            waiting.spans.push(span);
        } else {
            waiting.lost += 1;
        }
        if waiting.spans.len() == FLUSH_SPANS {
            self.has_many.notify_one();
        }
    }

    // The worker flushes when it stops.
    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}

fn shorten<T: AsRef<str> + From<String>>(text: &mut T) {
    let whole = (*text).as_ref();
    if whole.len() > TEXT_BYTES_MAX {
        *text = whole[..whole.floor_char_boundary(TEXT_BYTES_MAX)].to_owned().into();
    }
}
