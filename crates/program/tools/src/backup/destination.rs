//! The bucket of a backup: makes sure that it is nothing else, and removes earlier backups.
//!
//! Invariant: nothing is written or deleted in a bucket that has an owner, or whose newest manifest a backup did not write.
//! Each backup first leaves the mark `backup/<uuid of its cluster>`; a cluster that is recovered in the bucket has another uuid.

use std::collections::HashSet;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use cluster::ControlState;
use ingester::bucket::owner::BucketOwner;
use ingester::bucket_content::{self, BLOCKS};
use ingester::shipping::LOGS;
use model::TimestampMs;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutPayload};
use server::fault::FatalError;

use crate::tools::EarlyStop;
use crate::tools::inventory::{BucketInventory, needed, objects_of};
use crate::tools::table::time;

/// The prefix of the marks.
const MARKS: &str = "backup";
/// The prefix of what `norn recover bucket` writes.
const RECOVERY: &str = "recovery";

/// Where a backup goes.
pub(super) struct BackupDestination(Arc<dyn ObjectStore>);

fn failed(error: object_store::Error) -> FatalError {
    FatalError::of("the bucket of the backup", &error)
}

/// Returns the name and the uuid of a cluster.
fn identity(state: &ControlState) -> (&str, &str) {
    state.settings.as_ref().map_or(("", ""), |settings| (&settings.name, &settings.uuid))
}

fn mark_of(state: &ControlState) -> Path {
    Path::from(format!("{MARKS}/{}", identity(state).1))
}

impl BackupDestination {
    pub(super) fn new(objects: Arc<dyn ObjectStore>) -> Self {
        Self(objects)
    }

    pub(super) fn objects(&self) -> &dyn ObjectStore {
        &*self.0
    }

    /// Marks the bucket as a backup of a cluster, unless it holds something else.
    pub(super) async fn claim(&self, state: &ControlState) -> Result<(), FatalError> {
        if let Some(content) = self.other_content(state).await.map_err(failed)? {
            return Err(FatalError::usage(format!(
                "the destination holds {content}: choose another directory, bucket or prefix"
            )));
        }
        let name = PutPayload::from(identity(state).0.to_owned());
        self.0.put(&mark_of(state), name).await.map(drop).map_err(failed)
    }

    async fn other_content(&self, state: &ControlState) -> object_store::Result<Option<String>> {
        let has = async |prefix| bucket_content::has_objects(&*self.0, prefix).await;
        if has(RECOVERY).await? {
            return Ok(Some("a recovered cluster".to_owned()));
        }
        if let Some(owner) = BucketOwner::read(&*self.0).await? {
            return Ok(Some(format!("the cluster {:?}, not a backup", owner.name)));
        }
        // A recovery would replay them on an older manifest.
        if has(LOGS).await? {
            return Ok(Some("the shipped logs of a cluster, not a backup".to_owned()));
        }
        let Some(there) = bucket_content::newest_manifest(&*self.0).await? else {
            let is_foreign = has(BLOCKS).await? && !has(MARKS).await?;
            return Ok(is_foreign.then(|| "blocks that no backup wrote".to_owned()));
        };
        let (name, uuid) = identity(&there);
        match self.0.head(&mark_of(&there)).await {
            Err(object_store::Error::NotFound { .. }) => {
                return Ok(Some(format!("the cluster {name:?}, not a backup")));
            }
            marked => drop(marked?),
        }
        let is_recovered = name == identity(state).0 && state.recoveries() > there.recoveries();
        if uuid != identity(state).1 && !is_recovered {
            return Ok(Some(format!("a backup of another cluster, {name:?} with the id {uuid}")));
        }
        Ok((there.version > state.version)
            .then(|| format!("a later backup, with manifest {}", there.version)))
    }

    /// Removes the manifests that were superseded at least `keep` ago, then the objects that no other manifest needs.
    pub(super) async fn prune(&self, keep: Duration, out: &mut dyn Write) -> Result<(), EarlyStop> {
        let manifests = bucket_content::manifests(&*self.0).await.map_err(failed)?;
        let written_ms = |at: usize| TimestampMs(manifests[at].1.last_modified.timestamp_millis());
        let kept_from_ms =
            TimestampMs::now().saturating_sub(i64::try_from(keep.as_millis()).unwrap_or(i64::MAX));
        let superseded = (1..manifests.len()).take_while(|next| written_ms(*next) <= kept_from_ms).count();
        let mut kept = HashSet::new();
        for (at, (version, _)) in manifests.iter().enumerate().skip(superseded) {
            let state = bucket_content::read_manifest(&*self.0, *version).await.map_err(failed)?;
            kept.extend(needed(&state.catalogue).flat_map(objects_of).map(|object| object.key.clone()));
            if at + 1 < manifests.len() {
                writeln!(out, "kept manifest {version} of {}", time(written_ms(at).align_down(1000)))?;
            }
        }
        if superseded == 0 {
            return Ok(());
        }
        for (_, manifest) in &manifests[..superseded] {
            self.0.delete(&manifest.location).await.map_err(failed)?;
        }
        let inventory = BucketInventory::of(&*self.0).await?;
        let unneeded: Vec<&str> = inventory.keys().filter(|key| !kept.contains(*key)).collect();
        for key in &unneeded {
            self.0.delete(&Path::from(*key)).await.map_err(failed)?;
        }
        Ok(writeln!(out, "removed {superseded} earlier manifests and {} objects", unneeded.len())?)
    }
}
