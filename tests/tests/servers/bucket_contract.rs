//! What Norn relies on in a bucket, checked on each kind of store.

use std::fs;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use block::{ObjectBucket, ObjectStoreConfig, open_bucket};
use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::future::join_all;
use object_store::path::Path;
use object_store::{Error, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode};
use tests::harness::{free_ports, until};
use tests::s3::MemS3;

/// The least size of a part, other than the last, in S3 and GCS.
const PART_BYTES: usize = 5 << 20;
/// More than a page of the stand-in for GCS has.
const LISTED_OBJECTS: usize = 25;
const AZURE_KEY: &str = "bm9ybi10ZXN0LWtleQ==";

/// A server that ends with the test.
struct Emulator(Child);

impl Emulator {
    async fn start(command: &mut Command, port: u16) -> Self {
        let mut emulator = Self(command.stdout(Stdio::null()).spawn().expect("the emulator is installed"));
        until("the emulator", async || {
            assert_eq!(emulator.0.try_wait().expect("it is a child"), None, "the emulator has ended");
            std::net::TcpStream::connect(("127.0.0.1", port)).map(drop).map_err(|error| error.to_string())
        })
        .await;
        emulator
    }
}

impl Drop for Emulator {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

fn open(file: &std::path::Path) -> Arc<ObjectBucket> {
    let config = ObjectStoreConfig::from_thanos_yaml(&fs::read_to_string(file).expect("a file"));
    open_bucket(&config.expect("valid").with_source_file(file)).expect("a client")
}

async fn create(bucket: &ObjectBucket, path: &Path, text: String) -> object_store::Result<()> {
    bucket.put_opts(path, text.into(), PutMode::Create.into()).await.map(drop)
}

async fn read(bucket: &ObjectBucket, path: &Path) -> Bytes {
    bucket.get(path).await.expect("it is there").bytes().await.expect("the store answers")
}

async fn check_contract(bucket: &ObjectBucket) {
    assert_eq!(bucket.probe("test").await.expect("the store answers"), []);
    bucket.probe_list_and_multipart("test").await.expect("the store answers");
    check_one_creator(bucket).await;
    check_changes(bucket).await;
    check_large_object(bucket).await;
    check_listing(bucket).await;
}

async fn check_one_creator(bucket: &ObjectBucket) {
    let path = Path::from("owner");
    let outcomes = join_all((0..4).map(|writer: usize| create(bucket, &path, writer.to_string()))).await;
    let winner = outcomes.iter().position(Result::is_ok).expect("one is first");
    let refused = outcomes.iter().filter(|outcome| matches!(outcome, Err(Error::AlreadyExists { .. })));
    assert_eq!(refused.count(), 3, "{outcomes:?}");
    assert_eq!(read(bucket, &path).await, winner.to_string());
}

/// Changes one name faster than GCS allows.
async fn check_changes(bucket: &ObjectBucket) {
    let path = Path::from("heartbeat");
    let moved = Path::from("abandoned/a b+c=ü&d");
    bucket.put(&path, "first".into()).await.expect("the store takes it");
    bucket.put(&path, "second".into()).await.expect("the store takes it");
    bucket.rename(&path, &moved).await.expect("the store copies and deletes");
    assert_eq!(read(bucket, &moved).await, "second");
    let listed = bucket.list_with_delimiter(Some(&Path::from("abandoned"))).await.expect("the store answers");
    assert_eq!(sort_locations(listed.objects), [moved]);
    assert!(matches!(bucket.head(&path).await, Err(Error::NotFound { .. })));
    assert!(matches!(bucket.get(&path).await, Err(Error::NotFound { .. })));
    bucket.delete(&path).await.expect("a missing object counts as deleted");
}

async fn check_large_object(bucket: &ObjectBucket) {
    let path = Path::from("large");
    let pattern: Vec<u8> = (0..251).collect();
    let object = Bytes::from(pattern.repeat(PART_BYTES / pattern.len() + 2));
    let mut aborted = bucket.put_multipart(&path).await.expect("the store answers");
    aborted.put_part("other bytes".into()).await.expect("the store takes it");
    aborted.abort().await.expect("the store answers");
    let mut upload = bucket.put_multipart(&path).await.expect("the store answers");
    for part in [object.slice(..PART_BYTES), object.slice(PART_BYTES..)] {
        upload.put_part(part.into()).await.expect("the store takes it");
    }
    assert!(matches!(bucket.head(&path).await, Err(Error::NotFound { .. })), "parts are no object");
    upload.complete().await.expect("the store answers");
    assert_eq!(bucket.head(&path).await.expect("it is there").size, object.len() as u64);
    for range in [0..1, PART_BYTES - 10..PART_BYTES + 10, object.len() - 8..object.len()] {
        let stored = bucket.get_range(&path, range.start as u64..range.end as u64).await;
        assert_eq!(stored.expect("it is there"), object.slice(range));
    }
}

async fn check_listing(bucket: &ObjectBucket) {
    let folder = Path::from("log");
    let paths: Vec<Path> =
        (0..LISTED_OBJECTS).map(|number| Path::from(format!("log/1/{number:02}"))).collect();
    for path in paths.iter().chain([&Path::from("logs/other")]) {
        create(bucket, path, path.to_string()).await.expect("there is none");
    }
    let listed: Vec<ObjectMeta> = bucket.list(Some(&folder)).try_collect().await.expect("the store answers");
    assert_eq!(sort_locations(listed), paths);
    let later = bucket.list_with_offset(Some(&folder), &paths[9]).try_collect::<Vec<_>>().await;
    assert_eq!(sort_locations(later.expect("the store answers")), paths[10..]);
    let level = bucket.list_with_delimiter(Some(&folder)).await.expect("the store answers");
    assert_eq!(level.common_prefixes, [Path::from("log/1")]);
    assert_eq!(level.objects.len(), 0);
}

fn sort_locations(objects: Vec<ObjectMeta>) -> Vec<Path> {
    let mut locations: Vec<Path> = objects.into_iter().map(|object| object.location).collect();
    locations.sort();
    locations
}

#[tokio::test]
async fn s3_keeps_the_contract() {
    let server = MemS3::start().expect("a free port");
    let config = ObjectStoreConfig::from_thanos_yaml(&server.thanos_yaml("a/prefix")).expect("valid");
    check_contract(&open_bucket(&config).expect("a client")).await;
}

#[tokio::test]
#[ignore = "needs Python and openssl"]
async fn gcs_keeps_the_contract() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("bucket.yml");
    let port = free_ports(1);
    let mut command = Command::new("python3");
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/gcs.py")).arg(format!("127.0.0.1:{port}")).arg(&file);
    let _server = Emulator::start(&mut command, port).await;
    let bucket = open(&file);
    check_contract(&bucket).await;

    // The retry meets the first attempt's object, so callers compare its bytes or read it back.
    let path = Path::from("lose-response");
    let outcome = create(&bucket, &path, "mine".to_owned()).await;
    assert!(matches!(outcome, Err(Error::AlreadyExists { .. })), "{outcome:?}");
    assert_eq!(read(&bucket, &path).await, "mine");
    bucket.delete(&path).await.expect("the retry finds it deleted");
}

#[tokio::test]
#[ignore = "needs Azurite in NORN_TEST_AZURITE"]
async fn azure_keeps_the_contract_and_takes_a_new_key() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("bucket.yml");
    let port = free_ports(1);
    let mut command = Command::new(std::env::var("NORN_TEST_AZURITE").expect("NORN_TEST_AZURITE is set"));
    command.args(["--blobHost", "127.0.0.1", "--blobPort"]).arg(port.to_string());
    command.args(["--inMemoryPersistence", "--disableTelemetry", "--silent"]);
    command.env("AZURITE_ACCOUNTS", format!("norn:{AZURE_KEY}")).current_dir(dir.path());
    let _server = Emulator::start(&mut command, port).await;
    let write_settings = |key: &str, more: &str| {
        let connection =
            format!("AccountName=norn;AccountKey={key};BlobEndpoint=http://127.0.0.1:{port}/norn");
        let keys = format!("container: blocks, storage_connection_string: '{connection}', {more}");
        fs::write(&file, format!("type: AZURE\nconfig: {{{keys}}}\nprefix: a/prefix")).expect("a file");
    };

    write_settings(AZURE_KEY, "storage_create_container: false");
    let error = open(&file).probe("test").await.expect_err("there is no container");
    assert!(error.to_string().contains("ContainerNotFound"), "{error}");

    write_settings("d3Jvbmc=", "");
    let bucket = open(&file);
    bucket.probe("test").await.expect_err("the key is wrong");
    write_settings(AZURE_KEY, "");
    check_contract(&bucket).await;
}
