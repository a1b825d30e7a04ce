//! The public keys of an issuer: from a file, or fetched by its discovery document (OpenID Connect Discovery 1.0, RFC 7517).
//!
//! Keys are fetched when a token needs them, never from an address in a token. A token is called invalid only when the issuer has
//! confirmed that its key does not exist: senders drop their samples on 401, and retry on 503.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use config::{HttpClient, HttpUrl, UrlError};
use http::{HeaderMap, Method, StatusCode};
use http_client::{HttpClientError, HttpClientSettings, HttpRequestHead, HttpSession};
use jsonwebtoken::jwk::{AlgorithmParameters, Jwk, PublicKeyUse};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;
use tracing::warn;

use crate::AccessRefusal;

const REFRESH_AFTER: Duration = Duration::from_secs(3600);
/// How long keys are used while their issuer does not answer.
const KEEP_FOR: Duration = Duration::from_secs(86_400);
/// The shortest time between fetches for an unknown key, and between failed refreshes.
const FETCH_PAUSE: Duration = Duration::from_secs(60);
/// The same while there are no keys at all.
const FIRST_FETCH_PAUSE: Duration = Duration::from_secs(2);
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
const DOCUMENT_BYTES_MAX: usize = 1 << 20;
/// How many ids of keys that do not exist are remembered.
const MISSING_MAX: usize = 16;

/// One of `issuers`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct IssuerConfig {
    pub(crate) name: String,
    /// The claim `iss` of its tokens, exactly.
    pub(crate) url: String,
    pub(crate) audience: String,
    /// A claim that may have the audience in place of `aud`, as `client_id` does in Cognito's access tokens.
    pub(crate) audience_claim: Option<String>,
    pub(crate) groups_claim: String,
    pub(crate) keys: KeySource,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum KeySource {
    File(Vec<Jwk>),
    Discovery { document: HttpUrl, client: Box<HttpClient> },
}

/// An issuer with the keys that were fetched from it.
#[derive(Debug)]
pub(crate) struct Issuer {
    pub(crate) config: IssuerConfig,
    fetched: Mutex<FetchedKeys>,
    /// Held during a fetch.
    fetching: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct FetchedKeys {
    keys: Vec<Jwk>,
    fetched_at: Option<Instant>,
    tried_at: Option<Instant>,
    /// When an unknown key last caused a fetch.
    searched_at: Option<Instant>,
    /// Ids that a fetch was made for and did not find.
    missing: VecDeque<Option<String>>,
    /// Why the last fetch failed.
    error: Option<String>,
}

fn is_older(time: Option<Instant>, age: Duration) -> bool {
    time.is_none_or(|time| time.elapsed() >= age)
}

/// Returns the keys that a token with this id may be signed with; all for a token without one.
fn with_id(keys: &[Jwk], id: Option<&str>) -> Vec<Jwk> {
    keys.iter().filter(|key| id.is_none() || key.common.key_id.as_deref() == id).cloned().collect()
}

impl FetchedKeys {
    fn usable(&self, id: Option<&str>) -> Vec<Jwk> {
        if is_older(self.fetched_at, KEEP_FOR) { Vec::new() } else { with_id(&self.keys, id) }
    }

    /// Returns whether to fetch now, and notes the attempt.
    fn begins_fetch(&mut self, id: Option<&str>) -> bool {
        let is_due = if is_older(self.fetched_at, KEEP_FOR) {
            is_older(self.tried_at, FIRST_FETCH_PAUSE)
        } else if self.usable(id).is_empty() {
            let is_due = is_older(self.searched_at, FETCH_PAUSE);
            self.searched_at = self.searched_at.filter(|_| !is_due).or(Some(Instant::now()));
            is_due
        } else {
            is_older(self.fetched_at, REFRESH_AFTER) && is_older(self.tried_at, FETCH_PAUSE)
        };
        if is_due {
            self.tried_at = Some(Instant::now());
        }
        is_due
    }

    fn replace(&mut self, keys: Vec<Jwk>, wanted: Option<&str>) {
        if with_id(&keys, wanted).is_empty() {
            self.missing.push_front(wanted.map(str::to_owned));
            self.missing.truncate(MISSING_MAX);
        }
        self.keys = keys;
        self.fetched_at = Some(Instant::now());
        self.error = None;
    }
}

impl Issuer {
    pub(crate) fn new(config: IssuerConfig) -> Arc<Self> {
        Arc::new(Self { config, fetched: Mutex::default(), fetching: tokio::sync::Mutex::default() })
    }

    /// Returns the keys that a token with this key id may be signed with; none if the issuer has no such key.
    ///
    /// # Errors
    /// [`AccessRefusal::Unavailable`] if that is not known.
    pub(crate) async fn keys(&self, id: Option<&str>) -> Result<Vec<Jwk>, AccessRefusal> {
        let (document, client) = match &self.config.keys {
            KeySource::File(keys) => return Ok(with_id(keys, id)),
            KeySource::Discovery { document, client } => (document, client),
        };
        // A request whose key is known does not wait for another's fetch.
        let is_known = !self.fetched.lock().usable(id).is_empty();
        let guard = if is_known { self.fetching.try_lock().ok() } else { Some(self.fetching.lock().await) };
        if guard.is_some() && self.fetched.lock().begins_fetch(id) {
            let fetch = tokio::time::timeout(FETCH_TIMEOUT, Box::pin(fetch(document, client))).await;
            match fetch.unwrap_or(Err(FetchError::Timeout)) {
                Ok(keys) => self.fetched.lock().replace(keys, id),
                Err(error) => {
                    let error = error.to_string();
                    warn!(issuer = self.config.name, error, "cannot fetch the keys of an issuer");
                    self.fetched.lock().error = Some(error);
                }
            }
        }
        let fetched = self.fetched.lock();
        let keys = fetched.usable(id);
        if keys.is_empty() && !fetched.missing.iter().any(|missing| missing.as_deref() == id) {
            let reason = fetched.error.as_deref().unwrap_or("its keys were fetched less than a minute ago");
            let name = &self.config.name;
            return Err(AccessRefusal::Unavailable(format!(
                "the token's key is not known yet from issuer {name}: {reason}"
            )));
        }
        Ok(keys)
    }
}

/// Why the keys of an issuer could not be fetched.
#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error("no answer in time")]
    Timeout,
    #[error("{url} has no jwks_uri")]
    MissingKeysUrl { url: Box<HttpUrl> },
    #[error("jwks_uri of {url}: {source}")]
    InvalidKeysUrl { url: Box<HttpUrl>, source: UrlError },
    #[error("{url}: {source}")]
    Request { url: Box<HttpUrl>, source: Box<HttpClientError> },
    #[error("{url}: {status}")]
    Status { url: Box<HttpUrl>, status: StatusCode },
    #[error("{url}: {source}")]
    KeySet { url: Box<HttpUrl>, source: KeySetError },
}

/// Why a document is not a usable key set.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeySetError {
    #[error("not JSON: {source}")]
    Json { source: serde_json::Error },
    #[error("no RSA or EC key under \"keys\"")]
    NoKey,
}

async fn fetch(document: &HttpUrl, client: &HttpClient) -> Result<Vec<Jwk>, FetchError> {
    let mut session = HttpSession::new(HttpClientSettings::new(client));
    let found: Value = serde_json::from_slice(&get(&mut session, document).await?).unwrap_or_default();
    let url = found["jwks_uri"]
        .as_str()
        .ok_or_else(|| FetchError::MissingKeysUrl { url: Box::new(document.clone()) })?;
    let url = HttpUrl::parse(url)
        .map_err(|source| FetchError::InvalidKeysUrl { url: Box::new(document.clone()), source })?;
    parse_keys(&get(&mut session, &url).await?)
        .map_err(|source| FetchError::KeySet { url: Box::new(url.clone()), source })
}

async fn get(session: &mut HttpSession, url: &HttpUrl) -> Result<Vec<u8>, FetchError> {
    let request =
        HttpRequestHead { method: Method::GET, url, headers: &HeaderMap::new(), body: Default::default() };
    let response = session
        .send(request)
        .await
        .map_err(|source| FetchError::Request { url: Box::new(url.clone()), source: Box::new(source) })?;
    if !response.status().is_success() {
        return Err(FetchError::Status { url: Box::new(url.clone()), status: response.status() });
    }
    session
        .read(response, DOCUMENT_BYTES_MAX)
        .await
        .map_err(|source| FetchError::Request { url: Box::new(url.clone()), source: Box::new(source) })
}

/// Reads a key set, and keeps the public keys for signatures.
pub(crate) fn parse_keys(json: &[u8]) -> Result<Vec<Jwk>, KeySetError> {
    let set: Value = serde_json::from_slice(json).map_err(|source| KeySetError::Json { source })?;
    let keys = set["keys"].as_array().into_iter().flatten();
    let keys = keys.filter_map(|key| serde_json::from_value::<Jwk>(key.clone()).ok()).filter(|key| {
        matches!(key.algorithm, AlgorithmParameters::RSA(_) | AlgorithmParameters::EllipticCurve(_))
            && key.common.public_key_use != Some(PublicKeyUse::Encryption)
    });
    Some(keys.collect::<Vec<_>>()).filter(|keys| !keys.is_empty()).ok_or(KeySetError::NoKey)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn keys_are_refreshed_hourly_searched_once_a_minute_and_kept_for_a_day() {
        let key = |id: &str| {
            let set = serde_json::json!({"keys": [{"kty": "RSA", "kid": id, "n": "AQAB", "e": "AQAB"}]});
            parse_keys(set.to_string().as_bytes()).expect("a key")
        };
        let mut fetched = FetchedKeys::default();
        assert!(fetched.begins_fetch(Some("a")) && !fetched.begins_fetch(Some("a")));
        fetched.replace(key("a"), Some("a"));
        for (seconds, id, fetches, is_usable) in [
            (0, "a", false, true),
            (0, "b", true, false),
            (59, "b", false, false),
            (1, "c", true, false),
            (3540, "a", true, true),
            (59, "a", false, true),
            (1, "a", true, true),
            (82_740, "a", true, false),
        ] {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            let found = (fetched.begins_fetch(Some(id)), !fetched.usable(Some(id)).is_empty());
            assert_eq!(found, (fetches, is_usable), "{id} after {seconds} s");
        }
    }
}
