//! Servers that list targets in a form of their own: container engines, schedulers and clouds.
//!
//! Each has a module that requests what it needs and turns the answers into targets. This module sends the requests, follows
//! pages, and turns lists into labels.

mod azure;
mod digitalocean;
mod docker;
mod dockerswarm;
mod eureka;
mod gce;
mod hetzner;
mod kuma;
mod linode;
mod marathon;
mod nomad;
mod openstack;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use config::discovery::{ListDiscovery, ListFilter, ListKind};
use config::http_url::escape_query;
use config::{HttpClient, HttpUrl};
use http::header::{ACCEPT, ACCEPT_ENCODING, AUTHORIZATION, HeaderMap, HeaderName, HeaderValue, USER_AGENT};
use http::{Method, StatusCode};
use http_client::{HttpClientSettings, HttpRequestHead, HttpSession};
use model::LabelSet;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::group::{LabelMap, TargetGroup, TargetTotals, sanitized};
use crate::http::AGENT;
use crate::refresh::{FoundParts, PeriodicFinder, whole};

/// The longest answer that is read.
const ANSWER_BYTES_MAX: usize = 64 << 20;
/// The maximum size of all answers of one refresh: the pages of a list are kept until its end.
const REFRESH_BYTES_MAX: usize = 256 << 20;
/// How many pages of a list are read: a server whose pages lead to themselves must not be asked for ever.
const PAGES_MAX: usize = 10_000;

/// Discovers the targets that one server lists.
pub(crate) struct ListFinder {
    list: ListDiscovery,
    asker: ListClient,
    kuma: kuma::LastResponse,
}

impl ListFinder {
    pub(crate) fn new(list: &ListDiscovery) -> Self {
        Self { asker: ListClient::new(list), kuma: kuma::LastResponse::default(), list: list.clone() }
    }
}

impl PeriodicFinder for ListFinder {
    fn interval(&self) -> Duration {
        Duration::from_millis(self.list.refresh_interval_ms)
    }

    fn timeout(&self) -> Duration {
        match &self.list.kind {
            // The control plane may wait this long for changes before it answers.
            ListKind::Kuma { fetch_timeout_ms, .. } => Duration::from_millis(*fetch_timeout_ms) + kuma::SPARE,
            _ => self.interval(),
        }
    }

    async fn look(&mut self) -> Result<FoundParts, String> {
        let asker = &mut self.asker;
        asker.bytes_left = REFRESH_BYTES_MAX;
        let port = self.list.port;
        let targets = match &self.list.kind {
            ListKind::Docker { filters, host_networking_host, only_first_network } => {
                let rules = docker::ContainerRules {
                    port,
                    host_networking_host,
                    only_first_network: *only_first_network,
                };
                docker::look(asker, filters, &rules).await?
            }
            ListKind::DockerSwarm { role, filters } => dockerswarm::look(asker, *role, filters, port).await?,
            ListKind::Nomad { namespace, region, allow_stale, tag_separator } => {
                let query = nomad::query(namespace, region, *allow_stale);
                nomad::look(asker, &query, tag_separator).await?
            }
            ListKind::Eureka => eureka::look(asker).await?,
            ListKind::Linode { region, tag_separator } => {
                linode::look(asker, region, tag_separator, port).await?
            }
            ListKind::DigitalOceanDroplets => digitalocean::droplets(asker, port).await?,
            ListKind::DigitalOceanDatabases => digitalocean::databases(asker, port).await?,
            ListKind::HetznerCloud { label_selector } => hetzner::cloud(asker, label_selector, port).await?,
            ListKind::HetznerRobot => hetzner::robot(asker, port).await?,
            ListKind::Marathon { others } => return within_limits(marathon::look(asker, others).await?),
            ListKind::Kuma { client_id, fetch_timeout_ms } => {
                kuma::look(asker, client_id.as_deref(), *fetch_timeout_ms, &mut self.kuma).await?
            }
            ListKind::Gce { project, zone, filter, tag_separator, login } => {
                let place = gce::GceQuery { project, zone, filter, tag_separator, login };
                gce::look(asker, &place, port).await?
            }
            ListKind::Azure(login) => azure::look(asker, login, port).await?,
            ListKind::OpenStack { role, region, availability, all_tenants, login } => {
                let place = openstack::OpenStackQuery { region, availability, all_tenants: *all_tenants };
                openstack::look(asker, *role, &place, login, port).await?
            }
        };
        within_limits(vec![Arc::new(TargetGroup { targets, ..TargetGroup::default() })])
    }
}

/// Returns groups as the result of a refresh, unless they exceed the scraper's limits.
fn within_limits(groups: Vec<Arc<TargetGroup>>) -> Result<FoundParts, String> {
    let mut totals = TargetTotals::default();
    for group in &groups {
        totals.add(&group.targets, group.labels.as_bytes().len())?;
    }
    Ok(whole(groups))
}

/// Sends requests for JSON to one server.
pub(crate) struct ListClient {
    server: HttpUrl,
    session: HttpSession,
    headers: HeaderMap,
    /// Whether the session finds its token by itself.
    has_own_login: bool,
    /// What is left of [`REFRESH_BYTES_MAX`] in this refresh.
    bytes_left: usize,
}

impl ListClient {
    fn new(list: &ListDiscovery) -> Self {
        let mut headers = HeaderMap::from_iter([(USER_AGENT, AGENT)]);
        headers.insert(ACCEPT, HeaderValue::from_static("application/json"));
        headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
        let session = HttpSession::new(HttpClientSettings::new(&list.http));
        Self {
            server: list.server.clone(),
            session,
            headers,
            has_own_login: false,
            bytes_left: REFRESH_BYTES_MAX,
        }
    }

    /// Authenticates all further requests with an account.
    fn log_in(&mut self, http: &HttpClient) {
        self.session = HttpSession::new(HttpClientSettings::new(http));
        self.has_own_login = true;
    }

    /// Adds a header to all further requests.
    fn set_header(&mut self, name: HeaderName, text: &str) -> Result<(), String> {
        let mut value = HeaderValue::from_str(text).map_err(|_| format!("{name} cannot hold this text"))?;
        value.set_sensitive(name == AUTHORIZATION);
        self.headers.insert(name, value);
        Ok(())
    }

    /// Returns a URL of the server.
    fn url(&self, path_and_query: &str) -> HttpUrl {
        let path_and_query = format!("{}{path_and_query}", self.server.path_and_query);
        HttpUrl { path_and_query, ..self.server.clone() }
    }

    /// Asks for a path below the server's own.
    ///
    /// # Errors
    /// The path and the reason, when there is no answer of the expected form.
    async fn get<T: DeserializeOwned>(&mut self, path_and_query: &str) -> Result<T, String> {
        let url = self.url(path_and_query);
        self.get_url(&url).await
    }

    async fn get_url<T: DeserializeOwned>(&mut self, url: &HttpUrl) -> Result<T, String> {
        let text = self.send(Method::GET, url, Bytes::new()).await?;
        serde_json::from_slice(&text).map_err(|error| format!("{url}: {error}"))
    }

    /// Sends a request and returns the answer's body.
    async fn send(&mut self, method: Method, url: &HttpUrl, body: Bytes) -> Result<Vec<u8>, String> {
        let (status, _, text) = self.exchange(method, url, body).await?;
        if status.is_success() {
            Ok(text)
        } else {
            let text = String::from_utf8_lossy(&text);
            let said: String = text.trim().chars().take(200).collect();
            Err(format!("{url}: {status}: {said}"))
        }
    }

    /// Sends a request and returns the answer, whatever its status.
    async fn exchange(
        &mut self,
        method: Method,
        url: &HttpUrl,
        body: Bytes,
    ) -> Result<(StatusCode, HeaderMap, Vec<u8>), String> {
        let request = HttpRequestHead { method, url, headers: &self.headers, body };
        let answer = self.session.send(request).await.map_err(|error| error.to_string())?;
        let status = answer.status();
        let headers = answer.headers().clone();
        let text = self.session.read(answer, ANSWER_BYTES_MAX).await.map_err(|error| error.to_string())?;
        let Some(bytes_left) = self.bytes_left.checked_sub(text.len()) else {
            return Err(format!(
                "{url}: the answers of one refresh take more than the {REFRESH_BYTES_MAX} bytes allowed: ask for fewer targets"
            ));
        };
        self.bytes_left = bytes_left;
        Ok((status, headers, text))
    }
}

/// Returns labels that are found in a JSON object: each by its name, without the prefix that all have, and the pointer to its
/// value (RFC 6901).
fn found(prefix: &str, object: &Value, fields: &[(&str, &str)]) -> LabelMap {
    let label = |(name, pointer): &(&str, &str)| {
        let value = object.pointer(pointer).map(text_of).unwrap_or_default();
        (format!("{prefix}{name}"), value)
    };
    fields.iter().map(label).collect()
}

/// Adds a label for each entry of a JSON object.
fn add_map(labels: &mut LabelMap, prefix: &str, map: &Value) {
    for (name, value) in map.as_object().into_iter().flatten() {
        labels.set(format!("{prefix}{}", sanitized(name)), text_of(value));
    }
}

/// Returns a string, a number or a boolean as text.
fn text_of(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Number(_) | Value::Bool(_) => value.to_string(),
        _ => String::new(),
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Joins items with a separator that is also added at both ends, so that a pattern need not know where its item is; empty for
/// none.
fn enclosed<T: AsRef<str>>(items: impl IntoIterator<Item = T>, separator: &str) -> String {
    let items: Vec<T> = items.into_iter().collect();
    let items: Vec<&str> = items.iter().map(AsRef::as_ref).collect();
    if items.is_empty() { String::new() } else { format!("{separator}{}{separator}", items.join(separator)) }
}

/// Writes Docker's filters as a parameter.
fn docker_filters(filters: &[ListFilter]) -> String {
    let mut map = serde_json::Map::new();
    for filter in filters {
        let values = map.entry(&filter.name).or_insert_with(|| serde_json::json!({}));
        for value in &filter.values {
            values[value] = true.into();
        }
    }
    if map.is_empty() {
        return String::new();
    }
    format!("filters={}", escape_query(&Value::Object(map).to_string()))
}

/// Labels and address of a target.
type ListedTarget = LabelSet;
