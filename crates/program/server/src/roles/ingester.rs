//! The ingester of this process.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ::ingester::{DataDir, IngesterConfig, IngesterRole, LogConfig, OutdatedPodWatch, PushConfig};
use cluster::{ClusterSettings, MemberRole, SeriesLimits};
use config::discovery::KubernetesServer;
use config::{HttpAuthentication, SecretSource, ValueSources};
use discovery::kubernetes::OwnSet;
use http_client::StreamDialer;
use proto::guard::{KeylessCalls, OTLP_SERVICE};
use remote_write_client::{ReceiverClient, RemoteWriteError};
use session::SessionConfig;
use tonic::service::Routes;
use tracing::{info, warn};

use super::{BuiltRole, RoleBuilder};
use crate::fatal::FatalError;
use crate::settings::{GivenSettings, ProcessMode, ProcessSettings};
use crate::{access, listen, memory};

/// Names the file of a token with the right to change Norn's pods. That of a shared pod has none, since its scraper sends it to targets.
const TOKEN_VARIABLE: &str = "NORN_PODS_TOKEN_FILE";

pub(super) async fn build(builder: &RoleBuilder<'_>) -> Result<BuiltRole, FatalError> {
    let settings = builder.settings;
    let directory = match settings.mode {
        ProcessMode::Standalone => settings.data_dir.join("ingester"),
        ProcessMode::Role(_) => settings.data_dir.clone(),
    };
    let mut data = DataDir::open(&directory).map_err(FatalError::usage)?;
    treat_keyless(builder, &data)?;
    let early = builder.serve_early(::ingester::early_routes(&data));
    let own_set = own_set(settings).await?;
    watch_outdated_pod(builder, own_set.as_ref(), &data);
    let mut own = builder.session_config(MemberRole::Ingester);
    if let Some(set) = own_set.as_ref().filter(|_| own.zone.is_empty()) {
        own.zone = set.zone().await.unwrap_or_else(|error| {
            warn!(%error, "the zone of this node is not known; replicas of a shard may share it");
            String::new()
        });
    }
    let first = &settings.cluster.first_ingesters;
    let identity = ::ingester::admit(&mut data, &own, first, &builder.connector).await;
    let identity = identity.map_err(|error| FatalError::from_error("ingester", &error))?;
    drop(early);
    let session =
        builder.session(SessionConfig { disk_id: Some(data.disk_id()), claimed: Some(identity.node), ..own });
    let writer = builder.writer(&session);
    let norn = &settings.config.norn;
    let given = GivenSettings::from_settings(settings);
    let config = IngesterConfig {
        name: settings.node.name.clone(),
        first_ingesters: settings.cluster.first_ingesters.clone(),
        settings: cluster_settings(settings)?,
        objects: builder.objects(),
        last_test_write: builder.process.last_test_write.clone(),
        bucket: settings.bucket,
        lease: IngesterConfig::LEASE,
        forget_after: IngesterConfig::FORGET_AFTER,
        norn: Arc::new(norn.clone()),
        drain_on_stop: settings.cluster.drain_on_stop,
        own_set,
        series_max: IngesterConfig::SERIES_MAX,
        limits: series_limits(norn.limits.as_ref()),
        heads_bytes_max: norn.storage.heads_memory_bytes.unwrap_or_else(memory::for_heads_bytes),
        heads_ceiling_bytes: heads_ceiling_bytes(settings),
        memory: builder.process.memory.clone(),
        build_reserve_bytes: memory::for_builds_bytes(),
        // Requests and the shards' queues have limits of their own, so only the account needs to refuse.
        batch_pool: storage::RequestPool::within(usize::MAX, &builder.process.memory),
        series_labels_bytes_max: series_labels_bytes_max(settings),
        future_ms_max: IngesterConfig::FUTURE_MS_MAX,
        publish_grace: IngesterConfig::PUBLISH_GRACE,
        pushes: configure_pushes(builder),
        engine: builder.engine.clone(),
        log: LogConfig::default(),
    };
    let ingester = IngesterRole::build(config, identity, data, builder.context, session, writer).await;
    let ingester = Arc::new(ingester.map_err(|error| FatalError::from_error("ingester", &error))?);
    ingester.want_settings(given.request(&settings.config));
    // A file with an error was read without `remote_write`, which must not count as the removal of its receivers.
    if settings.ignored_error.is_none() {
        set_receivers(&ingester, &settings.config.remote_write)
            .map_err(|error| FatalError::usage(format!("remote_write: {error}")))?;
    }
    serve_otlp(builder, ingester.otlp_routes()).await?;
    builder.reloaded().ingester = Some(Arc::clone(&ingester));
    Ok(BuiltRole {
        http: ingester.http_routes(),
        grpc: Some(with_exporters(builder, &ingester)),
        clusters: None,
        role: Box::new(ingester.clone()),
        ingester: Some(ingester),
    })
}

/// Returns the services of the cluster's port, where exporters of OpenTelemetry are admitted as on their own.
fn with_exporters(builder: &RoleBuilder<'_>, ingester: &IngesterRole) -> Routes {
    let exporters = builder.process.admission.for_exporters(ingester.otlp_routes());
    let router = ingester.grpc_routes().into_axum_router();
    Routes::from(router.route_service(&format!("/{OTLP_SERVICE}/{{*rest}}"), exporters))
}

/// Gives an ingester the receivers of remote write.
pub(crate) fn set_receivers(
    ingester: &IngesterRole,
    configs: &[config::RemoteWrite],
) -> Result<(), RemoteWriteError> {
    ReceiverClient::for_all(configs, &StreamDialer::default()).map(|clients| ingester.set_receivers(clients))
}

fn configure_pushes(builder: &RoleBuilder<'_>) -> PushConfig {
    let settings = builder.settings;
    PushConfig {
        otlp: settings.config.otlp.clone(),
        ha_pairs: settings.config.norn.ha_pairs.clone().unwrap_or_default(),
        sample_interval: Duration::from_millis(settings.config.global.scrape_interval_ms),
        joins_pushes: settings.features.join_pushes(),
        request_pool: Arc::clone(&builder.process.request_pool),
        tenants: builder.process.admission.tenants(),
    }
}

/// Returns at how much memory heads take no samples. A low `heads_memory` does not lower it: existing series go on for as long
/// as the process has memory.
fn heads_ceiling_bytes(settings: &ProcessSettings) -> u64 {
    /// By default four fifths of the process's memory; the rest is for publishing.
    const CEILING_PERCENT: u64 = 160;
    let configured = settings.config.norn.storage.heads_memory_bytes.unwrap_or(0);
    (configured.max(memory::for_heads_bytes()) / 100).saturating_mul(CEILING_PERCENT)
}

fn series_labels_bytes_max(settings: &ProcessSettings) -> usize {
    match settings.config.norn.storage.series_labels_bytes {
        None => IngesterConfig::SERIES_LABELS_BYTES_MAX,
        Some(0) => usize::MAX,
        Some(bytes) => usize::try_from(bytes).unwrap_or(usize::MAX),
    }
}

/// Returns the limits of a configuration as the cluster keeps them.
pub(crate) fn series_limits(config: Option<&config::norn::SeriesLimits>) -> SeriesLimits {
    config.map_or_else(SeriesLimits::default, |config| SeriesLimits {
        label: config.label.clone(),
        series: config.series,
        overrides: config.overrides.clone(),
        total: config.series_total,
    })
}

/// Returns the settings for bootstrapping the cluster, in case this node bootstraps it.
fn cluster_settings(settings: &ProcessSettings) -> Result<ClusterSettings, FatalError> {
    let uuid = access::random_hex::<16>();
    Ok(ClusterSettings {
        name: settings.cluster.name.clone(),
        uuid: uuid.map_err(|error| FatalError::failed(error.to_string()))?,
        external_labels: settings.config.global.external_labels.clone(),
        block_duration_ms: settings.cluster.block_duration_ms as i64,
        out_of_order_window_ms: settings.cluster.out_of_order_window_ms as i64,
        shards: settings.cluster.shards,
        replicas: settings.cluster.replicas,
        exemplars_max: settings.cluster.exemplars_max,
        bootstrap_level: cluster::ClusterLevel::NEWEST,
        // The ingesters set this with their first report of the settings.
        out_of_order_is_set: false,
        earlier_labels: None,
    })
}

/// Decides about calls without the cluster key, as far as the disk knows.
fn treat_keyless(builder: &RoleBuilder<'_>, data: &DataDir) -> Result<(), FatalError> {
    if !data.requires_key() {
        // Members without a key may have to reach it before it can learn the control state.
        builder.guard.treat_keyless(KeylessCalls::Answered);
    } else if builder.settings.config.norn.cluster.key_file.is_none() {
        return Err(FatalError::usage("norn.cluster.key_file is missing: this cluster requires its key"));
    }
    Ok(())
}

/// Accepts OpenTelemetry metrics over gRPC, unless that would be a way around the rules of HTTP.
async fn serve_otlp(builder: &RoleBuilder<'_>, routes: Routes) -> Result<(), FatalError> {
    let RoleBuilder { settings, context, process, .. } = builder;
    let Some(otlp) = &settings.node.otlp else { return Ok(()) };
    if settings.access.web_config_file().is_some() && !process.admission.has_file() {
        info!("OTLP over gRPC has no authentication, so --web.config.file disables it: use OTLP over HTTP");
        return Ok(());
    }
    if process.admission.http.has_tls() {
        info!(
            "OTLP over gRPC has no TLS, so tls_server_config of --web.config.file disables it: use OTLP over HTTP"
        );
        return Ok(());
    }
    let routes = process.admission.for_exporters(routes);
    let listener = match listen::bind(&otlp.listen.address, otlp.listen.setting).await {
        Err(error) if otlp.is_usual => {
            info!(%error, "the default port for OTLP over gRPC is unavailable");
            return Ok(());
        }
        listener => listener?,
    };
    let shutdown = context.shutdown().cancelled_owned();
    context.spawn("opentelemetry server", proto::connect::serve_public(listener, routes, None, shutdown));
    Ok(())
}

/// Call it before the admission, in which further ingesters wait for the bootstrap.
fn watch_outdated_pod(builder: &RoleBuilder<'_>, own_set: Option<&Arc<OwnSet>>, data: &DataDir) {
    if let Some(set) = own_set {
        let watch = OutdatedPodWatch::new(Arc::clone(set), data);
        builder.context.spawn("outdated pod watch", watch.run(builder.context.shutdown()));
        let replacing = ingester::replace_broken_peers(Arc::clone(set), builder.context.shutdown());
        builder.context.spawn("watch of broken peers", replacing);
    }
}

/// Returns the StatefulSet that the settings name.
async fn own_set(settings: &ProcessSettings) -> Result<Option<Arc<OwnSet>>, FatalError> {
    let Some(name) = &settings.cluster.stateful_set else { return Ok(None) };
    let variable = |name: &str| std::env::var(name).ok();
    let mut server = KubernetesServer::own(ValueSources { base_dir: Path::new("."), variable: &variable });
    let to_error = |error| FatalError::usage(format!("--kubernetes.stateful-set: {error}"));
    let mut set = OwnSet::connect(&server, name, &settings.node.name).await.map_err(to_error)?;
    if let (KubernetesServer::Url { http, .. }, Some(file)) = (&mut server, variable(TOKEN_VARIABLE)) {
        let credentials = SecretSource::File(file.into());
        http.authentication =
            Some(HttpAuthentication::Credentials { scheme: "Bearer".to_owned(), credentials });
        set = set.changing_pods_as(&server).await.map_err(to_error)?;
    }
    Ok(Some(Arc::new(set)))
}
