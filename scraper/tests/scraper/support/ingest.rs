//! An ingester without heads: it accepts everything, assigns references, and records samples with their labels.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};

use batch::{AppendBatch, BatchOutcome, SeriesSlot};
use futures::{Stream, StreamExt};
use model::{LabelSet, MetricMetadata, SeriesRef};
use parking_lot::Mutex;
use proto::ingest::append_response::Result as AppendResult;
use proto::ingest::ingest_server::Ingest;
use proto::ingest::{AppendRequest, AppendResponse, DeleteRequest, DeleteResponse, Failure};
use proto::store::recent_samples_server::RecentSamples;
use proto::store::{SeriesTimes, TimesRequest, TimesResponse};
use tokio::sync::mpsc;
use tonic::{Request, Response, Status, Streaming};

use super::AppendedSample;

/// The series of one shard, by reference.
#[derive(Default)]
struct FakeShard {
    labels: Vec<LabelSet>,
    references: HashMap<LabelSet, SeriesRef>,
}

/// How appends fail.
#[derive(Default)]
pub(crate) struct AppendFaults {
    /// One bit for each shard without a leader.
    pub(crate) leaderless: AtomicU64,
    /// Whether the writers' memberships have ended.
    pub(crate) deposes: AtomicBool,
    /// Number of appends that failed.
    pub(crate) refused: AtomicUsize,
}

/// Says that an earlier scraper scraped every target at one time; 0 if none did.
#[derive(Default)]
pub(crate) struct EarlierScrapes {
    pub(crate) time_ms: AtomicI64,
}

#[tonic::async_trait]
impl RecentSamples for EarlierScrapes {
    async fn times(&self, request: Request<TimesRequest>) -> Result<Response<TimesResponse>, Status> {
        let time_ms = self.time_ms.load(Ordering::SeqCst);
        let mut series = Vec::new();
        for selector in request.into_inner().selectors {
            let labels = LabelSet::from_pairs(
                selector.matchers.into_iter().map(|matcher| (matcher.name, matcher.value)),
            );
            if time_ms > 0 && labels.get("__name__") == "up" {
                series
                    .push(SeriesTimes { labels: labels.as_bytes().to_vec().into(), times_ms: vec![time_ms] });
            }
        }
        Ok(Response::new(TimesResponse { series }))
    }
}

pub(crate) struct FakeIngest {
    inner: Arc<FakeIngestInner>,
}

struct FakeIngestInner {
    shards: Mutex<HashMap<u32, FakeShard>>,
    records: mpsc::UnboundedSender<AppendedSample>,
    metadata: mpsc::UnboundedSender<MetricMetadata>,
    faults: Arc<AppendFaults>,
}

impl FakeIngest {
    pub(crate) fn new(
        records: mpsc::UnboundedSender<AppendedSample>,
        metadata: mpsc::UnboundedSender<MetricMetadata>,
        faults: Arc<AppendFaults>,
    ) -> Self {
        Self { inner: Arc::new(FakeIngestInner { shards: Mutex::default(), records, metadata, faults }) }
    }
}

#[tonic::async_trait]
impl Ingest for FakeIngest {
    type AppendStream = Pin<Box<dyn Stream<Item = Result<AppendResponse, Status>> + Send>>;

    async fn append(
        &self,
        requests: Request<Streaming<AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let inner = self.inner.clone();
        let responses =
            requests.into_inner().map(move |request| request.map(|request| inner.respond(&request)));
        Ok(Response::new(Box::pin(responses)))
    }

    async fn delete(&self, _: Request<DeleteRequest>) -> Result<Response<DeleteResponse>, Status> {
        Err(Status::unimplemented("scrapers delete nothing"))
    }
}

impl FakeIngestInner {
    fn respond(&self, request: &AppendRequest) -> AppendResponse {
        let refused = if self.faults.deposes.load(Ordering::SeqCst) {
            Some(("conflict", "membership has ended"))
        } else {
            let is_leaderless = self.faults.leaderless.load(Ordering::SeqCst) >> request.shard & 1 == 1;
            is_leaderless.then_some(("not_leader", "an election is held"))
        };
        let result = match refused {
            Some((kind, message)) => {
                self.faults.refused.fetch_add(1, Ordering::SeqCst);
                AppendResult::Failure(Failure {
                    kind: kind.to_owned(),
                    message: message.to_owned(),
                    ..Failure::default()
                })
            }
            None => AppendResult::Outcome(self.apply(request).encode()),
        };
        AppendResponse { sequence: request.sequence, result: Some(result), refusals: Vec::new() }
    }

    fn apply(&self, request: &AppendRequest) -> BatchOutcome {
        let batch = AppendBatch::decode(&request.batch).expect("a valid batch");
        let mut shards = self.shards.lock();
        let shard = shards.entry(request.shard).or_default();
        let declared: Vec<SeriesRef> =
            batch.declared().iter().map(|labels| shard.reference(labels)).collect();
        for (position, sample) in batch.samples().iter().enumerate() {
            let reference = match sample.series {
                SeriesSlot::Ref(reference) => reference,
                SeriesSlot::Declared(index) => declared[index as usize],
            };
            let series = shard.labels[reference.0 as usize].to_string();
            let wide = batch.wide().iter().find(|wide| wide.position as usize == position);
            let histogram =
                wide.and_then(|wide| wide.histogram.as_ref()).map(|histogram| histogram.to_string());
            let time_ms = sample.time_ms;
            let value = sample.value;
            let node = request.node;
            let shard = request.shard;
            let record = AppendedSample { series, time_ms: time_ms.0, value, histogram, node, shard };
            // The test may have stopped listening.
            let _ = self.records.send(record);
        }
        for metadata in batch.metadata() {
            let _ = self.metadata.send(metadata.clone());
        }
        BatchOutcome {
            accepted: batch.samples().len() as u64,
            declared_refs: declared.into_iter().map(Some).collect(),
            ..BatchOutcome::default()
        }
    }
}

impl FakeShard {
    fn reference(&mut self, labels: &LabelSet) -> SeriesRef {
        let next = SeriesRef(self.labels.len() as u64);
        let reference = *self.references.entry(labels.clone()).or_insert(next);
        if reference == next {
            self.labels.push(labels.clone());
        }
        reference
    }
}
