//! Explains TLS failures with a server outside the cluster, and how to fix them, to the operator who configured its `tls`.

use std::io::{self, ErrorKind};

use rustls::{AlertDescription, CertificateError, Error};

/// Says why a connection failed.
pub(crate) fn explain(error: &io::Error) -> String {
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(Error::InvalidCertificate(failure)) => explain_server_error(failure),
        Some(Error::AlertReceived(alert)) => explain_client_alert(*alert),
        Some(Error::InvalidMessage(_)) => {
            "it does not speak TLS: remove tls, or give it a certificate".to_owned()
        }
        Some(other) => format!("TLS: {other}"),
        None if error.kind() == ErrorKind::UnexpectedEof => {
            "it hung up during the TLS handshake: check that it speaks TLS".to_owned()
        }
        None => error.to_string(),
    }
}

/// Says what is wrong with the server's certificate.
fn explain_server_error(error: &CertificateError) -> String {
    match error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "its certificate has expired: renew it there".to_owned()
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "its certificate is not valid yet: compare the clocks".to_owned()
        }
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "its certificate is not signed by an authority of tls.ca_file: add the one that signed it"
                .to_owned()
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            // The names come as `DnsName("a")`.
            let names = presented.iter().map(|name| name.split('"').nth(1).unwrap_or(name));
            let names = names.collect::<Vec<_>>().join(", ");
            format!("its certificate is for {names}, not for {}: set tls.server_name", expected.to_str())
        }
        other => format!("its certificate is not valid: {other}"),
    }
}

/// Explains why the server rejected this client's certificate.
fn explain_client_alert(alert: AlertDescription) -> String {
    match alert {
        AlertDescription::CertificateRequired => {
            "it wants a certificate: set tls.cert_file and tls.key_file".to_owned()
        }
        AlertDescription::CertificateExpired => "the certificate of tls.cert_file has expired: renew it".to_owned(),
        AlertDescription::UnknownCA
        | AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::DecryptError
        | AlertDescription::AccessDenied
        | AlertDescription::UnsupportedCertificate => {
            "it refuses the certificate of tls.cert_file: take one that an authority of its client_ca_file signed"
                .to_owned()
        }
        other => format!("it ended the TLS handshake: {other:?}"),
    }
}
