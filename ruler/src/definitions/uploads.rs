//! Rule groups that are uploaded through Mimir's ruler API.
//!
//! 1. `routes` serves that API. The server puts it on the queriers' port, which is the one that clients know. `owner` finds the caller's groups.
//! 2. `store` checks a group, and commits its text to the control state. So manifests, backups and recoveries have it too.
//! 3. `groups::uploads` gives the groups of that state to the workers of each ruler, confined to their tenants.
//!
//! Reasons: `docs/design/alerting.md#uploaded-rules`.

mod owner;
mod routes;
mod store;

pub use routes::RulerApi;
pub use store::RuleStore;
