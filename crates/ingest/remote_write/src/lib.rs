//! Remote write to other systems: each receives everything scraped and recorded here, without delaying the local
//! appends.
//!
//! 1. [`RemoteReceivers::push`] gives samples to every receiver: external labels are added, the receiver's relabeling
//!    is applied, and samples wait in `lanes`, by series. [`ForwardingAppender`] does so for all writes through a
//!    writing port.
//! 2. One worker per receiver batches waiting samples into requests (`encode`), several in flight at a time,
//!    and never two with samples of one series, so that these arrive in order.
//! 3. A request is retried until the receiver gives a final answer (`send`). Samples that find the queue full meanwhile
//!    are dropped and counted.
//!
//! Queue settings and metrics are Prometheus's. Samples wait in memory alone: an outage of the receiver loses
//! the samples beyond the queue's capacity, and a restart loses the whole queue.

mod encode;
mod forward;
mod lanes;
mod metrics;
mod receiver;
mod send;

use std::sync::{Arc, OnceLock};

use config::RemoteWrite;
use model::MetricMetadata;
use parking_lot::RwLock;
use selection::ExternalLabels;
use service::ServiceContext;
use tokio_util::sync::CancellationToken;

pub use forward::ForwardingAppender;
pub use lanes::{RemoteItem, RemoteValue};
use metrics::RemoteMetrics;
use receiver::RemoteReceiver;

/// Invalid configuration of a receiver.
#[derive(Debug, thiserror::Error)]
#[error("{url}: {reason}")]
pub struct RemoteWriteError {
    /// URL of the remote-write endpoint.
    url: String,
    /// A description of the problem.
    reason: String,
}

/// All receivers of a process.
#[derive(Default)]
pub struct RemoteReceivers {
    /// Registered once there is a receiver.
    metrics: OnceLock<RemoteMetrics>,
    running: RwLock<Vec<RunningReceiver>>,
    /// `None` for no external labels.
    external: Option<Box<dyn Fn() -> ExternalLabels + Send + Sync>>,
}

#[derive(Clone)]
struct RunningReceiver {
    receiver: Arc<RemoteReceiver>,
    /// Ends its worker.
    stop: CancellationToken,
}

impl RunningReceiver {
    fn is_one_of(&self, others: &[Self]) -> bool {
        others.iter().any(|other| Arc::ptr_eq(&self.receiver, &other.receiver))
    }
}

impl RemoteReceivers {
    /// Creates them without a receiver. `external` returns the labels in force; it is asked at each push.
    pub fn new(external: impl Fn() -> ExternalLabels + Send + Sync + 'static) -> Self {
        Self { external: Some(Box::new(external)), ..Self::default() }
    }

    /// Sets the receivers. Unchanged receivers continue undisturbed; removed ones get a short time to flush
    /// their queues.
    ///
    /// # Errors
    /// When the configuration of a receiver is invalid. Then nothing changes.
    pub fn set(&self, context: &ServiceContext, configs: &[RemoteWrite]) -> Result<(), RemoteWriteError> {
        let mut running = self.running.write();
        let make = |config: &RemoteWrite| {
            if let Some(same) = running.iter().find(|one| one.receiver.is_for(config)) {
                return Ok(same.clone());
            }
            let metrics = self.metrics.get_or_init(|| context.metrics().register(RemoteMetrics::register));
            let receiver = Arc::new(RemoteReceiver::new(config.clone(), metrics)?);
            Ok(RunningReceiver { receiver, stop: context.shutdown().child_token() })
        };
        let wanted = configs.iter().map(make).collect::<Result<Vec<_>, RemoteWriteError>>()?;
        for new in wanted.iter().filter(|one| !one.is_one_of(&running)) {
            context.spawn("remote write", Arc::clone(&new.receiver).run(new.stop.clone()));
        }
        running.iter().filter(|one| !one.is_one_of(&wanted)).for_each(|gone| gone.stop.cancel());
        *running = wanted;
        Ok(())
    }

    /// Returns whether there is no receiver.
    pub fn is_empty(&self) -> bool {
        self.running.read().is_empty()
    }

    /// Gives samples to all receivers, with the metadata of their families; never waits for them. `items` is called for
    /// each.
    pub fn push<I: Iterator<Item = RemoteItem>>(&self, items: impl Fn() -> I, metadata: &[MetricMetadata]) {
        let external = self.external.as_ref().map(|external| external()).unwrap_or_default();
        self.running.read().iter().for_each(|one| one.receiver.push(items(), &external, metadata));
    }
}
