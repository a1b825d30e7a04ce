//! Keeps this querier's block list in line with the queries that were blocked through the API of any querier.

use std::sync::Arc;

use api::BlockList;
use cluster::QueryBlock;
use config::norn::BlockedQuery;
use session::ClusterSession;
use tokio::sync::Mutex;
use tracing::error;

/// Copies the blocks of the control state into the list that queries are checked against.
pub(crate) struct QueryBlockSync {
    session: Arc<ClusterSession>,
    list: Arc<BlockList>,
    /// What the list was made from. It stays locked during an update, so that an older state never replaces a newer one.
    applied: Mutex<Arc<Vec<QueryBlock>>>,
}

impl QueryBlockSync {
    pub(crate) fn new(session: Arc<ClusterSession>, list: Arc<BlockList>) -> Self {
        Self { session, list, applied: Mutex::default() }
    }

    /// Follows the control state until the session ends.
    pub(crate) async fn follow(self: Arc<Self>) {
        let mut states = self.session.known().await.watch();
        loop {
            let applied = self.update().await;
            if states.wait_for(|state| state.query_blocks != applied).await.is_err() {
                return;
            }
        }
    }

    /// Makes the list at least as new as this process's control state, and returns the blocks that it then has.
    pub(crate) async fn update(&self) -> Arc<Vec<QueryBlock>> {
        let mut applied = self.applied.lock().await;
        let blocks = Arc::clone(&self.session.known().await.state().query_blocks);
        if blocks != *applied {
            let stored = Arc::clone(&blocks);
            match service::blocking(move || stored.iter().filter_map(compile).collect()).await {
                Ok(compiled) => self.list.set_added(compiled),
                Err(_) => error!("cannot compile the blocked queries; keeping the previous ones"),
            }
            *applied = Arc::clone(&blocks);
        }
        blocks
    }
}

fn compile(block: &QueryBlock) -> Option<BlockedQuery> {
    let QueryBlock { pattern, is_regex, reason, tenant, includes_rules, dashboard, panel } = block.clone();
    match is_regex.then(|| BlockedQuery::compile(&pattern)).transpose() {
        Ok(regex) => Some(BlockedQuery { pattern, regex, reason, tenant, includes_rules, dashboard, panel }),
        Err(error) => {
            error!(pattern, %error, "the pattern of a blocked query is invalid and blocks nothing: remove it");
            None
        }
    }
}

/// Returns a block as the control state keeps it.
pub(crate) fn to_stored(block: BlockedQuery) -> QueryBlock {
    let BlockedQuery { pattern, regex, reason, tenant, includes_rules, dashboard, panel } = block;
    QueryBlock { pattern, is_regex: regex.is_some(), reason, tenant, includes_rules, dashboard, panel }
}
