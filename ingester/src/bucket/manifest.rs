//! Writes the control state to the bucket, so that a bucket alone can rebuild a cluster.
//!
//! Each version is an object of its own, created only if absent, and the newest one is authoritative. So any ingester may write
//! one: the control group's leader does after a change, and a shard's leader before it ships entries that depend on a change. Old
//! versions are deleted after each write; one that cannot be deleted stays until the next, and holds nothing up.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster::ControlState;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode};
use tokio::sync::Mutex;
use tracing::warn;

use super::FenceError;
use super::bootstrap::{self, MANIFESTS, MARK, manifest_path};
use super::fence::{BucketFence, BucketView};
use super::ha_spans;
use super::metrics::BucketMetrics;
use super::pages::{self, StoredManifest};
use super::verified::VerifiedObjects;

/// How many versions stay in the bucket.
const VERSIONS_KEPT: usize = 10;

/// Which changes call for a manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ManifestScope {
    /// See [`ControlState::is_same_for_recovery`]; also new spans of HA pairs.
    Lasting,
    /// Those, and changes of pushed groups.
    WithPushed,
    /// Those of [`ManifestScope::Lasting`], and each change of an HA pair.
    WithHaPairs,
}

impl ManifestScope {
    fn is_same(self, manifest: &ControlState, state: &ControlState) -> bool {
        let is_rest_same = match self {
            Self::Lasting => true,
            Self::WithPushed => manifest.pushed == state.pushed,
            Self::WithHaPairs => manifest.ha_pairs == state.ha_pairs,
        };
        is_rest_same
            && manifest.is_same_for_recovery(state)
            && ha_spans::begin_alike(&manifest.ha_pairs, &state.ha_pairs)
    }
}

/// The manifests in the bucket.
pub(crate) struct ManifestStore {
    objects: Arc<dyn ObjectStore>,
    fence: Arc<BucketFence>,
    /// The newest one that this process knows. Locked during a write.
    newest: Mutex<Option<Arc<ControlState>>>,
    is_damaged: AtomicBool,
    metrics: BucketMetrics,
}

impl ManifestStore {
    pub(crate) fn new(
        objects: Arc<dyn ObjectStore>,
        fence: Arc<BucketFence>,
        metrics: BucketMetrics,
    ) -> Self {
        Self { objects, fence, newest: Mutex::default(), is_damaged: AtomicBool::new(false), metrics }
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
            self.mark(&view.state).await?;
        }
        let path = manifest_path(view.state.version);
        let bytes = pages::prepare(&*self.objects, &view.state, view.newest.as_ref()).await?;
        // A manifest of this version that does not have its state is damaged.
        let mode = if view.manifests.contains(&path) { PutMode::Overwrite } else { PutMode::Create };
        match self.objects.put_opts(&path, bytes, mode.into()).await {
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

    /// Reads the newest manifest as a recovery would, and writes again what is missing or damaged.
    pub(super) async fn verify(&self, verified: &mut VerifiedObjects) -> Result<(), FenceError> {
        let known = self.newest.lock().await.clone();
        self.fence.forget_manifest();
        let view = self.fence.check().await?;
        if let Some(reason) = root_damage(&view, known.as_deref()) {
            self.report_damage(view.manifests.last().unwrap_or(&Path::from(MANIFESTS)), reason);
        }
        if let Some(newest) = &view.newest {
            for damaged in pages::find_damaged(&*self.objects, newest, verified).await? {
                self.report_damage(&pages::page_path(&damaged.name), &damaged.reason);
                pages::put_page(&*self.objects, damaged.name, damaged.page).await?;
            }
            if !bootstrap::has_mark(&*self.objects).await? {
                self.report_damage(&Path::from(MARK), "it is missing");
                self.mark(&view.state).await?;
            }
        }
        // A manifest has no checksum. This compares it with the control state, and replaces it if they differ.
        *self.newest.lock().await = None;
        self.flush(ManifestScope::Lasting).await?;
        self.is_damaged.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Returns whether damage was found that is not repaired yet.
    pub(super) fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    fn report_damage(&self, object: &Path, reason: &str) {
        self.is_damaged.store(true, Ordering::Relaxed);
        self.metrics.report_damage(object, reason);
    }

    async fn mark(&self, state: &ControlState) -> object_store::Result<()> {
        bootstrap::mark(&*self.objects, state.settings.as_ref().map_or("", |settings| &settings.name)).await
    }
}

/// Returns what is wrong with the newest manifest, apart from its pages. `known` was in the bucket before the view was taken.
fn root_damage(view: &BucketView, known: Option<&ControlState>) -> Option<&'static str> {
    let Some(StoredManifest { state: found, .. }) = &view.newest else {
        return (known.is_some() || !view.manifests.is_empty()).then_some("it is missing or unreadable");
    };
    let known = known?;
    if found.version < known.version {
        return Some("a later manifest is missing");
    }
    (found.version == known.version && !found.is_same_for_recovery(known))
        .then_some("its content has changed")
}

#[cfg(test)]
mod tests {
    use cluster::{ControlCommand, ShardMap};
    use object_store::memory::InMemory;
    use tokio::sync::watch;

    use super::*;
    use crate::bucket::bootstrap::BucketState;
    use crate::bucket::bootstrap::tests::bootstrapped;
    use crate::bucket::pages::tests::large_state;

    #[tokio::test]
    async fn whatever_a_recovery_could_not_read_is_written_again() {
        let objects: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let state = large_state();
        let fence = Arc::new(BucketFence::for_member(objects.clone(), watch::channel(state.clone()).1));
        let manifests = ManifestStore::new(objects.clone(), fence.clone(), BucketMetrics::default());
        let mut verified = VerifiedObjects::default();
        manifests.verify(&mut verified).await.unwrap();
        let is_recoverable = async || match bootstrap::look(&*objects).await {
            Ok(BucketState::Lost { state: found, .. }) => *found == *state,
            _ => false,
        };
        let root = manifest_path(state.version);
        let page = pages::page_path(&fence.check().await.unwrap().newest.unwrap().pages[3]);
        let text =
            String::from_utf8(objects.get(&root).await.unwrap().bytes().await.unwrap().to_vec()).unwrap();
        let cases = [
            (&page, Some("{}".to_owned())),
            (&page, None),
            (&root, Some("?".to_owned())),
            (&root, Some(text.replace("\"replicas\":1", "\"replicas\":7"))),
            (&root, None),
            (&Path::from(MARK), None),
        ];
        for (earlier, (path, content)) in (0..).zip(cases) {
            manifests.verify(&mut verified).await.unwrap();
            assert_eq!(manifests.metrics.damaged_objects.get(), earlier, "nothing is damaged now");
            match content {
                Some(content) => drop(objects.put(path, content.into()).await.unwrap()),
                None => objects.delete(path).await.unwrap(),
            }
            assert!(!is_recoverable().await, "case {earlier}");
            manifests.verify(&mut verified).await.unwrap();
            assert!(is_recoverable().await && !manifests.is_damaged(), "case {earlier}");
            assert_eq!(manifests.metrics.damaged_objects.get(), earlier + 1);
        }
    }

    #[tokio::test]
    async fn only_changes_are_written_and_the_newest_ten_stay() {
        let objects: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let states = watch::Sender::new(Arc::new(bootstrapped("own")));
        let fence = Arc::new(BucketFence::for_member(objects.clone(), states.subscribe()));
        let mut expected = Vec::new();
        for shards in 1..=15 {
            // Each is a new process, which also deletes what the others wrote.
            let manifests = ManifestStore::new(objects.clone(), fence.clone(), BucketMetrics::default());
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
        let kept = bootstrap::list_manifests(&*objects).await.expect("memory");
        assert_eq!(kept.into_iter().map(|object| object.location).collect::<Vec<_>>(), expected[5..]);
    }
}
