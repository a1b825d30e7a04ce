//! Remote write to other systems: each receives everything scraped and recorded here, without delaying the local
//! appends.
//!
//! 1. [`RemoteReceivers::push`] gives samples to every receiver: external labels are added, the receiver's relabeling
//!    is applied, and samples wait in `lanes`, by series. [`ForwardingAppender`] does so for all writes through a
//!    writing port.
//! 2. One worker per receiver batches waiting samples into requests (`encode`), several in flight at a time,
//!    and never two with samples of one series, so that these arrive in order.
//! 3. A request is retried until the receiver gives a final response (`direct`). Samples that find the queue full meanwhile
//!    are dropped and counted.
//!
//! Queue settings and metrics are Prometheus's, but memory limits the queue. A `reload` keeps it, and a restart loses it.
//! See `docs/design/ingestion.md#the-remote-write-queue`.
//!
//! Receivers with `from_storage` have a queue only until the ingesters send to them (`handover`), through a [`DirectClient`].

mod direct;
mod encode;
mod endpoint;
mod forward;
mod handover;
mod inflow;
mod lanes;
mod metrics;
mod receiver;
mod reload;
mod send;
mod verdict;

use std::sync::{Arc, OnceLock};

use config::RemoteWrite;
use model::{MetricMetadata, TimestampMs};
use parking_lot::{Mutex, RwLock};
use selection::ExternalLabels;
use service::ServiceContext;
use tokio_util::sync::CancellationToken;

pub use direct::{DeliveryOutcome, DirectClient};
use endpoint::RemoteEndpoint;
pub use forward::ForwardingAppender;
use handover::{HandoverStage, ReceiverPlan};
pub use lanes::{RemoteItem, RemoteValue};
use metrics::{RemoteLabel, RemoteMetrics};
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
    /// Locked before `running`.
    plan: Mutex<ReceiverPlan>,
    running: RwLock<Vec<RunningReceiver>>,
    /// `None` for no external labels.
    external: Option<Box<dyn Fn() -> ExternalLabels + Send + Sync>>,
    /// The memory of all queues together; each gets an equal part.
    memory_bytes: usize,
}

#[derive(Clone)]
struct RunningReceiver {
    receiver: Arc<RemoteReceiver>,
    /// Whether it only sends what it has, and takes no more samples.
    is_draining: bool,
    /// Ends its worker.
    stop: CancellationToken,
}

impl RemoteReceivers {
    /// Creates them without a receiver. Their queues share `memory_bytes`. `external` returns the labels in force; it is asked
    /// at each push.
    pub fn new(memory_bytes: usize, external: impl Fn() -> ExternalLabels + Send + Sync + 'static) -> Self {
        Self { external: Some(Box::new(external)), memory_bytes, ..Self::default() }
    }

    /// Checks receivers as [`Self::set`] does, and starts nothing.
    ///
    /// # Errors
    /// When the configuration of a receiver is invalid.
    pub fn check(configs: &[RemoteWrite]) -> Result<(), RemoteWriteError> {
        configs.iter().try_for_each(|config| send::RemoteSender::new(config.clone()).map(drop))
    }

    /// Sets the receivers. Changed ones keep their queues; removed ones get a short time to flush them.
    ///
    /// # Errors
    /// When the configuration of a receiver is invalid. Then nothing changes.
    pub fn set(&self, context: &ServiceContext, configs: &[RemoteWrite]) -> Result<(), RemoteWriteError> {
        let mut plan = self.plan.lock();
        let reloaded = plan.reload(configs);
        self.run_queues(context, &reloaded)?;
        *plan = reloaded;
        Ok(())
    }

    /// Returns whether a receiver with `from_storage` has a queue, or may need one.
    pub fn has_handovers(&self) -> bool {
        self.plan.lock().has_handovers()
    }

    /// Starts or ends the queues of receivers with `from_storage`. `is_served` says by a receiver's name whether all shards
    /// send to it, if that is known.
    ///
    /// # Errors
    /// When the configuration of a receiver is invalid.
    pub fn advance_handovers(
        &self,
        context: &ServiceContext,
        is_served: impl Fn(&str) -> Option<bool>,
    ) -> Result<(), RemoteWriteError> {
        let mut plan = self.plan.lock();
        plan.advance(is_served, |name| {
            self.running
                .read()
                .iter()
                .all(|one| one.receiver.endpoint().config.name != name || one.receiver.is_idle())
        });
        self.run_queues(context, &plan)
    }

    fn run_queues(&self, context: &ServiceContext, plan: &ReceiverPlan) -> Result<(), RemoteWriteError> {
        let configs = plan.list_queued();
        let mut running = self.running.write();
        if running.is_empty() && configs.is_empty() {
            return Ok(());
        }
        let metrics = self.metrics.get_or_init(|| RemoteMetrics::new(context.metrics()));
        let old: Vec<RemoteWrite> =
            running.iter().map(|one| one.receiver.endpoint().config.clone()).collect();
        let predecessors = reload::predecessors(&old, &configs);
        let mut endpoints = Vec::new();
        for (config, predecessor) in configs.iter().zip(&predecessors) {
            endpoints.push(match predecessor.filter(|index| old[*index] == *config) {
                Some(index) => running[index].receiver.endpoint(),
                None => Arc::new(RemoteEndpoint::new(config.clone(), metrics)?),
            });
        }
        let memory_bytes = self.memory_bytes / configs.len().max(1);
        let mut wanted = Vec::new();
        for (endpoint, predecessor) in endpoints.into_iter().zip(&predecessors) {
            let is_draining = plan.stage(&endpoint.config) == Some(HandoverStage::Draining);
            if let Some(index) = *predecessor {
                running[index].receiver.configure(endpoint, memory_bytes);
                wanted.push(RunningReceiver { is_draining, ..running[index].clone() });
            } else {
                let receiver = Arc::new(RemoteReceiver::new(endpoint, memory_bytes));
                let stop = context.shutdown().child_token();
                context.spawn("remote write", Arc::clone(&receiver).run(stop.clone()));
                wanted.push(RunningReceiver { receiver, is_draining, stop });
            }
        }
        let labels: Vec<RemoteLabel> = configs.iter().map(RemoteLabel::from_config).collect();
        for (index, config) in old.iter().enumerate() {
            if !predecessors.contains(&Some(index)) {
                running[index].stop.cancel();
            }
            let label = RemoteLabel::from_config(config);
            if !labels.contains(&label) {
                metrics.remove_gauges(&label);
            }
        }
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
        for one in self.running.read().iter().filter(|one| !one.is_draining) {
            one.receiver.push(items(), &external, metadata);
        }
    }
}

/// Writes a time for the log in RFC 3339, so that it can be pasted into `norn admin resend`.
pub fn format_time(time_ms: TimestampMs) -> String {
    jiff::Timestamp::from(time_ms).to_string()
}
