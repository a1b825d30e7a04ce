//! Finds the metrics to which a batch has added old samples. A batch names most series by their refs, which only the head can resolve.

use batch::{AppendBatch, BatchOutcome, SeriesSlot};
use hashbrown::HashMap;
use model::labels::METRIC_NAME;
use model::{SeriesRef, TimestampMs};

use crate::Head;

impl Head {
    /// Returns the names of the metrics whose samples before a time may have changed by a batch, each with the oldest such time, in no
    /// order. The empty name stands for series without one. Call it after the batch was applied, and before anything is dropped.
    pub fn metrics_changed_before(
        &self,
        batch: &AppendBatch,
        outcome: &BatchOutcome,
        end_ms: TimestampMs,
    ) -> Vec<(String, TimestampMs)> {
        let state = self.state.read();
        let name_id = state.index.name_id(METRIC_NAME);
        let mut oldest_by_name: HashMap<&str, TimestampMs> = HashMap::new();
        let only_late = state.find_only_late(batch);
        let mut previous: Option<(SeriesSlot, TimestampMs)> = None;
        for (slot, time_ms) in batch.changed_times(outcome).filter(|(_, time_ms)| *time_ms < end_ms) {
            // A backlog has many samples of a series in a row, of which the first is enough.
            if previous.is_some_and(|(known, known_ms)| known == slot && known_ms <= time_ms) {
                continue;
            }
            previous = Some((slot, time_ms));
            let name = match (resolve(slot, outcome).and_then(|series| state.slots.by_ref(series)), slot) {
                (Some(series), _) => {
                    let pair =
                        series.pairs.iter().find(|pair| Some(state.index.name_of_pair(**pair)) == name_id);
                    pair.map_or("", |pair| state.index.value(*pair))
                }
                (None, SeriesSlot::Declared(index)) if only_late[index as usize] => {
                    batch.declared()[index as usize].get(METRIC_NAME)
                }
                // The samples of a series that is unknown or refused were not stored.
                (None, _) => continue,
            };
            let oldest_ms = oldest_by_name.entry(name).or_insert(time_ms);
            *oldest_ms = time_ms.min(*oldest_ms);
        }
        oldest_by_name.into_iter().map(|(name, time_ms)| (name.to_owned(), time_ms)).collect()
    }
}

pub(crate) fn resolve(slot: SeriesSlot, outcome: &BatchOutcome) -> Option<SeriesRef> {
    match slot {
        SeriesSlot::Ref(series) => Some(series),
        SeriesSlot::Declared(index) => outcome.declared_refs[index as usize],
    }
}
