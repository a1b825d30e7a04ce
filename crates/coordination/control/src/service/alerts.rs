//! The service through which rulers store their alerts in the alert state.

use std::sync::Arc;

use alerts::{AlertCommand, COMMAND_BYTES_MAX, GroupAlertState};
use bytes::Bytes;
use cluster::ClusterLevel;
use consensus::{AppliedCommand, RaftGroup};
use futures::Stream;
use futures::stream::{BoxStream, StreamExt};
use model::ErrorKind;
use peers::PeerAddresses;
use proto::alerts::alert_book_server::AlertBook;
use proto::alerts::{ChangeRequest, ChangeResponse, ReadRequest, ReadResponse};
use proto::error::status;
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

use super::{consensus_status, invalid};
use crate::entry::ControlEntry;
use crate::{AlertFeed, ControlFeed};

/// The maximum bytes of commands in flight. A lease command waits until all of them are on the disks of a majority, so an alert
/// storm may not queue more than the size of one command.
const IN_FLIGHT_BYTES_MAX: usize = COMMAND_BYTES_MAX;
const _: () =
    assert!(alertmanager_state::COMMAND_BYTES_MAX <= IN_FLIGHT_BYTES_MAX, "a longer one would wait for ever");

/// Proposes commands about alerts and usage, which may come in bursts.
pub(crate) struct AlertProposer {
    group: RaftGroup,
    feed: Arc<ControlFeed>,
    addresses: Arc<PeerAddresses>,
    /// Permits for [`IN_FLIGHT_BYTES_MAX`].
    in_progress: Semaphore,
}

impl AlertProposer {
    pub(crate) fn new(group: RaftGroup, feed: Arc<ControlFeed>, addresses: Arc<PeerAddresses>) -> Arc<Self> {
        Arc::new(Self { group, feed, addresses, in_progress: Semaphore::new(IN_FLIGHT_BYTES_MAX) })
    }

    /// Proposes a command that has been validated. All members must be able to read it.
    pub(super) async fn propose(
        &self,
        command: Bytes,
        needed: ClusterLevel,
    ) -> Result<AppliedCommand, Status> {
        let level = self.feed.state().level;
        if level < needed {
            let message = format!(
                "saving this state needs cluster level {needed}, and the cluster has {level}: see norn admin level"
            );
            return Err(status(ErrorKind::Conflict, message));
        }
        let permit = self.in_progress.acquire_many(command.len() as u32).await.expect("nobody closes it");
        let applied = self.group.propose(command).await;
        drop(permit);
        applied.map_err(|error| consensus_status(&error, |node| self.addresses.get(node)))
    }
}

/// gRPC service by which rulers read and change the alert state.
pub(crate) struct AlertStateService {
    pub(crate) proposer: Arc<AlertProposer>,
    pub(crate) alerts: Arc<AlertFeed>,
}

#[tonic::async_trait]
impl AlertBook for AlertStateService {
    async fn change(&self, request: Request<ChangeRequest>) -> Result<Response<ChangeResponse>, Status> {
        let command = request.into_inner().command;
        let entry = ControlEntry::Alerts(AlertCommand::decode(&command).map_err(invalid)?);
        let applied = self.proposer.propose(command, entry.needs().0).await?;
        Ok(Response::new(ChangeResponse { response: applied.response }))
    }

    type ReadStream = BoxStream<'static, Result<ReadResponse, Status>>;

    async fn read(&self, request: Request<ReadRequest>) -> Result<Response<Self::ReadStream>, Status> {
        // A ruler that took over the group must see all earlier writes.
        let AlertProposer { group, addresses, .. } = &*self.proposer;
        let barrier = group.read_barrier().await;
        barrier.map_err(|error| consensus_status(&error, |node| addresses.get(node)))?;
        let name = request.into_inner().group;
        let group = self.alerts.group(&name);
        Ok(Response::new(commands(name, group).boxed()))
    }
}

/// Returns the commands that rebuild a group, generated one by one as they are sent.
fn commands(
    name: String,
    group: Option<Arc<GroupAlertState>>,
) -> impl Stream<Item = Result<ReadResponse, Status>> {
    futures::stream::unfold(None, move |last: Option<AlertCommand>| {
        let next = group.as_ref().and_then(|group| group.command_after(&name, last.as_ref()));
        std::future::ready(next.map(|command| {
            let bytes = command.encode().into();
            (Ok(ReadResponse { command: bytes }), Some(command))
        }))
    })
}
