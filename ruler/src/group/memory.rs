//! Estimates the memory that a rule needs to turn its result into series and alerts, and to store them.
//!
//! What a rule remembers between evaluations counts by the allocator's figure. A rule that grows reserves its new state as well, so it is
//! refused while there is still room to evaluate the rules that have not grown.

use config::rules::RuleConfig;
use model::SampleValue;

use crate::query::QuerySample;

/// The memory for one series: bytes, and copies of its labels, annotations and histogram.
struct SeriesCost {
    bytes: usize,
    copies: usize,
}

/// The renamed series, the set of those returned, and the writer's handle and batch.
const RECORDING_WORK: SeriesCost = SeriesCost { bytes: 300, copies: 3 };
/// The labels that a later staleness marker needs.
const RECORDING_STATE: SeriesCost = SeriesCost { bytes: 100, copies: 1 };
/// The expanded alert, its command for the alert state, its notice, and its two series.
const ALERTING_WORK: SeriesCost = SeriesCost { bytes: 800, copies: 3 };
/// The alert, its status, and the labels of its two series.
const ALERTING_STATE: SeriesCost = SeriesCost { bytes: 800, copies: 3 };
/// `ALERTS` and `ALERTS_FOR_STATE`.
const SERIES_PER_ALERT: usize = 2;

/// Returns the bytes to reserve for a result, of a rule that has written `written_series` before and keeps at most `alerts_max` alerts.
pub(crate) fn estimate_bytes(
    rule: &RuleConfig,
    result: &[QuerySample],
    written_series: usize,
    alerts_max: usize,
) -> u64 {
    let text_bytes = |(name, value): (&String, &String)| name.len() + value.len();
    let (work, state, count, known, added_bytes): (_, _, _, _, usize) = match rule {
        RuleConfig::Recording(rule) => (
            RECORDING_WORK,
            RECORDING_STATE,
            result.len(),
            written_series,
            rule.labels.iter().map(text_bytes).sum(),
        ),
        RuleConfig::Alerting(rule) => {
            let added_bytes = rule.labels.iter().chain(&rule.annotations).map(text_bytes).sum();
            (
                ALERTING_WORK,
                ALERTING_STATE,
                result.len().min(alerts_max),
                written_series / SERIES_PER_ALERT,
                added_bytes,
            )
        }
    };
    let mean_bytes = result.iter().map(size_bytes).sum::<usize>() / result.len().max(1) + added_bytes;
    let cost = |cost: SeriesCost| cost.bytes + cost.copies * mean_bytes;
    (count * cost(work) + count.saturating_sub(known) * cost(state)) as u64
}

fn size_bytes(sample: &QuerySample) -> usize {
    match &sample.value {
        SampleValue::Float(_) => sample.labels.as_bytes().len(),
        SampleValue::Histogram(histogram) => sample.labels.as_bytes().len() + histogram.size_bytes(),
    }
}
