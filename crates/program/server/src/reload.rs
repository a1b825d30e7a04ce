//! Reloads the configuration file: on SIGHUP, on `POST /-/reload`, and automatically when it changes.
//!
//! An invalid file changes nothing: the current configuration stays, and two metrics report the failure. [`config::SETTING_EFFECTS`]
//! says which keys a reload applies, and [`report`] tells the operator of the others. The Alertmanager of this process has a file
//! of its own, which is reloaded at the same times.

mod access_file;
mod alertmanager;
mod report;
mod unapplied;

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use axum::extract::State;
use axum::http::{Method, StatusCode};
use config::{RemoteRead, RemoteWrite, ScrapeDefaults, TracingConfig};
use discovery::{AlertingConfig, Config, ScrapeConfig};
use model::TimestampMs;
use prometheus_client::metrics::gauge::Gauge;
use route_table::{Access, Endpoint, RouteTable, any, on};
use ruler::{RuleFiles, RulerConfig};
use service::chain;
use service::http::HttpAccess;
use tokio::signal::unix::Signal;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tracer::SpanExporter;
use tracing::{error, info};

use self::access_file::AccessFileInForce;
use self::alertmanager::AlertmanagerFile;
use self::report::SettingsReport;
use crate::cli::LogLevel;
use crate::features::FeatureFlags;
use crate::roles::{self, ReloadableRoles};
use crate::settings::{self, ProcessSettings};

/// How many requests to reload may wait.
const REQUESTS_MAX: usize = 16;

/// The result of a reload: the error, if there is one.
type ReloadResult = anyhow::Result<()>;

service::metrics! {
    /// Metrics of the last reload, under Prometheus's names.
    struct ReloadMetrics in "prometheus_config_last_reload" {
        /// Whether the last configuration reload attempt was successful
        successful: Gauge = "successful",
        /// Timestamp of the last successful configuration reload
        success_time_seconds: Gauge<f64, AtomicU64> = "success_timestamp_seconds",
    }
}

impl ReloadMetrics {
    fn succeeded(&self) {
        self.successful.set(1);
        self.success_time_seconds.set(TimestampMs::now().seconds());
    }
}

/// Reloads the configuration of this process.
pub(crate) struct ConfigReloader {
    /// `None` when there is no file.
    file: Option<PathBuf>,
    /// The file with the section `norn`, if that is another one.
    node_file: Option<PathBuf>,
    launcher_jobs: Option<PathBuf>,
    is_agent: bool,
    compactor_flags: Option<crate::cli::RetentionFlags>,
    access_file: AccessFileInForce,
    alertmanager: Option<AlertmanagerFile>,
    /// Global settings currently in effect.
    global: ScrapeDefaults,
    jobs: Vec<ScrapeConfig>,
    remote_write: Vec<RemoteWrite>,
    alerting: AlertingConfig,
    log_level: Option<config::LogLevel>,
    /// The log level if the file sets none.
    usual_log_level: LogLevel,
    features: FeatureFlags,
    remote_read: Vec<RemoteRead>,
    tracing: Option<TracingConfig>,
    tracer: SpanExporter,
    context: service::ServiceContext,
    /// Roles that receive a new configuration.
    roles: ReloadableRoles,
    /// The ruler's settings from the flags.
    ruler: RulerConfig,
    /// How often the file is checked; `None` for never.
    interval: Option<Duration>,
    /// The last error, which is logged once.
    error: Option<String>,
    metrics: ReloadMetrics,
    report: Arc<SettingsReport>,
    requests: mpsc::Receiver<oneshot::Sender<ReloadResult>>,
}

/// Makes the reloader, and the routes that trigger it.
pub(crate) fn prepare(
    settings: &ProcessSettings,
    roles: ReloadableRoles,
    http: HttpAccess,
    context: &service::ServiceContext,
) -> (ConfigReloader, RouteTable) {
    let (sender, requests) = mpsc::channel(REQUESTS_MAX);
    let tracer = SpanExporter::new(context, &settings.cluster.name, &settings.node.name);
    tracer.set(context, settings.config.tracing.as_ref());
    let report = SettingsReport::start(settings, roles.session.clone(), context);
    let alertmanager = roles.notifier.clone().zip(settings.alertmanager_file());
    let alertmanager = alertmanager.map(|(notifier, file)| AlertmanagerFile {
        file: file.to_owned(),
        notifier,
        report: Arc::clone(&report),
        error: None,
    });
    let metrics = ReloadMetrics::default();
    metrics.succeeded();
    context.metrics().register(|registry| metrics.register(registry));
    let reloader = ConfigReloader {
        file: settings.scrape_file.clone(),
        node_file: settings.node_file.clone(),
        launcher_jobs: settings.launcher_jobs.clone(),
        is_agent: settings.is_agent,
        compactor_flags: settings.compactor_flags.clone(),
        access_file: AccessFileInForce::new(settings, http),
        alertmanager,
        global: settings.config.global.clone(),
        jobs: settings.config.scrape_configs.clone(),
        remote_write: settings.config.remote_write.clone(),
        alerting: settings.config.alerting.clone(),
        log_level: settings.config.log_level,
        usual_log_level: settings.log_level,
        features: settings.features.clone(),
        remote_read: settings.config.remote_read.clone(),
        tracing: settings.config.tracing.clone(),
        tracer,
        context: context.clone(),
        roles,
        ruler: roles::ruler::by_flags(settings),
        interval: settings.reload_interval,
        error: settings.ignored_error.clone(),
        metrics,
        report,
        requests,
    };
    if let Some(error) = &reloader.error {
        error!(
            error,
            "the configuration is invalid in a part that this role can run without; starting without it"
        );
        reloader.metrics.successful.set(0);
        reloader.report.refused(error);
    }
    let handlers = if settings.lifecycle_api {
        let only = async || (StatusCode::METHOD_NOT_ALLOWED, "Only POST or PUT requests allowed");
        on(&[Method::POST, Method::PUT], reload).fallback(only)
    } else {
        any(async || (StatusCode::FORBIDDEN, "Lifecycle API is not enabled."))
    };
    let route = Endpoint::new(Access::Admin, "/-/reload", "Reload the configuration").serve(handlers);
    (reloader, RouteTable::with_state(sender, [route]))
}

async fn reload(State(requests): State<mpsc::Sender<oneshot::Sender<ReloadResult>>>) -> (StatusCode, String) {
    let (done, outcome) = oneshot::channel();
    let requested = requests.send(done).await;
    let outcome = if requested.is_ok() { outcome.await.ok() } else { None };
    match outcome.unwrap_or_else(|| Err(anyhow!("the process is stopping"))) {
        Ok(()) => (StatusCode::OK, String::new()),
        Err(error) => {
            (StatusCode::INTERNAL_SERVER_ERROR, format!("failed to reload config: {}\n", chain(&*error)))
        }
    }
}

impl ConfigReloader {
    /// Reloads whenever it is asked to, until shutdown.
    pub(crate) async fn run(
        mut self,
        mut hangups: Signal,
        shutdown: CancellationToken,
    ) -> Result<(), Infallible> {
        loop {
            if let Some(alarms) = &self.roles.hub_alarms {
                // The error may quote the file, whose secrets must not reach an Alertmanager.
                let cause = "the configuration file is invalid: the log and norn check config say why";
                alarms.report_rejection(self.error.as_ref().map(|_| cause.to_owned()));
            }
            let next_look = async {
                match self.interval {
                    Some(interval) => tokio::time::sleep(interval).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = next_look => self.reload_if_changed(),
                // After a SIGHUP, an error is reported only in the log.
                Some(()) = hangups.recv() => drop(self.reload()),
                Some(done) = self.requests.recv() => {
                    // The client may have disconnected.
                    let _ = done.send(self.reload());
                }
            }
        }
    }

    /// Reloads if the files differ from the configuration in force. A persistent error is logged once.
    fn reload_if_changed(&mut self) {
        if let Some(alertmanager) = &mut self.alertmanager {
            // The reload logs its own error.
            drop(alertmanager.reload(false));
        }
        if self.file.is_none() {
            return;
        }
        match self.read() {
            Ok((config, rules)) if self.is_in_force(&config, rules.as_ref()) => {
                if self.error.take().is_some() {
                    self.metrics.succeeded();
                    self.report.loaded(&config);
                }
            }
            // The reload logs its own error.
            Ok((config, rules)) => drop(self.apply(config, rules)),
            Err(error) => drop(self.failed(error)),
        }
    }

    fn reload(&mut self) -> ReloadResult {
        let alertmanager = self.alertmanager.as_mut().map(|file| file.reload(true));
        match alertmanager {
            Some(outcome) if self.file.is_none() => outcome,
            // Each file is applied if it is valid, even if the other one is not.
            outcome => self.reload_own().and(outcome.unwrap_or(Ok(()))).and(self.access_file.check_content()),
        }
    }

    fn reload_own(&mut self) -> ReloadResult {
        // An explicit reload reports an error again.
        self.error = None;
        match self.read() {
            Ok((config, rules)) => self.apply(config, rules),
            Err(error) => self.failed(error),
        }
    }

    /// Reads the configuration file, and the rule files if this process has a ruler.
    fn read(&self) -> anyhow::Result<(Config, Option<RuleFiles>)> {
        let Some(file) = &self.file else { bail!("there is no configuration file") };
        let mut config = settings::read(file)?;
        if let Some(file) = &self.node_file {
            config.take_norn_from(settings::read(file)?);
        }
        settings::launcher_jobs::add(&mut config, self.launcher_jobs.as_deref())?;
        self.features.apply_to(&mut config);
        let alertmanager_file = self.alertmanager.as_ref().map(|alertmanager| alertmanager.file.as_path());
        let warnings = settings::validate_own(&config, self.compactor_flags.as_ref(), alertmanager_file)?;
        config.warnings.extend(warnings);
        self.access_file.check_ports(&config)?;
        self.access_file.check_name(&config)?;
        if self.is_agent {
            crate::agent::check(&config)?;
        }
        crate::tenant_label::check_config(&self.roles.tenants, &config)?;
        let rules = self.roles.ruler.as_ref().map(|_| {
            let config = roles::ruler::with_file(&self.ruler, &config);
            RuleFiles::read(config).context("rules")
        });
        Ok((config, rules.transpose()?))
    }

    fn is_in_force(&self, config: &Config, rules: Option<&RuleFiles>) -> bool {
        config.global == self.global
            && config.scrape_configs == self.jobs
            && config.remote_write == self.remote_write
            && config.alerting == self.alerting
            && self.report.has(config)
            && config.log_level == self.log_level
            && config.remote_read == self.remote_read
            && config.tracing == self.tracing
            && self.roles.ruler.iter().zip(rules).all(|(ruler, rules)| ruler.has(rules))
    }

    fn apply(&mut self, config: Config, rules: Option<RuleFiles>) -> ReloadResult {
        if let Some(Err(error)) = self.roles.cluster_list.as_ref().map(|list| list.set(&config.norn.global)) {
            return self.failed(error.into());
        }
        if let Some(list) = &self.roles.cluster_list {
            list.set_has_scrape_jobs(roles::querier::has_scrape_jobs(&config));
        }
        if let Some(expected) = &self.roles.expected_receivers {
            expected.send_replace(config.remote_write.clone());
        }
        if let Some(ingester) = &self.roles.ingester
            && let Err(error) = roles::ingester::set_receivers(ingester, &config.remote_write)
        {
            return self.failed(anyhow!(error).context("remote_write"));
        }
        if let Err(error) = self.roles.set_dropped_series(&config) {
            return self.failed(error.into());
        }
        if let Some(scraper) = &self.roles.scraper {
            scraper.reload(config.scrape_configs.clone(), config.global.clone());
        }
        if let Some(ingester) = &self.roles.ingester {
            ingester.set_ha_pair_labels(config.norn.ha_pairs.clone().unwrap_or_default());
            ingester.set_push_relabel_rules(config.norn.push_relabel.as_deref().unwrap_or_default());
        }
        if let Some(list) = &self.roles.block_list {
            list.set_configured(config.norn.blocked_queries.as_deref().unwrap_or_default());
        }
        if let Some(log) = &self.roles.query_log {
            log.write_to(config.global.query_log.clone());
        }
        if let Some(reads) = &self.roles.remote_reads {
            reads.set(&config.remote_read);
        }
        self.tracer.set(&self.context, config.tracing.as_ref());
        if let (Some(ruler), Some(rules)) = (&self.roles.ruler, rules) {
            ruler.replace(rules);
        }
        if let Some(alarms) = &self.roles.hub_alarms {
            alarms.configure(&config);
        }
        if let Some(engine) = &self.roles.engine {
            engine.limit_cost(self.features.cost_limits(&config.global));
        }
        self.log_level = config.log_level;
        settings::set_log_level(config.log_level, self.usual_log_level);
        settings::report(&config);
        self.report.loaded(&config);
        if let Some(ingester) = &self.roles.ingester {
            ingester.set_limits(roles::ingester::series_limits(config.norn.limits.as_ref()));
            ingester.want_settings(self.report.given().request(&config));
        }
        self.global = config.global;
        self.jobs = config.scrape_configs;
        self.remote_write = config.remote_write;
        self.alerting = config.alerting;
        self.remote_read = config.remote_read;
        self.tracing = config.tracing;
        self.error = None;
        self.metrics.succeeded();
        info!(jobs = self.jobs.len(), "Completed loading of configuration file");
        Ok(())
    }

    fn failed(&mut self, error: anyhow::Error) -> ReloadResult {
        self.metrics.successful.set(0);
        let message = chain(&*error);
        self.report.refused(&message);
        if self.error.as_ref() != Some(&message) {
            error!(error = message, "invalid configuration file; keeping the previous configuration");
            self.error = Some(message);
        }
        Err(error)
    }
}
