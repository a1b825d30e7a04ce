//! Hands a mail to a server.

use std::collections::HashMap;
use std::time::Duration;

use alertmanager::receivers::{DeliveryVerdict, EmailMessage, SmtpConfig};
use config::SecretSource;
use config::http_client::{TlsClient, TlsVersion};
use http_client::{HttpClientError, read_source};
use lettre::Address;
use lettre::address::Envelope;
use lettre::transport::smtp::Error as SmtpError;
use lettre::transport::smtp::authentication::{Credentials, Mechanism};
use lettre::transport::smtp::client::{
    AsyncSmtpConnection, Certificate, CertificateStore, Identity, TlsParameters,
    TlsVersion as LettreTlsVersion,
};
use lettre::transport::smtp::extension::ClientId;

const MECHANISMS: [Mechanism; 2] = [Mechanism::Plain, Mechanism::Login];
/// How long to wait for the server's goodbye.
const QUIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Why the TLS settings of a mail server cannot be used.
#[derive(Debug, thiserror::Error)]
enum MailTlsError {
    #[error(transparent)]
    Unreadable(#[from] HttpClientError),
    #[error(transparent)]
    Invalid(#[from] SmtpError),
}

/// Sends a mail over a connection of its own. The caller limits the time.
pub(crate) async fn send(mail: &EmailMessage, secrets: &HashMap<SecretSource, String>) -> DeliveryVerdict {
    hand_over(&mail.smtp, mail, secrets).await.err().unwrap_or(DeliveryVerdict::Taken)
}

async fn hand_over(
    email: &SmtpConfig,
    mail: &EmailMessage,
    secrets: &HashMap<SecretSource, String>,
) -> Result<(), DeliveryVerdict> {
    let envelope = envelope(mail).map_err(refuse)?;
    let mut connection = connect(email).await?;
    // As in Alertmanager, a relay that offers no authentication gets the mail without it.
    if let Some(username) = &email.username
        && connection.server_info().get_auth_mechanism(&MECHANISMS).is_some()
    {
        let password = email.password.as_ref().and_then(|source| secrets.get(source));
        let missing = || DeliveryVerdict::Refused("a user without a password: set auth_password".to_owned());
        let password = password.ok_or_else(missing)?;
        let offers_plain = connection.server_info().supports_auth_mechanism(Mechanism::Plain);
        // The library cannot name an identity. LOGIN has none, in Alertmanager too.
        let login = match email.login_with_identity(password).filter(|_| offers_plain) {
            Some(command) => connection.command(command).await,
            None => connection.auth(&MECHANISMS, &Credentials::new(username.clone(), password.clone())).await,
        };
        login.map_err(failed)?;
    }
    connection.send(&envelope, &mail.message).await.map_err(failed)?;
    // The server has the mail, whatever it answers now.
    drop(tokio::time::timeout(QUIT_TIMEOUT, connection.quit()).await);
    Ok(())
}

fn refuse(error: impl std::error::Error) -> DeliveryVerdict {
    DeliveryVerdict::Refused(service::chain(&error))
}

fn failed(error: SmtpError) -> DeliveryVerdict {
    // The library's text already includes the causes.
    let reason = error.to_string();
    if error.is_permanent() { DeliveryVerdict::Refused(reason) } else { DeliveryVerdict::Busy(reason) }
}

fn envelope(mail: &EmailMessage) -> Result<Envelope, lettre::error::Error> {
    // They were checked when the mail was built; the library's check refuses some that Alertmanager takes.
    let address = |text: &String| {
        let (user, domain) = text.rsplit_once('@').expect("an address has a domain");
        Address::new_dangerous(user, domain)
    };
    Envelope::new(Some(address(&mail.from)), mail.to.iter().map(address).collect())
}

async fn connect(email: &SmtpConfig) -> Result<AsyncSmtpConnection, DeliveryVerdict> {
    let host = email.smarthost.host.as_str();
    let hello = ClientId::Domain(email.hello.clone());
    let mut parameters = None;
    if email.has_implicit_tls || email.requires_tls {
        parameters = Some(tls(host, &email.tls).await.map_err(refuse)?);
    }
    let implicit = parameters.take_if(|_| email.has_implicit_tls);
    let port = email.smarthost.port;
    let connected = if implicit.is_some() {
        // The library starts with TLS only on a connection that it has opened, and tries the addresses in turn.
        let timeout = Some(service::tcp::ADDRESS_TIMEOUT);
        AsyncSmtpConnection::connect_tokio1((host, port), timeout, &hello, implicit, None).await
    } else {
        let stream = service::tcp::connect((host, port)).await;
        let stream =
            stream.map_err(|error| DeliveryVerdict::Busy(format!("dial tcp {host}:{port}: {error}")))?;
        AsyncSmtpConnection::connect_with_transport(Box::new(stream), &hello).await
    };
    let mut connection = connected.map_err(failed)?;
    if let Some(parameters) = parameters {
        connection.starttls(parameters, &hello).await.map_err(failed)?;
    }
    Ok(connection)
}

async fn tls(host: &str, config: &TlsClient) -> Result<TlsParameters, MailTlsError> {
    let name = config.server_name.clone().unwrap_or_else(|| host.to_owned());
    let mut builder = TlsParameters::builder(name).dangerous_accept_invalid_certs(config.accepts_any);
    if let Some(authorities) = &config.authorities {
        let pem = read_source(authorities).await?;
        builder = builder.certificate_store(CertificateStore::None);
        for one in certificates(&pem) {
            let certificate = Certificate::from_pem(one.as_bytes())?;
            builder = builder.add_root_certificate(certificate);
        }
    }
    if let Some((certificate, key)) = &config.identity {
        let certificate = read_source(certificate).await?;
        let key = read_source(key).await?;
        let identity = Identity::from_pem(certificate.as_bytes(), key.as_bytes());
        builder = builder.identify_with(identity?);
    }
    if config.version_min == Some(TlsVersion::V1_3) {
        builder = builder.set_min_tls_version(LettreTlsVersion::Tlsv13);
    }
    Ok(builder.build()?)
}

/// Splits a text into its certificates.
fn certificates(pem: &str) -> impl Iterator<Item = &str> {
    pem.split_inclusive("-----END CERTIFICATE-----")
        .filter(|part| part.contains("-----BEGIN CERTIFICATE-----"))
}
