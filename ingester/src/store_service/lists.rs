//! Lists label names, label values and series over the main and the late heads of some shards, within the memory of a query.

use std::ops::Deref;
use std::sync::Arc;

use futures::{Stream, StreamExt, TryStreamExt, stream};
use head::{Head, HeadError, LABEL_SET_OVERHEAD_BYTES, SelectionCache, SeriesList};
use model::{ErrorKind, Matcher, TimeRange};
use proto::connect::MESSAGE_BYTES_MAX;
use proto::store::{ListForm, SeriesResponse, StringsResponse};
use service::WorkLength;
use storage::{MemoryReservation, QueryMemory, ReaderClass, StorageError};
use tonic::Status;

use super::collect_served;
use super::work::{HeadTask, refuse_read, run_on_heads};
use crate::store_service::reads::HeadRead;

/// The most entries of lists that are merged on an async thread.
const INLINE_ENTRIES_MAX: usize = 2048;
/// Maximum size of a response that is not a stream: the message limit, less some room for its other fields.
const RESPONSE_BYTES_MAX: usize = MESSAGE_BYTES_MAX - (1 << 20);
/// The most that an entry of a response takes besides its own bytes.
const ENTRY_OVERHEAD_BYTES: usize = 4;
/// A response exists this many times at its peak: as a merged list, as a message, and encoded.
const RESPONSE_COPIES: usize = 3;

/// One request for a list.
pub(super) struct HeadListing {
    pub(super) reads: Vec<HeadRead>,
    pub(super) selections: Arc<SelectionCache>,
    pub(super) selectors: Arc<Vec<Vec<Matcher>>>,
    pub(super) range: TimeRange,
    pub(super) limit: Option<usize>,
    pub(super) form: ListForm,
    pub(super) memory: QueryMemory,
    pub(super) reader: ReaderClass,
}

impl HeadListing {
    /// Lists the names of labels.
    pub(super) async fn list_names(self) -> Result<StringsResponse, Status> {
        let Self { range, limit, .. } = self;
        let selectors = Arc::clone(&self.selectors);
        let tasks = self.plan_tasks(|head| head.lists_quickly(None, &self.selectors))?;
        let names =
            self.merge_lists(tasks, String::len, move |head, _| head.label_names(&selectors, range, limit));
        let (names, _memory) = names.await.map_err(|error| refuse_read(self.reader, &error))?;
        Ok(StringsResponse::new(&names, self.form, collect_served(&self.reads)))
    }

    /// Lists the values of one label.
    pub(super) async fn list_values(self, name: String) -> Result<StringsResponse, Status> {
        let Self { range, limit, .. } = self;
        let selectors = Arc::clone(&self.selectors);
        let selections = Arc::clone(&self.selections);
        let tasks = self.plan_tasks(|head| head.lists_quickly(Some(&name), &self.selectors))?;
        let values = self.merge_lists(tasks, String::len, move |head, memory| {
            selections.label_values(head, &name, &selectors, range, limit, memory)
        });
        let (values, _memory) = values.await.map_err(|error| refuse_read(self.reader, &error))?;
        Ok(StringsResponse::new(&values, self.form, collect_served(&self.reads)))
    }

    /// Lists series in one message, as queriers ask for them below cluster level 6.
    pub(super) async fn list_series(self) -> Result<SeriesResponse, Status> {
        let begin_list = self.series_lister();
        let series = self.merge_lists(
            self.plan_series_tasks()?,
            |labels: &model::LabelSet| labels.as_bytes().len(),
            move |head, memory| {
                let mut sets = Vec::new();
                let mut bytes = 0;
                for labels in begin_list(head)? {
                    bytes += labels.as_bytes().len() + LABEL_SET_OVERHEAD_BYTES;
                    memory.grow_to(bytes as u64)?;
                    sets.push(labels);
                }
                Ok(sets)
            },
        );
        let (series, _memory) = series.await.map_err(|error| refuse_read(self.reader, &error))?;
        Ok(SeriesResponse::new(&series, self.form, collect_served(&self.reads)))
    }

    /// Lists series in frames, one head after the other. A frame is built when the reader has taken the one before it.
    pub(super) fn stream_series(self) -> Result<impl Stream<Item = Result<SeriesResponse, Status>>, Status> {
        let tasks = self.plan_series_tasks()?;
        let begin_list = Arc::new(self.series_lister());
        let Self { reads, reader, .. } = self;
        let lists = stream::iter(tasks).then(move |task| {
            let begin_list = Arc::clone(&begin_list);
            async move { Ok::<_, StorageError>(stream_frames(task.run(move |head| begin_list(head)).await?)) }
        });
        let last = stream::once(async move {
            Ok(SeriesResponse { served: collect_served(&reads), ..SeriesResponse::default() })
        });
        Ok(lists.try_flatten().map_err(move |error| refuse_read(reader, &error)).chain(last))
    }

    /// Returns the function that begins the list of one head's series.
    fn series_lister(&self) -> impl Fn(&Head) -> Result<SeriesList, HeadError> + Send + Sync + use<> {
        let Self { range, limit, .. } = *self;
        let selectors = Arc::clone(&self.selectors);
        let selections = Arc::clone(&self.selections);
        let memory = self.memory.clone();
        move |head| selections.series(head, &selectors, range, limit, &memory)
    }

    fn plan_series_tasks(&self) -> Result<Vec<HeadTask>, Status> {
        self.plan_tasks(|head| matches!(self.selectors.as_slice(), [only] if head.selects_quickly(only)))
    }

    /// Returns the heads to list: each main head, and the late heads that may have samples in the range.
    fn plan_tasks(&self, is_quick: impl Fn(&Head) -> bool) -> Result<Vec<HeadTask>, Status> {
        let mut tasks = Vec::with_capacity(self.reads.len());
        for read in &self.reads {
            let size = WorkLength::short_if(is_quick(&read.head));
            tasks.push(HeadTask {
                head: Arc::clone(&read.head),
                from_ms: read.from_ms,
                size,
                pool: self.reader.work_pool(),
            });
            let late_heads = read.late_heads(self.range)?;
            tasks.extend(late_heads.iter().map(|head| HeadTask::for_all_samples(head, self.reader)));
        }
        Ok(tasks)
    }

    /// Lists each head, and merges the lists into a sorted one. The reservation covers it and the response that is made of it.
    async fn merge_lists<T, L>(
        &self,
        tasks: Vec<HeadTask>,
        entry_bytes: fn(&T) -> usize,
        list_head: impl Fn(&Head, &mut MemoryReservation) -> Result<L, HeadError> + Send + Sync + 'static,
    ) -> Result<(L, MemoryReservation), StorageError>
    where
        T: Clone + Ord + 'static,
        L: Deref<Target = [T]> + From<Vec<T>> + Send + 'static,
    {
        let memory = self.memory.clone();
        let parts = run_on_heads(tasks, move |head| {
            let mut reservation = memory.empty();
            Ok((list_head(head, &mut reservation)?, reservation))
        });
        let (lists, _reservations): (Vec<L>, Vec<MemoryReservation>) = parts.await?.into_iter().unzip();
        let size =
            WorkLength::short_if(lists.iter().map(|list| list.len()).sum::<usize>() <= INLINE_ENTRIES_MAX);
        let limit = self.limit.unwrap_or(usize::MAX);
        let memory = self.memory.clone();
        let merged = size
            .run_in(self.reader.work_pool(), move || merge_sorted(lists, limit, entry_bytes, &memory))
            .await;
        merged
            .map_err(|panic| StorageError::with_source(ErrorKind::Internal, "merging lists failed", panic))?
    }
}

/// Merges sorted lists into their first `limit` entries, and reserves the memory of a response with them.
fn merge_sorted<T: Clone + Ord, L: Deref<Target = [T]> + From<Vec<T>>>(
    mut lists: Vec<L>,
    limit: usize,
    entry_bytes: fn(&T) -> usize,
    memory: &QueryMemory,
) -> Result<(L, MemoryReservation), StorageError> {
    // Most values of a label are in every shard.
    lists.dedup_by(|next, last| **next == **last);
    if let [only] = lists.as_slice() {
        let reservation = reserve_response(only.iter().map(entry_bytes), memory)?;
        return Ok((lists.remove(0), reservation));
    }
    let mut entries: Vec<&T> = lists.iter().flat_map(|list| list.iter()).collect();
    entries.sort();
    entries.dedup();
    entries.truncate(limit);
    let reservation = reserve_response(entries.iter().copied().map(entry_bytes), memory)?;
    Ok((L::from(entries.into_iter().cloned().collect::<Vec<T>>()), reservation))
}

/// Reserves the memory of a response with entries of these sizes, if it fits into one message.
pub(super) fn reserve_response(
    sizes: impl Iterator<Item = usize>,
    memory: &QueryMemory,
) -> Result<MemoryReservation, StorageError> {
    let bytes: usize = sizes.map(|bytes| bytes + ENTRY_OVERHEAD_BYTES).sum();
    if bytes > RESPONSE_BYTES_MAX {
        let text = format!(
            "the answer takes {bytes} bytes, more than {RESPONSE_BYTES_MAX}: ask with a limit or a selector"
        );
        return Err(StorageError::new(ErrorKind::LimitExceeded, text));
    }
    Ok(memory.reserve((bytes * RESPONSE_COPIES) as u64)?)
}

/// Returns the frames of one head's list. Building one takes about a millisecond, so it happens in place.
fn stream_frames(mut list: SeriesList) -> impl Stream<Item = Result<SeriesResponse, StorageError>> {
    stream::iter(std::iter::from_fn(move || SeriesResponse::next_frame(&mut list).map(Ok)))
}
