//! Leases: rights of one member at a time, such as compaction or the evaluation of a rule group.
//!
//! A lease lasts as long as the membership of its holder: renewing the membership renews all its leases, so the cost of
//! renewal depends on the number of nodes, not leases. Every commit under a lease names its epoch.

use model::{Epoch, NodeId};
use serde::{Deserialize, Serialize};

/// A right of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// Member that holds the lease.
    pub holder: NodeId,
    /// Greater than the epoch of every earlier holder.
    pub epoch: Epoch,
}
