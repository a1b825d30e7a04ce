//! `Series`: selected series with their samples in Prometheus's chunks.
//!
//! - Series come in the order of the labels that they are sent with: a Querier merges stores without sorting again.
//! - Chunks of one series never overlap. Overlapping ones count as another replica, whose samples are dropped.
//! - Samples are sent in the field `raw`, also for downsampled intervals: which aggregate is wanted is known from the request, and
//!   a Querier accepts `raw` for every aggregate.

use std::collections::BTreeSet;
use std::sync::Arc;

use access::Caller;
use futures::TryStreamExt as _;
use model::{ErrorKind, IntervalAggregate, LabelSet, Samples, TimeRange};
use proto::error::status;
use proto::thanos::series_response::Result as Content;
use proto::thanos::{Aggr, AggrChunk, Chunk, Series, SeriesBatch, SeriesRequest, SeriesResponse, ShardInfo};
use storage::{
    LabelRequest, Queryable, ResolutionRange, SelectRequest, SeriesSamples, SeriesSet, StorageError,
    WantedSamples,
};
use tonic::Status;
use xxhash_rust::xxh64::xxh64;

use super::{MessageStream, ThanosServices, completeness, matchers, refuse, wire_labels};

/// Samples per chunk: Thanos's limits count every chunk as this many.
const CHUNK_SAMPLES: usize = 120;
/// A message is sent once it holds this many bytes of chunks and labels.
const MESSAGE_BYTES: usize = 1 << 20;
const COARSER_THAN_REQUESTED: &str =
    "the result is approximate: only downsampled data is left of a part of its time";

/// Series ready to send: without replica labels, and only those of the requested shard.
struct SentSeries {
    /// Samples are `None` when only labels are wanted.
    series: Vec<(LabelSet, Option<SeriesSamples>)>,
    warnings: Vec<String>,
    /// Holds the memory of the samples until they are sent.
    _held: SeriesSet,
}

/// Answers the call `Series` of Thanos's StoreAPI.
pub(super) async fn series(
    store: &ThanosServices,
    caller: &Caller,
    request: SeriesRequest,
) -> Result<MessageStream<SeriesResponse>, Status> {
    let selected = select(store, caller, &request).await?;
    let range = TimeRange::from_ms(request.min_time, request.max_time);
    let batch_series = usize::try_from(request.response_batch_size).unwrap_or(0);
    let mut packer = SeriesPacker { batch_series, ..SeriesPacker::default() };
    for warning in &selected.warnings {
        packer.message(Content::Warning(warning.clone()));
    }
    let parts = (0..selected.series.len() + 1).map(move |at| packer.pack(&selected, at, range));
    let messages = response_body::streamed(parts, message_bytes);
    Ok(Box::pin(messages.map_err(|error| status(error.kind, error.to_string()))))
}

async fn select(
    store: &ThanosServices,
    caller: &Caller,
    request: &SeriesRequest,
) -> Result<SentSeries, Status> {
    let matchers = matchers(&request.matchers).await?;
    if matchers.is_empty() {
        return Err(status(ErrorKind::Invalid, "no matchers specified"));
    }
    let allowed = store.queries.check_matchers_not_blocked(&matchers, caller);
    allowed.map_err(|refusal| status(refusal.kind(), refusal.to_string()))?;
    let range = TimeRange::from_ms(request.min_time, request.max_time);
    let (aggregate, resolution) = wanted_intervals(request);
    let wanted = SelectRequest {
        matchers: matchers.clone(),
        range,
        wanted: WantedSamples::All,
        steps: 1,
        aggregate,
        resolution,
        series_limit: None,
        summaries: None,
    };
    let listed = LabelRequest { selectors: vec![matchers], range, limit: None };
    if !request.skip_chunks {
        store.queries.note_usage(caller, "Thanos query", [&wanted.matchers]);
    }
    let memory = store.queries.memory_of(caller);
    let run = |data: Arc<dyn Queryable>| {
        let wanted = &wanted;
        let listed = &listed;
        let memory = &memory;
        async move {
            if request.skip_chunks {
                let found = data.series(listed).await?;
                return Ok((found.values, SeriesSet::default(), found.warnings));
            }
            let mut set = data.select(wanted, memory).await?;
            let mut warnings = std::mem::take(&mut set.warnings);
            warnings.extend(data.warnings());
            if set.coarse.is_some_and(|intervals| intervals.resolution_ms > resolution.preferred_ms) {
                warnings.push(COARSER_THAN_REQUESTED.to_owned());
            }
            Ok((Vec::new(), set, warnings))
        }
    };
    let completeness = completeness(request.partial_response_disabled, request.partial_response_strategy());
    let read = store.queries.read_own(caller, completeness, run).await;
    let (labels, held, warnings) = read.map_err(|error| refuse(&error))?;
    let with_samples = held.series.iter().map(|series| (series.labels.clone(), Some(series.samples.clone())));
    let mut series: Vec<_> = labels.into_iter().map(|labels| (labels, None)).chain(with_samples).collect();
    if !request.without_replica_labels.is_empty() {
        let dropped: BTreeSet<&str> = request.without_replica_labels.iter().map(String::as_str).collect();
        series.iter_mut().for_each(|(labels, _)| *labels = labels.filtered(|name| !dropped.contains(name)));
        series.sort_by(|(a, _), (b, _)| a.cmp(b));
    }
    if let Some(shard) = request.shard_info.as_ref().filter(|shard| shard.total_shards > 0) {
        let counted: BTreeSet<&str> = shard.labels.iter().map(String::as_str).collect();
        series.retain(|(labels, _)| is_in_shard(labels, shard, &counted));
    }
    if let Ok(limit @ 1..) = usize::try_from(request.limit) {
        series.truncate(limit);
    }
    // A Querier that aborts would fail on warnings, although the response is complete.
    let warnings = if completeness == api::Completeness::Exact { Vec::new() } else { warnings };
    Ok(SentSeries { series, warnings, _held: held })
}

/// Returns which value of downsampled intervals stands for their samples, and how long intervals may be.
fn wanted_intervals(request: &SeriesRequest) -> (IntervalAggregate, ResolutionRange) {
    let aggregates: Vec<Aggr> = request.aggregates().collect();
    let aggregate = match aggregates.as_slice() {
        [Aggr::Min] => IntervalAggregate::Min,
        [Aggr::Max] => IntervalAggregate::Max,
        [Aggr::Sum] => IntervalAggregate::Sum,
        [Aggr::Counter] => IntervalAggregate::Counter,
        _ => IntervalAggregate::Last,
    };
    // Counts use raw samples, since `raw` cannot say how many samples a value represents.
    let preferred_ms = if aggregates == [Aggr::Count] { 0 } else { request.max_resolution_window.max(0) };
    (aggregate, ResolutionRange { preferred_ms, ..ResolutionRange::default() })
}

/// Returns whether a series is in the requested shard. The hash is Thanos's: series that are aggregated together have to be in
/// one shard, whichever store they come from.
fn is_in_shard(labels: &LabelSet, shard: &ShardInfo, listed: &BTreeSet<&str>) -> bool {
    let mut bytes = Vec::new();
    for (name, value) in labels.iter().filter(|(name, _)| listed.contains(name) == shard.by) {
        for part in [name, value] {
            bytes.extend_from_slice(part.as_bytes());
            bytes.push(0xFF);
        }
    }
    xxh64(&bytes, 0) % shard.total_shards.unsigned_abs() == shard.shard_index.unsigned_abs()
}

fn message_bytes(message: &SeriesResponse) -> usize {
    match &message.result {
        Some(Content::Series(series)) => series_bytes(series),
        Some(Content::Batch(batch)) => batch.series.iter().map(series_bytes).sum(),
        _ => 0,
    }
}

/// Returns the size of a series' labels and chunks.
fn series_bytes(series: &Series) -> usize {
    let labels = series.labels.iter().map(|label| label.name.len() + label.value.len());
    labels.chain(series.chunks.iter().flat_map(|chunk| &chunk.raw).map(|raw| raw.data.len())).sum()
}

/// Packs series into messages: one per message, or in batches if the caller accepts them.
#[derive(Default)]
struct SeriesPacker {
    /// The maximum number of series per message; below 2 there are no batches.
    batch_series: usize,
    batch: Vec<Series>,
    /// The size of the batch's chunks and labels.
    bytes: usize,
    complete: Vec<SeriesResponse>,
    /// A buffer that all series share.
    samples: Samples,
}

impl SeriesPacker {
    /// Adds the series at an index, or ends the last batch if there is none. Returns the messages that are complete.
    fn pack(
        &mut self,
        selected: &SentSeries,
        at: usize,
        range: TimeRange,
    ) -> Result<Vec<SeriesResponse>, StorageError> {
        match selected.series.get(at) {
            Some((labels, Some(source))) => {
                self.samples.truncate(0);
                source.read(range, &mut self.samples)?;
                self.samples.remove_previous_totals();
                self.encode_samples(labels);
            }
            Some((labels, None)) => self.series(Series { labels: wire_labels(labels), chunks: Vec::new() }),
            None => self.flush(),
        }
        Ok(std::mem::take(&mut self.complete))
    }

    fn encode_samples(&mut self, labels: &LabelSet) {
        let mut chunks = Vec::new();
        let mut bytes = 0;
        for run in tsdb::runs(&self.samples, CHUNK_SAMPLES) {
            let encoded = tsdb::encode(&self.samples, run);
            bytes += encoded.data.len();
            let raw = Chunk { r#type: i32::from(encoded.encoding.code()) - 1, data: encoded.data };
            let (min_time, max_time) = encoded.range_ms;
            chunks.push(AggrChunk {
                min_time: min_time.0,
                max_time: max_time.0,
                raw: Some(raw),
                ..AggrChunk::default()
            });
            if bytes >= MESSAGE_BYTES {
                let chunks = std::mem::take(&mut chunks);
                self.series(Series { labels: wire_labels(labels), chunks });
                bytes = 0;
            }
        }
        if !chunks.is_empty() {
            self.series(Series { labels: wire_labels(labels), chunks });
        }
    }

    fn series(&mut self, series: Series) {
        if self.batch_series < 2 {
            return self.message(Content::Series(series));
        }
        self.bytes += series_bytes(&series);
        self.batch.push(series);
        if self.batch.len() >= self.batch_series || self.bytes >= MESSAGE_BYTES {
            self.flush();
        }
    }

    fn flush(&mut self) {
        self.bytes = 0;
        let series = std::mem::take(&mut self.batch);
        if !series.is_empty() {
            self.message(Content::Batch(SeriesBatch { series }));
        }
    }

    fn message(&mut self, content: Content) {
        self.complete.push(SeriesResponse { result: Some(content) });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_series_is_in_one_shard_and_those_of_a_group_are_together() {
        let series = |pod: usize, job: &str| {
            LabelSet::from_pairs([("__name__", "up"), ("job", job), ("pod", &format!("pod-{pod}"))])
        };
        let shard_of = |labels: &LabelSet, by: bool, names: &[&str]| {
            let listed: BTreeSet<&str> = names.iter().copied().collect();
            let holds = |index: i64| {
                let shard = ShardInfo { shard_index: index, total_shards: 4, by, labels: Vec::new() };
                is_in_shard(labels, &shard, &listed)
            };
            let shards: Vec<i64> = (0..4).filter(|index| holds(*index)).collect();
            assert_eq!(shards.len(), 1, "{labels} is in {shards:?}");
            shards[0]
        };
        let of_pods: BTreeSet<i64> =
            (0..50).map(|pod| shard_of(&series(pod, "a"), false, &["job"])).collect();
        assert_eq!(of_pods.len(), 4, "pods are spread");
        for pod in 1..50 {
            let first = series(0, "a");
            let other = series(pod, "a");
            assert_eq!(shard_of(&first, true, &["job"]), shard_of(&other, true, &["job"]));
            assert_eq!(shard_of(&first, false, &["pod"]), shard_of(&other, false, &["pod"]));
        }
    }

    #[test]
    fn the_hash_is_that_of_thanos() {
        // XXH64 of job, 0xFF, a, 0xFF, pod, 0xFF, x, 0xFF by another implementation.
        let labels = LabelSet::from_pairs([("__name__", "up"), ("job", "a"), ("pod", "x")]);
        let shard =
            |index| ShardInfo { shard_index: index, total_shards: 1_000_003, by: true, labels: Vec::new() };
        let listed = BTreeSet::from(["job", "pod"]);
        assert!(is_in_shard(&labels, &shard(543_572), &listed));
    }

    #[test]
    fn labels_alone_fill_a_batch() {
        let mut packer = SeriesPacker { batch_series: usize::MAX, ..SeriesPacker::default() };
        let labels = LabelSet::from_pairs([("a", "b".repeat(MESSAGE_BYTES / 2))]);
        let selected =
            SentSeries { series: vec![(labels, None); 5], warnings: Vec::new(), _held: SeriesSet::default() };
        let messages = (0..=5).flat_map(|at| packer.pack(&selected, at, TimeRange::from_ms(0, 0)).unwrap());
        let sizes = messages.map(|message| match message.result {
            Some(Content::Batch(batch)) => batch.series.len(),
            _ => 0,
        });
        assert_eq!(sizes.collect::<Vec<_>>(), [2, 2, 1]);
    }
}
