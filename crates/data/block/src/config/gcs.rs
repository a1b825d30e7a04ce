//! A bucket in Google Cloud Storage, through its XML API: Thanos's `type: GCS`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use config::Secret;
use model::ErrorReason;
use object_store::gcp::{GcpCredential, GoogleCloudStorage, GoogleCloudStorageBuilder};

use super::client::{BucketClient, StoreTls, UrlScheme, limit_retries};
use super::keys::{KeyProvider, follow_keys};
use super::thanos::{RawHttp, read_url, sections};
use super::transport::BucketConnector;
use super::{ObjectStoreConfig, RemoteStore, build_error, config_error, read_variable};
use crate::error::BlockError;
use crate::first_write::FirstWriteCheck;

const DEFAULT_URL: &str = "https://storage.googleapis.com";
const CREDENTIALS_VARIABLE: &str = "GOOGLE_APPLICATION_CREDENTIALS";
/// GCS may answer 429 to a second write or deletion of one name within a second, so the retries must outlast that second.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(500);

/// A bucket in Google Cloud Storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GcsConfig {
    /// The bucket's name.
    pub bucket: String,
    /// The URL of the service, without a final slash.
    pub url: String,
    /// The prefix of all keys; may be empty.
    pub prefix: String,
    /// The JSON key of a service account. Without it, Google's application default credentials are used.
    pub service_account: Option<Secret>,
    /// How the store's certificate is verified.
    pub tls: StoreTls,
    /// The file that has these settings. Its keys are read again when it changes.
    pub source_file: Option<PathBuf>,
}

sections! {
    RawGcs { bucket: String, endpoint: String, service_account: String, http_config: RawHttp, } without_effect {
        _chunk_size_bytes = "chunk_size_bytes",
        _grpc_conn_pool_size = "grpc_conn_pool_size",
        _max_retries = "max_retries",
        _use_grpc = "use_grpc",
    }
}

impl RawGcs {
    pub(super) fn into_config(self, prefix: &str) -> Result<GcsConfig, BlockError> {
        if self.bucket.is_empty() {
            return Err(config_error("config.bucket is empty"));
        }
        if self.bucket.contains('/') {
            let advice = "write only the bucket's name, and a folder as prefix";
            return Err(config_error(format!("config.bucket is {:?}: {advice}", self.bucket)));
        }
        let url = if self.endpoint.is_empty() { DEFAULT_URL } else { self.endpoint.as_str() };
        Ok(GcsConfig {
            bucket: self.bucket,
            url: read_url("config.endpoint", url)?,
            prefix: prefix.trim_matches('/').to_owned(),
            service_account: read_service_account(self.service_account)?,
            tls: self.http_config.into_tls()?,
            source_file: None,
        })
    }
}

fn read_service_account(json: String) -> Result<Option<Secret>, BlockError> {
    if json.is_empty() {
        return Ok(None);
    }
    // The parser's own error may quote the key.
    let key: serde_json::Value = serde_json::from_str(&json).unwrap_or_default();
    match key["type"].as_str() {
        Some("service_account") => Ok(Some(Secret::new(json))),
        Some(other) => Err(config_error(format!(
            "config.service_account has the type {other:?}, which is not supported: use the key of a service account"
        ))),
        None => Err(config_error(format!(
            "config.service_account is not a JSON key: write its text here, or name its file in {CREDENTIALS_VARIABLE}"
        ))),
    }
}

impl RemoteStore for GcsConfig {
    type Store = GoogleCloudStorage;

    fn prefix(&self) -> Result<object_store::path::Path, BlockError> {
        super::parse_prefix(&self.prefix)
    }

    fn tls(&self) -> &StoreTls {
        &self.tls
    }

    fn scheme(&self) -> UrlScheme {
        UrlScheme::from_url(&self.url)
    }

    fn build(
        &self,
        client: BucketClient,
    ) -> Result<(GoogleCloudStorage, Option<FirstWriteCheck>), BlockError> {
        let keys = match &self.source_file {
            Some(file) => follow_own_keys(self.clone(), file.clone())?,
            None => open_keys(self)?,
        };
        let mut retries = limit_retries();
        retries.backoff.init_backoff = RETRY_PAUSE_MIN;
        let store = GoogleCloudStorageBuilder::new()
            .with_bucket_name(&self.bucket)
            .with_base_url(&self.url)
            .with_credentials(keys)
            .with_client_options(client.options)
            .with_http_connector(BucketConnector(client.http))
            .with_retry(retries)
            // Batches need the JSON API, which an endpoint or a proxy for the XML API may lack.
            .with_disable_bulk_delete(true)
            .build()
            .map_err(|error| build_error(&self.bucket, error))?;
        Ok((store, Some(FirstWriteCheck::default())))
    }
}

fn follow_own_keys(opened: GcsConfig, file: PathBuf) -> Result<KeyProvider<GcpCredential>, BlockError> {
    follow_keys(file, move |config| match config {
        ObjectStoreConfig::Gcs(gcs) if gcs.bucket == opened.bucket && gcs.url == opened.url => {
            open_keys(&gcs).map(Some)
        }
        _ => Ok(None),
    })
}

/// Takes the credentials from a client of their own. The bucket's client refuses the plain HTTP of the metadata server, and
/// may skip the verification of certificates. Nothing is requested before the first use.
fn open_keys(gcs: &GcsConfig) -> Result<KeyProvider<GcpCredential>, BlockError> {
    // `from_env` would also read variables that Google's programs do not know, such as `SERVICE_ACCOUNT`.
    let builder = GoogleCloudStorageBuilder::new().with_bucket_name(&gcs.bucket).with_retry(limit_retries());
    let (source, builder) = match (&gcs.service_account, read_variable(CREDENTIALS_VARIABLE)) {
        (Some(key), _) => ("config.service_account", builder.with_service_account_key(key.expose())),
        (None, Some(file)) => (CREDENTIALS_VARIABLE, builder.with_application_credentials(file)),
        (None, None) => ("application default credentials", builder),
    };
    let store = builder.build().map_err(|error| config_error(ErrorReason::with_context(source, error)))?;
    Ok(Arc::clone(store.credentials()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(keys: &str) -> Result<ObjectStoreConfig, BlockError> {
        ObjectStoreConfig::from_thanos_yaml(&format!("type: GCS\nconfig: {{{keys}}}\nprefix: /norn/\n"))
    }

    #[test]
    fn the_template_with_all_default_values_is_read() {
        let template = "bucket: b, service_account: '', use_grpc: false, grpc_conn_pool_size: 0, chunk_size_bytes: 0, \
                        max_retries: 0, http_config: {idle_conn_timeout: 0s, tls_config: {ca_file: '', cert_file: ''}}";
        let expected = GcsConfig {
            bucket: "b".to_owned(),
            url: "https://storage.googleapis.com".to_owned(),
            prefix: "norn".to_owned(),
            service_account: None,
            tls: StoreTls::default(),
            source_file: None,
        };
        assert_eq!(read(template).unwrap(), ObjectStoreConfig::Gcs(expected));
    }

    #[test]
    fn a_prefix_is_taken_as_it_is_written() {
        let ObjectStoreConfig::Gcs(config) = read("bucket: b").unwrap() else { panic!("it is of GCS") };
        let prefix = |prefix: &str| GcsConfig { prefix: prefix.to_owned(), ..config.clone() }.prefix();
        assert_eq!(prefix("tü#~//100%").unwrap().as_ref(), "tü#~/100%");
        assert!(service::chain(&prefix("a/..").unwrap_err()).contains("prefix"));
    }

    #[test]
    fn errors_name_the_key_and_no_secret() {
        for (keys, words) in [
            ("", "config.bucket is empty"),
            ("bucket: 'gs://b'", "only the bucket's name"),
            ("bucket: b, region: eu", "region"),
            ("bucket: b, endpoint: 'https://me:hidden@host'", "config.endpoint"),
            ("bucket: b, service_account: '\"hidden\"'", CREDENTIALS_VARIABLE),
            (r#"bucket: b, service_account: '{"type": "external_account"}'"#, "\"external_account\""),
            ("bucket: b, http_config: {tls_config: {cert_file: c}}", "http_config.tls_config.cert_file"),
        ] {
            let error = service::chain(&read(keys).unwrap_err());
            assert!(error.contains(words) && !error.contains("hidden"), "{keys}: {error}");
        }
        let config = read(
            r#"bucket: b, endpoint: 'http://127.0.0.1:1', service_account: '{"type": "service_account",
            "private_key": "hidden", "private_key_id": "1", "client_email": "a@b"}'"#,
        );
        let config = config.unwrap();
        let error = service::chain(&crate::open_bucket(&config).unwrap_err());
        assert!(error.contains("config.service_account"), "{error}");
        assert!(!format!("{error} {config} {config:?}").contains("hidden"));
    }
}
