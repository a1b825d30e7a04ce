//! The bucket of a backup: makes sure that it is nothing else, and removes earlier backups.
//!
//! Invariant: nothing is written or deleted in a bucket that has an owner, or whose newest manifest a backup did not write.
//! Each backup first leaves the mark `backup/<uuid of its cluster>`; a cluster that is recovered in the bucket has another uuid.

use std::collections::{BTreeSet, HashSet};
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterLevel, ControlState};
use ingester::bucket::owner::BucketOwner;
use ingester::bucket_content::{self, BLOCKS};
use ingester::shipping::LOGS;
use model::TimestampMs;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutPayload};
use server::fatal::FatalError;

use super::lineage::{self, BackupOrigin, identity};
use crate::tools::EarlyStop;
use crate::tools::inventory::{BucketInventory, needed, objects_of};
use crate::tools::table::time;

/// The prefix of what `norn recover bucket` writes.
const RECOVERY: &str = "recovery";

/// Where a backup goes.
pub(super) struct BackupDestination(Arc<dyn ObjectStore>);

fn failed(error: object_store::Error) -> FatalError {
    FatalError::from_error("the bucket of the backup", &error)
}

fn refusal(content: &str) -> FatalError {
    FatalError::usage(format!("the destination holds {content}: choose another directory, bucket or prefix"))
}

impl BackupDestination {
    pub(super) fn new(objects: Arc<dyn ObjectStore>) -> Self {
        Self(objects)
    }

    pub(super) fn objects(&self) -> &dyn ObjectStore {
        &*self.0
    }

    /// Marks the bucket as a backup of a cluster, unless it holds something else. Returns the version for the backup's manifest.
    pub(super) async fn claim(
        &self,
        state: &ControlState,
        lineage: &BTreeSet<String>,
        origin: BackupOrigin,
    ) -> Result<u64, FatalError> {
        if let Some(content) = self.cluster_content().await.map_err(failed)? {
            return Err(refusal(&content));
        }
        let marks = lineage::marks(&*self.0).await.map_err(failed)?;
        let newest = bucket_content::newest_manifest(&*self.0).await.map_err(failed)?;
        if let Some(newest) = &newest {
            check_same_cluster(newest, &marks, state, lineage)?;
        } else if marks.is_empty() && bucket_content::has_objects(&*self.0, BLOCKS).await.map_err(failed)? {
            return Err(refusal("blocks that no backup wrote"));
        }
        if origin == BackupOrigin::Manifest
            && let Some(version) = self.later_backup(state).await.map_err(failed)?
        {
            return Err(refusal(&format!("a later backup, with manifest {version}")));
        }
        for uuid in lineage.difference(&marks) {
            let name = PutPayload::from(identity(state).0.to_owned());
            self.0.put(&lineage::mark_path(uuid), name).await.map_err(failed)?;
        }
        if let Some(newest) = &newest {
            return Ok(lineage::version_after(newest, state));
        }
        // Another cluster began a backup here and finished none. It must not continue this one.
        for uuid in marks.difference(lineage) {
            self.0.delete(&lineage::mark_path(uuid)).await.map_err(failed)?;
        }
        Ok(state.version)
    }

    /// Says what shows that a cluster uses the bucket.
    async fn cluster_content(&self) -> object_store::Result<Option<String>> {
        if bucket_content::has_objects(&*self.0, RECOVERY).await? {
            return Ok(Some("a recovered cluster".to_owned()));
        }
        if let Some(owner) = BucketOwner::read(&*self.0).await? {
            return Ok(Some(format!("the cluster {:?}, not a backup", owner.name)));
        }
        // A recovery would replay them on an older manifest.
        let has_logs = bucket_content::has_objects(&*self.0, LOGS).await?;
        Ok(has_logs.then(|| "the shipped logs of a cluster, not a backup".to_owned()))
    }

    /// Returns the version of the newest backup, if it was made after one of this state or of a later state of its cluster.
    async fn later_backup(&self, state: &ControlState) -> object_store::Result<Option<u64>> {
        let manifests = bucket_content::manifests(&*self.0).await?;
        let Some((newest, _)) = manifests.last() else { return Ok(None) };
        for (version, _) in manifests.iter().rev() {
            let there = bucket_content::read_manifest(&*self.0, *version).await?;
            if identity(&there).1 == identity(state).1 {
                let own_version = state.version_with_recoveries(there.recoveries());
                let is_outdated = own_version < *version || (own_version == *version && version != newest);
                return Ok(is_outdated.then_some(*newest));
            }
        }
        Ok(None)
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
        let inventory = BucketInventory::from_store(&*self.0).await?;
        let unneeded: Vec<&str> = inventory.keys().filter(|key| !kept.contains(*key)).collect();
        for key in &unneeded {
            self.0.delete(&Path::from(*key)).await.map_err(failed)?;
        }
        Ok(writeln!(out, "removed {superseded} earlier manifests and {} objects", unneeded.len())?)
    }
}

/// Checks that a backup wrote the newest manifest, and that its cluster and that of `state` descend from the same one.
fn check_same_cluster(
    newest: &ControlState,
    marks: &BTreeSet<String>,
    state: &ControlState,
    lineage: &BTreeSet<String>,
) -> Result<(), FatalError> {
    let (name, uuid) = identity(newest);
    // A state that was rebuilt from blocks has no uuid, and so no mark.
    if !uuid.is_empty() && !marks.contains(uuid) {
        return Err(refusal(&format!("the cluster {name:?}, not a backup")));
    }
    // Before level 4, a bucket had no records of its owners.
    let may_be_recovered = newest.level < ClusterLevel::OWNED_BUCKET
        && name == identity(state).0
        && state.recoveries() > newest.recoveries();
    if marks.is_disjoint(lineage) && !may_be_recovered {
        return Err(refusal(&format!("a backup of another cluster, {name:?} with the id {uuid}")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use cluster::ClusterSettings;
    use object_store::memory::InMemory;

    use super::*;

    const LEAP: u64 = 1_000_000_000;

    /// Backs up a state of the first of these clusters, which descends from the others; returns the manifest's version.
    async fn back_up(
        to: &BackupDestination,
        uuids: &str,
        version: u64,
        origin: BackupOrigin,
    ) -> Result<u64, String> {
        let mut state = ControlState::newest();
        state.version = version;
        let uuid = uuids[..1].to_owned();
        state.settings = Some(Arc::new(ClusterSettings { uuid, ..ClusterSettings::default() }));
        let lineage = uuids.chars().map(String::from).collect();
        state.version = to.claim(&state, &lineage, origin).await.map_err(|error| error.to_string())?;
        bucket_content::write_manifest(to.objects(), &state).await.unwrap();
        Ok(state.version)
    }

    #[tokio::test]
    async fn backups_go_on_through_restores_and_never_go_back() {
        use BackupOrigin::{Manifest, RunningCluster};
        let destination = BackupDestination::new(Arc::new(InMemory::new()));
        destination.0.put(&lineage::mark_path("x"), PutPayload::new()).await.unwrap();
        for (what, uuids, version, origin, expected) in [
            ("the first", "a", 20, Manifest, Ok(20)),
            ("unchanged", "a", 20, Manifest, Ok(20)),
            ("an older manifest", "a", 19, Manifest, Err("a later backup")),
            ("a stranger that began a backup here", "x", 30, RunningCluster, Err("another cluster")),
            ("a recovered stranger", "yz", 5 * LEAP, RunningCluster, Err("another cluster")),
            ("recovered", "ba", LEAP + 90, Manifest, Ok(LEAP + 90)),
            ("the bucket of the lost cluster", "a", 20, Manifest, Err("a later backup")),
            ("restored from the first", "ca", LEAP + 30, Manifest, Ok(2 * LEAP + 30)),
            ("its next", "ca", LEAP + 40, Manifest, Ok(2 * LEAP + 40)),
            ("its older manifest", "ca", LEAP + 35, Manifest, Err("a later backup")),
            ("its disks went back", "ca", LEAP + 35, RunningCluster, Ok(3 * LEAP + 35)),
            ("rebuilt from blocks", "dc", LEAP + 5, Manifest, Ok(4 * LEAP + 5)),
        ] {
            match (back_up(&destination, uuids, version, origin).await, expected) {
                (Err(text), Err(expected)) => assert!(text.contains(expected), "{what}: {text}"),
                (found, expected) => assert_eq!(found.ok(), expected.ok(), "{what}"),
            }
        }
    }
}
