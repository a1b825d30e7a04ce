//! Where blocks are stored: a local directory, or a bucket in S3, Google Cloud Storage or Azure, configured as Thanos configures it.
//!
//! Source of the keys: Thanos `docs/storage.md`. Unsupported options are refused by name, so that a file copied
//! from a Thanos fleet either works as written or says why not.
//!
//! [`open_bucket`] opens every kind of store. Each remote kind has one file with its keys and a [`RemoteStore`]; `gcs` is the
//! shortest. All of them send their requests through `transport`.

mod azure;
mod body;
mod client;
mod gcs;
mod keys;
mod refusal;
mod region;
mod response;
mod s3;
mod thanos;
mod transport;
mod upload;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use model::{ErrorCause, ErrorReason};
use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use object_store::path::{Path as ObjectPath, PathPart};
use object_store::prefix::PrefixStore;

pub(crate) use self::azure::AzureContainer;
pub use self::azure::{AzureConfig, AzureCredentials};
pub use self::client::StoreTls;
use self::client::{BucketClient, UrlScheme};
pub use self::gcs::GcsConfig;
pub use self::s3::{S3Config, S3Credentials, S3Encryption, S3Options};
use crate::bucket::ObjectBucket;
use crate::cause_first::CauseFirst;
use crate::error::BlockError;
use crate::first_write::FirstWriteCheck;

/// Where the store is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObjectStoreConfig {
    /// A directory; it is made when it does not exist.
    Local {
        /// The path of the directory.
        dir: PathBuf,
    },
    /// An S3-compatible bucket.
    S3(S3Config),
    /// A bucket in Google Cloud Storage.
    Gcs(GcsConfig),
    /// A container in Azure Blob Storage.
    Azure(AzureConfig),
}

/// The settings of a store that is reached over HTTP.
trait RemoteStore {
    /// The library's client for this kind of store.
    type Store: ObjectStore;

    /// Returns the folder that has all keys; empty for the whole bucket.
    fn prefix(&self) -> Result<ObjectPath, BlockError>;

    fn tls(&self) -> &StoreTls;

    fn scheme(&self) -> UrlScheme;

    /// Returns a store that sends its requests through `client`, and the check that must pass before anything is written there.
    fn build(&self, client: BucketClient) -> Result<(Self::Store, Option<FirstWriteCheck>), BlockError>;
}

impl ObjectStoreConfig {
    /// Makes the store follow the keys in the file from which this configuration was read, unless that is a pipe.
    #[must_use]
    pub fn with_source_file(mut self, file: &Path) -> Self {
        let file = file.is_file().then(|| file.to_owned());
        match &mut self {
            Self::Local { .. } => {}
            Self::S3(s3) => s3.options.source_file = file,
            Self::Gcs(gcs) => gcs.source_file = file,
            Self::Azure(azure) => azure.source_file = file,
        }
        self
    }
}

/// Names the store for people, without any secret.
impl fmt::Display for ObjectStoreConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local { dir } => write!(f, "{}", dir.display()),
            Self::S3(s3) => write!(f, "{} at {}", s3.bucket, s3.endpoint),
            Self::Gcs(gcs) => write!(f, "{} at {}", gcs.bucket, gcs.url),
            Self::Azure(azure) => write!(f, "{} at {}", azure.container, azure.url),
        }
    }
}

/// Opens a store of any kind. A local directory is made when it does not exist. Only an S3 bucket is contacted, to learn its
/// region when that is not known otherwise.
///
/// Without keys in the configuration, this reads the environment variables and the files that the cloud's own programs read.
///
/// # Errors
/// [`BlockError::Config`] when the directory cannot be made or the client cannot be set up.
pub fn open_bucket(config: &ObjectStoreConfig) -> Result<Arc<ObjectBucket>, BlockError> {
    let bucket = match config {
        ObjectStoreConfig::Local { dir } => open_directory(dir),
        ObjectStoreConfig::S3(s3) => open_remote(s3),
        ObjectStoreConfig::Gcs(gcs) => open_remote(gcs),
        ObjectStoreConfig::Azure(azure) => open_remote(azure),
    };
    bucket.map(Arc::new)
}

/// Does what [`open_bucket`] does, for callers that do not probe the store.
///
/// # Errors
/// Fails like [`open_bucket`].
pub fn open_store(config: &ObjectStoreConfig) -> Result<Arc<dyn ObjectStore>, BlockError> {
    let bucket: Arc<ObjectBucket> = open_bucket(config)?;
    Ok(bucket)
}

fn open_directory(dir: &Path) -> Result<ObjectBucket, BlockError> {
    std::fs::create_dir_all(dir).map_err(|error| path_error("directory", dir, error))?;
    let store = LocalFileSystem::new_with_prefix(dir).map_err(|error| path_error("directory", dir, error))?;
    // Once a block is published its head drops the samples: they must be on the disk by then.
    Ok(ObjectBucket::new(Arc::new(store.with_fsync(true))))
}

fn open_remote(config: &impl RemoteStore) -> Result<ObjectBucket, BlockError> {
    let (store, check) = config.build(BucketClient::open(config.tls(), config.scheme())?)?;
    let store = CauseFirst(store);
    let prefix = config.prefix()?;
    let store: Arc<dyn ObjectStore> =
        if prefix.as_ref().is_empty() { Arc::new(store) } else { Arc::new(PrefixStore::new(store, prefix)) };
    Ok(ObjectBucket::for_remote(store, check))
}

/// Returns the folder that a prefix names, with its characters as they are written.
fn parse_prefix(prefix: &str) -> Result<ObjectPath, BlockError> {
    let parts = prefix.split('/').filter(|part| !part.is_empty()).map(PathPart::parse);
    parts.collect::<Result<_, _>>().map_err(|error| config_error(ErrorReason::with_context("prefix", error)))
}

/// Returns an environment variable, unless it is empty.
fn read_variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn config_error(reason: impl Into<ErrorReason>) -> BlockError {
    BlockError::Config { reason: reason.into() }
}

/// Returns the error for a client that the library cannot make.
fn build_error(bucket: &str, cause: object_store::Error) -> BlockError {
    config_error(ErrorReason::with_context(format!("bucket {bucket:?}"), cause))
}

/// Returns the error for a file or directory that the setting `key` names.
fn path_error(key: &str, path: &Path, cause: impl Into<ErrorCause>) -> BlockError {
    config_error(ErrorReason::with_context(format!("{key} {}", path.display()), cause))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_a_thanos_file() {
        let text = "type: S3\nconfig:\n  bucket: blocks\n  endpoint: minio:9000\n  insecure: true\n  access_key: a\n  \
                    secret_key: b\n  part_size: 0\nprefix: /norn/\n";
        let expected = S3Config {
            bucket: "blocks".into(),
            endpoint: "minio:9000".into(),
            region: None,
            insecure: true,
            virtual_hosted: false,
            prefix: "norn".into(),
            credentials: S3Credentials::Static {
                access_key: "a".into(),
                secret_key: "b".into(),
                session_token: None,
            },
            options: S3Options::default(),
        };
        assert_eq!(
            ObjectStoreConfig::from_thanos_yaml(text).expect("valid"),
            ObjectStoreConfig::S3(expected)
        );
        let text = "type: FILESYSTEM\nconfig:\n  directory: /data\n";
        let expected = ObjectStoreConfig::Local { dir: "/data".into() };
        assert_eq!(ObjectStoreConfig::from_thanos_yaml(text).expect("valid"), expected);
    }

    #[test]
    fn credentials_come_from_the_environment_when_the_file_has_none() {
        let text = "type: S3\nconfig: {bucket: b, endpoint: s3.eu-west-1.amazonaws.com, region: eu-west-1}\n";
        let ObjectStoreConfig::S3(s3) = ObjectStoreConfig::from_thanos_yaml(text).expect("valid") else {
            panic!("type S3");
        };
        assert_eq!(s3.credentials, S3Credentials::Environment);
        assert_eq!(s3.region.as_deref(), Some("eu-west-1"));
    }

    #[test]
    fn uploads_to_aws_have_checksums_unless_the_file_decides() {
        for (keys, expected) in [
            ("endpoint: s3.eu-west-1.amazonaws.com", true),
            ("endpoint: s3.eu-west-1.amazonaws.com, send_checksum: false", false),
            ("endpoint: 'minio:9000'", false),
            ("endpoint: 'minio:9000', send_checksum: true", true),
        ] {
            let text = format!("type: S3\nconfig: {{bucket: b, {keys}}}");
            let Ok(ObjectStoreConfig::S3(s3)) = ObjectStoreConfig::from_thanos_yaml(&text) else {
                panic!("{keys}")
            };
            assert_eq!(s3.options.sends_checksums, expected, "{keys}");
        }
    }

    #[test]
    fn errors_name_the_key() {
        let s3 = |keys: &str| format!("type: S3\nconfig: {{bucket: b, endpoint: e, {keys}}}\n");
        for (text, word) in [
            ("type: SWIFT\nconfig: {}\n".to_owned(), "SWIFT"),
            ("config: {}\n".to_owned(), "type"),
            ("type: S3\nconfig: {bucket: b}\n".to_owned(), "endpoint"),
            ("type: S3\nconfig: {bucket: '', endpoint: e}\n".to_owned(), "bucket"),
            (s3("bukket: x"), "bukket"),
            (s3("access_key: x"), "secret_key"),
            (s3("sse_config: {type: SSE-X}"), "sse_config"),
            (s3("bucket_lookup_type: dns"), "bucket_lookup_type"),
            ("type: S3\nconfig: {bucket: b, endpoint: 'http://e'}\n".to_owned(), "endpoint"),
            ("type: FILESYSTEM\nconfig: {directory: /x}\nprefx: y\n".to_owned(), "prefx"),
            ("type: [\n".to_owned(), "line"),
            ("type:\u{a0}S3\n".to_owned(), "no-break space"),
            ("type: S3\nconfig:\n\u{a0} bucket: b\n".to_owned(), "no-break space"),
            ("type: S3\nconfig:\n\tbucket: b\n".to_owned(), "use spaces"),
            ("```yaml\ntype: S3\n```\n".to_owned(), "frames code"),
            ("apiVersion: v1\nkind: Secret\ntype: Opaque\n".to_owned(), "Kubernetes resource"),
            ("# nothing\n".to_owned(), "empty"),
        ] {
            let error = ObjectStoreConfig::from_thanos_yaml(&text).expect_err(&text);
            assert!(matches!(error, BlockError::Config { .. }), "{error:?}");
            assert!(error.to_string().contains(word), "{error} should name {word}");
        }
    }

    #[test]
    fn secrets_are_not_printed() {
        let credentials = S3Credentials::Static {
            access_key: "id".into(),
            secret_key: "hidden".into(),
            session_token: None,
        };
        assert!(!format!("{credentials:?}").contains("hidden"));
    }
}
