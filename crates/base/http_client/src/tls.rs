//! TLS as `tls_config` sets it. The configuration is built at its first use, and again when one of its files has changed.

use std::sync::Arc;

use config::http_client::{TlsClient, TlsVersion};
use model::ErrorReason;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::SingleCertAndKey;
use rustls::version::{TLS12, TLS13};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    SupportedProtocolVersion,
};
use rustls_platform_verifier::Verifier;
use service::files::{FollowedFiles, FollowedValue};
use tokio::sync::OnceCell;

use crate::HttpClientError;
use crate::client::read_followed;

/// Why a `tls_config` cannot be used.
#[derive(Debug, thiserror::Error)]
enum TlsConfigError {
    #[error("not a certificate in PEM")]
    Pem(#[source] rustls::pki_types::pem::Error),
    #[error("unable to use specified CA cert")]
    Authority(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("unable to use specified client cert and key")]
    Identity(#[source] service::tls::TlsError),
    #[error(transparent)]
    Settings(#[from] Error),
}

/// The TLS configuration of a section.
#[derive(Debug, Default)]
pub(crate) struct TlsCache(OnceCell<Arc<FollowedValue<ClientConfig>>>);

/// Certificates and key in PEM.
#[derive(Default)]
struct PemTexts {
    authorities: Option<String>,
    identity: Option<(String, String)>,
}

impl TlsCache {
    /// Returns the TLS configuration for opening connections. It is the same `Arc` until the files change.
    ///
    /// # Errors
    /// When the files have never been readable and valid.
    pub(crate) async fn get(&self, tls: &TlsClient) -> Result<Arc<ClientConfig>, HttpClientError> {
        Ok(self.0.get_or_try_init(|| follow(tls.clone())).await?.refresh().await)
    }
}

async fn follow(tls: TlsClient) -> Result<Arc<FollowedValue<ClientConfig>>, HttpClientError> {
    let followed =
        service::blocking(move || FollowedValue::new("tls_config", move |files| load(&tls, files)));
    followed.await.map_err(|error| HttpClientError::BadRequest(ErrorReason::from_cause(error)))?.map(Arc::new)
}

fn load(tls: &TlsClient, files: &mut FollowedFiles) -> Result<ClientConfig, HttpClientError> {
    let mut texts = PemTexts::default();
    if let Some(authorities) = &tls.authorities {
        texts.authorities = Some(read_followed(authorities, files)?);
    }
    if let Some((certificate, key)) = &tls.identity {
        texts.identity = Some((read_followed(certificate, files)?, read_followed(key, files)?));
    }
    make(tls, &texts).map_err(|error| {
        let text = format!("tls_config: {}", service::chain(&error));
        HttpClientError::BadRequest(ErrorReason::new(text, error))
    })
}

fn make(tls: &TlsClient, texts: &PemTexts) -> Result<ClientConfig, TlsConfigError> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let versions = versions(tls);
    let builder = ClientConfig::builder_with_provider(provider.clone());
    let builder = builder.with_protocol_versions(&versions)?;
    let builder = if tls.accepts_any {
        builder.dangerous().with_custom_certificate_verifier(Arc::new(AnyServer(provider)))
    } else if let Some(text) = &texts.authorities {
        let verifier = GivenAuthorities::new(certificates(text)?, provider)?;
        builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
    } else {
        let verifier = Verifier::new(provider)?;
        builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
    };
    let Some((certificate, key)) = &texts.identity else { return Ok(builder.with_no_client_auth()) };
    let identity =
        service::tls::identity(certificate.as_bytes(), key.as_bytes()).map_err(TlsConfigError::Identity)?;
    Ok(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))))
}

fn versions(tls: &TlsClient) -> Vec<&'static SupportedProtocolVersion> {
    let all = [(TlsVersion::V1_2, &TLS12), (TlsVersion::V1_3, &TLS13)];
    let meant = |version: TlsVersion| {
        tls.version_min.is_none_or(|min| version >= min) && tls.version_max.is_none_or(|max| version <= max)
    };
    all.into_iter().filter(|(version, _)| meant(*version)).map(|(_, version)| version).collect()
}

fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, TlsConfigError> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    read.map_err(TlsConfigError::Pem)
}

/// Trusts the authorities that are given. One of them may be the server's own certificate: many exporters have a single one
/// that they signed themselves, which Go accepts and `rustls` alone does not.
#[derive(Debug)]
struct GivenAuthorities {
    certificates: Vec<CertificateDer<'static>>,
    usual: Arc<WebPkiServerVerifier>,
}

impl GivenAuthorities {
    fn new(
        certificates: Vec<CertificateDer<'static>>,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self, TlsConfigError> {
        let mut roots = RootCertStore::empty();
        for certificate in &certificates {
            roots.add(certificate.clone()).map_err(|error| TlsConfigError::Authority(error.into()))?;
        }
        let usual = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build();
        Ok(Self { certificates, usual: usual.map_err(|error| TlsConfigError::Authority(error.into()))? })
    }
}

impl ServerCertVerifier for GivenAuthorities {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        further: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = self.usual.verify_server_cert(certificate, further, name, ocsp, now);
        // The verifier reports this only after it has checked the certificate's validity period.
        let is_authority = |error: &Error| {
            let Error::InvalidCertificate(CertificateError::Other(error)) = error else { return false };
            matches!(error.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
        };
        match verified {
            Err(error) if is_authority(&error) && self.certificates.contains(certificate) => {
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}

/// Accepts any certificate, as `insecure_skip_verify` asks for; the handshake must still be signed by its key.
#[derive(Debug)]
struct AnyServer(Arc<CryptoProvider>);

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.0.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.0.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
