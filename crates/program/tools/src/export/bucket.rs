//! `norn export parquet`: the samples of a bucket as one table, without a running cluster.
//!
//! 1. The newest manifest says which blocks are active, and which deletes concern them.
//! 2. Blocks are chosen as for a query that prefers raw samples, so each time is written once, at its finest resolution.
//! 3. Blocks that overlap are read together, some metrics at a time; [`super::rows`] merges them series by series.
//!
//! A column for each label takes one more pass over the blocks' indexes, since a Parquet file begins with its columns fixed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use block::{BlockReader, ObjectStoreReader, SelectLimits};
use cluster::ControlState;
use ingester::bootstrap::{self, BucketState};
use model::{LabelSet, Matcher, ShardId, TimeRange, TimestampMs};
use object_store::ObjectStore;
use sample_table::TableLayout;
use selection::{ChosenBlock, ExternalLabels, choose};
use server::fatal::FatalError;
use storage::{QueryMemory, ResolutionRange};

use super::rows::{SeriesChunks, aggregates_of};
use super::table_file::TableFile;
use crate::bucket_block::{BucketBlock, metric_batches};
use crate::cli::{BlockSourceFlags, ExportTableFlags, LabelsLayout};
use crate::progress::Progress;
use crate::tools::table::time;
use crate::tools::{self, EarlyStop, open_objects};

/// Writes the table.
///
/// # Errors
/// One line: the bucket has no manifest, a block cannot be read, or the file cannot be written.
pub(crate) fn table(flags: &ExportTableFlags) -> Result<(), FatalError> {
    tools::print(async |out| {
        let (objects, state) = open(flags).await?;
        let mut export = TableExport::new(flags, objects, &state)?;
        let chosen = choose(state.catalogue.active(), export.range, ResolutionRange::default());
        let layout = match flags.layout {
            LabelsLayout::Json => TableLayout::json(),
            LabelsLayout::Columns => export.label_columns(&chosen).await?,
        };
        let mut file = TableFile::create(&flags.output, layout)?;
        for group in overlapping(chosen) {
            export.write(group, &mut file).await?;
        }
        warn_of_hidden_intervals(&state, export.range);
        let TableExport { progress, samples, intervals, .. } = export;
        file.finish()?;
        progress.finish();
        let seconds = progress.elapsed().as_secs_f64();
        writeln!(out, "{samples} samples and {intervals} rows of downsampled data, in {seconds:.1} s")?;
        let until_ms = state.shard_ids().map(|shard| state.catalogue.published_until_ms(shard)).min();
        match until_ms.filter(|until_ms| *until_ms > TimestampMs::MIN) {
            Some(until_ms) => writeln!(
                out,
                "what the cluster received for {} and later may not be in blocks yet",
                time(until_ms)
            )?,
            None => writeln!(out, "some shards have not published a block of their own yet")?,
        }
        Ok(())
    })
}

/// Names the blocks that may have series which the finer blocks of the same time lack.
fn warn_of_hidden_intervals(state: &ControlState, range: TimeRange) {
    let blocks: Vec<_> = state.catalogue.active_in(range).collect();
    let only_copy = |meta: &model::BlockMeta| state.catalogue.only_copy(meta);
    for meta in selection::intervals_beneath(&blocks, only_copy, range, ResolutionRange::default()) {
        eprintln!(
            "warning: from {} to {}, series that exist only downsampled were left out where finer blocks exist; norn export tsdb has them",
            time(meta.range.start),
            time(meta.range.end)
        );
    }
}

/// Opens the bucket and reads its newest manifest.
async fn open(flags: &ExportTableFlags) -> Result<(Arc<dyn ObjectStore>, Box<ControlState>), EarlyStop> {
    let source = BlockSourceFlags {
        objstore_dir: flags.objstore_dir.clone(),
        objstore_file: flags.objstore_file.clone(),
        ..BlockSourceFlags::default()
    };
    let objects = open_objects(&source)?;
    let objects = objects.ok_or_else(|| {
        FatalError::usage("missing object store: give --objstore.dir or --objstore.config-file")
    })?;
    match bootstrap::look(&*objects).await.map_err(|error| FatalError::from_error("object store", &error))? {
        BucketState::Lost { state, .. } => Ok((objects, state)),
        _ => Err(FatalError::usage(
            "the object store holds no manifest of a cluster: give the one that Norn writes to",
        )
        .into()),
    }
}

/// Groups the blocks that may have the same samples: those of one shard and resolution whose times overlap. Oldest first.
fn overlapping(mut chosen: Vec<ChosenBlock<'_>>) -> Vec<Vec<ChosenBlock<'_>>> {
    chosen.sort_by_key(|block| (block.range.start, block.meta.id));
    let mut groups: Vec<Vec<ChosenBlock<'_>>> = Vec::new();
    let mut open: BTreeMap<(ShardId, i64), (usize, TimestampMs)> = BTreeMap::new();
    for block in chosen {
        let kind = (block.meta.shard, block.meta.resolution_ms);
        match open.get_mut(&kind).filter(|(_, end_ms)| block.range.start <= *end_ms) {
            Some((at, end_ms)) => {
                *end_ms = block.range.end.max(*end_ms);
                groups[*at].push(block);
            }
            None => {
                open.insert(kind, (groups.len(), block.range.end));
                groups.push(vec![block]);
            }
        }
    }
    // Of equal timestamps the block with the lowest id counts, as in queries.
    groups.iter_mut().for_each(|group| group.sort_by_key(|block| block.meta.id));
    groups
}

/// One export in progress.
struct TableExport<'a> {
    reader: Arc<ObjectStoreReader>,
    state: &'a ControlState,
    external: Arc<ExternalLabels>,
    /// Of series with their external labels; one without matchers for all.
    selectors: Vec<Vec<Matcher>>,
    range: TimeRange,
    progress: Progress,
    samples: u64,
    intervals: u64,
}

impl<'a> TableExport<'a> {
    fn new(
        flags: &ExportTableFlags,
        objects: Arc<dyn ObjectStore>,
        state: &'a ControlState,
    ) -> Result<Self, FatalError> {
        let parse = |text: &String| {
            promql::parse_selector(text)
                .map_err(|error| FatalError::usage(format!("--match {text:?}: {error}")))
        };
        let mut selectors: Vec<Vec<Matcher>> = flags.selectors.iter().map(parse).collect::<Result<_, _>>()?;
        selectors.resize(selectors.len().max(1), Vec::new());
        let range = TimeRange::new(
            flags.start_ms.unwrap_or(TimestampMs::MIN),
            flags.end_ms.unwrap_or(TimestampMs::MAX),
        );
        if range.is_empty() {
            return Err(FatalError::usage("--start is after --end: there is nothing between them"));
        }
        let external = Arc::new(session::external_labels(state));
        let reader = Arc::new(ObjectStoreReader::new(objects));
        Ok(Self {
            reader,
            state,
            external,
            selectors,
            range,
            progress: Progress::for_samples(0),
            samples: 0,
            intervals: 0,
        })
    }

    /// Returns the selectors for the stored labels.
    fn local_selectors(&self) -> Vec<Vec<Matcher>> {
        self.selectors.iter().map(|matchers| self.external.localize(matchers)).collect()
    }

    /// Returns the layout with a column for each label that a selected series has.
    async fn label_columns(&self, chosen: &[ChosenBlock<'_>]) -> Result<TableLayout, EarlyStop> {
        let local = self.local_selectors();
        let mut names: BTreeSet<String> = self.external.names().map(str::to_owned).collect();
        for block in chosen {
            let reader = BlockReader::open(self.reader.clone(), block.meta.clone()).await?;
            names.extend(reader.label_names(&local, &TimeRange::ALL)?.iter().map(str::to_owned));
        }
        Ok(TableLayout::from_label_names(names.iter().map(String::as_str))?
            .with_histograms()
            .with_intervals())
    }

    /// Writes a group of blocks of one resolution.
    async fn write(&mut self, group: Vec<ChosenBlock<'a>>, file: &mut TableFile) -> Result<(), EarlyStop> {
        let resolution_ms = group[0].meta.resolution_ms;
        let what = format!("at {}", time(group[0].meta.range.start));
        let mut blocks = Vec::new();
        for chosen in group {
            blocks.push(BucketBlock::open(self.reader.clone(), self.state, chosen).await?);
        }
        let local = self.local_selectors();
        for metrics in metric_batches(&blocks, &local)? {
            for (labels, chunks) in self.read(&blocks, &local, &metrics).await? {
                let rows = chunks
                    .rows(self.range, resolution_ms)
                    .map_err(|error| FatalError::from_error(&labels.to_string(), &error))?;
                *(if resolution_ms == 0 { &mut self.samples } else { &mut self.intervals }) +=
                    rows.len() as u64;
                self.progress.add(rows.len() as u64, &what);
                file.append(&labels, &rows)?;
            }
        }
        Ok(())
    }

    /// Reads the selected series of some metrics, without deleted times and those that finer blocks have.
    async fn read(
        &self,
        blocks: &[BucketBlock<'_>],
        local: &[Vec<Matcher>],
        metrics: &Matcher,
    ) -> Result<BTreeMap<LabelSet, SeriesChunks>, EarlyStop> {
        let mut found: BTreeMap<LabelSet, SeriesChunks> = BTreeMap::new();
        let limits = SelectLimits { series: usize::MAX, bytes: u64::MAX };
        let memory = QueryMemory::unlimited();
        for block in blocks {
            let BucketBlock { chosen, reader, .. } = block;
            for (number, matchers) in local.iter().enumerate() {
                let matchers = [&matchers[..], std::slice::from_ref(metrics)].concat();
                for aggregate in aggregates_of(chosen.meta.resolution_ms) {
                    for series in reader
                        .select_within(&matchers, chosen.range, *aggregate, limits, &memory)
                        .await?
                        .series
                    {
                        let labels = self.external.attach(&series.labels);
                        // A series that several selectors match is taken for the first.
                        if self.selectors.iter().position(|all| ExternalLabels::accepts(all, &labels))
                            != Some(number)
                        {
                            continue;
                        }
                        let erased = block.erased_times(&series.labels);
                        let left = chunk::without(series.chunks, &erased)
                            .map_err(|error| FatalError::from_error(&labels.to_string(), &error))?;
                        found.entry(labels).or_default().add(*aggregate, left);
                    }
                }
            }
        }
        Ok(found)
    }
}
