//! Sends Norn's own alarms to Alertmanagers: those of a cluster (`outage`), and those of a hub (`hub_alarms`).

pub(crate) mod hub_alarms;
pub(crate) mod outage;
