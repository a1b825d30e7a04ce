//! The client by which commands call a server with Prometheus's HTTP API.

use std::path::Path;
use std::sync::Arc;

use axum::body::Bytes;
use config::http_url::escape_query;
use config::{HttpClient, HttpUrl, ValueSources};
use http::Method;
use http::header::{ACCEPT, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use http_client::{HttpClientError, HttpClientSettings, HttpRequestHead, HttpSession};

use crate::cli::HttpFlags;
use crate::fatal::FatalError;
use crate::first_contact::FirstContact;

/// The largest response that is read.
const RESPONSE_BYTES_MAX: usize = 2 << 30;
/// How much of an error response is shown.
const DISPLAYED_MAX: usize = 500;

/// The address of a server.
#[derive(Clone, Debug)]
pub struct ServerAddress {
    /// Its path is the prefix of `/api/v1`, without a trailing slash.
    url: HttpUrl,
    client: Arc<HttpClientSettings>,
    /// `None` for probes, which must report a failure at once.
    first_contact: Option<Arc<FirstContact>>,
    /// The value of `X-Scope-OrgID`.
    tenant: Option<HeaderValue>,
}

/// Headers with values that are known beforehand.
pub type FixedHeaders<'a> = &'a [(HeaderName, &'static str)];

/// Why there is no response, as a message that names the server.
#[derive(Debug)]
pub struct ServerError {
    /// The status of the response; none when there was no response.
    pub status: Option<u16>,
    /// One line with the URL and the reason.
    pub text: String,
}

impl From<ServerError> for FatalError {
    fn from(refusal: ServerError) -> Self {
        Self::failed(refusal.text)
    }
}

impl ServerAddress {
    /// Parses a URL, `http` or `https`, with or without a path, and applies the HTTP flags.
    ///
    /// # Errors
    /// One line that names the URL or the file to correct.
    pub fn new(url: &str, http: &HttpFlags) -> Result<Self, FatalError> {
        let client = HttpClientSettings::new(&read_http_config(http.http_config_file.as_deref())?);
        Self::with_client(url, client)
            .map_err(|reason| FatalError::usage(format!("invalid URL {}: {reason}", without_user(url))))
    }

    /// Creates the address from a URL and a client.
    ///
    /// # Errors
    /// What is wrong with the URL.
    pub(crate) fn with_client(url: &str, client: Arc<HttpClientSettings>) -> Result<Self, config::UrlError> {
        let mut url = HttpUrl::parse(url)?;
        url.path_and_query.truncate(url.path_and_query.trim_end_matches('/').len());
        Ok(Self { url, client, first_contact: None, tenant: None })
    }

    /// Retries the first request for a limited time while no connection can be made.
    pub fn retrying_first_contact(self) -> Self {
        Self { first_contact: Some(Arc::default()), ..self }
    }

    /// Names a tenant in every request.
    ///
    /// # Errors
    /// If the name cannot stand in a header.
    pub fn with_tenant(self, name: &str) -> Result<Self, FatalError> {
        let tenant = HeaderValue::from_str(name)
            .map_err(|error| FatalError::usage(format!("invalid tenant {name:?}: {error}")))?;
        Ok(Self { tenant: Some(tenant), ..self })
    }

    /// Sends a request with parameters in the URL, which must be short, and returns the body of the response.
    pub async fn get(&self, path: &str, parameters: &[(&str, &str)]) -> Result<Vec<u8>, ServerError> {
        self.call(Method::GET, &format!("{path}?{}", form(parameters)), &[], Vec::new()).await
    }

    /// Sends a request with parameters as a form.
    pub async fn ask(&self, path: &str, parameters: &[(&str, &str)]) -> Result<Vec<u8>, ServerError> {
        let headers = [(CONTENT_TYPE, "application/x-www-form-urlencoded")];
        self.post(path, &headers, form(parameters).into_bytes()).await
    }

    /// Like [`Self::ask`], and asks for a response of this media type.
    pub async fn ask_for(
        &self,
        media_type: &'static str,
        path: &str,
        parameters: &[(&str, &str)],
    ) -> Result<Vec<u8>, ServerError> {
        let headers = [(CONTENT_TYPE, "application/x-www-form-urlencoded"), (ACCEPT, media_type)];
        self.post(path, &headers, form(parameters).into_bytes()).await
    }

    /// Posts a body and returns the body of the response.
    pub async fn post(
        &self,
        path: &str,
        headers: FixedHeaders<'_>,
        body: Vec<u8>,
    ) -> Result<Vec<u8>, ServerError> {
        self.call(Method::POST, path, headers, body).await
    }

    /// Deletes what a path names.
    pub async fn delete(&self, path: &str) -> Result<(), ServerError> {
        self.call(Method::DELETE, path, &[], Vec::new()).await.map(drop)
    }

    async fn call(
        &self,
        method: Method,
        target: &str,
        headers: FixedHeaders<'_>,
        body: Vec<u8>,
    ) -> Result<Vec<u8>, ServerError> {
        let failed = |error: HttpClientError| ServerError { status: None, text: error.to_string() };
        let headers = headers.iter().map(|(name, value)| (name.clone(), HeaderValue::from_static(value)));
        let url =
            HttpUrl { path_and_query: format!("{}{target}", self.url.path_and_query), ..self.url.clone() };
        let tenant = self.tenant.clone().map(|tenant| (HeaderName::from_static("x-scope-orgid"), tenant));
        let headers = HeaderMap::from_iter(headers.chain(tenant));
        let body = Bytes::from(body);
        let send = || async {
            let request =
                HttpRequestHead { method: method.clone(), url: &url, headers: &headers, body: body.clone() };
            let mut session = HttpSession::new(Arc::clone(&self.client));
            session.send(request).await.map(|response| (session, response))
        };
        let sent = match &self.first_contact {
            Some(contact) => contact.call(send, is_dial_error).await,
            None => send().await,
        };
        let (mut session, response) = sent.map_err(failed)?;
        let status = response.status();
        let body = session.read_verbatim(response, RESPONSE_BYTES_MAX).await.map_err(failed)?;
        if status.is_success() {
            return Ok(body);
        }
        let location = format!("{}{}", self.url, target.split('?').next().unwrap_or(target));
        let status = status.as_u16();
        Err(ServerError { status: Some(status), text: format!("{location}: {status} {}", reason(&body)) })
    }
}

/// Returns whether a request was never sent, so that repeating it is safe.
fn is_dial_error(error: &HttpClientError) -> bool {
    matches!(error, HttpClientError::Request { reason, .. } if reason.starts_with("dial tcp"))
}

/// Reads the file of `--http.config.file`, if one is given.
///
/// # Errors
/// One line with what is wrong in it.
pub(crate) fn read_http_config(file: Option<&Path>) -> Result<HttpClient, FatalError> {
    let Some(file) = file else { return Ok(HttpClient::default()) };
    let to_error = |error: &dyn std::fmt::Display| {
        FatalError::usage(format!("--http.config.file {}: {error}", file.display()))
    };
    let text = config::read_text(file).map_err(|error| to_error(&error))?;
    let variable = |name: &str| std::env::var(name).ok();
    let sources = ValueSources { base_dir: file.parent().unwrap_or(Path::new("")), variable: &variable };
    config::parse_http_client(&text, sources).map_err(|error| to_error(&error))
}

/// Hides user and password of an invalid URL. Its parts are unknown, so all between the scheme and the last `@` is hidden.
fn without_user(url: &str) -> String {
    let Some((user, location)) = url.rsplit_once('@') else { return url.to_owned() };
    let scheme = user.find("://").map_or("", |end| &user[..end + 3]);
    format!("{scheme}<secret>@{location}")
}

/// Returns the reason in a response: the error in Prometheus's envelope, or the start of the body.
fn reason(body: &[u8]) -> String {
    let envelope: Option<serde_json::Value> = serde_json::from_slice(body).ok();
    let error = envelope.as_ref().and_then(|envelope| envelope["error"].as_str()).map(str::to_owned);
    let display = || String::from_utf8_lossy(&body[..body.len().min(DISPLAYED_MAX)]).trim().to_owned();
    error.unwrap_or_else(display)
}

/// Encodes parameters for a URL or a form.
fn form(parameters: &[(&str, &str)]) -> String {
    let pairs =
        parameters.iter().map(|(name, value)| format!("{}={}", escape_query(name), escape_query(value)));
    pairs.collect::<Vec<_>>().join("&")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(url: &str) -> Result<ServerAddress, FatalError> {
        ServerAddress::new(url, &HttpFlags::default())
    }

    #[test]
    fn urls_are_taken_with_and_without_a_path() {
        for (url, taken) in [
            ("http://host:9090", "http://host:9090"),
            ("https://host/", "https://host"),
            ("http://[::1]/prometheus/", "http://[::1]/prometheus"),
        ] {
            assert_eq!(server(url).expect(url).url.to_string(), taken);
        }
        assert_eq!(
            server("host:9090").expect_err("no scheme").to_string(),
            "invalid URL host:9090: URL scheme must be 'http' or 'https'"
        );
        assert!(server("http://").is_err());
    }

    #[test]
    fn an_invalid_url_is_named_without_its_password() {
        for (url, named) in [
            ("ftp://me:MARKER@host", "invalid URL ftp://<secret>@host: "),
            ("me:MARKER@host:9090", "invalid URL <secret>@host:9090: "),
            ("http://me:MARKER@host:port", "invalid URL http://<secret>@host:port: "),
            ("http://me:MARKER/MARKER@host", "invalid URL http://<secret>@host: "),
        ] {
            let error = server(url).expect_err(url).to_string();
            assert!(error.starts_with(named) && !error.contains("MARKER"), "{error}");
        }
    }

    #[test]
    fn errors_of_the_client_s_file_name_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("http.yml");
        for (text, expected) in [
            ("basic_auth: {username: a, password_file: b}\ntls_config: {ca_file: c}\n", ""),
            ("basic_auht: {}", "unknown key, did you mean \"basic_auth\"?"),
        ] {
            std::fs::write(&file, text).expect("a file");
            let error =
                read_http_config(Some(&file)).err().map(|error| error.to_string()).unwrap_or_default();
            assert!(error.contains(expected) && error.is_empty() == expected.is_empty(), "{text}: {error}");
        }
    }

    #[test]
    fn errors_are_told_in_the_server_s_words() {
        assert_eq!(reason(br#"{"status":"error","errorType":"bad_data","error":"no"}"#), "no");
        assert_eq!(reason(b"<html>\n"), "<html>");
        assert_eq!(form(&[("match[]", "a b"), ("x", "1+1")]), "match%5B%5D=a+b&x=1%2B1");
    }
}
