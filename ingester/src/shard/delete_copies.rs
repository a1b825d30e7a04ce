//! Saves what a delete masks in a shard's heads as blocks, so that the delete can be cancelled. Runs at the shard's leader.
//!
//! 1. Copy the matching samples. If that fails, the delete is refused and nothing is masked.
//! 2. Propose the delete.
//! 3. Copy the series again that got samples in between. Only these samples cannot be restored if the leader dies here.
//!
//! A copy may hold samples that the delete spares, since they came just after it: a cancel then adds duplicates, which readers merge.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use block::{BlockError, BlockSeries, BlockSpec, MergedBlock};
use cluster::{ControlCommand, DeleteOrder, HistoryChange};
use head::{DeletedRanges, Head, HeadError, HeadSeries};
use model::{BlockId, BlockRange, Matcher, TimestampMs};
use object_store::ObjectStore;
use selection::ExternalLabels;
use session::{ClusterSession, KnownState, SessionError};
use tokio::sync::{Mutex, MutexGuard};
use tracing::info;
use xxhash_rust::xxh3::{xxh3_128, xxh3_128_with_seed};

use super::replica::ShardReplica;

/// Writes the copies of all shards that are led here.
pub(crate) struct DeleteCopier {
    session: Arc<ClusterSession>,
    objects: Arc<dyn ObjectStore>,
    spool_dir: PathBuf,
    /// One delete at a time: the catalogue must have the copies of one before the next is noted at the blocks.
    lock: Mutex<()>,
}

/// The copying for one delete in one shard.
pub(crate) struct DeleteCopy<'a> {
    copier: &'a DeleteCopier,
    replica: &'a ShardReplica,
    order: DeleteOrder,
    /// The main head and the late ones, each with what was copied from it.
    sources: Vec<(Arc<CopySource>, SampleCounts)>,
    /// Of the copier, and of the replica.
    _guards: [MutexGuard<'a, ()>; 2],
}

struct CopySource {
    head: Arc<Head>,
    order: DeleteOrder,
    /// What earlier deletes masked, which this one must not bring back.
    earlier: DeletedRanges,
}

/// How many samples of each series are copied, by a hash of its labels.
type SampleCounts = HashMap<u128, u64>;

/// Why a copy was not made.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CopyError {
    #[error("{0}")]
    Invalid(String),
    #[error("reading the head")]
    Head(#[from] HeadError),
    #[error("writing the block")]
    Block(#[from] BlockError),
    #[error("catalogue")]
    Catalogue(#[from] SessionError),
}

impl DeleteCopier {
    pub(crate) fn new(
        session: Arc<ClusterSession>,
        objects: Arc<dyn ObjectStore>,
        spool_dir: PathBuf,
    ) -> Self {
        Self { session, objects, spool_dir, lock: Mutex::new(()) }
    }

    /// Waits until earlier deletes are done; later ones wait until the result is dropped.
    pub(crate) async fn begin<'a>(&'a self, replica: &'a ShardReplica, order: DeleteOrder) -> DeleteCopy<'a> {
        let guards = [self.lock.lock().await, replica.copying.lock().await];
        let mut copy = DeleteCopy { copier: self, replica, order, sources: Vec::new(), _guards: guards };
        copy.add_heads(Head::deleted_ranges);
        copy
    }

    fn read_state(&self) -> Result<KnownState, CopyError> {
        self.session.known_state().map_err(|_| CopyError::Invalid("no control state yet".to_owned()))
    }

    async fn propose(&self, change: HistoryChange) -> Result<(), SessionError> {
        self.session.propose(&ControlCommand::ChangeHistory { change }).await.map(drop)
    }
}

impl DeleteCopy<'_> {
    /// Writes for each head a block of the matching series that have samples which are not copied yet, if there are any.
    pub(crate) async fn save(&mut self) -> Result<(), CopyError> {
        // A late head that was created meanwhile has no earlier delete.
        self.add_heads(|_| DeletedRanges::default());
        for index in 0..self.sources.len() {
            self.save_head(index).await?;
        }
        Ok(())
    }

    fn add_heads(&mut self, earlier: impl Fn(&Head) -> DeletedRanges) {
        let late = self.replica.late();
        for head in [self.replica.head()].into_iter().chain(late.heads().cloned()) {
            if !self.sources.iter().any(|(source, _)| Arc::ptr_eq(&source.head, &head)) {
                let source = CopySource { earlier: earlier(&head), head, order: self.order.clone() };
                self.sources.push((Arc::new(source), SampleCounts::new()));
            }
        }
    }

    async fn save_head(&mut self, index: usize) -> Result<(), CopyError> {
        let copier = self.copier;
        let Some(spec) = self.spec(index)? else { return Ok(()) };
        let source = Arc::clone(&self.sources[index].0);
        let spool_dir = copier.spool_dir.clone();
        let mut copied = std::mem::take(&mut self.sources[index].1);
        let build = move || source.build(&spec, &mut copied, &spool_dir).map(|built| (built, copied));
        let built =
            service::blocking(build).await.expect("building a block does not panic and is not cancelled");
        let (built, copied) = built?;
        self.sources[index].1 = copied;
        let meta = &built.meta;
        if meta.series == 0 {
            return Ok(());
        }
        let delete = self.order.id;
        let at_ms = TimestampMs::now();
        copier.propose(HistoryChange::ReserveCopy { block: meta.id, at_ms }).await?;
        block::upload_merged(copier.objects.as_ref(), &built).await?;
        copier.propose(HistoryChange::KeepCopy { delete, meta: Box::new(meta.clone()), at_ms }).await?;
        info!(%delete, shard = %meta.shard, block = %meta.id, series = meta.series, samples = meta.samples, "copied samples for undoing a delete");
        Ok(())
    }

    /// Describes the next copy; `None` if the head has no sample in the time of the delete.
    fn spec(&self, index: usize) -> Result<Option<BlockSpec>, CopyError> {
        let (source, copied) = &self.sources[index];
        let CopySource { head, order, .. } = &**source;
        let shard = self.replica.shard;
        let held = head.held_range().intersect(&order.range());
        if held.is_empty() {
            return Ok(None);
        }
        let state = self.copier.read_state()?;
        let settings = state.settings();
        let range = BlockRange::new(held.start, held.end.saturating_add(1));
        // Attempts differ in their content, so each needs a name of its own.
        let attempt =
            format!("{} {shard} {index} {} {} {}", settings.uuid, order.id, state.version, copied.len());
        let now_ms = TimestampMs::now();
        let hash = xxh3_128_with_seed(attempt.as_bytes(), now_ms.0 as u64);
        Ok(Some(BlockSpec {
            // Of samples with the same time, that of the lowest name counts: older blocks must keep theirs.
            id: BlockId((range.end.max(now_ms).0.max(0) as u128) << 80 | hash >> 48),
            shard,
            range,
            level: 0,
            // Like an import: queries read it beside the head, and every later delete concerns it.
            cut_index: 0,
            parents: Vec::new(),
            resolution_ms: 0,
            sort_range: model::SortRange::ALL,
            external_labels: settings.bootstrap_labels().clone(),
            metadata: Vec::new(),
        }))
    }
}

impl CopySource {
    fn build(
        &self,
        spec: &BlockSpec,
        copied: &mut SampleCounts,
        spool_dir: &std::path::Path,
    ) -> Result<MergedBlock, CopyError> {
        let of_order = session::labels_of_delete(&self.order);
        let external = of_order.unwrap_or_else(|| ExternalLabels::new(&spec.external_labels));
        let selectors = self.order.compile().map_err(|error| CopyError::Invalid(error.to_string()))?;
        let localized: Vec<Vec<Matcher>> =
            selectors.iter().map(|matchers| external.localize(matchers)).collect();
        let is_selected = |series: &HeadSeries| {
            let attached = external.attach(&series.labels);
            selectors.iter().any(|matchers| ExternalLabels::accepts(matchers, &attached))
        };
        let has_more = |series: &HeadSeries| {
            let samples = series.chunks.iter().map(|chunk| u64::from(chunk.samples)).sum();
            copied.insert(xxh3_128(series.labels.as_bytes()), samples) != Some(samples)
        };
        let mut damage = None;
        let matched = self.head.matched(&localized, spec.range.closed(), &self.earlier);
        let series = matched.map_while(|series| series.map_err(|error| damage = Some(error)).ok());
        let series = series.filter(is_selected).filter(has_more);
        let series = series.map(|HeadSeries { labels, chunks }| BlockSeries { labels, chunks });
        let built = block::build_in_files(spec, series, spool_dir)?;
        damage.map_or(Ok(built), |error| Err(error.into()))
    }
}
