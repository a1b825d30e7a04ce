//! Keeps the status API, a metric and the log up to date on which settings are in force, and which are not.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use api::{DisplayedConfig, UnappliedSetting};
use cluster::{ClusterSettings, ControlState};
use discovery::Config;
use model::TimestampMs;
use model::time::format_duration_ms;
use parking_lot::{Mutex, RwLock};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use service::ServiceContext;
use session::ClusterSession;
use tracing::{info, warn};

use super::unapplied::{self, LoadedSettings, REASONS};
use crate::settings::{GivenSettings, ProcessSettings};

/// How long the ingesters may take to agree before that is logged: they reload one after the other.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(10);

service::metrics! {
    struct SettingsMetrics in "norn_config_settings" {
        /// Settings of this process that are not in force; the log and /api/v1/status/config name them
        not_applied: Family<[(&'static str, &'static str); 1], Gauge> = "not_applied",
    }
}

/// The report of one process.
pub(super) struct SettingsReport {
    /// `None` in a querier without a cluster.
    session: Option<Arc<ClusterSession>>,
    redacted: Arc<RwLock<DisplayedConfig>>,
    metrics: SettingsMetrics,
    memory: Mutex<ReportMemory>,
}

struct ReportMemory {
    settings: LoadedSettings,
    /// The cluster's settings at the last update.
    in_force: Option<Arc<ClusterSettings>>,
    logged: Vec<UnappliedSetting>,
}

impl SettingsReport {
    /// Reports the settings of the start, and spawns the worker that follows those of the cluster.
    pub(super) fn start(
        settings: &ProcessSettings,
        session: Option<Arc<ClusterSession>>,
        context: &ServiceContext,
    ) -> Arc<Self> {
        let metrics = SettingsMetrics::default();
        context.metrics().register(|registry| metrics.register(registry));
        let loaded = LoadedSettings {
            started: settings.config.clone(),
            current: settings.config.clone(),
            block_duration_flag_ms: settings.cluster.block_duration_flag_ms,
            mode: settings.mode,
            given: GivenSettings::from_settings(settings),
        };
        let memory = Mutex::new(ReportMemory { settings: loaded, in_force: None, logged: Vec::new() });
        let report = Arc::new(Self { session, redacted: Arc::clone(&settings.redacted), metrics, memory });
        report.loaded(&settings.config);
        if let Some(session) = report.session.clone() {
            let follow = Arc::clone(&report).follow(session);
            let shutdown = context.shutdown();
            context.spawn("settings in force", async move {
                shutdown.run_until_cancelled(follow).await;
                Ok::<(), Infallible>(())
            });
        }
        report
    }

    /// Returns whether the files say what they said when they were last loaded.
    pub(super) fn has(&self, config: &Config) -> bool {
        let current = &self.memory.lock().settings.current;
        (&config.redacted, &config.redacted_node, &config.norn)
            == (&current.redacted, &current.redacted_node, &current.norn)
    }

    /// Notes a configuration that was loaded.
    pub(super) fn loaded(&self, config: &Config) {
        self.memory.lock().settings.load(config.clone());
        self.update();
        let mut redacted = self.redacted.write();
        redacted.loaded_ms = TimestampMs::now();
        redacted.reload_error = None;
    }

    /// Returns which settings of the cluster the loaded configurations have given.
    pub(super) fn given(&self) -> GivenSettings {
        self.memory.lock().settings.given
    }

    /// Notes why a configuration was refused.
    pub(super) fn refused(&self, error: &str) {
        self.redacted.write().reload_error = Some(error.to_owned());
    }

    /// Notes why the Alertmanager's file was refused, or that it was not.
    pub(super) fn set_alertmanager_error(&self, error: Option<String>) {
        self.redacted.write().alertmanager_error = error;
    }

    async fn follow(self: Arc<Self>, session: Arc<ClusterSession>) {
        let mut states = session.known().await.watch();
        let mut ticks = tokio::time::interval(AGREEMENT_TIMEOUT);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut seen = Arc::<ControlState>::default();
        let mut waiting = Vec::new();
        let shared = session.shared_settings();
        let mut seen_keys = Vec::new();
        loop {
            let state = states.borrow_and_update().clone();
            let keys = shared.list_unapplied();
            if (&state.settings, &state.wanted_settings, &state.series_limits, &keys)
                != (&seen.settings, &seen.wanted_settings, &seen.series_limits, &seen_keys)
            {
                self.update();
            }
            seen = state;
            seen_keys = keys;
            tokio::select! {
                Ok(()) = states.changed() => {}
                () = shared.wait_until(|shared| shared.list_unapplied() != seen_keys) => {}
                _ = ticks.tick() => {
                    let before = std::mem::replace(&mut waiting, self.redacted.read().not_applied.clone());
                    self.memory.lock().log(waiting.iter().filter(|setting| before.contains(setting)));
                }
            }
        }
    }

    fn update(&self) {
        let mut memory = self.memory.lock();
        let known = self.session.as_ref().and_then(|session| session.known_state().ok());
        let state = known.as_deref();
        let mut not_applied = memory.settings.unapplied(state);
        if let Some(session) = &self.session {
            let keys = session.shared_settings().list_unapplied();
            not_applied
                .extend(keys.into_iter().map(|key| unapplied::describe_shared(key, session.config().role)));
        }
        for reason in REASONS {
            let count = not_applied.iter().filter(|setting| setting.reason == reason).count();
            self.metrics.not_applied.get_or_create(&[("reason", reason)]).set(count as i64);
        }
        memory.logged.retain(|setting| not_applied.contains(setting));
        memory.log(not_applied.iter().filter(|setting| setting.reason != unapplied::AGREEMENT));
        let settings = state.and_then(|state| state.settings.as_ref());
        let before = std::mem::replace(&mut memory.in_force, settings.cloned());
        if let Some(now) = settings.filter(|now| before.is_some_and(|before| before != **now)) {
            info!(
                external_labels = ?now.external_labels, former_labels = ?now.former_labels(),
                out_of_order_window_ms = now.out_of_order_window_ms, "the cluster's settings changed"
            );
        }
        let config = memory.settings.in_force(state);
        let flag = |settings: &Arc<ClusterSettings>| {
            ("storage.block-duration".to_owned(), format_duration_ms(settings.block_duration_ms as u64))
        };
        let mut redacted = self.redacted.write();
        redacted.yaml = config.yaml;
        redacted.jobs = config.jobs;
        redacted.not_applied = not_applied;
        redacted.former_labels =
            settings.map(|settings| settings.former_labels().to_vec()).unwrap_or_default();
        redacted.flags = BTreeMap::from_iter(settings.map(flag));
    }
}

impl ReportMemory {
    /// Logs each setting once.
    fn log<'a>(&mut self, settings: impl Iterator<Item = &'a UnappliedSetting>) {
        for setting in settings {
            if !self.logged.contains(setting) {
                warn!(key = setting.key, "setting not applied: {}", setting.message);
                self.logged.push(setting.clone());
            }
        }
    }
}
