//! Validates client certificates.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
};

use super::TlsError;
use super::names::alternative_names;

/// Accepted client certificates. Others end the handshake.
#[derive(Clone, Debug)]
pub struct ClientCertificates {
    /// The certificate must be signed by, or equal to, one of these; `None` accepts any.
    pub authorities: Option<Vec<CertificateDer<'static>>>,
    /// The certificate must have one of these names; `None` accepts any.
    pub names: Option<Vec<String>>,
    /// Whether a certificate is mandatory.
    pub are_required: bool,
}

impl ClientCertificates {
    /// Returns the verifier for these rules.
    ///
    /// # Errors
    /// When an authority is invalid, or the list is empty.
    pub(super) fn verifier(
        self,
        provider: Arc<CryptoProvider>,
    ) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
        let mut usual = None;
        if let Some(authorities) = &self.authorities {
            let to_error = |error: &dyn std::fmt::Display| TlsError::Authority(error.to_string());
            let mut roots = RootCertStore::empty();
            for authority in authorities {
                roots.add(authority.clone()).map_err(|error| to_error(&error))?;
            }
            let made = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));
            usual = Some(made.build().map_err(|error| to_error(&error))?);
        }
        Ok(Arc::new(ClientVerifier { rules: self, usual, provider }))
    }
}

#[derive(Debug)]
struct ClientVerifier {
    rules: ClientCertificates,
    /// Checks signatures and validity.
    usual: Option<Arc<dyn ClientCertVerifier>>,
    provider: Arc<CryptoProvider>,
}

impl ClientVerifier {
    /// Returns whether a certificate is valid except that it is an authority: like Go's servers, accept it if it is
    /// listed itself.
    fn is_given(&self, certificate: &CertificateDer<'_>, error: &Error) -> bool {
        let Error::InvalidCertificate(CertificateError::Other(error)) = error else { return false };
        matches!(error.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
            && self.rules.authorities.iter().flatten().any(|authority| authority == certificate)
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.rules.are_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.usual.as_ref().map_or(&[], |usual| usual.root_hint_subjects())
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        further: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if let Some(usual) = &self.usual {
            match usual.verify_client_cert(certificate, further, now) {
                Err(error) if !self.is_given(certificate, &error) => return Err(error),
                _ => {}
            }
        }
        if let Some(allowed) = &self.rules.names
            && !alternative_names(certificate).iter().any(|name| allowed.contains(name))
        {
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
