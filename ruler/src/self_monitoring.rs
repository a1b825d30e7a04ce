//! Norn's own alarms. A ruler raises some (`checks`, `dropped_input`), and sends those of its cluster to Alertmanagers (`outage`). A hub sends its own (`hub_alarms`).

pub(crate) mod checks;
mod dropped_input;
pub(crate) mod hub_alarms;
pub(crate) mod outage;
