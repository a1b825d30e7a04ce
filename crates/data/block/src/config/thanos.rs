//! Thanos's object store file, with all keys of its template. Those that only tune Thanos's client are read and have no effect.

use std::collections::BTreeMap;
use std::path::PathBuf;

use model::ErrorReason;
use serde::Deserialize;
use serde::de::{DeserializeOwned, Deserializer, IgnoredAny};

use super::{ObjectStoreConfig, S3Config, S3Credentials, S3Encryption, S3Options, config_error};
use crate::error::BlockError;

#[derive(Deserialize)]
struct RawType {
    #[serde(rename = "type")]
    kind: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawBucketConfig<T> {
    #[serde(rename = "type")]
    _kind: String,
    config: T,
    #[serde(default, deserialize_with = "or_default")]
    prefix: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawFilesystem {
    directory: String,
}

/// Reads a blank value as Go does: the empty string, `false`, 0.
fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Defines sections of which every key may be missing or blank, with keys that are read and keys without effect.
macro_rules! sections {
    ($($(#[$doc:meta])* $name:ident { $($key:ident: $type:ty,)* } without_effect { $($ignored:ident = $text:literal,)* })*) => {
        $($(#[$doc])*
        #[derive(Default, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        struct $name {
            $(#[serde(deserialize_with = "or_default")] $key: $type,)*
            $(#[serde(rename = $text)] $ignored: Option<IgnoredAny>,)*
        })*
    };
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
    RawEncryption {
        r#type: String,
        kms_key_id: String,
        kms_encryption_context: BTreeMap<String, String>,
        encryption_key: String,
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
    /// Reads Thanos's `type` / `config` / `prefix` file; types `S3` and `FILESYSTEM`. Expands `$(NAME)` from
    /// environment variables.
    ///
    /// Without `access_key` and `secret_key` the credentials are [`S3Credentials::Environment`].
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
            _ => Err(config_error(format!("type {kind:?} is not supported, expected S3 or FILESYSTEM"))),
        }
    }
}

impl RawS3 {
    fn into_config(self, prefix: &str) -> Result<S3Config, BlockError> {
        let tls = &self.http_config.tls_config;
        let unsupported = [
            ("signature_version2", self.signature_version2),
            ("sts_endpoint", !self.sts_endpoint.is_empty()),
            ("put_user_metadata", !self.put_user_metadata.is_empty()),
            ("http_config.tls_config.cert_file", !tls.cert_file.is_empty()),
            ("http_config.tls_config.key_file", !tls.key_file.is_empty()),
            ("http_config.tls_config.server_name", !tls.server_name.is_empty()),
            ("sse_config.kms_encryption_context", !self.sse_config.kms_encryption_context.is_empty()),
        ];
        if let Some((key, _)) = unsupported.iter().find(|(_, is_set)| *is_set) {
            return Err(config_error(format!("config.{key} is not supported")));
        }
        for (key, value) in [("bucket", &self.bucket), ("endpoint", &self.endpoint)] {
            if value.is_empty() {
                return Err(config_error(format!("config.{key} is empty")));
            }
        }
        if self.endpoint.contains("://") {
            let host = self.endpoint.split("://").nth(1).unwrap_or_default().trim_end_matches('/');
            let reason = format!("config.endpoint {:?} has a scheme: write {host:?}", self.endpoint);
            return Err(config_error(reason + ", and insecure: true for plain HTTP"));
        }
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
            authorities_file: Some(&tls.ca_file).filter(|file| !file.is_empty()).map(PathBuf::from),
            accepts_any_certificate: self.http_config.insecure_skip_verify || tls.insecure_skip_verify,
            sends_checksums: self.send_checksum.unwrap_or_else(|| self.endpoint.contains(".amazonaws.com")),
            source_file: None,
        };
        let credentials = match (self.access_key.is_empty(), self.secret_key.is_empty()) {
            (true, true) => S3Credentials::Environment,
            (false, false) => S3Credentials::Static {
                access_key: self.access_key,
                secret_key: self.secret_key,
                session_token: Some(self.session_token).filter(|token| !token.is_empty()),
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

#[cfg(test)]
mod tests {
    use super::*;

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
