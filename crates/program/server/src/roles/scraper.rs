//! The scraper of this process.

use std::sync::Arc;

use ::scraper::{Scraper, ScraperConfig};
use cluster::MemberRole;
use route_table::RouteTable;

use super::{BuiltRole, RoleBuilder};
use crate::fault::FatalError;
use crate::memory;
use crate::settings::ProcessMode;

pub(super) async fn build(builder: &RoleBuilder<'_>) -> Result<BuiltRole, FatalError> {
    let session = builder.session(builder.session_config(MemberRole::Scraper));
    let writer = builder.writer(&session);
    let settings = &builder.settings.config;
    let is_alone =
        builder.settings.mode == ProcessMode::Role(MemberRole::Scraper) || builder.settings.is_agent;
    let config = ScraperConfig {
        global: settings.global.clone(),
        norn: Arc::new(settings.norn.clone()),
        tenants: builder.place.admission.tenants(),
        clusters: builder.clusters(),
        remotes: builder.remotes()?,
        series_bytes_max: usize::try_from(memory::for_scraped_series_bytes(is_alone)).unwrap_or(usize::MAX),
        bodies_bytes_max: memory::for_scraped_bodies_bytes() as usize,
        stores_samples: !builder.settings.is_agent,
        asks_for_zstd: builder.settings.features.zstd_scrape(),
        ..ScraperConfig::new(settings.scrape_configs.clone())
    };
    let scraper = Scraper::build(config, builder.context, session, writer).await;
    let scraper = Arc::new(scraper.map_err(|error| FatalError::of("scraper", &error))?);
    builder.reloaded().scraper = Some(Arc::clone(&scraper));
    Ok(BuiltRole {
        http: RouteTable::default(),
        grpc: scraper.grpc_routes(),
        clusters: None,
        role: Box::new(scraper),
        ingester: None,
    })
}
