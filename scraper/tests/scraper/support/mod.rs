//! A cluster of one fake ingester and any number of real scrapers, in one process; and targets with configurable
//! responses.
//!
//! The control group is the real one; only shards are missing. [`ScraperCluster::next`] returns appended samples.

pub(crate) mod ingest;
pub(crate) mod target;

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use cluster::{ControlCommand, ControlState, MemberRole, ShardMap};
use model::NodeId;
use proto::connect::Connector;
use proto::ingest::ingest_server::IngestServer;
use proto::scrape::scrape_client::ScrapeClient;
use proto::scrape::scrape_progress_client::ScrapeProgressClient;
use proto::scrape::{
    ProgressRequest, ProgressResponse, RelabelStep, RelabelStepsRequest, TargetsRequest, TargetsResponse,
};
use proto::store::recent_samples_server::RecentSamplesServer;
use scraper::{Scraper, ScraperConfig};
use service::ServiceContext;
use session::{ClusterSession, SessionConfig};
use tests::control::{LONG_LEASE, MemControl};
use tokio::sync::{Mutex, mpsc};
use tonic::Code;
use writer::{ShardWriter, WriterConfig, WriterMetrics};

/// Address of the fake ingester.
const INGESTER: &str = "ingester-0:1";

/// One appended sample.
#[derive(Clone, Debug)]
pub(crate) struct AppendedSample {
    pub(crate) series: String,
    pub(crate) time_ms: i64,
    pub(crate) value: f64,
    /// Histogram value, as Prometheus prints it.
    pub(crate) histogram: Option<String>,
    /// Node id of the writer.
    pub(crate) node: u64,
    pub(crate) shard: u32,
}

impl AppendedSample {
    pub(crate) fn is_stale(&self) -> bool {
        model::is_stale(self.value)
    }
}

pub(crate) struct ScraperCluster {
    connector: Connector,
    control: MemControl,
    records: Mutex<mpsc::UnboundedReceiver<AppendedSample>>,
    metadata: Mutex<mpsc::UnboundedReceiver<model::MetricMetadata>>,
    faults: Arc<ingest::AppendFaults>,
    heartbeats_fail: Arc<AtomicBool>,
    earlier_scrapes: Arc<ingest::EarlierScrapes>,
}

/// A running scraper.
pub(crate) struct RunningScraper {
    pub(crate) scraper: Scraper,
    pub(crate) context: ServiceContext,
    pub(crate) node: u64,
    address: String,
}

impl ScraperCluster {
    pub(crate) fn start() -> Self {
        Self::with_shards(2)
    }

    /// Starts a cluster with this many shards. Only within one shard do scrapes arrive in order.
    pub(crate) fn with_shards(shards: u32) -> Self {
        Self::with_lease(shards, LONG_LEASE)
    }

    pub(crate) fn with_lease(shards: u32, lease: Duration) -> Self {
        let cluster = Self::without_shards(lease);
        let node = cluster.control.add_member(MemberRole::Ingester, "ingester-0", INGESTER);
        cluster
            .control
            .apply(ControlCommand::PlaceShards { map: ShardMap::even(vec![vec![node]; shards as usize]) });
        cluster
    }

    /// Starts a cluster that has not placed its shards.
    fn without_shards(lease: Duration) -> Self {
        let connector = Connector::default();
        let control = MemControl::new(&connector, lease).bootstrapped();
        let (records, recorded) = mpsc::unbounded_channel();
        let (metadata, noted) = mpsc::unbounded_channel();
        let faults = Arc::<ingest::AppendFaults>::default();
        let ingest = ingest::FakeIngest::new(records, metadata, faults.clone());
        let heartbeats_fail = Arc::<AtomicBool>::default();
        let routes = control.routes(Vec::new()).add_service(IngestServer::new(ingest));
        let earlier_scrapes = Arc::<ingest::EarlierScrapes>::default();
        let routes =
            routes.add_service(RecentSamplesServer::from_arc(earlier_scrapes.clone())).into_axum_router();
        let routes = routes.layer(from_fn_with_state(heartbeats_fail.clone(), refuse_heartbeats));
        connector.serve_in_process(INGESTER, routes.into());
        Self {
            connector,
            control,
            records: Mutex::new(recorded),
            metadata: Mutex::new(noted),
            faults,
            heartbeats_fail,
            earlier_scrapes,
        }
    }

    /// Starts a scraper and waits until it is a member.
    pub(crate) async fn scraper(&self, name: &str, config: &str) -> RunningScraper {
        self.scraper_with(name, ScraperConfig::new(jobs(config)), WriterConfig::default()).await
    }

    /// Starts a scraper with limits of its own.
    pub(crate) async fn scraper_with(
        &self,
        name: &str,
        config: ScraperConfig,
        writer_config: WriterConfig,
    ) -> RunningScraper {
        let context = ServiceContext::new("scraper");
        let address = format!("{name}:1");
        let session = ClusterSession::new(
            SessionConfig {
                cluster: "test".to_owned(),
                seeds: vec![INGESTER.to_owned()],
                role: MemberRole::Scraper,
                name: name.to_owned(),
                zone: config.zone.clone(),
                grpc_address: address.clone(),
                http_address: String::new(),
                disk_id: None,
                claimed: None,
                software: cluster::MemberRelease::own(),
            },
            self.connector.clone(),
        );
        let writer = ShardWriter::new(session.clone(), writer_config, WriterMetrics::default());
        context.spawn("session", session.clone().run(context.shutdown()));
        let run = writer.clone().run(context.shutdown());
        context.spawn("writer", async move {
            run.await;
            Ok::<(), Infallible>(())
        });
        // The membership may have expired in some tests: the state still contains the member.
        let own = |state: &Arc<ControlState>| {
            let member = state.live(MemberRole::Scraper).find(|member| member.name == name);
            member.map(|member| member.node.0)
        };
        let mut states = session.known().await.watch();
        let state = states.wait_for(|state| own(state).is_some()).await.expect("the session lives");
        let node = own(&state).expect("waited for");
        drop(state);
        let scraper = Scraper::build(config, &context, session, writer).await.expect("built");
        self.connector.serve_in_process(&address, scraper.grpc_routes().expect("has a service"));
        scraper.start();
        RunningScraper { scraper, context, node, address }
    }

    /// Returns the next appended sample.
    pub(crate) async fn next(&self) -> AppendedSample {
        self.records.lock().await.recv().await.expect("the ingester lives as long as the cluster")
    }

    /// Returns the next appended sample that satisfies a condition.
    pub(crate) async fn find(&self, condition: impl Fn(&AppendedSample) -> bool) -> AppendedSample {
        loop {
            let record = self.next().await;
            if condition(&record) {
                return record;
            }
        }
    }

    /// Returns the next appended metadata.
    pub(crate) async fn next_metadata(&self) -> model::MetricMetadata {
        self.metadata.lock().await.recv().await.expect("the ingester lives as long as the cluster")
    }

    /// Lets appends fail as during an election, or succeed again.
    pub(crate) fn set_appends_fail(&self, fail: bool) {
        self.faults.leaderless.store(if fail { u64::MAX } else { 0 }, Ordering::SeqCst);
    }

    /// Lets only the appends to one shard fail.
    pub(crate) fn fail_shard(&self, shard: u32) {
        self.faults.leaderless.store(1 << shard, Ordering::SeqCst);
    }

    /// Refuses appends as those of processes whose memberships have ended, or accepts them again.
    pub(crate) fn set_deposed(&self, deposed: bool) {
        self.faults.deposes.store(deposed, Ordering::SeqCst);
    }

    /// Returns how many appends failed.
    pub(crate) fn refused_appends(&self) -> usize {
        self.faults.refused.load(Ordering::SeqCst)
    }

    /// Lets heartbeats fail, so that memberships lapse, or succeed again.
    pub(crate) fn set_heartbeats_fail(&self, fail: bool) {
        self.heartbeats_fail.store(fail, Ordering::SeqCst);
    }

    /// Lets all calls to a scraper fail.
    pub(crate) fn cut_off(&self, running: &RunningScraper) {
        self.connector.serve_in_process(&running.address, tonic::service::Routes::default());
    }

    /// Ends a membership as the control group does when its lease lapsed.
    pub(crate) fn expire(&self, node: u64) {
        self.control.expire(NodeId(node));
    }

    /// Waits until a node is a member.
    pub(crate) async fn until_live(&self, node: u64) {
        let mut states = self.control.watch();
        states.wait_for(|state| state.members[&NodeId(node)].live).await.expect("the control group runs");
    }

    /// Lets the shards say that each target was last scraped at this time.
    pub(crate) fn set_earlier_scrape(&self, time_ms: i64) {
        self.earlier_scrapes.time_ms.store(time_ms, Ordering::SeqCst);
    }

    /// Asks a scraper how far its scrapes are stored.
    pub(crate) async fn progress(&self, running: &RunningScraper) -> ProgressResponse {
        let channel = self.connector.channel(&running.address).expect("served");
        ScrapeProgressClient::new(channel).get(ProgressRequest {}).await.expect("answers").into_inner()
    }

    /// Asks a scraper for its targets.
    pub(crate) async fn targets(&self, running: &RunningScraper) -> TargetsResponse {
        self.list_targets(running, TargetsRequest::default()).await
    }

    /// Asks a scraper for some of its targets.
    pub(crate) async fn list_targets(
        &self,
        running: &RunningScraper,
        request: TargetsRequest,
    ) -> TargetsResponse {
        let channel = self.connector.channel(&running.address).expect("served");
        let response = ScrapeClient::new(channel).targets(request).await.expect("answers");
        response.into_inner()
    }
}

impl ScraperCluster {
    /// Asks a scraper what its job's rules make of labels.
    pub(crate) async fn relabel_steps<const N: usize>(
        &self,
        running: &RunningScraper,
        job: &str,
        labels: [(&str, &str); N],
    ) -> Result<Vec<RelabelStep>, Code> {
        let channel = self.connector.channel(&running.address).expect("served");
        let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let request = RelabelStepsRequest { scrape_pool: job.to_owned(), labels };
        let response = ScrapeClient::new(channel).relabel_steps(request).await;
        response.map(|response| response.into_inner().steps).map_err(|status| status.code())
    }
}

async fn refuse_heartbeats(State(fail): State<Arc<AtomicBool>>, request: Request, next: Next) -> Response {
    if fail.load(Ordering::SeqCst) && request.uri().path().ends_with("/Heartbeat") {
        return tonic::Status::unavailable("no majority").into_http();
    }
    next.run(request).await
}

/// Waits until a condition holds.
pub(crate) async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let hung_at = std::time::Instant::now() + Duration::from_secs(180);
    while !holds().await {
        assert!(std::time::Instant::now() < hung_at, "waited in vain for {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Reads jobs from a configuration.
pub(crate) fn jobs(text: &str) -> Vec<discovery::ScrapeConfig> {
    let sources = config::ValueSources { base_dir: std::path::Path::new(""), variable: &|_| None };
    discovery::Config::parse(text, sources).unwrap_or_else(|error| panic!("{text}: {error}")).scrape_configs
}
