//! The way of any request through the API, whichever handler answers it.
//!
//! `connections` admits it, `external` checks the web page that sent it, and `origin` records who asks. `form` and `params` read
//! its parameters. `endpoint` calls the handler, and puts the result into Prometheus's envelope.

pub(crate) mod connections;
pub(crate) mod endpoint;
pub(crate) mod external;
pub(crate) mod form;
pub(crate) mod origin;
pub(crate) mod params;
