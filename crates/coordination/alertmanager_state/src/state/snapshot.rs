//! Snapshots of the state: the commands that rebuild it from an empty one.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use model::LabelSet;

use super::AlertmanagerState;
use crate::alert::PostedAlert;
use crate::command::{AlertmanagerCommand, PART_BYTES};
use crate::encoding;
use crate::log::{LogEntry, LogKey};
use crate::silence::{SilenceId, StoredSilence};

/// The encoded commands, generated on demand: each step costs little, however large the state is. Equal states have equal
/// snapshots.
#[derive(Debug)]
pub struct StateSnapshot {
    state: Arc<AlertmanagerState>,
    position: SnapshotPosition,
    /// Commands that are generated but not yet returned.
    made: VecDeque<AlertmanagerCommand>,
}

/// The last item for which commands were generated.
#[derive(Debug)]
enum SnapshotPosition {
    Alerts(Option<LabelSet>),
    Silences(Option<SilenceId>),
    Log(Option<LogKey>),
}

impl AlertmanagerState {
    /// Returns the snapshot.
    pub fn snapshot(self: Arc<Self>) -> StateSnapshot {
        StateSnapshot { state: self, position: SnapshotPosition::Alerts(None), made: VecDeque::new() }
    }
}

impl Iterator for StateSnapshot {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        while self.made.is_empty() {
            self.position = self.make_more()?;
        }
        self.made.pop_front().map(|command| command.encode())
    }
}

impl StateSnapshot {
    /// Makes the next commands; `None` when all are made.
    fn make_more(&mut self) -> Option<SnapshotPosition> {
        let state = &self.state;
        Some(match &self.position {
            SnapshotPosition::Alerts(last) => {
                let part = part_after(&state.alerts, last.as_ref(), |_, alert| encoding::alert_bytes(alert));
                let Some((labels, _)) = part.last() else { return Some(SnapshotPosition::Silences(None)) };
                let alerts = part.iter().map(|(_, alert)| PostedAlert::clone(alert)).collect();
                self.made.push_back(AlertmanagerCommand::PutAlerts(alerts));
                SnapshotPosition::Alerts(Some((*labels).clone()))
            }
            SnapshotPosition::Silences(last) => {
                let after = last.as_ref().map_or(Unbounded, Excluded);
                let next = state.silences.range::<SilenceId, _>((after, Unbounded)).next();
                let Some((id, silence)) = next else { return Some(SnapshotPosition::Log(None)) };
                self.made.push_back(AlertmanagerCommand::Restore(StoredSilence::clone(silence)));
                SnapshotPosition::Silences(Some(*id))
            }
            SnapshotPosition::Log(last) => {
                let size = |key: &LogKey, entry: &Arc<LogEntry>| encoding::log_bytes(key, entry);
                let part = part_after(&state.log, last.as_ref(), size);
                let (key, _) = part.last()?;
                let entries = part.iter().map(|(key, entry)| ((*key).clone(), LogEntry::clone(entry)));
                self.made.extend(AlertmanagerCommand::log(entries.collect()));
                SnapshotPosition::Log(Some((*key).clone()))
            }
        })
    }
}

/// Returns the items after a key, of about [`PART_BYTES`] together, and at least one if there is any.
fn part_after<'a, K: Ord, V>(
    items: &'a BTreeMap<K, V>,
    last: Option<&K>,
    size: impl Fn(&K, &V) -> usize,
) -> Vec<(&'a K, &'a V)> {
    let mut bytes = 0;
    let fits = |(key, value): &(&K, &V)| {
        let is_first = bytes == 0;
        bytes += size(key, value);
        is_first || bytes <= PART_BYTES
    };
    let after = last.map_or(Unbounded, Excluded);
    items.range::<K, _>((after, Unbounded)).take_while(fits).collect()
}
