//! What an ingester does for the control group: it bootstraps the cluster, reports its settings and its room, and watches the
//! redundancy of all groups.

pub(crate) mod bootstrapper;
pub(crate) mod redundancy_watch;
pub(crate) mod room_report;
pub(crate) mod settings;
pub(crate) mod supported;
