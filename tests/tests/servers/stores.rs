//! Stores that speak S3 and are not AWS: what the block's client makes of them.

use std::sync::Arc;

use block::{MissingCapability, ObjectBucket, ObjectStoreConfig, open_bucket};
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt, PutMode, PutOptions, PutPayload};
use tests::s3::{MemS3, PutConditions};

fn start() -> (MemS3, Arc<ObjectBucket>) {
    let server = MemS3::start().expect("a free port");
    let config = ObjectStoreConfig::from_thanos_yaml(&server.thanos_yaml("a/prefix")).expect("valid");
    let ObjectStoreConfig::S3(config) = config else { panic!("it is a bucket") };
    let bucket = open_bucket(&config).expect("a client");
    (server, bucket)
}

async fn create(bucket: &ObjectBucket, key: &str, text: &'static str) -> object_store::Result<()> {
    let payload = PutPayload::from_static(text.as_bytes());
    bucket.put_opts(&Path::from(key), payload, PutOptions::from(PutMode::Create)).await.map(drop)
}

#[tokio::test]
async fn a_probe_finds_what_is_missing_and_leaves_nothing() {
    for (conditions, refuses_deletes, expected) in [
        (PutConditions::Kept, false, &[][..]),
        (PutConditions::Ignored, false, &[MissingCapability::ConditionalPut]),
        (PutConditions::Refused, false, &[MissingCapability::ConditionalPut]),
        (PutConditions::Kept, true, &[MissingCapability::Delete]),
    ] {
        let (server, bucket) = start();
        server.faults().set_put_conditions(conditions);
        server.faults().refuse_deletes(refuses_deletes);
        assert_eq!(bucket.probe("ingester-0").await.expect("the store answers"), expected, "{conditions:?}");
        server.faults().clear();
        // What one leaves that may not delete, the next one removes.
        assert_eq!(bucket.probe("ingester-0").await.expect("the store answers"), []);
        assert!(server.keys().is_empty(), "{:?}", server.keys());
    }
}

#[tokio::test]
async fn an_object_is_created_once_whatever_the_store_knows_of_conditions() {
    for conditions in
        [PutConditions::Kept, PutConditions::Ignored, PutConditions::Refused, PutConditions::ConflictOnce]
    {
        let (server, bucket) = start();
        if conditions == PutConditions::Ignored {
            // Nothing but a probe shows this.
            server.faults().set_put_conditions(conditions);
            bucket.probe("x").await.expect("the store answers");
        }
        server.faults().set_put_conditions(conditions);
        create(&bucket, "block", "first").await.expect("there is none");
        let again = create(&bucket, "block", "second").await;
        assert!(matches!(again, Err(Error::AlreadyExists { .. })), "{conditions:?}: {again:?}");
        assert_eq!(server.object("a/prefix/block").as_deref(), Some(&b"first"[..]), "{conditions:?}");
    }
}

#[tokio::test]
async fn objects_are_deleted_one_by_one() {
    let (server, bucket) = start();
    create(&bucket, "block", "x").await.expect("there is none");
    bucket.delete(&Path::from("block")).await.expect("it is there");
    bucket.delete(&Path::from("block")).await.expect("S3 deletes what is not there");
    server.faults().refuse_deletes(true);
    assert!(bucket.delete(&Path::from("block")).await.is_err(), "the server refuses single deletes alone");
    assert!(server.keys().is_empty());
}
