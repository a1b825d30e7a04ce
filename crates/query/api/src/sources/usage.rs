//! The port to the usage state.

use std::sync::Arc;

use async_trait::async_trait;
use storage::StorageError;
use usage::UsageState;

/// Knows which metrics were read in a cluster.
#[async_trait]
pub trait UsageSource: Send + Sync {
    /// Returns the clusters that a request names, or else the own one.
    fn choose_cluster(&self, clusters: Vec<String>) -> Vec<String>;

    /// Returns the reads that concern some tenants, or all for none; `None` if the cluster does not count them.
    ///
    /// # Errors
    /// When the names do not stand for exactly one cluster, or that does not answer.
    async fn state(
        &self,
        tenants: &[Arc<str>],
        clusters: &[String],
    ) -> Result<Option<UsageState>, StorageError>;
}
