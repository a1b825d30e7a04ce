//! A JWT assertion by which a client identifies itself, signed with its RSA key (RFC 7519 and 7523).

use std::error::Error;
use std::hash::{BuildHasher, RandomState};

use config::http_client::{OauthConfig, SignatureAlgorithm, SignedAssertion};
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use model::TimestampMs;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Value, json};

/// How long the assertion is valid; the token that it is exchanged for has its own expiry.
const VALID_SECONDS: i64 = 600;

/// The configured key cannot sign an assertion.
#[derive(Debug, thiserror::Error)]
#[error("client_certificate_key: {0}")]
pub(crate) struct SigningKeyError(#[source] Box<dyn Error + Send + Sync>);

/// Returns the assertion, signed with a key in PEM.
///
/// # Errors
/// When the key is not valid for this algorithm.
pub(crate) fn signed(
    assertion: &SignedAssertion,
    from: &OauthConfig,
    key: &str,
) -> Result<String, SigningKeyError> {
    let now = TimestampMs::now().whole_seconds();
    let audience = match assertion.audience.as_str() {
        "" => from.token_url.expose(),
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
    let mut header = Header::new(match assertion.algorithm {
        SignatureAlgorithm::Rs256 => Algorithm::RS256,
        SignatureAlgorithm::Rs384 => Algorithm::RS384,
        SignatureAlgorithm::Rs512 => Algorithm::RS512,
    });
    header.kid = Some(assertion.key_id.clone()).filter(|id| !id.is_empty());
    sign(&header, &claims, key).map_err(SigningKeyError)
}

/// Signs with the first private key of a PEM file, which may be in PKCS #1 or PKCS #8.
fn sign(header: &Header, claims: &Value, pem: &str) -> Result<String, Box<dyn Error + Send + Sync>> {
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes())?;
    let is_rsa = any_supported_type(&key)?.algorithm() == rustls::SignatureAlgorithm::RSA;
    let pkcs1 = match &key {
        PrivateKeyDer::Pkcs1(key) => Some(key.secret_pkcs1_der()),
        PrivateKeyDer::Pkcs8(key) if is_rsa => unwrap_pkcs8(key.secret_pkcs8_der()),
        _ => None,
    };
    let key = EncodingKey::from_rsa_der(pkcs1.ok_or("it is not an RSA key")?);
    Ok(jsonwebtoken::encode(header, claims, &key)?)
}

/// Returns the key inside a `PrivateKeyInfo` (RFC 5208, section 5). `jsonwebtoken` does this only with a further ASN.1 library.
fn unwrap_pkcs8(der: &[u8]) -> Option<&[u8]> {
    let (fields, _) = split_der(der)?;
    let (_version, fields) = split_der(fields)?;
    let (_algorithm, fields) = split_der(fields)?;
    split_der(fields).map(|(key, _attributes)| key)
}

/// Returns the content of the first DER element, and the bytes after it. Two bytes hold the length of any key.
fn split_der(der: &[u8]) -> Option<(&[u8], &[u8])> {
    match der {
        [_tag, 0x82, high, low, rest @ ..] => rest.split_at_checked(u16::from_be_bytes([*high, *low]).into()),
        [_tag, 0x81, length, rest @ ..] | [_tag, length @ ..=0x7f, rest @ ..] => {
            rest.split_at_checked((*length).into())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PKCS8: &str = include_str!("../tests/pki/rsa.key.pem");
    /// openssl rsa -traditional -in rsa.key.pem
    const PKCS1: &str = include_str!("../tests/pki/rsa.pkcs1.key.pem");
    const CERTIFICATE: &str = include_str!("../tests/pki/client.pem");

    #[test]
    fn signatures_are_those_of_openssl_for_every_form_of_key() {
        // printf eyJ0eXAiOiJKV1QiLCJhbGciOiJSUzI1NiJ9.eyJhIjoxfQ | openssl dgst -sha256 -sign rsa.key.pem | basenc --base64url -w0
        let expected = concat!(
            "eyJ0eXAiOiJKV1QiLCJhbGciOiJSUzI1NiJ9.eyJhIjoxfQ.",
            "TpxglEQdn0Ym48-cYNK2-vkD9G5hGLPXuPN9iaqXwp97TWNMtFnBFMeorh5a7hI6qGDtCvgjxGpXdLos0O5Fo-hMGdGWwtYysP55wsoMx9TEF77cPYQhW5qrewyg2XuqOMysrtFU31MABGaIzHD8HVk7I2IbFMROVI3iWm9mJvktArlTyKgJ0nRGHLtwUi6mowu7c20bxj82UApyQLN7gAxad1TvhEV-awtQk7QPg23emSGru5ITbA-rVZj5EugvqGUAsvtKyVE1X7X9Ri2ZRZ30GcZutpEATDh69cnL8H8eKNbLsIK95gzo9tzGmxxhhySYpCttwX2KuFGKc_KnOQ"
        );
        for key in [PKCS8, PKCS1, &format!("A comment\n{CERTIFICATE}{PKCS8}"), &PKCS8.replace('\n', "\r\n")] {
            let signed = sign(&Header::new(Algorithm::RS256), &json!({"a": 1}), key).expect("an RSA key");
            assert_eq!(signed, expected);
        }
    }

    #[test]
    fn other_keys_are_refused() {
        let header = Header::new(Algorithm::RS512);
        let signed = sign(&header, &json!({}), include_str!("../tests/pki/client.key.pem"));
        assert!(signed.is_err_and(|error| error.to_string().contains("not an RSA key")));
        assert!(sign(&header, &json!({}), "none").is_err());
    }
}
