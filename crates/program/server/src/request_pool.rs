//! The memory that all incoming requests of this process share, and its metrics.

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use service::ServiceContext;
use storage::{MemoryAccount, RequestPool};

/// Creates the pool, and registers its metrics.
pub(crate) fn create(
    bytes_max: u64,
    account: &Arc<MemoryAccount>,
    context: &ServiceContext,
) -> Arc<RequestPool> {
    let pool = RequestPool::within(usize::try_from(bytes_max).unwrap_or(usize::MAX), account);
    let metrics = Box::new(RequestPoolMetrics(Arc::clone(&pool)));
    context.metrics().register(|registry| registry.register_collector(metrics));
    pool
}

#[derive(Debug)]
struct RequestPoolMetrics(Arc<RequestPool>);

impl Collector for RequestPoolMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let usage = self.0.usage();
        let held_bytes = usage.pooled_bytes + usage.outside_bytes.unwrap_or(0);
        for (name, help, bytes) in [
            ("norn_request_memory_bytes", "Bytes that incoming requests hold", held_bytes),
            ("norn_request_memory_max_bytes", "Bytes that all requests but one may hold", self.0.bytes_max()),
        ] {
            let gauge = ConstGauge::new(i64::try_from(bytes).unwrap_or(i64::MAX));
            gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)?;
        }
        let refusals = ConstCounter::new(usage.refusals);
        let help = "Requests that were refused for lack of memory";
        refusals.encode(encoder.encode_descriptor(
            "norn_request_memory_refusals",
            help,
            None,
            refusals.metric_type(),
        )?)
    }
}
