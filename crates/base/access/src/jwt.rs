//! Verifies a JSON Web Token (RFC 7519) of OIDC or of a Kubernetes service account, and says whose it is.

use std::collections::HashMap;
use std::sync::Arc;

use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::{Algorithm, DecodingKey, Validation, dangerous, decode, decode_header};
use serde_json::Value;

use crate::AccessRefusal;
use crate::grants::Grantee;
use crate::keys::{Issuer, IssuerConfig};

/// How far the issuer's clock may differ from ours.
const SKEW_SECONDS: u64 = 60;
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

/// `issuers` are by URL.
pub(crate) async fn verify(
    token: &str,
    issuers: &HashMap<String, Arc<Issuer>>,
) -> Result<Identity, AccessRefusal> {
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
    validation.set_required_spec_claims(&["iss", "aud", "exp"]);
    validation.set_issuer(&[&issuer.config.url]);
    validation.set_audience(&[&issuer.config.audience]);
    validation.validate_nbf = true;
    validation.leeway = SKEW_SECONDS;
    let mut reason = "it is not signed with a key of its issuer".to_owned();
    for key in issuer.keys(header.kid.as_deref()).await? {
        match DecodingKey::from_jwk(&key).and_then(|key| decode::<Value>(token, &key, &validation)) {
            Ok(verified) => return Ok(identity(&issuer.config, &verified.claims)),
            Err(error) => reason = fault_of_claims(&error, &issuer.config).unwrap_or(reason),
        }
    }
    Err(invalid(&reason))
}

fn fault_of_claims(error: &Error, issuer: &IssuerConfig) -> Option<String> {
    Some(match error.kind() {
        ErrorKind::ExpiredSignature => "it has expired".to_owned(),
        ErrorKind::ImmatureSignature => "it is not valid yet".to_owned(),
        ErrorKind::InvalidAudience => format!("its audience is not {:?}", issuer.audience),
        ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => {
            format!("its claim {claim} is missing or malformed")
        }
        _ => return None,
    })
}

fn identity(config: &IssuerConfig, claims: &Value) -> Identity {
    let issuer = || config.name.clone();
    let subject = claims["sub"].as_str().unwrap_or_default();
    let groups = match &claims[&config.groups_claim] {
        Value::Array(groups) => groups.as_slice(),
        one => std::slice::from_ref(one),
    };
    let groups = groups.iter().filter_map(Value::as_str);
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
