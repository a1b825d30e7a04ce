//! A JWT assertion by which a client identifies itself, signed with its RSA key (RFC 7519 and 7523).

use std::hash::{BuildHasher, RandomState};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use config::http_client::{OauthConfig, SignatureAlgorithm, SignedAssertion};
use model::TimestampMs;
use rustls::SignatureScheme;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Value, json};

/// How long the assertion is valid; the token that it is exchanged for has its own expiry.
const VALID_SECONDS: i64 = 600;

/// Returns the assertion, signed with a key in PEM.
///
/// # Errors
/// When the key is not valid for this algorithm.
pub(crate) fn signed(assertion: &SignedAssertion, from: &OauthConfig, key: &str) -> Result<String, String> {
    let now = TimestampMs::now().whole_seconds();
    let audience = match assertion.audience.as_str() {
        "" => from.token_url.to_string(),
        audience => audience.to_owned(),
    };
    let mut claims = json!({
        "iss": assertion.issuer,
        "aud": audience,
        "iat": now,
        "exp": now + VALID_SECONDS,
        // Servers that remember this id accept each assertion only once.
        "jti": format!("{:016x}{:016x}", RandomState::new().hash_one(0), RandomState::new().hash_one(1)),
    });
    let scopes = from.scopes.join(" ");
    for (name, value) in [("sub", &assertion.subject), ("scope", &scopes)] {
        if !value.is_empty() {
            claims[name] = json!(value);
        }
    }
    let mut header = json!({ "alg": assertion.algorithm.as_str(), "typ": "JWT" });
    if !assertion.key_id.is_empty() {
        header["kid"] = json!(assertion.key_id);
    }
    sign(&header, &claims, assertion.algorithm, key)
}

fn sign(header: &Value, claims: &Value, algorithm: SignatureAlgorithm, key: &str) -> Result<String, String> {
    let fault = |error: &dyn std::fmt::Display| format!("client_certificate_key: {error}");
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|error| fault(&error))?;
    let key = any_supported_type(&key).map_err(|error| fault(&error))?;
    let scheme = match algorithm {
        SignatureAlgorithm::Rs256 => SignatureScheme::RSA_PKCS1_SHA256,
        SignatureAlgorithm::Rs384 => SignatureScheme::RSA_PKCS1_SHA384,
        SignatureAlgorithm::Rs512 => SignatureScheme::RSA_PKCS1_SHA512,
    };
    let signer = key.choose_scheme(&[scheme]).ok_or_else(|| fault(&"it is not an RSA key"))?;
    let [header, claims] = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
    let text = format!("{header}.{claims}");
    let signature = signer.sign(text.as_bytes()).map_err(|error| fault(&error))?;
    Ok(format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signatures_are_those_of_openssl() {
        let key = include_str!("../tests/pki/rsa.key.pem");
        let signed = sign(&json!({}), &json!({"a": 1}), SignatureAlgorithm::Rs256, key).expect("an RSA key");
        // printf e30.eyJhIjoxfQ | openssl dgst -sha256 -sign rsa.key.pem | basenc --base64url -w0
        assert_eq!(
            signed,
            concat!(
                "e30.eyJhIjoxfQ.",
                "XCXYrJeT53x55TBYRTr3ba-wjc4uaSEuM6KV2WPiFdoItV6BQbVthsHBy1Ip5cDxiflSAzh_nFPYDh4gIjR4dbcDjf_0CrG6v1arTlMZnb_zLxNIR3Ato6tVEBwKrmkFSQBMe-riEODY71qUh4SNKsuDa6L76zrysyPMMXHEGncTpBIVdYivpQhcVosow_-EvQRG_AMUb2WwyTaHH4HiJRw9peYYEcucOpCwa8S932sJ2Ola46Ff76jZJM2HnsONJa5_Djkxp5qPocHWxNm5kiiBlRmLlHkQgr0L4b1gEHcR0ovQIDr-NRR5NjKVwuwmZv4Sx-XqR2MNnau7VTh_vg"
            )
        );
        let other = include_str!("../tests/pki/client.key.pem");
        let is_rsa = sign(&json!({}), &json!({}), SignatureAlgorithm::Rs256, other);
        assert!(is_rsa.is_err_and(|error| error.contains("not an RSA key")));
        assert!(sign(&json!({}), &json!({}), SignatureAlgorithm::Rs512, "none").is_err());
    }
}
