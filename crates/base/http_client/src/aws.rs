//! Signs requests for AWS with Signature Version 4. Credentials come from `aws_identity`.

use std::sync::Arc;

use aws_identity::{
    AssumedRole, AwsCredentials, AwsCredentialsError, AwsIdentity, StsTransport, TransportError,
};
use config::http_client::Sigv4Config;
use config::{HttpUrl, UrlScheme};
use http::header::{AUTHORIZATION, HOST};
use http::{HeaderMap, HeaderValue, Request, StatusCode};
use model::TimestampMs;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::HttpRequest;
use tokio::sync::OnceCell;
use url::{Position, Url};

use crate::session::PendingRequest;
use crate::{HttpClientError, HttpClientSettings, HttpRequestHead, HttpSession};

/// The header with the token of temporary credentials.
pub(crate) const SESSION_TOKEN: &str = "x-amz-security-token";
/// The longest response of STS that is read.
const STS_RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Why a request could not be signed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SigningError {
    #[error(transparent)]
    Identity(Box<HttpClientError>),
    #[error(transparent)]
    Credentials(#[from] AwsCredentialsError),
    #[error("the AWS access key, session token or region has control characters")]
    ControlCharacters,
    #[error("cannot sign: {0}")]
    Url(#[from] url::ParseError),
    #[error("cannot sign: {0}")]
    Request(#[from] http::Error),
    #[error("cannot sign: {0}")]
    Signature(#[from] object_store::Error),
}

/// Signs the requests of one section of the configuration.
#[derive(Debug)]
pub(crate) struct AwsSigner {
    config: Sigv4Config,
    /// Set when they are first needed.
    credentials: OnceCell<AwsCredentials>,
}

/// What to send in place of a request's own URL and headers.
pub(crate) struct SignedHead {
    pub(crate) url: HttpUrl,
    pub(crate) headers: HeaderMap,
}

impl AwsSigner {
    pub(crate) fn new(config: &Sigv4Config) -> Self {
        Self { config: config.clone(), credentials: OnceCell::new() }
    }

    /// Returns the region that requests are signed for.
    pub(crate) async fn region(&self) -> Result<&str, HttpClientError> {
        Ok(self.credentials().await?.region())
    }

    /// Signs a request. One for `SERVICE.amazonaws.com` goes to the service's endpoint in the region, which the configuration
    /// may not know.
    pub(crate) async fn sign(&self, request: PendingRequest<'_>) -> Result<SignedHead, SigningError> {
        let credentials =
            self.credentials().await.map_err(|error| SigningError::Identity(Box::new(error)))?;
        let credential = credentials.valid_at(TimestampMs::now()).await?;
        let service = &self.config.service;
        let mut url = request.url.clone();
        if url.address.strip_suffix(".amazonaws.com") == Some(service) {
            url.address = aws_endpoint(service, credentials.region()).address;
        }
        sign(PendingRequest { url: &url, ..request }, &credential, service, credentials.region())
    }

    async fn credentials(&self) -> Result<&AwsCredentials, HttpClientError> {
        self.credentials.get_or_try_init(|| credentials_of(&self.config)).await
    }
}

async fn credentials_of(config: &Sigv4Config) -> Result<AwsCredentials, HttpClientError> {
    let Sigv4Config { region, keys, profile, role, uses_fips_sts, sts_http, .. } = config.clone();
    let region = match region {
        Some(region) => region,
        None => aws_identity::default_region(profile.as_deref()).await.ok_or(HttpClientError::NoAwsRegion)?,
    };
    let keys = keys.map(|(key_id, secret)| AwsCredential {
        key_id,
        secret_key: secret.expose().to_owned(),
        token: None,
    });
    let transport = Arc::new(StsClient(HttpClientSettings::new(&sts_http)));
    let role = role.map(|role| AssumedRole { arn: role.arn, external_id: role.external_id, transport });
    Ok(AwsCredentials::new(AwsIdentity { region, keys, profile, role, uses_fips_sts, transport: None }))
}

#[derive(Debug)]
struct StsClient(Arc<HttpClientSettings>);

#[async_trait::async_trait]
impl StsTransport for StsClient {
    async fn send(&self, request: Request<Vec<u8>>) -> Result<(StatusCode, Vec<u8>), TransportError> {
        let (head, body) = request.into_parts();
        let url = HttpUrl::parse(&head.uri.to_string())?;
        let request =
            HttpRequestHead { method: head.method, url: &url, headers: &head.headers, body: body.into() };
        let mut session = HttpSession::new(Arc::clone(&self.0));
        let response = session.send(request).await?;
        Ok((response.status(), session.read(response, STS_RESPONSE_BYTES_MAX).await?))
    }
}

/// Returns the endpoint of a service in a region.
pub fn aws_endpoint(service: &str, region: &str) -> HttpUrl {
    let domain = match region.split('-').next() {
        Some("cn") => "amazonaws.com.cn",
        Some("eusc") => "amazonaws.eu",
        _ => "amazonaws.com",
    };
    HttpUrl {
        scheme: UrlScheme::Https,
        address: format!("{service}.{region}.{domain}"),
        path_and_query: "/".to_owned(),
        user: None,
    }
}

fn sign(
    request: PendingRequest<'_>,
    credential: &AwsCredential,
    service: &str,
    region: &str,
) -> Result<SignedHead, SigningError> {
    // The library panics on values that no header may hold, and on URLs that `Url` refuses.
    let in_headers = [&credential.key_id, region, credential.token.as_deref().unwrap_or_default()];
    if in_headers.iter().any(|text| HeaderValue::from_str(text).is_err()) {
        return Err(SigningError::ControlCharacters);
    }
    let mut parsed = Url::parse(&request.url.expose())?;
    // AWS verifies the path without repeated slashes, which are common where a workspace's URL ends with one.
    let mut path = parsed.path().to_owned();
    while path.contains("//") {
        path = path.replace("//", "/");
    }
    parsed.set_path(&path);
    let signed = http::Request::builder().method(request.method).uri(parsed.as_str());
    let mut signed: HttpRequest = signed.body(request.body.clone().into())?;
    signed.headers_mut().clone_from(request.headers);
    let authorizer = AwsAuthorizer::new(credential, service, region);
    authorizer.try_authorize(&mut signed, None)?;
    let mut headers = signed.into_parts().0.headers;
    for secret in [AUTHORIZATION.as_str(), SESSION_TOKEN] {
        headers.get_mut(secret).into_iter().for_each(|value| value.set_sensitive(true));
    }
    // The host is signed in lower case and without a default port, so it must be sent like that.
    let host = HeaderValue::from_str(&parsed[Position::BeforeHost..Position::AfterPort]);
    headers.insert(HOST, host.expect("the host of a parsed URL is ASCII"));
    let path_and_query = parsed[Position::BeforePath..Position::AfterQuery].to_owned();
    Ok(SignedHead { url: HttpUrl { path_and_query, ..request.url.clone() }, headers })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http::Method;

    use super::*;

    fn signed(url: &str, key_id: &str) -> Result<SignedHead, SigningError> {
        let credential = AwsCredential { key_id: key_id.to_owned(), secret_key: "s".to_owned(), token: None };
        let url = HttpUrl::parse(url).expect("a URL");
        let headers = HeaderMap::new();
        let request =
            PendingRequest { method: &Method::POST, url: &url, headers: &headers, body: &Bytes::new() };
        sign(request, &credential, "aps", "eu-west-1")
    }

    #[test]
    fn host_and_path_are_sent_as_they_are_signed() {
        let head = signed("https://Example.ORG:443/ws-1//api/v1/remote_write?a=b", "k").expect("signed");
        assert_eq!(head.headers[HOST], "example.org");
        assert_eq!(head.url.expose(), "https://Example.ORG:443/ws-1/api/v1/remote_write?a=b");
    }

    #[test]
    fn what_cannot_be_signed_is_an_error() {
        for (url, key_id, expected) in
            [("http://a", "k\nk", "control characters"), ("http://1.2.3.400", "k", "cannot sign")]
        {
            assert!(signed(url, key_id).is_err_and(|error| error.to_string().contains(expected)), "{url}");
        }
    }
}
