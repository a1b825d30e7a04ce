//! One request for a list to one peer: reads its response within the query's memory limit and the silence timeout.

use model::LabelSet;
use model::labels::METRIC_NAME;
use proto::connect::Channel;
use proto::lists::{JoinedList, ListError};
use proto::store::scope::Of;
use proto::store::store_client::StoreClient;
use proto::store::{LabelsRequest, Scope};
use storage::{MemoryReservation, QueryMemory, StorageError};

use super::select::in_time;
use super::{CallError, ServedResponse};

/// The size of an entry of a list that was read, besides its bytes.
const ENTRY_OVERHEAD_BYTES: usize = 48;
/// A list is reserved this many times: the response that is written from it takes about as much again.
const LIST_COPIES: usize = 2;

/// Which of the list calls.
#[derive(Clone, Copy)]
pub(crate) enum ListCall<'a> {
    Names,
    Values(&'a str),
    Series,
    /// A list that is empty only if no series with a name matches. Its entries mean nothing.
    AnySeries,
}

/// One peer's list, not yet read, and the memory for reading it.
pub(crate) struct PeerList {
    /// Sorted runs, in any number of pieces.
    frames: Vec<JoinedList>,
    memory: MemoryReservation,
}

impl PeerList {
    /// Returns whether the list has no entry.
    pub(crate) fn is_empty(&self) -> bool {
        self.frames.iter().all(JoinedList::is_empty)
    }

    /// Returns how much memory is reserved for it.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.memory.bytes()
    }

    /// Returns whether another list has the same bytes.
    pub(crate) fn equals(&self, other: &Self) -> bool {
        self.frames == other.frames
    }

    /// Reads the entries as texts. The reservation lasts until the list is dropped.
    pub(crate) fn take_texts(&mut self) -> Result<Vec<String>, StorageError> {
        self.take_entries(JoinedList::texts)
    }

    /// Reads the entries as label sets. The reservation lasts until the list is dropped.
    pub(crate) fn take_label_sets(&mut self) -> Result<Vec<LabelSet>, StorageError> {
        self.take_entries(JoinedList::label_sets)
    }

    /// Reads the frames, and frees each one at once.
    fn take_entries<T>(
        &mut self,
        read: fn(&JoinedList) -> Result<Vec<T>, ListError>,
    ) -> Result<Vec<T>, StorageError> {
        let mut entries = Vec::new();
        for frame in std::mem::take(&mut self.frames) {
            let frame = read(&frame)
                .map_err(|error| StorageError::with_source(error.kind(), error.to_string(), error))?;
            if entries.is_empty() {
                entries = frame;
            } else {
                entries.extend(frame);
            }
        }
        Ok(entries)
    }
}

/// Asks one peer for a list.
pub(crate) async fn list(
    mut client: StoreClient<Channel>,
    call: ListCall<'_>,
    request: LabelsRequest,
    memory: QueryMemory,
) -> Result<ServedResponse<PeerList>, CallError> {
    let reads_blocks = matches!(request.scope, Some(Scope { of: Some(Of::Blocks(_)), .. }));
    let (list, served) = match call {
        ListCall::Names => in_time(client.label_names(request)).await?.into_inner().into_parts(),
        ListCall::Values(name) => {
            let request = LabelsRequest { name: name.to_owned(), ..request };
            in_time(client.label_values(request)).await?.into_inner().into_parts()
        }
        // A head stops at the first series of each name, but would compare all series to list the first of them.
        ListCall::AnySeries if !reads_blocks => {
            let request = LabelsRequest { name: METRIC_NAME.to_owned(), ..request };
            in_time(client.label_values(request)).await?.into_inner().into_parts()
        }
        // The label values of a block include those of deleted series.
        ListCall::Series | ListCall::AnySeries => return receive_frames(client, request, memory).await,
    };
    let mut memory = memory.empty();
    reserve_frame(&list, &mut memory)?;
    Ok((PeerList { frames: vec![list], memory }, served))
}

/// Receives series frame by frame. A refusal ends the stream, so the peer stops too.
async fn receive_frames(
    mut client: StoreClient<Channel>,
    request: LabelsRequest,
    memory: QueryMemory,
) -> Result<ServedResponse<PeerList>, CallError> {
    let mut stream = in_time(client.series_frames(request)).await?.into_inner();
    let mut memory = memory.empty();
    let mut frames = Vec::new();
    let mut all_served = Vec::new();
    while let Some(response) = in_time(stream.message()).await? {
        let (frame, served) = response.into_parts();
        all_served.extend(served);
        reserve_frame(&frame, &mut memory)?;
        frames.push(frame);
    }
    Ok((PeerList { frames, memory }, all_served))
}

fn reserve_frame(frame: &JoinedList, memory: &mut MemoryReservation) -> Result<(), CallError> {
    let bytes = frame.decoded_bytes(ENTRY_OVERHEAD_BYTES) * LIST_COPIES;
    memory.grow(bytes as u64).map_err(|error| CallError::Local(error.into()))
}
