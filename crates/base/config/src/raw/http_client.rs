//! The keys of Prometheus's `http_config`, which are mixed with the others of a section.

use std::collections::BTreeMap;

use super::section;
use crate::check::{SecretText, SpannedText};
use crate::schema::Parameters;

section! {
    /// The keys of an HTTP client.
    HttpKeys {
        basic_auth: BasicAuth,
        authorization: Authorization,
        bearer_token: SecretText,
        bearer_token_file: SpannedText,
        oauth2: Oauth2,
        tls_config: TlsConfig,
        follow_redirects: bool = true,
        enable_http2: bool = true,
        proxy_url: SpannedText,
        no_proxy: SpannedText,
        proxy_from_environment: bool,
        proxy_connect_header: BTreeMap<String, Vec<SecretText>>,
        http_headers: BTreeMap<String, HttpHeader>,
    }
}

/// The proxy keys, which `oauth2` also has.
#[derive(Debug, Default)]
pub(crate) struct RawProxy {
    pub(crate) url: Option<SpannedText>,
    pub(crate) no_proxy: Option<SpannedText>,
    pub(crate) from_environment: Option<bool>,
    pub(crate) connect_header: Option<BTreeMap<String, Vec<SecretText>>>,
}

section! {
    /// Keys of `basic_auth`.
    BasicAuth {
        read { username: SpannedText, username_file: SpannedText, password: SecretText, password_file: SpannedText, }
        unsupported { username_ref, password_ref, }
    }
}

section! {
    /// Keys of `authorization`.
    Authorization {
        read { r#type: SpannedText, credentials: SecretText, credentials_file: SpannedText, }
        unsupported { credentials_ref, }
    }
}

section! {
    /// Keys of `tls_config`.
    TlsConfig {
        read {
            ca: SpannedText,
            ca_file: SpannedText,
            cert: SpannedText,
            cert_file: SpannedText,
            key: SecretText,
            key_file: SpannedText,
            server_name: SpannedText,
            insecure_skip_verify: bool = false,
            min_version: SpannedText,
            max_version: SpannedText,
        }
        unsupported { ca_ref, cert_ref, key_ref, }
    }
}

section! {
    /// Keys of `oauth2`.
    Oauth2 {
        read {
            client_id: SpannedText,
            client_secret: SecretText,
            client_secret_file: SpannedText,
            grant_type: SpannedText,
            client_certificate_key_id: SpannedText,
            client_certificate_key: SecretText,
            client_certificate_key_file: SpannedText,
            signature_algorithm: SpannedText,
            iss: SpannedText,
            audience: SpannedText,
            scopes: Vec<SpannedText>,
            token_url: SpannedText,
            endpoint_params: Parameters<SpannedText>,
            tls_config: TlsConfig,
            proxy_url: SpannedText,
            no_proxy: SpannedText,
            proxy_from_environment: bool,
            proxy_connect_header: BTreeMap<String, Vec<SecretText>>,
        }
        unsupported { client_secret_ref, client_certificate_key_ref, claims, }
    }
}

section! {
    /// One of `http_headers`.
    HttpHeader {
        values: Vec<SecretText>,
        secrets: Vec<SecretText>,
        files: Vec<SpannedText>,
    }
}

section! {
    /// Keys of `sigv4`.
    Sigv4 {
        region: SpannedText,
        access_key: SpannedText,
        secret_key: SecretText,
        profile: SpannedText,
        role_arn: SpannedText,
        external_id: SpannedText,
        use_fips_sts_endpoint: bool,
        service_name: SpannedText,
    }
}
