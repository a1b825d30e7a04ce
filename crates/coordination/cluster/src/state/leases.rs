//! Grants, checks and ends leases.

use model::{Epoch, NodeId};

use super::{ControlState, StateError};
use crate::{ControlResponse, Lease, LeaseFence};

/// Maximum number of leases.
const LEASES_MAX: usize = 100_000;

impl ControlState {
    pub(super) fn acquire(
        &mut self,
        name: String,
        node: NodeId,
        member_epoch: Epoch,
    ) -> Result<ControlResponse, StateError> {
        self.check_membership(node, member_epoch)?;
        if let Some(lease) = self.leases.get(&name) {
            let own = lease.holder == node;
            let error = || StateError::Conflict(format!("lease {name:?} is held by node {}", lease.holder));
            return if own { Ok(ControlResponse::Leased { epoch: lease.epoch }) } else { Err(error()) };
        }
        if self.leases.len() >= LEASES_MAX {
            return Err(StateError::Limit(format!("{LEASES_MAX} leases are held, which is the limit")));
        }
        let epoch = self.next_epoch();
        self.leases.insert(name, Lease { holder: node, epoch });
        Ok(ControlResponse::Leased { epoch })
    }

    pub(super) fn release(&mut self, fence: &LeaseFence) -> Result<ControlResponse, StateError> {
        self.check(fence)?;
        self.leases.remove(&fence.lease);
        Ok(ControlResponse::Done)
    }

    /// Checks that a lease is still held with its epoch.
    ///
    /// # Errors
    /// [`StateError::Fenced`] if it is not.
    pub fn check(&self, fence: &LeaseFence) -> Result<(), StateError> {
        match self.leases.get(&fence.lease) {
            Some(lease) if lease.epoch == fence.epoch => Ok(()),
            _ => Err(StateError::Fenced(format!(
                "lease {:?} is no longer held with epoch {}",
                fence.lease, fence.epoch
            ))),
        }
    }
}
