//! The endpoints that help to understand a query: its `syntax`, how it is evaluated (`explain`), why it has no result (`hints`,
//! `joins`), and what made a spike in its graph (`changes`).

pub(crate) mod changes;
pub(crate) mod explain;
pub(crate) mod hints;
pub(crate) mod joins;
pub(crate) mod syntax;
