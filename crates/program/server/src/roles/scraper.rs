//! The scraper of this process.

use std::path::Path;
use std::sync::Arc;

use ::scraper::{Scraper, ScraperConfig};
use cluster::MemberRole;
use config::ValueSources;
use config::discovery::KubernetesServer;
use discovery::DiscoveryError;
use discovery::kubernetes::ZoneLookup;
use route_table::RouteTable;
use session::SessionConfig;
use tracing::warn;

use super::{BuiltRole, RoleBuilder};
use crate::fatal::FatalError;
use crate::memory;
use crate::settings::ProcessMode;

pub(super) async fn build(builder: &RoleBuilder<'_>) -> Result<BuiltRole, FatalError> {
    let settings = &builder.settings.config;
    let mut zone = builder.settings.node.zone.clone();
    let mut uses_zones = !settings.norn.node.ignores_target_zones;
    let mut clusters = builder.clusters();
    if let Some(server) = own_api_server(builder.settings.mode) {
        match find_zone(&server, &builder.settings.node.name, &mut zone).await {
            Ok(()) if zone.is_empty() => {}
            Ok(()) => clusters = clusters.with_zones_of(server),
            Err(error) if uses_zones => {
                warn!(
                    %error,
                    "zones are not known, so all scrapers ignore them: let this one get its pod, and get, list and watch nodes"
                );
                uses_zones = false;
            }
            Err(_) => {}
        }
    }
    let member_zone = if uses_zones { zone.clone() } else { String::new() };
    let session =
        builder.session(SessionConfig { zone: member_zone, ..builder.session_config(MemberRole::Scraper) });
    let writer = builder.writer(&session);
    let is_alone = builder.settings.mode == ProcessMode::Role(MemberRole::Scraper);
    let config = ScraperConfig {
        global: settings.global.clone(),
        norn: Arc::new(settings.norn.clone()),
        tenants: builder.process.admission.tenants(),
        zone,
        clusters,
        series_bytes_max: usize::try_from(memory::for_scraped_series_bytes(is_alone)).unwrap_or(usize::MAX),
        bodies_bytes_max: memory::for_scraped_bodies_bytes() as usize,
        listed_bytes_max: (memory::for_listed_targets_bytes() as usize).min(ScraperConfig::LISTED_BYTES_MAX),
        waiting_samples_max: memory::for_waiting_samples_bytes(builder.settings.mode) as usize
            / ScraperConfig::WAITING_SAMPLE_BYTES,
        memory: storage::MemoryPool::within(u64::MAX, &builder.process.memory),
        asks_for_zstd: builder.settings.features.zstd_scrape(),
        reads_starts: builder.settings.features.start_zeros(),
        ..ScraperConfig::new(settings.scrape_configs.clone())
    };
    builder.expect_receivers(&session);
    let scraper = Scraper::build(config, builder.context, session, writer).await;
    let scraper = Arc::new(scraper.map_err(|error| FatalError::from_error("scraper", &error))?);
    builder.reloaded().scraper = Some(Arc::clone(&scraper));
    Ok(BuiltRole {
        http: RouteTable::default(),
        grpc: scraper.grpc_routes(),
        clusters: None,
        role: Box::new(scraper),
        ingester: None,
    })
}

/// Returns the API server of this process's pod, if it shares targets with other scrapers.
fn own_api_server(mode: ProcessMode) -> Option<KubernetesServer> {
    let variable = |name: &str| std::env::var(name).ok();
    let server = KubernetesServer::own(ValueSources { base_dir: Path::new("."), variable: &variable });
    (mode != ProcessMode::Standalone && server != KubernetesServer::NotInCluster).then_some(server)
}

/// Fills in the zone of a pod unless it is known, and checks that the zones of targets can be found.
async fn find_zone(server: &KubernetesServer, pod: &str, zone: &mut String) -> Result<(), DiscoveryError> {
    let lookup = ZoneLookup::connect(server).await?;
    if zone.is_empty() {
        *zone = lookup.zone_of_pod(pod).await?;
    }
    if zone.is_empty() { Ok(()) } else { lookup.check_nodes_are_listed().await }
}
