//! `remote_read`: other servers whose samples queries also read.

use std::collections::{BTreeMap, HashSet};

use model::labels::quote;

use crate::ValueSources;
use crate::check::{ConfigErrors, KeyPath};
use crate::http_client::{self, HttpClient};
use crate::http_url::HttpUrl;
use crate::schema::Section;
use crate::{headers, raw, remote_write};

/// How long one response may take by default.
const TIMEOUT_MS: u64 = 60_000;
/// The longest message of a response in chunks by default.
const MESSAGE_BYTES_MAX: u64 = 50_000_000;

/// A validated entry of `remote_read`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteRead {
    /// Unique; shown in warnings.
    pub name: String,
    /// URL of the remote-read endpoint.
    pub url: HttpUrl,
    /// How long one response may take.
    pub timeout_ms: u64,
    /// The longest message of a response in chunks.
    pub message_bytes_max: u64,
    /// Sent with each request.
    pub request_headers: BTreeMap<String, String>,
    /// Whether it is also queried for times for which there are local samples.
    pub reads_recent: bool,
    /// Only selectors that ask for all of these labels with these values are sent.
    pub required_labels: BTreeMap<String, String>,
    /// Whether only series with the external labels of this cluster are asked for.
    pub filters_external_labels: bool,
    /// Settings of the HTTP client.
    pub http: HttpClient,
}

/// Turns all servers into typed ones.
pub(crate) fn build_all(
    raw: Option<Vec<Option<raw::RemoteRead>>>,
    sources: ValueSources<'_>,
    errors: &mut ConfigErrors,
) -> Vec<RemoteRead> {
    let mut names = HashSet::new();
    let mut built = Vec::new();
    let section = KeyPath::root().key("remote_read");
    let items = errors.items(&section, raw, "remote read config section");
    for (index, (path, raw)) in items.into_iter().enumerate() {
        let Some(remote) = build(raw, index, &path, sources, errors) else { continue };
        if !names.insert(remote.name.clone()) {
            let name = quote(&remote.name);
            let message = format!("found multiple remote read configs with job name {name}");
            errors.add(&path.key("name"), message);
        }
        built.push(remote);
    }
    built
}

fn build(
    raw: raw::RemoteRead,
    index: usize,
    path: &KeyPath,
    sources: ValueSources<'_>,
    errors: &mut ConfigErrors,
) -> Option<RemoteRead> {
    raw.report(path, errors);
    let http = http_client::build(raw.http, path, sources, errors);
    let request_headers = headers::build(raw.headers, remote_write::AUTHORIZATION_ELSEWHERE, path, errors);
    let url = raw.url.filter(|url| !url.value.is_empty());
    if url.is_none() {
        errors.add(&path.key("url"), "url for remote_read is empty");
    }
    let url = errors.convert(&path.key("url"), url.as_ref(), HttpUrl::parse);
    let timeout_ms = errors.duration(&path.key("remote_timeout"), raw.remote_timeout.as_ref());
    let name = raw.name.map(|name| name.value).filter(|name| !name.is_empty());
    let required = raw.required_matchers.into_iter().flatten();
    Some(RemoteRead {
        name: name.unwrap_or_else(|| format!("{index}")),
        url: url?,
        timeout_ms: timeout_ms.unwrap_or(TIMEOUT_MS),
        message_bytes_max: raw.chunked_read_limit.unwrap_or(MESSAGE_BYTES_MAX),
        request_headers,
        reads_recent: raw.read_recent.unwrap_or(false),
        required_labels: required.map(|(name, value)| (name, value.value)).collect(),
        filters_external_labels: raw.filter_external_labels.unwrap_or(true),
        http,
    })
}
