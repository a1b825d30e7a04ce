//! `http_sd_configs`: a server that lists targets as JSON.

use std::time::Duration;

use anyhow::bail;
use bytes::Bytes;
use config::schema::{HttpKeys, SpannedText};
use config::secrets::{SecretTexts, hide_in_url};
use config::{HttpClient, HttpUrl, section};
use http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderValue, USER_AGENT};
use http::{Method, StatusCode};
use http_client::{HttpClientSettings, HttpRequestHead, HttpResponse, HttpSession};

use super::{Provider, ProviderCheck};
use crate::group::{from_json, listed};
use crate::kubernetes::KubernetesClusters;
use crate::refresh::{FoundParts, PeriodicDiscoverer, into_one_part, refresh};
use crate::sink::DiscovererOutput;

/// The user agent of this process.
pub(crate) const AGENT: HeaderValue = HeaderValue::from_static(concat!("Norn/", env!("CARGO_PKG_VERSION")));
/// The longest list that is read.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// How often the server is asked.
const REFRESH_MS: u64 = 60_000;

section! {
    /// One of `http_sd_configs`.
    HttpSdKeys {
        read { url: SpannedText, refresh_interval: SpannedText, }
        shared { http: HttpKeys, }
    }
}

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

impl Provider for HttpDiscovery {
    type Keys = HttpSdKeys;

    fn read(keys: HttpSdKeys, check: &mut ProviderCheck<'_>) -> Option<Self> {
        let path = check.path;
        let url = keys.url.filter(|url| !url.value.is_empty());
        if url.is_none() {
            check.errors.add(&path.key("url"), "URL is missing");
        }
        let refresh_interval_ms = check.refresh_interval_ms(keys.refresh_interval.as_ref(), REFRESH_MS);
        let http = check.http(keys.http);
        let parsed = check.errors.convert(&path.key("url"), url.as_ref(), HttpUrl::parse)?;
        // Relabeling may read the query, so that is hidden only where the label is shown.
        let text = url?.value;
        let (start, query) = text.split_at(text.find('?').unwrap_or(text.len()));
        Some(Self {
            url: parsed,
            url_text: format!("{}{query}", hide_in_url(start)),
            refresh_interval_ms,
            http,
        })
    }

    fn description(&self) -> String {
        self.url.to_string()
    }

    async fn run(&self, _: &KubernetesClusters, sink: &mut DiscovererOutput) {
        refresh(HttpDiscoverer::new(self), sink).await;
    }
}

/// Discovers the targets that one server lists.
pub(crate) struct HttpDiscoverer {
    server: HttpDiscovery,
    session: HttpSession,
    headers: HeaderMap,
}

impl HttpDiscoverer {
    pub(crate) fn new(server: &HttpDiscovery) -> Self {
        let seconds = (server.refresh_interval_ms as f64 / 1000.0).to_string();
        let seconds = HeaderValue::from_str(&seconds).expect("a number is ASCII");
        let mut headers = HeaderMap::from_iter([(USER_AGENT, AGENT)]);
        headers.insert(ACCEPT, HeaderValue::from_static("application/json"));
        headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
        headers.insert("x-prometheus-refresh-interval-seconds", seconds);
        Self {
            server: server.clone(),
            session: HttpSession::new(HttpClientSettings::new(&server.http)),
            headers,
        }
    }
}

impl PeriodicDiscoverer for HttpDiscoverer {
    fn secrets(&self) -> SecretTexts {
        self.session.secrets()
    }

    fn interval(&self) -> Duration {
        Duration::from_millis(self.server.refresh_interval_ms)
    }

    async fn discover(&mut self) -> anyhow::Result<FoundParts> {
        let response = send(&mut self.session, &self.server.url, &self.headers).await?;
        if response.status() != StatusCode::OK {
            bail!("server returned HTTP status {}", response.status());
        }
        let content_type = response.header(CONTENT_TYPE).trim().to_owned();
        if !is_json(&content_type) {
            bail!("unsupported content type {content_type:?}");
        }
        let text = self.session.read(response, RESPONSE_BYTES_MAX).await?;
        let groups = from_json(text)?;
        let listed = |group| listed(group, "__meta_url", &self.server.url_text);
        Ok(into_one_part(groups.into_iter().map(listed).collect()))
    }
}

async fn send(session: &mut HttpSession, url: &HttpUrl, headers: &HeaderMap) -> anyhow::Result<HttpResponse> {
    let request = HttpRequestHead { method: Method::GET, url, headers, body: Bytes::new() };
    Ok(session.send(request).await?)
}

/// Asks for a resource, and returns status and body.
pub(crate) async fn get(
    session: &mut HttpSession,
    url: &HttpUrl,
    headers: &HeaderMap,
) -> anyhow::Result<(StatusCode, Vec<u8>)> {
    let response = send(session, url, headers).await?;
    let status = response.status();
    let text = session.read(response, RESPONSE_BYTES_MAX).await?;
    Ok((status, text))
}

fn is_json(content_type: &str) -> bool {
    let (kind, parameter) = content_type.split_once(';').unwrap_or((content_type, ""));
    let parameter = parameter.trim().to_ascii_lowercase();
    kind.eq_ignore_ascii_case("application/json")
        && matches!(parameter.as_str(), "" | "charset=utf-8" | "charset=\"utf-8\"")
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use axum::Router;
    use axum::routing::get;
    use config::HttpClient;

    use super::*;

    #[tokio::test]
    async fn lists_come_with_their_url_or_with_a_reason_why_not() {
        type Said = (StatusCode, &'static str, &'static str);
        let says: Arc<Mutex<Said>> = Arc::new(Mutex::new((StatusCode::OK, "application/json", "[]")));
        let said = says.clone();
        let respond = move |headers: HeaderMap| {
            assert_eq!(headers["x-prometheus-refresh-interval-seconds"], "1.5");
            let (status, kind, text) = *said.lock().expect("no panic under it");
            async move { (status, [(CONTENT_TYPE, kind)], text) }
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}/targets?x=1", listener.local_addr().expect("bound"));
        let server = tokio::spawn(async move {
            axum::serve(listener, Router::new().route("/targets", get(respond))).await.expect("it serves");
        });
        let mut discoverer = HttpDiscoverer::new(&HttpDiscovery {
            url: HttpUrl::parse(&url).expect("a URL"),
            url_text: url.clone(),
            refresh_interval_ms: 1500,
            http: HttpClient::default(),
        });
        let parts = discoverer.discover().await.expect("an empty list");
        assert_eq!(parts.into_values().map(|part| part.expect("groups").len()).collect::<Vec<_>>(), [0]);
        let list = r#"[{"targets": ["a:1"], "labels": {"b": "c"}}]"#;
        *says.lock().expect("no panic under it") = (StatusCode::OK, "application/json; charset=UTF-8", list);
        let found =
            discoverer.discover().await.expect("a list").remove("").expect("the only part").expect("groups");
        assert_eq!(found[0].targets[0].to_string(), r#"{__address__="a:1"}"#);
        assert_eq!((found[0].labels.get("__meta_url"), found[0].labels.get("b")), (url.as_str(), "c"));
        for (status, kind, text, reason) in [
            (StatusCode::NOT_FOUND, "application/json", "[]", "server returned HTTP status 404 Not Found"),
            (StatusCode::OK, "text/html", "[]", "unsupported content type \"text/html\""),
            (StatusCode::OK, "application/json", "[null]", "a blank group of targets"),
        ] {
            *says.lock().expect("no panic under it") = (status, kind, text);
            assert_eq!(service::chain(&*discoverer.discover().await.expect_err(reason)), reason);
        }
        server.abort();
    }
}
