//! Checks before a recovery that the bucket has the objects which its manifest names.

use std::io::Write;

use cluster::ControlState;
use object_store::ObjectStore;
use server::fatal::FatalError;

use crate::cli::RecoverBucketFlags;
use crate::tools::EarlyStop;
use crate::tools::inventory::{BucketInventory, objects_of};

/// Prints the missing objects of active blocks, and fails if there are any that the operator did not accept.
pub(super) async fn check(
    objects: &dyn ObjectStore,
    state: &ControlState,
    flags: &RecoverBucketFlags,
    out: &mut dyn Write,
) -> Result<(), EarlyStop> {
    let inventory = BucketInventory::from_store(objects).await?;
    let mut missing = Vec::new();
    for meta in state.catalogue.active() {
        let found = objects_of(meta).into_iter().find_map(|object| Some((object, inventory.error(object)?)));
        if let Some((object, error)) = found {
            writeln!(out, "{}  LOST: {}: {error}", meta.id, object.key)?;
            missing.push(meta.id.to_string());
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    let error = format!(
        "{} blocks of the manifest are incomplete in the bucket, and queries over their time would fail",
        missing.len()
    );
    if flags.accept_missing {
        return Ok(writeln!(
            out,
            "{error}. Exclude them once the cluster runs:\n    norn bucket forget {}",
            missing.join(" ")
        )?);
    }
    let remedy = "restore their objects, or use --from-blocks if the manifest is outdated, or --accept-missing \
                  if they are lost or were deleted while the bucket was full";
    Err(FatalError::failed(format!("{error}: {remedy}")).into())
}
