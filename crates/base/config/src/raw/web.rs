//! The file of `--web.config.file`.

use std::collections::BTreeMap;

use super::section;
use crate::check::SpannedText;

section! {
    /// The whole file.
    WebFile {
        tls_server_config: TlsServer,
        http_server_config: HttpServer,
        basic_auth_users: BTreeMap<String, SpannedText>,
        rate_limit: RateLimit,
    }
}

section! {
    /// Keys of `tls_server_config`.
    TlsServer {
        cert: SpannedText,
        cert_file: SpannedText,
        key: SpannedText,
        key_file: SpannedText,
        client_auth_type: SpannedText,
        client_ca: SpannedText,
        client_ca_file: SpannedText,
        client_allowed_sans: Vec<SpannedText>,
        min_version: SpannedText,
        max_version: SpannedText,
        cipher_suites: Vec<SpannedText>,
        prefer_server_cipher_suites: bool,
        curve_preferences: Vec<SpannedText>,
    }
}

section! {
    /// Keys of `http_server_config`.
    HttpServer {
        http2: bool,
        headers: BTreeMap<String, SpannedText>,
    }
}

section! {
    /// Keys of `rate_limit`.
    RateLimit {
        interval: SpannedText,
        burst: i64,
    }
}
