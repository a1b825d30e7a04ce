//! The names of a certificate.
//!
//! Source: RFC 5280, sections 4.1 and 4.2.1.6; X.690 for the encoding.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use rustls::pki_types::CertificateDer;

const SEQUENCE: u8 = 0x30;
const OBJECT_ID: u8 = 0x06;
const OCTETS: u8 = 0x04;
/// The extensions among the fields of a certificate.
const EXTENSIONS: u8 = 0xa3;
/// 2.5.29.17, the extension with alternative names.
const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1d, 0x11];
const EMAIL: u8 = 0x81;
const DNS: u8 = 0x82;
const URI: u8 = 0x86;
const IP: u8 = 0x87;

/// Returns a certificate's alternative names: hosts, addresses, URIs and mailboxes. A damaged certificate has none.
pub fn alternative_names(certificate: &CertificateDer<'_>) -> Vec<String> {
    names(certificate).unwrap_or_default()
}

fn names(certificate: &[u8]) -> Option<Vec<String>> {
    let certificate = DerElements(certificate).tagged(SEQUENCE)?;
    let signed = DerElements(certificate).tagged(SEQUENCE)?;
    let extensions = DerElements(DerElements(signed).tagged(EXTENSIONS)?).tagged(SEQUENCE)?;
    let is_wanted =
        |(_, extension): &(u8, &[u8])| DerElements(extension).tagged(OBJECT_ID) == Some(ALTERNATIVE_NAMES);
    let (_, extension) = DerElements(extensions).find(is_wanted)?;
    let names = DerElements(DerElements(extension).tagged(OCTETS)?).tagged(SEQUENCE)?;
    Some(DerElements(names).filter_map(|(kind, name)| text(kind, name)).collect())
}

fn text(kind: u8, name: &[u8]) -> Option<String> {
    match kind {
        EMAIL | DNS | URI => String::from_utf8(name.to_vec()).ok(),
        IP => {
            let ip = match name.len() {
                4 => IpAddr::from(Ipv4Addr::from(<[u8; 4]>::try_from(name).ok()?)),
                _ => IpAddr::from(Ipv6Addr::from(<[u8; 16]>::try_from(name).ok()?)),
            };
            Some(ip.to_canonical().to_string())
        }
        _ => None,
    }
}

/// A sequence of encoded elements, each with its tag; ends at the first damaged one.
struct DerElements<'a>(&'a [u8]);

impl<'a> DerElements<'a> {
    /// Returns the content of the first element with a tag.
    fn tagged(mut self, tag: u8) -> Option<&'a [u8]> {
        self.find(|(found, _)| *found == tag).map(|(_, content)| content)
    }
}

impl<'a> Iterator for DerElements<'a> {
    type Item = (u8, &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        let (&[tag, length], mut rest) = self.0.split_first_chunk()?;
        let mut length = usize::from(length);
        if length >= 0x80 {
            // The long form: this many bytes hold the length itself.
            let (bytes, after) =
                rest.split_at_checked(length - 0x80).filter(|(bytes, _)| bytes.len() <= 4)?;
            length = bytes.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
            rest = after;
        }
        let (content, rest) = rest.split_at_checked(length)?;
        self.0 = rest;
        Some((tag, content))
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
