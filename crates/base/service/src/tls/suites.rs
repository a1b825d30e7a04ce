//! Cipher suites and curves by the names that Go uses.

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::{NamedGroup, ProtocolVersion, SupportedCipherSuite};

use super::TlsError;

/// Supported by Go's servers, but not here.
const UNSUPPORTED: [&str; 5] = [
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "CurveP521",
];

/// Returns a provider with all cipher suites and curves; the fastest suite first, as in Go.
pub fn default_provider() -> CryptoProvider {
    let mut provider = aws_lc_rs::default_provider();
    let fastest = aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256;
    provider.cipher_suites.retain(|suite| suite.suite() != fastest.suite());
    provider.cipher_suites.insert(0, fastest);
    provider
}

/// Returns a provider with these cipher suites and curves, preferred first; an empty list selects the defaults. As in
/// Go, suites of TLS 1.3 are always included.
///
/// # Errors
/// Names an unknown or unsupported suite or curve.
pub fn provider(suites: &[String], curves: &[String]) -> Result<CryptoProvider, TlsError> {
    let mut provider = default_provider();
    let refuse = |what, name: &str| match UNSUPPORTED.contains(&name) {
        true => TlsError::Unsupported(what, name.to_owned()),
        false => TlsError::Unknown(what, name.to_owned()),
    };
    if !suites.is_empty() {
        let known = std::mem::take(&mut provider.cipher_suites);
        let (newest, others): (Vec<_>, Vec<_>) = known.into_iter().partition(is_of_newest_version);
        provider.cipher_suites.clone_from(&newest);
        for name in suites {
            if newest.iter().any(|suite| name_of(suite) == *name) {
                continue;
            }
            let suite = others.iter().find(|suite| name_of(suite) == *name);
            provider.cipher_suites.push(*suite.ok_or_else(|| refuse("cipher", name))?);
        }
    }
    if !curves.is_empty() {
        let known = std::mem::take(&mut provider.kx_groups);
        for name in curves {
            let curve = match name.as_str() {
                "CurveP256" => NamedGroup::secp256r1,
                "CurveP384" => NamedGroup::secp384r1,
                "X25519" => NamedGroup::X25519,
                _ => return Err(refuse("curve", name)),
            };
            provider.kx_groups.extend(known.iter().copied().find(|group| group.name() == curve));
        }
    }
    Ok(provider)
}

fn is_of_newest_version(suite: &SupportedCipherSuite) -> bool {
    suite.version().version == ProtocolVersion::TLSv1_3
}

fn name_of(suite: &SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replace("TLS13_", "TLS_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suites_and_curves_are_known_by_go_s_names() {
        let read = |suites: &[&str], curves: &[&str]| {
            let owned = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
            let provider = provider(&owned(suites), &owned(curves)).map_err(|error| error.to_string())?;
            Ok::<_, String>((provider.cipher_suites.len(), provider.kx_groups.len()))
        };
        assert_eq!(name_of(&provider(&[], &[]).unwrap().cipher_suites[0]), "TLS_AES_128_GCM_SHA256");
        let usual = read(&[], &[]).unwrap();
        let all = [
            "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
            "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
            "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
            "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
            "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
            "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
            "TLS_AES_128_GCM_SHA256",
            "TLS_AES_256_GCM_SHA384",
            "TLS_CHACHA20_POLY1305_SHA256",
        ];
        assert_eq!(read(&all, &["CurveP256", "CurveP384", "X25519"]), Ok((usual.0, 3)));
        assert_eq!(read(&all[..1], &[]), Ok((4, usual.1)));
        for (suites, curves, expected) in [
            (
                &["TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA"][..],
                &[][..],
                "cipher TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA is not supported",
            ),
            (&["TLS_A"], &[], "unknown cipher: TLS_A"),
            (&[], &["CurveP521"], "curve CurveP521 is not supported"),
            (&[], &["CurveP257"], "unknown curve: CurveP257"),
        ] {
            assert_eq!(read(suites, curves), Err(expected.to_owned()));
        }
    }
}
