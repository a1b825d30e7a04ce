//! Handshakes with clients that have all kinds of certificates.

use std::io::ErrorKind;

use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;

struct TestAuthority {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

/// A certificate and its key.
type Pair = (String, String);

impl TestAuthority {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        Self { pem, issuer: Issuer::new(params, key) }
    }

    fn sign(&self, name: &str) -> Pair {
        let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
        let key = KeyPair::generate().unwrap();
        (params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem())
    }
}

/// Returns the names by which the server knows the client, or why it does not talk with it.
async fn shake_hands(
    server: Arc<ServerConfig>,
    trusted: &str,
    client: Option<&Pair>,
) -> Result<Vec<String>, String> {
    let provider = Arc::new(default_provider());
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates(trusted.as_bytes()).unwrap());
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let config = config.with_root_certificates(roots);
    let config = match client {
        Some((certificate, key)) => {
            let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
            config.with_client_auth_cert(certificates(certificate.as_bytes()).unwrap(), key).unwrap()
        }
        None => config.with_no_client_auth(),
    };
    let (near, far) = tokio::io::duplex(1 << 20);
    let client = async {
        let name = ServerName::try_from("norn.example").unwrap();
        let mut stream = TlsConnector::from(Arc::new(config)).connect(name, near).await?;
        stream.write_all(b"x").await?;
        // The server still writes to it.
        std::io::Result::Ok(stream)
    };
    let server = async {
        let mut stream = TlsAcceptor::from(server).accept(far).await.map_err(|error| error.to_string())?;
        let read = stream.read_u8().await;
        assert!(read.is_ok_and(|byte| byte == b'x'));
        let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
        Ok(certificates.first().map(alternative_names).unwrap_or_default())
    };
    let (sent, names) = tokio::join!(client, server);
    let refused = sent.is_err_and(|error| error.kind() == ErrorKind::InvalidData);
    assert!(names.is_err() || !refused, "the client trusts the server");
    names
}

#[tokio::test]
async fn certificates_of_clients_are_taken_by_authority_and_name() {
    let authority = TestAuthority::new();
    let other = TestAuthority::new();
    let (certificate, key) = authority.sign("norn.example");
    let good = authority.sign("ingester.norn");
    let stranger = other.sign("ingester.norn");
    // A self-signed certificate.
    let alone = rcgen::generate_simple_self_signed(vec!["alone".to_owned()]).unwrap();
    let alone = (alone.cert.pem(), alone.signing_key.serialize_pem());
    let authorities =
        |pem: &[&str]| Some(pem.iter().flat_map(|pem| certificates(pem.as_bytes()).unwrap()).collect());
    let usual =
        ClientCertificates { authorities: authorities(&[&authority.pem]), names: None, are_required: false };
    let named = ClientCertificates { names: Some(vec!["a".into(), "ingester.norn".into()]), ..usual.clone() };
    let other_name = ClientCertificates { names: Some(vec!["norn".into()]), ..usual.clone() };
    let required = ClientCertificates { are_required: true, ..usual.clone() };
    let any = ClientCertificates { authorities: None, ..usual.clone() };
    let trusts_alone = ClientCertificates { authorities: authorities(&[&alone.0]), ..usual.clone() };
    let mut responses = Vec::new();
    for (rules, client) in [
        (None, Some(&good)),
        (Some(&usual), None),
        (Some(&usual), Some(&good)),
        (Some(&usual), Some(&stranger)),
        (Some(&usual), Some(&alone)),
        (Some(&named), Some(&good)),
        (Some(&other_name), Some(&good)),
        (Some(&required), None),
        (Some(&any), Some(&alone)),
        (Some(&trusts_alone), Some(&alone)),
    ] {
        let mut tls = ServerTls::new(identity(certificate.as_bytes(), key.as_bytes()).unwrap());
        tls.clients = rules.cloned();
        let response = match shake_hands(tls.build().unwrap(), &authority.pem, client).await {
            Ok(names) => names.join(","),
            Err(reason) => reason,
        };
        responses.push(response);
    }
    let expected = [
        "",
        "",
        "ingester.norn",
        "invalid peer certificate: BadSignature",
        "invalid peer certificate: BadSignature",
        "ingester.norn",
        "invalid peer certificate: ApplicationVerificationFailure",
        "peer sent no certificates",
        "alone",
        "alone",
    ];
    assert_eq!(responses, expected);
}

#[test]
fn errors_name_what_is_wrong() {
    let (certificate, key) = TestAuthority::new().sign("a");
    let (_, other_key) = TestAuthority::new().sign("a");
    for (certificate, key, expected) in [
        ("", key.as_str(), "not a certificate in PEM"),
        (&certificate, "", "not a private key in PEM"),
        (&certificate, &other_key, "certificate and key: keys may not be consistent: KeyMismatch"),
    ] {
        let error = identity(certificate.as_bytes(), key.as_bytes()).unwrap_err().to_string();
        assert_eq!(error, expected);
    }
}
