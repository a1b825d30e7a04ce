//! Servers that list targets in a form of their own: container engines, schedulers and clouds.
//!
//! A [`ListProvider`] requests what it needs and turns the responses into targets. This module sends the requests, follows
//! pages, and turns lists into labels.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use bytes::Bytes;
use config::http_url::escape_query;
use config::schema::Section;
use config::secrets::SecretTexts;
use config::{HttpClient, HttpUrl};
use http::header::{ACCEPT, ACCEPT_ENCODING, AUTHORIZATION, HeaderMap, HeaderName, HeaderValue, USER_AGENT};
use http::{Method, StatusCode};
use http_client::{HttpClientSettings, HttpRequestHead, HttpSession};
use model::LabelSet;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::group::{LabelMap, TargetGroup, TargetTotals, sanitized};
use crate::kubernetes::KubernetesClusters;
use crate::pages::Pages;
use crate::providers::http::AGENT;
use crate::providers::{Provider, ProviderCheck};
use crate::refresh::{FoundParts, PeriodicDiscoverer, into_one_part, refresh};
use crate::sink::DiscovererOutput;

/// The longest response that is read.
pub(crate) const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// The maximum size of all answers of one refresh: the pages of a list are kept until its end.
pub(crate) const REFRESH_BYTES_MAX: usize = 256 << 20;
/// The usual default of `refresh_interval`.
pub(crate) const REFRESH_MS: u64 = 60_000;
/// The default port of targets for which the server reports none.
pub(crate) const PORT: u16 = 80;

pub(crate) type Groups = Vec<Arc<TargetGroup>>;

/// A kind of server that lists targets, with its own settings.
pub(crate) trait ListProvider: Clone + Send + Sync {
    type Keys: Section;

    /// As [`Provider::read`].
    fn read(keys: Self::Keys, check: &mut ProviderCheck<'_>) -> Option<ListDiscovery<Self>>;

    /// Returns all targets, or why they cannot be listed.
    fn list_targets(
        &mut self,
        client: &mut ListClient,
    ) -> impl Future<Output = anyhow::Result<Groups>> + Send;

    /// Returns the timeout of a refresh, unless it is the interval.
    fn timeout(&self) -> Option<Duration> {
        None
    }

    /// As [`Provider::missing_credentials`].
    fn missing_credentials(&self) -> Option<&'static str> {
        None
    }
}

/// A server that lists targets.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ListDiscovery<P> {
    pub(crate) provider: P,
    /// The path has no trailing slash.
    pub(crate) server: HttpUrl,
    pub(crate) refresh_interval_ms: u64,
    pub(crate) http: HttpClient,
}

impl<P: ListProvider> Provider for ListDiscovery<P> {
    type Keys = P::Keys;

    fn read(keys: P::Keys, check: &mut ProviderCheck<'_>) -> Option<Self> {
        P::read(keys, check)
    }

    fn description(&self) -> String {
        self.http
            .unix_socket
            .as_ref()
            .map_or_else(|| self.server.to_string(), |socket| socket.display().to_string())
    }

    async fn run(&self, _: &KubernetesClusters, sink: &mut DiscovererOutput) {
        refresh(ListDiscoverer::new(self), sink).await;
    }

    fn missing_credentials(&self) -> Option<&'static str> {
        self.provider.missing_credentials()
    }
}

/// Discovers the targets that one server lists.
struct ListDiscoverer<P> {
    list: ListDiscovery<P>,
    client: ListClient,
}

impl<P: Clone> ListDiscoverer<P> {
    fn new(list: &ListDiscovery<P>) -> Self {
        Self { client: ListClient::new(list), list: list.clone() }
    }
}

impl<P: ListProvider> PeriodicDiscoverer for ListDiscoverer<P> {
    fn secrets(&self) -> SecretTexts {
        self.client.session.secrets()
    }

    fn interval(&self) -> Duration {
        Duration::from_millis(self.list.refresh_interval_ms)
    }

    fn timeout(&self) -> Duration {
        self.list.provider.timeout().unwrap_or_else(|| self.interval())
    }

    async fn discover(&mut self) -> anyhow::Result<FoundParts> {
        self.client.bytes_left = REFRESH_BYTES_MAX;
        within_limits(self.list.provider.list_targets(&mut self.client).await?)
    }
}

pub(crate) fn one_group(targets: Vec<ListedTarget>) -> Groups {
    vec![Arc::new(TargetGroup { targets, ..TargetGroup::default() })]
}

/// Returns groups as the result of a refresh, unless they exceed the scraper's limits.
fn within_limits(groups: Vec<Arc<TargetGroup>>) -> anyhow::Result<FoundParts> {
    let mut totals = TargetTotals::default();
    for group in &groups {
        totals.add(&group.targets, group.labels.as_bytes().len())?;
    }
    Ok(into_one_part(groups))
}

/// How a response names the page after it.
pub(crate) enum NextPage {
    /// The list has ended.
    None,
    /// The next number, in the parameter `page`.
    Number,
    /// A token, to be sent in a parameter.
    Token { parameter: &'static str, token: String },
    /// A whole URL.
    Link(String),
}

/// Sends requests for JSON to one server.
pub(crate) struct ListClient {
    pub(crate) server: HttpUrl,
    session: HttpSession,
    pub(crate) headers: HeaderMap,
    /// Whether the session finds its token by itself.
    pub(crate) has_own_login: bool,
    /// What is left of [`REFRESH_BYTES_MAX`] in this refresh.
    bytes_left: usize,
}

impl ListClient {
    fn new<P>(list: &ListDiscovery<P>) -> Self {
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
    pub(crate) fn log_in(&mut self, http: &HttpClient) {
        self.session = HttpSession::new(HttpClientSettings::new(http));
        self.has_own_login = true;
    }

    /// Adds a header to all further requests.
    pub(crate) fn set_header(&mut self, name: HeaderName, text: &str) -> anyhow::Result<()> {
        let mut value =
            HeaderValue::from_bytes(text.as_bytes()).map_err(|_| anyhow!("{name} cannot hold this text"))?;
        value.set_sensitive(name == AUTHORIZATION);
        self.headers.insert(name, value);
        Ok(())
    }

    /// Returns a URL of the server.
    pub(crate) fn url(&self, path_and_query: &str) -> HttpUrl {
        let path_and_query = format!("{}{path_and_query}", self.server.path_and_query);
        HttpUrl { path_and_query, ..self.server.clone() }
    }

    /// Asks for a path below the server's own.
    ///
    /// # Errors
    /// The path and the reason, when there is no response of the expected form.
    pub(crate) async fn get<T: DeserializeOwned>(&mut self, path_and_query: &str) -> anyhow::Result<T> {
        let url = self.url(path_and_query);
        self.get_url(&url).await
    }

    pub(crate) async fn get_url<T: DeserializeOwned>(&mut self, url: &HttpUrl) -> anyhow::Result<T> {
        let text = self.send(Method::GET, url, Bytes::new()).await?;
        serde_json::from_slice(&text).with_context(|| url.to_string())
    }

    /// Returns the items of all pages of a list, which each response has at the key `list`.
    ///
    /// # Errors
    /// When any page cannot be read, or the pages do not end.
    pub(crate) async fn get_all(
        &mut self,
        first: &HttpUrl,
        list: &str,
        find_next: impl Fn(&Value) -> NextPage,
    ) -> anyhow::Result<Vec<Value>> {
        self.get_converted(first, list, &[], find_next, Some).await
    }

    /// As [`Self::get_all`], but keeps only what `convert` makes of each item. [`check_list`] explains `envelope`.
    pub(crate) async fn get_converted<T>(
        &mut self,
        first: &HttpUrl,
        list: &str,
        envelope: &[&str],
        find_next: impl Fn(&Value) -> NextPage,
        convert: impl Fn(Value) -> Option<T>,
    ) -> anyhow::Result<Vec<T>> {
        let mut converted = Vec::new();
        let mut pages = Pages::new(first.clone());
        while let Some(url) = pages.take_next().with_context(|| first.to_string())? {
            let mut response: Value = self.get_url(&url).await?;
            check_list(&response, list, envelope).with_context(|| url.to_string())?;
            let items = response.get_mut(list).and_then(Value::as_array_mut).map(std::mem::take);
            converted.extend(items.into_iter().flatten().filter_map(&convert));
            let next = match find_next(&response) {
                NextPage::None => break,
                NextPage::Number => with_parameter(first, "page", &(pages.number() + 1).to_string()),
                NextPage::Token { parameter, token } => with_parameter(first, parameter, &token),
                NextPage::Link(link) => {
                    HttpUrl::parse(&link).with_context(|| format!("{url}: the link to the next page"))?
                }
            };
            pages.set_next(next);
        }
        Ok(converted)
    }

    /// Sends a request and returns the response's body.
    pub(crate) async fn send(
        &mut self,
        method: Method,
        url: &HttpUrl,
        body: Bytes,
    ) -> anyhow::Result<Vec<u8>> {
        let (status, _, text) = self.exchange(method, url, body).await?;
        if status.is_success() {
            Ok(text)
        } else {
            let text = String::from_utf8_lossy(&text);
            let said: String = text.trim().chars().take(200).collect();
            Err(anyhow!("{url}: {status}: {said}"))
        }
    }

    /// Sends a request and returns the response, whatever its status.
    pub(crate) async fn exchange(
        &mut self,
        method: Method,
        url: &HttpUrl,
        body: Bytes,
    ) -> anyhow::Result<(StatusCode, HeaderMap, Vec<u8>)> {
        let request = HttpRequestHead { method, url, headers: &self.headers, body };
        let response = self.session.send(request).await?;
        let status = response.status();
        let headers = response.headers().clone();
        let text = self.session.read(response, RESPONSE_BYTES_MAX).await?;
        let Some(bytes_left) = self.bytes_left.checked_sub(text.len()) else {
            bail!(
                "{url}: the answers of one refresh take more than the {REFRESH_BYTES_MAX} bytes allowed: ask for fewer targets"
            );
        };
        self.bytes_left = bytes_left;
        Ok((status, headers, text))
    }
}

/// Checks that a response has the key `list`, so that an error with status 200 does not pass for a list without targets.
///
/// A server that leaves out an empty list sends either `{}`, or one of the keys in `envelope`.
pub(crate) fn check_list(response: &Value, list: &str, envelope: &[&str]) -> anyhow::Result<()> {
    let is_list = response.as_object().is_some_and(|members| match members.get(list) {
        Some(items) => items.is_array() || items.is_null(),
        None => members.is_empty() || envelope.iter().any(|key| members.contains_key(*key)),
    });
    if !is_list {
        bail!("the answer has no list {list:?}: check the server and the proxy");
    }
    Ok(())
}

fn with_parameter(url: &HttpUrl, name: &str, value: &str) -> HttpUrl {
    let separator = if url.path_and_query.contains('?') { '&' } else { '?' };
    let path_and_query = format!("{}{separator}{name}={}", url.path_and_query, escape_query(value));
    HttpUrl { path_and_query, ..url.clone() }
}

/// Returns labels that are found in a JSON object: each by its name, without the prefix that all have, and the pointer to its
/// value (RFC 6901).
pub(crate) fn found(prefix: &str, object: &Value, fields: &[(&str, &str)]) -> LabelMap {
    let label = |(name, pointer): &(&str, &str)| {
        let value = object.pointer(pointer).map(text_of).unwrap_or_default();
        (format!("{prefix}{name}"), value)
    };
    fields.iter().map(label).collect()
}

/// Adds a label for each entry of a JSON object.
pub(crate) fn add_map(labels: &mut LabelMap, prefix: &str, map: &Value) {
    for (name, value) in map.as_object().into_iter().flatten() {
        labels.set(format!("{prefix}{}", sanitized(name)), text_of(value));
    }
}

/// Returns a string, a number or a boolean as text.
pub(crate) fn text_of(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Number(_) | Value::Bool(_) => value.to_string(),
        _ => String::new(),
    }
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Joins items with a separator that is also added at both ends, so that a pattern need not know where its item is; empty for
/// none.
pub(crate) fn enclosed<T: AsRef<str>>(items: impl IntoIterator<Item = T>, separator: &str) -> String {
    let items: Vec<T> = items.into_iter().collect();
    let items: Vec<&str> = items.iter().map(AsRef::as_ref).collect();
    if items.is_empty() { String::new() } else { format!("{separator}{}{separator}", items.join(separator)) }
}

/// Labels and address of a target.
pub(crate) type ListedTarget = LabelSet;
