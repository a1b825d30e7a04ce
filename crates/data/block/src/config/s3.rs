//! A bucket in S3, or in any store that speaks its API: Thanos's `type: S3`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use aws_identity::{AwsCredentials, AwsIdentity, StsTransport};
use base64::Engine;
use object_store::StaticCredentialProvider;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, Checksum};

use super::client::{BucketClient, StoreTls, UrlScheme, limit_retries};
use super::keys::{KeyProvider, follow_keys};
use super::thanos::{RawHttp, sections};
use super::transport::BucketConnector;
use super::{ObjectStoreConfig, RemoteStore, build_error, config_error, path_error, region};
use crate::error::BlockError;
use crate::first_write::FirstWriteCheck;

/// The region of a bucket for which none is known.
const DEFAULT_REGION: &str = "us-east-1";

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
    /// How the store's certificate is verified.
    pub tls: StoreTls,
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

sections! {
    RawS3 {
        bucket: String,
        endpoint: String,
        region: String,
        access_key: String,
        secret_key: String,
        session_token: String,
        insecure: bool,
        bucket_lookup_type: String,
        signature_version2: bool,
        put_user_metadata: BTreeMap<String, String>,
        http_config: RawHttp,
        sse_config: RawEncryption,
        sts_endpoint: String,
        send_checksum: Option<bool>,
    } without_effect {
        _aws_sdk_auth = "aws_sdk_auth",
        _disable_dualstack = "disable_dualstack",
        _disable_multipart = "disable_multipart",
        _list_objects_version = "list_objects_version",
        _max_retries = "max_retries",
        _part_size = "part_size",
        _send_content_md5 = "send_content_md5",
        _trace = "trace",
    }
    RawEncryption {
        r#type: String,
        kms_key_id: String,
        kms_encryption_context: BTreeMap<String, String>,
        encryption_key: String,
    } without_effect { }
}

impl RawS3 {
    /// Checks that the endpoint and the bucket make a URL. The library panics at its first request if they do not.
    fn check_address(&self) -> Result<(), BlockError> {
        for (key, value) in [("bucket", &self.bucket), ("endpoint", &self.endpoint)] {
            if value.is_empty() {
                return Err(config_error(format!("config.{key} is empty")));
            }
            if let Some(invalid) = value.chars().find(|c| !c.is_ascii_graphic() || "<>`".contains(*c)) {
                return Err(config_error(format!("config.{key} {value:?} must not contain {invalid:?}")));
            }
        }
        let endpoint = &self.endpoint;
        if let Some((_, host)) = endpoint.split_once("://") {
            let reason =
                format!("config.endpoint {endpoint:?} has a scheme: write {:?}", host.trim_end_matches('/'));
            return Err(config_error(reason + ", and insecure: true for plain HTTP"));
        }
        reqwest::Url::parse(&format!("http://{endpoint}")).map(drop).map_err(|error| {
            config_error(format!("config.endpoint {endpoint:?} is not HOST or HOST:PORT: {error}"))
        })
    }

    pub(super) fn into_config(self, prefix: &str) -> Result<S3Config, BlockError> {
        let unsupported = [
            ("signature_version2", self.signature_version2),
            ("sts_endpoint", !self.sts_endpoint.is_empty()),
            ("put_user_metadata", !self.put_user_metadata.is_empty()),
            ("sse_config.kms_encryption_context", !self.sse_config.kms_encryption_context.is_empty()),
        ];
        if let Some((key, _)) = unsupported.iter().find(|(_, is_set)| *is_set) {
            return Err(config_error(format!("config.{key} is not supported")));
        }
        self.check_address()?;
        let virtual_hosted = match self.bucket_lookup_type.as_str() {
            "" | "auto" | "path" => false,
            "virtual-hosted" => true,
            other => {
                let expected = "expected auto, path or virtual-hosted";
                return Err(config_error(format!("config.bucket_lookup_type is {other:?}, {expected}")));
            }
        };
        let options = S3Options {
            encryption: self.sse_config.into_encryption()?,
            tls: self.http_config.into_tls()?,
            sends_checksums: self
                .send_checksum
                .unwrap_or_else(|| super::region::strip_aws_domain(&self.endpoint).is_some()),
            source_file: None,
        };
        let clean = |name: &str, key: &str| {
            aws_identity::clean_key(key).ok_or_else(|| {
                config_error(format!("config.{name} has a control character, such as a line break"))
            })
        };
        let credentials = match (self.access_key.is_empty(), self.secret_key.is_empty()) {
            (true, true) => S3Credentials::Environment,
            (false, false) => S3Credentials::Static {
                access_key: clean("access_key", &self.access_key)?,
                secret_key: clean("secret_key", &self.secret_key)?,
                session_token: Some(clean("session_token", &self.session_token)?)
                    .filter(|token| !token.is_empty()),
            },
            _ => return Err(config_error("config.access_key and config.secret_key must be given together")),
        };
        Ok(S3Config {
            bucket: self.bucket,
            endpoint: self.endpoint,
            region: Some(self.region).filter(|region| !region.is_empty()),
            insecure: self.insecure,
            virtual_hosted,
            prefix: prefix.trim_matches('/').to_owned(),
            credentials,
            options,
        })
    }
}

impl RawEncryption {
    fn into_encryption(self) -> Result<Option<S3Encryption>, BlockError> {
        match self.r#type.as_str() {
            "" => Ok(None),
            "SSE-S3" => Ok(Some(S3Encryption::Store)),
            "SSE-KMS" => Ok(Some(S3Encryption::Kms(Some(self.kms_key_id).filter(|key| !key.is_empty())))),
            "SSE-C" if self.encryption_key.is_empty() => {
                Err(config_error("config.sse_config.encryption_key is empty"))
            }
            "SSE-C" => Ok(Some(S3Encryption::Customer(PathBuf::from(self.encryption_key)))),
            other => Err(config_error(format!(
                "config.sse_config.type is {other:?}, expected SSE-S3, SSE-KMS or SSE-C"
            ))),
        }
    }
}

impl RemoteStore for S3Config {
    type Store = AmazonS3;

    fn prefix(&self) -> Result<object_store::path::Path, BlockError> {
        // This encodes characters such as `#` and `ü` with percent signs, and earlier releases have stored their objects there.
        Ok(self.prefix.as_str().into())
    }

    fn tls(&self) -> &StoreTls {
        &self.options.tls
    }

    fn scheme(&self) -> UrlScheme {
        if self.insecure { UrlScheme::Http } else { UrlScheme::Https }
    }

    fn build(&self, client: BucketClient) -> Result<(AmazonS3, Option<FirstWriteCheck>), BlockError> {
        // Many stores cannot delete in bulk.
        let builder = configure(self, client)?.with_disable_bulk_delete(true);
        // Some lack conditional writes too, and are used with a warning.
        Ok((builder.build().map_err(|error| build_error(&self.bucket, error))?, None))
    }
}

fn configure(s3: &S3Config, client: BucketClient) -> Result<AmazonS3Builder, BlockError> {
    let scheme = if s3.insecure { "http" } else { "https" };
    let host = if s3.virtual_hosted { format!("{}.{}", s3.bucket, s3.endpoint) } else { s3.endpoint.clone() };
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
    let region = region.or_else(|| region::from_bucket(s3, &format!("{scheme}://{host}"), &client.options));
    let region = region.unwrap_or_else(|| DEFAULT_REGION.to_owned());
    let mut builder = builder.with_region(&region);
    if s3.credentials == S3Credentials::Environment {
        let identity = AwsIdentity { region, transport: sts_transport(s3)?, ..AwsIdentity::default() };
        builder = builder.with_credentials(Arc::new(AwsCredentials::new(identity)));
    } else if let Some(file) = &s3.options.source_file {
        builder = builder.with_credentials(follow_static_keys(s3.clone(), file.clone())?);
    }
    let builder = builder
        .with_bucket_name(&s3.bucket)
        // Unlike `with_endpoint`, this key replaces `AWS_ENDPOINT_URL_S3`.
        .with_config(AmazonS3ConfigKey::S3Endpoint, format!("{scheme}://{host}"))
        .with_virtual_hosted_style_request(s3.virtual_hosted)
        .with_client_options(client.options)
        .with_http_connector(BucketConnector(client.http))
        .with_retry(limit_retries());
    // The signature needs that hash anyway.
    let builder =
        if s3.options.sends_checksums { builder.with_checksum_algorithm(Checksum::SHA256) } else { builder };
    encrypted(builder, s3.options.encryption.as_ref())
}

/// A store behind a private authority usually has its STS behind the same one.
fn sts_transport(s3: &S3Config) -> Result<Option<Arc<dyn StsTransport>>, BlockError> {
    if s3.options.tls == StoreTls::default() {
        return Ok(None);
    }
    // The agents of pods and instances speak plain HTTP.
    let client = BucketClient::open(&s3.options.tls, UrlScheme::Http)?;
    Ok(Some(Arc::new(client.http)))
}

fn follow_static_keys(opened: S3Config, file: PathBuf) -> Result<KeyProvider<AwsCredential>, BlockError> {
    follow_keys(file, move |config| match config {
        ObjectStoreConfig::S3(S3Config {
            bucket,
            endpoint,
            credentials: S3Credentials::Static { access_key, secret_key, session_token },
            ..
        }) if bucket == opened.bucket && endpoint == opened.endpoint => {
            let keys = AwsCredential { key_id: access_key, secret_key, token: session_token };
            let provider: KeyProvider<AwsCredential> = Arc::new(StaticCredentialProvider::new(keys));
            Ok(Some(provider))
        }
        _ => Ok(None),
    })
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

    fn settings(bucket: &str, key: &str) -> String {
        format!("type: S3\nconfig: {{bucket: {bucket}, endpoint: e, access_key: {key}, secret_key: s}}")
    }

    #[test]
    fn an_address_that_makes_no_url_is_refused_with_its_key() {
        for (bucket, endpoint, expected) in [
            ("my blocks", "minio:9000", "config.bucket \"my blocks\" must not contain ' '"),
            ("<BUCKET>", "minio:9000", "config.bucket \"<BUCKET>\" must not contain '<'"),
            ("blocks", "minio:9000 ", "config.endpoint \"minio:9000 \" must not contain ' '"),
            ("blocks", "minio:90000", "config.endpoint \"minio:90000\" is not HOST or HOST:PORT"),
            ("blocks", "http://minio:9000/", "has a scheme: write \"minio:9000\""),
        ] {
            let text = format!("type: S3\nconfig: {{bucket: '{bucket}', endpoint: '{endpoint}'}}");
            let error = service::chain(&ObjectStoreConfig::from_thanos_yaml(&text).unwrap_err());
            assert!(error.contains(expected), "{error}");
        }
    }

    #[tokio::test]
    async fn only_valid_keys_of_the_same_bucket_are_taken() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("bucket.yml");
        let first = settings("own", "first");
        std::fs::write(&file, &first).unwrap();
        let Ok(ObjectStoreConfig::S3(s3)) = ObjectStoreConfig::from_thanos_yaml(&first) else {
            panic!("type S3")
        };
        let keys = follow_static_keys(s3, file.clone()).unwrap();
        for (text, expected) in [
            (settings("own", "second"), "second"),
            (String::new(), "second"),
            (settings("other", "third"), "second"),
            (settings("own", "fourth"), "fourth"),
        ] {
            std::fs::write(&file, &text).unwrap();
            assert_eq!(keys.get_credential().await.unwrap().key_id, expected, "{text}");
        }
    }
}
