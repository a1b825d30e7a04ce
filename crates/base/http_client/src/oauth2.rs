//! OAuth 2.0 tokens for a client secret or a signed assertion (RFC 6749, section 4.4; RFC 7523): requested on demand, cached
//! while they are valid and the secret is the same.

use std::pin::Pin;
use std::time::{Duration, Instant};

use bytes::Bytes;
use config::http_client::OauthConfig;
use config::http_url::escape_query;
use config::secrets::SecretTexts;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use model::{ErrorCause, ErrorReason};
use serde_json::{Map, Value};

use crate::assertion::signed;
use crate::client::HttpClientSettings;
use crate::credentials::basic;
use crate::{HttpClientError, HttpRequestHead, HttpSession};

/// How long before its expiry a token is no longer used.
const SPARE: Duration = Duration::from_secs(10);
/// How long even a refused token is used, so that a server which refuses all of them does not flood the token server.
const REFUSED_AGE_MAX: Duration = Duration::from_secs(10);
/// The fields of the form that a refusal may quote.
const PUBLIC_FIELDS: [&str; 3] = ["client_id", "grant_type", "scope"];
/// The longest response that is read.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// An access token in the form of an `Authorization` header.
pub(crate) struct AccessToken {
    authorization: String,
    /// `None` if the server gave no expiry.
    valid_until: Option<Instant>,
    /// The client secret or signing key that it was given for. A provider may revoke the token together with that.
    secret: String,
    issued_at: Instant,
}

impl std::fmt::Debug for AccessToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AccessToken(<secret>)")
    }
}

/// A boxed future: the token server is called by the same code that needs the token.
type AuthorizationFuture<'a> = Pin<Box<dyn Future<Output = Result<String, HttpClientError>> + Send + 'a>>;

/// Returns the value of the `Authorization` header.
pub(crate) fn authorization<'a>(
    client: &'a HttpClientSettings,
    from: &'a OauthConfig,
) -> AuthorizationFuture<'a> {
    Box::pin(async move {
        let mut kept = client.token.lock().await;
        let secret = match &from.assertion {
            Some(assertion) => client.read_secret(&assertion.signing_key).await?,
            None => client.read_secret(&from.client_secret).await?,
        };
        let is_valid = |token: &&AccessToken| {
            token.secret == secret && token.valid_until.is_none_or(|end| Instant::now() + SPARE < end)
        };
        if let Some(token) = kept.as_ref().filter(is_valid) {
            return Ok(token.authorization.clone());
        }
        Ok(kept.insert(ask(from, secret).await?).authorization.clone())
    })
}

/// Forgets the token after a 401, since it may have been revoked.
pub(crate) async fn record_refusal(client: &HttpClientSettings, now: Instant) {
    client.token.lock().await.take_if(|token| now >= token.issued_at + REFUSED_AGE_MAX);
}

/// Response of the token server, with any status, and the secrets that it may quote.
type TokenReply = (StatusCode, Vec<u8>, SecretTexts);

async fn ask(from: &OauthConfig, secret: String) -> Result<AccessToken, HttpClientError> {
    let (status, text, secrets) = match &from.assertion {
        Some(assertion) => {
            let signed = signed(assertion, from, &secret).map_err(token_error)?;
            let grant = "urn:ietf:params:oauth:grant-type:jwt-bearer";
            exchange(from, &[("grant_type", grant), ("assertion", &signed)], None).await?
        }
        None => {
            let grant = ("grant_type", "client_credentials");
            let who = basic(&escape_query(&from.client_id), &escape_query(&secret));
            let said = exchange(from, &[grant], Some(&who)).await?;
            let is_overloaded =
                matches!(said.0, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE);
            if said.0.is_success() || is_overloaded {
                said
            } else {
                // Some servers read the client's credentials only from the form; Go tries both ways as well.
                let who = [grant, ("client_id", &from.client_id), ("client_secret", &secret)];
                exchange(from, &who, None).await?
            }
        }
    };
    if !status.is_success() {
        return Err(token_error(format!("{status}: {}", secrets.hide(&String::from_utf8_lossy(&text)))));
    }
    parse_token(&text, secret, Instant::now())
        .map_err(|reason| token_error(secrets.hide(&reason.to_string())))
}

/// Reads a token as leniently as Go does: from JSON or a form, with numbers as text, and with `null` for what is absent.
fn parse_token(body: &[u8], secret: String, now: Instant) -> Result<AccessToken, ErrorCause> {
    let body = body.trim_ascii();
    let fields: Value = if body.starts_with(b"{") {
        let fields: Map<String, Value> = serde_json::from_slice(body)?;
        fields.into_iter().map(|(name, value)| (name.to_ascii_lowercase(), value)).collect()
    } else {
        url::form_urlencoded::parse(body).into_owned().collect()
    };
    let text = |name: &str| fields[name].as_str().filter(|text| !text.is_empty());
    if let Some(code) = text("error") {
        return Err(format!("{code}: {}", text("error_description").unwrap_or("no description")).into());
    }
    let token = text("access_token").ok_or("the response has no access_token")?;
    let scheme =
        text("token_type").filter(|scheme| !scheme.eq_ignore_ascii_case("bearer")).unwrap_or("Bearer");
    let lifetime_seconds = fields["expires_in"].as_f64().or_else(|| text("expires_in")?.parse().ok());
    let valid_until = match lifetime_seconds {
        Some(seconds) if seconds < 0.0 => Some(now),
        Some(seconds) => expiry(now, seconds.ceil() as u64),
        None => None,
    };
    Ok(AccessToken { authorization: format!("{scheme} {token}"), valid_until, secret, issued_at: now })
}

fn token_error(cause: impl Into<ErrorCause>) -> HttpClientError {
    HttpClientError::BadRequest(ErrorReason::with_context("oauth2: cannot fetch token", cause))
}

/// Returns when a token expires; `None` for a lifetime of zero, or one longer than the clock can count.
fn expiry(now: Instant, lifetime_seconds: u64) -> Option<Instant> {
    now.checked_add(Duration::from_secs(lifetime_seconds)).filter(|_| lifetime_seconds > 0)
}

/// Sends a form with these parameters and those of the configuration, which win.
async fn exchange(
    from: &OauthConfig,
    parameters: &[(&str, &str)],
    authorization: Option<&str>,
) -> Result<TokenReply, HttpClientError> {
    let scopes = from.scopes.join(" ");
    let scope = (!scopes.is_empty()).then_some(("scope", scopes.as_str()));
    let is_replaced = |name: &str| from.endpoint_params.iter().any(|(given, _)| given == name);
    let own = parameters.iter().copied().chain(scope).filter(|(name, _)| !is_replaced(name));
    let given = from.endpoint_params.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let mut secrets = SecretTexts::default();
    let mut pairs = Vec::new();
    for (name, value) in own.chain(given) {
        if !PUBLIC_FIELDS.contains(&name) {
            secrets.add(value);
        }
        pairs.push(format!("{}={}", escape_query(name), escape_query(value)));
    }
    let body = Bytes::from(pairs.join("&"));
    let kind = HeaderValue::from_static("application/x-www-form-urlencoded");
    let mut headers = HeaderMap::from_iter([(CONTENT_TYPE, kind)]);
    if let Some(who) = authorization {
        headers.insert(AUTHORIZATION, HeaderValue::from_str(who).expect("base 64 is ASCII"));
    }
    let mut session = HttpSession::new(HttpClientSettings::new(&from.http));
    let request = HttpRequestHead { method: Method::POST, url: &from.token_url, headers: &headers, body };
    let response = session.send(request).await?;
    let status = response.status();
    secrets.extend(session.secrets());
    Ok((status, session.read(response, RESPONSE_BYTES_MAX).await?, secrets))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_refused_token_is_forgotten_unless_it_is_new() {
        let client = HttpClientSettings::default();
        let now = Instant::now();
        *client.token.lock().await = parse_token(b"access_token=t", String::new(), now).ok();
        for (age, is_kept) in [(Duration::ZERO, true), (REFUSED_AGE_MAX, false)] {
            record_refusal(&client, now + age).await;
            assert_eq!(client.token.lock().await.is_some(), is_kept);
        }
    }

    #[test]
    fn a_lifetime_beyond_the_clock_is_no_expiry() {
        let now = Instant::now();
        assert_eq!(expiry(now, 60), Some(now + Duration::from_secs(60)));
        assert_eq!(expiry(now, 0), None);
        assert_eq!(expiry(now, u64::MAX), None);
    }

    #[test]
    fn tokens_are_read_as_providers_send_them() {
        let now = Instant::now();
        for (body, authorization, seconds) in [
            (r#"{"access_token": "t", "token_type": "bearer", "expires_in": 60}"#, "Bearer t", Some(60)),
            (r#"{"access_token": "t", "token_type": null, "expires_in": "3599"}"#, "Bearer t", Some(3599)),
            (r#"{"access_token": "t", "token_type": "DPoP", "expires_in": null}"#, "DPoP t", None),
            (r#"{"access_token": "t", "expires_in": -1}"#, "Bearer t", Some(0)),
            (r#"{"Access_Token": "t"}"#, "Bearer t", None),
            ("access_token=t%2B&token_type=bearer&expires_in=60\n", "Bearer t+", Some(60)),
        ] {
            let token = parse_token(body.as_bytes(), String::new(), now).expect(body);
            assert_eq!(token.authorization, authorization);
            assert_eq!(token.valid_until.map(|end| (end - now).as_secs()), seconds, "{body}");
        }
        for (body, expected) in [("error=invalid_client", "invalid_client"), ("<html>", "no access_token")] {
            let error = parse_token(body.as_bytes(), String::new(), now).expect_err(body);
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
