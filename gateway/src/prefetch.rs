//! Fetches the data for opening blocks before a query needs it.
//!
//! Blocks published while the gateway runs are opened at once. Older ones are only fetched to the disk, newest first
//! and up to a fraction of the cache, while queries are already answered: a start with an empty disk waits for nothing.
//! Only blocks that this gateway owns are fetched. Failures are left to the first query.
//!
//! Blocks that are merged or deleted are closed, or their indexes would fill all memory for open blocks.

use std::sync::Arc;

use cluster::{BlockState, Catalogue, ClusterMember, ControlState, MemberRole, rendezvous};
use futures::future::join_all;
use model::{BlockId, BlockMeta, NodeId};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::GatewayError;
use crate::blocks::{OpenBlocks, opening_reads};
use crate::catalogue::CatalogueCopy;

/// Maximum number of concurrent fetches: few compared to what queries may read.
const FETCHES_IN_FLIGHT_MAX: usize = 4;
/// The initial fetch may use one in this many bytes of the cache.
const BACKLOG_SHARE: u64 = 2;

/// Worker that fetches blocks ahead of queries.
pub(crate) struct PrefetchWorker {
    pub(crate) catalogue: CatalogueCopy,
    pub(crate) blocks: Arc<OpenBlocks>,
    /// Name of this gateway.
    pub(crate) name: String,
    /// Number of gateways that own the blocks of a shard.
    pub(crate) replicas: usize,
}

impl PrefetchWorker {
    /// Takes over the cache of an earlier run, then runs until shutdown.
    pub(crate) async fn run(self, shutdown: CancellationToken) -> Result<(), GatewayError> {
        if let Some(cache) = self.blocks.cache_dir().cloned() {
            let taken_over = tokio::task::spawn_blocking(move || cache.take_over()).await;
            taken_over.map_err(GatewayError::Cache)?;
        }
        // The sender ends with the process.
        let _ = shutdown.run_until_cancelled(self.follow()).await;
        Ok(())
    }

    async fn follow(&self) -> Result<(), watch::error::RecvError> {
        let own = |state: &ControlState| {
            let is_own =
                |member: &&ClusterMember| member.role == MemberRole::Gateway && member.name == self.name;
            state.members.values().find(is_own).map(|member| member.node)
        };
        let mut states = self.catalogue.watch().await;
        let mut state = Arc::clone(&*states.wait_for(|state| own(state).is_some()).await?);
        // Other names belong to other nodes.
        let own = own(&state).expect("it was waited for");
        let mut backlog = self.backlog(list_new(&Catalogue::default(), &state, own, self.replicas));
        loop {
            if self.blocks.cache_dir().is_some_and(|cache| cache.is_short_of_room()) {
                backlog.clear();
            }
            if !backlog.is_empty() && !states.has_changed()? {
                let newest = backlog.split_off(backlog.len().saturating_sub(FETCHES_IN_FLIGHT_MAX));
                join_all(newest.iter().map(|meta| self.fetch(meta))).await;
                continue;
            }
            states.changed().await?;
            let before = std::mem::replace(&mut state, Arc::clone(&states.borrow_and_update()));
            // Most commands leave the catalogue alone. Blocks that come from another gateway are left to their first query.
            if Arc::ptr_eq(&before.catalogue, &state.catalogue) {
                continue;
            }
            list_replaced(&before.catalogue, &state.catalogue).for_each(|id| self.blocks.close(id));
            for meta in list_new(&before.catalogue, &state, own, self.replicas) {
                if let Err(error) = self.blocks.get(&meta).await {
                    tracing::debug!(block = %meta.id, %error, "cannot open a new block ahead of queries");
                }
            }
        }
    }

    /// Returns the blocks to fetch at start, newest last.
    fn backlog(&self, mut blocks: Vec<BlockMeta>) -> Vec<BlockMeta> {
        let room = self.blocks.cache_dir().map_or(0, |cache| cache.size_bytes_max() / BACKLOG_SHARE);
        blocks.sort_unstable_by_key(|meta| std::cmp::Reverse((meta.range.end, meta.id)));
        let bytes = |meta: &BlockMeta| -> u64 {
            opening_reads(meta).iter().map(|(_, range)| range.end - range.start).sum()
        };
        let sums = blocks.iter().scan(0u64, |sum, meta| {
            *sum = sum.saturating_add(bytes(meta));
            Some(*sum)
        });
        let count = sums.take_while(|sum| *sum <= room).count();
        blocks.truncate(count);
        blocks.reverse();
        blocks
    }

    async fn fetch(&self, meta: &BlockMeta) {
        if let Err(error) = self.blocks.fetch(meta).await {
            tracing::debug!(block = %meta.id, %error, "cannot prefetch a block");
        }
    }
}

/// Returns the blocks that stopped being active, and those that left the catalogue: an earlier query may have opened them again.
fn list_replaced<'a>(before: &'a Catalogue, now: &'a Catalogue) -> impl Iterator<Item = BlockId> {
    let replaced = before.unshared_with(now).filter(|entry| {
        let now = now.get(entry.meta.id);
        now.is_none_or(|now| entry.state == BlockState::Active && now.state != BlockState::Active)
    });
    replaced.map(|entry| entry.meta.id)
}

/// Returns the active blocks that `own` owns, and that an earlier catalogue lacks.
fn list_new(before: &Catalogue, state: &ControlState, own: NodeId, replicas: usize) -> Vec<BlockMeta> {
    let gateways: Vec<NodeId> = state.live(MemberRole::Gateway).map(|member| member.node).collect();
    let is_own = |meta: &BlockMeta| {
        rendezvous::for_shard(meta.shard, gateways.iter().copied())
            .iter()
            .take(replicas)
            .any(|node| *node == own)
    };
    state.catalogue.active_beyond(before).filter(|meta| is_own(meta)).cloned().collect()
}
