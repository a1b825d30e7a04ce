//! The service for notifiers: stores their state, and lets them follow all alerts.

use std::sync::Arc;

use alertmanager_state::{AlertmanagerCommand, COMMAND_BYTES_MAX};
use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt};
use model::ErrorKind;
use proto::error::status;
use proto::guard::GrpcCaller;
use proto::notifications::notifications_server::Notifications;
use proto::notifications::{ChangeRequest, ChangeResponse, FollowEvent, FollowRequest};
use proto::timers::CONTROL_KEEPALIVE;
use tokio::sync::broadcast::error::TryRecvError;
use tokio::sync::{broadcast, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::alerts::AlertProposer;
use super::invalid;
use super::rights::check_notifications;
use crate::alert_feed::{AlertFeed, FeedUpdate};
use crate::entry::ControlEntry;

/// How many events may wait for a slow follower.
const QUEUE_MAX: usize = 4;
/// The approximate size of the commands in one event: each event is a new state for the follower.
const EVENT_BYTES: usize = 1 << 20;

/// gRPC service for notifiers and rulers.
pub(crate) struct NotificationsService {
    pub(crate) proposer: Arc<AlertProposer>,
    pub(crate) alerts: Arc<AlertFeed>,
    pub(crate) shutdown: CancellationToken,
}

#[tonic::async_trait]
impl Notifications for NotificationsService {
    async fn change(&self, request: Request<ChangeRequest>) -> Result<Response<ChangeResponse>, Status> {
        let caller = GrpcCaller::from_request(&request);
        let command = request.into_inner().command;
        if command.len() > COMMAND_BYTES_MAX {
            let message =
                format!("a command has {} bytes, more than the {COMMAND_BYTES_MAX} allowed", command.len());
            return Err(status(ErrorKind::Invalid, message));
        }
        let decoded = AlertmanagerCommand::decode(&command).map_err(invalid)?;
        check_notifications(caller, &decoded)?;
        let entry = ControlEntry::Alertmanager(decoded);
        let applied = self.proposer.propose(command, entry.needs().0).await?;
        Ok(Response::new(ChangeResponse { index: applied.index, response: applied.response }))
    }

    type FollowStream = BoxStream<'static, Result<FollowEvent, Status>>;

    async fn follow(&self, _: Request<FollowRequest>) -> Result<Response<Self::FollowStream>, Status> {
        let (events, stream) = mpsc::channel(QUEUE_MAX);
        let alerts = Arc::clone(&self.alerts);
        let shutdown = self.shutdown.clone();
        // The task ends with its stream, or with the process.
        tokio::spawn(async move { shutdown.run_until_cancelled(follow(&alerts, &events)).await });
        Ok(Response::new(ReceiverStream::new(stream).map(Ok).boxed()))
    }
}

/// Sends a follower everything, until it leaves or lags too far.
async fn follow(alerts: &AlertFeed, events: &mpsc::Sender<FollowEvent>) -> Option<()> {
    let (known, mut news) = alerts.follow();
    let mut commands = known.states.commands().map(Bytes::from).peekable();
    while commands.peek().is_some() {
        events.send(FollowEvent { index: 0, commands: part(|| commands.next()) }).await.ok()?;
    }
    events.send(FollowEvent { index: known.index.max(1), commands: Vec::new() }).await.ok()?;
    loop {
        let event = match tokio::time::timeout(CONTROL_KEEPALIVE, news.recv()).await {
            Ok(Ok(FeedUpdate::Applied(index, command))) => applied(&mut news, index, command)?,
            Ok(Ok(FeedUpdate::Replaced) | Err(_)) => return None,
            Err(_) => {
                let index = alerts.known().index;
                // Commands applied up to that index may still be queued.
                let is_reported = news.is_empty();
                FollowEvent { index: if is_reported { index } else { 0 }, commands: Vec::new() }
            }
        };
        events.send(event).await.ok()?;
    }
}

/// Returns an event with a command and those queued behind it; `None` when they are not consecutive.
fn applied(news: &mut broadcast::Receiver<FeedUpdate>, mut index: u64, first: Bytes) -> Option<FollowEvent> {
    let mut first = Some(first);
    let mut is_whole = true;
    let commands = part(|| {
        first.take().or_else(|| match news.try_recv() {
            Ok(FeedUpdate::Applied(at, command)) => {
                index = at;
                Some(command)
            }
            Ok(FeedUpdate::Replaced) | Err(TryRecvError::Lagged(_)) => {
                is_whole = false;
                None
            }
            Err(TryRecvError::Empty | TryRecvError::Closed) => None,
        })
    });
    is_whole.then_some(FollowEvent { index, commands })
}

/// Collects about [`EVENT_BYTES`] of commands.
fn part(mut next: impl FnMut() -> Option<Bytes>) -> Vec<Bytes> {
    let mut bytes = 0;
    std::iter::from_fn(|| {
        let command = if bytes < EVENT_BYTES { next()? } else { return None };
        bytes += command.len();
        Some(command)
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_that_missed_a_command_starts_over() {
        let (sender, mut news) = broadcast::channel(1);
        for index in [2, 3] {
            sender.send(FeedUpdate::Applied(index, Bytes::new())).expect("it listens");
        }
        assert_eq!(applied(&mut news, 1, Bytes::new()), None);
    }
}
