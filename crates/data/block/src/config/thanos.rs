//! Thanos's object store file, and the sections that its types share.
//!
//! Each type has all keys of its template. Those that only tune Thanos's client are read and have no effect.

use std::path::PathBuf;

use model::ErrorReason;
use reqwest::Url;
use serde::Deserialize;
use serde::de::{DeserializeOwned, Deserializer};

use super::azure::RawAzure;
use super::gcs::RawGcs;
use super::s3::RawS3;
use super::{ObjectStoreConfig, StoreTls, config_error};
use crate::error::BlockError;

#[derive(Deserialize)]
struct RawType {
    #[serde(rename = "type")]
    kind: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawBucketConfig<T: Default> {
    #[serde(rename = "type")]
    _kind: String,
    #[serde(deserialize_with = "or_default", bound = "T: Deserialize<'de>")]
    config: T,
    #[serde(default, deserialize_with = "or_default")]
    prefix: String,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawFilesystem {
    directory: String,
}

/// Reads a blank value as Go does: the empty string, `false`, 0.
pub(super) fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Defines sections of which every key may be missing or blank, with keys that are read and keys without effect.
macro_rules! sections {
    ($($(#[$doc:meta])* $name:ident { $($key:ident: $type:ty,)* } without_effect { $($ignored:ident = $text:literal,)* })*) => {
        $($(#[$doc])*
        #[derive(Default, serde::Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub(in crate::config) struct $name {
            $(#[serde(deserialize_with = "crate::config::thanos::or_default")] $key: $type,)*
            $(#[serde(rename = $text)] $ignored: Option<serde::de::IgnoredAny>,)*
        })*
    };
}
pub(super) use sections;

sections! {
    RawHttp { insecure_skip_verify: bool, tls_config: RawTls, } without_effect {
        _disable_compression = "disable_compression",
        _expect_continue_timeout = "expect_continue_timeout",
        _idle_conn_timeout = "idle_conn_timeout",
        _max_conns_per_host = "max_conns_per_host",
        _max_idle_conns = "max_idle_conns",
        _max_idle_conns_per_host = "max_idle_conns_per_host",
        _response_header_timeout = "response_header_timeout",
        _tls_handshake_timeout = "tls_handshake_timeout",
    }
    RawTls {
        ca_file: String,
        cert_file: String,
        key_file: String,
        server_name: String,
        insecure_skip_verify: bool,
    } without_effect { }
}

fn read_yaml<T: DeserializeOwned>(text: &str) -> Result<T, BlockError> {
    let read = config::read_yaml(text).map_err(|error| config_error(ErrorReason::from_cause(error)))?;
    read.ok_or_else(|| config_error("the file is empty: write type and config"))
}

/// Replaces `$(NAME)` by the environment variable, as Thanos does.
fn expand(text: &str, variable: impl Fn(&str) -> Option<String>) -> Result<String, BlockError> {
    let mut expanded = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(start) = rest.find("$(") {
        let (before, after) = rest.split_at(start);
        expanded.push_str(before);
        let length = after[2..].bytes().take_while(|b| b.is_ascii_alphanumeric() || *b == b'_').count();
        let name = &after[2..2 + length];
        if name.is_empty() || !after[2 + length..].starts_with(')') {
            expanded.push_str("$(");
            rest = &after[2..];
            continue;
        }
        let value = variable(name)
            .ok_or_else(|| config_error(format!("$({name}): the environment variable {name} is not set")))?;
        expanded.push_str(&value);
        rest = &after[length + 3..];
    }
    Ok(expanded + rest)
}

impl ObjectStoreConfig {
    /// Reads Thanos's `type` / `config` / `prefix` file; types `S3`, `GCS`, `AZURE` and `FILESYSTEM`. Expands `$(NAME)` from
    /// environment variables.
    ///
    /// # Errors
    /// [`BlockError::Config`] that names the key, for unknown keys, missing keys and what is not supported.
    pub fn from_thanos_yaml(text: &str) -> Result<Self, BlockError> {
        let text = &expand(text, |name| std::env::var(name).ok())?;
        let RawType { kind } = read_yaml(text)?;
        match kind.to_ascii_uppercase().as_str() {
            "FILESYSTEM" => {
                let raw: RawBucketConfig<RawFilesystem> = read_yaml(text)?;
                if raw.config.directory.is_empty() {
                    return Err(config_error("config.directory is empty"));
                }
                Ok(Self::Local {
                    dir: PathBuf::from(raw.config.directory).join(raw.prefix.trim_matches('/')),
                })
            }
            "S3" => {
                let raw: RawBucketConfig<RawS3> = read_yaml(text)?;
                raw.config.into_config(&raw.prefix).map(Self::S3)
            }
            "GCS" => {
                let raw: RawBucketConfig<RawGcs> = read_yaml(text)?;
                raw.config.into_config(&raw.prefix).map(Self::Gcs)
            }
            "AZURE" => {
                let raw: RawBucketConfig<RawAzure> = read_yaml(text)?;
                raw.config.into_config(&raw.prefix).map(Self::Azure)
            }
            _ => {
                let expected = "expected S3, GCS, AZURE or FILESYSTEM";
                Err(config_error(format!("type {kind:?} is not supported, {expected}")))
            }
        }
    }
}

impl RawHttp {
    pub(super) fn into_tls(self) -> Result<StoreTls, BlockError> {
        let tls = self.tls_config;
        for (key, value) in
            [("cert_file", &tls.cert_file), ("key_file", &tls.key_file), ("server_name", &tls.server_name)]
        {
            if !value.is_empty() {
                return Err(config_error(format!("config.http_config.tls_config.{key} is not supported")));
            }
        }
        Ok(StoreTls {
            authorities_file: Some(tls.ca_file).filter(|file| !file.is_empty()).map(PathBuf::from),
            accepts_any_certificate: self.insecure_skip_verify || tls.insecure_skip_verify,
        })
    }
}

/// Returns the URL of a store without a final slash. The error leaves the text out, since it may contain a secret.
pub(super) fn read_url(key: &str, text: &str) -> Result<String, BlockError> {
    let is_plain = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && url.username().is_empty()
            && url.password().is_none()
            && url.query().is_none()
            && url.fragment().is_none()
    };
    match Url::parse(text) {
        Ok(url) if is_plain(&url) => Ok(url.as_str().trim_end_matches('/').to_owned()),
        _ => Err(config_error(format!("{key} is not a URL like https://HOST, without a user or a query"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::S3Encryption;

    #[test]
    fn variables_are_put_in() {
        let variable = |name: &str| (name == "BUCKET").then(|| "b".to_owned());
        for (text, expected) in
            [("a: $(BUCKET)-1", "a: b-1"), ("$(", "$("), ("$()$(B-C)", "$()$(B-C)"), ("", "")]
        {
            assert_eq!(expand(text, variable).expect("nothing is missing"), expected);
        }
        let error = expand("$(NONE)", variable).expect_err("not set");
        assert!(error.to_string().contains("the environment variable NONE is not set"), "{error}");
    }

    /// The template in Thanos's documentation, as people fill it in: everything but two keys is left as it is.
    #[test]
    fn the_template_with_all_default_values_is_read() {
        let text = "type: S3\nconfig:\n  bucket: b\n  endpoint: e\n  region: \"\"\n  disable_dualstack: false\n  \
                    aws_sdk_auth: false\n  access_key: \"\"\n  insecure: false\n  signature_version2: false\n  \
                    secret_key: \"\"\n  session_token: \"\"\n  put_user_metadata: {}\n  http_config:\n    \
                    idle_conn_timeout: 1m30s\n    response_header_timeout: 2m\n    insecure_skip_verify: false\n    \
                    tls_handshake_timeout: 10s\n    expect_continue_timeout: 1s\n    max_idle_conns: 100\n    \
                    max_idle_conns_per_host: 100\n    max_conns_per_host: 0\n    tls_config:\n      ca_file: \"\"\n      \
                    cert_file: \"\"\n      key_file: \"\"\n      server_name: \"\"\n      insecure_skip_verify: false\n    \
                    disable_compression: false\n  trace:\n    enable: false\n  list_objects_version: \"\"\n  \
                    bucket_lookup_type: auto\n  send_content_md5: true\n  disable_multipart: false\n  \
                    part_size: 67108864\n  sse_config:\n    type: \"\"\n    kms_key_id: \"\"\n    \
                    kms_encryption_context: {}\n    encryption_key: \"\"\n  sts_endpoint: \"\"\nprefix: \"\"\n";
        let least = "type: S3\nconfig: {bucket: b, endpoint: e, insecure: , http_config: }\nprefix:\n";
        let read = |text: &str| ObjectStoreConfig::from_thanos_yaml(text).expect("valid");
        assert_eq!(read(text), read(least));
        let encrypted =
            "type: S3\nconfig: {bucket: b, endpoint: e, sse_config: {type: SSE-KMS, kms_key_id: k}}\n";
        let ObjectStoreConfig::S3(s3) = read(encrypted) else { panic!("type S3") };
        assert_eq!(s3.options.encryption, Some(S3Encryption::Kms(Some("k".to_owned()))));
    }
}
