//! Shows in a metric and in the log whether the bucket accepts writes, long before a block is due.
//!
//! The bucket is probed at the start and after each failed write, until a probe passes.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use block::ObjectBucket;
use prometheus_client::metrics::gauge::Gauge;
use service::ServiceContext;
use tracing::{error, info, warn};

/// The least time between two probes.
const PROBE_PAUSE: Duration = Duration::from_secs(10);
/// A lasting failure is logged once in this many probes.
const PROBES_PER_LOG_LINE: u32 = 30;

service::metrics! {
    struct BucketMetrics in "norn_objstore" {
        /// Whether the bucket accepted the last test write, which is made at the start and after failed writes
        writable: Gauge = "writable",
    }
}

/// Watches the bucket until shutdown. `owner` names this process among those that use it.
pub(crate) fn start(bucket: Arc<ObjectBucket>, owner: String, context: &ServiceContext) {
    let metrics = BucketMetrics::default();
    context.metrics().register(|registry| metrics.register(registry));
    let shutdown = context.shutdown();
    context.spawn("object store probe", async move {
        shutdown.run_until_cancelled(watch(&bucket, &owner, &metrics.writable)).await;
        Ok::<(), Infallible>(())
    });
}

async fn watch(bucket: &ObjectBucket, owner: &str, writable: &Gauge) {
    let mut failures = 0u32;
    loop {
        let probed = bucket.probe(owner).await;
        writable.set(i64::from(probed.is_ok()));
        match probed {
            Ok(missing) => {
                if std::mem::take(&mut failures) > 0 {
                    info!("the object store accepts writes again");
                }
                missing.iter().for_each(|missing| warn!(%missing, "the object store lacks a capability"));
                tokio::join!(bucket.write_failed(), tokio::time::sleep(PROBE_PAUSE));
            }
            Err(error) => {
                if failures.is_multiple_of(PROBES_PER_LOG_LINE) {
                    let error = service::chain(&error);
                    error!(
                        error,
                        "cannot write to the object store; keeping blocks on local disk: run norn doctor"
                    );
                }
                failures += 1;
                tokio::time::sleep(PROBE_PAUSE).await;
            }
        }
    }
}
