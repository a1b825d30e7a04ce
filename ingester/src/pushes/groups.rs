//! Groups of pushed metrics, kept in the control state: a push is answered once a majority has it on disk.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::{ControlCommand, GroupPush, PushedChange};
use consensus::RaftGroup;
use model::pushed::{GroupLabels, OtherFamilies, PushedFamily, PushedGroup};
use session::ClusterSession;
use storage::StorageError;

use super::{now_ms, unavailable};
use crate::control::feed::ControlFeed;

/// Implements the interface behind Pushgateway's API.
pub(super) struct PushedGroupsPort {
    pub(super) control: RaftGroup,
    pub(super) feed: Arc<ControlFeed>,
    pub(super) session: Arc<ClusterSession>,
}

impl PushedGroupsPort {
    async fn change(&self, change: PushedChange) -> Result<(), StorageError> {
        self.session.propose(&ControlCommand::ChangePushed { change }).await?;
        Ok(())
    }
}

#[async_trait::async_trait]
impl api::PushedGroups for PushedGroupsPort {
    async fn groups(&self) -> Result<Vec<Arc<PushedGroup>>, StorageError> {
        // Another ingester may have accepted the push that its sender now looks for.
        self.control.read_barrier().await.map_err(unavailable)?;
        Ok(self.feed.state().pushed.iter().cloned().collect())
    }

    async fn push(
        &self,
        labels: GroupLabels,
        mut families: BTreeMap<String, PushedFamily>,
        others: OtherFamilies,
    ) -> Result<(), StorageError> {
        let at_ms = now_ms(&self.control).await?;
        families.values_mut().for_each(|family| family.pushed_ms = at_ms);
        self.change(PushedChange::Push(Box::new(GroupPush { labels, families, others, at_ms }))).await
    }

    async fn note_failure(&self, labels: GroupLabels) -> Result<(), StorageError> {
        let at_ms = now_ms(&self.control).await?;
        self.change(PushedChange::NoteFailure { labels, at_ms }).await
    }

    async fn delete(&self, labels: GroupLabels) -> Result<(), StorageError> {
        self.change(PushedChange::Delete { labels }).await
    }
}
