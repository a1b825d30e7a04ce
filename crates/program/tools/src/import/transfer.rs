//! Imports the units of a plan one after the other: fetches their foreign blocks, and makes, uploads and commits their own.
//! A dry run only finds what they would leave out.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use block::{BlockError, SplitLimits};
use cluster::{ControlState, ImportUnit};
use futures::{StreamExt as _, TryStreamExt as _};
use model::BlockMeta;
use object_store::ObjectStore;
use selection::{DeleteSet, SeriesDelete};
use server::fatal::FatalError;
use tsdb::TsdbBlock;

use super::control::{ClaimResult, ImportSession};
use super::coverage::{ImportOverlap, StoredCoverage};
use super::make::{MakeError, OpenUnit};
use super::outputs::OutputPart;
use super::source::{BlockSource, OpenedBlock};
use super::stop;
use super::stored::StoredSamples;
use super::units::PlannedUnit;
use super::work::ImportWork;
use crate::progress::{Progress, short};
use crate::tools::table::time;

/// Why a unit, or everything, is not imported.
enum ImportError {
    Unit(String),
    Stop(FatalError),
}

impl From<MakeError> for ImportError {
    fn from(error: MakeError) -> Self {
        Self::Unit(service::chain(&error))
    }
}

impl From<FatalError> for ImportError {
    fn from(error: FatalError) -> Self {
        Self::Stop(error)
    }
}

/// Where the units go.
#[derive(Clone, Copy)]
pub(super) enum Destination<'a> {
    /// Nowhere: they are only compared with the cluster, whose state this is.
    DryRun(&'a ControlState),
    Cluster(&'a ImportSession, &'a Arc<dyn ObjectStore>),
}

/// What becomes of the samples that were deleted in the cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PastDeletes {
    Applied,
    Ignored,
}

/// An import in progress.
pub(super) struct UnitTransfer<'a> {
    source: &'a BlockSource,
    work: &'a ImportWork,
    /// `None` if samples are imported whatever the cluster has.
    stored: Option<&'a StoredSamples>,
    deletes: PastDeletes,
    /// The foreign blocks that this unit or a later one reads, by their position.
    opened: BTreeMap<usize, (Arc<TsdbBlock>, OpenedBlock)>,
    progress: Arc<Progress>,
    tally: ImportTally,
    overlap: ImportOverlap,
}

impl<'a> UnitTransfer<'a> {
    pub(super) fn new(
        source: &'a BlockSource,
        work: &'a ImportWork,
        stored: Option<&'a StoredSamples>,
        deletes: PastDeletes,
    ) -> Self {
        let total = work.open_units().map(|planned| planned.samples).sum();
        Self {
            source,
            work,
            stored,
            deletes,
            opened: BTreeMap::new(),
            progress: Arc::new(Progress::for_samples(total)),
            tally: ImportTally::default(),
            overlap: ImportOverlap::default(),
        }
    }

    /// Has the cluster forget that the units were imported: all before the first is made, so that a plain import resumes.
    pub(super) async fn forget(&self, importer: &ImportSession) -> Result<(), FatalError> {
        let units: Vec<ImportUnit> = self.work.open_units().map(|planned| planned.unit.clone()).collect();
        let forgotten = importer.forget(&units).await;
        forgotten.map_err(|error| FatalError::from_error("forgetting earlier imports", &error))
    }

    /// Goes through all open units, and prints what was left out; returns how many failed.
    pub(super) async fn all(&mut self, destination: Destination<'_>) -> Result<usize, FatalError> {
        let outcome = self.each_unit(destination).await;
        self.progress.finish();
        for line in self.overlap.describe().into_iter().chain(self.overlap.describe_deleted()) {
            println!("{line}");
        }
        outcome
    }

    async fn each_unit(&mut self, destination: Destination<'_>) -> Result<usize, FatalError> {
        let work = self.work;
        let units = || work.open_units().enumerate();
        let last_reader: BTreeMap<usize, usize> = units()
            .flat_map(|(number, planned)| planned.blocks.iter().map(move |at| (*at, number)))
            .collect();
        let mut failed = 0;
        for (number, planned) in units() {
            let done = match destination {
                Destination::DryRun(state) => self.compare_unit(planned, state).await,
                Destination::Cluster(importer, objects) => self.import_unit(planned, importer, objects).await,
            };
            self.opened.retain(|at, _| last_reader[at] > number);
            match done {
                Ok(()) => {}
                Err(ImportError::Unit(reason)) => {
                    self.progress
                        .suspend(|| eprintln!("{} is not imported: {reason}", work.describe(planned)));
                    failed += 1;
                }
                Err(ImportError::Stop(error)) => return Err(error),
            }
        }
        Ok(failed)
    }

    /// Returns one line about all that was imported.
    pub(super) fn summary(&self) -> String {
        self.tally.summary(self.progress.elapsed().as_secs_f64())
    }

    async fn open(&mut self, at: usize) -> Result<Arc<TsdbBlock>, ImportError> {
        if let Some((block, _)) = self.opened.get(&at) {
            return Ok(Arc::clone(block));
        }
        let fetched = self.source.open_block(&self.work.blocks[at]).await;
        let fetched = fetched.map_err(|error| ImportError::Unit(service::chain(&*error)))?;
        let dir = fetched.dir.clone();
        let block = blocking(move || Ok(Arc::new(TsdbBlock::open(&dir)?))).await?;
        self.tally.sources += 1;
        self.tally.bytes_before += block.size_bytes();
        self.opened.insert(at, (Arc::clone(&block), fetched));
        Ok(block)
    }

    /// Reads what the cluster has in a unit's time. Not beyond it: the next unit continues the same series without a margin.
    async fn coverage(&self, planned: &PlannedUnit) -> Result<StoredCoverage, FatalError> {
        let Some(stored) = self.stored else { return Ok(StoredCoverage::default()) };
        let coverage = stored.coverage(planned.unit.range.closed()).await;
        coverage.map_err(|error| stop("reading which samples the cluster has", &error))
    }

    /// Returns the deletes of a unit's time, cut to that time.
    fn find_deletes(&self, planned: &PlannedUnit, state: &ControlState) -> Result<DeleteSet, FatalError> {
        let range = planned.unit.range;
        let mut deletes = Vec::new();
        for order in state.catalogue.past_deletes() {
            if self.deletes == PastDeletes::Applied && range.overlaps(&order.range()) {
                let delete = session::compile_delete(state, &order)
                    .map_err(|error| stop("reading a delete", &error))?;
                deletes.push(Arc::new(SeriesDelete {
                    range: delete.range.intersect(&range.closed()),
                    ..delete
                }));
            }
        }
        Ok(DeleteSet::new(deletes))
    }

    async fn open_unit(
        &mut self,
        planned: &PlannedUnit,
        stored: StoredCoverage,
        state: &ControlState,
    ) -> Result<Arc<OpenUnit>, ImportError> {
        let mut inputs = Vec::new();
        for at in &planned.blocks {
            inputs.push(self.open(*at).await?);
        }
        Ok(Arc::new(OpenUnit {
            planned: planned.clone(),
            inputs,
            stored,
            deletes: self.find_deletes(planned, state)?,
        }))
    }

    async fn compare_unit(&mut self, planned: &PlannedUnit, state: &ControlState) -> Result<(), ImportError> {
        let stored = self.coverage(planned).await?;
        // Most units lie before the cluster's first sample, and need not be fetched.
        if !stored.is_empty() || !self.find_deletes(planned, state)?.is_empty() {
            let unit = self.open_unit(planned, stored, state).await?;
            for part in divide(&unit, state).await? {
                let unit = Arc::clone(&unit);
                self.overlap.add(blocking(move || unit.find_overlap(&part)).await?);
            }
        }
        self.progress.add(planned.samples, &format!("at {}", time(planned.unit.range.start)));
        Ok(())
    }

    async fn import_unit(
        &mut self,
        planned: &PlannedUnit,
        importer: &ImportSession,
        objects: &Arc<dyn ObjectStore>,
    ) -> Result<(), ImportError> {
        let stored = self.coverage(planned).await?;
        let unit = self.open_unit(planned, stored, &importer.state()).await?;
        let state = importer.state();
        let parts = divide(&unit, &state).await?;
        let claimed = importer.claim(&planned.unit, parts.len().max(1) as u32).await;
        let (epoch, ids) = match claimed.map_err(|error| stop("claiming a part", &error))? {
            ClaimResult::Done => return Ok(()),
            ClaimResult::Ours(epoch, ids) => (epoch, ids),
        };
        let settings = state.settings.as_ref().expect("only a founded cluster has a plan");
        let samples_per_series =
            planned.samples / parts.iter().map(OutputPart::series_count).sum::<usize>().max(1) as u64;
        let made = parts.into_iter().zip(ids).map(|(part, id)| {
            let unit = Arc::clone(&unit);
            let settings = settings.clone();
            let progress = Arc::clone(&self.progress);
            let what = format!("at {}", time(planned.unit.range.start));
            let on_read = move |series: usize| progress.add(series as u64 * samples_per_series, &what);
            async move {
                let (built, overlap) = blocking(move || unit.build(&part, id, &settings, on_read)).await?;
                let Some(built) = built else { return Ok((None, overlap)) };
                let uploaded = block::upload_merged(objects.as_ref(), &built).await;
                uploaded.map_err(|error: BlockError| stop("uploading", &error))?;
                Ok::<_, ImportError>((Some(built.meta), overlap))
            }
        });
        let together = std::thread::available_parallelism().map_or(1, usize::from);
        let (made, overlaps): (Vec<Option<BlockMeta>>, Vec<ImportOverlap>) =
            futures::stream::iter(made).buffered(together).try_collect().await?;
        let blocks: Vec<BlockMeta> = made.into_iter().flatten().collect();
        let tally = self.tally.with(&blocks);
        let committed = importer.commit(&planned.unit, epoch, blocks).await;
        committed.map_err(|error| stop("publishing", &error))?;
        self.tally = tally;
        overlaps.into_iter().for_each(|overlap| self.overlap.add(overlap));
        Ok(())
    }
}

async fn divide(unit: &Arc<OpenUnit>, state: &ControlState) -> Result<Vec<OutputPart>, ImportError> {
    let unit = Arc::clone(unit);
    let shards = Arc::clone(&state.shard_map);
    blocking(move || unit.divide(&shards, SplitLimits::DEFAULT)).await
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, MakeError> + Send + 'static,
) -> Result<T, ImportError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| ImportError::Unit(format!("read task failed: {error}")))?.map_err(ImportError::from)
}

/// The totals of an import.
#[derive(Clone, Copy, Debug, Default)]
struct ImportTally {
    sources: u64,
    blocks: u64,
    series: u64,
    samples: u64,
    bytes_before: u64,
    bytes_after: u64,
}

impl ImportTally {
    fn with(self, blocks: &[BlockMeta]) -> Self {
        let sum = |of: fn(&BlockMeta) -> u64| blocks.iter().map(of).sum::<u64>();
        Self {
            blocks: self.blocks + blocks.len() as u64,
            series: self.series + sum(|meta| meta.series),
            samples: self.samples + sum(|meta| meta.samples),
            bytes_after: self.bytes_after
                + sum(|meta| meta.series_object.size_bytes + meta.chunks_object.size_bytes),
            ..self
        }
    }

    fn summary(&self, seconds: f64) -> String {
        let mut text = format!(
            "imported {} blocks as {}: {} series, {} samples, {} bytes before, {} after, in {seconds:.1} s",
            self.sources, self.blocks, self.series, self.samples, self.bytes_before, self.bytes_after
        );
        let samples = self.samples as f64 / seconds.max(1e-3);
        let bytes = self.bytes_before as f64 / seconds.max(1e-3);
        // Writing to a `String` does not fail.
        let _ = write!(text, " ({} samples/s, {:.1} MB/s)", short(samples), bytes / 1e6);
        text
    }
}
