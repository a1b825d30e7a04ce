//! `http_sd_configs`: discovers targets listed by an HTTP server.

use crate::ValueSources;
use crate::check::{ConfigFaults, KeyPath};
use crate::http_client::{self, HttpClient};
use crate::http_url::HttpUrl;
use crate::raw;
use crate::shown::without_password;

/// How often the server is asked.
const REFRESH_MS: u64 = 60_000;

/// A server that lists targets.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HttpDiscovery {
    /// URL that lists the targets.
    pub url: HttpUrl,
    /// The URL as it was written, without its password; the label `__meta_url`.
    pub url_text: String,
    /// Time between two requests, ms.
    pub refresh_interval_ms: u64,
    /// Authentication, TLS and proxies.
    pub http: HttpClient,
}

pub(super) fn build(
    mut raw: raw::HttpSd,
    place: &KeyPath,
    sources: ValueSources<'_>,
    faults: &mut ConfigFaults,
) -> Option<HttpDiscovery> {
    let url = raw.url.take().filter(|url| !url.value.is_empty());
    if url.is_none() {
        faults.add(&place.key("url"), "URL is missing");
    }
    let refresh_interval_ms =
        super::refresh_interval_ms(raw.refresh_interval.as_ref(), REFRESH_MS, place, faults);
    let http = http_client::build(raw.take_http(), place, sources, faults);
    let parsed = faults.convert(&place.key("url"), url.as_ref(), HttpUrl::parse)?;
    Some(HttpDiscovery { url: parsed, url_text: without_password(&url?.value), refresh_interval_ms, http })
}
