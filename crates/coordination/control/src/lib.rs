//! A replica of the control group, which each ingester hosts. The states themselves are in the crates `cluster`, `alerts` and
//! `alertmanager`, and the client is in `session`.
//!
//! Read in this order:
//! 1. `entry`: what the log holds, and which cluster level each entry needs.
//! 2. `machine` applies entries, and `snapshot` stores the result; `feed` and `alert_feed` publish it.
//! 3. `service` answers members, watchers, rulers and notifiers; `leases` remembers their heartbeats, and `votes` finds the majorities of their settings.
//! 4. `duties` are the leader's: it places shards, expires memberships and raises the level. `waits` has what it cannot place.
//! 5. [`ControlPlane`] puts these together, and `bootstrap` gives it its first state.

mod alert_feed;
mod bootstrap;
mod duties;
mod entry;
mod feed;
mod leases;
mod machine;
mod plane;
mod service;
mod snapshot;
mod votes;
mod waits;

pub use alert_feed::AlertFeed;
pub use bootstrap::ProposalError;
pub use duties::DutyConfig;
pub use feed::ControlFeed;
pub use plane::{ControlConfig, ControlPlane};
pub use service::{LocalNode, consensus_status, group_status};
pub use snapshot::read_alerts;
