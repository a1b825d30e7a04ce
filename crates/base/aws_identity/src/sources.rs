//! Chooses the source of credentials, in the order of `docs/aws.md`.
//!
//! The SDK's default chain is not used: it prefers the environment to a configured profile and the default profile to a pod's
//! role, and takes the instance's role when a named profile is missing.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use aws_config::Region;
use aws_config::ecs::EcsCredentialsProvider;
use aws_config::environment::EnvironmentVariableCredentialsProvider;
use aws_config::imds::credentials::ImdsCredentialsProvider;
use aws_config::meta::credentials::CredentialsProviderChain;
use aws_config::meta::region::ProvideRegion as _;
use aws_config::profile::{ProfileFileCredentialsProvider, ProfileFileRegionProvider};
use aws_config::provider_config::ProviderConfig;
use aws_config::retry::RetryConfig;
use aws_config::sts::AssumeRoleProvider;
use aws_config::web_identity_token::WebIdentityTokenCredentialsProvider;
use aws_credential_types::Credentials;
use aws_credential_types::provider::error::CredentialsError;
use aws_credential_types::provider::{self, ProvideCredentials as _, SharedCredentialsProvider};
use object_store::aws::AwsCredential;
use service::files::FollowedFiles;

use crate::transport::{StsTransport, sdk_client};

/// Attempts of a request for credentials. Callers retry too, and their time limit would hide the reason.
const ATTEMPTS_MAX: u32 = 2;
/// Names a directory with a file for each of AWS's variables with keys, as a mounted Secret has. Unlike variables, files can change.
const KEYS_DIR_VARIABLE: &str = "NORN_AWS_KEYS_DIR";
const KEY_ID: &str = "AWS_ACCESS_KEY_ID";

/// Whose credentials are wanted; without keys, profile and role, those of the process.
#[derive(Debug, Default)]
pub struct AwsIdentity {
    /// The region whose STS is asked.
    pub region: String,
    /// Keys from the configuration, which win over all other sources.
    pub keys: Option<AwsCredential>,
    /// A profile in `~/.aws`, which wins over the environment.
    pub profile: Option<String>,
    /// A role to assume with the credentials that were found.
    pub role: Option<AssumedRole>,
    /// Whether the FIPS endpoint of STS is used, unless the environment names an endpoint.
    pub uses_fips_sts: bool,
    /// The way to all servers that issue the identity's own credentials; without it, the SDK's client.
    pub transport: Option<Arc<dyn StsTransport>>,
}

/// An IAM role to assume.
#[derive(Debug)]
pub struct AssumedRole {
    /// Like `arn:aws:iam::123456789012:role/monitoring`.
    pub arn: String,
    /// The id that the role's owner requires; empty for none.
    pub external_id: String,
    /// The way to STS.
    pub transport: Arc<dyn StsTransport>,
}

impl AwsIdentity {
    /// Fetches new credentials. Providers are built each time, since they would keep a broken profile after its repair.
    pub(crate) async fn fetch(&self) -> provider::Result {
        let region = Region::new(self.region.clone());
        let retries = RetryConfig::standard().with_max_attempts(ATTEMPTS_MAX);
        let uses_fips = self.uses_fips_sts && variable("AWS_ENDPOINT_URL_STS").is_none();
        let mut config = ProviderConfig::without_region()
            .with_region(Some(region.clone()))
            .with_retry_config(retries.clone())
            .with_use_fips(Some(uses_fips));
        if let Some(transport) = &self.transport {
            config = config.with_http_client(sdk_client(Arc::clone(transport)));
        }
        let own = self.source(&config).await?.provide_credentials().await?;
        let Some(role) = &self.role else { return Ok(own) };
        let sts = aws_config::from_env()
            .region(region)
            .retry_config(retries)
            .use_fips(uses_fips)
            .credentials_provider(own)
            .http_client(sdk_client(Arc::clone(&role.transport)))
            .load()
            .await;
        let mut assumed = AssumeRoleProvider::builder(&role.arn).session_name("norn").configure(&sts);
        if !role.external_id.is_empty() {
            assumed = assumed.external_id(&role.external_id);
        }
        assumed.build().await.provide_credentials().await
    }

    async fn source(&self, config: &ProviderConfig) -> Result<SharedCredentialsProvider, CredentialsError> {
        let profile = |name: &str| {
            ProfileFileCredentialsProvider::builder().configure(config).profile_name(name).build()
        };
        let container = EcsCredentialsProvider::builder().configure(config);
        Ok(if let Some(AwsCredential { key_id, secret_key, token }) = &self.keys {
            SharedCredentialsProvider::new(Credentials::new(
                key_id,
                secret_key,
                token.clone(),
                None,
                "configuration",
            ))
        } else if let Some(name) = &self.profile {
            SharedCredentialsProvider::new(profile(name))
        } else if let Some(keys) = load_mounted_keys().await? {
            SharedCredentialsProvider::new(keys)
        } else if variable(KEY_ID).is_some() {
            SharedCredentialsProvider::new(EnvironmentVariableCredentialsProvider::new())
        } else if variable("AWS_WEB_IDENTITY_TOKEN_FILE").is_some() {
            SharedCredentialsProvider::new(
                WebIdentityTokenCredentialsProvider::builder().configure(config).build(),
            )
        } else if variable("AWS_CONTAINER_CREDENTIALS_FULL_URI").is_some() {
            SharedCredentialsProvider::new(container.build())
        } else if let Some(name) = variable("AWS_PROFILE") {
            SharedCredentialsProvider::new(profile(&name))
        } else {
            SharedCredentialsProvider::new(
                CredentialsProviderChain::first_try("default profile", profile("default"))
                    .or_else("ECS task", container.build())
                    .or_else("instance", ImdsCredentialsProvider::builder().configure(config).build()),
            )
        })
    }
}

async fn load_mounted_keys() -> Result<Option<Credentials>, CredentialsError> {
    let Some(dir) = variable(KEYS_DIR_VARIABLE).map(PathBuf::from) else { return Ok(None) };
    service::blocking(move || read_keys(&dir, variable(KEY_ID).as_deref()))
        .await
        .map_err(CredentialsError::provider_error)?
}

/// Returns `None` for a directory without a key: its Secret may hold only other variables.
fn read_keys(dir: &Path, key_id_at_start: Option<&str>) -> Result<Option<Credentials>, CredentialsError> {
    let invalid =
        |reason: &str| CredentialsError::invalid_configuration(format!("{}: {reason}", dir.display()));
    let mut files = FollowedFiles::default();
    let mut read = |name: &str| match files.read(&dir.join(name)) {
        Ok(bytes) => {
            Ok(Some(String::from_utf8_lossy(&bytes).trim().to_owned()).filter(|text| !text.is_empty()))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(invalid(&format!("{name}: {error}"))),
    };
    let Some(key_id) = read(KEY_ID)? else {
        // The variables have the key that this file had at the start, which may have been withdrawn since.
        let was_emptied = key_id_at_start.is_some() && dir.join(KEY_ID).exists();
        return if was_emptied { Err(invalid("AWS_ACCESS_KEY_ID is empty")) } else { Ok(None) };
    };
    let secret_key =
        read("AWS_SECRET_ACCESS_KEY")?.ok_or_else(|| invalid("AWS_SECRET_ACCESS_KEY is missing"))?;
    let token = read("AWS_SESSION_TOKEN")?;
    if files.have_changed() {
        return Err(invalid("the keys changed while they were read"));
    }
    Ok(Some(Credentials::new(key_id, secret_key, token, None, KEYS_DIR_VARIABLE)))
}

/// Returns the region of the environment, else of a profile (by default that of `AWS_PROFILE`). Sends no request.
pub async fn default_region(profile: Option<&str>) -> Option<String> {
    if let Some(region) = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION")) {
        return Some(region);
    }
    let mut files = ProfileFileRegionProvider::builder();
    if let Some(name) = profile {
        files = files.profile_name(name);
    }
    Some(files.build().region().await?.to_string())
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_emptied_file_does_not_bring_back_the_key_of_the_start() {
        let dir = tempfile::tempdir().unwrap();
        assert!(read_keys(dir.path(), Some("old")).unwrap().is_none());
        std::fs::write(dir.path().join(KEY_ID), "").unwrap();
        assert!(read_keys(dir.path(), Some("old")).is_err());
        assert!(read_keys(dir.path(), None).unwrap().is_none());
    }
}
