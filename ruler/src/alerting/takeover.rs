//! The memory for the alerts that a ruler takes over with a group.
//!
//! A group waits until there is room for all its alerts. A ruler that died of them would pass them on to the next, with all its other groups.

use alerts::GroupAlertState;
use model::Epoch;
use session::SessionError;
use storage::{MemoryError, MemoryReservation};

/// The memory of an alert without its texts: its entries in the maps and sets of its rule, and the map of its annotations.
const ALERT_BYTES: usize = 1000;
/// The alert has its labels, and so do its two series.
const LABEL_COPIES: usize = 3;
/// Annotations are read in their stored form, and then decoded.
const ANNOTATION_COPIES: usize = 2;

/// Why a ruler cannot begin with a group yet.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TakeoverError {
    /// The alert state cannot be reached, or the lease is lost already.
    #[error(transparent)]
    Session(#[from] SessionError),
    #[error(
        "the ruler has no memory to take over the {alerts} alerts of this group, of which {rule} has most"
    )]
    Memory { alerts: usize, rule: String, source: MemoryError },
}

/// The size of a group's alerts. It is kept between attempts, so that alerts which do not fit are read only once.
pub(super) struct TakeoverSize {
    /// The lease under which it was measured. No other ruler changes the alerts while that lasts.
    pub(super) epoch: Epoch,
    bytes: usize,
    alerts: usize,
    largest_rule: String,
}

impl TakeoverSize {
    pub(super) fn measure(state: &GroupAlertState, epoch: Epoch) -> Self {
        let mut bytes = 0;
        let mut alerts = 0;
        for (labels, stored) in state.rules().values().flat_map(|rule| &rule.alerts) {
            bytes += ALERT_BYTES + LABEL_COPIES * labels.as_bytes().len() + ANNOTATION_COPIES * stored.len();
            alerts += 1;
        }
        let largest = state.rules().values().max_by_key(|rule| rule.alerts.len());
        let labels = largest.and_then(|rule| rule.alerts.keys().next());
        let largest_rule = labels.map_or("", |labels| labels.get("alertname")).to_owned();
        Self { epoch, bytes, alerts, largest_rule }
    }

    /// Reserves the memory. A group without alerts is never refused.
    pub(super) fn reserve(&self, reservation: &mut MemoryReservation) -> Result<(), TakeoverError> {
        reservation.grow(self.bytes as u64).map_err(|source| TakeoverError::Memory {
            alerts: self.alerts,
            rule: self.largest_rule.clone(),
            source,
        })
    }
}
