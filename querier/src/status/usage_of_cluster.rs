//! The usage state of one cluster: the own one, or one that this querier reads.

use std::sync::Arc;

use api::{Completeness, QueryAdmission, UsageSource};
use async_trait::async_trait;
use futures::FutureExt as _;
use model::ErrorKind;
use proto::clusters::{UsageRequest, UsageResponse};
use storage::StorageError;
use usage::UsageState;

use super::usage_sender::UsageSender;
use crate::clusters::{ChosenClusters, ClusterSet};
use crate::fan_out::check_names;
use crate::sources::remote::RemoteClient;

/// Reads the usage state of any cluster.
#[derive(Clone)]
pub(crate) struct AnyUsage {
    pub(crate) clusters: Arc<ClusterSet>,
    /// `None` if this querier does not count reads.
    pub(crate) own: Option<Arc<UsageSender>>,
}

impl AnyUsage {
    /// Returns the state of the one chosen cluster; `None` if it does not count reads.
    pub(crate) async fn read(
        &self,
        chosen: &ChosenClusters,
        tenants: Vec<String>,
    ) -> Result<Option<UsageState>, StorageError> {
        check_names(chosen.unknown.as_deref())?;
        let remote = match (&chosen.own, chosen.remotes.as_slice()) {
            (Some(_), []) => return self.read_own(tenants).await,
            (None, [remote]) if remote.clusters.len() == 1 => remote,
            _ => {
                return Err(StorageError::new(
                    ErrorKind::Invalid,
                    "usage is counted in each cluster: name one in the parameter clusters",
                ));
            }
        };
        let request = UsageRequest { scope: Some(remote.scope()), tenants };
        let call = |mut client: RemoteClient, wire| async move { client.usage(wire).await }.boxed();
        let (UsageResponse { state }, _) = remote.list(request, call).await?;
        let decoded =
            service::blocking(move || state.map(|bytes| UsageState::decode(&bytes)).transpose()).await;
        let malformed = || {
            StorageError::new(
                ErrorKind::Corrupt,
                format!("cluster {}: its usage cannot be read", remote.name()),
            )
        };
        decoded.map_err(|_| malformed())?.map_err(|_| malformed())
    }

    async fn read_own(&self, tenants: Vec<String>) -> Result<Option<UsageState>, StorageError> {
        let Some(own) = &self.own else { return Ok(None) };
        own.read_state(tenants).await.map(Some)
    }
}

#[async_trait]
impl UsageSource for AnyUsage {
    fn choose_cluster(&self, clusters: Vec<String>) -> Vec<String> {
        match self.clusters.identity() {
            (_, Some(own)) if clusters.is_empty() => vec![own.uuid],
            _ => clusters,
        }
    }

    async fn state(
        &self,
        tenants: &[Arc<str>],
        clusters: &[String],
    ) -> Result<Option<UsageState>, StorageError> {
        let options = self.clusters.options(Completeness::Exact, QueryAdmission::EXEMPT);
        self.read(&self.clusters.named(options, clusters), tenants.iter().map(ToString::to_string).collect())
            .await
    }
}
