//! Caches and renews credentials. The SDK's own cache works only inside its service clients.
//!
//! While credentials are valid, a renewal delays only one caller, and its failure fails nobody.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aws_credential_types::provider::error::CredentialsError;
use model::TimestampMs;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use parking_lot::Mutex;

use crate::AwsIdentity;

/// How long before their expiry credentials are renewed.
const RENEWAL_LEAD: Duration = Duration::from_secs(300);
/// The time limit of a fetch, and so the shortest interval between renewals.
const FETCH_TIMEOUT: Duration = Duration::from_secs(15);
/// How often keys without an expiry are read again: their file may have been replaced.
const REREAD_INTERVAL: Duration = Duration::from_secs(15);
/// How long such keys are used while that fails: a century.
const UNLIMITED: Duration = Duration::from_secs(100 * 365 * 86_400);

const INVALID_KEY: &str = "a key or token has a control character, such as a line break";

/// Returns a key without the white space around it, which `echo` adds to a Secret; `None` if no header can carry it.
pub fn clean_key(key: &str) -> Option<String> {
    Some(key.trim()).filter(|key| !key.contains(char::is_control)).map(str::to_owned)
}

/// No credentials could be fetched. The message includes the SDK's causes, on one line.
#[derive(Clone, Debug, thiserror::Error)]
#[error("cannot get AWS credentials{of}: {reason}")]
pub struct AwsCredentialsError {
    of: String,
    reason: String,
}

/// The current credentials of an identity.
#[derive(Debug)]
pub struct AwsCredentials {
    identity: AwsIdentity,
    cached: Mutex<Option<CachedKeys>>,
    /// The fetch in progress, whose result all who wait for it share.
    fetch: Mutex<Arc<tokio::sync::OnceCell<Fetched>>>,
}

type Fetched = Result<Arc<AwsCredential>, AwsCredentialsError>;

#[derive(Debug)]
struct CachedKeys {
    keys: Arc<AwsCredential>,
    renew_at: SystemTime,
    expires_at: SystemTime,
}

impl AwsCredentials {
    /// Creates an empty cache; nothing is read or requested yet.
    pub fn new(identity: AwsIdentity) -> Self {
        Self { identity, cached: Mutex::default(), fetch: Mutex::default() }
    }

    /// Returns the identity's region.
    pub fn region(&self) -> &str {
        &self.identity.region
    }

    /// Returns credentials that are valid at `now`. Cancel-safe.
    ///
    /// # Errors
    /// When none are cached, and their source fails.
    pub async fn valid_at(&self, now: TimestampMs) -> Result<Arc<AwsCredential>, AwsCredentialsError> {
        let now = SystemTime::UNIX_EPOCH + Duration::from_millis(now.0.try_into().unwrap_or_default());
        let mut valid = None;
        if let Some(cached) = self.cached.lock().as_mut().filter(|cached| now < cached.expires_at) {
            if now < cached.renew_at {
                return Ok(Arc::clone(&cached.keys));
            }
            cached.renew_at = now + FETCH_TIMEOUT;
            valid = Some(Arc::clone(&cached.keys));
        }
        let fetch = Arc::clone(&self.fetch.lock());
        match (fetch.get_or_init(|| self.renew(now)).await, valid) {
            (Err(error), Some(valid)) => {
                tracing::warn!(%error, "cannot renew AWS credentials; using the previous ones until they expire");
                Ok(valid)
            }
            (fetched, _) => fetched.clone(),
        }
    }

    async fn renew(&self, now: SystemTime) -> Fetched {
        let fetched = tokio::time::timeout(FETCH_TIMEOUT, Box::pin(self.identity.fetch())).await;
        *self.fetch.lock() = Arc::default();
        let fetched = fetched.unwrap_or_else(|_| Err(CredentialsError::provider_timed_out(FETCH_TIMEOUT)));
        let fetched = fetched.map_err(|error| self.describe(&error))?;
        let clean = |key: &str| {
            clean_key(key).ok_or_else(|| self.describe(&CredentialsError::invalid_configuration(INVALID_KEY)))
        };
        let keys = Arc::new(AwsCredential {
            key_id: clean(fetched.access_key_id())?,
            secret_key: clean(fetched.secret_access_key())?,
            token: fetched.session_token().map(clean).transpose()?,
        });
        // A clock that is ahead must not cause a fetch for each request.
        let expires_at = fetched.expiry().unwrap_or(now + UNLIMITED).max(now + FETCH_TIMEOUT);
        let renew_at = match fetched.expiry() {
            Some(_) => (expires_at - RENEWAL_LEAD).max(now + FETCH_TIMEOUT),
            None => now + REREAD_INTERVAL,
        };
        *self.cached.lock() = Some(CachedKeys { keys: Arc::clone(&keys), renew_at, expires_at });
        Ok(keys)
    }

    fn describe(&self, error: &CredentialsError) -> AwsCredentialsError {
        let role = self.identity.role.iter().map(|role| format!(" for the role {}", role.arn));
        let profile = self.identity.profile.iter().map(|name| format!(" from the profile {name:?}"));
        let reason = service::chain(error).split_whitespace().collect::<Vec<_>>().join(" ");
        AwsCredentialsError { of: role.chain(profile).collect(), reason }
    }
}

#[async_trait::async_trait]
impl CredentialProvider for AwsCredentials {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let keys = self.valid_at(TimestampMs::now()).await;
        keys.map_err(|error| object_store::Error::Generic { store: "S3", source: error.into() })
    }
}

#[cfg(test)]
mod tests {
    use http::{Request, StatusCode};

    use super::*;
    use crate::{AssumedRole, StsTransport, TransportError};

    #[test]
    fn a_key_may_end_with_a_line_break_but_not_have_one() {
        assert_eq!(["key\r\n", "k\ney"].map(clean_key), [Some("key".to_owned()), None]);
    }

    /// STS without a network. Refuses the second and third request; its keys expire an hour after the epoch.
    #[derive(Debug, Default)]
    struct MemorySts(Mutex<Vec<Request<Vec<u8>>>>);

    #[async_trait::async_trait]
    impl StsTransport for MemorySts {
        async fn send(&self, request: Request<Vec<u8>>) -> Result<(StatusCode, Vec<u8>), TransportError> {
            tokio::task::yield_now().await;
            let mut requests = self.0.lock();
            requests.push(request);
            let number = requests.len();
            let refusal = "<ErrorResponse><Error><Code>AccessDenied</Code></Error></ErrorResponse>";
            let keys = format!(
                "<AssumeRoleResponse><AssumeRoleResult><Credentials><AccessKeyId>K{number}</AccessKeyId>\
                 <SecretAccessKey>S</SecretAccessKey><SessionToken>T</SessionToken>\
                 <Expiration>1970-01-01T01:00:00Z</Expiration></Credentials></AssumeRoleResult></AssumeRoleResponse>"
            );
            Ok(if matches!(number, 2 | 3) {
                (StatusCode::FORBIDDEN, refusal.into())
            } else {
                (StatusCode::OK, keys.into())
            })
        }
    }

    fn with_role(region: &str) -> (AwsIdentity, Arc<MemorySts>) {
        let sts = Arc::new(MemorySts::default());
        let identity = AwsIdentity {
            region: region.to_owned(),
            keys: Some(AwsCredential { key_id: "AK".to_owned(), secret_key: "SK".to_owned(), token: None }),
            role: Some(AssumedRole {
                arn: "r".to_owned(),
                external_id: "e".to_owned(),
                transport: sts.clone(),
            }),
            ..AwsIdentity::default()
        };
        (identity, sts)
    }

    #[tokio::test]
    async fn the_region_chooses_the_endpoint_of_sts() {
        for (region, uses_fips_sts, expected) in [
            ("eu-west-1", false, "sts.eu-west-1.amazonaws.com"),
            ("us-east-1", true, "sts-fips.us-east-1.amazonaws.com"),
            ("us-gov-west-1", true, "sts.us-gov-west-1.amazonaws.com"),
            ("cn-north-1", false, "sts.cn-north-1.amazonaws.com.cn"),
        ] {
            let (identity, sts) = with_role(region);
            Box::pin(AwsIdentity { uses_fips_sts, ..identity }.fetch()).await.unwrap();
            let request = sts.0.lock().remove(0);
            assert_eq!(request.uri().host(), Some(expected));
            assert!(request.body().ends_with(b"&RoleArn=r&RoleSessionName=norn&ExternalId=e"));
        }
    }

    #[tokio::test]
    async fn credentials_are_shared_and_outlive_a_failed_renewal() {
        let (identity, sts) = with_role("eu-west-1");
        let credentials = AwsCredentials::new(identity);
        let at = |seconds: i64| credentials.valid_at(TimestampMs(seconds * 1000));
        let (first, second) = tokio::join!(at(0), at(0));
        assert_eq!(first.unwrap(), second.unwrap());
        for (seconds, requests) in [(3299, 1), (3300, 2), (3301, 2)] {
            assert_eq!(at(seconds).await.unwrap().key_id, "K1");
            assert_eq!(sts.0.lock().len(), requests, "at {seconds}");
        }
        let expired = at(3600).await.unwrap_err().to_string();
        assert!(expired.contains("for the role r: ") && expired.contains("AccessDenied"), "{expired}");
        assert_eq!(at(3600).await.unwrap().key_id, "K4");
    }
}
