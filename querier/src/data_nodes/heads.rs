//! Reads the heads of all shards that one ingester leads with one call, so that a query's cost grows with the number of
//! ingesters and not with that of shards.
//!
//! Two mechanisms keep a slow ingester from holding up the query:
//! 1. If its response has not begun in its usual time, and at least [`HEDGE_DELAY_MIN`], followers get the same request. That
//!    is quick, but `hedge` allows it for only one call in twenty.
//! 2. If the call fails, or its response has not begun after a second, each shard is read by itself. `replicas` then tries all
//!    replicas, and has no budget.
//!
//! Neither applies once the response has begun. An ingester begins it when it has admitted the read of series or of a
//! fragment, and from then on the time that it takes says more about the query than about the ingester. If it freezes
//! then, the keep-alive pings of its connection fail the call.

use std::collections::BTreeMap;
use std::future::{Future, pending};
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use proto::connect::{Channel, noticing};
use proto::error::is_unreachable;
use proto::store::scope::Of;
use proto::store::store_client::StoreClient;
use proto::store::{Consistency, Scope, ShardsScope};
use storage::StorageError;
use tokio::sync::Notify;

use super::hedge::{HedgePolicy, call_with_hedge};
use super::plan::HeadScope;
use super::replicas::{detect_silence, shard_scope};
use super::{
    CallError, DataNodes, PartResponses, ServedResponse, ViewOptions, allow_missing, request_scope,
    store_client,
};

/// The minimum delay before followers are asked beside a slow leader.
pub(crate) const HEDGE_DELAY_MIN: Duration = Duration::from_millis(50);

/// Shards that are asked with one call; never empty.
#[derive(Clone)]
pub(crate) struct NodeHeads {
    /// Their presumed leader.
    pub(crate) leader: Option<String>,
    pub(crate) heads: Vec<HeadScope>,
}

impl DataNodes {
    /// Groups heads by their presumed leader, and by a key of the caller.
    pub(crate) fn group_by_leader<K: Ord>(
        &self,
        heads: &[HeadScope],
        key: impl Fn(&HeadScope) -> K,
    ) -> Vec<NodeHeads> {
        let state = self.session.state();
        let mut groups: BTreeMap<_, Vec<HeadScope>> = BTreeMap::new();
        for head in heads {
            groups.entry((self.presumed_leader(&state, head.shard), key(head))).or_default().push(*head);
        }
        groups
            .into_iter()
            .map(|((leader, _), heads)| NodeHeads { leader: leader.map(str::to_owned), heads })
            .collect()
    }

    /// Reads a group of heads at their leader, and at followers too if the leader is slow.
    ///
    /// # Errors
    /// Those of [`DataNodes::read_head`], unless they become warnings of a partial response.
    pub(crate) async fn read_heads<T, F, Fut>(
        &self,
        options: ViewOptions<'_>,
        group: &NodeHeads,
        call: &F,
    ) -> Result<PartResponses<T>, StorageError>
    where
        T: Send,
        F: Fn(StoreClient<Channel>, Scope) -> Fut + Sync,
        Fut: Future<Output = Result<ServedResponse<T>, CallError>> + Send,
    {
        let begun = Arc::new(Notify::new());
        let leader_options = ViewOptions { begun: Some(&begun), ..options };
        let leader = self.read_at_leaders(leader_options, group, call);
        // Few reads are hedged, so this large future is allocated only when it is first polled.
        let followers = async { Box::pin(self.read_at_followers(options, group, call)).await };
        let pace = self.ingester_paces.get(group.leader.as_deref().unwrap_or_default());
        call_with_hedge(&pace, HedgePolicy::WhenSilent, &begun, pending(), leader, followers).await
    }

    /// Reads the heads with one call to their presumed leader, or else shard by shard.
    async fn read_at_leaders<T, F, Fut>(
        &self,
        options: ViewOptions<'_>,
        NodeHeads { leader, heads }: &NodeHeads,
        call: &F,
    ) -> Result<PartResponses<T>, StorageError>
    where
        T: Send,
        F: Fn(StoreClient<Channel>, Scope) -> Fut + Sync,
        Fut: Future<Output = Result<ServedResponse<T>, CallError>> + Send,
    {
        if let Some(leader) = leader.as_ref().filter(|_| heads.len() > 1)
            && let Some(response) =
                self.read_at_ingester(options, leader, heads, Consistency::Leader, call).await?
        {
            return Ok(PartResponses { parts: vec![response], warnings: Vec::new() });
        }
        // There is a single shard, or the ingester did not answer for all of them: each may have another leader by now.
        let shard_reads = heads.iter().map(|head| async {
            allow_missing(self.read_head(options, *head, call).await.map(|part| vec![part]), options.partial)
        });
        Ok(PartResponses::concat(try_join_all(shard_reads).await?))
    }

    /// Reads each head at its best follower. Nothing is retried, because the request to the leader is still open.
    async fn read_at_followers<T, F, Fut>(
        &self,
        options: ViewOptions<'_>,
        group: &NodeHeads,
        call: &F,
    ) -> Result<PartResponses<T>, StorageError>
    where
        F: Fn(StoreClient<Channel>, Scope) -> Fut,
        Fut: Future<Output = Result<ServedResponse<T>, CallError>>,
    {
        let no_response = || StorageError::new(model::ErrorKind::Unavailable, "no follower answers");
        let mut followers: BTreeMap<String, Vec<HeadScope>> = BTreeMap::new();
        for head in &group.heads {
            let follower = self
                .replicas_of(head.shard)
                .into_iter()
                .find(|follower| Some(follower) != group.leader.as_ref());
            followers.entry(follower.ok_or_else(no_response)?).or_default().push(*head);
        }
        self.metrics.hedged.inc();
        let calls = followers.iter().map(|(address, heads)| async move {
            self.read_at_ingester(options, address, heads, Consistency::Replica, call)
                .await?
                .ok_or_else(no_response)
        });
        Ok(PartResponses { parts: try_join_all(calls).await?, warnings: Vec::new() })
    }

    /// Reads several heads with one call to one ingester, and accepts no stale read. `None` when it does not answer for all of them.
    ///
    /// # Errors
    /// Errors that retrying on another replica would not fix.
    pub(crate) async fn read_at_ingester<T, F, Fut>(
        &self,
        options: ViewOptions<'_>,
        address: &str,
        heads: &[HeadScope],
        consistency: Consistency,
        call: &F,
    ) -> Result<Option<T>, StorageError>
    where
        F: Fn(StoreClient<Channel>, Scope) -> Fut,
        Fut: Future<Output = Result<ServedResponse<T>, CallError>>,
    {
        let begun = Arc::new(Notify::new());
        let client = store_client(noticing(noticing(self.channel(address)?, options.begun), Some(&begun)));
        let scope = |head: &HeadScope| shard_scope(options, *head, consistency, Duration::ZERO);
        let of = match heads {
            [head] => Of::Shard(scope(head)),
            _ => Of::Shards(ShardsScope { shards: heads.iter().map(scope).collect() }),
        };
        let response = tokio::select! {
            // A response within the process is ready at once, and then needs no timer.
            biased;
            response = call(client, request_scope(options, of)) => response,
            () = detect_silence(Some(&begun)) => {
                self.mark_silent(address);
                return Ok(None);
            }
        };
        match response {
            Ok((response, served)) => {
                self.record_reads(options.reads, &served);
                Ok(Some(response))
            }
            Err(CallError::Local(error)) => Err(error),
            // Otherwise the read of each shard would begin by waiting for the same ingester.
            Err(CallError::Status(status)) if is_unreachable(&status) => {
                self.mark_silent(address);
                Ok(None)
            }
            // The refusal may concern a single shard. If it lasts, the read of that shard reports it.
            Err(CallError::Status(_)) => Ok(None),
        }
    }
}
