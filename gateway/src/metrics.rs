//! Metrics of the gateway.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

/// Seconds of one read from the object store: from a local disk to a slow bucket.
const READ_SECONDS_BUCKETS: [f64; 10] = [0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0, 30.0];

/// Label for the result of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct ResultLabel {
    pub(crate) result: &'static str,
}

/// Labels of gRPC requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct MethodLabel {
    pub(crate) method: &'static str,
    pub(crate) result: &'static str,
}

/// Metrics of the cache.
#[derive(Clone, Debug)]
pub(crate) struct CacheMetrics {
    reads: Family<ResultLabel, Counter>,
    /// Results of cache reads; each is a page or the data for opening a block.
    pub(crate) memory_hits: Counter,
    pub(crate) disk_hits: Counter,
    pub(crate) misses: Counter,
    /// Entries on disk with a wrong checksum; each is also a miss.
    pub(crate) corrupt: Counter,
    pub(crate) write_failures: Counter,
    pub(crate) evictions: Counter,
    pub(crate) entries: Gauge,
    pub(crate) bytes: Gauge,
    pub(crate) memory_bytes: Gauge,
}

impl Default for CacheMetrics {
    fn default() -> Self {
        let reads = Family::<ResultLabel, Counter>::default();
        let of = |result| reads.get_or_create(&ResultLabel { result }).clone();
        Self {
            memory_hits: of("memory"),
            disk_hits: of("disk"),
            misses: of("miss"),
            corrupt: of("corrupt"),
            reads,
            write_failures: Counter::default(),
            evictions: Counter::default(),
            entries: Gauge::default(),
            bytes: Gauge::default(),
            memory_bytes: Gauge::default(),
        }
    }
}

/// Metrics of reads from the object store.
#[derive(Clone, Debug)]
pub(crate) struct StoreMetrics {
    pub(crate) reads: Family<ResultLabel, Counter>,
    pub(crate) bytes: Counter,
    pub(crate) seconds: Histogram,
    pub(crate) up: Gauge,
}

impl Default for StoreMetrics {
    fn default() -> Self {
        let seconds = Histogram::new(READ_SECONDS_BUCKETS);
        Self { reads: Family::default(), bytes: Counter::default(), seconds, up: Gauge::default() }
    }
}

/// Metrics of open blocks.
#[derive(Clone, Debug, Default)]
pub(crate) struct BlockMetrics {
    /// Blocks opened, by result: `ok` or `failed`.
    pub(crate) opens: Family<ResultLabel, Counter>,
    pub(crate) open: Gauge,
    pub(crate) open_bytes: Gauge,
}

/// Labels of damage: file of the block, and kind of part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct DamageLabel {
    pub(crate) file: &'static str,
    pub(crate) part: &'static str,
}

/// Metrics of damaged blocks. Their names have no prefix, since alerts use them.
#[derive(Clone, Debug, Default)]
pub(crate) struct DamageMetrics {
    pub(crate) found: Family<DamageLabel, Counter>,
    pub(crate) blocks: Gauge,
}

/// All metrics of the gateway.
#[derive(Clone, Debug, Default)]
pub(crate) struct GatewayMetrics {
    pub(crate) cache: CacheMetrics,
    pub(crate) store: StoreMetrics,
    pub(crate) blocks: BlockMetrics,
    pub(crate) damage: DamageMetrics,
    pub(crate) requests: Family<MethodLabel, Counter>,
    pub(crate) series: Counter,
    pub(crate) chunk_bytes: Counter,
    pub(crate) selects_in_flight: Gauge,
}

impl GatewayMetrics {
    /// Registers all metrics under `norn_gateway`, except those of damage, and the limits beside what they limit.
    pub(crate) fn register(&self, registry: &mut Registry, config: &crate::GatewayConfig) {
        let damage = &self.damage;
        registry.register(
            "norn_block_damage",
            "Block reads that found corruption, by file and section",
            damage.found.clone(),
        );
        registry.register(
            "norn_blocks_quarantined",
            "Blocks that are known to be partly damaged",
            damage.blocks.clone(),
        );
        let own = registry.sub_registry_with_prefix("norn_gateway");
        let Self { cache, store, blocks, .. } = self;
        own.register("cache_reads", "Cache lookups, by the tier that served them", cache.reads.clone());
        own.register(
            "cache_write_failures",
            "Entries that could not be written",
            cache.write_failures.clone(),
        );
        own.register("cache_evictions", "Entries evicted from the cache", cache.evictions.clone());
        own.register("cache_entries", "Entries of the cache on disk", cache.entries.clone());
        own.register("cache_bytes", "Bytes of the cache on disk", cache.bytes.clone());
        let limit = fixed(config.cache_size_bytes);
        own.register("cache_limit_bytes", "Size limit of the disk cache in bytes", limit);
        own.register("cache_memory_bytes", "Bytes of pages in memory", cache.memory_bytes.clone());
        let limit = fixed(config.cache_memory_bytes);
        own.register("cache_memory_limit_bytes", "Size limit of the page cache in bytes", limit);
        own.register("store_reads", "Reads from the object store, by result", store.reads.clone());
        own.register(
            "store_up",
            "0 while the object store is unreachable and reads fail fast",
            store.up.clone(),
        );
        own.register("store_read_bytes", "Bytes read from the object store", store.bytes.clone());
        own.register("store_read_seconds", "Duration of reads from the object store", store.seconds.clone());
        own.register("block_opens", "Blocks opened, by result", blocks.opens.clone());
        own.register("open_blocks", "Blocks that are open", blocks.open.clone());
        own.register("open_blocks_bytes", "Memory of the blocks that are open", blocks.open_bytes.clone());
        let limit = fixed(config.open_blocks_bytes_max);
        own.register("open_blocks_limit_bytes", "Memory limit of open blocks", limit);
        own.register("requests", "gRPC requests, by method and result", self.requests.clone());
        own.register("selected_series", "Series returned by selects", self.series.clone());
        own.register("selected_chunk_bytes", "Bytes of chunks returned by selects", self.chunk_bytes.clone());
        own.register("selects_in_flight", "Selects in progress", self.selects_in_flight.clone());
        let limit = fixed(config.selects_in_flight_max as u64);
        own.register("selects_in_flight_limit", "Maximum number of concurrent selects", limit);
    }
}

fn fixed(value: u64) -> Gauge {
    let gauge = Gauge::default();
    gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
    gauge
}
