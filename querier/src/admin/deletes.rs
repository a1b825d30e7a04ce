//! Deletes of series: through every shard's log, into the catalogue, and to every querier.
//!
//! The catalogue first opens the delete, so that it can be listed and cancelled whatever happens next.
//!
//! 1. The leader of each shard appends the order to its log and masks the samples in its head; its response contains the entry's
//!    index.
//! 2. The catalogue records the order with these indexes, and so knows which blocks were cut before.
//! 3. Every live querier has reached that version of the catalogue; gateways wait for the version of a query by themselves.
//!
//! Only then is the delete acknowledged: no later query sees the samples, on any querier. All steps may be repeated under the
//! same id. A request that fails midway may be partly applied; sending it again completes it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::{Admin, DeleteStatus};
use async_trait::async_trait;
use cluster::{
    ClusterRetention, ControlCommand, ControlState, DeleteId, DeleteOrder, HistoryChange, MatcherText,
    MemberRole, ShardDelete, StateError, delete,
};
use config::norn::BlockedQuery;
use model::{ErrorKind, ErrorReason, Matcher, NodeId, ShardId, TimeRange, TimestampMs};
use proto::ingest::ingest_client::IngestClient;
use proto::ingest::{DeleteRequest, DeleteResponse};
use proto::query::ReachRequest;
use proto::query::query_client::QueryClient;
use session::{KnownSession, LiveMembership, SessionError, WhenKnown};
use storage::StorageError;
use tonic::Request;

use super::query_blocks::{self, QueryBlockSync};
use crate::data_nodes::DataNodes;
use crate::local::view::ClusterViews;

/// How long a shard's leader may take to write the matching samples of its head to a block.
const COPY_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the other queriers have to reach the catalogue's new version: longer than the lease of one that is gone.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for one attempt at one querier.
const CATCH_UP_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause before a querier that did not answer is asked again.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(200);

/// Implements the API's interface for deleting series and blocking queries.
pub(crate) struct SeriesDeletes {
    pub(crate) views: Arc<WhenKnown<ClusterViews>>,
    pub(crate) query_blocks: Arc<QueryBlockSync>,
    pub(crate) now_ms: fn() -> TimestampMs,
    /// How many orders this process has made.
    pub(crate) orders: AtomicU64,
}

fn unavailable(text: impl Into<String>) -> StorageError {
    StorageError::new(ErrorKind::Unavailable, text)
}

impl SeriesDeletes {
    /// Deletes samples, and returns the id of the delete. See [`cluster::DeleteRequest::replaced_by`] for a replacement.
    pub(crate) async fn delete(
        &self,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        replaced_by: Option<String>,
    ) -> Result<DeleteId, StorageError> {
        let order = self.order(selectors, range)?;
        let id = order.id;
        if self.session()?.state().shard_ids().next().is_none() {
            return Err(unavailable("the cluster is not ready yet: its shards are not placed"));
        }
        // Logged before anything happens, since a delete that fails may be done in part.
        let selectors = order.selector_texts().join(" or ");
        tracing::info!(%id, selectors, start_ms = order.start_ms.0, end_ms = order.end_ms.0, "deleting series");
        let at_ms = (self.now_ms)();
        let change = match replaced_by {
            Some(replaced_by) => HistoryChange::OpenReplacement { order: order.clone(), replaced_by, at_ms },
            None => HistoryChange::OpenDelete { order: order.clone(), at_ms },
        };
        self.propose(&ControlCommand::ChangeHistory { change }).await?;
        // A state that has the order also has every shard that began before it.
        self.known(|state| state.catalogue.knows_delete(id)).await?;
        let shards: Vec<ShardId> = self.session()?.state().shard_ids().collect();
        let request = |shard: &ShardId| DeleteRequest {
            shard: shard.0,
            order: order.encode().into(),
            is_undoable: true,
        };
        let shards =
            futures::future::try_join_all(shards.iter().map(|shard| self.take(request(shard)))).await?;
        self.propose(&ControlCommand::RequestDelete { order, shards, at_ms }).await?;
        let is_noted = |state: &Arc<ControlState>| {
            state.catalogue.knows_delete(id)
                && state.catalogue.delete(id).is_none_or(|request| !request.is_open)
        };
        self.reached_by_all(self.known(is_noted).await?).await?;
        tracing::info!(%id, selectors, "series deleted");
        let state = self.session()?.state();
        let kept =
            state.catalogue.delete(id).map(|request| state.catalogue.intervals_kept_by(&request.order));
        for interval in kept.unwrap_or_default().as_slice() {
            tracing::warn!(
                %id, selectors, start_ms = interval.start.0, end_ms = interval.end.0,
                "downsampled data keeps deleted samples in this interval, since it cannot be made again; delete the whole interval to remove them"
            );
        }
        Ok(id)
    }

    fn data_nodes(&self) -> Result<&DataNodes, StorageError> {
        Ok(&self.views.try_get()?.data_nodes)
    }

    fn session(&self) -> Result<&KnownSession, StorageError> {
        Ok(&self.data_nodes()?.session)
    }

    fn membership(&self) -> Result<LiveMembership, StorageError> {
        let membership = self.session()?.membership();
        membership.ok_or_else(|| unavailable("this querier is not a member of the cluster at the moment"))
    }

    /// Creates an order, unless it would surely be refused later. Membership epochs are never reused, so the id is unique.
    fn order(&self, selectors: &[Vec<Matcher>], range: TimeRange) -> Result<DeleteOrder, StorageError> {
        let count = self.orders.fetch_add(1, Ordering::Relaxed);
        let id = DeleteId(u128::from(self.membership()?.epoch.0) << 64 | u128::from(count));
        let selectors =
            selectors.iter().map(|matchers| matchers.iter().map(MatcherText::from).collect()).collect();
        let labels = self.session()?.state().settings.as_ref().and_then(|settings| settings.delete_labels());
        let order = DeleteOrder { id, selectors, labels, start_ms: range.start, end_ms: range.end };
        order
            .check()
            .map_err(|error| StorageError::from_reason(ErrorKind::Invalid, ErrorReason::from_cause(error)))?;
        if self.session()?.state().catalogue.deletes().count() >= delete::DELETES_MAX {
            let max = delete::DELETES_MAX;
            return Err(unavailable(format!(
                "the limit of {max} pending deletes is reached: try again after compaction"
            )));
        }
        Ok(order)
    }

    /// Submits the order to one shard.
    async fn take(&self, request: DeleteRequest) -> Result<ShardDelete, StorageError> {
        let shard = ShardId(request.shard);
        let published_until_ms = Some(self.session()?.state().catalogue.published_until_ms(shard));
        let call = |channel| {
            let mut client = IngestClient::new(channel);
            let request = request.clone();
            async move { Ok(client.delete(request).await?.into_inner()) }
        };
        let taken = self.data_nodes()?.call_leader(shard, COPY_TIMEOUT, call).await;
        let DeleteResponse { index, frozen_until_ms } = taken.map_err(|error| match error.kind {
            ErrorKind::LimitExceeded => StorageError { kind: ErrorKind::Unavailable, ..error },
            _ => error,
        })?;
        Ok(ShardDelete {
            shard,
            index,
            frozen_until_ms: frozen_until_ms.map(TimestampMs),
            published_until_ms,
        })
    }

    async fn propose(&self, command: &ControlCommand) -> Result<(), StorageError> {
        self.session()?.propose(command).await.map(drop).map_err(|error| match error {
            SessionError::Refused(StateError::Limit(text)) => unavailable(text),
            error => error.into(),
        })
    }

    /// Waits until this process's control state satisfies `is_known`; returns its version.
    async fn known(&self, is_known: impl FnMut(&Arc<ControlState>) -> bool) -> Result<u64, StorageError> {
        let mut states = self.session()?.watch();
        let known = tokio::time::timeout(CATCH_UP_TIMEOUT, states.wait_for(is_known)).await;
        match known {
            Ok(Ok(state)) => Ok(state.version),
            _ => Err(unavailable("this querier receives no updates from the control group")),
        }
    }

    /// Waits until every other live querier has reached a version, or is no longer live.
    async fn reached_by_all(&self, version: u64) -> Result<(), StorageError> {
        let nodes = self.data_nodes()?;
        let own = self.membership()?.node;
        let mut reached = BTreeSet::from([own]);
        let ask_all = async {
            while let Some((node, address)) = Self::next_querier(nodes, &reached) {
                if Self::reached_by(nodes, &address, version).await {
                    reached.insert(node);
                } else {
                    tokio::time::sleep(CATCH_UP_PAUSE).await;
                }
            }
        };
        let call = tokio::time::timeout(CATCH_UP_TIMEOUT, ask_all).await;
        call.map_err(|_| {
            let missing =
                Self::next_querier(nodes, &reached).map_or_else(String::new, |(_, address)| address);
            unavailable(format!("the change is made, but querier {missing} may not know it: try again"))
        })
    }

    fn next_querier(nodes: &DataNodes, reached: &BTreeSet<NodeId>) -> Option<(NodeId, String)> {
        let state = nodes.session.state();
        let mut queriers = state.live(MemberRole::Querier);
        let next = queriers.find(|member| !reached.contains(&member.node));
        next.map(|member| (member.node, member.grpc_address.clone()))
    }

    async fn reached_by(nodes: &DataNodes, address: &str, version: u64) -> bool {
        let Ok(channel) = nodes.channel(address) else { return false };
        let mut client = QueryClient::new(channel);
        let call = client.reach(Request::new(ReachRequest { version }));
        matches!(tokio::time::timeout(CATCH_UP_ATTEMPT_TIMEOUT, call).await, Ok(Ok(_)))
    }
}

#[async_trait]
impl Admin for SeriesDeletes {
    async fn delete_series(
        &self,
        selectors: Vec<Vec<Matcher>>,
        range: TimeRange,
    ) -> Result<(), StorageError> {
        self.delete(&selectors, range, None).await.map(drop)
    }

    async fn block_query(&self, block: BlockedQuery) -> Result<(), StorageError> {
        let block = query_blocks::to_stored(block);
        self.session()?.propose(&ControlCommand::BlockQuery { block: block.clone() }).await?;
        tracing::info!(
            pattern = block.pattern,
            dashboard = block.dashboard,
            panel = block.panel,
            reason = block.reason,
            "query blocked"
        );
        self.known(|state| state.query_blocks.contains(&block)).await?;
        self.query_blocks.update().await;
        Ok(())
    }

    async fn unblock_query(&self, key: [&str; 3]) -> Result<(), StorageError> {
        let [pattern, dashboard, panel] = key;
        let is_blocked = |state: &ControlState| state.query_blocks.iter().any(|block| block.key() == key);
        if !is_blocked(&self.session()?.state()) {
            let message = format!(
                "no query was blocked through the API with the pattern {pattern:?}, dashboard {dashboard:?} and panel {panel:?}"
            );
            return Err(StorageError::new(ErrorKind::NotFound, message));
        }
        self.propose(&ControlCommand::UnblockQuery {
            pattern: pattern.to_owned(),
            dashboard: dashboard.to_owned(),
            panel: panel.to_owned(),
        })
        .await?;
        tracing::info!(pattern, dashboard, panel, "query unblocked");
        self.known(|state| !is_blocked(state)).await?;
        self.query_blocks.update().await;
        Ok(())
    }

    fn deletes(&self) -> Result<Vec<DeleteStatus>, StorageError> {
        let state = self.session()?.state();
        let undo_ms = state.retention.map_or(ClusterRetention::UNDO_MS, |retention| retention.undo_ms);
        let status = |request: &cluster::DeleteRequest| DeleteStatus {
            id: request.order.id.to_string(),
            state: match (request.is_open, request.is_undoable) {
                (true, _) => "incomplete",
                (false, true) => "undoable",
                (false, false) => "final",
            },
            selectors: request.order.selector_texts(),
            range: request.order.range(),
            requested_ms: request.at_ms,
            undo_until_ms: request.is_undoable.then(|| request.at_ms.saturating_add(undo_ms)),
            kept: state.catalogue.intervals_kept_by(&request.order).as_slice().to_vec(),
        };
        Ok(state.catalogue.deletes().map(status).collect())
    }

    async fn cancel_delete(&self, id: &str) -> Result<(), StorageError> {
        let id = DeleteId::try_from(id.to_owned())
            .map_err(|error| StorageError::from_reason(ErrorKind::Invalid, ErrorReason::from_cause(error)))?;
        let state = self.session()?.state();
        if !state.catalogue.knows_delete(id) {
            return Err(StorageError::new(ErrorKind::NotFound, format!("there is no delete {id}")));
        }
        let change = HistoryChange::CancelDelete { delete: id, at_ms: (self.now_ms)() };
        self.propose(&ControlCommand::ChangeHistory { change }).await.map_err(|error| match error.kind {
            ErrorKind::Conflict => StorageError { kind: ErrorKind::Invalid, ..error },
            _ => error,
        })?;
        let selectors = state.catalogue.delete(id).map(|request| request.order.selector_texts().join(" or "));
        tracing::info!(%id, selectors, "delete cancelled");
        self.reached_by_all(self.known(|state| state.catalogue.is_cancelled(id)).await?).await
    }

    async fn clean_tombstones(&self) -> Result<(), StorageError> {
        self.session()?.propose(&ControlCommand::CleanDeletes { at_ms: (self.now_ms)() }).await?;
        tracing::info!("all deletes made final");
        Ok(())
    }
}
