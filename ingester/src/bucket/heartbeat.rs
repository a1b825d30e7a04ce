//! The heartbeat, by which a takeover sees that the bucket's owner is running.
//!
//! A heartbeat is the owner's record with the present time. It is written under a rotating key. A cluster
//! below level 5 wrote it into the record itself, so a reader that finds no key takes the record.

use std::time::Duration;

use futures::TryStreamExt;
use model::TimestampMs;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use tracing::warn;

use super::owner::BucketOwner;
use super::rotating_key::{self, RotatingKey};

const HEARTBEATS: &str = "cluster/heartbeat";

/// Writes the heartbeats of one ingester.
#[derive(Default)]
pub(super) struct HeartbeatWriter {
    key: RotatingKey,
    /// The key of the last heartbeat that arrived.
    written: Option<Path>,
}

impl HeartbeatWriter {
    /// Writes one heartbeat.
    pub(super) async fn send(
        &mut self,
        objects: &dyn ObjectStore,
        owner: &BucketOwner,
        interval: Duration,
    ) -> object_store::Result<()> {
        let heartbeat_interval_ms = interval.as_millis() as u64;
        let renewed =
            BucketOwner { heartbeat_ms: TimestampMs::now(), heartbeat_interval_ms, ..owner.clone() };
        let path = Path::from(format!("{}/{:020}.json", prefix(owner), self.key.next_number()));
        renewed.write_to(objects, &path).await.inspect_err(|_| self.key.rotate())?;
        if self.written.as_ref() != Some(&path) {
            if let Err(error) = delete_earlier(objects, owner, &path).await {
                warn!(%error, "cannot delete old heartbeats from the bucket; retrying in an hour");
            }
            self.written = Some(path);
        }
        Ok(())
    }
}

/// Returns an owner's record as of its last heartbeat.
pub(super) async fn read_last(
    objects: &dyn ObjectStore,
    owner: &BucketOwner,
) -> object_store::Result<BucketOwner> {
    let Some(last) = rotating_key::written_last(list(objects, owner).await?) else {
        return Ok(owner.clone());
    };
    let heartbeat = BucketOwner::read_from(objects, &last.location).await?;
    // If an operator has deleted records, another cluster may have had this generation.
    Ok(if heartbeat.uuid == owner.uuid { heartbeat } else { owner.clone() })
}

fn prefix(owner: &BucketOwner) -> Path {
    Path::from(format!("{HEARTBEATS}/{:020}", owner.generation))
}

async fn list(objects: &dyn ObjectStore, owner: &BucketOwner) -> object_store::Result<Vec<ObjectMeta>> {
    objects.list(Some(&prefix(owner))).try_collect().await
}

/// Deletes the keys before the current one, except the last: a reader may just have listed it.
async fn delete_earlier(
    objects: &dyn ObjectStore,
    owner: &BucketOwner,
    current: &Path,
) -> object_store::Result<()> {
    let mut earlier: Vec<Path> =
        list(objects, owner).await?.into_iter().map(|object| object.location).collect();
    earlier.retain(|path| path < current);
    earlier.sort();
    for path in earlier.iter().rev().skip(1) {
        objects.delete(path).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use object_store::memory::InMemory;

    use super::*;
    use crate::bucket::bootstrap::tests::owner;
    use crate::bucket::rotating_key::WRITES_PER_KEY_MAX;

    #[tokio::test]
    async fn no_key_gets_many_versions_and_the_last_heartbeat_is_found() {
        let objects = InMemory::new();
        let owner = owner(1, "own", TimestampMs(0));
        assert!(owner.claim(&objects).await.unwrap());
        let mut writer = HeartbeatWriter::default();
        let mut versions: BTreeMap<Path, u32> = BTreeMap::new();
        for number in 1..=u64::from(4 * WRITES_PER_KEY_MAX) {
            // The interval tells the heartbeats apart.
            writer.send(&objects, &owner, Duration::from_millis(number)).await.unwrap();
            assert_eq!(read_last(&objects, &owner).await.unwrap().heartbeat_interval_ms, number);
            let last = rotating_key::written_last(list(&objects, &owner).await.unwrap()).unwrap();
            *versions.entry(last.location).or_default() += 1;
        }
        assert_eq!(versions.into_values().collect::<Vec<_>>(), [WRITES_PER_KEY_MAX; 4]);
        assert_eq!(list(&objects, &owner).await.unwrap().len(), 2);
        assert_eq!(
            BucketOwner::read(&objects).await.unwrap(),
            Some(owner),
            "the record is not written again"
        );
    }

    #[tokio::test]
    async fn without_a_key_the_record_is_the_last_heartbeat() {
        let owner = owner(1, "own", TimestampMs(7));
        assert_eq!(read_last(&InMemory::new(), &owner).await.unwrap(), owner);
    }
}
