//! `headers` of remote write, remote read and tracing: sent with each request.

use std::collections::BTreeMap;

use crate::check::{ConfigErrors, KeyPath, SecretText};

/// Headers that the protocols and the client set by themselves (Prometheus `config/config.go`, `reservedHeaders`).
const RESERVED: [&str; 16] = [
    "accept-encoding",
    "connection",
    "content-encoding",
    "content-length",
    "content-type",
    "host",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "user-agent",
    "www-authenticate",
    "x-amz-content-sha256",
    "x-amz-date",
    "x-amz-security-token",
    "x-prometheus-remote-read-version",
    "x-prometheus-remote-write-version",
];

/// Reads the section; `authorization` is the error message for setting that header here.
pub(crate) fn build(
    raw: Option<BTreeMap<String, SecretText>>,
    authorization: &str,
    path: &KeyPath,
    errors: &mut ConfigErrors,
) -> BTreeMap<String, String> {
    let path = path.key("headers");
    let mut headers = BTreeMap::new();
    for (name, value) in raw.unwrap_or_default() {
        let lower = name.to_ascii_lowercase();
        if lower == "authorization" {
            errors.add(&path, authorization);
        } else if RESERVED.contains(&&*lower) {
            errors.add(&path, format!("{name} is a reserved header. It must not be changed"));
        }
        headers.insert(name, value.value.expose().to_owned());
    }
    headers
}
