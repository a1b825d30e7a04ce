//! The background duties of the control group's leader: it places shards, expires and forgets members, and
//! follows the placement planner. A reconciler: each round looks at the state and proposes what is missing; a proposal of a
//! deposed leader fails, and a repeated one changes nothing.

mod key_rule;
mod level;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use cluster::command::FirstIngester;
use cluster::{ControlCommand, ControlState, MemberRole, SeriesLimits, ShardMap, planner};
use consensus::ConsensusError;
use model::NodeId;
use session::NumberSetting;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use self::key_rule::KeyRule;
pub(crate) use self::level::LevelKeeper;
use crate::{ControlPlane, ProposalError};

/// The interval between rounds.
const ROUND: Duration = Duration::from_millis(250);
/// The interval while there are no shards yet, since all members wait for them.
const BOOTSTRAP_ROUND: Duration = Duration::from_millis(50);

/// What a replica needs to lead.
pub struct DutyConfig {
    /// Whether this process has the cluster key.
    pub has_key: bool,
    /// How long an ingester may be unreachable before others replace it, until the value of the cluster is known.
    pub replace_after: Duration,
    /// How long a member that is gone and holds nothing is remembered.
    pub forget_after: Duration,
    /// The series limits from this node's configuration.
    pub limits: Arc<ArcSwap<SeriesLimits>>,
    /// For how long the disks of ingesters have hung, by the latest survey of the replicas.
    pub hung_disks: Arc<ArcSwap<BTreeMap<NodeId, Duration>>>,
    /// The ingesters that must join before the shards are placed.
    pub first_ingesters: Vec<FirstIngester>,
}

struct ControlLeader {
    plane: ControlPlane,
    config: DutyConfig,
    key_rule: KeyRule,
}

impl ControlPlane {
    /// Does the leader's work whenever this replica leads, until shutdown.
    pub async fn run_duties(self, config: DutyConfig, shutdown: CancellationToken) -> Result<(), Infallible> {
        let key_rule = KeyRule::new(config.has_key, self.config.raise_level_after);
        ControlLeader { plane: self, config, key_rule }.run(shutdown).await
    }
}

impl ControlLeader {
    async fn run(self, shutdown: CancellationToken) -> Result<(), Infallible> {
        let mut leadership = self.plane.group.leadership();
        let mut states = self.plane.feed.subscribe();
        let mut term_led = None;
        loop {
            let has_shards = !self.plane.feed.state().shard_map.shards.is_empty();
            let round = if has_shards { ROUND } else { BOOTSTRAP_ROUND };
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = self.plane.group.ticks().next(round) => {}
                // Each step of bootstrapping a cluster follows from the one before.
                Ok(()) = states.changed(), if !has_shards => {}
                changed = leadership.changed() => if changed.is_err() { return Ok(()) },
            }
            if !self.plane.group.is_leader() {
                term_led = None;
                continue;
            }
            let term = self.plane.group.status().term;
            if term_led != Some(term) {
                term_led = Some(term);
                self.plane.leases.clear();
                self.plane.level.begin_term();
                self.key_rule.begin_term();
                info!(term, "leading the control group");
            }
            // The barrier waits until this leader has applied all that was committed before it.
            if self.plane.group.read_barrier().await.is_ok() && self.plane.feed.state().settings.is_some() {
                self.reconcile(&self.plane.feed.state()).await;
            }
        }
    }

    /// Proposes what `state` lacks.
    async fn reconcile(&self, state: &ControlState) {
        // A cluster restored from its blocks already has shards.
        let is_new = state.shard_map.shards.is_empty();
        if is_new {
            self.key_rule.note_new_cluster();
        }
        self.raise_level(state).await;
        if state.check_level().is_err() {
            // The raise waits for members that are gone, so their memberships must still end.
            for command in self.plan_departures(state, Instant::now()) {
                self.propose(command).await;
            }
            return;
        }
        if let Some(require_key) = self.key_rule.next(state, &self.plane.leases, Instant::now()) {
            self.propose(require_key).await;
            // A new cluster is ready once it has shards, and by then it must require its key. If this leader fails
            // before, the next one still sees that the cluster is new.
            if is_new {
                return;
            }
        }
        let has_replicas = state.shard_map.shards.values().any(|shard| !shard.replicas.is_empty());
        let placement = if has_replicas { None } else { self.first_placement(state) };
        for command in placement.into_iter().chain(self.plan(state, Instant::now())) {
            self.propose(command).await;
        }
    }

    /// Raises the cluster's level when due.
    async fn raise_level(&self, state: &ControlState) {
        if let Some(raise) = self.plane.level.due(state, &self.plane.leases, Instant::now()).await
            && let Some(command) = raise.command(&self.plane.feed.state(), &self.plane.leases)
        {
            self.propose(command).await;
        }
    }

    /// Returns the commands that end silent memberships, and remove members that are gone.
    fn plan_departures(&self, state: &ControlState, now: Instant) -> Vec<ControlCommand> {
        let mut commands = Vec::new();
        for (node, epoch) in self.plane.leases.lapsed(state, self.plane.config.lease, now) {
            if let Some(member) = state.members.get(&node) {
                warn!(role = %member.role, name = member.name, %node, %epoch, "membership expired");
            }
            commands.push(ControlCommand::Expire { node, epoch });
        }
        let away = self.plane.leases.away(state, now);
        for member in
            state.members.values().filter(|member| !member.live && !state.holds_replicas(member.node))
        {
            let is_gone_for_good = member.draining || member.is_command();
            if is_gone_for_good
                || away.get(&member.node).is_some_and(|away| *away >= self.config.forget_after)
            {
                info!(role = %member.role, name = member.name, node = %member.node, "member removed");
                commands.push(ControlCommand::Forget { node: member.node, epoch: member.epoch });
            }
        }
        commands
    }

    /// Returns the commands to propose. Pure except for the lease table and the list of waits.
    fn plan(&self, state: &ControlState, now: Instant) -> Vec<ControlCommand> {
        let mut commands = self.plan_departures(state, now);
        let expires_ingester = state.live(MemberRole::Ingester).any(|member| {
            commands.contains(&ControlCommand::Expire { node: member.node, epoch: member.epoch })
        });
        commands.extend(self.first_limits(state));
        // This state still shows the expiring ingester as live, so the planner might give it the vote of a live one.
        // Leave planning to the next round.
        if expires_ingester {
            return commands;
        }
        let replace_after = self.plane.leases.find_duration(state, NumberSetting::ReplaceAfterMs);
        let replace_after = replace_after.unwrap_or(self.config.replace_after);
        let away = self.plane.leases.away(state, now);
        let is_lost = |node| away.get(&node).is_some_and(|away| *away >= replace_after);
        let durations = self.config.hung_disks.load();
        let hung_disks = planner::HungDisks { durations: &durations, replace_after };
        let plan = hung_disks.plan(state, &self.plane.leases.rooms(state), &is_lost);
        self.plane.waits.note_repairs(plan.waiting);
        for change in &plan.commands {
            info!(?change, "placing replicas");
        }
        commands.extend(plan.commands);
        commands
    }

    /// Gives a new cluster this node's series limits, so that they hold from its first sample on. Later a majority changes them.
    fn first_limits(&self, state: &ControlState) -> Option<ControlCommand> {
        let limits = self.config.limits.load_full();
        let is_new = state.shard_map.shards.is_empty();
        if !is_new || limits == state.series_limits {
            return None;
        }
        info!(label = limits.label, series = limits.series, total = limits.total, "setting series limits");
        Some(ControlCommand::SetSeriesLimits { limits: (*limits).clone() })
    }

    /// Places the shards once all first ingesters have joined.
    fn first_placement(&self, state: &ControlState) -> Option<ControlCommand> {
        let settings = state.settings.as_ref()?;
        let live: Vec<_> = state.live(MemberRole::Ingester).collect();
        if !self
            .config
            .first_ingesters
            .iter()
            .all(|first| live.iter().any(|member| member.node == first.node))
        {
            debug!(
                joined = live.len(),
                expected = self.config.first_ingesters.len(),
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
        match self.plane.propose(&command).await {
            Ok(_) => {}
            Err(ProposalError::Log(ConsensusError::NotLeader { .. })) => {
                debug!("no longer leading the control group")
            }
            Err(error) => warn!(%error, ?command, "control command failed; it is planned again"),
        }
    }
}
