//! The processes of a scripted cluster other than its ingesters, put together as the binary does it.

use std::future::pending;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use cluster::{ClusterLevel, MemberRole};
use config::ValueSources;
use notifier::{ClusterStore, NotifierConfig, NotifierRole, NotifierSetup};
use querier::{QuerierConfig, QuerierRole};
use ruler::{AlertmanagerAccess, RuleSources, RulerAppenders, RulerConfig, RulerRole};
use scraper::{Scraper, ScraperConfig};
use service::ServiceContext;
use session::{ClusterSession, SessionConfig};
use tonic::service::Routes;
use writer::WriterConfig;

use crate::environment::{SimulationEnvironment, address_of, http_address_of};
use crate::ingester::{ProcessExit, session, session_config, writer};
use crate::network::MachineNumber;

/// Alerts are valid for four times as long.
const RESEND_DELAY_MS: i64 = 10_000;

/// What a test can reach of a process, once that has started.
#[derive(Default)]
pub(super) struct ProcessAccess {
    pub(super) context: OnceLock<ServiceContext>,
    /// The HTTP API of a querier.
    pub(super) api: OnceLock<Router>,
}

/// A process that is about to start.
pub(super) struct RoleProcess {
    pub(super) environment: SimulationEnvironment,
    pub(super) machine: MachineNumber,
    pub(super) access: Arc<ProcessAccess>,
}

impl RoleProcess {
    pub(super) async fn run_querier(self) -> ProcessExit {
        let (context, session) = self.join(MemberRole::Querier);
        let push_dialer = self.environment.network.dialer(self.machine);
        let config = QuerierConfig { push_dialer, ..QuerierConfig::default() };
        let querier = QuerierRole::build(config, &context, session).await.expect("the defaults are valid");
        self.serve(querier.grpc_routes());
        self.access.api.get_or_init(|| querier.http_routes().merge(querier.push_routes()).into_router());
        querier.start();
        pending().await
    }

    pub(super) async fn run_scraper(self) -> ProcessExit {
        let (context, session) = self.join(MemberRole::Scraper);
        let writer = writer(&session, WriterConfig::default(), &context);
        let dialer = Some(self.environment.network.dialer(self.machine));
        let config = ScraperConfig { dialer, ..ScraperConfig::new(read_configuration().scrape_configs) };
        let scraper = Scraper::build(config, &context, session, writer).await.expect("the job is valid");
        self.serve(scraper.grpc_routes());
        scraper.start();
        pending().await
    }

    pub(super) async fn run_ruler(self, rule_file: &'static str) -> ProcessExit {
        let (context, session) = self.join(MemberRole::Ruler);
        let mut config = RulerConfig {
            rule_files: vec![rule_file.into()],
            evaluation_interval: Duration::from_secs(1),
            alerting: read_configuration().alerting,
            ..RulerConfig::default()
        };
        config.alerts.times.resend_delay_ms = RESEND_DELAY_MS;
        let writer = writer(&session, WriterConfig::default(), &context);
        let appenders = RulerAppenders { current: writer.clone(), late: writer };
        let dialer = self.environment.network.dialer(self.machine);
        let alertmanagers = AlertmanagerAccess { dialer, ..AlertmanagerAccess::default() };
        let memory = storage::MemoryPool::new(u64::MAX);
        let ruler = RulerRole::build(
            config,
            &context,
            session,
            appenders,
            alertmanagers,
            RuleSources::default(),
            memory,
        )
        .await;
        let ruler = ruler.expect("the rules are valid");
        self.serve(ruler.grpc_routes());
        ruler.start();
        pending().await
    }

    pub(super) async fn run_notifier(self) -> ProcessExit {
        let (context, session) = self.join(MemberRole::Alertmanager);
        let setup = NotifierSetup::read(Path::new("testdata/alertmanager.yml"), &|_| None)
            .expect("the file is valid")
            .with_dialer(self.environment.network.dialer(self.machine));
        let external_url = format!("http://{}", http_address_of(self.machine));
        let store =
            ClusterStore::new(session, self.environment.settings().external_labels, external_url.clone());
        let config = NotifierConfig { external_url, ..NotifierConfig::default() };
        let notifier = NotifierRole::new(config, &context, store.clone(), setup);
        store.start(&context);
        notifier.start();
        pending().await
    }

    fn join(&self, role: MemberRole) -> (ServiceContext, Arc<ClusterSession>) {
        let context = self.access.context.get_or_init(|| ServiceContext::new("test")).clone();
        let config = SessionConfig {
            grpc_address: address_of(self.machine),
            http_address: http_address_of(self.machine),
            ..session_config(&self.environment, self.machine, role, ClusterLevel::NEWEST)
        };
        let session = session(&self.environment, self.machine, config, &context);
        (context, session)
    }

    fn serve(&self, routes: Option<Routes>) {
        let routes = routes.expect("the role has gRPC services");
        self.environment.network.listen(self.machine, &address_of(self.machine), routes);
    }
}

fn read_configuration() -> discovery::Config {
    let sources = ValueSources { base_dir: Path::new(""), variable: &|_| None };
    discovery::Config::parse(include_str!("../../testdata/prometheus.yml"), sources)
        .expect("the file is valid")
}
