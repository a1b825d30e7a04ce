//! Refuses the pushes to a cluster with a read-only bucket: it publishes nothing, so what it accepted would go with its disks.
//!
//! The refusal asks for a retry, so senders keep their samples until they reach a cluster that stores them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use config::norn::HaPairLabels;
use intake::{HaPairs, HaSender, HaVerdict, PushedGroups};
use model::pushed::{GroupLabels, OtherFamilies, PushedFamily, PushedGroup};
use model::{ErrorKind, TimeRange};
use session::LossLog;
use storage::{AppendOutcome, Appender, StorageError, WriteRequest};
use tracing::warn;

const REFUSAL: &str = "this cluster has a read-only bucket (--storage.read-only-bucket) and accepts no pushes: \
                       send them to the cluster that owns the bucket";
/// Senders retry all the time.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Takes the place of each port through which a push changes the cluster.
pub(super) struct ReadOnlyPorts {
    /// The recovered groups can still be listed.
    groups: Arc<dyn PushedGroups>,
    log: LossLog,
}

impl ReadOnlyPorts {
    pub(super) fn new(groups: Arc<dyn PushedGroups>) -> Self {
        Self { groups, log: LossLog::default() }
    }

    fn refusal(&self) -> StorageError {
        if self.log.try_log("push", "read_only", LOG_INTERVAL) {
            warn!(error = REFUSAL, "push refused");
        }
        StorageError::new(ErrorKind::Unavailable, REFUSAL)
    }
}

#[async_trait]
impl Appender for ReadOnlyPorts {
    async fn append(&self, _: WriteRequest) -> Result<AppendOutcome, StorageError> {
        Err(self.refusal())
    }
}

#[async_trait]
impl HaPairs for ReadOnlyPorts {
    fn labels(&self) -> Arc<HaPairLabels> {
        Arc::default()
    }

    fn shards_decide(&self) -> bool {
        true
    }

    async fn hear(
        &self,
        _: &access::Caller,
        _: HaSender<'_>,
        _: TimeRange,
    ) -> Result<HaVerdict, StorageError> {
        Err(self.refusal())
    }
}

#[async_trait]
impl PushedGroups for ReadOnlyPorts {
    async fn groups(&self) -> Result<Vec<Arc<PushedGroup>>, StorageError> {
        self.groups.groups().await
    }

    async fn push(
        &self,
        _: GroupLabels,
        _: BTreeMap<String, PushedFamily>,
        _: OtherFamilies,
    ) -> Result<(), StorageError> {
        Err(self.refusal())
    }

    async fn note_failure(&self, _: GroupLabels) -> Result<(), StorageError> {
        Err(self.refusal())
    }

    async fn delete(&self, _: GroupLabels) -> Result<(), StorageError> {
        Err(self.refusal())
    }
}
