//! Checks the bucket before a cluster is bootstrapped on it.
//!
//! A bucket belongs to a cluster once the cluster has written its mark there, before its first manifest. If every disk is
//! empty, either that cluster is lost or the wrong bucket is configured. Only an operator knows which, and confirms a loss with
//! `norn recover bucket`, which writes a note next to the manifests. The note names one version and the owner's last heartbeat, so
//! it is void once that cluster shows any sign of life.

use std::sync::Arc;

use cluster::ControlState;
use futures::TryStreamExt;
use model::TimestampMs;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, PutPayload};

use crate::bucket::heartbeat;
use crate::bucket::owner::{self, BucketOwner, TakeoverError};
use crate::bucket::pages::{self, ManifestError, PAGES};

/// The prefix of manifests; each is named after the version of its control state.
pub(crate) const MANIFESTS: &str = "manifest";
/// The name of the mark, which saves listing an empty bucket.
pub(super) const MARK: &str = "cluster/founded";
/// The object that is written to find out whether the bucket accepts writes.
pub(super) const WRITE_PROBE: &str = "cluster/probe";
/// The name of the note.
const APPROVAL: &str = "recovery/approved";
/// The prefix of manifests and logs that an operator gave up.
const ABANDONED: &str = "abandoned";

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

/// Lists the manifests, oldest first.
pub(crate) async fn list_manifests(objects: &dyn ObjectStore) -> object_store::Result<Vec<ObjectMeta>> {
    let mut listed: Vec<ObjectMeta> = objects.list(Some(&Path::from(MANIFESTS))).try_collect().await?;
    listed.sort_by(|one, other| one.location.cmp(&other.location));
    Ok(listed)
}

pub(crate) async fn read_manifest(
    objects: &dyn ObjectStore,
    path: &Path,
) -> object_store::Result<ControlState> {
    match pages::read(objects, path, &Arc::default()).await {
        Ok(manifest) => Ok(Arc::unwrap_or_clone(manifest.state)),
        Err(ManifestError::Store(error)) => Err(error),
        Err(ManifestError::Damaged(reason)) => Err(object_store::Error::Generic {
            store: "manifest",
            source: format!("{path}: {reason}").into(),
        }),
    }
}

/// Writes the mark. Idempotent.
///
/// # Errors
/// Any error from the object store.
pub(crate) async fn mark(objects: &dyn ObjectStore, cluster: &str) -> object_store::Result<()> {
    objects.put(&Path::from(MARK), PutPayload::from(cluster.as_bytes().to_vec())).await.map(drop)
}

pub(super) async fn has_mark(objects: &dyn ObjectStore) -> object_store::Result<bool> {
    match objects.head(&Path::from(MARK)).await {
        Ok(_) => Ok(true),
        Err(object_store::Error::NotFound { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Checks that the bucket accepts writes. A cluster that could never publish a block would look well until its disks are full.
///
/// # Errors
/// Any error of the write.
pub(crate) async fn check_writable(objects: &dyn ObjectStore) -> object_store::Result<()> {
    let path = Path::from(WRITE_PROBE);
    objects.put(&path, PutPayload::from_static(b"probe")).await?;
    // A cluster works without the right to delete.
    drop(objects.delete(&path).await);
    Ok(())
}

/// Reads the newest manifest of a bucket.
///
/// # Errors
/// Any error from the object store; [`object_store::Error::Generic`] when the newest manifest is damaged.
pub async fn look(objects: &dyn ObjectStore) -> object_store::Result<BucketState> {
    if !has_mark(objects).await? {
        return Ok(BucketState::Nothing);
    }
    let Some(newest) = list_manifests(objects).await?.pop().map(|object| object.location) else {
        return Ok(BucketState::Nothing);
    };
    let state = read_manifest(objects, &newest).await?;
    let approved = is_approved(objects, state.version, BucketOwner::read(objects).await?.as_ref()).await?;
    Ok(BucketState::Lost { state: Box::new(state), approved })
}

fn approval(version: u64, owner: Option<&BucketOwner>) -> String {
    match owner {
        Some(owner) => format!("{version} {} {}", owner.generation, owner.heartbeat_ms.0),
        None => version.to_string(),
    }
}

/// Returns whether an operator approved a takeover of this manifest from this owner.
pub(crate) async fn is_approved(
    objects: &dyn ObjectStore,
    version: u64,
    owner: Option<&BucketOwner>,
) -> object_store::Result<bool> {
    let note = match objects.get(&Path::from(APPROVAL)).await {
        Err(object_store::Error::NotFound { .. }) => return Ok(false),
        found => found?.bytes().await?,
    };
    let last_heartbeat = match owner {
        Some(owner) => Some(heartbeat::read_last(objects, owner).await?),
        None => None,
    };
    Ok(note == approval(version, last_heartbeat.as_ref()))
}

/// Approves that a cluster with empty disks is restored from the manifest of a version.
/// It first waits for [`BucketOwner::heartbeat_timeout`], since the owner may be alive.
///
/// # Errors
/// [`TakeoverError::Alive`] if the owner sends a heartbeat meanwhile; any error from the object store.
pub async fn approve(objects: &dyn ObjectStore, version: u64) -> Result<(), TakeoverError> {
    let owner = owner::wait_until_dead(objects).await?;
    objects.put(&Path::from(APPROVAL), PutPayload::from(approval(version, owner.as_ref()))).await?;
    Ok(())
}

/// Gives the bucket to the next cluster that starts on disks of its own, whatever they hold: moves all manifests, their pages and shipped logs
/// to a prefix, which it returns. Blocks stay. Waits like [`approve`], and may be repeated.
///
/// # Errors
/// As for [`approve`].
pub async fn release(objects: &dyn ObjectStore) -> Result<String, TakeoverError> {
    let owner = owner::wait_until_dead(objects).await?;
    let prefix = format!("{ABANDONED}/{}", TimestampMs::now().0);
    let logs: Vec<ObjectMeta> = objects.list(Some(&Path::from(crate::shipping::LOGS))).try_collect().await?;
    let pages: Vec<ObjectMeta> = objects.list(Some(&Path::from(PAGES))).try_collect().await?;
    for object in logs.into_iter().chain(list_manifests(objects).await?).chain(pages) {
        let copy = Path::from(format!("{prefix}/{}", object.location));
        objects.copy(&object.location, &copy).await?;
        // S3 can report a failed copy in the body of a 200, which the library takes for a success.
        if objects.head(&copy).await?.size != object.size {
            let source = format!("{copy} is not a whole copy of {}", object.location).into();
            return Err(object_store::Error::Generic { store: "bucket", source }.into());
        }
        objects.delete(&object.location).await?;
    }
    // Also a bucket without an owner gets the record: it lets a cluster claim a bucket that lacks its blocks.
    let nobody = BucketOwner {
        generation: owner.as_ref().map_or(1, |owner| owner.generation + 1),
        uuid: None,
        heartbeat_ms: owner.as_ref().map_or_else(TimestampMs::now, |owner| owner.heartbeat_ms),
        heartbeat_interval_ms: 0,
        name: owner.map(|owner| owner.name).unwrap_or_default(),
    };
    if nobody.claim(objects).await? { Ok(prefix) } else { Err(TakeoverError::Alive(nobody.name)) }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::time::Duration;

    use cluster::{ClusterLevel, ClusterSettings, ControlCommand};
    use object_store::memory::InMemory;

    use super::*;

    pub(crate) fn bootstrapped(uuid: &str) -> ControlState {
        let settings = ClusterSettings {
            name: "test".to_owned(),
            uuid: uuid.to_owned(),
            external_labels: Default::default(),
            block_duration_ms: 1,
            out_of_order_window_ms: 0,
            shards: 1,
            replicas: 1,
            exemplars_max: 0,
            bootstrap_level: ClusterLevel::NEWEST,
            out_of_order_is_set: false,
            earlier_labels: None,
        };
        let mut state = ControlState::newest();
        state.apply(ControlCommand::Establish { settings, ingesters: Vec::new() });
        state
    }

    pub(crate) fn owner(generation: u64, uuid: &str, heartbeat_ms: TimestampMs) -> BucketOwner {
        let uuid = Some(uuid.to_owned());
        BucketOwner { generation, uuid, name: "test".to_owned(), heartbeat_ms, heartbeat_interval_ms: 10_000 }
    }

    #[tokio::test(start_paused = true)]
    async fn a_heartbeat_refuses_a_takeover_and_voids_an_approval() {
        let objects = InMemory::new();
        let interval = Duration::from_secs(10);
        // Its clock is behind, so the age of its heartbeat proves nothing.
        let living = owner(1, "living", TimestampMs::now().saturating_sub(120_000));
        assert!(living.claim(&objects).await.expect("memory"));
        assert!(!owner(1, "second", TimestampMs(0)).claim(&objects).await.expect("memory"));
        let mut writer = heartbeat::HeartbeatWriter::default();
        let late_heartbeat = async {
            tokio::time::sleep(interval * 2).await;
            writer.send(&objects, &living, interval).await.expect("memory");
        };
        let (refused, ()) = tokio::join!(approve(&objects, 7), late_heartbeat);
        assert!(matches!(refused, Err(TakeoverError::Alive(_))), "{refused:?}");
        approve(&objects, 7).await.expect("it is silent now");
        assert!(is_approved(&objects, 7, Some(&living)).await.expect("memory"));
        let path = Path::from("cluster/heartbeat/00000000000000000001/99999999999999999999.json");
        owner(1, "living", TimestampMs::now() + 10_000).write_to(&objects, &path).await.expect("memory");
        assert!(!is_approved(&objects, 7, Some(&living)).await.expect("memory"), "another heartbeat");
    }

    #[tokio::test]
    async fn the_newest_manifest_is_found_and_approved_once() {
        let objects = InMemory::new();
        assert!(matches!(look(&objects).await, Ok(BucketState::Nothing)));
        let put = async |version| {
            let mut state = ControlState::newest();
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
