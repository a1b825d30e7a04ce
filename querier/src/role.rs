//! Assembles the querier role.
//!
//! 1. [`QuerierRole::build`] checks the limits and registers metrics; nothing runs yet.
//! 2. The process merges [`QuerierRole::http_routes`] and [`QuerierRole::grpc_routes`] into its servers.
//! 3. [`QuerierRole::start`] waits for the control state; with it the process becomes ready.

use std::convert::Infallible;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Once};

use alerts::AlertNotice;
use api::{Alertmanagers, BlockList, Queries, QueryApi, QueryPorts, RulesSource, TargetsSource};
use model::TimestampMs;
use promql::Engine;
use proto::backfill::backfill_server::BackfillServer;
use proto::clusters::clusters_server::ClustersServer;
use proto::query::catch_up_server::CatchUpServer;
use proto::query::query_server::QueryServer;
use proto::query::rule_metrics_server::RuleMetricsServer;
use route_table::RouteTable;
use service::ServiceContext;
use session::{ClusterSession, LossLog, WhenKnown};
use tokio::sync::watch;
use tonic::service::Routes;

use crate::admin::deletes::SeriesDeletes;
use crate::admin::query_blocks::QueryBlockSync;
use crate::clusters::{ClusterList, ClusterSet, FanOutLimits, OwnCluster, QuerierMode};
use crate::config::AdminApi;
use crate::data_nodes::DataNodes;
use crate::data_nodes::owners::BlockOwners;
use crate::local::view::ClusterViews;
use crate::metrics::{EntryMetrics, QuerierMetrics};
use crate::query_log::{NotedQueries, QueryLog};
use crate::serve::backfill::BackfillService;
use crate::serve::catch_up::CatchUpService;
use crate::serve::clusters::ClustersService;
use crate::serve::rule_metrics::RuleMetricsService;
use crate::serve::rules::InstantService;
use crate::serve::thanos::ThanosServices;
use crate::sources::thanos_stores::ThanosStores;
use crate::sources::timeouts::FIXED_TIMEOUT;
use crate::status::alarms::FiringAlarms;
use crate::status::entry_check;
use crate::status::overview::ClusterOverview;
use crate::status::pages::{AllRules, AllTargets, ListAlertmanagers};
use crate::status::recorded_drops;
use crate::status::rules::RulersPort;
use crate::status::targets::ScrapersPort;
use crate::status::usage_of_cluster::AnyUsage;
use crate::status::usage_sender::UsageSender;
use crate::{QuerierConfig, QuerierError, forward};

/// The querier role of one process.
pub struct QuerierRole {
    config: QuerierConfig,
    context: ServiceContext,
    session: Arc<ClusterSession>,
    queries: Arc<Queries>,
    deletes: Arc<SeriesDeletes>,
    log: Arc<QueryLog>,
    usage: Option<Arc<UsageSender>>,
    clusters: Arc<ClusterSet>,
    cluster_list: Arc<ClusterList>,
    alarms: Arc<FiringAlarms>,
    alertmanagers: Option<Arc<ListAlertmanagers>>,
}

impl QuerierRole {
    /// Makes a querier over the cluster that the session knows.
    ///
    /// # Errors
    /// [`QuerierError::ZeroLimit`] when a limit lets no query through.
    pub async fn build(
        config: QuerierConfig,
        context: &ServiceContext,
        session: Arc<ClusterSession>,
    ) -> Result<Self, QuerierError> {
        check_limits(&config)?;
        let concurrency_max = config.queries.concurrency_max;
        let engine = Arc::new(config.engine.clone());
        let metrics =
            context.metrics().register(|registry| QuerierMetrics::new(registry, concurrency_max, &engine));
        let log = Arc::<QueryLog>::default();
        let views =
            Arc::new(prepare_views(&config, Arc::clone(&session), Arc::clone(&engine), metrics.clone()));
        let is_member = config.global.querier_mode == QuerierMode::Member;
        let own = is_member.then(|| Arc::new(OwnCluster::new(Arc::clone(&views), TimestampMs::now)));
        let remote_reads = Arc::clone(&config.remote_reads);
        let timeout = config.global.timeout;
        let entries = EntryMetrics::default();
        context.metrics().register(|registry| entries.register(registry));
        let thanos =
            ThanosStores::new(context, &config.norn.global, timeout.unwrap_or(FIXED_TIMEOUT), &entries);
        let thanos = thanos.map_err(QuerierError::Clusters)?;
        let limits = FanOutLimits { timeout, series_max: config.series_max };
        let clusters =
            Arc::new(ClusterSet::new(own, remote_reads, thanos, limits, config.engine.clone(), entries));
        let cluster_list = Arc::new(ClusterList::new(Arc::clone(&clusters), context.clone()));
        cluster_list.start(&config.norn.global)?;
        // A querier without a cluster has no state; the clusters that it asks note its reads.
        let usage = (config.norn.counts_usage() && is_member)
            .then(|| Arc::new(UsageSender::new(Arc::clone(&session), metrics.clone())));
        let queries = Queries::new(QueryPorts {
            usage: usage.as_ref().map(|sender| Arc::clone(&sender.log)),
            engine,
            views: Arc::clone(&clusters) as _,
            observer: Arc::new(NotedQueries { metrics, log: Arc::clone(&log), warnings: LossLog::default() }),
            limits: config.queries.clone(),
            now_ms: TimestampMs::now,
        });
        queries.blocks().set_configured(config.norn.blocked_queries.as_deref().unwrap_or_default());
        let query_blocks = Arc::new(QueryBlockSync::new(Arc::clone(&session), Arc::clone(queries.blocks())));
        let orders = AtomicU64::default();
        let deletes = Arc::new(SeriesDeletes { views, query_blocks, now_ms: TimestampMs::now, orders });
        let queries = Arc::new(queries);
        let context = context.clone();
        let alarms = Arc::new(FiringAlarms::new(Arc::clone(&session), &config.status.external.url));
        Ok(Self {
            queries,
            context,
            config,
            session,
            deletes,
            log,
            usage,
            clusters,
            cluster_list,
            alarms,
            alertmanagers: None,
        })
    }

    /// Returns the list of remote clusters, for reloads.
    pub fn cluster_list(&self) -> Arc<ClusterList> {
        Arc::clone(&self.cluster_list)
    }

    /// Returns the list of blocked queries, for reloads.
    pub fn block_list(&self) -> Arc<BlockList> {
        Arc::clone(self.queries.blocks())
    }

    /// Returns the alarms as Alertmanagers need them: whenever one begins or ends, and before they expire.
    pub fn watch_alarms(&self) -> watch::Receiver<Vec<AlertNotice>> {
        self.alarms.notices.subscribe()
    }

    /// Returns the URL of the web page, as links have it.
    pub fn page_url(&self) -> &str {
        &self.alarms.url
    }

    /// Makes the API list these Alertmanagers instead of the rulers'. Call it before asking for any routes.
    pub fn set_alertmanagers(&mut self, list: impl Fn() -> Alertmanagers + Send + Sync + 'static) {
        self.alertmanagers = Some(Arc::new(list));
    }

    /// Returns this querier's query log.
    pub fn query_log(&self) -> Arc<QueryLog> {
        Arc::clone(&self.log)
    }

    /// Returns Prometheus's query API, and the page.
    pub fn http_routes(&self) -> RouteTable {
        let metrics = self.context.metrics().clone();
        let limits = self.config.norn.limits.as_ref();
        api::query_routes(QueryApi {
            queries: Arc::clone(&self.queries),
            targets: Arc::new(self.all_targets()),
            rules: Arc::new(self.all_rules()),
            cluster: Arc::new(ClusterOverview {
                session: Arc::clone(&self.session),
                clusters: Arc::clone(&self.clusters),
            }),
            usage: Some(Arc::new(self.any_usage())),
            team_label: access::choose_team_label(
                limits.map_or("", |limits| &limits.label),
                &self.config.tenants,
            ),
            status: self.config.status.clone(),
            metrics: Arc::new(move || metrics.encode()),
            has_state: self.is_member(),
            admin: self.admin().map(|deletes| deletes as _),
        })
        .merge(ui::routes())
    }

    /// Returns the routes that forward pushes to ingesters. Not for a process that runs an ingester.
    pub fn push_routes(&self) -> RouteTable {
        forward::routes(Arc::clone(&self.session), &self.config, &self.context)
    }

    /// Returns the routes that forward Alertmanager's API to notifiers. Not for a process that runs a notifier.
    pub fn alertmanager_routes(&self) -> RouteTable {
        forward::alertmanager_routes(Arc::clone(&self.session), &self.config)
    }

    /// Returns the services by which other roles and `norn backfill` query.
    pub fn grpc_routes(&self) -> Option<Routes> {
        let service = InstantService {
            queries: Arc::clone(&self.queries),
            session: Arc::clone(&self.session),
            clusters: Arc::clone(&self.clusters),
            scope_warning: Once::new(),
            tenants: self.config.tenants.clone(),
        };
        let backfill = BackfillService {
            queries: Arc::clone(&self.queries),
            session: Arc::clone(&self.session),
            clusters: Arc::clone(&self.clusters),
            deletes: self.admin(),
        };
        let catch_up = CatchUpService {
            queries: Arc::clone(&self.queries),
            clusters: Arc::clone(&self.clusters),
            tenants: self.config.tenants.clone(),
        };
        let rule_metrics = RuleMetricsService {
            queries: Arc::clone(&self.queries),
            clusters: Arc::clone(&self.clusters),
            tenants: self.config.tenants.clone(),
        };
        let routes = Routes::new(QueryServer::new(service)).add_service(BackfillServer::new(backfill));
        Some(
            routes
                .add_service(CatchUpServer::new(catch_up))
                .add_service(RuleMetricsServer::new(rule_metrics)),
        )
    }

    fn admin(&self) -> Option<Arc<SeriesDeletes>> {
        (self.config.admin_api == AdminApi::On && self.is_member()).then(|| Arc::clone(&self.deletes))
    }

    /// Returns the services that remote queriers call, both Norn's and Thanos's.
    pub fn cluster_routes(&self) -> Routes {
        let (targets, rules): (Arc<dyn TargetsSource>, Arc<dyn RulesSource>) = if self.is_member() {
            (Arc::new(self.scrapers()), Arc::new(self.rulers()))
        } else {
            (Arc::new(self.all_targets()), Arc::new(self.all_rules()))
        };
        let clusters = Arc::clone(&self.clusters);
        let queries = Arc::clone(&self.queries);
        let for_thanos = ThanosServices { clusters, queries, targets, rules };
        for_thanos.routes().add_service(ClustersServer::new(ClustersService {
            clusters: Arc::clone(&self.clusters),
            queries: Arc::clone(&self.queries),
            rulers: self.rulers(),
            alarms: Arc::clone(&self.alarms),
            alertmanagers: self.alertmanagers.clone(),
            scrapers: self.scrapers(),
            usage: self.any_usage(),
            shutdown: self.context.shutdown(),
        }))
    }

    fn any_usage(&self) -> AnyUsage {
        AnyUsage { clusters: Arc::clone(&self.clusters), own: self.usage.clone() }
    }

    fn all_targets(&self) -> AllTargets {
        AllTargets { clusters: Arc::clone(&self.clusters), own: self.scrapers() }
    }

    fn all_rules(&self) -> AllRules {
        AllRules {
            clusters: Arc::clone(&self.clusters),
            own: self.rulers(),
            alertmanagers: self.alertmanagers.clone(),
            alarms: Arc::clone(&self.alarms),
        }
    }

    fn rulers(&self) -> RulersPort {
        RulersPort { session: Arc::clone(&self.session), memory: Arc::clone(self.queries.engine().memory()) }
    }

    fn scrapers(&self) -> ScrapersPort {
        ScrapersPort {
            session: Arc::clone(&self.session),
            memory: Arc::clone(self.queries.engine().memory()),
        }
    }

    fn is_member(&self) -> bool {
        self.clusters.own.is_some()
    }

    /// Becomes ready once it knows where the shards are; without a cluster of its own, once every other one has answered or
    /// failed.
    pub fn start(&self) {
        let gate = self.context.gate("querier");
        gate.close(if self.is_member() {
            "waiting for the control state"
        } else {
            "waiting for remote clusters"
        });
        let session = Arc::clone(&self.session);
        let clusters = Arc::clone(&self.clusters);
        let shutdown = self.context.shutdown();
        self.context.spawn("querier readiness", async move {
            let known = async {
                match &clusters.own {
                    Some(_) => know_shards(&session).await,
                    None => clusters.looked_at().await,
                }
            };
            if shutdown.run_until_cancelled(known).await.is_some() {
                gate.open();
            }
            Ok::<(), Infallible>(())
        });
        self.context.spawn("query log", Arc::clone(&self.log).run(self.context.shutdown()));
        self.context
            .spawn("files with clusters", self.cluster_list().follow_files(Arc::clone(&self.session)));
        self.context.spawn("announcement of the own cluster", self.cluster_list().scan_own());
        if let Some(sender) = self.usage.clone() {
            self.context.spawn("usage", sender.run(self.context.shutdown()));
        }
        let following = Arc::clone(&self.deletes.query_blocks).follow();
        let shutdown = self.context.shutdown();
        self.context.spawn("blocked queries", async move {
            shutdown.run_until_cancelled(following).await;
            Ok::<(), Infallible>(())
        });
        let extending = recorded_drops::follow(Arc::clone(&self.clusters), self.rulers());
        let shutdown = self.context.shutdown();
        self.context.spawn("recorded series without input", async move {
            shutdown.run_until_cancelled(extending).await;
            Ok::<(), Infallible>(())
        });
        let listing = Arc::clone(&self.alarms).run(self.config.global.querier_mode, self.context.shutdown());
        self.context.spawn("list of alarms", listing);
        let checking =
            entry_check::run(Arc::clone(&self.clusters), Arc::clone(&self.session), self.context.shutdown());
        self.context.spawn("check of other clusters", checking);
    }
}

/// Prepares the views of the own cluster. A querier without one never gets them.
fn prepare_views(
    config: &QuerierConfig,
    session: Arc<ClusterSession>,
    engine: Arc<Engine>,
    metrics: QuerierMetrics,
) -> WhenKnown<ClusterViews> {
    let QuerierConfig { series_max, staleness_max, leader_timeout, .. } = *config;
    let owners = BlockOwners::new(config.norn.gateway.replication_factor as usize);
    WhenKnown::new(session, move |session| {
        let data_nodes = Arc::new(DataNodes::new(session, metrics, owners, leader_timeout));
        ClusterViews { data_nodes, series_max, engine, staleness_max }
    })
}

fn check_limits(config: &QuerierConfig) -> Result<(), QuerierError> {
    let limit = config.engine.config();
    let limits = [
        ("query.max-concurrency", config.queries.concurrency_max as u64),
        ("query.max-queued", config.queries.queued_max as u64),
        ("query.max-series", config.series_max as u64),
        ("query.max-memory-bytes", limit.memory_bytes_max),
        ("query.max-total-memory-bytes", limit.memory_bytes_total_max),
        ("query.max-samples", limit.samples_max),
    ];
    if let Some((name, _)) = limits.into_iter().find(|(_, limit)| *limit == 0) {
        return Err(QuerierError::ZeroLimit { name });
    }
    Ok(())
}

async fn know_shards(session: &Arc<ClusterSession>) {
    // The sender lives as long as the session, which is borrowed here.
    let _ = session.known().await.watch().wait_for(|state| !state.shard_map.shards.is_empty()).await;
}
