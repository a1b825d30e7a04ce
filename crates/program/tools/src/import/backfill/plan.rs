//! The plan of a backfill: its rules in stages, its span in ranges, and the checks that the cluster can keep the results.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use cluster::{ControlState, DeleteId, ImportUnit};
use model::{BlockRange, LabelSet, TimeRange, TimestampMs};
use promql::ParserOptions;
use proto::rules::GroupDefaults;
use ruler::{BackfillRule, RuleSyntax, RulerConfig};
use server::fatal::FatalError;

use super::{expired, rulers};
use crate::cli::BackfillFlags;
use crate::import::ImportTarget;
use crate::import::units::FORTNIGHT_MS;
use crate::tools::table::time;

/// By default the newest minute is left to the rulers, whose results may be on their way.
const RECENT_MS: i64 = 60_000;
const HOUR_MS: i64 = 3_600_000;
/// The catalogue must keep a note of each part.
const PARTS_MAX: usize = 10_000;

/// All work of a backfill.
pub(super) struct BackfillPlan {
    pub(super) stages: Vec<Vec<BackfillRule>>,
    pub(super) span: BlockRange,
    /// The span, cut where parts end. Oldest first.
    pub(super) ranges: Vec<BlockRange>,
    /// A hash of the rules and the start. It lacks the end, which by default differs when a backfill is resumed.
    pub(super) name: String,
    now_ms: TimestampMs,
}

/// The rules of one stage in one range, whose results are stored completely or not at all.
pub(super) struct BackfillPart<'a> {
    pub(super) stage: usize,
    pub(super) rules: &'a [BackfillRule],
    pub(super) unit: ImportUnit,
    /// The span of the whole backfill, if that is a replacement.
    pub(super) replaced: Option<BlockRange>,
    now_ms: TimestampMs,
}

impl BackfillPlan {
    pub(super) fn new(
        flags: &BackfillFlags,
        target: &ImportTarget,
        state: &ControlState,
        defaults: Result<GroupDefaults, &str>,
    ) -> Result<Self, FatalError> {
        let stages = load_stages(flags, target, state, defaults)?;
        let now_ms = TimestampMs::now();
        let span = BlockRange { start: flags.start_ms, end: flags.end_ms.unwrap_or(now_ms - RECENT_MS) };
        check_span(span, now_ms, target, state)?;
        for rule in stages.iter().flatten() {
            check_inputs(rule, span, now_ms, state)?;
        }
        let ranges = cut_span(span, flags.part_duration, PARTS_MAX / stages.len(), state)?;
        let definitions: Vec<u64> = stages.iter().flatten().map(BackfillRule::definition).collect();
        let hash =
            LabelSet::from_pairs([("backfill", format!("{definitions:?} {}", span.start))]).stable_hash();
        Ok(Self { stages, span, ranges, name: format!("{hash:016x}"), now_ms })
    }

    pub(super) fn rules(&self) -> impl Iterator<Item = &BackfillRule> {
        self.stages.iter().flatten()
    }

    /// Returns the parts in their order. A stage is whole before the next begins, since a rule may read any time of its input.
    pub(super) fn parts(&self, replaced: Option<DeleteId>) -> Vec<BackfillPart<'_>> {
        let mut parts = Vec::new();
        for (stage, rules) in self.stages.iter().enumerate() {
            let source = format!("backfill-{}-{stage}", self.name);
            for range in self.ranges.iter().copied() {
                let unit = match replaced {
                    Some(delete) => ImportUnit::replacing(delete, &source, range),
                    None => ImportUnit { source: source.clone(), range },
                };
                parts.push(BackfillPart {
                    stage,
                    rules,
                    unit,
                    replaced: replaced.map(|_| self.span),
                    now_ms: self.now_ms,
                });
            }
        }
        parts
    }

    pub(super) fn print(&self) {
        for (stage, rules) in (1..).zip(&self.stages) {
            for rule in rules {
                println!(
                    "stage {stage}: {rule}, every {:?}",
                    Duration::from_millis(rule.interval_ms() as u64)
                );
            }
        }
        let parts = self.parts(None);
        let evaluations: u64 = parts.iter().map(BackfillPart::count_evaluations).sum();
        let BlockRange { start, end } = self.span;
        println!("{evaluations} evaluations from {} to {}, in {} parts", time(start), time(end), parts.len());
    }
}

impl BackfillPart<'_> {
    /// Returns the first and the last time of a rule in this part.
    pub(super) fn times_of(&self, rule: &BackfillRule) -> Option<TimeRange> {
        rule.times_in(self.unit.range, self.now_ms)
    }

    pub(super) fn count_evaluations(&self) -> u64 {
        let counts = self.rules.iter().filter_map(|rule| Some(count_times(self.times_of(rule)?, rule)));
        counts.sum()
    }
}

impl fmt::Display for BackfillPart<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "stage {}, {} to {}",
            self.stage + 1,
            time(self.unit.range.start),
            time(self.unit.range.end)
        )
    }
}

/// Returns how often a rule is evaluated from one of its times to another.
pub(super) fn count_times(times: TimeRange, rule: &BackfillRule) -> u64 {
    ((times.end - times.start) / rule.interval_ms() + 1) as u64
}

fn load_stages(
    flags: &BackfillFlags,
    target: &ImportTarget,
    state: &ControlState,
    defaults: Result<GroupDefaults, &str>,
) -> Result<Vec<Vec<BackfillRule>>, FatalError> {
    let global = &target.config.global;
    let mut config = RulerConfig {
        // The queriers decide which features may be used.
        syntax: RuleSyntax { parser: ParserOptions::everything(), ..RuleSyntax::default() },
        rule_files: flags.rule_files.clone(),
        evaluation_interval: Duration::from_millis(global.evaluation_interval_ms),
        query_offset: Duration::from_millis(global.rule_query_offset_ms),
        norn: Arc::new(target.config.norn.clone()),
        ..RulerConfig::default()
    };
    if let Ok(defaults) = defaults {
        rulers::apply_defaults(defaults, &mut config);
    }
    config.evaluation_interval = flags.interval.unwrap_or(config.evaluation_interval);
    let leases: Vec<&str> = state.leases.keys().map(String::as_str).collect();
    let stages =
        BackfillRule::load_stages(&config, &flags.groups, &leases, |warning| eprintln!("warning: {warning}"));
    let stages = stages.map_err(|error| FatalError::usage(service::chain(&error)))?;
    if stages.is_empty() {
        return Err(FatalError::usage("there is no recording rule: alerting rules have no backfill"));
    }
    // A file with the default interval may only lack the setting.
    let is_stated = flags.interval.is_some()
        || global.evaluation_interval_ms != discovery::Config::default().global.evaluation_interval_ms;
    if let Err(reason) = defaults
        && !is_stated
        && let Some(rule) = stages.iter().flatten().find(|rule| !rule.has_own_interval())
    {
        return Err(FatalError::usage(format!(
            "{rule}: its group has no interval, and {reason}: give --evaluation-interval"
        )));
    }
    Ok(stages)
}

/// Refuses times from which a retention rule may have removed series that a rule reads.
fn check_inputs(
    rule: &BackfillRule,
    span: BlockRange,
    now_ms: TimestampMs,
    state: &ControlState,
) -> Result<(), FatalError> {
    let Some(retention) = state.catalogue.selector_retention() else { return Ok(()) };
    let retired = state.shard_ids().map(|shard| state.catalogue.retired_until_ms(shard));
    let retired_ms = retired.max().unwrap_or(TimestampMs::MIN);
    for shortest in
        rule.inputs().filter_map(|selector| expired::find_shortest_rule(&retention.rules, selector))
    {
        let oldest_ms = now_ms.saturating_sub(shortest.keep_ms.unwrap_or(i64::MAX)).min(retired_ms);
        if span.start < oldest_ms {
            return Err(FatalError::usage(format!(
                "{rule}: the retention rule {} may have removed its input before {}: begin later, or exclude those series in the expression",
                shortest.selector_text(),
                time(oldest_ms)
            )));
        }
    }
    Ok(())
}

/// Refuses times whose raw samples may be gone: their results would be estimates or nothing, and retention would remove them at once.
fn check_span(
    span: BlockRange,
    now_ms: TimestampMs,
    target: &ImportTarget,
    state: &ControlState,
) -> Result<(), FatalError> {
    if span.start >= span.end {
        return Err(FatalError::usage("--start is not before --end: there is nothing between them"));
    }
    if span.end > now_ms {
        return Err(FatalError::usage("--end is in the future: give a time that has passed"));
    }
    let [raw_ms, ..] = target.kept_for(state);
    let retired = state.shard_ids().map(|shard| expired::find_raw_start(state, shard));
    let oldest_ms = retired.chain(raw_ms.map(|kept_ms| now_ms.saturating_sub(kept_ms))).max();
    match oldest_ms.filter(|oldest_ms| span.start < *oldest_ms) {
        Some(oldest_ms) => Err(FatalError::usage(format!(
            "the cluster keeps no raw samples before {}: begin later, such as with --start={}",
            time(oldest_ms),
            time(oldest_ms.align_down(HOUR_MS) + 2 * HOUR_MS)
        ))),
        None => Ok(()),
    }
}

/// Cuts a span at the multiples of a duration, and like any import where fortnights end and shards were split.
fn cut_span(
    span: BlockRange,
    duration: Duration,
    ranges_max: usize,
    state: &ControlState,
) -> Result<Vec<BlockRange>, FatalError> {
    let duration_ms = duration.as_millis().clamp(1, FORTNIGHT_MS as u128) as i64;
    let splits_ms: BTreeSet<TimestampMs> =
        state.shard_map.origins.values().filter_map(|origin| origin.from_ms).collect();
    let mut ranges = Vec::new();
    let mut start = span.start;
    while start < span.end {
        if ranges.len() == ranges_max {
            return Err(FatalError::usage(format!(
                "the backfill has more than {PARTS_MAX} parts: raise --part-duration, or shorten the span"
            )));
        }
        let ends = [duration_ms, FORTNIGHT_MS].map(|window_ms| BlockRange::window_of(start, window_ms).end);
        let end = ends
            .into_iter()
            .chain(splits_ms.range(start + 1..).next().copied())
            .fold(span.end, TimestampMs::min);
        ranges.push(BlockRange { start, end });
        start = end;
    }
    Ok(ranges)
}
