//! Which clusters a state descends from, and which number its backup gets.
//!
//! Each recovery gives a cluster a new uuid. Its bucket remembers the earlier ones: in the records of its owners, and in the marks
//! `backup/<uuid>` that a restore leaves there. A backup copies all of them as marks, so they survive any series of restores.

use std::collections::BTreeSet;

use cluster::ControlState;
use futures::TryStreamExt;
use ingester::bucket::owner::BucketOwner;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore};

/// The prefix of the marks.
const MARKS: &str = "backup";

/// Where the state of a backup comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BackupOrigin {
    /// A stored manifest, which may be older than a backup that exists.
    Manifest,
    /// The bucket's owner, whose state is current even if its disks went back in time.
    RunningCluster,
}

/// Returns the name and the uuid of a cluster.
pub(super) fn identity(state: &ControlState) -> (&str, &str) {
    state.settings.as_ref().map_or(("", ""), |settings| (&settings.name, &settings.uuid))
}

pub(super) fn mark_path(uuid: &str) -> Path {
    Path::from(format!("{MARKS}/{uuid}"))
}

/// Returns the uuids that have a mark in a bucket.
pub(super) async fn marks(objects: &dyn ObjectStore) -> object_store::Result<BTreeSet<String>> {
    let listed: Vec<ObjectMeta> = objects.list(Some(&Path::from(MARKS))).try_collect().await?;
    Ok(listed.iter().filter_map(|mark| mark.location.filename()).map(str::to_owned).collect())
}

/// Returns the uuids of a state's cluster and of those that it was recovered from.
pub(super) async fn read(
    source: &dyn ObjectStore,
    state: &ControlState,
) -> object_store::Result<BTreeSet<String>> {
    let mut uuids = marks(source).await?;
    uuids.extend(BucketOwner::read_lineage(source).await?);
    uuids.insert(identity(state).1.to_owned());
    // A state that was rebuilt from blocks has no uuid.
    uuids.remove("");
    Ok(uuids)
}

/// Returns the version under which a state follows the newest backup.
///
/// Versions go back with the restore of an earlier backup. A recovery's leap takes them past the newest one again, and the
/// cluster's later backups keep that distance.
pub(super) fn version_after(newest: &ControlState, state: &ControlState) -> u64 {
    let beside_newest = state.version.max(state.version_with_recoveries(newest.recoveries()));
    if identity(newest).1 == identity(state).1 && beside_newest >= newest.version {
        return beside_newest;
    }
    state.version.max(state.version_with_recoveries(newest.recoveries() + 1))
}
