//! Decides whether this cluster may change the bucket: it must own it, and know all that the newest manifest knows.
//!
//! A check reads the bucket first and the control state second, so a manifest can be ahead of the state only if the disks are
//! older than the bucket. An ingester's check also claims a bucket that is free, or that an operator gave to this cluster.
//! It refuses one that lacks the cluster's blocks, such as a new bucket or an outdated copy, and an empty one once the cluster has
//! claimed another.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use cluster::{Catalogue, ControlState, MemberRole};
use consensus::{ConsensusError, RaftGroup};
use model::{BlockMeta, TimestampMs};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{info, warn};

use super::owner::BucketOwner;
use super::pages::{self, ManifestError, StoredManifest};
use crate::bucket::{bootstrap, refusals};

/// How many blocks one check looks for. A bucket that was not copied lacks the first, and an outdated copy the newest.
const BLOCKS_SOUGHT_MAX: usize = 64;

/// Why the bucket must not be changed now.
#[derive(Debug, thiserror::Error)]
pub enum FenceError {
    /// Another cluster owns the bucket.
    #[error(
        "the bucket belongs to cluster {name:?} ({uuid}), so nothing is published or deleted: stop this cluster, or give it a bucket or prefix of its own"
    )]
    Foreign {
        /// Name of that cluster.
        name: String,
        /// Its uuid.
        uuid: String,
    },
    /// The bucket has a later state of this cluster than its disks.
    #[error(
        "the disks are older than the bucket, which has {0}: stop the ingesters, empty their disks and run norn recover bucket"
    )]
    OldDisks(String),
    /// The cluster has published blocks that are not in this bucket.
    #[error(
        "the bucket lacks blocks of this cluster, such as {0}: configure the previous bucket again, or copy all its objects to this one"
    )]
    BlocksMissing(Path),
    /// The cluster has claimed a bucket, and this one has no trace of that.
    #[error(
        "the cluster uses another bucket than this process: give all processes the bucket and prefix of the ingesters that are ready, or copy all objects to this one"
    )]
    OtherBucket,
    /// The bucket is empty, and only the control leader may claim it.
    #[error("the cluster has not claimed this bucket yet")]
    Unclaimed,
    /// A recovery from the newest manifest would need the object.
    #[error("the newest manifest still needs {0}")]
    Needed(Path),
    /// The process was started with a read-only bucket.
    #[error("the bucket is read-only for this cluster")]
    ReadOnly,
    /// There is no control state yet.
    #[error("the cluster is not bootstrapped yet")]
    NotBootstrapped,
    /// The control state may be stale.
    #[error("the control state is not up to date")]
    Control(#[from] ConsensusError),
    /// The object store failed.
    #[error(transparent)]
    Store(#[from] object_store::Error),
}

/// What the checks have found so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct BucketStatus {
    /// Whether a check has passed since the process started.
    pub(crate) has_passed: bool,
    /// This cluster's record at the last check that passed; `None` if the bucket had none.
    pub(crate) owner: Option<BucketOwner>,
    /// Why the last check that got a response did not pass.
    pub(crate) refusal: Option<String>,
    /// Set for good if the process started on disks that are older than the bucket.
    pub(crate) old_disks: Option<String>,
}

impl BucketStatus {
    pub(crate) fn problem(&self) -> Option<&String> {
        self.old_disks.as_ref().or(self.refusal.as_ref())
    }
}

/// The result of a check that passed.
pub(crate) struct BucketView {
    pub(crate) state: Arc<ControlState>,
    /// The names of all manifests, oldest first.
    pub(crate) manifests: Vec<Path>,
    /// The newest one, unless it is damaged.
    pub(crate) newest: Option<StoredManifest>,
    owner: Option<BucketOwner>,
}

/// What only an ingester has.
struct ControlReplica {
    group: RaftGroup,
    heartbeat_interval: Duration,
}

/// The check, and its results.
pub(crate) struct BucketFence {
    objects: Arc<dyn ObjectStore>,
    states: watch::Receiver<Arc<ControlState>>,
    replica: Option<ControlReplica>,
    /// The manifest that was read last: it may have megabytes.
    cached: Mutex<Option<(ObjectMeta, StoredManifest)>>,
    /// The version of the manifest that was the newest when the store was last found full. Locked during a test write.
    full_at_version: tokio::sync::Mutex<Option<u64>>,
    status: watch::Sender<BucketStatus>,
}

impl BucketFence {
    /// Returns the fence of a member whose state may lag. It neither claims the bucket nor detects old disks.
    pub(crate) fn for_member(
        objects: Arc<dyn ObjectStore>,
        states: watch::Receiver<Arc<ControlState>>,
    ) -> Self {
        Self {
            objects,
            states,
            replica: None,
            cached: Mutex::default(),
            full_at_version: tokio::sync::Mutex::default(),
            status: watch::Sender::default(),
        }
    }

    pub(crate) fn for_ingester(
        objects: Arc<dyn ObjectStore>,
        states: watch::Receiver<Arc<ControlState>>,
        group: RaftGroup,
        heartbeat_interval: Duration,
    ) -> Self {
        Self {
            replica: Some(ControlReplica { group, heartbeat_interval }),
            ..Self::for_member(objects, states)
        }
    }

    pub(crate) fn status(&self) -> watch::Receiver<BucketStatus> {
        self.status.subscribe()
    }

    /// Returns the control state; at an ingester, with all that was committed before the call.
    pub(crate) async fn current_state(&self) -> Result<Arc<ControlState>, FenceError> {
        if let Some(replica) = &self.replica {
            replica.group.read_barrier().await?;
        }
        Ok(self.states.borrow().clone())
    }

    /// Asks the bucket, with three requests or more.
    pub(crate) async fn check(&self) -> Result<BucketView, FenceError> {
        let checked = Box::pin(self.judge()).await;
        self.status.send_modify(|status| match &checked {
            Ok(view) => {
                status.has_passed = true;
                status.owner.clone_from(&view.owner);
                status.refusal = None;
            }
            Err(error @ FenceError::OldDisks(_)) if !status.has_passed => {
                status.old_disks = Some(error.to_string());
            }
            Err(
                error @ (FenceError::OldDisks(_)
                | FenceError::Foreign { .. }
                | FenceError::BlocksMissing(_)
                | FenceError::OtherBucket),
            ) => {
                status.refusal = Some(error.to_string());
            }
            Err(_) => {}
        });
        if checked.is_ok() && self.status.borrow().old_disks.is_some() {
            return Err(FenceError::OldDisks("a later state of this cluster".to_owned()));
        }
        checked
    }

    /// Makes the next check download the newest manifest again.
    pub(crate) fn forget_manifest(&self) {
        *self.cached.lock() = None;
    }

    /// Relies on the last check if that passed. Enough for objects that have this cluster's uuid in their names.
    pub(crate) async fn check_unless_passed(&self) -> Result<(), FenceError> {
        let has_passed = {
            let status = self.status.borrow();
            status.has_passed && status.problem().is_none()
        };
        if has_passed { Ok(()) } else { self.check().await.map(drop) }
    }

    /// Checks, and also that a recovery would not miss the object. In a full bucket no manifest can be written until something is
    /// deleted, so there it is enough that the cluster has given up the block's samples.
    pub(crate) async fn check_deletion(&self, path: &Path) -> Result<(), FenceError> {
        let BucketView { state, newest, .. } = self.check().await?;
        let Some(StoredManifest { state: manifest, .. }) = newest else { return Ok(()) };
        let key: &str = path.as_ref();
        let needed = manifest.catalogue.iter().find(|entry| {
            entry.is_needed() && (entry.meta.series_object.key == key || entry.meta.chunks_object.key == key)
        });
        let Some(needed) = needed else { return Ok(()) };
        if !is_given_up(&needed.meta, &state.catalogue, &manifest.catalogue)
            || !self.was_full(&manifest).await?
        {
            return Err(FenceError::Needed(path.clone()));
        }
        // What disks from the past have discarded may be wanted.
        self.check_history(&manifest, &state).await
    }

    /// Returns whether the store has been full since a manifest. The finding lasts until the next manifest, because waiting
    /// uploads take the room that the first deletion frees.
    async fn was_full(&self, manifest: &ControlState) -> object_store::Result<bool> {
        let mut full_at_version = self.full_at_version.lock().await;
        if *full_at_version != Some(manifest.version) && refusals::is_full(&*self.objects).await? {
            warn!("the bucket is full; deleting expired blocks without waiting for a manifest");
            *full_at_version = Some(manifest.version);
        }
        Ok(*full_at_version == Some(manifest.version))
    }

    /// Records that the bucket has a part of this cluster's history that the disks lacked when the process started.
    pub(crate) fn note_old_disks(&self, what: String) {
        self.status.send_modify(|status| status.old_disks = Some(FenceError::OldDisks(what).to_string()));
    }

    async fn judge(&self) -> Result<BucketView, FenceError> {
        // Read before the bucket, so that a claim in between is not taken for that of another bucket.
        let had_bucket = self.states.borrow().has_bucket;
        let manifests = bootstrap::list_manifests(&*self.objects).await?;
        let newest = match manifests.last() {
            Some(object) => self.read_manifest(object).await?,
            None => None,
        };
        let owner = BucketOwner::read(&*self.objects).await?;
        let state = self.current_state().await?;
        let own = state.settings.clone().ok_or(FenceError::NotBootstrapped)?;
        let is_owner = owner.as_ref().is_some_and(|owner| owner.uuid.as_ref() == Some(&own.uuid));
        let manifest = newest.as_ref().map(|newest| &*newest.state);
        if !is_owner {
            self.check_free(owner.as_ref(), manifest, &state).await?;
        }
        if let Some(manifest) = manifest.filter(|_| self.replica.is_some()) {
            self.check_history(manifest, &state).await?;
        }
        let may_be_other_bucket = match owner {
            None => true,
            // A copy has the owner's record too, and only a start can change the bucket. An operator who gave the bucket to these
            // disks has moved the manifests away, and accepted what is missing.
            Some(_) => manifest.is_some() && !self.status.borrow().has_passed,
        };
        if may_be_other_bucket && self.replica.is_some() {
            self.check_blocks(manifest, &state).await?;
        }
        // A process that has seen the record here has the right bucket, even if that was emptied since.
        if owner.is_none() && manifests.is_empty() && self.status.borrow().owner.is_none() {
            if had_bucket && !self.is_only_ingester(&state) {
                return Err(FenceError::OtherBucket);
            }
            self.check_first_claim(&state)?;
        }
        let owner = if is_owner { owner } else { self.claim(owner, &state).await? };
        let manifests = manifests.into_iter().map(|object| object.location).collect();
        Ok(BucketView { state, manifests, newest, owner })
    }

    /// Such an ingester cannot differ from another, so it may change its bucket until it has published a block.
    fn is_only_ingester(&self, state: &ControlState) -> bool {
        let ingesters = state.members.values().filter(|member| member.role == MemberRole::Ingester);
        self.replica.is_some() && ingesters.count() == 1
    }

    /// Leaves an empty bucket to the control leader, since ingesters that start together would each claim their own.
    fn check_first_claim(&self, state: &ControlState) -> Result<(), FenceError> {
        let Some(replica) = &self.replica else { return Ok(()) };
        let may_claim = replica.group.is_leader() && (!state.has_bucket || self.is_only_ingester(state));
        if may_claim { Ok(()) } else { Err(FenceError::Unclaimed) }
    }

    /// Returns `None` for a damaged manifest: refusing to write would keep it the newest.
    async fn read_manifest(&self, object: &ObjectMeta) -> object_store::Result<Option<StoredManifest>> {
        let cached = self.cached.lock().clone().filter(|(known, _)| known == object);
        if let Some((_, manifest)) = cached {
            return Ok(Some(manifest));
        }
        let own = self.states.borrow().clone();
        let manifest = match pages::read(&*self.objects, &object.location, &own).await {
            Ok(manifest) => Some(manifest),
            Err(ManifestError::Store(error)) => return Err(error),
            Err(ManifestError::Damaged(reason)) => {
                warn!(manifest = %object.location, error = %reason, "damaged manifest");
                None
            }
        };
        *self.cached.lock() = manifest.clone().map(|manifest| (object.clone(), manifest));
        Ok(manifest)
    }

    /// Checks that a bucket without this cluster's record belongs to nobody else, or that an operator gave it to this cluster.
    async fn check_free(
        &self,
        owner: Option<&BucketOwner>,
        newest: Option<&ControlState>,
        state: &ControlState,
    ) -> Result<(), FenceError> {
        let holder = match owner {
            Some(BucketOwner { uuid: Some(uuid), name, .. }) => {
                Some(FenceError::Foreign { name: name.clone(), uuid: uuid.clone() })
            }
            // A bucket from before cluster level 4 has no record, so only manifests tell whose it is.
            _ => newest.and_then(|manifest| foreign_writer(manifest, state)),
        };
        let Some(refusal) = holder else { return Ok(()) };
        let restored = state.recovery.as_ref().map(|origin| origin.version);
        match newest.map(|manifest| manifest.version).filter(|version| Some(*version) == restored) {
            Some(version) if bootstrap::is_approved(&*self.objects, version, owner).await? => Ok(()),
            _ => Err(refusal),
        }
    }

    /// Checks that the state follows from a manifest. Versions alone do not tell: they also grow on old disks.
    async fn check_history(&self, manifest: &ControlState, state: &ControlState) -> Result<(), FenceError> {
        let is_ahead = manifest.version > state.version;
        if let Some(refusal) = foreign_writer(manifest, state) {
            return if is_ahead { Err(refusal) } else { Ok(()) };
        }
        if is_ahead {
            let what = format!("control state version {} against {} here", manifest.version, state.version);
            return Err(FenceError::OldDisks(what));
        }
        let is_later = |shard: &_| {
            manifest.catalogue.published_until_ms(*shard) > state.catalogue.published_until_ms(*shard)
        };
        if let Some(shard) = manifest.shard_ids().find(is_later) {
            return Err(FenceError::OldDisks(format!("later blocks of shard {shard}")));
        }
        let unknown = manifest.catalogue.active_beyond(&state.catalogue).next();
        let Some(unknown) = unknown else { return Ok(()) };
        // A full bucket, or one from before cluster level 4, may have lost the block before a manifest said so.
        match self.objects.head(&Path::from(unknown.series_object.key.as_str())).await {
            Ok(_) => Err(FenceError::OldDisks(format!("block {}", unknown.id))),
            Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Checks that the bucket has the blocks of the state that its manifest does not vouch for. The loss of any other block is
    /// damage, which the scrub reports, and no reason to stop publishing.
    async fn check_blocks(
        &self,
        manifest: Option<&ControlState>,
        state: &ControlState,
    ) -> Result<(), FenceError> {
        let mut blocks: Vec<&BlockMeta> = match manifest {
            Some(manifest) => state.catalogue.active_beyond(&manifest.catalogue).collect(),
            None => state.catalogue.active().collect(),
        };
        blocks.sort_by_key(|meta| Reverse(meta.id));
        for meta in blocks.into_iter().take(BLOCKS_SOUGHT_MAX) {
            let path = Path::from(meta.series_object.key.as_str());
            match self.objects.head(&path).await {
                Ok(_) => {}
                Err(object_store::Error::NotFound { .. }) => return Err(FenceError::BlocksMissing(path)),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Writes the next generation, if this is an ingester.
    async fn claim(
        &self,
        before: Option<BucketOwner>,
        state: &ControlState,
    ) -> Result<Option<BucketOwner>, FenceError> {
        let Some(replica) = &self.replica else { return Ok(None) };
        let settings = state.settings.as_ref().ok_or(FenceError::NotBootstrapped)?;
        let own = BucketOwner {
            generation: before.map_or(1, |before| before.generation + 1),
            uuid: Some(settings.uuid.clone()),
            name: settings.name.clone(),
            heartbeat_ms: TimestampMs::now(),
            heartbeat_interval_ms: replica.heartbeat_interval.as_millis() as u64,
        };
        if own.claim(&*self.objects).await? {
            info!(generation = own.generation, "this cluster owns the bucket");
        }
        // Read back: another ingester or cluster may have been first, or, on a store without conditions, last.
        match BucketOwner::read(&*self.objects).await? {
            Some(BucketOwner { uuid, name, .. }) if uuid != own.uuid => {
                Err(FenceError::Foreign { name, uuid: uuid.unwrap_or_default() })
            }
            found => Ok(found),
        }
    }
}

/// Returns whether a block is discarded for good, and its samples cannot have moved to a block that the manifest lacks.
fn is_given_up(block: &BlockMeta, current: &Catalogue, manifest: &Catalogue) -> bool {
    let mut newer = current.iter().filter(|entry| entry.is_needed() && manifest.get(entry.meta.id).is_none());
    current.get(block.id).is_some_and(|entry| !entry.is_needed())
        && !newer
            .any(|entry| entry.meta.range.start < block.range.end && block.range.start < entry.meta.range.end)
}

/// Returns the refusal if another cluster wrote the manifest.
fn foreign_writer(manifest: &ControlState, state: &ControlState) -> Option<FenceError> {
    let writer = manifest.settings.as_ref()?;
    let is_own = state.settings.as_ref().is_some_and(|own| own.uuid == writer.uuid);
    (!is_own).then(|| FenceError::Foreign { name: writer.name.clone(), uuid: writer.uuid.clone() })
}
