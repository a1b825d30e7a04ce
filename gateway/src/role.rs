//! Assembles the gateway.

use std::sync::Arc;

use block::ObjectStoreReader;
use object_store::ObjectStore;
use promql::Engine;
use proto::connect::MESSAGE_BYTES_MAX;
use proto::store::store_server::StoreServer;
use service::ServiceContext;
use session::ClusterSession;
use tokio::sync::Semaphore;
use tonic::service::Routes;

use crate::blocks::OpenBlocks;
use crate::cache::{CacheDir, CachedReader, PageMemory};
use crate::catalogue::CatalogueCopy;
use crate::metered::MeteredReader;
use crate::metrics::{CacheMetrics, GatewayMetrics};
use crate::prefetch::PrefetchWorker;
use crate::quarantine::{self, DamageQuarantine};
use crate::store_health::StoreHealth;
use crate::store_service::StoreService;
use crate::{GatewayConfig, GatewayError};

/// The gateway role of a process.
pub struct Gateway {
    context: ServiceContext,
    service: StoreService,
    health: Arc<StoreHealth>,
    name: String,
    replicas: usize,
}

impl Gateway {
    /// Opens the cache. The session need not have joined yet. `engine` evaluates fragments of queries over blocks,
    /// within its own limits.
    ///
    /// If the cache directory is unusable, this is logged, and the gateway works without it.
    ///
    /// # Errors
    /// [`GatewayError`] when a limit is zero.
    pub async fn build(
        config: GatewayConfig,
        context: &ServiceContext,
        session: Arc<ClusterSession>,
        objects: Arc<dyn ObjectStore>,
        engine: Engine,
    ) -> Result<Self, GatewayError> {
        let name = session.config().name.clone();
        let catalogue = CatalogueCopy::new(async move { session.known().await.watch() });
        Self::over(config, context, catalogue, name, objects, engine).await
    }

    async fn over(
        config: GatewayConfig,
        context: &ServiceContext,
        catalogue: CatalogueCopy,
        name: String,
        objects: Arc<dyn ObjectStore>,
        engine: Engine,
    ) -> Result<Self, GatewayError> {
        if config.selects_in_flight_max == 0 {
            return Err(GatewayError::ZeroLimit { key: "selects_in_flight_max" });
        }
        let metrics = GatewayMetrics::default();
        metrics.set_limits(&config);
        context.metrics().register(|registry| metrics.register(registry));
        let cache = open_cache(&config, metrics.cache.clone()).await?;
        let health = Arc::new(StoreHealth::new(Arc::clone(&objects), metrics.store.up.clone()));
        let store =
            MeteredReader::new(ObjectStoreReader::new(objects), metrics.store.clone(), Arc::clone(&health));
        let pages = PageMemory::new(config.cache_memory_bytes);
        let reader = Arc::new(CachedReader::new(Arc::new(store), pages, cache, metrics.cache.clone()));
        // Pages give way before indexes, which take longer to load again.
        engine.memory().add_cache(&reader);
        let quarantine = DamageQuarantine::new(catalogue.clone(), metrics.damage.clone());
        let open_bytes_max = config.open_blocks_bytes_max;
        let blocks = Arc::new(OpenBlocks::new(reader, open_bytes_max, quarantine, metrics.blocks.clone()));
        engine.memory().add_cache(&blocks);
        let permits = || Arc::new(Semaphore::new(config.selects_in_flight_max.min(Semaphore::MAX_PERMITS)));
        let service = StoreService {
            catalogue,
            blocks,
            deletes: Arc::default(),
            selects: permits(),
            small_selects: permits(),
            rule_selects: permits(),
            grafana_rule_selects: permits(),
            select_bytes_max: config.select_bytes_max,
            select_series_max: config.select_series_max,
            metrics,
            engine,
        };
        Ok(Self {
            context: context.clone(),
            service,
            health,
            name,
            replicas: config.norn.gateway.replication_factor as usize,
        })
    }

    /// Returns the gRPC service.
    pub fn grpc_routes(&self) -> Routes {
        Routes::new(StoreServer::new(self.service.clone()).max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// Spawns the workers for prefetching, and for checking damaged parts and the store.
    pub fn start(&self) {
        let prefetch = PrefetchWorker {
            catalogue: self.service.catalogue.clone(),
            blocks: Arc::clone(&self.service.blocks),
            name: self.name.clone(),
            replicas: self.replicas,
        };
        self.context.spawn("block prefetch", prefetch.run(self.context.shutdown()));
        let recheck = quarantine::run(Arc::clone(&self.service.blocks), self.context.shutdown());
        self.context.spawn("block quarantine", recheck);
        self.context.spawn("bucket probe", Arc::clone(&self.health).run(self.context.shutdown()));
    }
}

async fn open_cache(
    config: &GatewayConfig,
    metrics: CacheMetrics,
) -> Result<Option<Arc<CacheDir>>, GatewayError> {
    let Some(dir) = config.cache_dir.clone() else { return Ok(None) };
    let path = dir.clone();
    let size = config.cache_size_bytes;
    let failures = metrics.write_failures.clone();
    let opened = tokio::task::spawn_blocking(move || CacheDir::open(&path, size, metrics)).await;
    match opened.map_err(GatewayError::Cache)? {
        Ok(cache) => Ok(Some(Arc::new(cache))),
        Err(error) => {
            failures.inc();
            tracing::warn!(path = %dir.display(), %error, "cache directory unusable; reading blocks without it");
            Ok(None)
        }
    }
}

#[cfg(test)]
mod tests;
