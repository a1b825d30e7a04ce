//! Verifies a JSON Web Token (RFC 7519) of OIDC or of a Kubernetes service account, and says whose it is.

use std::collections::HashMap;
use std::sync::Arc;

use http::HeaderMap;
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::{Algorithm, DecodingKey, Validation, dangerous, decode, decode_header};
use serde_json::Value;

use crate::AccessRefusal;
use crate::grants::Grantee;
use crate::keys::{Issuer, IssuerConfig};

/// How far the issuer's clock may differ from ours.
const SKEW_SECONDS: u64 = 60;
/// Where Grafana forwards a user's ID token.
const ID_TOKEN_HEADER: &str = "X-ID-Token";
const SERVICE_ACCOUNT: &str = "system:serviceaccount:";

/// Who sent a request.
#[derive(Debug)]
pub(crate) struct Identity {
    /// For logs and messages.
    pub(crate) name: String,
    pub(crate) grantees: Vec<Grantee>,
    /// That of a service account.
    pub(crate) namespace: Option<String>,
}

/// Verifies a bearer token or, if that is not for Norn, the ID token beside it. `issuers` are by URL.
///
/// Grafana forwards both, and only the ID token is sure to be a JWT for its client. Its header admits nobody new, since the same
/// token would be accepted as the bearer token.
pub(crate) async fn verify_request(
    bearer: &str,
    headers: &HeaderMap,
    issuers: &HashMap<String, Arc<Issuer>>,
) -> Result<Identity, AccessRefusal> {
    let id_token = headers.get(ID_TOKEN_HEADER).and_then(|value| value.to_str().ok());
    match (verify(bearer, issuers).await, id_token) {
        (Err(AccessRefusal::Unauthenticated(first)), Some(id_token)) => match verify(id_token, issuers).await
        {
            Err(AccessRefusal::Unauthenticated(second)) => Err(AccessRefusal::Unauthenticated(format!(
                "Authorization: {first}; {ID_TOKEN_HEADER}: {second}"
            ))),
            outcome => outcome,
        },
        (outcome, _) => outcome,
    }
}

async fn verify(token: &str, issuers: &HashMap<String, Arc<Issuer>>) -> Result<Identity, AccessRefusal> {
    let invalid = |reason: &str| AccessRefusal::Unauthenticated(format!("invalid token: {reason}"));
    let header =
        decode_header(token).map_err(|_| invalid("neither a token of norn.access_file nor a signed JWT"))?;
    if !matches!(header.alg, Algorithm::RS256 | Algorithm::ES256) {
        return Err(invalid("it is not signed with RS256 or ES256"));
    }
    // The claim only chooses the keys; it is checked again with the signature.
    let unverified: Value =
        dangerous::insecure_decode_claims(token).map_err(|_| invalid("its claims are not JSON"))?;
    let issuer = unverified["iss"].as_str().and_then(|url| issuers.get(url));
    let issuer =
        issuer.ok_or_else(|| invalid("its claim iss is not the url of an issuer in norn.access_file"))?;
    let mut validation = Validation::new(header.alg);
    validation.set_required_spec_claims(&["iss", "exp"]);
    validation.set_issuer(&[&issuer.config.url]);
    // The library knows only `aud`.
    validation.validate_aud = false;
    validation.validate_nbf = true;
    validation.leeway = SKEW_SECONDS;
    let mut reason = "it is not signed with a key of its issuer".to_owned();
    for key in issuer.keys(header.kid.as_deref()).await? {
        match DecodingKey::from_jwk(&key).and_then(|key| decode::<Value>(token, &key, &validation)) {
            Ok(verified) if has_audience(&issuer.config, &verified.claims) => {
                return Ok(identity(&issuer.config, &verified.claims));
            }
            Ok(_) => reason = format!("its audience is not {:?}", issuer.config.audience),
            Err(error) => reason = error_of_claims(&error).unwrap_or(reason),
        }
    }
    Err(invalid(&reason))
}

fn has_audience(config: &IssuerConfig, claims: &Value) -> bool {
    let names = ["aud"].into_iter().chain(config.audience_claim.as_deref());
    names.flat_map(|name| claim_texts(claims, name)).any(|audience| audience == config.audience)
}

/// Returns the texts of a claim that is one or a list. A name that no claim has is a path, as Keycloak's `realm_access.roles`.
fn claim_texts<'a>(claims: &'a Value, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let claim = claims.get(name).unwrap_or_else(|| name.split('.').fold(claims, |value, key| &value[key]));
    let values = claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice);
    values.iter().filter_map(Value::as_str)
}

fn error_of_claims(error: &Error) -> Option<String> {
    Some(match error.kind() {
        ErrorKind::ExpiredSignature => "it has expired".to_owned(),
        ErrorKind::ImmatureSignature => "it is not valid yet".to_owned(),
        ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => {
            format!("its claim {claim} is missing or malformed")
        }
        _ => return None,
    })
}

fn identity(config: &IssuerConfig, claims: &Value) -> Identity {
    let issuer = || config.name.clone();
    let subject = claims["sub"].as_str().unwrap_or_default();
    let groups = claim_texts(claims, &config.groups_claim);
    let mut grantees: Vec<_> =
        groups.map(|group| Grantee::Group { issuer: issuer(), group: group.to_owned() }).collect();
    grantees.push(Grantee::Subject { issuer: issuer(), subject: subject.to_owned() });
    let account = subject.strip_prefix(SERVICE_ACCOUNT).and_then(|account| account.split_once(':'));
    if let Some((namespace, name)) = account {
        for (namespace, name) in [(namespace, name), (namespace, "*"), ("*", name), ("*", "*")] {
            grantees.push(Grantee::ServiceAccount {
                issuer: issuer(),
                namespace: namespace.to_owned(),
                name: name.to_owned(),
            });
        }
    }
    Identity {
        name: format!("{} of issuer {}", subject.escape_debug(), config.name),
        grantees,
        namespace: account.map(|(namespace, _)| namespace.to_owned()),
    }
}
