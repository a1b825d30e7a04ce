//! The work of an import: its units, what becomes of each, and the report that a dry run and a real one both print.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{Catalogue, ControlState, ImportState, ImportUnit};
use model::{BlockRange, TimeRanges, TimestampMs};
use server::fatal::FatalError;
use tsdb::TsdbMeta;

use super::plan;
use super::retention::{self, KeptFor, RetentionVerdict};
use super::source::{ForeignBlock, SourceListing};
use super::units::{self, PlannedUnit, UnitRules};
use crate::cli::ImportFlags;
use crate::progress::short;
use crate::tools::table::{resolution, time};

/// External labels that usually tell replicas apart.
pub(crate) const USUAL_REPLICA_LABELS: [&str; 5] =
    ["prometheus_replica", "replica", "receive_replica", "rule_replica", "thanos_ruler_replica"];

/// What becomes of a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UnitOutcome {
    Done,
    Open(RetentionVerdict),
}

/// All work of an import.
pub(super) struct ImportWork {
    /// The blocks that units read.
    pub(super) blocks: Vec<ForeignBlock>,
    units: Vec<(PlannedUnit, UnitOutcome)>,
    /// One line for each block that is not needed.
    left_out: Vec<String>,
    /// One line for each block that cannot be read.
    pub(super) refused: Vec<String>,
}

impl ImportWork {
    /// Plans the import of a source's blocks.
    pub(super) fn plan(
        state: &ControlState,
        listing: SourceListing,
        flags: &ImportFlags,
        kept_for: KeptFor,
    ) -> Result<Self, FatalError> {
        let settings = state.settings.as_ref();
        let settings = settings.ok_or_else(|| {
            FatalError::failed("the cluster is not bootstrapped yet: wait until it is ready")
        })?;
        let SourceListing { found: mut blocks, mut left_out, refused } = listing;
        let is_done =
            |unit: &ImportUnit| !flags.again && state.catalogue.import(unit) == Some(&ImportState::Done);
        let superseded = plan::superseded(&blocks.iter().map(|block| &block.meta).collect::<Vec<_>>());
        blocks.retain(|ForeignBlock { meta, .. }| {
            let was_imported =
                || plan::units_before_0_3(meta, settings.block_duration_ms.max(1)).all(|unit| is_done(&unit));
            let reason = superseded.get(&meta.ulid).map(String::as_str);
            let reason = reason.or_else(|| was_imported().then_some("an earlier release imported it"));
            left_out.extend(reason.map(|reason| format!("block {}: left out, {reason}", meta.ulid)));
            reason.is_none()
        });
        let rules = UnitRules {
            given: flags.labels.iter().cloned().collect(),
            external: session::external_labels(state),
            replica_labels: flags.replica_labels.clone(),
            wanted: BlockRange::new(
                flags.start_ms.unwrap_or(TimestampMs::MIN),
                flags.end_ms.unwrap_or(TimestampMs::MAX),
            ),
            splits_ms: state.shard_map.origins.values().filter_map(|origin| origin.from_ms).collect(),
        };
        let metas: Vec<&TsdbMeta> = blocks.iter().map(|block| &block.meta).collect();
        let now_ms = TimestampMs::now();
        let with_outcome = |planned: PlannedUnit| {
            let verdict = retention::judge(kept_for, planned.unit.range, planned.resolution_ms, now_ms);
            let outcome = if is_done(&planned.unit) { UnitOutcome::Done } else { UnitOutcome::Open(verdict) };
            (planned, outcome)
        };
        let units = units::cut(&metas, &rules).into_iter().map(with_outcome).collect();
        Ok(Self { blocks, units, left_out, refused })
    }

    /// Returns the units to import, oldest first.
    pub(super) fn open_units(&self) -> impl Iterator<Item = &PlannedUnit> {
        let is_open = |outcome: UnitOutcome| {
            !matches!(outcome, UnitOutcome::Done | UnitOutcome::Open(RetentionVerdict::Expired))
        };
        self.units.iter().filter(move |(_, outcome)| is_open(*outcome)).map(|(planned, _)| planned)
    }

    /// Returns the times of all units, finished ones included.
    pub(super) fn times(&self) -> TimeRanges {
        self.units.iter().map(|(planned, _)| planned.unit.range.closed()).collect()
    }

    /// Returns whether all that was asked for is in the cluster.
    pub(super) fn is_done(&self) -> bool {
        let is_done = |(_, outcome): &(PlannedUnit, UnitOutcome)| *outcome == UnitOutcome::Done;
        let has_work = !self.units.is_empty() || self.blocks.is_empty();
        self.refused.is_empty() && has_work && self.units.iter().all(is_done)
    }

    fn with_verdict(&self, verdict: RetentionVerdict) -> impl Iterator<Item = &PlannedUnit> {
        self.units
            .iter()
            .filter(move |(_, outcome)| *outcome == UnitOutcome::Open(verdict))
            .map(|(planned, _)| planned)
    }

    /// Prints each unit, what is left out, and the warnings.
    pub(super) fn print(&self, catalogue: &Catalogue) {
        self.left_out.iter().for_each(|line| println!("{line}"));
        for (planned, outcome) in &self.units {
            let outcome = match outcome {
                UnitOutcome::Done => "imported already",
                UnitOutcome::Open(RetentionVerdict::Expired) => "older than the retention",
                UnitOutcome::Open(_) => "to import",
            };
            println!(
                "{}, about {} samples: {outcome}",
                self.describe(planned),
                short(planned.samples as f64)
            );
        }
        println!("{} of {} parts to import", self.open_units().count(), self.units.len());
        self.refused.iter().for_each(|reason| eprintln!("unreadable block: {reason}"));
        self.warnings(catalogue).iter().for_each(|warning| eprintln!("warning: {warning}"));
    }

    /// Names a unit by its labels, times, resolution and blocks.
    pub(super) fn describe(&self, planned: &PlannedUnit) -> String {
        let ulids: Vec<&str> = planned.blocks.iter().map(|at| self.blocks[*at].meta.ulid.as_str()).collect();
        let BlockRange { start, end } = planned.unit.range;
        let labels = planned.labels.added();
        let resolution = resolution(planned.resolution_ms);
        format!("{labels} {} to {}, {resolution}, from {}", time(start), time(end), ulids.join(" "))
    }

    fn warnings(&self, catalogue: &Catalogue) -> Vec<String> {
        let has_finer = |planned: &&PlannedUnit| {
            planned.blocks.iter().any(|at| self.blocks[*at].meta.resolution_ms() < planned.resolution_ms)
        };
        let differs = |planned: &&PlannedUnit| {
            let there = catalogue.active_in(planned.unit.range.closed());
            there
                .map(|meta| meta.resolution_ms)
                .min()
                .is_some_and(|finest_ms| finest_ms != planned.resolution_ms)
        };
        let was_deleted = |planned: &&PlannedUnit| {
            catalogue
                .deletes_forgotten_until_ms()
                .is_some_and(|until_ms| planned.unit.range.start <= until_ms)
        };
        let lacks_tenant = |planned: &&PlannedUnit| {
            planned.labels.added().is_empty()
                && planned.blocks.iter().any(|at| plan::has_unnamed_tenant(&self.blocks[*at].meta))
        };
        let spans = [
            (
                span(self.open_units().filter(was_deleted)),
                "the cluster no longer knows its oldest deletes: their series return if the source has them",
            ),
            (
                span(self.open_units().filter(lacks_tenant)),
                "blocks of Mimir or Cortex get no label for their tenant: if you have several, give --label tenant_id=NAME",
            ),
            (
                span(self.with_verdict(RetentionVerdict::Reduced)),
                "the retention keeps these samples only downsampled",
            ),
            (
                span(self.open_units().filter(has_finer)),
                "some blocks are imported downsampled, because other blocks of that time have nothing finer",
            ),
            (
                span(self.open_units().filter(differs)),
                "the cluster has data of another resolution; until retention deletes the finer data, queries of that \
                 time read both, and are slower",
            ),
        ];
        let mut warnings: Vec<String> =
            spans.into_iter().filter_map(|(span, text)| Some(format!("{}, {text}", span?))).collect();
        let mut values: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
        for added in self.open_units().map(|planned| planned.labels.added()) {
            for name in USUAL_REPLICA_LABELS.into_iter().filter(|name| !added.get(name).is_empty()) {
                values.entry(name).or_default().insert(added.get(name).to_owned());
            }
        }
        let twice = values.into_iter().filter(|(_, values)| values.len() > 1);
        warnings.extend(twice.map(|(name, _)| {
            format!("each {name} is imported as series of its own: --replica-label={name} merges them")
        }));
        warnings
    }

    /// Checks that the cluster will keep what is to be imported.
    ///
    /// # Errors
    /// One line with the remedy.
    pub(super) fn check(&self, flags: &ImportFlags) -> Result<(), FatalError> {
        if let Some(span) = span(self.with_verdict(RetentionVerdict::Expired)).filter(|_| !flags.skip_expired)
        {
            return Err(FatalError::usage(format!(
                "{span}, retention would delete the samples at once: raise it first, or add --skip-expired"
            )));
        }
        Ok(())
    }
}

/// Says how many units there are, and in which time; `None` for none.
fn span<'a>(units: impl Iterator<Item = &'a PlannedUnit>) -> Option<String> {
    let ranges: Vec<BlockRange> = units.map(|planned| planned.unit.range).collect();
    let start = ranges.iter().map(|range| range.start).min()?;
    let end = ranges.iter().map(|range| range.end).max()?;
    Some(format!("in {} parts from {} to {}", ranges.len(), time(start), time(end)))
}
