//! The service through which queriers add to the usage state, and read it.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use futures::stream::{self, BoxStream, StreamExt};
use model::{ErrorKind, TimestampMs};
use proto::control::usage_server::Usage;
use proto::control::{NoteUsageRequest, NoteUsageResponse, ReadUsageRequest, ReadUsageResponse};
use proto::error::status;
use tonic::{Request, Response, Status};
use usage::UsageNotes;

use super::alerts::AlertProposer;
use super::{consensus_status, invalid};
use crate::ControlPlane;
use crate::entry::{ControlEntry, PART_BYTES};

pub(crate) struct UsageService {
    pub(crate) proposer: Arc<AlertProposer>,
    pub(crate) plane: ControlPlane,
}

#[tonic::async_trait]
impl Usage for UsageService {
    async fn note(&self, request: Request<NoteUsageRequest>) -> Result<Response<NoteUsageResponse>, Status> {
        let notes = UsageNotes::decode(&request.into_inner().notes).map_err(invalid)?;
        let keeps_readers = self.plane.feed.state().level >= cluster::ClusterLevel::SEVERAL_READERS;
        // One querier with a wrong clock must not age the whole state.
        let entry = ControlEntry::Usage(UsageNotes { at_ms: TimestampMs::now(), keeps_readers, ..notes });
        let command = entry.encode();
        if command.len() > alerts::COMMAND_BYTES_MAX {
            return Err(status(
                ErrorKind::Invalid,
                format!("notes of usage with {} bytes are too long", command.len()),
            ));
        }
        let mut applied = self.proposer.propose(command.into(), entry.needs().0).await?;
        Ok(Response::new(NoteUsageResponse { lost: applied.response.try_get_u64_le().map_err(invalid)? }))
    }

    type ReadStream = BoxStream<'static, Result<ReadUsageResponse, Status>>;

    async fn read(&self, request: Request<ReadUsageRequest>) -> Result<Response<Self::ReadStream>, Status> {
        let barrier = self.plane.group.read_barrier().await;
        barrier.map_err(|error| consensus_status(&error, |node| self.plane.addresses.get(node)))?;
        let tenants = request.into_inner().tenants;
        let state = self.plane.usage.lock().clone();
        let encode =
            move || if tenants.is_empty() { state.encode() } else { state.for_tenants(&tenants).encode() };
        let encoded = tokio::task::spawn_blocking(encode).await;
        let mut rest = Bytes::from(encoded.map_err(|error| status(ErrorKind::Internal, error.to_string()))?);
        let parts = std::iter::from_fn(move || {
            (!rest.is_empty()).then(|| ReadUsageResponse { part: rest.split_to(rest.len().min(PART_BYTES)) })
        });
        Ok(Response::new(stream::iter(parts).map(Ok).boxed()))
    }
}
