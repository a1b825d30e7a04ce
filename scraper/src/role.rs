//! Assembles the scraper.

use std::num::NonZero;
use std::sync::Arc;
use std::time::Duration;

use access::FollowedTenants;
use config::ScrapeDefaults;
use discovery::kubernetes::KubernetesClusters;
use discovery::{DiscoverySet, ScrapeConfig};
use drops::DropList;
use http_client::StreamDialer;
use operator::{OperatorFollower, OperatorJobs};
use parking_lot::Mutex;
use proto::scrape::scrape_progress_server::ScrapeProgressServer;
use proto::scrape::scrape_server::ScrapeServer;
use service::{BlockingLimit, ServiceContext};
use session::{ClusterSession, KnownSession, LossLog, WhenKnown};
use storage::MemoryPool;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinError;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tracing::{info, warn};
use writer::ShardWriter;

use crate::discovery as follow;
use crate::endings::waiting_series::WaitingSeries;
use crate::endings::{LOOKUPS_AT_ONCE_MAX, WAITING_SERIES_MAX};
use crate::held_scrapes::{self, HeldScrapes};
use crate::metrics::ScraperMetrics;
use crate::ownership::job_reports;
use crate::ownership::unscraped::UnscrapedCheck;
use crate::ownership::zone_counts;
use crate::reconciler::hand_over::MAKE_UPS_AT_ONCE_MAX;
use crate::reconciler::{self, LoopReconciler, ScrapeClearance};
use crate::series_cache::series_room::SeriesRoom;
use crate::status::StatusBoard;
use crate::status::progress::ProgressService;
use crate::status::scrape_service::{LISTINGS_MAX, ScrapeService};
use crate::target_list::TargetList;
use crate::target_loop::failure_log::FailureLogs;
use crate::write_buffer::WriteBuffer;
use crate::{ScraperConfig, ScraperError};

/// How long a scraper that stops waits for its last scrapes to be parsed and stored.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(4);

/// Shared by the loops of all targets.
pub(crate) struct ScraperShared {
    pub(crate) context: ServiceContext,
    pub(crate) session: KnownSession,
    /// See [`ScraperConfig::zone`].
    pub(crate) zone: String,
    /// Opens the connections to targets in place of TCP, if set.
    pub(crate) dialer: Option<StreamDialer>,
    pub(crate) buffer: Arc<WriteBuffer>,
    pub(crate) held: HeldScrapes,
    pub(crate) metrics: ScraperMetrics,
    /// Limits the number of concurrent CPU-bound tasks.
    pub(crate) cpu: Semaphore,
    /// Space for bodies being received, in bytes.
    pub(crate) bodies: Arc<Semaphore>,
    /// Space for decompressed bodies, in bytes.
    pub(crate) decoded_bodies: Arc<Semaphore>,
    pub(crate) bodies_bytes_max: usize,
    /// New targets and lists of targets reserve their memory here.
    pub(crate) memory: Arc<MemoryPool>,
    /// Memory for cached series.
    pub(crate) series: Arc<SeriesRoom>,
    /// Space for series that wait for their staleness markers.
    pub(crate) waiting_room: Arc<Semaphore>,
    pub(crate) waiting_series: WaitingSeries,
    /// Set by the reconciler; no loop scrapes without it.
    pub(crate) clearance: Mutex<Option<ScrapeClearance>>,
    /// Limits the concurrent lookups of series that other scrapers left open.
    pub(crate) lookups: Semaphore,
    /// Limits the work for scrapes that were missed in a hand-over.
    pub(crate) make_ups: Arc<Semaphore>,
    pub(crate) endings_log: LossLog,
    pub(crate) failures: FailureLogs,
    pub(crate) tenants: FollowedTenants,
    pub(crate) dropped_series: watch::Receiver<Arc<DropList>>,
    /// Whether to accept Zstandard, see [`ScraperConfig::asks_for_zstd`].
    pub(crate) asks_for_zstd: bool,
    /// See [`ScraperConfig::reads_starts`].
    pub(crate) reads_starts: bool,
}

/// The scraper role of a process.
pub struct Scraper {
    context: ServiceContext,
    session: Arc<ClusterSession>,
    shared: Arc<WhenKnown<Arc<ScraperShared>>>,
    metrics: ScraperMetrics,
    memory: Arc<MemoryPool>,
    board: Arc<StatusBoard>,
    jobs: watch::Sender<OperatorJobs>,
    global: watch::Sender<Arc<ScrapeDefaults>>,
    dropped_series: watch::Sender<Arc<DropList>>,
    operator: Option<OperatorFollower>,
    targets: watch::Sender<Arc<TargetList>>,
    clusters: KubernetesClusters,
    unscraped_alarm_delay: Duration,
    listed_bytes_max: usize,
    /// Ends the loops.
    stopping: CancellationToken,
    /// Cancelled once the write buffer has ended, after the loops.
    stopped: CancellationToken,
}

impl ScraperShared {
    fn new(
        config: ScraperConfig,
        context: ServiceContext,
        session: KnownSession,
        writer: Arc<ShardWriter>,
        metrics: ScraperMetrics,
        dropped_series: watch::Receiver<Arc<DropList>>,
    ) -> Arc<Self> {
        let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
        let buffer = WriteBuffer::new(
            session.clone(),
            writer,
            metrics.clone(),
            config.waiting_samples_max,
            config.retry_for,
        );
        Arc::new(Self {
            context,
            session,
            zone: config.zone,
            dialer: config.dialer,
            buffer,
            held: HeldScrapes::default(),
            metrics,
            cpu: Semaphore::new(processors),
            bodies: Arc::new(Semaphore::new(config.bodies_bytes_max)),
            decoded_bodies: Arc::new(Semaphore::new(config.bodies_bytes_max)),
            bodies_bytes_max: config.bodies_bytes_max,
            memory: config.memory,
            series: SeriesRoom::new(config.series_bytes_max),
            waiting_room: Arc::new(Semaphore::new(WAITING_SERIES_MAX)),
            waiting_series: WaitingSeries::default(),
            clearance: Mutex::default(),
            lookups: Semaphore::new(LOOKUPS_AT_ONCE_MAX),
            make_ups: Arc::new(Semaphore::new(MAKE_UPS_AT_ONCE_MAX)),
            endings_log: LossLog::default(),
            failures: FailureLogs::default(),
            tenants: config.tenants,
            dropped_series,
            asks_for_zstd: config.asks_for_zstd,
            reads_starts: config.reads_starts,
        })
    }
}

impl Scraper {
    /// Creates a scraper. The caller must run `writer` and the session.
    ///
    /// # Errors
    /// [`ScraperError::BadConfig`] when the configuration leaves no room for even one sample.
    pub async fn build(
        mut config: ScraperConfig,
        context: &ServiceContext,
        session: Arc<ClusterSession>,
        writer: Arc<ShardWriter>,
    ) -> Result<Self, ScraperError> {
        if config.waiting_samples_max == 0 {
            return Err(ScraperError::BadConfig("waiting_samples_max must not be 0".to_owned()));
        }
        let metrics = ScraperMetrics::new(context.metrics());
        let jobs = std::mem::take(&mut config.jobs);
        let shared_config = config.clone();
        let shared_context = context.clone();
        let shared_metrics = metrics.clone();
        let (dropped_series, shared_drops) = watch::channel(Arc::default());
        let shared = WhenKnown::new(session.clone(), |session| {
            ScraperShared::new(shared_config, shared_context, session, writer, shared_metrics, shared_drops)
        });
        Ok(Self {
            context: context.clone(),
            session,
            shared: Arc::new(shared),
            metrics,
            memory: config.memory,
            board: Arc::default(),
            jobs: watch::Sender::new(jobs.into_iter().map(Arc::new).collect()),
            global: watch::Sender::new(Arc::new(config.global)),
            dropped_series,
            operator: config.norn.operator.clone().map(|operator| {
                OperatorFollower::new(operator, config.clusters.clone()).with_tenants(config.tenants)
            }),
            targets: watch::Sender::default(),
            clusters: config.clusters,
            unscraped_alarm_delay: config.unscraped_alarm_delay,
            listed_bytes_max: config.listed_bytes_max,
            stopping: context.shutdown().child_token(),
            stopped: CancellationToken::new(),
        })
    }

    /// Replaces the jobs, and the defaults for the operator's resources. Unchanged targets are not interrupted; removed
    /// targets get staleness markers.
    pub fn reload(&self, jobs: Vec<ScrapeConfig>, global: ScrapeDefaults) {
        self.jobs.send_replace(jobs.into_iter().map(Arc::new).collect());
        self.global.send_replace(Arc::new(global));
    }

    /// Replaces the list of the series that are left out. Each target follows at its next scrape.
    pub fn set_dropped_series(&self, list: Arc<DropList>) {
        if **self.dropped_series.borrow() != *list {
            info!(entries = list.entries().len(), "scrapes follow a new list of dropped series");
            self.dropped_series.send_replace(list);
        }
    }

    /// Returns the gRPC services for the status of targets and their progress.
    pub fn grpc_routes(&self) -> Option<Routes> {
        let name = self.session.config().name.clone();
        let service = ScrapeService {
            board: self.board.clone(),
            targets: self.targets.subscribe(),
            name,
            listed_bytes_max: self.listed_bytes_max,
            memory: Arc::clone(&self.memory),
            listings: Arc::new(BlockingLimit::new(LISTINGS_MAX)),
        };
        let progress = ProgressService {
            session: self.session.clone(),
            board: self.board.clone(),
            started_ms: model::TimestampMs::now(),
        };
        Some(Routes::new(ScrapeServer::new(service)).add_service(ScrapeProgressServer::new(progress)))
    }

    /// Spawns the workers. Keep the scraper: dropping it ends them.
    pub fn start(&self) {
        let operator_jobs = watch::Sender::new(OperatorJobs::from([]));
        let jobs = self.jobs.subscribe();
        let others = operator_jobs.subscribe();
        if let Some(operator) = self.operator.clone() {
            let following = Box::pin(
                operator.with_alarms(self.session.clone()).run(self.global.subscribe(), operator_jobs),
            );
            self.spawn_until_shutdown("operator's resources", following);
        } else {
            // Discovery would otherwise wait for these jobs.
            drop(operator_jobs);
        }
        let discoveries = DiscoverySet::new(self.clusters.clone());
        let list = follow::run(discoveries, jobs, others, self.targets.clone(), self.context.shutdown());
        self.context.spawn("discovery", list);
        let targets = self.targets.subscribe();
        self.spawn_when_known("counts of targets", |shared| {
            zone_counts::report(shared.session.clone(), targets)
        });
        let targets = self.targets.subscribe();
        self.spawn_when_known("reports of jobs", |shared| {
            job_reports::report(shared.session.clone(), targets)
        });
        let targets = self.targets.subscribe();
        let board = self.board.clone();
        let delay = self.unscraped_alarm_delay;
        self.spawn_when_known("check for unscraped targets", move |shared| {
            UnscrapedCheck::new(shared, board, delay).run(targets)
        });
        self.spawn_when_known("held scrapes", held_scrapes::run);
        self.context.spawn("scraper", self.run_loops());
    }

    /// Returns the worker that runs the loops of targets and their write buffer, once the control state is known.
    fn run_loops(&self) -> impl Future<Output = Result<(), JoinError>> + Send + use<> {
        let started_at = Instant::now();
        let gate = self.context.gate("scraper membership");
        let shared = self.shared.clone();
        let metrics = self.metrics.clone();
        let board = self.board.clone();
        let targets = self.targets.subscribe();
        let stopping = self.stopping.clone();
        let stopped = self.stopped.clone().drop_guard();
        async move {
            let shared = tokio::select! {
                biased;
                () = stopping.cancelled() => return Ok(()),
                shared = shared.get() => shared.clone(),
                never = reconciler::show_idle(&gate, &metrics, targets.clone()) => match never {},
            };
            let loops_ended = CancellationToken::new();
            let appends = shared.buffer.clone().run(loops_ended.clone());
            shared.context.spawn("write buffer", async move {
                let _ends = stopped;
                appends.await
            });
            let _ends = loops_ended.drop_guard();
            LoopReconciler::new(shared, board, targets, gate, started_at).run(stopping).await
        }
    }

    /// Ends all scraping and stores the finished scrapes, within a few seconds. Call it before the writer and the session stop.
    pub async fn hand_over(&self) {
        self.stopping.cancel();
        if tokio::time::timeout(HAND_OVER_TIMEOUT, self.stopped.cancelled()).await.is_err() {
            warn!("stopping before all scrapes are stored");
        }
    }

    fn spawn_when_known<F: Future<Output = ()> + Send>(
        &self,
        name: &'static str,
        work: impl FnOnce(Arc<ScraperShared>) -> F + Send + 'static,
    ) {
        let shared = self.shared.clone();
        self.spawn_until_shutdown(name, async move {
            let shared = shared.get().await.clone();
            work(shared).await;
        });
    }

    fn spawn_until_shutdown(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        let shutdown = self.context.shutdown();
        self.context.spawn(name, async move {
            shutdown.run_until_cancelled(work).await;
            Ok::<(), ScraperError>(())
        });
    }
}
