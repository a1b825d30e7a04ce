//! Follows the keys in the object store's file. Its other settings stay as they were when the store was opened.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use service::files::{FollowedFiles, FollowedValue};

use super::{ObjectStoreConfig, S3Config, S3Credentials, path_error};
use crate::error::BlockError;

/// Gives each request the keys that the file has at that moment.
#[derive(Debug)]
pub(super) struct FollowedKeys(Arc<FollowedValue<AwsCredential>>);

impl FollowedKeys {
    pub(super) fn open(opened: S3Config, file: PathBuf) -> Result<Self, BlockError> {
        let keys =
            FollowedValue::new("key of the object store", move |files| read_keys(&opened, &file, files))?;
        Ok(Self(Arc::new(keys)))
    }
}

fn read_keys(opened: &S3Config, file: &Path, files: &mut FollowedFiles) -> Result<AwsCredential, BlockError> {
    let bytes = files.read(file).map_err(|error| path_error("file", file, error))?;
    let text = config::decode(bytes).map_err(|error| path_error("file", file, error))?;
    match ObjectStoreConfig::from_thanos_yaml(&text)? {
        // The keys of another bucket would cut the process off from the one that it still uses.
        ObjectStoreConfig::S3(S3Config {
            bucket,
            endpoint,
            credentials: S3Credentials::Static { access_key, secret_key, session_token },
            ..
        }) if bucket == opened.bucket && endpoint == opened.endpoint => {
            Ok(AwsCredential { key_id: access_key, secret_key, token: session_token })
        }
        _ => Err(path_error("file", file, "another bucket, endpoint or source of keys needs a restart")),
    }
}

#[async_trait::async_trait]
impl CredentialProvider for FollowedKeys {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        Ok(self.0.refresh().await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(bucket: &str, key: &str) -> String {
        format!("type: S3\nconfig: {{bucket: {bucket}, endpoint: e, access_key: {key}, secret_key: s}}")
    }

    #[tokio::test]
    async fn only_valid_keys_of_the_same_bucket_are_taken() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("bucket.yml");
        let first = settings("own", "first");
        std::fs::write(&file, &first).unwrap();
        let Ok(ObjectStoreConfig::S3(s3)) = ObjectStoreConfig::from_thanos_yaml(&first) else {
            panic!("type S3")
        };
        let keys = FollowedKeys::open(s3, file.clone()).unwrap();
        for (text, expected) in [
            (settings("own", "second"), "second"),
            (String::new(), "second"),
            (settings("other", "third"), "second"),
            (settings("own", "fourth"), "fourth"),
        ] {
            std::fs::write(&file, &text).unwrap();
            assert_eq!(keys.get_credential().await.unwrap().key_id, expected, "{text}");
        }
    }
}
