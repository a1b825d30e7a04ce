//! Where blocks are stored: a local directory or an S3-compatible bucket, configured as Thanos configures it.
//!
//! Source of the keys: Thanos `docs/storage.md`. Unsupported options are refused by name, so that a file copied
//! from a Thanos fleet either works as written or says why not.

mod body;
mod keys;
mod region;
mod response;
mod thanos;
mod transport;
mod upload;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use aws_identity::{AwsCredentials, AwsIdentity, StsTransport};
use base64::Engine;
use model::{ErrorCause, ErrorReason};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::client::HttpClient;
use object_store::local::LocalFileSystem;
use object_store::{BackoffConfig, Certificate, ClientOptions, ObjectStore, RetryConfig};
use service::files::{FollowedFiles, FollowedValue};

use self::keys::FollowedKeys;
use self::transport::{BucketConnector, BucketTransport, TransportSettings};
use self::upload::UploadSettings;
use crate::bucket::open_bucket;
use crate::error::BlockError;

/// The region of a bucket for which none is known.
const DEFAULT_REGION: &str = "us-east-1";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest wait for a response, and the longest silence within it. A large upload goes on while it makes progress.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Retries of one request within the S3 client, and the time they may take together.
const REQUEST_RETRIES_MAX: usize = 3;
const REQUEST_RETRY_TIME_MAX: Duration = Duration::from_secs(30);

/// Where the store is.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "a process has one")]
pub enum ObjectStoreConfig {
    /// A directory; it is made when it does not exist.
    Local {
        /// The path of the directory.
        dir: PathBuf,
    },
    /// An S3-compatible bucket.
    S3(S3Config),
}

/// An S3-compatible bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct S3Config {
    /// The bucket's name.
    pub bucket: String,
    /// `host` or `host:port`, without scheme.
    pub endpoint: String,
    /// The region; when none is given, it is taken from the endpoint or the bucket.
    pub region: Option<String>,
    /// Plain HTTP instead of HTTPS.
    pub insecure: bool,
    /// `bucket.host` instead of `host/bucket`.
    pub virtual_hosted: bool,
    /// The prefix of all keys; may be empty.
    pub prefix: String,
    /// The credentials that sign requests.
    pub credentials: S3Credentials,
    /// Further options for connections and objects.
    pub options: S3Options,
}

/// Options that few buckets need.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct S3Options {
    /// How the bucket encrypts objects; the bucket's default when unset.
    pub encryption: Option<S3Encryption>,
    /// A file with certificates of authorities that are trusted besides the system's, as PEM.
    pub authorities_file: Option<PathBuf>,
    /// Whether certificate verification is skipped.
    pub accepts_any_certificate: bool,
    /// Whether uploads carry a checksum header, which Object Lock demands and some stores refuse.
    pub sends_checksums: bool,
    /// The file that has these settings. Its keys are read again when it changes.
    pub source_file: Option<PathBuf>,
}

/// How a bucket encrypts objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum S3Encryption {
    /// With keys of the store.
    Store,
    /// With a key of the key management service; the bucket's own when none is named.
    Kms(Option<String>),
    /// With the 32 bytes in this file, which every request carries.
    Customer(PathBuf),
}

/// Where the credentials of a bucket come from.
#[derive(Clone, PartialEq, Eq)]
pub enum S3Credentials {
    /// From the configuration.
    Static {
        /// The access key's id.
        access_key: String,
        /// The secret key.
        secret_key: String,
        /// Given with temporary credentials.
        session_token: Option<String>,
    },
    /// From where AWS's own programs look: environment variables, the files in `~/.aws`, the web identity of a pod, the machine's
    /// role.
    Environment,
}

impl std::fmt::Debug for S3Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Static { access_key, .. } => write!(f, "Static {{ access_key: {access_key:?}, .. }}"),
            Self::Environment => f.write_str("Environment"),
        }
    }
}

impl ObjectStoreConfig {
    /// Makes the store follow the keys in the file from which this configuration was read, unless that is a pipe.
    #[must_use]
    pub fn with_source_file(mut self, file: &std::path::Path) -> Self {
        if let Self::S3(s3) = &mut self {
            s3.options.source_file = file.is_file().then(|| file.to_owned());
        }
        self
    }
}

fn config_error(reason: impl Into<ErrorReason>) -> BlockError {
    BlockError::Config { reason: reason.into() }
}

/// Returns the error for a file or directory that the setting `key` names.
fn path_error(key: &str, path: &std::path::Path, cause: impl Into<ErrorCause>) -> BlockError {
    config_error(ErrorReason::with_context(format!("{key} {}", path.display()), cause))
}

/// Opens a store. A local directory is made when it does not exist. A bucket is contacted only to learn its
/// region when it is not known otherwise.
///
/// With [`S3Credentials::Environment`] this reads the environment variables and the files that AWS's programs read.
///
/// # Errors
/// [`BlockError::Config`] when the directory cannot be made or the client cannot be set up.
pub fn open_store(config: &ObjectStoreConfig) -> Result<Arc<dyn ObjectStore>, BlockError> {
    match config {
        ObjectStoreConfig::Local { dir } => {
            std::fs::create_dir_all(dir).map_err(|error| path_error("directory", dir, error))?;
            let store =
                LocalFileSystem::new_with_prefix(dir).map_err(|error| path_error("directory", dir, error))?;
            // Once a block is published its head drops the samples: they must be on the disk by then.
            Ok(Arc::new(store.with_fsync(true)))
        }
        ObjectStoreConfig::S3(s3) => {
            let bucket = open_bucket(s3)?;
            Ok(bucket)
        }
    }
}

pub(crate) fn s3_builder(s3: &S3Config) -> Result<AmazonS3Builder, BlockError> {
    let scheme = if s3.insecure { "http" } else { "https" };
    let host = if s3.virtual_hosted { format!("{}.{}", s3.bucket, s3.endpoint) } else { s3.endpoint.clone() };
    let settings = follow_settings(s3.clone())?;
    let client = settings.get().options.clone();
    let retry = RetryConfig {
        backoff: BackoffConfig::default(),
        max_retries: REQUEST_RETRIES_MAX,
        retry_timeout: REQUEST_RETRY_TIME_MAX,
    };
    let builder = match &s3.credentials {
        S3Credentials::Environment => AmazonS3Builder::from_env(),
        S3Credentials::Static { access_key, secret_key, session_token } => {
            let builder =
                AmazonS3Builder::new().with_access_key_id(access_key).with_secret_access_key(secret_key);
            match session_token {
                Some(token) => builder.with_token(token),
                None => builder,
            }
        }
    };
    let known = builder.get_config_value(&AmazonS3ConfigKey::Region);
    let region = s3.region.clone().or_else(|| region::from_endpoint(&s3.endpoint)).or(known);
    let region = region.or_else(|| region::from_bucket(s3, &format!("{scheme}://{host}"), &client));
    let region = region.unwrap_or_else(|| DEFAULT_REGION.to_owned());
    let mut builder = builder.with_region(&region);
    if s3.credentials == S3Credentials::Environment {
        let identity = AwsIdentity { region, transport: sts_transport(s3)?, ..AwsIdentity::default() };
        builder = builder.with_credentials(Arc::new(AwsCredentials::new(identity)));
    } else if let Some(file) = &s3.options.source_file {
        builder = builder.with_credentials(Arc::new(FollowedKeys::open(s3.clone(), file.clone())?));
    }
    let builder = builder
        .with_bucket_name(&s3.bucket)
        // Unlike `with_endpoint`, this key replaces `AWS_ENDPOINT_URL_S3`.
        .with_config(AmazonS3ConfigKey::S3Endpoint, format!("{scheme}://{host}"))
        .with_virtual_hosted_style_request(s3.virtual_hosted)
        .with_client_options(client)
        .with_http_connector(BucketConnector(open_transport(settings)?))
        .with_retry(retry);
    // The signature needs that hash anyway.
    let builder =
        if s3.options.sends_checksums { builder.with_checksum_algorithm(Checksum::SHA256) } else { builder };
    encrypted(builder, s3.options.encryption.as_ref())
}

/// A store behind a private authority usually has its STS behind the same one.
fn sts_transport(s3: &S3Config) -> Result<Option<Arc<dyn StsTransport>>, BlockError> {
    if s3.options.authorities_file.is_none() && !s3.options.accepts_any_certificate {
        return Ok(None);
    }
    // The agents of pods and instances speak plain HTTP.
    let settings = follow_settings(S3Config { insecure: true, ..s3.clone() })?;
    Ok(Some(Arc::new(open_transport(settings)?)))
}

fn open_transport(settings: FollowedValue<TransportSettings>) -> Result<HttpClient, BlockError> {
    BucketTransport::open(settings)
        .map_err(|error| config_error(ErrorReason::with_context("http_config", error)))
}

/// Returns the settings of connections, which change with `ca_file`.
fn follow_settings(s3: S3Config) -> Result<FollowedValue<TransportSettings>, BlockError> {
    FollowedValue::new("ca_file of the object store", move |files| {
        let authorities = read_authorities(&s3, files)?;
        let options = client_options(&s3, &authorities)?;
        let uploads = UploadSettings {
            silence_max: READ_TIMEOUT,
            allows_http: s3.insecure,
            accepts_any_certificate: s3.options.accepts_any_certificate,
            authorities,
        };
        Ok(TransportSettings { options, uploads })
    })
}

/// Returns the PEM of `ca_file`; empty without one.
fn read_authorities(s3: &S3Config, files: &mut FollowedFiles) -> Result<Vec<u8>, BlockError> {
    let Some(file) = &s3.options.authorities_file else { return Ok(Vec::new()) };
    files.read(file).map_err(|error| path_error("http_config.tls_config.ca_file", file, error))
}

fn client_options(s3: &S3Config, authorities: &[u8]) -> Result<ClientOptions, BlockError> {
    let mut client = ClientOptions::new()
        .with_allow_http(s3.insecure)
        .with_allow_invalid_certificates(s3.options.accepts_any_certificate)
        .with_connect_timeout(CONNECT_TIMEOUT)
        .with_read_timeout(READ_TIMEOUT)
        .with_timeout_disabled();
    if let Some(file) = &s3.options.authorities_file {
        let certificates = Certificate::from_pem_bundle(authorities)
            .map_err(|error| path_error("http_config.tls_config.ca_file", file, error))?;
        for certificate in certificates {
            client = client.with_root_certificate(certificate);
        }
    }
    Ok(client)
}

fn encrypted(
    builder: AmazonS3Builder,
    encryption: Option<&S3Encryption>,
) -> Result<AmazonS3Builder, BlockError> {
    let with_type = |kind: &str| {
        // The library does not export the name of this key.
        let key: AmazonS3ConfigKey = "aws_server_side_encryption".parse().expect("the library knows its key");
        builder.clone().with_config(key, kind)
    };
    Ok(match encryption {
        None => builder,
        Some(S3Encryption::Store) => with_type("AES256"),
        Some(S3Encryption::Kms(None)) => with_type("aws:kms"),
        Some(S3Encryption::Kms(Some(key))) => builder.with_sse_kms_encryption(key),
        Some(S3Encryption::Customer(file)) => {
            let key =
                std::fs::read(file).map_err(|error| path_error("sse_config.encryption_key", file, error))?;
            builder.with_ssec_encryption(base64::engine::general_purpose::STANDARD.encode(key))
        }
    })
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
            ("type: GCS\nconfig: {}\n".to_owned(), "GCS"),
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
