//! Receives pushed samples, and tells their senders what was stored.
//!
//! 1. A protocol reads and decodes a request: `remote_write`, `otlp` (OpenTelemetry) or `pushgateway`.
//! 2. [`Intake`], which all protocols share, applies relabeling, tenants and the elections of HA pairs.
//! 3. It gives the samples to a [`storage::Appender`], which in a cluster is the crate `writer`.
//!
//! Not here: which process serves the routes, and where elections and pushed groups are stored ([`HaPairs`], [`PushedGroups`]).

mod intake;
mod otlp;
mod pushgateway;
mod remote_write;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use model::ErrorReason;
use request_body::BodyError;
use route_table::RouteTable;
use storage::StorageError;

pub use self::intake::{
    HaPair, HaPairs, HaSender, HaVerdict, Intake, Protocol, PushObserver, PushOutcome, PushRefusal,
    PushVerdict, RefusalReason,
};
pub use self::otlp::{OTLP_ENDPOINTS, OtlpReceiver};
pub use self::pushgateway::{PUSH_GROUP_ENDPOINT, PUSHED_GROUPS_ENDPOINT, PushedGroups};
pub use self::remote_write::REMOTE_WRITE_ENDPOINTS;
#[cfg(feature = "fuzzing")]
pub use self::remote_write::decoded_for_fuzzing;

/// Returns the routes by which samples are pushed: remote write, OpenTelemetry's, Pushgateway's.
pub fn push_routes(intake: &Arc<Intake>, otlp: &OtlpReceiver, groups: Arc<dyn PushedGroups>) -> RouteTable {
    let routes = remote_write::routes(Arc::clone(intake)).merge(otlp.routes());
    routes.merge(pushgateway::routes(groups, Arc::clone(intake)))
}

fn body_error(error: BodyError) -> StorageError {
    StorageError::from_reason(error.kind(), ErrorReason::from_cause(error))
}
