//! `oauth2`: tokens for a client secret (RFC 6749, section 4.4), or for a signed assertion (RFC 7523).

use super::{HttpClient, Secret, SecretSource, pair, proxy, tls};
use crate::ValueSources;
use crate::check::{ConfigErrors, KeyPath, given};
use crate::http_url::HttpUrl;
use crate::raw;
use crate::schema::Section;

/// How to get a token.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OauthConfig {
    /// OAuth 2.0 client id.
    pub client_id: String,
    /// The client secret; not sent if the client uses a signed assertion.
    pub client_secret: SecretSource,
    /// The assertion that the client signs instead of sending its secret.
    pub assertion: Option<SignedAssertion>,
    /// The scopes to request.
    pub scopes: Vec<String>,
    /// Endpoint that issues tokens.
    pub token_url: HttpUrl,
    /// Further parameters of the request.
    pub endpoint_params: Vec<(String, String)>,
    /// Settings of the HTTP client for the token endpoint, without credentials of its own.
    pub http: HttpClient,
}

/// Claims by which a client identifies itself, signed with its RSA key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SignedAssertion {
    /// The key, as PEM.
    pub signing_key: SecretSource,
    /// The id by which the server finds the public key; empty for none.
    pub key_id: String,
    /// Algorithm of the signature.
    pub algorithm: SignatureAlgorithm,
    /// Issuer of the assertion.
    pub issuer: String,
    /// Subject of the assertion; empty for the issuer itself.
    pub subject: String,
    /// Audience of the assertion; empty for the token endpoint.
    pub audience: String,
}

/// Signature algorithm with an RSA key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum SignatureAlgorithm {
    /// RSA with SHA-256.
    #[default]
    Rs256,
    /// RSA with SHA-384.
    Rs384,
    /// RSA with SHA-512.
    Rs512,
}

impl SignatureAlgorithm {
    /// Returns the algorithm's name in the assertion.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Rs256 => "RS256",
            Self::Rs384 => "RS384",
            Self::Rs512 => "RS512",
        }
    }
}

/// The value of `grant_type` for clients that sign.
const SIGNED: &str = "urn:ietf:params:oauth:grant-type:jwt-bearer";

/// Checks the section; `None` if an error makes it unusable.
pub(super) fn build(
    raw: raw::Oauth2,
    path: &KeyPath,
    sources: ValueSources<'_>,
    errors: &mut ConfigErrors,
) -> Option<super::HttpAuthentication> {
    raw.report(path, errors);
    let client_id = raw.client_id.map(|text| text.value).unwrap_or_default();
    if client_id.is_empty() {
        errors.add(path, "oauth2 client_id must be configured");
    }
    let token_url = raw.token_url.filter(|url| !url.value.is_empty());
    if token_url.is_none() {
        errors.add(path, "oauth2 token_url must be configured");
    }
    let token_url = errors.convert(&path.key("token_url"), token_url.as_ref(), HttpUrl::parse);
    let keys = ["client_secret", "client_secret_file"];
    let secret = pair(raw.client_secret, raw.client_secret_file, keys, path, sources.base_dir, errors);
    let keys = ["client_certificate_key", "client_certificate_key_file"];
    let signing_key = pair(
        raw.client_certificate_key,
        raw.client_certificate_key_file,
        keys,
        path,
        sources.base_dir,
        errors,
    );
    let algorithm =
        errors.convert_given(&path.key("signature_algorithm"), raw.signature_algorithm.as_ref(), |text| {
            let all = [SignatureAlgorithm::Rs256, SignatureAlgorithm::Rs384, SignatureAlgorithm::Rs512];
            let found = all.into_iter().find(|algorithm| algorithm.as_str() == text);
            found.ok_or("valid signature algorithms are RS256, RS384 and RS512")
        });
    let assertion = given(raw.grant_type).filter(|grant| grant == SIGNED).map(|_| SignedAssertion {
        signing_key: signing_key.unwrap_or_else(|| SecretSource::Inline(Secret::new(""))),
        key_id: given(raw.client_certificate_key_id).unwrap_or_default(),
        algorithm: algorithm.unwrap_or_default(),
        issuer: given(raw.iss).unwrap_or_else(|| client_id.clone()),
        subject: client_id.clone(),
        audience: given(raw.audience).unwrap_or_default(),
    });
    let proxy = raw::RawProxy {
        url: raw.proxy_url,
        no_proxy: raw.no_proxy,
        from_environment: raw.proxy_from_environment,
        connect_header: raw.proxy_connect_header,
    };
    Some(super::HttpAuthentication::Oauth2(Box::new(OauthConfig {
        client_id,
        client_secret: secret.unwrap_or_else(|| SecretSource::Inline(Secret::new(""))),
        assertion,
        scopes: raw.scopes.into_iter().flatten().map(|text| text.value).collect(),
        token_url: token_url?,
        endpoint_params: raw
            .endpoint_params
            .into_iter()
            .flatten()
            .map(|(name, text)| (name, text.value))
            .collect(),
        http: HttpClient {
            tls: tls::build(raw.tls_config, &path.key("tls_config"), sources.base_dir, errors),
            proxy: proxy::build(proxy, path, sources, errors),
            ..HttpClient::default()
        },
    })))
}
