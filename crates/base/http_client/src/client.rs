//! HTTP client settings from a section of the configuration, ready for use.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::{HttpAuthentication, HttpClient, SecretSource};
use service::files::FollowedFiles;
use tokio::sync::Mutex;

use crate::HttpClientError;
use crate::aws::AwsSigner;
use crate::dial::StreamDialer;
use crate::oauth2::AccessToken;
use crate::tls::TlsCache;

/// Settings for HTTP requests. Shared by all sessions of a section.
#[derive(Debug, Default)]
pub struct HttpClientSettings {
    pub(crate) config: HttpClient,
    pub(crate) tls: TlsCache,
    pub(crate) dialer: StreamDialer,
    /// The OAuth 2.0 token, while it is valid. Locked while a new one is requested, so that only one request is sent.
    pub(crate) token: Mutex<Option<AccessToken>>,
    pub(crate) signer: Option<AwsSigner>,
    /// The files of this section that have had a secret.
    filled_files: parking_lot::Mutex<BTreeSet<PathBuf>>,
}

impl HttpClientSettings {
    /// Creates a client. Nothing is read or requested before it is needed.
    pub fn new(config: &HttpClient) -> Arc<Self> {
        Self::dialing(config, StreamDialer::default())
    }

    /// Creates a client that opens its connections with a dialer.
    pub fn dialing(config: &HttpClient, dialer: StreamDialer) -> Arc<Self> {
        let signer = match &config.authentication {
            Some(HttpAuthentication::Sigv4(sigv4)) => Some(AwsSigner::new(sigv4)),
            _ => None,
        };
        Arc::new(Self { config: config.clone(), dialer, signer, ..Self::default() })
    }

    /// As [`read`], but a file that has become empty is an error. It is probably being rewritten, and a server's refusal is final.
    pub(crate) async fn read_secret(&self, source: &SecretSource) -> Result<String, HttpClientError> {
        let text = read(source).await?;
        let SecretSource::File(path) = source else { return Ok(text) };
        let mut filled_files = self.filled_files.lock();
        if !text.is_empty() {
            filled_files.insert(path.clone());
        } else if filled_files.contains(path) {
            return Err(HttpClientError::File {
                path: path.clone(),
                reason: io::Error::other("it has become empty"),
            });
        }
        Ok(text)
    }

    /// Returns the AWS region that requests are signed for.
    ///
    /// # Errors
    /// When requests are not signed, or neither configuration, environment nor profile names a region.
    pub async fn aws_region(&self) -> Result<&str, HttpClientError> {
        self.signer.as_ref().ok_or(HttpClientError::NoAwsRegion)?.region().await
    }
}

/// Returns a text as it is written, or the file's, without white space around it.
///
/// # Errors
/// When the file cannot be read.
pub async fn read(source: &SecretSource) -> Result<String, HttpClientError> {
    match source {
        SecretSource::Inline(secret) => Ok(secret.expose().to_owned()),
        SecretSource::File(path) => {
            let file = path.clone();
            let read = service::blocking(move || service::files::read(&file)).await;
            decode_file(path, read.map_err(io::Error::other).and_then(|read| read))
        }
    }
}

/// As [`read`], for a value that follows its files. Blocks.
pub(crate) fn read_followed(
    source: &SecretSource,
    files: &mut FollowedFiles,
) -> Result<String, HttpClientError> {
    match source {
        SecretSource::Inline(secret) => Ok(secret.expose().to_owned()),
        SecretSource::File(path) => decode_file(path, files.read(path)),
    }
}

fn decode_file(path: &Path, read: io::Result<Vec<u8>>) -> Result<String, HttpClientError> {
    let decode =
        |bytes| config::decode(bytes).map_err(|reason| io::Error::new(ErrorKind::InvalidData, reason));
    match read.and_then(decode) {
        Ok(text) => Ok(text.trim().to_owned()),
        Err(reason) => Err(HttpClientError::File { path: path.to_owned(), reason }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_secret_may_be_empty_but_not_become_so() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let authentication = Some(HttpAuthentication::Token(SecretSource::File(file.path().to_owned())));
        let client = HttpClientSettings::new(&HttpClient { authentication, ..HttpClient::default() });
        for (text, is_sent) in [("", true), ("old", true), ("\n", false), ("new", true)] {
            std::fs::write(&file, text).unwrap();
            assert_eq!(crate::credentials::authorization(&client).await.is_ok(), is_sent, "{text:?}");
        }
    }
}
