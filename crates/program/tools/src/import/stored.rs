//! Reads at which times the cluster has each series: from its heads through the ingesters, and from its blocks in the bucket.
//!
//! Samples are decoded one series at a time, and only their runs are kept (see [`super::coverage`]).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use block::{BlockError, ObjectStoreReader, SelectLimits};
use chunk::{ChunkError, EncodedChunk};
use cluster::ControlState;
use model::labels::METRIC_NAME;
use model::{
    BlockRange, IntervalAggregate, LabelSet, MatchOp, Matcher, Samples, ShardId, TimeRange, TimestampMs,
};
use object_store::ObjectStore;
use proto::connect::MESSAGE_BYTES_MAX;
use proto::convert::matchers_to_wire;
use proto::frame::{WireChunk, read_frame};
use proto::store::scope::Of;
use proto::store::store_client::StoreClient;
use proto::store::{Consistency, Scope, SelectFrame, SelectRequest, ShardScope};
use selection::ExternalLabels;
use server::fatal::FatalError;
use storage::{QueryMemory, ResolutionRange};
use tonic::Status;

use super::coverage::{StoredCoverage, touched_intervals};
use crate::bucket_block::{BATCH_METRICS_MAX, BucketBlock, match_metrics, metric_batches};
use crate::contact::ClusterContact;

/// How much time of a block is in memory at once.
const SLICE_MS: i64 = 86_400_000;
/// How long an ingester may be silent.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// How often the heads are asked, and the pause in between: together they outlast an election.
const ATTEMPTS_MAX: u32 = 10;
const ATTEMPT_PAUSE: Duration = Duration::from_secs(1);

/// Why the times of stored samples are unknown.
#[derive(Debug, thiserror::Error)]
pub(super) enum StoredError {
    #[error("{0}")]
    Cluster(FatalError),
    #[error("no replica of shard {shard} answered ({failures})")]
    Shard { shard: ShardId, failures: String },
    #[error("the first ingester that answers lags behind the control group")]
    Behind,
    #[error(transparent)]
    Block(#[from] BlockError),
    #[error(transparent)]
    Chunk(#[from] ChunkError),
}

/// The samples of the cluster into which blocks are imported.
pub(super) struct StoredSamples {
    contact: ClusterContact,
    objects: Arc<ObjectStoreReader>,
}

/// What a reading covers.
pub(super) struct StoredScope {
    /// Of metric names; a series must match one.
    selectors: Vec<Vec<Matcher>>,
    /// The oldest version of the control state that may be read.
    version: u64,
}

impl StoredScope {
    pub(super) fn for_metrics<'a>(names: impl Iterator<Item = &'a str>, version: u64) -> Self {
        let names: Vec<&str> = names.collect::<BTreeSet<_>>().into_iter().collect();
        let selectors = names.chunks(BATCH_METRICS_MAX).map(|names| vec![match_metrics(names)]).collect();
        Self { selectors, version }
    }
}

/// One reading in progress.
struct CoverageBuilder {
    external: ExternalLabels,
    coverage: StoredCoverage,
}

impl StoredSamples {
    pub(super) fn new(contact: ClusterContact, objects: Arc<dyn ObjectStore>) -> Self {
        Self { contact, objects: Arc::new(ObjectStoreReader::new(objects)) }
    }

    /// Returns what the cluster has in a range now, without what was deleted.
    pub(super) async fn coverage(&self, range: TimeRange) -> Result<StoredCoverage, StoredError> {
        let all = Matcher::new(MatchOp::Regex, METRIC_NAME, ".*").expect("the pattern is valid");
        self.coverage_of(&StoredScope { selectors: vec![vec![all]], version: 0 }, range).await
    }

    /// Returns the same for some metrics.
    pub(super) async fn coverage_of(
        &self,
        scope: &StoredScope,
        range: TimeRange,
    ) -> Result<StoredCoverage, StoredError> {
        let mut attempts = 0;
        let (state, mut builder) = loop {
            // A head refuses a state that lacks a block which it has dropped, so each attempt takes a new one.
            let state = self.contact.state().await.map_err(StoredError::Cluster)?;
            attempts += 1;
            match self.read_heads(&state, scope, range).await {
                Ok(builder) => break (state, builder),
                Err(error) if attempts == ATTEMPTS_MAX => return Err(error),
                Err(_) => tokio::time::sleep(ATTEMPT_PAUSE).await,
            }
        };
        for chosen in selection::choose(state.catalogue.active(), range, ResolutionRange::default()) {
            let block = BucketBlock::open(Arc::clone(&self.objects), &state, chosen).await;
            builder.add_block(&block.map_err(StoredError::Cluster)?, scope, range).await?;
        }
        Ok(builder.coverage)
    }

    /// Asks every shard, since any of them may have late samples of the range.
    async fn read_heads(
        &self,
        state: &ControlState,
        scope: &StoredScope,
        range: TimeRange,
    ) -> Result<CoverageBuilder, StoredError> {
        if state.version < scope.version {
            return Err(StoredError::Behind);
        }
        let mut builder = CoverageBuilder {
            external: session::external_labels(state),
            coverage: StoredCoverage::default(),
        };
        for (shard, placement) in &state.shard_map.shards {
            // A shard that a split is still preparing has no samples.
            let Some(begun_ms) = state.shard_map.begun_ms(*shard) else { continue };
            'selectors: for matchers in &scope.selectors {
                let request = head_request(state, *shard, begun_ms, matchers, range);
                let mut failures = Vec::new();
                for address in placement.hosts().filter_map(|node| state.grpc_address(node)) {
                    // What a failed replica has sent stays: the next one only repeats it.
                    match self.read_replica(address, request.clone(), &mut builder).await {
                        Ok(()) => continue 'selectors,
                        Err(status) => failures.push(format!("{address}: {}", status.message())),
                    }
                }
                return Err(StoredError::Shard { shard: *shard, failures: failures.join("; ") });
            }
        }
        Ok(builder)
    }

    async fn read_replica(
        &self,
        address: &str,
        request: SelectRequest,
        builder: &mut CoverageBuilder,
    ) -> Result<(), Status> {
        let range = TimeRange::from_ms(request.start_ms, request.end_ms);
        let channel = self
            .contact
            .connector
            .channel(address)
            .map_err(|error| Status::invalid_argument(service::chain(&error)))?;
        let mut client = StoreClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let mut frames = in_time(client.select(request)).await?.into_inner();
        while let Some(frame) = in_time(frames.message()).await? {
            builder.add_frame(frame, range)?;
        }
        Ok(())
    }
}

impl CoverageBuilder {
    fn add_frame(&mut self, frame: SelectFrame, range: TimeRange) -> Result<(), Status> {
        for (labels, chunks) in read_frame(frame, chunk_from_wire).map_err(malformed)? {
            let labels = LabelSet::from_bytes(&labels).map_err(malformed)?;
            self.add_series(&labels, &chunks, range, 0).map_err(malformed)?;
        }
        Ok(())
    }

    async fn add_block(
        &mut self,
        block: &BucketBlock<'_>,
        scope: &StoredScope,
        range: TimeRange,
    ) -> Result<(), StoredError> {
        let resolution_ms = block.chosen.meta.resolution_ms;
        // The point of an interval may lie behind the part of it that is asked for.
        let range = touched_intervals(range.intersect(&block.chosen.range), resolution_ms);
        let range = range.intersect(&block.chosen.meta.range.closed());
        let limits = SelectLimits { series: usize::MAX, bytes: u64::MAX };
        let memory = QueryMemory::unlimited();
        for metrics in metric_batches(std::slice::from_ref(block), &scope.selectors)? {
            let matchers = [metrics];
            let mut start_ms = range.start;
            while start_ms <= range.end {
                let slice = BlockRange::window_of(start_ms, SLICE_MS).closed().intersect(&range);
                let select =
                    block.reader.select_within(&matchers, slice, IntervalAggregate::Average, limits, &memory);
                for series in select.await?.series {
                    let chunks = chunk::without(series.chunks, &block.erased_times(&series.labels))?;
                    self.add_series(&series.labels, &chunks, slice, resolution_ms)?;
                }
                start_ms = slice.end + 1;
            }
        }
        Ok(())
    }

    fn add_series(
        &mut self,
        stored: &LabelSet,
        chunks: &[EncodedChunk],
        range: TimeRange,
        resolution_ms: i64,
    ) -> Result<(), ChunkError> {
        let mut samples = Samples::default();
        chunk::read_merged(chunks, range.start, range.end, &mut samples)?;
        samples.remove_previous_totals();
        self.coverage.add(self.external.canonical(stored), &samples, resolution_ms);
        Ok(())
    }
}

/// Returns the request for the matching series of a shard that the blocks of a state lack.
fn head_request(
    state: &ControlState,
    shard: ShardId,
    begun_ms: TimestampMs,
    matchers: &[Matcher],
    range: TimeRange,
) -> SelectRequest {
    let scope = ShardScope {
        shard: shard.0,
        from_ms: state.catalogue.published_until_ms(shard).max(begun_ms).0,
        consistency: Consistency::Replica.into(),
        // No replica has seen this index, so none answers before it has confirmed that it is up to date.
        seen_index: u64::MAX,
        ..ShardScope::default()
    };
    SelectRequest {
        scope: Some(Scope {
            catalogue_version: state.version,
            of: Some(Of::Shard(scope)),
            for_rule: false,
            for_grafana_rule: false,
            small_series_max: 0,
        }),
        matchers: matchers_to_wire(matchers),
        start_ms: range.start.0,
        end_ms: range.end.0,
        series_limit: u32::MAX.into(),
        ..SelectRequest::default()
    }
}

fn chunk_from_wire(WireChunk { start_ms, end_ms, samples, data }: WireChunk) -> EncodedChunk {
    EncodedChunk { start_ms, end_ms, samples, data }
}

fn malformed(error: impl std::error::Error) -> Status {
    Status::data_loss(service::chain(&error))
}

async fn in_time<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, call).await;
    response.map_err(|_| Status::deadline_exceeded("no answer in time"))?
}
