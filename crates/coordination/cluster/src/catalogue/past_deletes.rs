//! The deletes that imports apply to their sources, so that a newer copy of a source does not bring deleted samples back.
//!
//! A selector may itself be personal data, so none is kept for longer than its samples would be, or than [`KEPT_MS_MAX`].

use super::*;
use crate::delete::{DELETES_REMEMBERED_MAX, DeleteOrder};

/// For how long after its request a delete is remembered at most: a move from another system is over by then.
const KEPT_MS_MAX: i64 = 90 * 86_400_000;
/// How much text all remembered selectors may have. Beyond it, or beyond [`DELETES_REMEMBERED_MAX`] deletes, the oldest is forgotten.
const SELECTORS_BYTES_MAX: usize = 1 << 20;

/// The remembered deletes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PastDeletes {
    /// The oldest first.
    deletes: Vec<PastDelete>,
    /// The latest end of a delete that was forgotten, ms.
    forgotten_until_ms: Option<TimestampMs>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PastDelete {
    /// Its range ends no later than `at_ms`, since a delete does not concern later samples.
    order: DeleteOrder,
    at_ms: TimestampMs,
}

impl PastDelete {
    fn new(request: &DeleteRequest) -> Option<Self> {
        let DeleteRequest { order, at_ms, replaced_by, .. } = request;
        let order = DeleteOrder { end_ms: order.end_ms.min(*at_ms), ..order.clone() };
        // What replaces the samples keeps an import out by itself.
        replaced_by.is_none().then_some(Self { order, at_ms: *at_ms })
    }
}

impl PastDeletes {
    fn forget(&mut self, mut is_forgotten: impl FnMut(&PastDelete) -> bool) {
        let ends_ms = self.deletes.extract_if(.., |past| is_forgotten(past)).map(|past| past.order.end_ms);
        self.forgotten_until_ms = self.forgotten_until_ms.max(ends_ms.max());
    }
}

impl Catalogue {
    /// Returns the deletes that an import applies: the remembered ones, and those that are not finished.
    pub fn past_deletes(&self) -> Vec<DeleteOrder> {
        let remembered = self.past_deletes.iter().flat_map(|past| &past.deletes).cloned();
        let all = remembered.chain(self.deletes.values().filter_map(PastDelete::new));
        let by_id: BTreeMap<DeleteId, DeleteOrder> = all.map(|past| (past.order.id, past.order)).collect();
        by_id.into_values().collect()
    }

    /// Returns the time up to which samples may have been deleted by requests that are no longer known.
    pub fn deletes_forgotten_until_ms(&self) -> Option<TimestampMs> {
        self.past_deletes.as_ref()?.forgotten_until_ms
    }

    /// Returns the remembered deletes that are too old, or whose samples the retention would have removed: those before `kept_from_ms`.
    pub fn expired_past_deletes(&self, now_ms: TimestampMs, kept_from_ms: TimestampMs) -> Vec<DeleteId> {
        let all = self.past_deletes.iter().flat_map(|past| &past.deletes);
        let expired =
            all.filter(|past| past.order.end_ms < kept_from_ms || now_ms.ms_since(past.at_ms) > KEPT_MS_MAX);
        expired.map(|past| past.order.id).collect()
    }

    /// Remembers a request that has just been accepted.
    pub(crate) fn remember_delete(&mut self, request: &DeleteRequest) {
        let Some(new) = PastDelete::new(request) else { return };
        let past = Arc::make_mut(self.past_deletes.get_or_insert_default());
        past.deletes.push(new);
        let mut count = past.deletes.len();
        let mut bytes: usize = past.deletes.iter().map(|past| past.order.selectors_bytes()).sum();
        past.forget(|oldest| {
            let is_surplus = count > DELETES_REMEMBERED_MAX || bytes > SELECTORS_BYTES_MAX;
            count -= 1;
            bytes -= oldest.order.selectors_bytes();
            is_surplus
        });
    }

    pub(crate) fn forget_past_deletes(&mut self, ids: &[DeleteId]) {
        if let Some(past) = &mut self.past_deletes {
            Arc::make_mut(past).forget(|past| ids.contains(&past.order.id));
        }
    }

    /// Removes a delete that was cancelled.
    pub(super) fn cancel_past_delete(&mut self, id: DeleteId) {
        if let Some(past) = &mut self.past_deletes {
            Arc::make_mut(past).deletes.retain(|past| past.order.id != id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MatcherText;

    fn remember(catalogue: &mut Catalogue, id: i64, value_bytes: usize) {
        let matcher = MatcherText { name: "a".into(), op: "=".into(), value: "x".repeat(value_bytes) };
        let order = DeleteOrder {
            id: DeleteId(id as u128),
            selectors: vec![vec![matcher]],
            labels: None,
            start_ms: TimestampMs::MIN,
            end_ms: TimestampMs::MAX,
        };
        catalogue.remember_delete(&DeleteRequest::new(order, TimestampMs(id)));
    }

    #[test]
    fn the_oldest_deletes_make_room_and_leave_their_time() {
        for (value_bytes, kept) in [(1, DELETES_REMEMBERED_MAX), (SELECTORS_BYTES_MAX / 128 - 2, 128)] {
            let mut catalogue = Catalogue::default();
            (0..kept + 2).for_each(|id| remember(&mut catalogue, id as i64, value_bytes));
            assert_eq!(catalogue.past_deletes().len(), kept);
            assert_eq!(catalogue.deletes_forgotten_until_ms(), Some(TimestampMs(1)));
        }
    }

    #[test]
    fn no_selector_outlives_its_samples_or_the_longest_time() {
        let mut catalogue = Catalogue::default();
        (5..7).for_each(|id| remember(&mut catalogue, id, 1));
        let expired = |now_ms, kept_from_ms| {
            catalogue.expired_past_deletes(TimestampMs(now_ms), TimestampMs(kept_from_ms))
        };
        assert_eq!(expired(9, 5), []);
        assert_eq!(expired(9, 6), [DeleteId(5)]);
        assert_eq!(expired(KEPT_MS_MAX + 6, i64::MIN), [DeleteId(5)]);
        catalogue.forget_past_deletes(&[DeleteId(5)]);
        catalogue.cancel_past_delete(DeleteId(6));
        assert_eq!(catalogue.past_deletes(), []);
        assert_eq!(catalogue.deletes_forgotten_until_ms(), Some(TimestampMs(5)));
    }
}
