//! Lists label names, label values and series over the blocks of a request, within the memory of a query.

use std::sync::Arc;

use block::{BlockDeletions, BlockError, BlockLabels, BlockReader};
use futures::{StreamExt, TryStreamExt, stream};
use model::{ErrorKind, LabelSet, Matcher, SortRange, TimeRange};
use parking_lot::Mutex;
use proto::connect::MESSAGE_BYTES_MAX;
use proto::convert::reader_from_wire;
use proto::error::status;
use proto::selectors::selectors_from_wire;
use proto::store::{LabelsRequest, SeriesResponse, StringsResponse};
use service::WorkLength;
use storage::{MemoryReservation, QueryMemory};
use tonic::Status;

use super::{SeriesStream, StoreService};
use crate::deletes::{BlockDeletes, RequestedBlock};
use crate::select::blocks_in_flight;
use crate::union::SortedUnion;

/// Maximum size of a response that is not a stream: the message limit minus some room for its frame.
const RESPONSE_BYTES_MAX: usize = MESSAGE_BYTES_MAX - (1 << 20);
/// The most that an entry of a response takes besides its own bytes.
const ENTRY_OVERHEAD_BYTES: usize = 4;
/// Maximum number of blocks whose small lists an async thread reads itself.
const INLINE_BLOCKS_MAX: usize = 4;

/// Parameters shared by all requests for lists.
struct LabelQuery {
    selectors: Vec<Vec<Matcher>>,
    range: TimeRange,
    limit: usize,
    name: String,
    memory: QueryMemory,
}

impl LabelQuery {
    /// Returns whether any selector may match a series of a range.
    fn may_match(&self, range: &SortRange) -> bool {
        self.selectors.is_empty() || self.selectors.iter().any(|matchers| range.may_match(matchers))
    }
}

/// Adds the list of one block to the union.
type AddBlock<T> =
    fn(&BlockReader, &LabelQuery, &dyn BlockDeletions, &Mutex<SortedUnion<T>>) -> Result<(), BlockError>;

/// How one kind of list is read.
struct ListKind<T> {
    entry_bytes: fn(&T) -> usize,
    /// The maximum size of the whole list.
    bytes_max: usize,
    /// Whether one block's list takes less time than handing it to another thread.
    is_quick: fn(&BlockReader, &LabelQuery) -> bool,
    add_block: AddBlock<T>,
}

const NAMES: ListKind<String> = ListKind {
    entry_bytes: |text| text.len() + ENTRY_OVERHEAD_BYTES,
    bytes_max: RESPONSE_BYTES_MAX,
    is_quick: |block, query| block.lists_quickly(None, &query.selectors, &query.range),
    add_block: |block, query, _, union| {
        add_labels(union, &block.label_names(&query.selectors, &query.range)?)
    },
};

const VALUES: ListKind<String> = ListKind {
    is_quick: |block, query| block.lists_quickly(Some(&query.name), &query.selectors, &query.range),
    add_block: |block, query, _, union| {
        add_labels(union, &block.label_values(&query.name, &query.selectors, &query.range)?)
    },
    ..NAMES
};

const SERIES: ListKind<LabelSet> = ListKind {
    entry_bytes: |labels| labels.as_bytes().len() + ENTRY_OVERHEAD_BYTES,
    bytes_max: RESPONSE_BYTES_MAX,
    is_quick: |block, query| matches!(query.selectors.as_slice(), [only] if block.selects_quickly(only)),
    add_block: add_series,
};

impl StoreService {
    pub(super) async fn list_names(&self, request: LabelsRequest) -> Result<StringsResponse, Status> {
        let form = request.form();
        let (names, memory) = self.gather(request, &NAMES).await?;
        let _response_memory = reserve_response(&memory)?;
        Ok(StringsResponse::new(&names, form, Vec::new()))
    }

    pub(super) async fn list_values(&self, request: LabelsRequest) -> Result<StringsResponse, Status> {
        let form = request.form();
        let (values, memory) = self.gather(request, &VALUES).await?;
        let _response_memory = reserve_response(&memory)?;
        Ok(StringsResponse::new(&values, form, Vec::new()))
    }

    /// Lists series in one message.
    pub(super) async fn list_series(&self, request: LabelsRequest) -> Result<SeriesResponse, Status> {
        let form = request.form();
        let (series, memory) = self.gather(request, &SERIES).await?;
        let _response_memory = reserve_response(&memory)?;
        Ok(SeriesResponse::new(&series, form, Vec::new()))
    }

    /// Lists series in frames, so only memory limits their number.
    pub(super) async fn stream_series(&self, request: LabelsRequest) -> Result<SeriesStream, Status> {
        let (series, memory) = self.gather(request, &ListKind { bytes_max: usize::MAX, ..SERIES }).await?;
        let mut series = series.into_iter();
        let frames = std::iter::from_fn(move || {
            let _held_until_the_last_frame = &memory;
            SeriesResponse::next_frame(&mut series).map(Ok)
        });
        Ok(Box::pin(stream::iter(frames)))
    }

    /// Lists every block, several at a time, and returns the union of the lists, cut to the request's limit.
    async fn gather<T: Send + 'static>(
        &self,
        request: LabelsRequest,
        kind: &ListKind<T>,
    ) -> Result<(Vec<T>, MemoryReservation), Status> {
        let reader = reader_from_wire(request.scope.as_ref());
        let query = Arc::new(LabelQuery {
            selectors: selectors_from_wire(&request.selectors).await?,
            range: TimeRange::from_ms(request.start_ms, request.end_ms),
            limit: if request.limit == 0 { usize::MAX } else { request.limit as usize },
            name: request.name,
            // The limit of one query is the querier's to apply.
            memory: self.engine.for_reader(reader).memory_up_to(u64::MAX),
        });
        let mut requested = self.resolve_blocks(request.scope).await?;
        requested.retain(|requested| query.may_match(&requested.meta.sort_range));
        let union =
            Arc::new(Mutex::new(SortedUnion::new(query.limit, kind.entry_bytes, query.memory.empty())));
        let in_flight = blocks_in_flight(&requested);
        let are_few = requested.len() <= INLINE_BLOCKS_MAX;
        let ListKind { entry_bytes, bytes_max, is_quick, add_block } = *kind;
        let listings = stream::iter(requested).map(|RequestedBlock { meta, deletes, .. }| {
            let query = Arc::clone(&query);
            let error_mapper = self.error_mapper();
            let union = Arc::clone(&union);
            async move {
                let reader =
                    self.blocks.get(&meta).await.map_err(|error| error_mapper.status(&meta, &error))?;
                let gathered = Arc::clone(&union);
                let size = WorkLength::short_if(are_few && is_quick(&reader, &query));
                let added = size
                    .run_in(query.memory.work_pool(), move || {
                        add_block(&reader, &query, &BlockDeletes(deletes), &union)
                    })
                    .await;
                let added = added.map_err(|error| {
                    status(ErrorKind::Internal, format!("reading the index was aborted: {error}"))
                })?;
                self.blocks
                    .record_damage(&meta, added)
                    .map_err(|error| error_mapper.status(&meta, &error))?;
                check_size(gathered.lock().bytes(), bytes_max)
            }
        });
        listings.buffer_unordered(in_flight).try_collect::<()>().await?;
        let union =
            std::mem::replace(&mut *union.lock(), SortedUnion::new(0, entry_bytes, query.memory.empty()));
        Ok(union.into_values())
    }
}

fn add_labels(union: &Mutex<SortedUnion<String>>, labels: &BlockLabels) -> Result<(), BlockError> {
    Ok(union.lock().add(labels.iter(), |known, value| known.as_str().cmp(value), str::to_owned)?)
}

fn add_series(
    block: &BlockReader,
    query: &LabelQuery,
    deletions: &dyn BlockDeletions,
    union: &Mutex<SortedUnion<LabelSet>>,
) -> Result<(), BlockError> {
    let mut memory = query.memory.empty();
    let series =
        block.series_within(&query.selectors, &query.range, Some(query.limit), deletions, &mut memory)?;
    Ok(union.lock().add(series, LabelSet::cmp, |labels| labels)?)
}

/// Reserves the memory of the message that is made of a list.
fn reserve_response(list: &MemoryReservation) -> Result<MemoryReservation, Status> {
    list.beside(list.bytes()).map_err(|error| status(error.kind(), error.to_string()))
}

fn check_size(bytes: usize, bytes_max: usize) -> Result<(), Status> {
    if bytes <= bytes_max {
        return Ok(());
    }
    let message =
        format!("the answer takes {bytes} bytes, more than {bytes_max}: ask with a limit or a selector");
    Err(status(ErrorKind::LimitExceeded, message))
}
