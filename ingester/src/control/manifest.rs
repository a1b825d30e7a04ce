//! Writes the control state to the bucket at each change of blocks or shards, so that a bucket alone can rebuild a cluster.
//!
//! Each version is an object of its own, created only if absent: two leaders that overlap cannot overwrite one another, and the
//! newest version is authoritative. Old versions are deleted when newer ones are safe; one that cannot be deleted stays until a
//! later try, and holds nothing up.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster::ControlState;
use consensus::RaftGroup;
use object_store::{ObjectStore, ObjectStoreExt, PutMode, PutOptions, PutPayload};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::feed::ControlFeed;
use super::founding::{self, manifest_path};

/// How many versions stay in the bucket.
const VERSIONS_KEPT: usize = 10;
/// The pause after a failed write or delete.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The writer of manifests; runs on every ingester but acts only while it is the leader.
pub(crate) struct ManifestWriter {
    pub(crate) group: RaftGroup,
    pub(crate) feed: Arc<ControlFeed>,
    pub(crate) objects: Arc<dyn ObjectStore>,
}

impl ManifestWriter {
    /// Runs until shutdown.
    pub(crate) async fn run(self, shutdown: CancellationToken) -> Result<(), crate::IngesterError> {
        let mut states = self.feed.subscribe();
        let mut written: Option<Arc<ControlState>> = None;
        let mut manifests = WrittenManifests::default();
        loop {
            let state = states.borrow_and_update().clone();
            let is_old = |written: &Arc<ControlState>| {
                written.catalogue == state.catalogue
                    && written.settings == state.settings
                    && written.retention == state.retention
                    && written.shard_map.runs == state.shard_map.runs
            };
            let news = !written.as_ref().is_some_and(is_old);
            let mut is_done = true;
            if news && state.settings.is_some() && self.group.is_leader() {
                match manifests.write(&*self.objects, &state).await {
                    Ok(()) => written = Some(state.clone()),
                    Err(error) => {
                        warn!(%error, "manifest not written; trying again");
                        is_done = false;
                    }
                }
            }
            if let Err(error) = manifests.delete_old(&*self.objects).await {
                warn!(%error, "old manifest not deleted; trying again");
                is_done = false;
            }
            let pause = async {
                match is_done {
                    true => std::future::pending().await,
                    false => tokio::time::sleep(RETRY_PAUSE).await,
                }
            };
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = pause => {}
                changed = states.changed() => if changed.is_err() { return Ok(()) },
            }
        }
    }
}

/// The versions that this process has written and not deleted.
#[derive(Default)]
struct WrittenManifests(BTreeSet<u64>);

impl WrittenManifests {
    async fn write(&mut self, objects: &dyn ObjectStore, state: &ControlState) -> object_store::Result<()> {
        if self.0.is_empty() {
            let name = state.settings.as_ref().map_or("", |settings| settings.name.as_str());
            founding::mark(objects, name).await?;
        }
        let options = PutOptions { mode: PutMode::Create, ..PutOptions::default() };
        let bytes = PutPayload::from(state.encode());
        match objects.put_opts(&manifest_path(state.version), bytes, options).await {
            Ok(_) | Err(object_store::Error::AlreadyExists { .. }) => {}
            Err(error) => return Err(error),
        }
        self.0.insert(state.version);
        Ok(())
    }

    /// Deletes all but the newest versions.
    async fn delete_old(&mut self, objects: &dyn ObjectStore) -> object_store::Result<()> {
        while let Some(version) = self.too_old() {
            match objects.delete(&manifest_path(version)).await {
                Ok(()) | Err(object_store::Error::NotFound { .. }) => {
                    self.0.remove(&version);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns the oldest version when there are more than are kept.
    fn too_old(&self) -> Option<u64> {
        self.0.first().copied().filter(|_| self.0.len() > VERSIONS_KEPT)
    }
}

#[cfg(test)]
mod tests {
    use futures::TryStreamExt;
    use object_store::memory::InMemory;
    use object_store::path::Path;

    use super::*;

    #[tokio::test]
    async fn the_newest_manifests_survive_an_outage_of_deletes() {
        let objects = InMemory::new();
        let mut manifests = WrittenManifests::default();
        let mut state = ControlState::default();
        for version in 1..=30 {
            state.version = version;
            // A version may be written again, as after an answer that was lost.
            for _ in 0..3 {
                manifests.write(&objects, &state).await.expect("memory");
            }
            assert_ne!(manifests.too_old(), Some(version));
            if !(12..25).contains(&version) {
                manifests.delete_old(&objects).await.expect("memory");
            }
        }
        let kept: Vec<_> =
            objects.list(Some(&Path::from(founding::MANIFESTS))).try_collect().await.expect("memory");
        let mut kept: Vec<Path> = kept.into_iter().map(|object| object.location).collect();
        kept.sort();
        assert_eq!(kept, (21..=30).map(manifest_path).collect::<Vec<_>>());
    }
}
