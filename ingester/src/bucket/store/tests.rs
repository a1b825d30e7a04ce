//! What a member may change, by the owner and the newest manifest.

use cluster::ControlCommand;
use model::{BlockMeta, BlockRange, TimestampMs};
use object_store::memory::InMemory;

use super::*;
use crate::bucket::bootstrap::manifest_path;
use crate::bucket::bootstrap::tests::{bootstrapped, owner};
use crate::bucket::owner::BucketOwner;

const KEY: &str = "b/1/series.parquet";

/// Returns the outcomes of a write and of a deletion by a member of the cluster "own".
async fn changes(owners: &[BucketOwner], manifest: Option<ControlState>) -> [Result<(), String>; 2] {
    let objects: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    for owner in owners {
        assert!(owner.claim(&*objects).await.expect("memory"));
    }
    if let Some(manifest) = manifest {
        objects.put(&manifest_path(manifest.version), manifest.encode().into()).await.expect("memory");
    }
    objects.put(&Path::from(KEY), PutPayload::new()).await.expect("memory");
    let store = GuardedStore::for_member(objects.clone(), watch::channel(Arc::new(bootstrapped("own"))).1);
    let written = store.put(&Path::from("new"), PutPayload::new()).await.map(drop);
    let deleted = store.delete(&Path::from(KEY)).await;
    assert_eq!(objects.head(&Path::from("new")).await.is_ok(), written.is_ok());
    assert_eq!(objects.head(&Path::from(KEY)).await.is_ok(), deleted.is_err());
    [written, deleted].map(|outcome| outcome.map_err(|error| error.to_string()))
}

#[tokio::test]
async fn only_the_owner_changes_the_bucket() {
    let now_ms = TimestampMs::now();
    let [own, other] = [owner(1, "own", now_ms), owner(2, "other", now_ms)];
    assert_eq!(changes(std::slice::from_ref(&own), None).await, [Ok(()), Ok(())]);
    assert_eq!(changes(&[], Some(bootstrapped("own"))).await, [Ok(()), Ok(())], "before level 4");
    let deposed = changes(&[own, other], Some(bootstrapped("own"))).await;
    let intruder = changes(&[], Some(bootstrapped("other"))).await;
    for outcome in deposed.into_iter().chain(intruder) {
        assert!(outcome.is_err_and(|error| error.contains("belongs to cluster")));
    }
}

#[tokio::test]
async fn a_block_of_the_newest_manifest_is_not_deleted() {
    let mut manifest = bootstrapped("own");
    let mut meta = BlockMeta { range: BlockRange::from_ms(0, 1), ..BlockMeta::default() };
    meta.series_object.key = KEY.to_owned();
    manifest.apply(ControlCommand::PublishBlock { meta: Box::new(meta) });
    let [written, deleted] = changes(&[], Some(manifest)).await;
    assert_eq!(written, Ok(()));
    assert!(deleted.is_err_and(|error| error.contains("still needs")));
}
