//! Checks the bucket before a cluster is founded on it.
//!
//! A bucket belongs to a cluster once the cluster has written its mark there, before its first manifest. If every disk is
//! empty, either that cluster is lost or the wrong bucket is configured. Only an operator knows which, and confirms a loss with
//! `norn recover bucket`, which writes a note next to the manifests. The note names one version, so it approves no later one.

use cluster::ControlState;
use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutPayload};

/// The prefix of manifests; each is named after the version of its control state.
pub(crate) const MANIFESTS: &str = "manifest";
/// The name of the mark, which saves listing an empty bucket.
const MARK: &str = "cluster/founded";
/// The name of the note.
const APPROVAL: &str = "recovery/approved";

/// What a bucket holds.
#[derive(Debug)]
pub enum BucketState {
    /// No cluster's manifest.
    Nothing,
    /// The last manifest of a cluster.
    Lost {
        /// Control state from the manifest.
        state: Box<ControlState>,
        /// Whether an operator approved that a new cluster takes it over.
        approved: bool,
    },
}

/// Returns the name of the manifest of a version.
pub(crate) fn manifest_path(version: u64) -> Path {
    Path::from(format!("{MANIFESTS}/{version:020}.json"))
}

/// Writes the mark. Idempotent.
///
/// # Errors
/// Any error from the object store.
pub(crate) async fn mark(objects: &dyn ObjectStore, cluster: &str) -> object_store::Result<()> {
    objects.put(&Path::from(MARK), PutPayload::from(cluster.as_bytes().to_vec())).await.map(drop)
}

/// Reads the newest manifest of a bucket.
///
/// # Errors
/// Any error from the object store; [`object_store::Error::Generic`] when the newest manifest is damaged.
pub async fn look(objects: &dyn ObjectStore) -> object_store::Result<BucketState> {
    match objects.head(&Path::from(MARK)).await {
        Err(object_store::Error::NotFound { .. }) => return Ok(BucketState::Nothing),
        marked => drop(marked?),
    }
    let listed: Vec<_> = objects.list(Some(&Path::from(MANIFESTS))).try_collect().await?;
    let Some(newest) = listed.into_iter().map(|object| object.location).max() else {
        return Ok(BucketState::Nothing);
    };
    let bytes = objects.get(&newest).await?.bytes().await?;
    let state = ControlState::decode(&bytes).map_err(|reason| object_store::Error::Generic {
        store: "manifest",
        source: format!("{newest}: {reason}").into(),
    })?;
    let approved = match objects.get(&Path::from(APPROVAL)).await {
        Ok(note) => note.bytes().await?.as_ref() == state.version.to_string().as_bytes(),
        Err(object_store::Error::NotFound { .. }) => false,
        Err(error) => return Err(error),
    };
    Ok(BucketState::Lost { state: Box::new(state), approved })
}

/// Approves that a cluster with empty disks is restored from the manifest of a version.
///
/// # Errors
/// Any error from the object store.
pub async fn approve(objects: &dyn ObjectStore, version: u64) -> object_store::Result<()> {
    objects.put(&Path::from(APPROVAL), PutPayload::from(version.to_string().into_bytes())).await.map(drop)
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::*;

    #[tokio::test]
    async fn the_newest_manifest_is_found_and_approved_once() {
        let objects = InMemory::new();
        assert!(matches!(look(&objects).await, Ok(BucketState::Nothing)));
        let put = async |version| {
            let mut state = ControlState::default();
            state.version = version;
            objects.put(&manifest_path(version), PutPayload::from(state.encode())).await.expect("memory");
        };
        put(9).await;
        assert!(matches!(look(&objects).await, Ok(BucketState::Nothing)), "the mark comes first");
        mark(&objects, "c").await.expect("memory");
        put(10).await;
        let found = async || match look(&objects).await {
            Ok(BucketState::Lost { state, approved }) => (state.version, approved),
            other => panic!("{other:?}"),
        };
        assert_eq!(found().await, (10, false));
        approve(&objects, 10).await.expect("memory");
        assert_eq!(found().await, (10, true));
        put(11).await;
        assert_eq!(found().await, (11, false), "what came since was not approved");
        objects.put(&manifest_path(12), PutPayload::from_static(b"{")).await.expect("memory");
        assert!(look(&objects).await.is_err(), "a damaged manifest is no empty bucket");
    }
}
