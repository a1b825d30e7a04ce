//! Detects when the parts of a query may have two forms of one series, which their merged results would count twice.
//!
//! Series that are stored in the same form are either equal, and then in the same shard, or different series. So the parts can be
//! merged unless two of them, on different shards, have found different forms of a metric for the same time.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::{SelectedForm, ShardId};
use parking_lot::Mutex;
use storage::StorageError;

/// The forms that the parts of one view have selected so far.
#[derive(Default)]
pub(crate) struct SeenForms(Mutex<SeenSelects>);

/// Canonical selects are listed apart, so that the usual query, which has no others, compares nothing.
#[derive(Default)]
struct SeenSelects {
    canonical: Vec<SeenSelect>,
    others: Vec<SeenSelect>,
}

struct SeenSelect {
    shards: Arc<BTreeSet<ShardId>>,
    selected: SelectedForm,
}

impl SeenForms {
    /// Records what one part has selected from some shards.
    ///
    /// # Errors
    /// [`StorageError::indivisible`] if that conflicts with a part that was recorded before.
    pub(crate) fn add(
        &self,
        shards: &Arc<BTreeSet<ShardId>>,
        forms: impl IntoIterator<Item = SelectedForm>,
    ) -> Result<(), StorageError> {
        let SeenSelects { canonical, others } = &mut *self.0.lock();
        for selected in forms {
            // Parts that evaluate the same step have no shard in common.
            let conflicts = |seen: &SeenSelect| {
                seen.selected.conflicts_with(&selected) && seen.shards.is_disjoint(shards)
            };
            let is_canonical = selected.form.is_canonical();
            if others.iter().any(conflicts) || (!is_canonical && canonical.iter().any(conflicts)) {
                return Err(StorageError::indivisible());
            }
            let seen = SeenSelect { shards: Arc::clone(shards), selected };
            if is_canonical { canonical.push(seen) } else { others.push(seen) }
        }
        Ok(())
    }
}
