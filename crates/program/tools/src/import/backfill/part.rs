//! Fills one part: evaluates its rules, makes one block after the other of what the cluster lacks, and commits them together.

use block::{ImportedSeries, MergedBlock, SplitLimits};
use cluster::ControlState;
use futures::{StreamExt as _, TryStreamExt as _};
use model::{BlockId, BlockRange, TimeRange};
use object_store::ObjectStore;
use parking_lot::Mutex;
use ruler::BackfillRule;
use server::fatal::FatalError;

use super::borders::ReplacementBorders;
use super::evaluate::{EvaluatedTimes, PartEvaluator};
use super::missing::find_missing;
use super::plan::BackfillPart;
use super::queriers::BackfillQueriers;
use super::report::RuleTally;
use super::spool::{ResultSpool, SpooledResults};
use crate::import::control::{ClaimResult, ImportSession};
use crate::import::coverage::{STEP_MS_MAX, StoredCoverage};
use crate::import::make::MakeError;
use crate::import::outputs::{OutputDivider, OutputPart};
use crate::import::stop;
use crate::import::stored::{StoredSamples, StoredScope};
use crate::progress::Progress;

/// What all parts of a backfill share.
pub(super) struct PartFiller<'a> {
    pub(super) importer: &'a ImportSession,
    pub(super) queriers: &'a BackfillQueriers,
    pub(super) stored: &'a StoredSamples,
    pub(super) objects: &'a dyn ObjectStore,
    pub(super) progress: &'a Progress,
    /// How many rules are evaluated at once.
    pub(super) concurrency: usize,
}

/// The results of a part, and what the cluster has of their metrics.
struct EvaluatedPart {
    range: BlockRange,
    results: SpooledResults,
    rules: Vec<EvaluatedTimes>,
    stored: StoredCoverage,
    borders: Option<ReplacementBorders>,
}

impl PartFiller<'_> {
    /// Returns what became of each rule, once the importer's state has the part.
    pub(super) async fn fill(&self, part: &BackfillPart<'_>) -> Result<Vec<RuleTally>, FatalError> {
        let evaluated = self.evaluate(part).await?;
        let mut tallies: Vec<RuleTally> = evaluated
            .rules
            .iter()
            .map(|rule| RuleTally { failures: rule.failures, ..RuleTally::default() })
            .collect();
        let state = self.importer.state();
        let outputs = evaluated.divide(&state).map_err(|error| stop("making blocks", &error))?;
        let claim = self.importer.claim(&part.unit, outputs.len().max(1) as u32).await;
        if let ClaimResult::Ours(epoch, ids) = claim.map_err(|error| stop("claiming a part", &error))? {
            let mut blocks = Vec::new();
            for (output, id) in outputs.iter().zip(ids) {
                // This blocks only the command's own thread; the membership is kept by the runtime's workers.
                let built = evaluated.build(output, id, &state, &mut tallies);
                let built = built.map_err(|error| stop("making blocks", &error))?;
                if built.meta.samples > 0 {
                    block::upload_merged(self.objects, &built)
                        .await
                        .map_err(|error| stop("uploading", &error))?;
                    blocks.push(built.meta);
                }
            }
            let commit = self.importer.commit(&part.unit, epoch, blocks).await;
            commit.map_err(|error| stop("publishing", &error))?;
        }
        self.importer.await_done(&part.unit).await?;
        Ok(tallies)
    }

    async fn evaluate(&self, part: &BackfillPart<'_>) -> Result<EvaluatedPart, FatalError> {
        let state = self.importer.state();
        let evaluator = PartEvaluator {
            part,
            queriers: self.queriers,
            external: session::external_labels(&state),
            version: state.version,
            spool: Mutex::new(ResultSpool::create()?),
            progress: self.progress,
        };
        let evaluations = futures::stream::iter(0..part.rules.len()).map(|index| evaluator.evaluate(index));
        let rules = evaluations.buffered(self.concurrency).try_collect().await?;
        // Stored values are read last, so that few can arrive before the commit. Those next to the part may stand for its outer times.
        let range = part.unit.range;
        let margin_ms = 2 * part.rules.iter().map(BackfillRule::interval_ms).max().unwrap_or(0);
        let margin_ms = if part.replaced.is_some() { margin_ms.max(STEP_MS_MAX) } else { margin_ms };
        let times = TimeRange::new(range.start - margin_ms, range.end + margin_ms);
        let scope = StoredScope::for_metrics(part.rules.iter().map(BackfillRule::metric), state.version);
        let stored = self.stored.coverage_of(&scope, times).await;
        let stored = stored.map_err(|error| stop("reading which samples the cluster has", &error))?;
        let borders = ReplacementBorders::find(part, &stored, evaluator.external);
        let mut spool = evaluator.spool.into_inner();
        if let Some(borders) = &borders {
            // A former series may need a marker although it has no result.
            let former = stored.series().filter(|labels| borders.covers(labels));
            spool.add(0, former.map(|labels| (labels.clone(), Vec::new())).collect())?;
        }
        Ok(EvaluatedPart { range, results: spool.finish()?, rules, stored, borders })
    }
}

impl EvaluatedPart {
    fn divide(&self, state: &ControlState) -> Result<Vec<OutputPart>, MakeError> {
        let mut divider = OutputDivider::new(&state.shard_map, self.range.start);
        for (index, (labels, _)) in (0..).zip(&self.results.series) {
            divider.add(labels, (0, index)).ok_or(MakeError::NoShards)?;
        }
        Ok(divider.finish(self.results.file_bytes, SplitLimits::DEFAULT))
    }

    fn build(
        &self,
        output: &OutputPart,
        id: BlockId,
        state: &ControlState,
        tallies: &mut [RuleTally],
    ) -> Result<MergedBlock, MakeError> {
        let series = output.by_series().flatten().map(|series| {
            let (labels, last_record) = &self.results.series[series.position.1 as usize];
            let results = self.results.read(*last_record).map_err(MakeError::Spool)?;
            let stored = self.stored.times_of(labels);
            let mut missing = find_missing(&results, &self.rules, &stored, self.range, tallies);
            if let Some(borders) = &self.borders {
                missing = borders.add_markers(labels, &results, &stored, missing);
            }
            Ok((labels.clone(), ImportedSeries::Raw(missing)))
        });
        let settings = state.settings.as_ref().expect("only a bootstrapped cluster has members");
        let spec = output.spec(id, self.range, 0, settings);
        block::build_imported(&spec, series, &tempfile::env::temp_dir())
    }
}
