//! The keys of Prometheus's `http_config`, which are mixed with the others of a section.

use std::collections::BTreeMap;

use super::section;
use crate::check::SpannedText;

/// The HTTP client keys of a section.
#[derive(Debug, Default)]
pub(crate) struct HttpClient {
    pub(crate) basic_auth: Option<BasicAuth>,
    pub(crate) authorization: Option<Authorization>,
    pub(crate) bearer_token: Option<SpannedText>,
    pub(crate) bearer_token_file: Option<SpannedText>,
    pub(crate) oauth2: Option<Oauth2>,
    pub(crate) tls_config: Option<TlsConfig>,
    pub(crate) follow_redirects: Option<bool>,
    pub(crate) proxy: RawProxy,
    pub(crate) http_headers: Option<BTreeMap<String, HttpHeader>>,
}

/// The proxy keys, which `oauth2` also has.
#[derive(Debug, Default)]
pub(crate) struct RawProxy {
    pub(crate) url: Option<SpannedText>,
    pub(crate) no_proxy: Option<SpannedText>,
    pub(crate) from_environment: Option<bool>,
    pub(crate) connect_header: Option<BTreeMap<String, Vec<SpannedText>>>,
}

section! {
    /// Keys of `basic_auth`.
    BasicAuth {
        read { username: SpannedText, username_file: SpannedText, password: SpannedText, password_file: SpannedText, }
        unsupported { username_ref, password_ref, }
        ignored { }
    }
}

section! {
    /// Keys of `authorization`.
    Authorization {
        read { r#type: SpannedText, credentials: SpannedText, credentials_file: SpannedText, }
        unsupported { credentials_ref, }
        ignored { }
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
            key: SpannedText,
            key_file: SpannedText,
            server_name: SpannedText,
            insecure_skip_verify: bool,
            min_version: SpannedText,
            max_version: SpannedText,
        }
        unsupported { ca_ref, cert_ref, key_ref, }
        ignored { }
    }
}

section! {
    /// Keys of `oauth2`.
    Oauth2 {
        read {
            client_id: SpannedText,
            client_secret: SpannedText,
            client_secret_file: SpannedText,
            grant_type: SpannedText,
            client_certificate_key_id: SpannedText,
            client_certificate_key: SpannedText,
            client_certificate_key_file: SpannedText,
            signature_algorithm: SpannedText,
            iss: SpannedText,
            audience: SpannedText,
            scopes: Vec<SpannedText>,
            token_url: SpannedText,
            endpoint_params: BTreeMap<String, SpannedText>,
            tls_config: TlsConfig,
            proxy_url: SpannedText,
            no_proxy: SpannedText,
            proxy_from_environment: bool,
            proxy_connect_header: BTreeMap<String, Vec<SpannedText>>,
        }
        unsupported { client_secret_ref, client_certificate_key_ref, claims, }
        ignored { }
    }
}

section! {
    /// One of `http_headers`.
    HttpHeader {
        values: Vec<SpannedText>,
        secrets: Vec<SpannedText>,
        files: Vec<SpannedText>,
    }
}

section! {
    /// Keys of `sigv4`.
    Sigv4 {
        region: SpannedText,
        access_key: SpannedText,
        secret_key: SpannedText,
        profile: SpannedText,
        role_arn: SpannedText,
        external_id: SpannedText,
        use_fips_sts_endpoint: bool,
        service_name: SpannedText,
    }
}
