//! `sigv4`: requests are signed for AWS with Signature Version 4.

use super::{HttpAuthentication, HttpClient, Secret};
use crate::check::{ConfigErrors, KeyPath, SpannedText};
use crate::error::ValueError;
use crate::raw;
use crate::schema::Section;

/// Amazon Managed Service for Prometheus, as signatures name it.
const PROMETHEUS_SERVICE: &str = "aps";

/// How requests are signed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Sigv4Config {
    /// The service as signatures name it, like `aps`.
    pub service: String,
    /// The region; by default that of the environment or the profile.
    pub region: Option<String>,
    /// Access key and secret key; without them, the default credential chain is used.
    pub keys: Option<(String, Secret)>,
    /// A profile in `~/.aws`, in place of the one that the environment names.
    pub profile: Option<String>,
    /// A role that is assumed with these credentials.
    pub role: Option<AwsRole>,
    /// Whether roles are assumed at the FIPS endpoint of STS.
    pub uses_fips_sts: bool,
    /// Settings of the HTTP client that assumes the role; without authentication.
    pub sts_http: HttpClient,
}

/// An IAM role to assume.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AwsRole {
    /// Its name, like `arn:aws:iam::123456789012:role/monitoring`.
    pub arn: String,
    /// The external id that the role's owner requires; empty for none.
    pub external_id: String,
}

impl Sigv4Config {
    /// Returns whether credentials or profiles of this process are read.
    pub fn uses_process_identity(&self) -> bool {
        self.keys.is_none() || self.profile.is_some()
    }

    /// Returns `http` with this signature as its authentication.
    pub fn sign(&self, http: &HttpClient) -> HttpClient {
        HttpClient { authentication: Some(HttpAuthentication::Sigv4(Box::new(self.clone()))), ..http.clone() }
    }
}

/// Checks the keys at `path`. `service` is used unless they name another; roles are assumed with the settings of `http`.
pub fn build(
    raw: raw::Sigv4,
    service: &str,
    http: &HttpClient,
    path: &KeyPath,
    errors: &mut ConfigErrors,
) -> Sigv4Config {
    raw.report(path, errors);
    // Keys that come from a Kubernetes Secret often end with a line feed.
    let given = |text: Option<SpannedText>| {
        text.map(|text| text.value.trim().to_owned()).filter(|text| !text.is_empty())
    };
    let secret = raw.secret_key.as_ref().map(|key| key.value.expose().trim()).filter(|key| !key.is_empty());
    let keys = match (given(raw.access_key), secret) {
        (Some(access), Some(secret)) => Some((access, Secret::new(secret))),
        (None, None) => None,
        _ => {
            errors.add(path, "access_key and secret_key must be given together");
            None
        }
    };
    let own_service = errors.convert_given(&path.key("service_name"), raw.service_name.as_ref(), scope_name);
    Sigv4Config {
        service: own_service.unwrap_or_else(|| service.to_owned()),
        region: errors.convert_given(&path.key("region"), raw.region.as_ref(), scope_name),
        keys,
        profile: given(raw.profile),
        role: given(raw.role_arn)
            .map(|arn| AwsRole { arn, external_id: given(raw.external_id).unwrap_or_default() }),
        uses_fips_sts: raw.use_fips_sts_endpoint.unwrap_or(false),
        sts_http: HttpClient { authentication: None, ..http.clone() },
    }
}

/// Applies `sigv4` of a `prometheus.yml` section at `path` to the section's client.
pub(crate) fn add_to(
    http: HttpClient,
    raw: Option<raw::Sigv4>,
    path: &KeyPath,
    errors: &mut ConfigErrors,
) -> HttpClient {
    let Some(raw) = raw else { return http };
    if http.authentication.is_some() {
        errors.add(path, "at most one of basic_auth, authorization, oauth2 & sigv4 must be configured");
    }
    // The section's certificates and headers are for its own server, not for STS.
    let sts_http = HttpClient { proxy: http.proxy.clone(), ..HttpClient::default() };
    build(raw, PROMETHEUS_SERVICE, &sts_http, &path.key("sigv4"), errors).sign(&http)
}

/// Checks the name of a region or a service, which becomes part of signatures and host names.
pub(crate) fn scope_name(name: &str) -> Result<String, ValueError> {
    if !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b)) {
        return Ok(name.to_owned());
    }
    Err(ValueError::AwsName { name: name.to_owned() })
}
