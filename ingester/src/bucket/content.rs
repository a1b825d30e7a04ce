//! Reads and writes manifests, and looks for blocks, in a bucket that no running cluster of this process uses: for backups,
//! verification and bootstrap.

use cluster::ControlState;
use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};

use super::bootstrap::{self, MANIFESTS, manifest_path};

/// The prefix of all block keys.
pub const BLOCKS: &str = "b";

/// Returns whether the bucket has an object below a prefix. Costs one request.
///
/// # Errors
/// Any error from the object store.
pub async fn has_objects(objects: &dyn ObjectStore, prefix: &str) -> object_store::Result<bool> {
    Ok(objects.list(Some(&Path::from(prefix))).try_next().await?.is_some())
}

/// Returns the manifests with their versions, oldest first.
///
/// # Errors
/// Any error from the object store.
pub async fn manifests(objects: &dyn ObjectStore) -> object_store::Result<Vec<(u64, ObjectMeta)>> {
    let listed: Vec<ObjectMeta> = objects.list(Some(&Path::from(MANIFESTS))).try_collect().await?;
    let versioned = |object: ObjectMeta| {
        let version = object.location.filename()?.strip_suffix(".json")?.parse().ok()?;
        Some((version, object))
    };
    let mut manifests: Vec<(u64, ObjectMeta)> = listed.into_iter().filter_map(versioned).collect();
    manifests.sort_by_key(|(version, _)| *version);
    Ok(manifests)
}

/// Reads the manifest of a version.
///
/// # Errors
/// Any error from the object store; [`object_store::Error::Generic`] when the manifest is damaged.
pub async fn read_manifest(objects: &dyn ObjectStore, version: u64) -> object_store::Result<ControlState> {
    bootstrap::read_manifest(objects, &manifest_path(version)).await
}

/// Reads the newest manifest; `None` if there is none.
///
/// # Errors
/// As [`read_manifest`].
pub async fn newest_manifest(objects: &dyn ObjectStore) -> object_store::Result<Option<ControlState>> {
    match manifests(objects).await?.last() {
        Some((version, _)) => read_manifest(objects, *version).await.map(Some),
        None => Ok(None),
    }
}

/// Writes a manifest as one object, so that a cluster can be recovered from the bucket.
///
/// # Errors
/// Any error from the object store.
pub async fn write_manifest(objects: &dyn ObjectStore, state: &ControlState) -> object_store::Result<()> {
    bootstrap::mark(objects, state.settings.as_ref().map_or("", |settings| settings.name.as_str())).await?;
    objects
        .put(&manifest_path(state.version), super::pages::encode_whole(state.clone().into()).await)
        .await
        .map(drop)
}
