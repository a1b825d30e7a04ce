//! Which changes of the control state a manifest must record.

use std::sync::Arc;

use super::ControlState;
use crate::{GroupPlacement, Leases};

impl ControlState {
    /// Returns whether a recovery from either state gives the same cluster, apart from pushed groups and HA pairs, which change
    /// all the time. New fields count unless they are excluded here.
    pub fn is_same_for_recovery(&self, other: &Self) -> bool {
        self.lasting_part() == other.lasting_part()
    }

    fn lasting_part(&self) -> Self {
        let mut part = self.clone();
        part.version = 0;
        part.next_node = 0;
        part.last_epoch = 0;
        part.has_bucket = false;
        part.members.clear();
        part.leases = Leases::default();
        part.ha_pairs = Arc::default();
        part.scrape_jobs.clear();
        part.tenant_rates.clear();
        part.pushed = Arc::default();
        part.control = GroupPlacement::default();
        for placement in Arc::make_mut(&mut part.shard_map).shards.values_mut() {
            *placement = GroupPlacement::default();
        }
        part
    }
}
