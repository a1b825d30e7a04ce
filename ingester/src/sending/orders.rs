//! Serves `norn admin resend`, `skip` and `acknowledge`: it checks an order, and commits it to a shard's log.

use std::sync::Arc;

use control::{ControlFeed, consensus_status};
use model::{ErrorKind, ShardId, TimestampMs};
use peers::PeerAddresses;
use proto::control::sending_server::Sending;
use proto::control::{SpanRequest, SpanResponse};
use proto::error::{not_leader, status};
use remote_write_client::format_time;
use tonic::{Request, Response, Status};
use tracing::info;

use super::{ConfiguredReceivers, propose_change, separate_skips};
use crate::shard::HostedShards;
use crate::shard::positions::{PositionChange, SendPosition};
use crate::shard::proposer::prepare_entry;

/// How many separate spans of one round can be skipped.
const SKIPS_MAX: usize = 1000;

/// The gRPC service.
pub(crate) struct SendingService {
    pub(crate) shards: Arc<HostedShards>,
    pub(crate) addresses: Arc<PeerAddresses>,
    pub(crate) feed: Arc<ControlFeed>,
    pub(crate) receivers: ConfiguredReceivers,
}

impl SendingService {
    async fn commit(
        &self,
        request: SpanRequest,
        order: &'static str,
        to_change: fn(TimestampMs, TimestampMs) -> PositionChange,
    ) -> Result<Response<SpanResponse>, Status> {
        let SpanRequest { shard, receiver, start_ms, end_ms } = request;
        let change = to_change(TimestampMs(start_ms), TimestampMs(end_ms));
        let replica = self.shards.get(ShardId(shard)).ok_or_else(|| not_leader(None))?;
        let refusal = |error| consensus_status(&error, |node| self.addresses.get(node));
        // A shard that has had no sample since the receiver was configured has no position yet.
        prepare_entry(&replica, &self.feed, &self.receivers).await.map_err(refusal)?;
        let skips = replica.positions().borrow().0.get(&receiver).map(SendPosition::count_skips);
        let Some(skips) = skips else {
            return Err(status(
                ErrorKind::NotFound,
                format!("its leader has not loaded the receiver {receiver:?}"),
            ));
        };
        if skips >= SKIPS_MAX && matches!(change, PositionChange::Skip(..)) {
            let text = format!(
                "{SKIPS_MAX} spans wait to be skipped; rename the receiver to give up its whole backlog"
            );
            return Err(status(ErrorKind::LimitExceeded, text));
        }
        separate_skips(&replica, &receiver).await.map_err(refusal)?;
        let index = propose_change(&replica, &receiver, change).await.map_err(refusal)?;
        let [start, end] = [start_ms, end_ms].map(TimestampMs).map(format_time);
        info!(shard, remote = receiver, order, start, end, "an operator has changed what is sent");
        Ok(Response::new(SpanResponse { index }))
    }
}

#[tonic::async_trait]
impl Sending for SendingService {
    async fn resend(&self, request: Request<SpanRequest>) -> Result<Response<SpanResponse>, Status> {
        self.commit(request.into_inner(), "resend", PositionChange::Resend).await
    }

    async fn skip(&self, request: Request<SpanRequest>) -> Result<Response<SpanResponse>, Status> {
        self.commit(request.into_inner(), "skip", PositionChange::Skip).await
    }

    async fn acknowledge(&self, request: Request<SpanRequest>) -> Result<Response<SpanResponse>, Status> {
        self.commit(request.into_inner(), "acknowledge", PositionChange::Acknowledge).await
    }
}
