//! Handles the messages of other nodes: the server side of [`crate::RaftTransport`].

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::BoxStream;
use openraft::Snapshot;
use wal::GroupId;

use super::{HostedGroup, RaftHost};
use crate::api::MessageStream;
use crate::error::ConsensusError;
use crate::group::RunningGroup;
use crate::receive::PartOutcome;
use crate::wire::votes::{TransferOrder, VoteReply, decode_vote, to_transfer_reply};
use crate::wire::{self, SnapshotPart, SnapshotReply};
use crate::{pipeline, rollback};

impl RaftHost {
    /// Handles a message from another node: the server side of [`crate::RaftTransport::call`].
    ///
    /// # Errors
    /// [`ConsensusError::UnknownGroup`], [`ConsensusError::Malformed`], [`ConsensusError::DiskFull`],
    /// [`ConsensusError::Stopped`], [`ConsensusError::Snapshot`].
    pub async fn handle(&self, group: GroupId, kind: u32, body: Bytes) -> Result<Bytes, ConsensusError> {
        let malformed = |reason| ConsensusError::Malformed { group, kind, reason };
        if kind == wire::PROBE {
            let ((), _) = wire::decode(&body).map_err(malformed)?;
            return Ok(wire::encode(&self.own_latency()));
        }
        let hosted = self.hosted(group)?;
        let running = &hosted.group.inner.running;
        match kind {
            wire::VOTE | wire::PRE_VOTE => vote(running, kind, &body).await,
            wire::TRANSFER_LEADER => {
                let (order, _): (TransferOrder, _) = wire::decode(&body).map_err(malformed)?;
                let response = running.raft.handle_transfer_leader(order.into()).await;
                Ok(wire::encode(&to_transfer_reply(response.map_err(|fatal| running.stopped(fatal))?)))
            }
            wire::READ_INDEX => {
                let ((), _) = wire::decode(&body).map_err(malformed)?;
                let index = hosted.group.read_index().await?;
                running.commit_notices.await_index(index);
                Ok(wire::encode(&index))
            }
            wire::POSITION => {
                let (asking, _) = wire::decode(&body).map_err(malformed)?;
                Ok(rollback::position(running, asking))
            }
            wire::SNAPSHOT => {
                let (part, data) = wire::decode(&body).map_err(malformed)?;
                hosted.receive(part, data).await
            }
            _ => Err(malformed("unknown kind".to_owned())),
        }
    }

    /// Handles a stream of messages from another node, in order: the server side of [`crate::RaftTransport::stream`].
    ///
    /// The stream of responses ends after the first error, or after the last message.
    ///
    /// # Errors
    /// [`ConsensusError::UnknownGroup`]; in the stream [`ConsensusError::Malformed`], [`ConsensusError::DiskFull`],
    /// [`ConsensusError::Stopped`].
    pub async fn handle_stream(
        &self,
        group: GroupId,
        messages: MessageStream,
    ) -> Result<BoxStream<'static, Result<Bytes, ConsensusError>>, ConsensusError> {
        Ok(pipeline::respond(self.hosted(group)?.group.inner.running.clone(), messages))
    }

    fn hosted(&self, group: GroupId) -> Result<HostedGroup, ConsensusError> {
        self.groups.lock().get(&group).cloned().ok_or(ConsensusError::UnknownGroup { group })
    }
}

/// Answers a request for a vote or a pre-vote.
async fn vote(running: &RunningGroup, kind: u32, body: &Bytes) -> Result<Bytes, ConsensusError> {
    let group = running.id;
    let request = decode_vote(body).map_err(|reason| ConsensusError::Malformed { group, kind, reason })?;
    if !running.promises.allow_vote(&running.log, request.vote.leader_id.term)
        || !running.vote_guard.allows_vote(request.last_log_id)
    {
        return Err(ConsensusError::CatchingUp { group });
    }
    let response = match kind {
        wire::PRE_VOTE => running.raft.pre_vote(request).await,
        _ => running.raft.vote(request).await,
    };
    Ok(wire::encode(&VoteReply::from(response.map_err(|error| running.stopped(error))?)))
}

impl HostedGroup {
    /// Stores a part of a snapshot; once complete, installs the snapshot before responding.
    async fn receive(&self, part: SnapshotPart, data: Bytes) -> Result<Bytes, ConsensusError> {
        let running = &self.group.inner.running;
        let failed = |source| ConsensusError::Snapshot { group: running.id, action: "receive", source };
        let shared = Arc::clone(&running.machine.shared);
        let vote = part.vote;
        // Already installed: the response was lost, or another leader sends the same snapshot.
        let file = match shared.newest_covering(part.snapshot.last_log_id) {
            Some(newest) => newest,
            None => {
                let mut incoming = Arc::clone(&self.incoming).lock_owned().await;
                running.admit_snapshot(incoming.files_bytes_of(part.snapshot))?;
                let take = move || incoming.receive(&shared.snapshots, &part, &data);
                match running.wal.execution().blocking(take).await.flatten().map_err(failed)? {
                    PartOutcome::Wanted(position) => {
                        return Ok(wire::encode(&SnapshotReply::Wanted(position)));
                    }
                    PartOutcome::Refused => return Ok(wire::encode(&SnapshotReply::Refused)),
                    PartOutcome::Whole(file) => *file,
                }
            }
        };
        let snapshot = Snapshot { meta: file.meta.clone(), snapshot: file };
        let response = running
            .raft
            .install_full_snapshot(vote, snapshot)
            .await
            .map_err(|fatal| running.stopped(fatal))?;
        Ok(wire::encode(&SnapshotReply::Installed(response.vote)))
    }
}
