//! Norn's own alarms. A ruler raises some (`checks`), and sends those of its cluster to Alertmanagers (`outage`). A hub sends its own (`hub_alarms`).

pub(crate) mod checks;
pub(crate) mod hub_alarms;
pub(crate) mod outage;
