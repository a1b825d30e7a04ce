//! The headers that the configuration asks for. Files are read for each request, so that a rotated secret is used at once.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use config::{HttpAuthentication, UrlUser};
use http::header::InvalidHeaderValue;
use http::{HeaderMap, HeaderName, HeaderValue};
use model::ErrorReason;

use crate::client::HttpClientSettings;
use crate::{HttpClientError, oauth2};

/// Returns the value of `Authorization`, if it is sent.
///
/// # Errors
/// For a file that cannot be read, a token that is not given, and text that no header may hold.
pub(crate) async fn authorization(
    client: &HttpClientSettings,
) -> Result<Option<HeaderValue>, HttpClientError> {
    let text = match &client.config.authentication {
        // A signature depends on the request, so the session adds it.
        None | Some(HttpAuthentication::Sigv4(_)) => return Ok(None),
        Some(HttpAuthentication::Basic { username, password }) => {
            basic(&client.read_secret(username).await?, &client.read_secret(password).await?)
        }
        Some(HttpAuthentication::Credentials { scheme, credentials }) => {
            format!("{scheme} {}", client.read_secret(credentials).await?)
        }
        Some(HttpAuthentication::Token(token)) => format!("token={}", client.read_secret(token).await?),
        Some(HttpAuthentication::Oauth2(from)) => oauth2::authorization(client, from).await?,
    };
    Ok(Some(secret_value("credentials", &text)?))
}

/// Returns the value that names a user and a password.
pub(crate) fn basic(username: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{username}:{password}")))
}

/// Returns the header value for the user that a URL names.
pub(crate) fn from_user(user: &UrlUser) -> HeaderValue {
    let mut value = HeaderValue::from_str(&user.basic_authorization()).expect("base 64 is ASCII");
    value.set_sensitive(true);
    value
}

/// Returns the headers under `http_headers`.
pub(crate) async fn further(client: &HttpClientSettings) -> Result<HeaderMap, HttpClientError> {
    let mut headers = HeaderMap::new();
    for (name, values) in &client.config.headers {
        let key = HeaderName::from_bytes(name.as_bytes());
        let key = key.map_err(|error| {
            let text = format!("{name:?} is not the name of a header");
            HttpClientError::BadRequest(ErrorReason::new(text, error))
        })?;
        for value in values {
            headers.append(&key, secret_value(name, &client.read_secret(value).await?)?);
        }
    }
    Ok(headers)
}

fn secret_value(what: &str, text: &str) -> Result<HeaderValue, HttpClientError> {
    let to_error = |error: InvalidHeaderValue| {
        let text = format!("{what} contain characters that are invalid in a header");
        HttpClientError::BadRequest(ErrorReason::new(text, error))
    };
    let mut value = HeaderValue::from_bytes(text.as_bytes()).map_err(to_error)?;
    value.set_sensitive(true);
    Ok(value)
}
