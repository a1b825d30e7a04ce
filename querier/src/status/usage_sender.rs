//! Sends what this querier saw read to the control group, and reads the state from there.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use model::{ErrorReason, TimestampMs};
use session::{ClusterSession, SessionError};
use storage::StorageError;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::warn;
use usage::{UsageLog, UsageState};

use crate::metrics::QuerierMetrics;

/// A querier that is killed loses the first reads of at most this time.
const SEND_INTERVAL: Duration = Duration::from_secs(10);
/// How long a querier that stops waits for the control group.
const LAST_SEND_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct UsageSender {
    pub(crate) log: Arc<UsageLog>,
    session: Arc<ClusterSession>,
    metrics: QuerierMetrics,
    /// Held while notes are on their way, so that each is confirmed once.
    sending: Mutex<()>,
}

impl UsageSender {
    pub(crate) fn new(session: Arc<ClusterSession>, metrics: QuerierMetrics) -> Self {
        Self { log: Arc::default(), session, metrics, sending: Mutex::new(()) }
    }

    pub(crate) async fn run(self: Arc<Self>, shutdown: CancellationToken) -> Result<(), Infallible> {
        let work = async {
            self.session.wait_joined().await;
            let mut has_failed = false;
            loop {
                let sent = self.send().await;
                if let Err(error) = &sent {
                    self.metrics.usage_send_failures.inc();
                    if !has_failed {
                        warn!(%error, "cannot save which metrics were read; retrying");
                    }
                }
                has_failed = sent.is_err();
                tokio::time::sleep(SEND_INTERVAL).await;
            }
        };
        shutdown.run_until_cancelled(work).await;
        if !matches!(tokio::time::timeout(LAST_SEND_TIMEOUT, self.send()).await, Ok(Ok(()))) {
            warn!("stopping without having saved which metrics were read in the last seconds");
        }
        Ok(())
    }

    async fn send(&self) -> Result<(), SessionError> {
        let _sending = self.sending.lock().await;
        while let Some(notes) = self.log.next(TimestampMs::now()) {
            let lost = self.session.note_usage(&notes).await?;
            self.log.confirm(&notes);
            if lost > 0 || notes.has_lost {
                self.metrics.usage_overflows.inc();
                warn!(lost, "no room to note more metrics as read: usage reports unread ones as unknown");
            }
        }
        Ok(())
    }

    /// Returns the reads that concern some tenants, or all for none, including the latest of this process.
    pub(crate) async fn read_state(&self, tenants: Vec<String>) -> Result<UsageState, StorageError> {
        let read = async {
            self.send().await?;
            self.session.read_usage(tenants).await
        };
        read.await.map_err(|error| {
            StorageError::from_reason(error.kind(), ErrorReason::with_context("cannot read the usage", error))
        })
    }
}
