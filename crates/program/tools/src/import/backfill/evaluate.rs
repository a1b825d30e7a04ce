//! Evaluates one rule at all its times in a part, by range queries, with the results that a ruler's instant queries would have had.
//!
//! A range may fail where most of its times would not: it is too large, or two series collide for a moment. So a failed range is tried again in
//! shorter ones, down to an instant query. Only its failure is the rule's, and as in a ruler it leaves that one time without a result.

use config::rules::{PartialResponse, RuleScope};
use model::{ErrorKind, LabelSet, TimeRange, TimeRanges, TimestampMs};
use parking_lot::Mutex;
use proto::backfill::EvaluateRequest;
use proto::frame::{WireChunk, read_frame};
use proto::query::RuleScope as WireScope;
use ruler::BackfillRule;
use selection::ExternalLabels;
use server::fatal::FatalError;

use super::plan::{BackfillPart, count_times};
use super::queriers::{BackfillQueriers, CallError};
use super::spool::ResultSpool;
use crate::import::stop;
use crate::progress::Progress;
use crate::tools::table::time;

/// How many times the first query of a rule has, and any query at most.
const FIRST_STEPS: u64 = 2000;
const STEPS_MAX: u64 = 10_000;
/// About how many samples a response should have.
const RESPONSE_SAMPLES: u64 = 1_000_000;
/// A range that failed is tried again in so many.
const RETRY_PARTS: u64 = 8;

/// The times at which a rule was evaluated in a part.
pub(super) struct EvaluatedTimes {
    pub(super) interval_ms: i64,
    pub(super) last_ms: TimestampMs,
    /// From each failed time up to the next time.
    pub(super) failed: TimeRanges,
    pub(super) failures: u64,
}

/// Evaluates the rules of one part.
pub(super) struct PartEvaluator<'a> {
    pub(super) part: &'a BackfillPart<'a>,
    pub(super) queriers: &'a BackfillQueriers,
    pub(super) external: ExternalLabels,
    /// A version of the control state that has the earlier stages.
    pub(super) version: u64,
    pub(super) spool: Mutex<ResultSpool>,
    pub(super) progress: &'a Progress,
}

/// The result of one query, under the labels that are stored.
struct NamedResult {
    series: Vec<(LabelSet, Vec<WireChunk>)>,
    warnings: Vec<String>,
}

impl PartEvaluator<'_> {
    /// Adds the results of the part's rule with this index to the spool. Prints its first failure and its first warning.
    pub(super) async fn evaluate(&self, index: usize) -> Result<EvaluatedTimes, FatalError> {
        let rule = &self.part.rules[index];
        let interval_ms = rule.interval_ms();
        let mut evaluated = EvaluatedTimes {
            interval_ms,
            last_ms: TimestampMs::MIN,
            failed: TimeRanges::default(),
            failures: 0,
        };
        let Some(times) = self.part.times_of(rule) else { return Ok(evaluated) };
        let steps_max = if rule.needs_instant_queries() { 1 } else { STEPS_MAX };
        let mut steps = FIRST_STEPS.min(steps_max);
        let mut has_warned = false;
        // The time before the part shows which series end at its first time.
        let mut next_ms = times.start - interval_ms;
        while next_ms <= times.end {
            steps = steps.min(count_times(TimeRange::new(next_ms, times.end), rule));
            let range = TimeRange::new(next_ms, next_ms + (steps as i64 - 1) * interval_ms);
            let own_steps = steps - u64::from(next_ms < times.start);
            match self.ask(rule, range).await {
                Ok(NamedResult { series, warnings }) => {
                    if let Some(warning) = warnings.first().filter(|_| !has_warned) {
                        self.progress.suspend(|| eprintln!("warning: {rule}: {warning}"));
                        has_warned = true;
                    }
                    let fitting_steps = RESPONSE_SAMPLES / series.len().max(1) as u64;
                    steps = (steps * 2).min(fitting_steps).clamp(1, steps_max);
                    self.spool.lock().add(index, series)?;
                }
                Err(error) if steps > 1 && (is_rule_failure(&error) || error.kind == ErrorKind::Timeout) => {
                    steps = steps.div_ceil(RETRY_PARTS);
                    continue;
                }
                Err(error) if is_rule_failure(&error) => {
                    if evaluated.failures == 0 && own_steps > 0 {
                        self.progress.suspend(|| eprintln!("{rule} fails at {}: {error}", time(next_ms)));
                    }
                    evaluated.failures += own_steps;
                    evaluated.failed.insert(TimeRange::new(next_ms, next_ms + interval_ms - 1));
                }
                Err(error) => return Err(stop(&format!("{rule} at {}", time(next_ms)), &error)),
            }
            self.progress.add(own_steps, &format!("{} at {}", rule.metric(), time(range.end)));
            evaluated.last_ms = range.end;
            next_ms = range.end + interval_ms;
        }
        Ok(evaluated)
    }

    async fn ask(&self, rule: &BackfillRule, times: TimeRange) -> Result<NamedResult, CallError> {
        let response = self.queriers.evaluate(&make_request(rule, times, self.version)).await?;
        let frame = read_frame(response.series.unwrap_or_default(), |chunk| chunk);
        let mut series = Vec::new();
        for (labels, chunks) in frame.map_err(|error| CallError::new(ErrorKind::Corrupt, error))? {
            let labels = LabelSet::from_bytes(&labels);
            series.push((labels.map_err(|error| CallError::new(ErrorKind::Corrupt, error))?, chunks));
        }
        let series = rule.name_results(series, &self.external);
        let series = series.map_err(|error| CallError::new(ErrorKind::Evaluation, error))?;
        Ok(NamedResult { series, warnings: response.warnings })
    }
}

/// Checks that the queriers accept a rule's query, by evaluating it once.
pub(super) async fn check(
    queriers: &BackfillQueriers,
    rule: &BackfillRule,
    time_ms: TimestampMs,
) -> Result<(), FatalError> {
    match queriers.evaluate(&make_request(rule, TimeRange::new(time_ms, time_ms), 0)).await {
        Err(error) if !is_rule_failure(&error) => Err(FatalError::failed(format!("{rule}: {error}"))),
        _ => Ok(()),
    }
}

/// Returns whether the cause lies in the samples that a query read, so that other times may succeed.
fn is_rule_failure(error: &CallError) -> bool {
    matches!(error.kind, ErrorKind::Evaluation | ErrorKind::LimitExceeded | ErrorKind::TooManySeries)
}

fn make_request(rule: &BackfillRule, times: TimeRange, version: u64) -> EvaluateRequest {
    let scope = match rule.reads().scope {
        None => WireScope::Unset,
        Some(RuleScope::Own) => WireScope::Own,
        Some(RuleScope::All) => WireScope::All,
    };
    EvaluateRequest {
        query: rule.query().to_owned(),
        start_ms: times.start.0,
        end_ms: times.end.0,
        step_ms: if times.start == times.end { 0 } else { rule.interval_ms() },
        scope: scope.into(),
        partial_response: rule.reads().partial_response == Some(PartialResponse::Warn),
        version,
    }
}
