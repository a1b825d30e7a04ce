//! The exemplars that go with a round.
//!
//! Only heads have exemplars, and no position counts them. So a sender takes those that its head has stored since its last round, and a
//! new leader repeats all that the head holds. Receivers ignore such repeats.

use hashbrown::HashMap;
use head::Head;
use model::{Exemplar, LabelSet};
use remote_write_client::{ReceiverClient, RemoteItem, RemoteValue};
use selection::ExternalLabels;

use crate::shard::unsent::UnsentSpans;

/// At most as many exemplars as a head holds.
#[derive(Default)]
pub(super) struct RoundExemplars {
    by_series: HashMap<LabelSet, Vec<Exemplar>>,
    /// Where those of the next round begin.
    appended: u64,
}

impl RoundExemplars {
    /// Returns those that follow these. Call it before the round begins, so that the samples of each are in it or in an earlier one.
    pub(super) fn read_next(&self, head: &Head) -> Self {
        let (exemplars, appended) = head.exemplars_since(self.appended);
        let mut by_series: HashMap<LabelSet, Vec<Exemplar>> = HashMap::new();
        for (labels, exemplar) in exemplars {
            by_series.entry(labels).or_default().push(exemplar);
        }
        Self { by_series, appended }
    }

    /// Iterates over the exemplars of a stored series, with the labels that it is sent with.
    pub(super) fn list_items(&self, stored: &LabelSet, sent: &LabelSet) -> impl Iterator<Item = RemoteItem> {
        let exemplars = self.by_series.get(stored).into_iter().flatten().cloned();
        exemplars.map(|exemplar| RemoteItem { labels: sent.clone(), what: RemoteValue::Exemplar(exemplar) })
    }

    /// Returns the exemplars of the series that have no sample in order in a round.
    pub(super) fn list_without_samples(
        &self,
        spans: &UnsentSpans,
        client: &ReceiverClient,
        external: &ExternalLabels,
    ) -> Vec<RemoteItem> {
        let mut items = Vec::new();
        for stored in self.by_series.keys().filter(|stored| spans.in_order(stored.stable_hash()).is_none()) {
            if let Some(sent) = client.relabel(stored, external) {
                items.extend(self.list_items(stored, &sent));
            }
        }
        items
    }
}
