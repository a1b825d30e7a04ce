//! The background duties of the control group's leader: it founds the cluster, places shards, expires and forgets members, and
//! follows the placement planner. A reconciler: each round looks at the state and proposes what is missing; a proposal of a
//! deposed leader fails, and a repeated one changes nothing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use cluster::command::FirstIngester;
use cluster::{
    ClusterLevel, ClusterSettings, ControlCommand, ControlResponse, ControlState, MemberRole, SeriesLimits,
    ShardMap, planner,
};
use consensus::RaftGroup;
use service::ReadyGate;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

use super::bucket_content::{BLOCKS, has_objects};
use super::feed::ControlFeed;
use super::founding::{self, BucketState};
use super::ha_spans;
use super::key_rule::KeyRule;
use super::leases::LeaseTable;
use super::level::LevelKeeper;
use crate::IngesterError;
use crate::bucket::ClusterBucket;
use crate::bucket::owner::BucketOwner;
use crate::shipping::{self, ShippingError};

/// The interval between rounds.
const ROUND: Duration = Duration::from_millis(250);
/// The interval while there are no shards yet, since all members wait for them.
const ROUND_OF_FOUNDING: Duration = Duration::from_millis(50);
/// The pause before the bucket is checked again.
const LOOK_PAUSE: Duration = Duration::from_secs(3);
/// How long a member that is gone and holds nothing is remembered.
const FORGET_AFTER: Duration = Duration::from_secs(3600);

/// The reconciler; runs on every ingester but acts only while it is the leader.
pub(crate) struct ControlLeader {
    pub(crate) group: RaftGroup,
    pub(crate) feed: Arc<ControlFeed>,
    pub(crate) leases: Arc<LeaseTable>,
    pub(crate) level: Arc<LevelKeeper>,
    pub(crate) key_rule: KeyRule,
    pub(crate) lease: Duration,
    /// How long an ingester may be unreachable before others replace it.
    pub(crate) replace_after: Duration,
    pub(crate) bucket: ClusterBucket,
    pub(crate) settings: ClusterSettings,
    /// The series limits from this node's configuration.
    pub(crate) limits: Arc<ArcSwap<SeriesLimits>>,
    pub(crate) first_ingesters: Vec<FirstIngester>,
    /// Says why the cluster is not founded.
    pub(crate) gate: ReadyGate,
}

impl ControlLeader {
    /// Runs until shutdown.
    pub(crate) async fn run(self, shutdown: CancellationToken) -> Result<(), IngesterError> {
        let mut leadership = self.group.leadership();
        let mut states = self.feed.subscribe();
        let mut term_led = None;
        // Why the cluster was not founded, and when.
        let mut obstacle: Option<(String, Instant)> = None;
        loop {
            let has_shards = !self.feed.state().shard_map.shards.is_empty();
            let round = if has_shards { ROUND } else { ROUND_OF_FOUNDING };
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = tokio::time::sleep(round) => {}
                // Each step of founding a cluster follows from the one before.
                Ok(()) = states.changed(), if !has_shards => {}
                changed = leadership.changed() => if changed.is_err() { return Ok(()) },
            }
            if !self.group.is_leader() {
                term_led = None;
                self.gate.open();
                continue;
            }
            let term = self.group.status().term;
            if term_led != Some(term) {
                term_led = Some(term);
                self.leases.clear();
                self.level.begin_term();
                self.key_rule.begin_term();
                info!(term, "leading the control group");
            }
            // The barrier waits until this leader has applied all that was committed before it.
            if self.group.read_barrier().await.is_ok() {
                if self.feed.state().settings.is_none() {
                    if obstacle.as_ref().is_none_or(|(_, since)| since.elapsed() >= LOOK_PAUSE) {
                        obstacle = self.try_found(obstacle).await;
                    }
                    continue;
                }
                self.gate.open();
                self.reconcile(&self.feed.state()).await;
            }
        }
    }

    /// Proposes what `state` lacks.
    async fn reconcile(&self, state: &ControlState) {
        // A cluster restored from its blocks already has shards.
        let is_new = state.shard_map.shards.is_empty();
        // Read before the level is decided: a member that reports its release in between must not let the shards go first.
        let is_level_known = self.leases.knows_all_releases(state);
        // A new cluster is ready once it has shards, and by then it must have its level. If this leader fails
        // before, the next one still sees that the cluster is new.
        if self.raise_rules(state, is_new).await && is_new {
            return;
        }
        let has_replicas = state.shard_map.shards.values().any(|shard| !shard.replicas.is_empty());
        let placement = if !has_replicas && is_level_known { self.first_placement(state) } else { None };
        for command in placement.into_iter().chain(self.plan(state, Instant::now())) {
            self.propose(command).await;
        }
    }

    /// Raises the cluster's level and requires its key when due; returns whether anything was due.
    async fn raise_rules(&self, state: &ControlState, is_new: bool) -> bool {
        if is_new {
            self.level.note_new_cluster();
            self.key_rule.note_new_cluster();
        }
        let is_raise_due = self.raise_level(state).await;
        let Some(require_key) = self.key_rule.next(state, &self.leases, Instant::now()) else {
            return is_raise_due;
        };
        self.propose(require_key).await;
        true
    }

    /// Raises the cluster's level when due; returns whether it was due.
    async fn raise_level(&self, state: &ControlState) -> bool {
        let Some(raise) = self.level.due(state, &self.leases, Instant::now()).await else { return false };
        if let Some(command) = raise.command(&self.feed.state(), &self.leases) {
            self.propose(command).await;
        }
        true
    }

    /// Founds the cluster, or reports why it cannot: once in the log, and in this node's readiness status.
    async fn try_found(&self, before: Option<(String, Instant)>) -> Option<(String, Instant)> {
        let error = self.found().await.err()?;
        let reason = service::chain(&error);
        if before.is_none_or(|(known, _)| known != reason) {
            error!(reason, "the cluster cannot be founded; trying again");
        }
        self.gate.close(reason.clone());
        Some((reason, Instant::now()))
    }

    /// Founds the cluster: from scratch, or on the blocks of a lost cluster if an operator approved that.
    async fn found(&self) -> Result<(), IngesterError> {
        let ingesters = self.first_ingesters.clone();
        let objects = &*self.bucket.objects;
        let is_read_only = self.bucket.config.is_read_only;
        match founding::look(objects).await.map_err(IngesterError::Bucket)? {
            BucketState::Nothing if is_read_only => return Err(IngesterError::NothingToRead),
            BucketState::Nothing => {
                if let Some(owner) = BucketOwner::read(objects).await.map_err(IngesterError::Bucket)? {
                    return Err(IngesterError::ManifestsLost { cluster: owner.name });
                }
                if has_objects(objects, BLOCKS).await.map_err(IngesterError::Bucket)? {
                    return Err(IngesterError::BlocksWithoutManifest);
                }
                founding::check_writable(objects).await.map_err(IngesterError::BucketNotWritable)?;
                self.propose(ControlCommand::Establish { settings: self.settings.clone(), ingesters }).await;
            }
            BucketState::Lost { mut state, approved } if approved || is_read_only => {
                if !is_read_only {
                    founding::check_writable(objects).await.map_err(IngesterError::BucketNotWritable)?;
                }
                Box::pin(self.add_shipped(&mut state)).await?;
                state.adopt_settings(&self.settings);
                warn!(version = state.version, "founding the cluster on the blocks of the lost one");
                self.propose(ControlCommand::Restore { state, uuid: self.settings.uuid.clone(), ingesters })
                    .await;
            }
            BucketState::Lost { state, .. } => {
                return Err(IngesterError::BucketTaken { version: state.version });
            }
        }
        Ok(())
    }

    /// Notes in a manifest where the shipped logs end, and restores the shipped alert states.
    async fn add_shipped(&self, manifest: &mut ControlState) -> Result<(), ShippingError> {
        let objects = &*self.bucket.objects;
        let shipped = shipping::survey(objects, manifest).await?;
        if let Some(until_ms) = shipped.shards_at_ms.values().max() {
            ha_spans::extend(&mut manifest.ha_pairs, *until_ms);
        }
        let origin = shipped.origin;
        // In a drill the owner goes on: its logs may lack samples by now that only a later manifest has blocks for.
        let newest = founding::list_manifests(objects).await?.pop().map(|object| object.location);
        if newest != Some(founding::manifest_path(manifest.version)) {
            return Err(ShippingError::Changed);
        }
        if let Some(uuid) = &origin.alerts_of {
            shipping::alerts::restore(&self.bucket, uuid).await?;
        }
        // Without seeds, the logs of the shards begin at index 0 again.
        if origin.shards.is_empty() {
            Arc::make_mut(&mut manifest.catalogue).forget_log_indexes();
        }
        manifest.recovery = Some(Arc::new(origin));
        Ok(())
    }

    /// Returns the commands to propose. Pure except for the lease table.
    fn plan(&self, state: &ControlState, now: Instant) -> Vec<ControlCommand> {
        let mut commands = Vec::new();
        for (node, epoch) in self.leases.lapsed(state, self.lease, now) {
            if let Some(member) = state.members.get(&node) {
                warn!(role = %member.role, name = member.name, %node, %epoch, "membership lapsed");
            }
            commands.push(ControlCommand::Expire { node, epoch });
        }
        let away = self.leases.away(state, now);
        for member in
            state.members.values().filter(|member| !member.live && !state.holds_replicas(member.node))
        {
            if member.draining || away.get(&member.node).is_some_and(|away| *away >= FORGET_AFTER) {
                info!(role = %member.role, name = member.name, node = %member.node, "member removed");
                commands.push(ControlCommand::Forget { node: member.node, epoch: member.epoch });
            }
        }
        let limits = self.limits.load_full();
        if state.level >= ClusterLevel::SERIES_LIMITS && limits != state.series_limits {
            info!(
                label = limits.label,
                series = limits.series,
                total = limits.total,
                "setting limits of series"
            );
            commands.push(ControlCommand::SetSeriesLimits { limits: (*limits).clone() });
        }
        let is_lost = |node| away.get(&node).is_some_and(|away| *away >= self.replace_after);
        let changes = planner::plan(state, &is_lost);
        for change in &changes {
            info!(?change, "placing replicas");
        }
        commands.extend(changes);
        commands
    }

    /// Places the shards once all first ingesters have joined.
    fn first_placement(&self, state: &ControlState) -> Option<ControlCommand> {
        let settings = state.settings.as_ref()?;
        let live: Vec<_> = state.live(MemberRole::Ingester).collect();
        if !self.first_ingesters.iter().all(|first| live.iter().any(|member| member.node == first.node)) {
            debug!(
                joined = live.len(),
                expected = self.first_ingesters.len(),
                "waiting for ingesters to place the shards"
            );
            return None;
        }
        // A restored cluster already has shards, but no node holds them.
        let known = state.shard_map.shards.len();
        let count = if known == 0 { settings.shards as usize } else { known };
        let replicas = planner::place(count, settings.replicas as usize, &live);
        let map = if known == 0 { ShardMap::even(replicas) } else { state.shard_map.placed(replicas) };
        Some(ControlCommand::PlaceShards { map })
    }

    async fn propose(&self, command: ControlCommand) {
        match self.group.propose(command.encode().into()).await {
            Ok(applied) => match ControlResponse::decode(&applied.response) {
                Ok(ControlResponse::Refused(fault)) => warn!(%fault, ?command, "control command refused"),
                Ok(_) => {}
                Err(fault) => warn!(fault, "malformed response to a control command"),
            },
            Err(error) => debug!(%error, "control command not committed; it is planned again"),
        }
    }
}
