//! Estimates the memory that a rule needs to turn its result into series and alerts, and to store them.
//!
//! What a rule remembers between evaluations counts by the allocator's figure. A rule that grows reserves its new state as well, so it is
//! refused while there is still room to evaluate the rules that have not grown.

use alerts::{FoundAlert, RuleAlertState};
use config::rules::{AlertingRule, RuleConfig};
use model::SampleValue;
use parking_lot::Mutex;
use storage::{MemoryError, MemoryReservation};

use crate::RulerError;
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
/// An alert from the alert state: its entries in the maps of its rule, and its labels, which its two series have too.
const LOADED_ALERT: SeriesCost = SeriesCost { bytes: 1000, copies: 3 };
/// Sending such alerts and ending them are never refused, so there must be room for a second copy of their texts.
const LOADED_TEXT_COPIES: usize = 2;
/// The tokens and nodes for each byte of a template's actions, as measured for many copies of `{{1}}`.
const PARSED_BYTES_PER_ACTION_BYTE: usize = 128;
/// `ALERTS` and `ALERTS_FOR_STATE`.
const SERIES_PER_ALERT: usize = 2;

/// The memory for the labels and annotations that a rule's templates add to its alerts.
pub(crate) struct TextMemory {
    reservation: Mutex<MemoryReservation>,
    known_alerts: usize,
}

impl TextMemory {
    pub(crate) fn new(reservation: MemoryReservation, written_series: usize) -> Self {
        Self { reservation: Mutex::new(reservation), known_alerts: written_series / SERIES_PER_ALERT }
    }

    /// Reserves the state of the alerts that a moved rule continues, beyond the `found` ones of its result.
    pub(crate) fn reserve_adopted(&self, former: &RuleAlertState, found: usize) -> Result<(), RulerError> {
        let reserved = self.reservation.lock().grow(estimate_loaded_bytes(former, found));
        reserved.map_err(|source| RulerError::TakeoverMemory { alerts: former.alerts.len(), source })
    }

    /// Reserves the memory for parsing a rule's templates, until the result is dropped.
    pub(crate) fn reserve_templates(&self, rule: &AlertingRule) -> Result<MemoryReservation, MemoryError> {
        let texts = rule.labels.values().chain(rule.annotations.values());
        let actions = texts.flat_map(|text| text.split("{{").skip(1));
        let action_bytes: usize =
            actions.map(|rest| rest.rfind("}}").unwrap_or(rest.len()) + "{{}}".len()).sum();
        self.reservation.lock().beside((PARSED_BYTES_PER_ACTION_BYTE * action_bytes) as u64)
    }

    /// Reserves the further copies of the alert that was just made from the sample at a position of the result.
    pub(crate) fn reserve(
        &self,
        position: usize,
        sample: &QuerySample,
        alert: &FoundAlert,
    ) -> Result<(), MemoryError> {
        let label_bytes = alert.labels.as_bytes().len().saturating_sub(sample.labels.as_bytes().len());
        let annotation_bytes: usize =
            alert.annotations.iter().map(|(name, text)| name.len() + text.len()).sum();
        let state_copies = if position < self.known_alerts { 0 } else { ALERTING_STATE.copies };
        // The first copy exists, so the allocator's figure has it.
        let copies = ALERTING_WORK.copies - 1 + state_copies;
        self.reservation.lock().grow((copies * (label_bytes + annotation_bytes)) as u64)
    }
}

/// Returns the bytes that a rule's stored alerts take once they are loaded, without the first `skipped` ones.
pub(crate) fn estimate_loaded_bytes(rule: &RuleAlertState, skipped: usize) -> u64 {
    let sizes = rule.alerts.iter().skip(skipped).map(|(labels, stored)| {
        LOADED_ALERT.bytes + LOADED_ALERT.copies * labels.as_bytes().len() + LOADED_TEXT_COPIES * stored.len()
    });
    sizes.sum::<usize>() as u64
}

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
        // The length of a template says nothing about that of its result, which `TextMemory` reserves.
        RuleConfig::Alerting(_) => (
            ALERTING_WORK,
            ALERTING_STATE,
            result.len().min(alerts_max),
            written_series / SERIES_PER_ALERT,
            0,
        ),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_actions_of_a_template_need_memory() {
        let memory = TextMemory::new(storage::MemoryPool::new(16 << 20).query(u64::MAX).empty(), 0);
        let fits = |text: String| {
            let rule = AlertingRule {
                alert: "A".to_owned(),
                expr: "up".to_owned(),
                for_ms: 0,
                keep_firing_for_ms: 0,
                labels: [].into(),
                annotations: [("summary".to_owned(), text)].into(),
                position: config::TextPosition { line: 1, column: 1 },
            };
            memory.reserve_templates(&rule).is_ok()
        };
        assert!(fits("{{ $value }}".to_owned() + &"plain".repeat(200_000)));
        assert!(!fits("{{1}}".repeat(200_000)));
    }
}
