//! Writes the control state to the bucket, so that a bucket alone can rebuild a cluster.
//!
//! Each version is an object of its own, created only if absent, and the newest one is authoritative. So any ingester may write
//! one: the control group's leader does after a change, and a shard's leader before it ships entries that depend on a change. Old
//! versions are deleted after each write; one that cannot be deleted stays until the next, and holds nothing up.

use std::sync::Arc;
use std::time::Duration;

use cluster::ControlState;
use consensus::RaftGroup;
use control::ControlFeed;
use object_store::{ObjectStore, ObjectStoreExt, PutMode};
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, warn};

use super::founding::{self, manifest_path};
use super::ha_spans;
use super::pages::{self, PageSweeper};
use crate::bucket::FenceError;
use crate::bucket::fence::BucketFence;

/// How many versions stay in the bucket.
const VERSIONS_KEPT: usize = 10;
/// The pause after a failed write.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// While changes keep coming, as in an import, one manifest is written in this time.
const WRITE_INTERVAL: Duration = Duration::from_secs(10);
/// How many manifests are written at once after a quiet time.
const WRITE_BURST: u32 = 10;
/// How long a stop waits for the last manifest.
const STOP_PATIENCE: Duration = Duration::from_secs(2);
/// How often the pages of manifests are swept. No manifest takes this long from its first page to its root.
const SWEEP_INTERVAL: Duration = Duration::from_secs(3600);
/// How often an ingester looks whether it has become the leader.
const LEADER_ROUND: Duration = Duration::from_secs(1);

/// Which changes call for a manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ManifestScope {
    /// See [`ControlState::is_same_for_recovery`]; also new spans of HA pairs.
    Lasting,
    /// Those, and changes of pushed groups.
    WithPushed,
}

impl ManifestScope {
    fn is_same(self, manifest: &ControlState, state: &ControlState) -> bool {
        manifest.is_same_for_recovery(state)
            && ha_spans::begin_alike(&manifest.ha_pairs, &state.ha_pairs)
            && (self == Self::Lasting || manifest.pushed == state.pushed)
    }
}

/// The manifests in the bucket.
pub(crate) struct ManifestStore {
    objects: Arc<dyn ObjectStore>,
    fence: Arc<BucketFence>,
    /// The newest one that this process knows. Locked during a write.
    newest: Mutex<Option<Arc<ControlState>>>,
}

impl ManifestStore {
    pub(crate) fn new(objects: Arc<dyn ObjectStore>, fence: Arc<BucketFence>) -> Self {
        Self { objects, fence, newest: Mutex::default() }
    }

    /// Returns once the bucket has all that was committed before the call, with the manifest that has it. Sends the bucket no
    /// request if nothing has changed.
    pub(crate) async fn flush(&self, scope: ManifestScope) -> Result<Arc<ControlState>, FenceError> {
        let state = self.fence.current_state().await?;
        let mut newest = self.newest.lock().await;
        if let Some(known) = newest.as_ref().filter(|known| scope.is_same(known, &state)) {
            return Ok(known.clone());
        }
        let view = self.fence.check().await?;
        if let Some(found) = view.newest.as_ref().filter(|found| scope.is_same(&found.state, &view.state)) {
            return Ok(newest.insert(found.state.clone()).clone());
        }
        if newest.is_none() || view.manifests.is_empty() {
            let name = view.state.settings.as_ref().map_or("", |settings| settings.name.as_str());
            founding::mark(&*self.objects, name).await?;
        }
        let path = manifest_path(view.state.version);
        let bytes = pages::prepare(&*self.objects, &view.state, view.newest.as_ref()).await?;
        match self.objects.put_opts(&path, bytes, PutMode::Create.into()).await {
            Ok(_) | Err(object_store::Error::AlreadyExists { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        for old in view.manifests.iter().filter(|old| **old < path).rev().skip(VERSIONS_KEPT - 1) {
            match self.objects.delete(old).await {
                Ok(()) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => {
                    warn!(%error, "cannot delete an old manifest; retrying after the next one");
                    break;
                }
            }
        }
        Ok(newest.insert(view.state).clone())
    }

    async fn sweep_pages(&self, sweeper: &mut PageSweeper) -> Result<(), String> {
        let view = self.fence.check().await.map_err(|error| service::chain(&error))?;
        let Some(newest) = &view.newest else { return Ok(()) };
        let lost = sweeper.sweep(&*self.objects, &view.manifests, newest).await;
        let lost = lost.map_err(|error| service::chain(&error))?;
        if lost > 0 {
            error!(
                lost,
                "pages of the manifest were missing from the bucket, and are uploaded again; check its lifecycle rules"
            );
        }
        Ok(())
    }
}

/// Writes a manifest after each change; runs on every ingester but acts only while it is the leader.
pub(crate) struct ManifestWriter {
    pub(crate) group: RaftGroup,
    pub(crate) feed: Arc<ControlFeed>,
    pub(crate) manifests: Arc<ManifestStore>,
}

impl ManifestWriter {
    /// Runs until shutdown.
    pub(crate) async fn run(self, shutdown: CancellationToken) -> Result<(), crate::IngesterError> {
        let mut written = None;
        let work = futures::future::join(self.write_changes(&mut written), self.sweep_rounds());
        shutdown.run_until_cancelled(Box::pin(work)).await;
        if written.is_some_and(|written| self.is_outdated(&written)) && self.group.is_leader() {
            let last =
                tokio::time::timeout(STOP_PATIENCE, self.manifests.flush(ManifestScope::Lasting)).await;
            debug!(is_written = matches!(last, Ok(Ok(_))), "final manifest flush at shutdown");
        }
        Ok(())
    }

    async fn sweep_rounds(&self) {
        let mut sweeper = PageSweeper::default();
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            if self.group.is_leader()
                && let Err(error) = self.manifests.sweep_pages(&mut sweeper).await
            {
                warn!(error, "cannot delete old pages of manifests; retrying in an hour");
            }
        }
    }

    fn is_outdated(&self, written: &ControlState) -> bool {
        !written.is_same_for_recovery(&self.feed.state())
    }

    async fn write_changes(&self, written: &mut Option<Arc<ControlState>>) {
        let mut states = self.feed.subscribe();
        let mut pace = WritePace::new(Instant::now());
        loop {
            let state = states.borrow_and_update().clone();
            let is_due = written.as_ref().is_none_or(|written| {
                self.is_outdated(written) && (pace.allows(Instant::now()) || has_published(written, &state))
            });
            if is_due && state.settings.is_some() && self.group.is_leader() {
                match self.manifests.flush(ManifestScope::Lasting).await {
                    Ok(manifest) => {
                        *written = Some(manifest);
                        pace.count(Instant::now());
                    }
                    Err(error) => {
                        warn!(error = service::chain(&error), "cannot write the manifest; retrying");
                        tokio::time::sleep(RETRY_PAUSE).await;
                        continue;
                    }
                }
            }
            if matches!(tokio::time::timeout(LEADER_ROUND, states.changed()).await, Ok(Err(_))) {
                return;
            }
        }
    }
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
    use cluster::{ControlCommand, ShardMap};
    use object_store::memory::InMemory;
    use tokio::sync::watch;

    use super::*;
    use crate::bucket::founding::tests::founded;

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

    #[tokio::test]
    async fn only_changes_are_written_and_the_newest_ten_stay() {
        let objects: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let states = watch::Sender::new(Arc::new(founded("own")));
        let fence = Arc::new(BucketFence::of_member(objects.clone(), states.subscribe()));
        let mut expected = Vec::new();
        for shards in 1..=15 {
            // Each is a new process, which also deletes what the others wrote.
            let manifests = ManifestStore::new(objects.clone(), fence.clone());
            states.send_modify(|state| {
                let state = Arc::make_mut(state);
                state.shard_map = Arc::new(ShardMap::even(vec![Vec::new(); shards]));
                state.version += 1;
            });
            let version = manifests.flush(ManifestScope::Lasting).await.expect("memory").version;
            expected.push(manifest_path(version));
            let refused = ControlCommand::Drain { node: model::NodeId(9), draining: true };
            states.send_modify(|state| drop(Arc::make_mut(state).apply(refused)));
            assert_eq!(manifests.flush(ManifestScope::WithPushed).await.expect("memory").version, version);
        }
        let kept = founding::list_manifests(&*objects).await.expect("memory");
        assert_eq!(kept.into_iter().map(|object| object.location).collect::<Vec<_>>(), expected[5..]);
    }
}
