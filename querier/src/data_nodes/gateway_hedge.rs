//! Asks a second gateway for blocks when the first has not begun to answer in its usual time. Any gateway can read any block.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use cluster::ControlState;
use model::NodeId;
use proto::connect::Channel;
use proto::store::Scope;
use proto::store::store_client::StoreClient;
use storage::StorageError;
use tokio::sync::Notify;

use super::hedge::{HedgePolicy, hedged};
use super::plan::ShardBlock;
use super::{CallError, DataNodes, ServedResponse, ViewOptions};

/// The minimum delay before a hedge. It is long, because the second gateway may have to load the blocks' indexes.
pub(super) const DELAY_MIN: Duration = Duration::from_secs(1);

/// The outcome of asking a gateway. After the inner error, another gateway should be tried.
type GatewayOutcome<T> = Result<Result<T, StorageError>, StorageError>;

impl DataNodes {
    /// Asks a gateway, and the next one too if it is slow. An error is that of the first.
    pub(crate) async fn ask_gateway<T, F, Fut>(
        &self,
        options: ViewOptions<'_>,
        state: &ControlState,
        node: NodeId,
        blocks: &[ShardBlock],
        call: &F,
    ) -> GatewayOutcome<T>
    where
        F: Fn(StoreClient<Channel>, Scope) -> Fut,
        Fut: Future<Output = Result<ServedResponse<T>, CallError>>,
    {
        let begun = Arc::new(Notify::new());
        let watched = ViewOptions { begun: Some(&begun), ..options };
        let first = async { flatten(self.ask_one_gateway(watched, state, node, blocks, call).await) };
        let second = async {
            let slow = BTreeSet::from([node]);
            let others =
                blocks.first().map(|block| self.owners.order(state, &slow, block.shard, options.round_robin));
            let Some(&other) = others.unwrap_or_default().first() else { return pending().await };
            self.metrics.gateway_hedges.inc();
            let response = flatten(self.ask_one_gateway(options, state, other, blocks, call).await)?;
            // The budget covers few reads, so the next ones must avoid the gateway that was overtaken.
            self.owners.failed(node);
            Ok(response)
        };
        let pace = self.gateway_paces.get(state.grpc_address(node).unwrap_or_default());
        match hedged((&pace, HedgePolicy::WhenSilent), &begun, pending(), Box::pin(first), Box::pin(second))
            .await
        {
            Ok(response) => Ok(Ok(response)),
            Err(failure) => failure.map(Err),
        }
    }
}

/// Makes both kinds of failure one error, which keeps them apart.
fn flatten<T>(outcome: GatewayOutcome<T>) -> Result<T, Result<StorageError, StorageError>> {
    outcome.map_err(Err)?.map_err(Ok)
}
