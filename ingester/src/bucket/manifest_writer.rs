//! Keeps the newest manifest current and intact. Runs on every ingester, but acts only while it leads the control group.
//!
//! Three loops run side by side: one writes a manifest after each change, one verifies the newest, and one deletes the pages
//! that no manifest needs.

use std::sync::Arc;
use std::time::Duration;

use cluster::ControlState;
use model::TimestampMs;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::ClusterBucket;
use super::fence::FenceError;
use super::manifest::ManifestScope;
use super::pages::{ManifestError, PageSweeper};
use super::verified::VerifiedObjects;

/// The pause after a failed write.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// While changes keep coming, as in an import, one manifest is written in this time.
const WRITE_INTERVAL: Duration = Duration::from_secs(10);
/// How many manifests are written at once after a quiet time.
const WRITE_BURST: u32 = 10;
/// How long a stop waits for the last manifest.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// How often the pages of manifests are swept. No manifest takes this long from its first page to its root.
const SWEEP_INTERVAL: Duration = Duration::from_secs(3600);
/// How often an ingester looks whether it has become the leader.
const LEADER_ROUND: Duration = Duration::from_secs(1);

/// The worker that writes the manifest to the bucket.
pub(super) struct ManifestWriter {
    pub(super) bucket: ClusterBucket,
}

impl ManifestWriter {
    /// Runs until shutdown.
    pub(super) async fn run(self, shutdown: CancellationToken) -> Result<(), crate::IngesterError> {
        let mut written = None;
        let work = futures::future::join3(
            self.write_changes(&mut written),
            self.verify_rounds(),
            self.sweep_rounds(),
        );
        shutdown.run_until_cancelled(Box::pin(work)).await;
        if written.is_some_and(|written| self.is_outdated(&written)) && self.is_in_charge() {
            let last =
                tokio::time::timeout(FLUSH_TIMEOUT, self.bucket.manifests.flush(ManifestScope::Lasting))
                    .await;
            debug!(is_written = matches!(last, Ok(Ok(_))), "final manifest flush at shutdown");
        }
        Ok(())
    }

    fn is_in_charge(&self) -> bool {
        self.bucket.control.is_leader() && self.bucket.feed.state().settings.is_some()
    }

    fn is_outdated(&self, written: &ControlState) -> bool {
        !written.is_same_for_recovery(&self.bucket.feed.state())
    }

    async fn write_changes(&self, written: &mut Option<Arc<ControlState>>) {
        let ClusterBucket { feed, manifests, metrics, .. } = &self.bucket;
        let mut states = feed.subscribe();
        let mut pace = WritePace::new(Instant::now());
        let mut recoverable = None;
        // The last time at which the bucket had the control state.
        let mut current_ms = None;
        loop {
            let state = states.borrow_and_update().clone();
            let mut has_failed = false;
            if self.is_in_charge() {
                let now_ms = TimestampMs::now();
                let is_current = written.as_ref().is_some_and(|written| !self.is_outdated(written));
                let may_write = written
                    .as_ref()
                    .is_none_or(|written| pace.allows(Instant::now()) || has_published(written, &state));
                if is_current {
                    current_ms = Some(now_ms);
                } else if may_write {
                    match manifests.flush(ManifestScope::Lasting).await {
                        Ok(manifest) => {
                            *written = Some(manifest);
                            current_ms = Some(now_ms);
                            pace.count(Instant::now());
                        }
                        Err(error) => {
                            warn!(error = service::chain(&error), "cannot write the manifest; retrying");
                            has_failed = true;
                        }
                    }
                }
                let series = recoverable.get_or_insert_with(|| metrics.recoverable_time("manifest"));
                series.set(current_ms.filter(|_| !manifests.is_damaged()));
            } else {
                recoverable = None;
            }
            if has_failed {
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            }
            tokio::select! {
                () = self.bucket.control.ticks().next(LEADER_ROUND) => {}
                changed = states.changed() => if changed.is_err() { return },
            }
        }
    }

    async fn verify_rounds(&self) {
        let mut verified = VerifiedObjects::default();
        let mut is_failing = false;
        loop {
            while !self.is_in_charge() {
                self.bucket.control.ticks().next(LEADER_ROUND).await;
            }
            let outcome = self.bucket.manifests.verify(&mut verified).await;
            if let Some(error) = outcome.as_ref().err().filter(|_| !is_failing) {
                warn!(error = service::chain(error), "cannot verify or repair the manifest; retrying");
            }
            is_failing = outcome.is_err();
            let pause = if is_failing { RETRY_PAUSE } else { self.bucket.config.verification_interval() };
            tokio::time::sleep(pause).await;
        }
    }

    async fn sweep_rounds(&self) {
        let mut sweeper = PageSweeper::default();
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            if self.is_in_charge()
                && let Err(error) = self.sweep_pages(&mut sweeper).await
            {
                warn!(
                    error = service::chain(&error),
                    "cannot delete old pages of manifests; retrying in an hour"
                );
            }
        }
    }

    async fn sweep_pages(&self, sweeper: &mut PageSweeper) -> Result<(), SweepError> {
        let view = self.bucket.fence.check().await?;
        if view.newest.is_none() {
            return Ok(());
        }
        sweeper.sweep(&*self.bucket.objects, &view.manifests).await.map_err(SweepError::Pages)
    }
}

/// Why the pages that no manifest needs were not deleted.
#[derive(Debug, thiserror::Error)]
enum SweepError {
    #[error(transparent)]
    Fence(#[from] FenceError),
    #[error(transparent)]
    Pages(ManifestError),
}

/// Returns whether a head has published a block since a manifest. That cannot wait: the head is about to drop the samples.
fn has_published(manifest: &ControlState, state: &ControlState) -> bool {
    let until = |of: &ControlState, shard| of.catalogue.published_until_ms(shard);
    state.shard_ids().any(|shard| until(state, shard) > until(manifest, shard))
}

/// A token bucket of [`WRITE_BURST`] writes that gains one each [`WRITE_INTERVAL`].
struct WritePace {
    full_at: Instant,
}

impl WritePace {
    fn new(now: Instant) -> Self {
        Self { full_at: now }
    }

    fn allows(&self, now: Instant) -> bool {
        self.full_at <= now + WRITE_INTERVAL * (WRITE_BURST - 1)
    }

    fn count(&mut self, now: Instant) {
        self.full_at = (self.full_at.max(now) + WRITE_INTERVAL).min(now + WRITE_INTERVAL * WRITE_BURST);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_changes_get_one_manifest_in_ten_seconds() {
        let began = Instant::now();
        let mut pace = WritePace::new(began);
        let mut written = Vec::new();
        for second in 0..40 {
            let now = began + Duration::from_secs(second);
            if pace.allows(now) {
                pace.count(now);
                written.push(second);
            }
        }
        assert_eq!(written, (0..=10).chain([20, 30]).collect::<Vec<_>>());
    }
}
