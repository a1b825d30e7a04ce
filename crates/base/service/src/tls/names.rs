//! The subject alternative names of a certificate (RFC 5280, section 4.2.1.6).

use std::net::IpAddr;

use rustls::pki_types::CertificateDer;
use x509_parser::extensions::GeneralName;

/// Returns a certificate's alternative names: hosts, addresses, URIs and mailboxes. A damaged certificate has none.
pub fn alternative_names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok((_, certificate)) = x509_parser::parse_x509_certificate(certificate) else { return Vec::new() };
    let Ok(Some(names)) = certificate.subject_alternative_name() else { return Vec::new() };
    names.value.general_names.iter().filter_map(text).collect()
}

fn text(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::RFC822Name(name) | GeneralName::DNSName(name) | GeneralName::URI(name) => {
            Some(name.to_owned())
        }
        GeneralName::IPAddress(bytes) => {
            let ip = match <[u8; 4]>::try_from(bytes) {
                Ok(v4) => IpAddr::from(v4),
                Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
            };
            Some(ip.to_canonical().to_string())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, SanType};

    use super::*;

    #[test]
    fn all_kinds_of_names_are_read() {
        let key = KeyPair::generate().unwrap();
        let mut params =
            CertificateParams::new(vec!["a.example".into(), "10.0.0.7".into(), "::1".into()]).unwrap();
        params.subject_alt_names.push(SanType::URI("spiffe://a/b".try_into().unwrap()));
        params.subject_alt_names.push(SanType::Rfc822Name("me@a.example".try_into().unwrap()));
        let certificate = params.self_signed(&key).unwrap();
        let names = ["a.example", "10.0.0.7", "::1", "spiffe://a/b", "me@a.example"];
        assert_eq!(alternative_names(certificate.der()), names);
        for end in 0..certificate.der().len() {
            let cut = CertificateDer::from_slice(&certificate.der()[..end]);
            assert_eq!(alternative_names(&cut), Vec::<String>::new(), "cut at {end}");
        }
        let nameless = CertificateParams::default().self_signed(&key).unwrap();
        assert_eq!(alternative_names(nameless.der()), Vec::<String>::new());
    }
}
