//! What real stores do and their imitations do not: folder objects, and GCS's refusal of an identity with status 412.

use std::sync::Arc;

use axum::Router;
use axum::http::{Method, StatusCode};
use block::{ObjectBucket, ObjectStoreConfig, open_bucket};
use futures::TryStreamExt as _;
use object_store::path::Path;
use object_store::{Error, ObjectStore as _, PutMode};
use tokio::net::TcpListener;

const REASON: &str = "this kind of token needs Uniform Bucket Level Access";

/// Serves a router, and opens the bucket that `write_config` describes for its address.
async fn open(router: Router, write_config: fn(&str) -> String) -> Arc<ObjectBucket> {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    tokio::spawn(async move { axum::serve(listener, router).await });
    open_bucket(&ObjectStoreConfig::from_thanos_yaml(&write_config(&address)).expect("valid"))
        .expect("a client")
}

fn write_s3_config(address: &str) -> String {
    format!(
        "type: S3\nconfig: {{bucket: b, endpoint: '{address}', region: r, insecure: true, access_key: a, secret_key: s}}"
    )
}

/// Azure has the same check before the first write as GCS.
fn write_azure_config(address: &str) -> String {
    let connection = format!("AccountName=a;AccountKey=aw==;BlobEndpoint=http://{address}");
    format!("type: AZURE\nconfig: {{container: c, storage_connection_string: '{connection}'}}")
}

#[tokio::test]
async fn folder_objects_are_not_listed() {
    let describe = |(key, size): (&str, u64)| {
        format!(
            "<Contents><Key>{key}</Key><Size>{size}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
        )
    };
    let objects = [("cluster/", 0), ("cluster/owner/", 0), ("cluster/owner/1", 5)].map(describe).concat();
    let listing = format!("<ListBucketResult>{objects}</ListBucketResult>");
    let bucket =
        open(Router::new().fallback(move || std::future::ready(listing.clone())), write_s3_config).await;
    let prefix = Path::from("cluster");
    let all: Vec<_> = bucket.list(Some(&prefix)).try_collect().await.expect("a listing");
    let direct = bucket.list_with_delimiter(Some(&prefix)).await.expect("a listing").objects;
    for listed in [all, direct] {
        assert_eq!(Vec::from_iter(listed.iter().map(|object| object.location.as_ref())), ["cluster/owner/1"]);
    }
}

#[tokio::test]
async fn a_refusal_that_looks_like_a_conflict_keeps_its_reason() {
    for (write_config, head_status) in [
        (write_azure_config as fn(&str) -> String, StatusCode::NOT_FOUND),
        (write_azure_config, StatusCode::PRECONDITION_FAILED),
        (write_s3_config, StatusCode::PRECONDITION_FAILED),
    ] {
        let respond = move |method: Method, _body: bytes::Bytes| {
            let status = if method == Method::HEAD { head_status } else { StatusCode::PRECONDITION_FAILED };
            std::future::ready((
                status,
                format!("<Error><Code>PreconditionFailed</Code><Details>{REASON}</Details></Error>"),
            ))
        };
        let bucket = open(Router::new().fallback(respond), write_config).await;
        let error = bucket
            .put_opts(&Path::from("owner"), "text".into(), PutMode::Create.into())
            .await
            .expect_err("refused");
        // Callers take other kinds for an object that is already there.
        assert!(matches!(error, Error::Generic { .. }) && error.to_string().contains(REASON), "{error}");
    }
}
