//! Scrapes exactly the targets that this process owns.
//!
//! Runs after each change of the control state, the membership or the targets, and once per second, since a membership can expire
//! without a message. The plan is pure ([`TargetOwnership`]); it is carried out by starting missing loops and ending
//! superfluous ones, among the targets that have changed ([`TargetOwners`]).
//!
//! A membership that has only lapsed keeps its targets, and their scrapes are held (`held_scrapes`). Once the
//! membership has ended, no plan is carried out: the loops pause and keep their series. Otherwise a scraper that lost
//! its membership for lack of processor time would have to read and send all labels again, and would lose its next
//! membership too.

pub(crate) mod admission;
pub(crate) mod hand_over;

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use model::TimestampMs;
use service::ReadyGate;
use session::LiveMembership;
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use self::admission::admit;
use self::hand_over::{HandOverWaits, MoveCause};
use crate::endings::removed_targets::RemovedTargets;
use crate::endings::{self, OpenSeries};
use crate::held_scrapes;
use crate::metrics::ScraperMetrics;
use crate::ownership::TargetOwnership;
use crate::ownership::owners::{AssignedTarget, TargetChanges, TargetOwners};
use crate::role::ScraperShared;
use crate::status::{ReportedTargets, StatusBoard, TargetStatus};
use crate::target_list::TargetList;
use crate::target_loop::{self, LoopEnd};

/// Interval for checking the membership; well below the safety margin of a lease.
const LEASE_CHECK: Duration = Duration::from_secs(1);
/// For at most this long after its start, a scraper stays not ready while other scrapers have discovered more. This
/// holds up a rollout, which would otherwise replace those scrapers too.
const DISCOVERY_WAIT_MAX: Duration = Duration::from_secs(600);
/// How often targets that wait for memory are tried again.
const ADMISSION_RETRY: Duration = Duration::from_secs(5);
/// Why a scraper without a membership is not ready.
const NO_MEMBER_REASON: &str = "not a cluster member; scraping paused";

/// The membership under which loops may scrape, and from when: the previous owners of their targets may still do so until then.
#[derive(Clone)]
pub(crate) struct ScrapeClearance {
    pub(crate) membership: LiveMembership,
    pub(crate) released: CancellationToken,
}

/// Starts and ends the loops of targets.
pub(crate) struct LoopReconciler {
    shared: Arc<ScraperShared>,
    board: Arc<StatusBoard>,
    targets: watch::Receiver<Arc<TargetList>>,
    gate: ReadyGate,
    loops: JoinSet<()>,
    running: HashMap<u64, RunningLoop>,
    /// The owned targets for which there is no memory.
    waiting: Vec<Arc<TargetStatus>>,
    admitted_at: Instant,
    removed: RemovedTargets,
    /// The plan that was seen last.
    seen: Option<ScrapePlan>,
    /// The plan that was carried out last, which the loops follow.
    carried_out: TargetOwners,
    /// Until when readiness waits for discovery; `None` once that has caught up.
    discovery_deadline: Option<Instant>,
    waits: HandOverWaits,
    /// See [`ReportedTargets::handed_over`].
    handed_over: Vec<Weak<TargetStatus>>,
}

type ScrapePlan = (TargetOwnership, Arc<TargetList>);

/// The series of loops that were told to end, by the identity of their targets.
type ReplacedLoops = HashMap<u64, oneshot::Receiver<OpenSeries>>;

struct RunningLoop {
    end: oneshot::Sender<LoopEnd>,
    status: Arc<TargetStatus>,
}

impl LoopReconciler {
    pub(crate) fn new(
        shared: Arc<ScraperShared>,
        board: Arc<StatusBoard>,
        targets: watch::Receiver<Arc<TargetList>>,
        gate: ReadyGate,
        started_at: Instant,
    ) -> Self {
        Self {
            gate,
            waits: HandOverWaits::new(shared.session.clone()),
            shared,
            board,
            targets,
            loops: JoinSet::new(),
            running: HashMap::new(),
            waiting: Vec::new(),
            admitted_at: Instant::now(),
            removed: RemovedTargets::default(),
            seen: None,
            carried_out: TargetOwners::default(),
            discovery_deadline: Some(started_at + DISCOVERY_WAIT_MAX),
            handed_over: Vec::new(),
        }
    }

    /// Runs until shutdown; then hands over all targets and waits for the last appends.
    ///
    /// # Errors
    /// If a loop panicked.
    pub(crate) async fn run(mut self, shutdown: CancellationToken) -> Result<(), JoinError> {
        let mut states = self.shared.session.watch();
        let mut joins = self.shared.session.watch_joins();
        let mut ticks = tokio::time::interval(LEASE_CHECK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut sources_gone = false;
        while !shutdown.is_cancelled() && !sources_gone {
            self.reconcile();
            tokio::select! {
                () = shutdown.cancelled() => {}
                changed = states.changed() => sources_gone = changed.is_err(),
                changed = joins.changed() => sources_gone = changed.is_err(),
                changed = self.targets.changed() => sources_gone = changed.is_err(),
                _ = ticks.tick() => {}
            }
            while let Some(Some(ended)) = self.loops.join_next().now_or_never() {
                ended?;
            }
        }
        // Dropping the senders hands the targets over.
        self.running.clear();
        while let Some(ended) = self.loops.join_next().await {
            if let Err(error) = ended {
                error!(%error, "scrape loop failed while stopping");
            }
        }
        held_scrapes::settle_all(&self.shared);
        Ok(())
    }

    fn reconcile(&mut self) {
        let state = self.shared.session.state();
        let ownership = TargetOwnership::new(self.shared.session.presumed_membership(), &state);
        let targets = self.targets.borrow_and_update().clone();
        self.update_gate(&ownership, &targets);
        if !self.waiting.is_empty() && self.admitted_at.elapsed() >= ADMISSION_RETRY {
            self.admitted_at = Instant::now();
            self.seen = None;
        }
        if self.seen.as_ref().is_some_and(|(owned, list)| *owned == ownership && Arc::ptr_eq(list, &targets))
        {
            return self.board.set_state_version(state.version);
        }
        if let Some(membership) = ownership.settled_membership() {
            self.carry_out(&ownership, &targets, membership, state.version);
        } else if !self.running.is_empty() {
            info!(targets = self.running.len(), "scraping paused");
        }
        self.show(&ownership, &targets);
        self.board.set_state_version(state.version);
        self.shared.metrics.zone_aware.set(ownership.uses_zones().into());
        self.seen = Some((ownership, targets));
    }

    fn carry_out(
        &mut self,
        ownership: &TargetOwnership,
        targets: &TargetList,
        membership: LiveMembership,
        state_version: u64,
    ) {
        let before = self.carried_out.ownership().clone();
        let changes = self.carried_out.update(ownership, &targets.targets);
        let cause =
            if *ownership == before { MoveCause::TargetList } else { MoveCause::ControlState(state_version) };
        if ownership.has_joined_others(&before) {
            self.waits.note_join(cause);
        }
        *self.shared.clearance.lock() = Some(ScrapeClearance { membership, released: self.waits.joined() });
        let replaced = self.end_superfluous(&changes);
        let of_peers = owned_by_live_peers(&changes, &before, ownership);
        self.start_missing(&changes, replaced, &of_peers, cause);
        self.removed.update(&changes, TimestampMs::now());
        if *ownership != before {
            // Their former owner may have left before it ended their series.
            for target in self.removed.taken_over(&before, ownership) {
                endings::end_removed(&self.shared, target, OpenSeries::unknown());
            }
        }
        let by_zone = ownership.uses_zones();
        info!(owned = self.running.len(), known = targets.targets.len(), by_zone, "targets assigned");
    }

    fn update_gate(&mut self, ownership: &TargetOwnership, targets: &TargetList) {
        if !ownership.is_member() {
            return self.gate.close(NO_MEMBER_REASON);
        }
        if self.shared.session.membership().is_none() {
            return self.gate.close("the control group does not renew it; scrapes are held until it does");
        }
        if self.discovery_deadline.is_some_and(|deadline| Instant::now() < deadline) {
            for (job, health) in &targets.health {
                if ownership.is_behind(job, health.missing_sources) {
                    return self
                        .gate
                        .close(format!("job {job} is not discovered yet; other scrapers have its targets"));
                }
            }
        }
        // The jobs may not have been read yet.
        if !targets.health.is_empty() {
            self.discovery_deadline = None;
        }
        self.gate.open();
    }

    /// Ends the loops that are no longer needed. For each loop that a new one replaces, returns the channel on which
    /// its open series arrive.
    fn end_superfluous(&mut self, changes: &TargetChanges) -> ReplacedLoops {
        for target in &changes.removed {
            self.end_loop(target.identity, LoopEnd::Removed);
        }
        let mut replaced = ReplacedLoops::new();
        self.handed_over.retain(|status| status.strong_count() > 0);
        for AssignedTarget { target, is_own, .. } in &changes.assigned {
            let Some(running) = self.running.get(&target.identity) else { continue };
            if !is_own {
                self.handed_over.push(Arc::downgrade(&running.status));
                self.end_loop(target.identity, LoopEnd::HandedOver);
            } else if !target.is_scraped_like(&running.status.target) {
                // The settings of the target have changed but not its labels, so a new loop replaces its loop.
                let (sender, receiver) = oneshot::channel();
                replaced.insert(target.identity, receiver);
                self.end_loop(target.identity, LoopEnd::Replaced(sender));
            }
        }
        replaced
    }

    fn end_loop(&mut self, identity: u64, end: LoopEnd) {
        if let Some(running) = self.running.remove(&identity) {
            // The loop may have ended by itself.
            drop(running.end.send(end));
        }
    }

    fn start_missing(
        &mut self,
        changes: &TargetChanges,
        mut replaced: ReplacedLoops,
        of_peers: &HashSet<u64>,
        cause: MoveCause,
    ) {
        let mut wait_for_peers = None;
        // A target may have begun to wait just now, while a peer still scrapes it.
        let waited: HashSet<u64> = self.waiting.iter().map(|status| status.target.identity).collect();
        // Those that waited are tried again, unless they have changed: then the changes say what becomes of them.
        let changed: HashSet<u64> = changes.list_identities().filter(|one| waited.contains(one)).collect();
        let mut new: Vec<_> = self.waiting.drain(..).map(|status| status.target.clone()).collect();
        new.retain(|target| !changed.contains(&target.identity));
        let mut statuses = Vec::new();
        for AssignedTarget { target, .. } in changes.assigned.iter().filter(|assigned| assigned.is_own) {
            if let Some(running) = self.running.get(&target.identity) {
                running.status.set_origin(&target.origin);
            } else if replaced.contains_key(&target.identity) {
                statuses.push(TargetStatus::new(target.clone()));
            } else {
                new.push(target.clone());
            }
        }
        statuses.extend(admit(new, &self.shared.memory));
        for status in statuses.into_iter().map(Arc::new) {
            if status.is_waiting {
                self.waiting.push(status);
                continue;
            }
            let identity = status.target.identity;
            let (end, ended) = oneshot::channel();
            let former = replaced.remove(&identity);
            status.progress.lock().is_unknown = former.is_none();
            let released = if of_peers.contains(&identity) || waited.contains(&identity) {
                wait_for_peers.get_or_insert_with(|| self.waits.begin(cause)).clone()
            } else {
                self.waits.joined()
            };
            self.loops.spawn(target_loop::run(self.shared.clone(), status.clone(), released, former, ended));
            self.running.insert(identity, RunningLoop { end, status });
        }
    }

    /// Publishes the owned targets, and a share of the dropped ones, so that each is shown by one scraper.
    fn show(&self, ownership: &TargetOwnership, targets: &TargetList) {
        // The loops follow an ownership that is settled. Under any other, they are those of an earlier one.
        let is_settled = ownership.settled_membership().is_some();
        let statuses = self.running.values().map(|running| &running.status).chain(&self.waiting);
        let statuses: Vec<_> =
            statuses.filter(|status| is_settled || ownership.owns(&status.target)).collect();
        let active = statuses.iter().map(|status| (status.target.identity, Arc::clone(status)));
        self.board.show(ReportedTargets {
            active: active.collect(),
            dropped: ownership.list_shown(&targets.dropped),
            handed_over: self.handed_over.clone(),
            is_complete: is_settled && !awaits_discovery(ownership, targets),
        });
        let mut owned: HashMap<&str, usize> = HashMap::new();
        for status in statuses {
            *owned.entry(&status.target.job.job_name).or_default() += 1;
        }
        count_targets(&self.shared.metrics, targets, &owned);
    }
}

/// Shows what a scraper has discovered while it does not know its cluster, and so owns no target. Runs until it is dropped.
pub(crate) async fn show_idle(
    gate: &ReadyGate,
    metrics: &ScraperMetrics,
    mut targets: watch::Receiver<Arc<TargetList>>,
) -> Infallible {
    gate.close(NO_MEMBER_REASON);
    loop {
        count_targets(metrics, &targets.borrow_and_update(), &HashMap::new());
        if targets.changed().await.is_err() {
            std::future::pending::<!>().await;
        }
    }
}

/// Sets the numbers of discovered and of owned targets of each job.
fn count_targets(metrics: &ScraperMetrics, targets: &TargetList, owned: &HashMap<&str, usize>) {
    metrics.forget_jobs();
    for (job, discovered) in &targets.jobs {
        let owned = owned.get(job.job_name.as_str()).copied().unwrap_or(0);
        metrics.set_targets(&job.job_name, *discovered, owned);
    }
}

/// Returns whether jobs or targets are still to come. A discovery that fails may never deliver, and one that another scraper has finished is
/// not needed here.
fn awaits_discovery(ownership: &TargetOwnership, targets: &TargetList) -> bool {
    let mut searching =
        targets.health.iter().filter(|(_, health)| health.missing_sources > 0 && health.failure.is_none());
    !targets.has_all_jobs || searching.any(|(job, health)| !ownership.is_behind(job, health.missing_sources))
}

/// Returns the own targets among the changed ones whose former owners still run, and so may still scrape them. A peer may have known a target
/// before this scraper did, so both its former and its present form count.
fn owned_by_live_peers(
    changes: &TargetChanges,
    before: &TargetOwnership,
    now: &TargetOwnership,
) -> HashSet<u64> {
    let mut identities = HashSet::new();
    for AssignedTarget { target, former_owner, .. } in
        changes.assigned.iter().filter(|assigned| assigned.is_own)
    {
        if [*former_owner, before.owner(target)].into_iter().flatten().any(|owner| now.is_live_peer(owner)) {
            identities.insert(target.identity);
        }
    }
    identities
}
