//! Uploads may be repeated and raced; what is there with other bytes is never overwritten.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::support::{PlainSeries, build_plain, cluster_series, scan, select_plain, spec};
use async_trait::async_trait;
use futures::stream::BoxStream;
use model::{BlockRange, ErrorKind, TimeRange};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};

use crate::{
    BlockError, BlockReader, BuiltBlock, ObjectStoreConfig, ObjectStoreReader, delete, open_store, upload,
};

const RANGE: BlockRange =
    BlockRange { start: model::TimestampMs(7_200_000), end: model::TimestampMs(7_500_000) };

fn block() -> (Vec<PlainSeries>, BuiltBlock) {
    let series = cluster_series(3, 4, RANGE);
    let built = build_plain(&spec(RANGE), &series).expect("valid input");
    (series, built)
}

async fn read_back(store: Arc<dyn ObjectStore>, built: &BuiltBlock) -> Vec<PlainSeries> {
    let reader = Arc::new(ObjectStoreReader::new(store));
    let reader = BlockReader::open(reader, built.meta.clone()).await.expect("uploaded");
    select_plain(&reader, &[], TimeRange::ALL).await.expect("undamaged")
}

#[tokio::test]
async fn a_local_directory_holds_a_block_and_loses_it_again() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let config = ObjectStoreConfig::Local { dir: dir.path().join("made/for/it") };
    let store = open_store(&config).expect("can be made");
    let (series, built) = block();
    upload(&*store, &built).await.expect("first");
    upload(&*store, &built).await.expect("again, with equal bytes");
    assert_eq!(read_back(Arc::clone(&store), &built).await, scan(&series, &[], TimeRange::ALL));
    delete(&*store, &built.meta).await.expect("there");
    delete(&*store, &built.meta).await.expect("already gone");
    let error =
        BlockReader::open(Arc::new(ObjectStoreReader::new(store)), built.meta).await.err().expect("gone");
    assert_eq!(error.kind(), ErrorKind::NotFound);
}

#[test]
fn a_directory_that_cannot_be_made_is_named() {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    let dir = file.path().join("below");
    let error = open_store(&ObjectStoreConfig::Local { dir: dir.clone() }).expect_err("a file is in the way");
    assert!(error.to_string().contains(&dir.display().to_string()), "{error}");
}

#[tokio::test]
async fn racing_uploads_of_equal_bytes_all_succeed() {
    let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    let (series, built) = block();
    let uploads = (0..8).map(|_| upload(&*store, &built));
    for result in futures::future::join_all(uploads).await {
        result.expect("equal bytes");
    }
    assert_eq!(read_back(store, &built).await, scan(&series, &[], TimeRange::ALL));
}

#[tokio::test]
async fn other_bytes_of_the_same_name_are_a_conflict_and_stay() {
    let store = InMemory::new();
    let (_, built) = block();
    let key = &built.meta.series_object.key;
    let mut other = built.series_bytes.to_vec();
    other[10] ^= 1;
    for content in [other, vec![1, 2, 3]] {
        let path = Path::from(key.as_str());
        store.put(&path, content.clone().into()).await.expect("memory");
        let error = upload(&store, &built).await.expect_err("other content");
        assert!(matches!(&error, BlockError::Conflict { object, .. } if object == key), "{error:?}");
        assert_eq!(error.kind(), ErrorKind::Conflict);
        assert_eq!(store.get(&path).await.expect("there").bytes().await.expect("memory"), content);
    }
}

/// A store whose puts and gets fail this many times before they work; a failing put may have stored its object.
#[derive(Debug)]
struct FlakyStore {
    inner: InMemory,
    failures_left: AtomicUsize,
    stores_before_failing: bool,
    fails_all_reads: bool,
}

impl std::fmt::Display for FlakyStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("flaky")
    }
}

impl FlakyStore {
    fn new(failures: usize, stores_before_failing: bool) -> Self {
        Self {
            inner: InMemory::new(),
            failures_left: AtomicUsize::new(failures),
            stores_before_failing,
            fails_all_reads: false,
        }
    }

    fn fails(&self) -> bool {
        let left = self.failures_left.load(Ordering::Relaxed);
        self.failures_left.store(left.saturating_sub(1), Ordering::Relaxed);
        left > 0
    }

    fn error() -> object_store::Error {
        object_store::Error::Generic { store: "flaky", source: "connection reset".into() }
    }
}

#[async_trait]
impl ObjectStore for FlakyStore {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        if self.fails() {
            if self.stores_before_failing {
                self.inner.put_opts(path, payload, options).await?;
            }
            return Err(Self::error());
        }
        self.inner.put_opts(path, payload, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        if self.fails_all_reads || self.fails() {
            Err(Self::error())
        } else {
            self.inner.get_opts(path, options).await
        }
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        o: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.inner.put_multipart_opts(path, o).await
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.inner.delete_stream(paths)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.inner.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.inner.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.inner.copy_opts(from, to, options).await
    }
}

#[tokio::test(start_paused = true)]
async fn transient_failures_are_tried_again_also_when_the_put_had_happened() {
    for stores_before_failing in [false, true] {
        let (_, built) = block();
        let store = FlakyStore::new(3, stores_before_failing);
        upload(&store, &built).await.expect("the fourth attempt works");
        assert_eq!(store.failures_left.load(Ordering::Relaxed), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_stays_away_is_unavailable_after_some_attempts() {
    let (_, built) = block();
    let store = FlakyStore::new(1000, false);
    let error = upload(&store, &built).await.expect_err("never works");
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert_eq!(store.failures_left.load(Ordering::Relaxed), 996);
}

#[tokio::test]
async fn a_stored_block_is_adopted_if_only_its_metadata_differs() {
    let dir = tempfile::tempdir().expect("a directory");
    let range = model::BlockRange::from_ms(0, 1000);
    let labels = super::support::labels(&[("__name__", "up")]);
    let build = |spec: &crate::BlockSpec, value: f64| {
        let mut samples = model::Samples::default();
        samples.push(range.start, value);
        let series = [crate::BlockInput { labels: &labels, samples: &samples }];
        crate::build_in_files(spec, series, dir.path()).expect("valid")
    };
    let store = std::sync::Arc::new(object_store::memory::InMemory::new());
    let mut spec = super::support::spec(range);
    let first = build(&spec, 1.0);
    crate::upload_merged(&*store, &first).await.expect("the store is empty");

    spec.metadata.push(model::MetricMetadata { family: "new".to_owned(), ..Default::default() });
    let second = build(&spec, 1.0);
    assert!(matches!(crate::upload_merged(&*store, &second).await, Err(BlockError::Conflict { .. })));
    let adopted = crate::adopt(store.clone(), second.meta, dir.path().to_owned()).await;
    assert_eq!(adopted.expect("it has the same samples"), first.meta);
    // Other samples never get as far as the series' object.
    let upload = crate::upload_merged(&*store, &build(&spec, 2.0)).await;
    assert!(
        matches!(upload, Err(BlockError::Conflict { object, .. }) if object == first.meta.chunks_object.key)
    );
    spec.cut_index += 1;
    let other = build(&spec, 1.0);
    assert!(matches!(
        crate::adopt(store, other.meta, dir.path().to_owned()).await,
        Err(BlockError::Conflict { .. })
    ));
}

#[tokio::test]
async fn a_conflict_that_cannot_be_checked_is_a_failed_write() {
    let bucket =
        crate::ObjectBucket::new(Arc::new(FlakyStore { fails_all_reads: true, ..FlakyStore::new(0, false) }));
    let path = Path::from("manifest");
    let create =
        || bucket.put_opts(&path, PutPayload::from_static(b"state"), object_store::PutMode::Create.into());
    create().await.expect("it is new");
    assert!(matches!(create().await, Err(object_store::Error::Generic { .. })));
}

#[tokio::test]
async fn a_failed_test_write_counts_until_any_write_passes() {
    let store = Arc::new(FlakyStore::new(0, false));
    let bucket = crate::ObjectBucket::new(store.clone());
    let last = bucket.last_test_write();
    for is_ended_by_probe in [true, false] {
        store.failures_left.store(1, Ordering::Relaxed);
        bucket.probe("a").await.expect_err("the write fails");
        let error = last.check().expect_err("the test write has failed").to_string();
        assert!(error.contains("connection reset"), "{error}");
        if is_ended_by_probe {
            bucket.probe("a").await.expect("the store is back");
        } else {
            let write = bucket.put_opts(&Path::from("log"), PutPayload::new(), PutOptions::default()).await;
            write.expect("the store is back");
        }
        last.check().expect("a write has passed");
    }
}
