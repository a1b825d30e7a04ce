//! The life cycle of a process: named workers, a shutdown token, and readiness.
//!
//! Invariants: every worker has a name and is tracked until it ends; a worker that fails or panics is logged once and
//! makes the process permanently not ready; after [`ServiceContext::stop`] was called the process is never ready again.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::error::Error;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt as _};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::http::HttpMetrics;
use crate::readiness::{ProcessReadiness, ReadyGate};
use crate::{MetricsRegistry, chain, process};

/// Maximum time that running requests may delay a shutdown.
const REQUESTS_DEADLINE: Duration = Duration::from_secs(2);

/// Shared by all parts of a process; clones are handles of the same process.
#[derive(Clone)]
pub struct ServiceContext {
    inner: Arc<ContextInner>,
}

struct ContextInner {
    role: &'static str,
    metrics: MetricsRegistry,
    http_metrics: HttpMetrics,
    readiness: Arc<ProcessReadiness>,
    /// Cancelled first: earlier requests are still answered while everything they need is running.
    closing: CancellationToken,
    requests: TaskTracker,
    shutdown: CancellationToken,
    tracker: TaskTracker,
    running: Mutex<BTreeMap<u64, Cow<'static, str>>>,
    next_worker: AtomicU64,
}

/// Removes a worker from the running ones however it ends, even if its task is dropped with the runtime.
struct RunningWorker {
    inner: Arc<ContextInner>,
    id: u64,
}

impl Drop for RunningWorker {
    fn drop(&mut self) {
        self.inner.running.lock().remove(&self.id);
    }
}

impl ServiceContext {
    /// Creates the context of a process with this role, and registers the metrics of the process.
    pub fn new(role: &'static str) -> Self {
        let metrics = MetricsRegistry::default();
        process::register(&metrics, role);
        let http_metrics = HttpMetrics::default();
        metrics.register(|registry| http_metrics.register(registry));
        Self {
            inner: Arc::new(ContextInner {
                role,
                metrics,
                http_metrics,
                readiness: Arc::default(),
                closing: CancellationToken::new(),
                requests: TaskTracker::new(),
                shutdown: CancellationToken::new(),
                tracker: TaskTracker::new(),
                running: Mutex::default(),
                next_worker: AtomicU64::new(0),
            }),
        }
    }

    /// Returns the role that this process runs.
    pub fn role(&self) -> &'static str {
        self.inner.role
    }

    /// Returns the process's metrics.
    pub fn metrics(&self) -> &MetricsRegistry {
        &self.inner.metrics
    }

    pub(crate) fn http_metrics(&self) -> &HttpMetrics {
        &self.inner.http_metrics
    }

    /// Returns the token that is cancelled when the process should end.
    pub fn shutdown(&self) -> CancellationToken {
        self.inner.shutdown.clone()
    }

    /// Returns the token that is cancelled when no new requests are accepted, and the tracker of running requests.
    pub(crate) fn requests(&self) -> (CancellationToken, &TaskTracker) {
        (self.inner.closing.clone(), &self.inner.requests)
    }

    /// Returns a closed gate: the process is ready only when every gate is open.
    pub fn gate(&self, what: impl Into<Cow<'static, str>>) -> ReadyGate {
        ReadyGate::new(Arc::clone(&self.inner.readiness), what.into())
    }

    /// Returns whether the process is ready for requests.
    ///
    /// # Errors
    /// The reasons why it is not, one message each.
    pub fn ready(&self) -> Result<(), Vec<String>> {
        self.inner.readiness.check()
    }

    /// Returns whether no worker has failed; a failed worker needs a restart of the process.
    ///
    /// # Errors
    /// The failures, one message each.
    pub fn healthy(&self) -> Result<(), Vec<String>> {
        self.inner.readiness.check_health()
    }

    /// Runs a worker until it ends by itself; it must end soon after [`ServiceContext::shutdown`] is cancelled.
    ///
    /// An error or a panic is logged and makes the process not ready with that reason; a normal return is fine at any
    /// time. Must be called within a tokio runtime.
    pub fn spawn<E>(
        &self,
        name: impl Into<Cow<'static, str>>,
        future: impl Future<Output = Result<(), E>> + Send + 'static,
    ) where
        E: Into<Box<dyn Error + Send + Sync>> + 'static,
    {
        self.spawn_boxed(name.into(), Box::pin(future.map_err(E::into)));
    }

    // Not generic, so that the runtime's code for a task is compiled once for all workers.
    fn spawn_boxed(
        &self,
        name: Cow<'static, str>,
        future: BoxFuture<'static, Result<(), Box<dyn Error + Send + Sync>>>,
    ) {
        let id = self.inner.next_worker.fetch_add(1, Ordering::Relaxed);
        self.inner.running.lock().insert(id, name.clone());
        let running = RunningWorker { inner: Arc::clone(&self.inner), id };
        self.inner.tracker.spawn(async move {
            let reason = match AssertUnwindSafe(future).catch_unwind().await {
                Ok(Ok(())) => None,
                Ok(Err(error)) => Some(chain(error.as_ref())),
                Err(panic) => Some(format!("panicked: {}", panic_text(panic.as_ref()))),
            };
            if let Some(reason) = reason {
                tracing::error!(worker = %name, error = %reason, "worker failed; process not ready");
                running.inner.readiness.fail(format!("{name}: {reason}"));
            }
        });
    }

    /// Returns the names of the workers that have not ended.
    pub fn running(&self) -> Vec<String> {
        self.inner.running.lock().values().map(ToString::to_string).collect()
    }

    /// Shuts down: becomes not ready, refuses new requests, waits briefly for running ones, cancels the workers, and
    /// waits up to `deadline` for them.
    ///
    /// Returns the names of the workers that did not end in time, after logging them.
    pub async fn stop(&self, deadline: Duration) -> Vec<String> {
        self.inner.readiness.stop();
        self.inner.closing.cancel();
        self.inner.requests.close();
        if tokio::time::timeout(REQUESTS_DEADLINE, self.inner.requests.wait()).await.is_err() {
            tracing::warn!("requests still running at shutdown");
        }
        self.inner.shutdown.cancel();
        self.inner.tracker.close();
        if tokio::time::timeout(deadline, self.inner.tracker.wait()).await.is_ok() {
            return Vec::new();
        }
        let pending = self.running();
        tracing::warn!(
            workers = %pending.join(", "),
            deadline_seconds = deadline.as_secs_f64(),
            "workers did not stop in time"
        );
        pending
    }
}

fn panic_text(panic: &(dyn std::any::Any + Send)) -> &str {
    let text = panic.downcast_ref::<&'static str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message")
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    async fn ended(context: &ServiceContext) {
        while !context.running().is_empty() {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn is_ready_when_every_gate_is_open() {
        let context = ServiceContext::new("test");
        assert_eq!(context.ready(), Ok(()));
        let log = context.gate("log");
        let peers = context.gate("peers");
        assert_eq!(context.ready(), Err(vec!["log: starting".into(), "peers: starting".into()]));
        log.open();
        peers.open();
        assert_eq!(context.ready(), Ok(()));
        log.close("disk is full");
        assert_eq!(context.ready(), Err(vec!["log: disk is full".into()]));
    }

    #[tokio::test]
    async fn a_failed_worker_leaves_the_process_not_ready() {
        let context = ServiceContext::new("test");
        context.spawn("fine", async { Ok::<(), io::Error>(()) });
        ended(&context).await;
        assert_eq!(context.ready(), Ok(()));
        context.spawn("broken", async { Err(io::Error::other("no disk")) });
        ended(&context).await;
        context.spawn("panics", async {
            assert!(std::hint::black_box(false), "this worker fails");
            Ok::<(), io::Error>(())
        });
        ended(&context).await;
        let reasons = context.ready().unwrap_err();
        assert_eq!(reasons, ["broken: no disk", "panics: panicked: this worker fails"]);
        assert_eq!(context.healthy(), Err(reasons));
    }

    #[tokio::test(start_paused = true)]
    async fn stop_waits_for_workers_and_names_who_is_pending() {
        let context = ServiceContext::new("test");
        let token = context.shutdown();
        context.spawn("polite", async move {
            token.cancelled().await;
            Ok::<(), io::Error>(())
        });
        context.spawn("stuck", std::future::pending::<Result<(), io::Error>>());
        assert_eq!(context.stop(Duration::from_secs(5)).await, ["stuck"]);
        assert_eq!(context.ready(), Err(vec!["shutting down".into()]));
        assert_eq!(context.healthy(), Ok(()));
    }
}
