//! Checks that a cluster owns the bucket that a command is given with it.

use std::sync::Arc;

use cluster::ControlState;
use ingester::bucket::{FenceError, check_owner};
use object_store::ObjectStore;
use server::fatal::FatalError;

/// Refuses a cluster that is read-only or fenced, and the bucket of another cluster.
///
/// # Errors
/// One line that names the owner, or says that the bucket cannot be read.
pub(crate) async fn check(objects: &Arc<dyn ObjectStore>, state: &ControlState) -> Result<(), FatalError> {
    check_owner(Arc::clone(objects), state).await.map_err(|error| match error {
        FenceError::Foreign { name, uuid } => FatalError::usage(format!(
            "the object store belongs to cluster {name:?} ({uuid}), not to the one at --cluster.address: \
             give the address of its owner, or this cluster's own bucket"
        )),
        error => FatalError::from_error("the object store", &error),
    })
}
