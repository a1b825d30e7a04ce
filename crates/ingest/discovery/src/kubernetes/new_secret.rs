//! Creates a Secret that does not exist yet.

use std::collections::BTreeMap;

use config::discovery::KubernetesServer;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{ObjectMeta, PostParams};
use kube::{Api, Error};

use super::client::{connect, in_time};
use crate::DiscoveryError;

/// The status that an API server returns if the object already exists.
const CONFLICT: u16 = 409;

/// Creates a Secret with one entry in the namespace of this process; returns whether there was none of that name.
///
/// # Errors
/// When the API server refuses, or this process does not run in Kubernetes.
pub async fn make_secret(
    server: &KubernetesServer,
    name: &str,
    key: &str,
    text: &str,
) -> Result<bool, DiscoveryError> {
    let client = connect(server).await.map_err(DiscoveryError::NoCluster)?;
    let secret = Secret {
        metadata: ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() },
        data: Some(BTreeMap::from([(key.to_owned(), ByteString(text.as_bytes().to_vec()))])),
        ..Secret::default()
    };
    let secrets = Api::<Secret>::default_namespaced(client);
    match in_time(secrets.create(&PostParams::default(), &secret)).await {
        Ok(_) => Ok(true),
        Err(Error::Api(status)) if status.code == CONFLICT => Ok(false),
        Err(error) => Err(error.into()),
    }
}
