//! The record that names the bucket's owner.
//!
//! Each generation is an object of its own, created only if absent, so two clusters cannot both get it. That is the one condition
//! that S3, MinIO and a directory all have. The highest generation owns the bucket, and shows by a heartbeat that it is
//! running. Records are never deleted. `docs/formats/bucket-state.md` specifies them.

use std::time::Duration;

use futures::TryStreamExt;
use model::TimestampMs;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode, PutPayload};
use serde::{Deserialize, Serialize};

use super::{heartbeat, refusals};

const OWNERS: &str = "cluster/owner";
/// How many heartbeats must be missing before the owner counts as dead.
pub(super) const HEARTBEATS_MISSED: u32 = 3;
/// A heartbeat of this age is stale even if the clocks differ, so nobody waits for the next.
const STALE_AFTER_MS: i64 = 600_000;
/// How often a takeover looks for the next heartbeat.
const LOOK_PAUSE: Duration = Duration::from_millis(500);

/// One generation of ownership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketOwner {
    /// Grows by one with each owner, from 1.
    pub generation: u64,
    /// Uuid of the cluster; `None` if an operator released the bucket to the next cluster that starts.
    pub uuid: Option<String>,
    /// Name of the cluster, for people.
    pub name: String,
    /// Wall clock when this was written.
    pub heartbeat_ms: TimestampMs,
    /// Time between two heartbeats.
    pub heartbeat_interval_ms: u64,
}

/// Why a bucket cannot be taken from its owner.
#[derive(Debug, thiserror::Error)]
pub enum TakeoverError {
    /// The owner sent a heartbeat just now.
    #[error(
        "cluster {0:?} is running and owns this bucket: stop its ingesters first, or for a drill start a cluster with --storage.read-only-bucket"
    )]
    Alive(String),
    /// The object store failed.
    #[error("object store: {0}")]
    Store(object_store::Error),
}

impl From<object_store::Error> for TakeoverError {
    fn from(error: object_store::Error) -> Self {
        Self::Store(error)
    }
}

fn path_of(generation: u64) -> Path {
    Path::from(format!("{OWNERS}/{generation:020}.json"))
}

/// Lists the records, oldest first.
async fn list_records(objects: &dyn ObjectStore) -> object_store::Result<Vec<Path>> {
    let listed = objects.list(Some(&Path::from(OWNERS))).map_ok(|object| object.location);
    let mut paths: Vec<Path> = listed.try_collect().await?;
    paths.sort();
    Ok(paths)
}

impl BucketOwner {
    /// Reads the highest generation; `None` if nobody has claimed the bucket, as in one from before cluster level 4.
    ///
    /// # Errors
    /// Any error from the object store; [`object_store::Error::Generic`] when the record is damaged.
    pub async fn read(objects: &dyn ObjectStore) -> object_store::Result<Option<Self>> {
        match list_records(objects).await?.last() {
            Some(newest) => Self::read_from(objects, newest).await.map(Some),
            None => Ok(None),
        }
    }

    /// Reads the highest generation as of its last heartbeat.
    ///
    /// # Errors
    /// As for [`BucketOwner::read`].
    pub async fn read_with_heartbeat(objects: &dyn ObjectStore) -> object_store::Result<Option<Self>> {
        match Self::read(objects).await? {
            Some(owner) => heartbeat::read_last(objects, &owner).await.map(Some),
            None => Ok(None),
        }
    }

    /// Returns the uuids of the owner and of the clusters from which it was recovered in this bucket, newest first.
    ///
    /// # Errors
    /// As for [`BucketOwner::read`].
    pub async fn read_lineage(objects: &dyn ObjectStore) -> object_store::Result<Vec<String>> {
        let mut uuids = Vec::new();
        for path in list_records(objects).await?.iter().rev() {
            // A released bucket went to whichever cluster came next.
            let Some(uuid) = Self::read_from(objects, path).await?.uuid else { break };
            uuids.push(uuid);
        }
        Ok(uuids)
    }

    pub(super) async fn read_from(objects: &dyn ObjectStore, path: &Path) -> object_store::Result<Self> {
        let bytes = objects.get(path).await?.bytes().await?;
        serde_json::from_slice(&bytes).map_err(|error| object_store::Error::Generic {
            store: "owner",
            source: format!("{path} is damaged ({error}): delete it").into(),
        })
    }

    /// Returns how long to watch for a heartbeat before this owner counts as dead.
    pub fn heartbeat_timeout(&self, now_ms: TimestampMs) -> Duration {
        if now_ms.ms_since(self.heartbeat_ms) >= STALE_AFTER_MS {
            return Duration::ZERO;
        }
        Duration::from_millis(self.heartbeat_interval_ms) * HEARTBEATS_MISSED
    }

    /// Writes this generation unless another cluster has; returns whether it did.
    pub(crate) async fn claim(&self, objects: &dyn ObjectStore) -> object_store::Result<bool> {
        match objects.put_opts(&self.path(), self.encode(), PutMode::Create.into()).await {
            Ok(_) => Ok(true),
            Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns whether there is a later generation.
    pub(crate) async fn is_replaced(&self, objects: &dyn ObjectStore) -> object_store::Result<bool> {
        match objects.head(&path_of(self.generation + 1)).await {
            Ok(_) => Ok(true),
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns whether the bucket has a readable record of this generation.
    pub(super) async fn is_intact(&self, objects: &dyn ObjectStore) -> object_store::Result<bool> {
        match objects.get(&self.path()).await {
            Ok(found) => Ok(serde_json::from_slice::<Self>(&found.bytes().await?).is_ok()),
            Err(error) if refusals::is_archived(&error) => Ok(false),
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    pub(super) async fn write_to(&self, objects: &dyn ObjectStore, path: &Path) -> object_store::Result<()> {
        objects.put(path, self.encode()).await.map(drop)
    }

    pub(super) fn path(&self) -> Path {
        path_of(self.generation)
    }

    fn encode(&self) -> PutPayload {
        serde_json::to_vec(self).expect("texts and numbers").into()
    }
}

/// Returns the owner, if any, once it has missed its heartbeats.
pub(crate) async fn wait_until_dead(objects: &dyn ObjectStore) -> Result<Option<BucketOwner>, TakeoverError> {
    let Some(owner) = BucketOwner::read_with_heartbeat(objects).await? else { return Ok(None) };
    let deadline = tokio::time::Instant::now() + owner.heartbeat_timeout(TimestampMs::now());
    while tokio::time::Instant::now() < deadline {
        tokio::time::sleep(LOOK_PAUSE).await;
        if let Some(living) = BucketOwner::read_with_heartbeat(objects).await?.filter(|now| *now != owner) {
            return Err(TakeoverError::Alive(living.name));
        }
    }
    Ok(Some(owner))
}
