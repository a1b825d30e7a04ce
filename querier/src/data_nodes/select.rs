//! One select request to one peer: converts the stream of frames into series, within the query's memory limit and the silence
//! timeout.

use bytes::Bytes;
use chunk::EncodedChunk;
use model::{ErrorKind, LabelSet};
use proto::connect::Channel;
use proto::error::status;
use proto::frame::{WireChunk, read_frame};
use proto::store::store_client::StoreClient;
use proto::store::{SelectFrame, SelectRequest};
use selection::PartSeries;
use storage::{MemoryReservation, QueryMemory, StorageError};
use tonic::Status;

use super::{CallError, SILENCE_MAX, ServedResponse};

/// One peer's series, and their memory reservation.
pub(crate) struct SelectedSeries {
    pub(crate) series: Vec<PartSeries>,
    pub(crate) memory: MemoryReservation,
}

/// Receives all series of a select from one peer. If the stream breaks, none of them is kept, so a retry elsewhere cannot
/// return a series twice.
pub(crate) async fn select(
    mut client: StoreClient<Channel>,
    request: SelectRequest,
    memory: QueryMemory,
) -> Result<ServedResponse<SelectedSeries>, CallError> {
    let mut frames = in_time(client.select(request)).await?.into_inner();
    // A failed attempt releases its memory.
    let mut memory = memory.empty();
    let mut series = Vec::new();
    let mut served = Vec::new();
    while let Some(mut frame) = in_time(frames.message()).await? {
        served.append(&mut frame.served);
        memory.grow(size_bytes(&frame))?;
        memory.make_room(&mut series, frame.labels_sizes.len())?;
        series.extend(decode_frame(frame).map_err(CallError::Local)?);
    }
    Ok((SelectedSeries { series, memory }, served))
}

/// Waits for a response; a peer that is silent for too long counts as unreachable.
pub(crate) async fn in_time<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    match tokio::time::timeout(SILENCE_MAX, call).await {
        Ok(response) => response,
        Err(_) => Err(status(ErrorKind::Timeout, format!("silent for {} seconds", SILENCE_MAX.as_secs()))),
    }
}

/// Reads labels from the wire.
pub(crate) fn labels_from_wire(bytes: &[u8]) -> Result<LabelSet, StorageError> {
    LabelSet::from_bytes(bytes).map_err(|error| {
        let text = format!("a peer sent malformed labels: {error}");
        StorageError::with_source(ErrorKind::Corrupt, text, error)
    })
}

/// Returns the memory that a frame's series use until the query ends: the frame's bytes, which chunks share, and their labels.
pub(crate) fn size_bytes(frame: &SelectFrame) -> u64 {
    let labels: u64 = frame.labels_sizes.iter().map(|size| u64::from(*size)).sum();
    let series = frame.labels_sizes.len() * PartSeries::OVERHEAD_BYTES;
    let chunks = frame.chunk_sizes.len() * size_of::<EncodedChunk>();
    labels + (frame.data.len() + series + chunks) as u64
}

/// Returns the series of a frame.
pub(crate) fn decode_frame(frame: SelectFrame) -> Result<Vec<PartSeries>, StorageError> {
    let to_chunk = |chunk: WireChunk| EncodedChunk {
        start_ms: chunk.start_ms,
        end_ms: chunk.end_ms,
        samples: chunk.samples,
        data: chunk.data,
    };
    let series = read_frame(frame, to_chunk).map_err(|error| {
        StorageError::with_source(
            ErrorKind::Corrupt,
            format!("malformed response from a peer: {error}"),
            error,
        )
    })?;
    let to_series =
        |(labels, chunks): (Bytes, _)| Ok(PartSeries { labels: labels_from_wire(&labels)?, chunks });
    series.into_iter().map(to_series).collect()
}
