//! Notices an object store that has stopped answering, so that reads fail at once instead of waiting for their timeouts.
//!
//! A slow read proves nothing: it may be large. It only starts a probe, which asks for an object that does not exist.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use block::BlockError;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt as _};
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// A read that takes this long starts a probe.
const SLOW_READ: Duration = Duration::from_secs(2);
/// How long one probe may take.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
/// The pause between two probes.
const PROBE_PAUSE: Duration = Duration::from_millis(250);
/// How long neither probes nor reads must succeed for the store to count as down.
const DOWN_AFTER: Duration = Duration::from_secs(8);
const PROBE_KEY: &str = "probe";

/// Whether the store answers.
pub(crate) struct StoreHealth {
    store: Arc<dyn ObjectStore>,
    is_down: watch::Sender<bool>,
    suspected: Notify,
    /// Whether a read has succeeded since the last probe began.
    has_read: AtomicBool,
    up: Gauge,
}

impl StoreHealth {
    pub(crate) fn new(store: Arc<dyn ObjectStore>, up: Gauge) -> Self {
        up.set(1);
        Self {
            store,
            is_down: watch::Sender::new(false),
            suspected: Notify::new(),
            has_read: AtomicBool::new(false),
            up,
        }
    }

    /// Runs a read of an object, unless the store is down or goes down meanwhile.
    pub(crate) async fn guard<T>(
        &self,
        key: &str,
        read: impl Future<Output = Result<T, BlockError>>,
    ) -> Result<T, BlockError> {
        let mut is_down = self.is_down.subscribe();
        let down = async {
            // The sender is in `self`, so this ends only when the store is down.
            while timeout(SLOW_READ, is_down.wait_for(|is_down| *is_down)).await.is_err() {
                self.suspected.notify_one();
            }
        };
        tokio::select! {
            biased;
            () = down => {
                let source = "the bucket does not answer, so reads fail until it does".into();
                let source = object_store::Error::Generic { store: "bucket", source };
                Err(BlockError::Store { operation: "reading", object: key.to_owned(), source })
            }
            read = read => read.inspect(|_| self.has_read.store(true, Ordering::Relaxed)),
        }
    }

    /// Probes the store whenever a read is slow, until shutdown.
    pub(crate) async fn run(self: Arc<Self>, shutdown: CancellationToken) -> Result<(), Infallible> {
        let watch = async {
            loop {
                self.suspected.notified().await;
                let since = Instant::now();
                while !self.responds().await {
                    if since.elapsed() >= DOWN_AFTER && !self.is_down.send_replace(true) {
                        self.up.set(0);
                        warn!("bucket unreachable; uncached reads fail fast");
                    }
                    sleep(PROBE_PAUSE).await;
                }
                if self.is_down.send_replace(false) {
                    self.up.set(1);
                    info!("bucket reachable again");
                }
                sleep(SLOW_READ).await;
            }
        };
        shutdown.run_until_cancelled(watch).await;
        Ok(())
    }

    async fn responds(&self) -> bool {
        self.has_read.store(false, Ordering::Relaxed);
        let probe = timeout(PROBE_TIMEOUT, self.store.head(&Path::from(PROBE_KEY))).await;
        // "Not found" and "forbidden" are answers.
        !matches!(probe, Err(_) | Ok(Err(object_store::Error::Generic { .. })))
            || self.has_read.load(Ordering::Relaxed)
    }
}
