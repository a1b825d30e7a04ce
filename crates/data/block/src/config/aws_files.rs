//! Credentials in the files of AWS's own programs: `~/.aws/credentials` and `~/.aws/config`, for the profile in `AWS_PROFILE`.

use aws_profile::AwsProfile;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};

use super::fault;
use crate::error::BlockError;

/// Adds the credentials from the files, unless the environment has credentials itself.
///
/// # Errors
/// When `AWS_PROFILE` names a profile that the files do not have, or that has no keys.
pub(super) fn add_to(builder: AmazonS3Builder) -> Result<AmazonS3Builder, BlockError> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let Some(profile) = AwsProfile::of_environment(&variable).map_err(fault)? else { return Ok(builder) };
    let mut builder = builder;
    for (name, key) in [
        ("aws_access_key_id", AmazonS3ConfigKey::AccessKeyId),
        ("aws_secret_access_key", AmazonS3ConfigKey::SecretAccessKey),
        ("aws_session_token", AmazonS3ConfigKey::Token),
        ("region", AmazonS3ConfigKey::Region),
    ] {
        if let Some(value) = profile.get(name).filter(|_| builder.get_config_value(&key).is_none()) {
            builder = builder.with_config(key, value);
        }
    }
    Ok(builder)
}
