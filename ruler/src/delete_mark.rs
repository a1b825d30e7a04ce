//! Tells whether any series were deleted between two moments. A deleted series leaves no gap, so its samples cannot show that.

use cluster::ControlState;
use model::LabelSet;

/// Changes with every delete, and stays when that is cancelled or finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeleteMark {
    /// The sum of the log indexes of each shard's last delete. They only grow.
    index_sum: u64,
    /// Whether a delete has yet to reach some shards.
    is_open: bool,
}

impl DeleteMark {
    pub(crate) fn read(state: &ControlState) -> Self {
        let indexes = state.shard_map.shards.keys().map(|shard| state.catalogue.deleted_until_index(*shard));
        Self { index_sum: indexes.sum(), is_open: state.catalogue.deletes().any(|delete| delete.is_open) }
    }

    /// Returns whether nothing was deleted since the mark was read.
    pub(crate) fn is_current(self, state: &ControlState) -> bool {
        !self.is_open && self == Self::read(state)
    }

    /// Returns a hash that changes with the mark, and with the hash of a group's rules.
    pub(crate) fn hash_with(self, rules_hash: u64) -> u64 {
        LabelSet::from_pairs([("definition", format!("{rules_hash} {} {}", self.index_sum, self.is_open))])
            .stable_hash()
    }
}
