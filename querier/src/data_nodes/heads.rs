//! Reads the heads of all shards that one ingester leads with one call, so that a query costs by ingesters and not by shards.
//!
//! If that call fails, each shard is asked by itself (`replicas`). If it is slow to begin, followers are asked as well.

use std::collections::BTreeMap;
use std::future::{Future, pending};
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use proto::connect::{Channel, noticing};
use proto::store::scope::Of;
use proto::store::store_client::StoreClient;
use proto::store::{Consistency, Scope, ShardsScope};
use storage::StorageError;
use tokio::sync::Notify;

use super::hedge::{HedgePolicy, hedged};
use super::plan::HeadScope;
use super::replicas::{late, shard_scope};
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
    pub(crate) fn by_leader<K: Ord>(
        &self,
        heads: &[HeadScope],
        key: impl Fn(&HeadScope) -> K,
    ) -> Vec<NodeHeads> {
        let state = self.session.state();
        let mut groups: BTreeMap<_, Vec<HeadScope>> = BTreeMap::new();
        for head in heads {
            groups.entry((self.presumed_leader(&state, head.shard), key(head))).or_default().push(*head);
        }
        let group = |((leader, _), heads): ((Option<&str>, K), _)| NodeHeads {
            leader: leader.map(str::to_owned),
            heads,
        };
        groups.into_iter().map(group).collect()
    }

    /// Asks some heads, wherever they can be read.
    ///
    /// # Errors
    /// Those of [`DataNodes::ask_head`], unless they become warnings of a partial response.
    pub(crate) async fn ask_heads<T, F, Fut>(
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
        let watched = ViewOptions { begun: Some(&begun), ..options };
        let leader = self.ask_leader_first(watched, group, call);
        let followers = async { Box::pin(self.ask_followers(options, group, call)).await };
        let pace = self.paces.get(group.leader.as_deref().unwrap_or_default());
        hedged((&pace, HedgePolicy::WhenSilent), &begun, pending(), leader, followers).await
    }

    async fn ask_leader_first<T, F, Fut>(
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
                self.ask_together(options, leader, heads, Consistency::Leader, call).await?
        {
            return Ok(PartResponses { parts: vec![response], warnings: Vec::new() });
        }
        let one_by_one = heads.iter().map(|head| async {
            allow_missing(self.ask_head(options, *head, call).await.map(|part| vec![part]), options.partial)
        });
        Ok(PartResponses::joined(try_join_all(one_by_one).await?))
    }

    /// Asks the next replica of each shard, once.
    async fn ask_followers<T, F, Fut>(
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
            let other =
                self.replicas_of(head.shard).into_iter().find(|other| Some(other) != group.leader.as_ref());
            followers.entry(other.ok_or_else(no_response)?).or_default().push(*head);
        }
        self.metrics.hedged.inc();
        let calls = followers.iter().map(|(address, heads)| async move {
            self.ask_together(options, address, heads, Consistency::Replica, call)
                .await?
                .ok_or_else(no_response)
        });
        Ok(PartResponses { parts: try_join_all(calls).await?, warnings: Vec::new() })
    }

    /// Asks one ingester for several shards at once, and accepts no stale read. `None` when it does not answer for all of them.
    ///
    /// # Errors
    /// Errors that retrying on another replica would not fix.
    pub(crate) async fn ask_together<T, F, Fut>(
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
            () = late(Some(&begun)) => {
                self.note_silent(address);
                return Ok(None);
            }
        };
        match response {
            Ok((response, served)) => {
                self.note_served(options.reads, &served);
                Ok(Some(response))
            }
            Err(CallError::Local(error)) => Err(error),
            Err(CallError::Status(_)) => Ok(None),
        }
    }
}
