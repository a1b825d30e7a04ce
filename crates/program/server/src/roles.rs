//! Assembles the roles of this process: one session per role, one writer per process, one connector for all calls.
//!
//! In standalone the roles call one another through the same generated clients and servers as in a cluster, without a
//! socket: each role's services are registered with the connector under an address of its own, which no socket has.

mod alertmanager;
mod compactor;
mod gateway;
pub(crate) mod ingester;
mod joining;
pub(crate) mod querier;
pub(crate) mod ruler;
mod scraper;
mod state_gate;
mod unknown_receivers;

use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use ::ingester::IngesterRole;
use ::querier::{ClusterList, QueryLog};
use ::ruler::{HubAlarms, RulerRole};
use ::scraper::Scraper;
use cluster::MemberRole;
use discovery::kubernetes::KubernetesClusters;
use notifier::NotifierRole;
use object_store::ObjectStore;
use promql::Engine;
use proto::connect::Connector;
use proto::guard::{CallGuard, KeylessCalls};
use remote_read::RemoteReads;
use route_table::RouteTable;
use service::ServiceContext;
use session::{AlarmMetrics, ClusterSession, SessionConfig, SessionError, SessionMetrics};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::service::Routes;
use tracing::warn;
use writer::{ShardWriter, WriterConfig, WriterMetrics};

use crate::fatal::FatalError;
use crate::settings::{ProcessMode, ProcessSettings, STANDALONE};
use crate::{access, self_watch};

/// Where this process is reached, and what it was given.
pub(crate) struct ProcessContext {
    pub(crate) http_address: String,
    /// `None` if this process serves no gRPC socket.
    pub(crate) grpc_address: Option<String>,
    /// A second handle of the socket for gRPC, for what a role must answer before it is built.
    pub(crate) early_grpc: Option<TcpListener>,
    /// `None` for roles that touch no objects.
    pub(crate) objects: Option<Arc<dyn ObjectStore>>,
    pub(crate) last_test_write: block::LastTestWrite,
    pub(crate) memory: Arc<storage::MemoryAccount>,
    pub(crate) request_pool: Arc<storage::RequestPool>,
    pub(crate) admission: crate::admission::Admission,
}

/// The roles of this process, built and not started.
pub(crate) struct BuiltRoles {
    /// The HTTP routes of all roles.
    pub(crate) http: RouteTable,
    /// The gRPC services that other processes call, if there is a socket.
    pub(crate) grpc: Option<Routes>,
    /// Decides which callers may use those services.
    pub(crate) guard: Arc<CallGuard>,
    /// The querier's services for the queriers of other clusters.
    pub(crate) clusters: Option<Routes>,
    roles: Vec<Box<dyn StartRole>>,
    /// To be stopped after the workers.
    pub(crate) ingester: Option<Arc<IngesterRole>>,
    /// The roles that receive a changed configuration.
    pub(crate) reloaded: ReloadableRoles,
}

/// The roles of this process that apply a changed configuration while they run.
#[derive(Clone, Default)]
pub(crate) struct ReloadableRoles {
    pub(crate) scraper: Option<Arc<Scraper>>,
    pub(crate) ruler: Option<Arc<RulerRole>>,
    /// Sends the alarms of a querier without a cluster.
    pub(crate) hub_alarms: Option<Arc<HubAlarms>>,
    /// For the settings that the cluster has in force; `None` in a querier without a cluster.
    pub(crate) session: Option<Arc<ClusterSession>>,
    /// The ingester, whose series limits and cluster settings may change.
    pub(crate) ingester: Option<Arc<IngesterRole>>,
    /// Their label must not become an external one.
    pub(crate) tenants: ::access::FollowedTenants,
    pub(crate) query_log: Option<Arc<QueryLog>>,
    pub(crate) block_list: Option<Arc<api::BlockList>>,
    /// The engine, whose cost limits may change.
    pub(crate) engine: Option<Engine>,
    /// The querier's remote read endpoints.
    pub(crate) remote_reads: Option<Arc<RemoteReads>>,
    /// The querier's remote clusters, which rules read through it.
    pub(crate) cluster_list: Option<Arc<ClusterList>>,
    /// The receivers of remote write that a scraper or ruler expects the ingesters to have.
    pub(crate) expected_receivers: Option<watch::Sender<Vec<config::RemoteWrite>>>,
    /// The notifier, which reads a configuration file of its own.
    pub(crate) notifier: Option<Arc<NotifierRole>>,
}

impl ReloadableRoles {
    /// Gives `norn.dropped_series` to the roles that drop series or warn of that.
    pub(crate) fn set_dropped_series(&self, config: &discovery::Config) -> Result<(), FatalError> {
        let list = Arc::new(crate::settings::dropped_series::parse(config)?);
        self.scraper.iter().for_each(|scraper| scraper.set_dropped_series(Arc::clone(&list)));
        self.ingester.iter().for_each(|ingester| ingester.set_dropped_series(Arc::clone(&list)));
        self.cluster_list.iter().for_each(|clusters| clusters.set_dropped_series(Arc::clone(&list)));
        Ok(())
    }
}

/// Spawns the workers of a role. They run as long as the role is kept.
trait StartRole: Send {
    fn start(&self);
}

macro_rules! start {
    ($($role:ty),*) => {
        $(impl StartRole for $role {
            fn start(&self) {
                <$role>::start(self);
            }
        })*
    };
}
start!(::compactor::Compactor, ::gateway::Gateway, ::querier::QuerierRole);

impl StartRole for Arc<Scraper> {
    fn start(&self) {
        Scraper::start(self);
    }
}

impl StartRole for Arc<RulerRole> {
    fn start(&self) {
        RulerRole::start(self);
    }
}

impl StartRole for Arc<IngesterRole> {
    fn start(&self) {
        IngesterRole::start(self);
    }
}

/// One role, built and not started.
struct BuiltRole {
    http: RouteTable,
    grpc: Option<Routes>,
    clusters: Option<Routes>,
    role: Box<dyn StartRole>,
    ingester: Option<Arc<IngesterRole>>,
}

/// Builds the roles that the settings name.
///
/// # Errors
/// One line, when a role cannot be built.
pub(crate) async fn build(
    settings: &ProcessSettings,
    mut process: ProcessContext,
    context: &ServiceContext,
) -> Result<BuiltRoles, FatalError> {
    let early_grpc = Mutex::new(process.early_grpc.take());
    let engine = Engine::new(querier::engine(settings)).within(&process.memory);
    engine.limit_cost(settings.features.cost_limits(&settings.config.global));
    let (guard, connector) = open_grpc(settings, &process, context)?;
    let session_metrics = SessionMetrics::default();
    context.metrics().register(|registry| session_metrics.register(registry));
    let alarm_metrics = AlarmMetrics::default();
    context.metrics().register(|registry| alarm_metrics.register(registry));
    let builder = RoleBuilder {
        settings,
        process,
        early_grpc,
        context,
        connector,
        guard: Arc::clone(&guard),
        roles_ready: CancellationToken::new(),
        writer: OnceLock::new(),
        sessions: parking_lot::Mutex::default(),
        alarm_metrics,
        session_metrics,
        clusters: OnceLock::new(),
        reloaded: Mutex::default(),
        engine,
    };
    let mut built = BuiltRoles {
        http: RouteTable::default(),
        grpc: None,
        guard,
        clusters: None,
        roles: Vec::new(),
        ingester: None,
        reloaded: ReloadableRoles::default(),
    };
    match settings.mode {
        ProcessMode::Role(role) => {
            builder.roles_ready.cancel();
            let part = builder.part(role).await?;
            built.grpc = part.grpc.clone();
            built.take(part);
        }
        // In this order each role finds those that it calls.
        ProcessMode::Standalone => {
            for role in MemberRole::ALL.into_iter().filter(|role| runs_in_standalone(*role, settings)) {
                let part = builder.part(role).await?;
                if let Some(routes) = &part.grpc {
                    builder.connector.serve_in_process(&in_process_address(role), routes.clone());
                }
                built.offer_to_tools(role, part.grpc.clone());
                built.take(part);
            }
            builder.roles_ready.cancel();
        }
    }
    built.reloaded = builder.finish();
    built.reloaded.set_dropped_series(&settings.config)?;
    Ok(built)
}

/// Returns what checks the calls to this process, and what makes its own.
fn open_grpc(
    settings: &ProcessSettings,
    process: &ProcessContext,
    context: &ServiceContext,
) -> Result<(Arc<CallGuard>, Connector), FatalError> {
    let credentials = access::open(&settings.config.norn)?;
    access::follow(&credentials, context);
    if credentials.keys.is_none() && credentials.tls.is_none() && settings.node.grpc.is_some() {
        warn!(
            "there is no cluster key, so anyone who reaches the gRPC port can change and delete everything: name one in norn.cluster.key_file"
        );
    }
    let guard = CallGuard::new(credentials.clone());
    guard.close_with(process.admission.http.clone());
    if settings.access.web_config_file().is_some() || process.admission.has_file() {
        guard.close_to_exporters();
    }
    if settings.mode != ProcessMode::Standalone {
        return Ok((guard, Connector::new(credentials)));
    }
    // It has no members that may still lack the key. Its roles call one another without it, so that no rule is stored, and it can go again.
    guard.treat_keyless(KeylessCalls::Refused);
    Ok((guard, Connector::default()))
}

fn runs_in_standalone(role: MemberRole, settings: &ProcessSettings) -> bool {
    if settings.is_agent {
        return crate::agent::ROLES.contains(&role);
    }
    role != MemberRole::Alertmanager || settings.alertmanager_file().is_some()
}

impl BuiltRoles {
    /// Puts on a standalone's socket what command-line tools call: the ingester's services, and the querier's and the ruler's for backfills.
    fn offer_to_tools(&mut self, role: MemberRole, routes: Option<Routes>) {
        let service = match role {
            MemberRole::Ingester => {
                self.grpc = routes;
                return;
            }
            MemberRole::Querier => proto::backfill::backfill_server::SERVICE_NAME,
            MemberRole::Ruler => proto::rules::rules_server::SERVICE_NAME,
            _ => return,
        };
        if let Some(routes) = routes {
            let router = self.grpc.take().unwrap_or_default().into_axum_router();
            self.grpc = Some(Routes::from(router.route_service(&format!("/{service}/{{*rest}}"), routes)));
        }
    }

    /// Spawns the workers of all roles.
    pub(crate) fn start(&self) {
        self.roles.iter().for_each(|role| role.start());
    }

    fn take(&mut self, part: BuiltRole) {
        self.http = std::mem::take(&mut self.http).merge(part.http);
        self.clusters = self.clusters.take().or(part.clusters);
        self.roles.push(part.role);
        self.ingester = self.ingester.take().or(part.ingester);
    }
}

/// Returns the address under which a role's services are found within a standalone process.
fn in_process_address(role: MemberRole) -> String {
    match role {
        MemberRole::Ingester => STANDALONE.to_owned(),
        role => format!("{STANDALONE}-{role}"),
    }
}

struct RoleBuilder<'a> {
    settings: &'a ProcessSettings,
    process: ProcessContext,
    early_grpc: Mutex<Option<TcpListener>>,
    context: &'a ServiceContext,
    connector: Connector,
    guard: Arc<CallGuard>,
    /// Cancelled when the roles of this process can call one another: sessions begin then.
    roles_ready: CancellationToken,
    writer: OnceLock<Arc<ShardWriter>>,
    /// In the order in which their roles were built.
    sessions: parking_lot::Mutex<Vec<Arc<ClusterSession>>>,
    alarm_metrics: AlarmMetrics,
    session_metrics: SessionMetrics,
    /// For all roles of this process that look for targets or resources.
    clusters: OnceLock<KubernetesClusters>,
    reloaded: Mutex<ReloadableRoles>,
    /// Evaluates for all roles of this process, within one memory limit.
    engine: Engine,
}

impl RoleBuilder<'_> {
    /// Connects what needs the finished roles, and returns those that a reload concerns.
    fn finish(self) -> ReloadableRoles {
        let admission = &self.process.admission;
        let session = self.sessions.lock().first().cloned();
        admission.share_sole_tenant(session.clone());
        if let Some(session) = &session {
            admission.follow_labels(Arc::clone(session), self.settings.mode, self.context);
            if let Some(tenants) = admission.tenants() {
                crate::tenant_rates::start(tenants, Arc::clone(session), self.context);
            }
        }
        let roles = self.reloaded.into_inner().expect("no code panics under this lock");
        ReloadableRoles { session, tenants: admission.tenants(), ..roles }
    }

    async fn part(&self, role: MemberRole) -> Result<BuiltRole, FatalError> {
        let built = match role {
            // The control state comes from ingesters. Their replicas and their push routes refuse for themselves.
            MemberRole::Ingester => return ingester::build(self).await,
            MemberRole::Gateway => gateway::build(self).await,
            MemberRole::Querier => querier::build(self).await,
            MemberRole::Compactor => compactor::build(self).await,
            MemberRole::Scraper => scraper::build(self).await,
            MemberRole::Ruler => ruler::build(self).await,
            MemberRole::Alertmanager => alertmanager::build(self).await,
        }?;
        Ok(match self.sessions.lock().iter().find(|session| session.config().role == role) {
            Some(session) => state_gate::guard_role(built, session),
            None => built,
        })
    }

    /// Answers gRPC calls by these routes, where there is a socket, until the returned guard is dropped.
    fn serve_early(&self, routes: Routes) -> Option<DropGuard> {
        let listener = self.early_grpc.lock().expect("no code panics under this lock").take()?;
        let routes = state_gate::refuse_other_calls(routes);
        let over = CancellationToken::new();
        let serve =
            proto::connect::serve(listener, routes, Arc::clone(&self.guard), over.clone().cancelled_owned());
        self.context.spawn("early grpc server", serve);
        Some(over.drop_guard())
    }

    /// Returns the identity of this process in a role, as far as the settings determine it.
    fn session_config(&self, role: MemberRole) -> SessionConfig {
        let settings = self.settings;
        let grpc_address = match settings.mode {
            ProcessMode::Standalone => in_process_address(role),
            ProcessMode::Role(_) => self.process.grpc_address.clone().unwrap_or_default(),
        };
        SessionConfig {
            cluster: settings.cluster.name.clone(),
            seeds: settings.cluster.first_ingesters.iter().map(|first| first.grpc_address.clone()).collect(),
            role,
            name: settings.node.name.clone(),
            zone: settings.node.zone.clone(),
            grpc_address,
            http_address: self.process.http_address.clone(),
            disk_id: None,
            claimed: None,
            software: cluster::MemberRelease::own(),
        }
    }

    /// Returns the Kubernetes API servers that this process uses.
    fn clusters(&self) -> KubernetesClusters {
        let make = || self.context.metrics().register(KubernetesClusters::register);
        self.clusters.get_or_init(make).clone()
    }

    /// Starts to check that the ingesters have the receivers of remote write, unless they read the same file in this process.
    fn expect_receivers(&self, session: &Arc<ClusterSession>) {
        if self.settings.mode != ProcessMode::Standalone {
            let (sender, receiver) = watch::channel(self.settings.config.remote_write.clone());
            let check = unknown_receivers::run(Arc::clone(session), receiver, self.context.shutdown());
            self.context.spawn("check of the receivers", check);
            self.reloaded().expected_receivers = Some(sender);
        }
    }

    fn reloaded(&self) -> MutexGuard<'_, ReloadableRoles> {
        self.reloaded.lock().expect("no code panics under this lock")
    }

    /// Makes the session of a role, and the worker that keeps it; the process is not ready before it is a member.
    fn session(&self, config: SessionConfig) -> Arc<ClusterSession> {
        let role = config.role;
        let session = ClusterSession::new(config, self.connector.clone());
        session.count_alarms_in(&self.alarm_metrics);
        session.set_metrics(&self.session_metrics);
        let gate = self.context.gate(format!("membership of the {role}"));
        let joins =
            joining::open_when_joined(gate, session.clone(), self.settings.mode, self.context.shutdown());
        self.context.spawn(format!("{role} joins"), joins);
        let running = session.clone();
        let ready = self.roles_ready.clone();
        let shutdown = self.context.shutdown();
        self.context.spawn(format!("{role} session"), async move {
            ready.cancelled().await;
            running.run(shutdown).await
        });
        let mut sessions = self.sessions.lock();
        sessions.push(session.clone());
        if sessions.len() == 1 {
            let disk = (role == MemberRole::Ingester).then(|| self.settings.data_dir.clone());
            self.context.spawn("self watch", self_watch::run(self.context.clone(), session.clone(), disk));
            let guard = Arc::clone(&self.guard);
            self.context.spawn(
                "cluster key rule",
                access::follow_rule(session.clone(), guard, self.context.shutdown()),
            );
        }
        session
    }

    /// Returns the session of another role of this process, for one that need not be a member itself.
    fn lent_session(&self) -> Arc<ClusterSession> {
        self.sessions.lock().first().expect("a process begins with the role that others call").clone()
    }

    /// Returns the process's writer; the first role that asks lends its session.
    fn writer(&self, session: &Arc<ClusterSession>) -> Arc<ShardWriter> {
        let make = || {
            let metrics = WriterMetrics::default();
            self.context.metrics().register(|registry| metrics.register(registry));
            let config = WriterConfig {
                adds_start_zeros: self.settings.features.start_zeros(),
                ..WriterConfig::default()
            };
            let writer = ShardWriter::new(session.clone(), config, metrics);
            let run = writer.clone().run(self.context.shutdown());
            self.context.spawn("writer", async move {
                run.await;
                Ok::<(), SessionError>(())
            });
            writer
        };
        self.writer.get_or_init(make).clone()
    }

    /// Returns the object store; settings ensure that roles that need one have one.
    fn objects(&self) -> Arc<dyn ObjectStore> {
        self.process.objects.clone().expect("the settings of this role name an object store")
    }
}
