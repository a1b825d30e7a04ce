//! Assembles the compactor.

use std::sync::Arc;

use model::TimestampMs;
use service::ServiceContext;
use session::{ClusterSession, KnownSession};
use tonic::service::Routes;

use crate::assess::BlockAssessor;
use crate::merge::MergeWorker;
use crate::metrics::{CompactorMetrics, MergeMetrics, ScrubMetrics};
use crate::repair::RepairWorker;
use crate::retention::RetentionWorker;
use crate::scrub::ScrubWorker;
use crate::{CompactorConfig, CompactorError};

/// The compactor role of a process.
#[derive(Clone)]
pub struct Compactor {
    config: CompactorConfig,
    context: ServiceContext,
    session: Arc<ClusterSession>,
    metrics: CompactorMetrics,
    merge_metrics: MergeMetrics,
    scrub_metrics: ScrubMetrics,
}

impl Compactor {
    /// Checks the configuration and registers the metrics. The session need not have joined yet.
    ///
    /// # Errors
    /// [`CompactorError`] when a duration is invalid, or the directory for merging cannot be created.
    pub async fn build(
        config: CompactorConfig,
        context: &ServiceContext,
        session: Arc<ClusterSession>,
    ) -> Result<Self, CompactorError> {
        config.check()?;
        crate::settings::report(&config, session.shared_settings());
        let metrics = CompactorMetrics::default();
        let merge_metrics = MergeMetrics::default();
        let scrub_metrics = ScrubMetrics::default();
        context.metrics().register(|registry| {
            metrics.register(registry);
            merge_metrics.register(registry);
            scrub_metrics.register(registry);
        });
        Ok(Self { config, context: context.clone(), session, metrics, merge_metrics, scrub_metrics })
    }

    /// Returns the gRPC services: none.
    pub fn grpc_routes(&self) -> Option<Routes> {
        None
    }

    /// Spawns the workers, once the control state is known.
    pub fn start(&self) {
        let compactor = self.clone();
        let started_ms = TimestampMs::now();
        let start = move |session| compactor.start_workers(&session, started_ms);
        let waiting = Arc::clone(&self.session).start_when_known(self.context.shutdown(), start);
        self.context.spawn("start of the compactor", waiting);
    }

    fn start_workers(&self, session: &KnownSession, started_ms: TimestampMs) {
        let retention = RetentionWorker {
            config: self.config.clone(),
            session: session.clone(),
            metrics: self.metrics.clone(),
        };
        self.context.spawn("compactor retention", retention.run(self.context.shutdown()));
        if self.config.backlog.is_some() {
            return;
        }
        let assessor = BlockAssessor { config: self.config.clone(), session: session.clone() };
        self.context.spawn("compactor assess", assessor.run(self.context.shutdown()));
        let repair = RepairWorker {
            config: self.config.clone(),
            session: session.clone(),
            metrics: self.merge_metrics.clone(),
        };
        self.context.spawn("compactor repair", repair.run(self.context.shutdown()));
        let scrub = ScrubWorker {
            config: self.config.clone(),
            session: session.clone(),
            started_ms,
            metrics: self.scrub_metrics.clone(),
        };
        self.context.spawn("compactor scrub", scrub.run(self.context.shutdown()));
        let merger = MergeWorker {
            config: self.config.clone(),
            session: session.clone(),
            metrics: self.merge_metrics.clone(),
        };
        self.context.spawn("compactor merge", merger.run(self.context.shutdown()));
    }
}
