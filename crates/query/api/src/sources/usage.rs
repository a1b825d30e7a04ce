//! The port to the usage state.

use std::sync::Arc;

use async_trait::async_trait;
use storage::StorageError;
use usage::UsageState;

/// Knows which metrics were read in the own cluster.
#[async_trait]
pub trait UsageSource: Send + Sync {
    /// Returns the reads that concern some tenants, or all for none, including the latest of this process.
    async fn state(&self, tenants: &[Arc<str>]) -> Result<UsageState, StorageError>;
}
