//! Decides when the cluster's level is raised; see [`cluster::level`]. Used by the leader of the control group.
//!
//! 1. Members report with each heartbeat which level they read; [`LeaseTable`] remembers it.
//! 2. Once all of them read a higher one, the leader waits: until then each of them can roll back to the previous release.
//! 3. It checks that the level is not on hold. A hold is a note in the object store, because it must outlive every leader.
//! 4. It lets no member join, checks all members once more, and proposes the new level.
//!
//! Below [`ClusterLevel::MINIMUM`] no member of this release works, so steps 2 and 3 are skipped if no other release is left, or the
//! cluster is new. A new cluster gets the highest level that all read. An old one gets that of the last release, which can then
//! still come back.
//!
//! Every ingester has a copy of the control log, so the leader waits for one that is down until it is back or forgotten.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::{ClusterLevel, ClusterMember, ControlCommand, ControlState, MemberRole};
use model::Epoch;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutPayload};
use parking_lot::Mutex;
use session::NumberSetting;
use tokio::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use tracing::{info, warn};

use crate::leases::LeaseTable;

/// The name of the note that holds the level.
const HOLD: &str = "cluster/level-held";
/// The pause before the object store is asked again whether the level is held.
const ASK_PAUSE: Duration = Duration::from_secs(10);
/// How long the leader's other duties wait while it loads the hold for the status.
const LOAD_TIMEOUT: Duration = Duration::from_secs(1);
/// How many members a status names.
const NAMES_MAX: usize = 5;

/// Decides when to raise the level, and explains why it is not higher.
pub(crate) struct LevelKeeper {
    objects: Arc<dyn ObjectStore>,
    /// How long all members must read a level before it becomes the cluster's.
    raise_after: Duration,
    memory: Mutex<LevelMemory>,
    /// Shared by joins and exclusive to a raise: a member is either checked for the new level or against it.
    lock: RwLock<()>,
}

/// A raise of the level that is due. No member joins until it is dropped.
pub(crate) struct DueRaise<'a> {
    /// The level at which it became due. The raise from another one has its own wait.
    from: ClusterLevel,
    _guard: RwLockWriteGuard<'a, ()>,
}

impl DueRaise<'_> {
    /// Returns the command, if all members still read a higher level. `state` must be newer than this raise.
    pub(crate) fn command(&self, state: &ControlState, leases: &LeaseTable) -> Option<ControlCommand> {
        let level = next_level(state, leases).ok().filter(|_| state.level == self.from)?;
        let release = level.first_release().unwrap_or_default().to_owned();
        info!(%level, needs_release = release, "all members support a higher cluster level: raising it");
        // A refused command would stay in the log, while the level admits releases that cannot read it.
        Some(ControlCommand::RaiseLevel { level, release, newest_member: Epoch(u64::MAX) })
    }
}

/// State kept for one leader's term.
#[derive(Default)]
struct LevelMemory {
    /// The cluster's level, to which the rest refers; `None` before the first look.
    level: Option<ClusterLevel>,
    /// Since when all members have read a higher level.
    readable_since: Option<Instant>,
    /// Whether an operator has asked for the raise, so that it does not wait.
    is_urgent: bool,
    is_held: bool,
    /// When the object store was last asked whether the level is held.
    requested_at: Option<Instant>,
}

/// Why the level is not raised now.
#[derive(Debug, PartialEq, Eq)]
enum LevelObstacle {
    /// No member reads a higher one.
    Nothing,
    /// These members do not read a higher one, or have not reported their level.
    Members(Vec<String>),
}

impl LevelKeeper {
    pub(crate) fn new(objects: Arc<dyn ObjectStore>, raise_after: Duration) -> Self {
        Self { objects, raise_after, memory: Mutex::default(), lock: RwLock::default() }
    }

    /// Forgets what another leader may have changed since.
    pub(crate) fn begin_term(&self) {
        *self.memory.lock() = LevelMemory::default();
    }

    /// Holds the level, or has it raised as soon as all members read a higher one.
    ///
    /// # Errors
    /// Any error from the object store.
    pub(crate) async fn hold(&self, hold: bool) -> object_store::Result<()> {
        let note = Path::from(HOLD);
        if hold {
            self.objects.put(&note, PutPayload::from_static(b"norn admin level hold\n")).await?;
        } else {
            match self.objects.delete(&note).await {
                Err(object_store::Error::NotFound { .. }) => {}
                deleted => deleted?,
            }
        }
        let mut memory = self.memory.lock();
        memory.is_held = hold;
        memory.is_urgent = !hold;
        memory.requested_at = None;
        Ok(())
    }

    /// Waits for a raise that is under way, and allows no other until the guard is dropped.
    pub(crate) async fn begin_join(&self) -> RwLockReadGuard<'_, ()> {
        self.lock.read().await
    }

    /// Returns the raise that is due, if any, once the joins that are under way have ended.
    pub(crate) async fn due(
        &self,
        state: &ControlState,
        leases: &LeaseTable,
        now: Instant,
    ) -> Option<DueRaise<'_>> {
        self.note_level(state.level);
        if next_level(state, leases).is_err() {
            self.memory.lock().readable_since = None;
            return None;
        }
        if !is_forced(state, leases) {
            let is_first_look = self.memory.lock().readable_since.is_none();
            if !self.waited(self.rollback_period(state, leases), now) {
                if is_first_look {
                    self.load_hold().await;
                }
                return None;
            }
            if !self.may_raise(now).await {
                return None;
            }
        }
        Some(DueRaise { from: state.level, _guard: self.lock.write().await })
    }

    /// Begins the wait anew after a raise: an operator who asked for that one has not asked for the next.
    fn note_level(&self, level: ClusterLevel) {
        let mut memory = self.memory.lock();
        if memory.level.replace(level).is_some_and(|known| known != level) {
            memory.readable_since = None;
            memory.is_urgent = false;
        }
    }

    fn rollback_period(&self, state: &ControlState, leases: &LeaseTable) -> Duration {
        leases.find_duration(state, NumberSetting::RaiseLevelAfterMs).unwrap_or(self.raise_after)
    }

    /// Returns whether the rollback period is over.
    fn waited(&self, period: Duration, now: Instant) -> bool {
        let mut memory = self.memory.lock();
        let since = *memory.readable_since.get_or_insert(now);
        memory.is_urgent || now.duration_since(since) >= period
    }

    /// Lets the status show a hold that an earlier leader stored. A failure affects only the status, since a raise checks again.
    async fn load_hold(&self) {
        match tokio::time::timeout(LOAD_TIMEOUT, self.objects.head(&Path::from(HOLD))).await {
            Ok(Ok(_)) => self.memory.lock().is_held = true,
            Ok(Err(object_store::Error::NotFound { .. })) => {}
            Ok(Err(error)) => warn!(%error, "cannot read the cluster level hold; the status may not show it"),
            Err(_) => warn!("timeout reading the cluster level hold; the status may not show it"),
        }
    }

    /// Checks that the level is not on hold.
    async fn may_raise(&self, now: Instant) -> bool {
        {
            let mut memory = self.memory.lock();
            if memory.requested_at.is_some_and(|at| now.duration_since(at) < ASK_PAUSE) {
                return false;
            }
            memory.requested_at = Some(now);
        }
        let held = match self.objects.head(&Path::from(HOLD)).await {
            Ok(_) => true,
            Err(object_store::Error::NotFound { .. }) => false,
            Err(error) => {
                warn!(%error, "cannot read the cluster level hold from the object store; level unchanged");
                return false;
            }
        };
        let mut memory = self.memory.lock();
        memory.is_held = held;
        if !held {
            // If this raise does not come about, the next one must not wait.
            memory.requested_at = None;
        }
        !held
    }

    /// Explains to operators why the level is not higher; empty when no member reads a higher one.
    pub(crate) fn status(&self, state: &ControlState, leases: &LeaseTable, now: Instant) -> String {
        let level = match next_level(state, leases) {
            Err(LevelObstacle::Nothing) => return String::new(),
            Err(LevelObstacle::Members(names)) => return format!("waits for {}", list(&names)),
            Ok(level) if is_forced(state, leases) => return format!("becomes {level} now"),
            Ok(level) => level,
        };
        let memory = self.memory.lock();
        if memory.is_held {
            return format!("held: norn admin level raise makes it {level}");
        }
        let since = memory.readable_since.unwrap_or(now);
        let wait = if memory.is_urgent { Duration::ZERO } else { self.rollback_period(state, leases) };
        let left = wait.saturating_sub(now.duration_since(since));
        match left.as_secs().div_ceil(60) {
            0 => format!("becomes {level} now"),
            minutes => format!("becomes {level} in {minutes} min"),
        }
    }
}

/// Returns whether a raise waits for nothing, since no member can work without it.
fn is_forced(state: &ControlState, leases: &LeaseTable) -> bool {
    let is_new = state.shard_map.shards.is_empty();
    let needed = if is_new { ClusterLevel::LAST_RELEASE } else { ClusterLevel::NEWEST };
    state.check_level().is_err() && readable(state, leases).is_ok_and(|level| level >= needed)
}

/// Returns the level of the next raise.
fn next_level(state: &ControlState, leases: &LeaseTable) -> Result<ClusterLevel, LevelObstacle> {
    let level = readable(state, leases)?;
    let is_old = state.check_level().is_err() && !state.shard_map.shards.is_empty();
    Ok(if is_old { level.min(ClusterLevel::LAST_RELEASE) } else { level })
}

/// Returns the level that all members read, when it is higher than the cluster's.
fn readable(state: &ControlState, leases: &LeaseTable) -> Result<ClusterLevel, LevelObstacle> {
    let counts = |member: &&ClusterMember| member.live || member.role == MemberRole::Ingester;
    let mut lowest = None;
    let mut highest = state.level;
    let mut behind = Vec::new();
    for member in state.members.values().filter(counts) {
        match leases.software(member) {
            Some(software) if member.live => {
                highest = highest.max(software.level);
                lowest =
                    Some(lowest.map_or(software.level, |lowest: ClusterLevel| lowest.min(software.level)));
                if software.level <= state.level {
                    behind.push(format!("{} (norn {})", member.name, software.release));
                }
            }
            _ => behind.push(format!("{} (not heard of)", member.name)),
        }
    }
    if highest == state.level {
        return Err(LevelObstacle::Nothing);
    }
    lowest.filter(|_| behind.is_empty()).ok_or(LevelObstacle::Members(behind))
}

fn list(names: &[String]) -> String {
    let more = names.len().saturating_sub(NAMES_MAX);
    let named = names[..names.len() - more].join(", ");
    if more == 0 { named } else { format!("{named} and {more} more") }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use cluster::{ClusterSettings, ControlResponse, MemberRelease, ShardMap};
    use futures::{FutureExt, poll};
    use model::NodeId;
    use object_store::memory::InMemory;

    use super::*;
    use crate::leases::OldestRead;

    const WAIT: Duration = Duration::from_secs(3600);

    /// A cluster whose heartbeats the test sends itself.
    struct TestMembers {
        state: ControlState,
        leases: Arc<LeaseTable>,
        keeper: Arc<LevelKeeper>,
        now: Instant,
    }

    impl TestMembers {
        fn new() -> Self {
            let mut state = ControlState::default();
            let settings = ClusterSettings::default();
            state.apply(ControlCommand::Establish { settings, ingesters: Vec::new() });
            let keeper = Arc::new(LevelKeeper::new(Arc::new(InMemory::new()), WAIT));
            Self { state, leases: Arc::default(), keeper, now: Instant::now() }
        }

        /// Returns a cluster that has its shards.
        fn running_at(level: u32) -> Self {
            let mut cluster = Self::new();
            cluster.state.level = ClusterLevel(level);
            cluster.state.shard_map = Arc::new(ShardMap::even(vec![vec![NodeId(1)]]));
            cluster
        }

        async fn raise(&mut self) -> u32 {
            if let Some(raise) = self.next().await {
                assert_eq!(self.state.apply(raise), ControlResponse::Done);
            }
            self.state.level.0
        }

        fn hear(&mut self, name: &str, role: MemberRole, level: u32) {
            let joined = self.state.apply(ControlCommand::Join {
                name: name.to_owned(),
                role,
                zone: String::new(),
                grpc_address: String::new(),
                http_address: String::new(),
                disk_id: String::new(),
                claimed: None,
            });
            let ControlResponse::Joined { node, epoch } = joined else { panic!("{joined:?}") };
            let software = MemberRelease::from_wire(ClusterLevel(level).first_release().unwrap(), level);
            assert!(self.leases.renew(node, epoch, software, OldestRead::Unknown, self.now));
        }

        fn expire(&mut self, name: &str) {
            let member = self.state.members.values().find(|member| member.name == name).expect("it joined");
            let expire = ControlCommand::Expire { node: member.node, epoch: member.epoch };
            self.state.apply(expire);
        }

        fn status(&self) -> String {
            self.keeper.status(&self.state, &self.leases, self.now)
        }

        async fn next(&self) -> Option<ControlCommand> {
            self.keeper.due(&self.state, &self.leases, self.now).await?.command(&self.state, &self.leases)
        }
    }

    #[tokio::test]
    async fn the_level_is_raised_once_all_members_have_read_it_for_long_enough() {
        let mut cluster = TestMembers::running_at(10);
        cluster.hear("i0", MemberRole::Ingester, 10);
        cluster.hear("q0", MemberRole::Querier, 10);
        assert_eq!((cluster.next().await, cluster.status().as_str()), (None, ""), "nobody reads more");
        cluster.hear("i0", MemberRole::Ingester, 11);
        assert_eq!((cluster.next().await, cluster.status().as_str()), (None, "waits for q0 (norn 0.9.0)"));
        cluster.hear("q0", MemberRole::Querier, 11);
        assert_eq!((cluster.next().await, cluster.status().as_str()), (None, "becomes 11 in 60 min"));
        cluster.now += WAIT;
        assert!(cluster.next().await.is_some(), "it is time");
        cluster.hear("late", MemberRole::Scraper, 10);
        assert_eq!((cluster.next().await, cluster.status().as_str()), (None, "waits for late (norn 0.9.0)"));
        cluster.expire("late");
        assert_eq!(cluster.next().await, None, "the time begins anew");
        cluster.now += WAIT;
        let raise = cluster.next().await.expect("who left is not waited for");
        assert_eq!(cluster.state.apply(raise), ControlResponse::Done);
        assert_eq!((cluster.state.level, cluster.status().as_str()), (ClusterLevel(11), ""));
    }

    #[tokio::test]
    async fn an_ingester_that_is_away_is_waited_for() {
        let mut cluster = TestMembers::new();
        cluster.hear("i0", MemberRole::Ingester, 11);
        cluster.hear("i1", MemberRole::Ingester, 11);
        cluster.expire("i1");
        assert_eq!((cluster.next().await, cluster.status().as_str()), (None, "waits for i1 (not heard of)"));
        cluster.hear("i1", MemberRole::Ingester, 11);
        assert!(cluster.next().await.is_some(), "nobody can go back from the first release of a cluster");
    }

    #[tokio::test]
    async fn a_raise_waits_for_a_join_and_checks_who_joined() {
        for (level, is_raised) in [(10, false), (11, true)] {
            let mut cluster = TestMembers::running_at(10);
            let keeper = cluster.keeper.clone();
            keeper.hold(false).await.expect("memory");
            let leases = cluster.leases.clone();
            cluster.hear("i0", MemberRole::Ingester, 11);
            let before = cluster.state.clone();
            let joining = keeper.begin_join().await;
            let mut due = pin!(keeper.due(&before, &leases, cluster.now));
            assert!(poll!(&mut due).is_pending());
            cluster.hear("i1", MemberRole::Ingester, level);
            drop(joining);
            let raise = due.await.expect("it was due before the join");
            assert_eq!(raise.command(&cluster.state, &leases).is_some(), is_raised);
            assert!(keeper.begin_join().now_or_never().is_none(), "the next join waits for the raise");
        }
    }

    #[tokio::test]
    async fn a_raise_takes_effect_even_behind_a_join_whose_caller_gave_up() {
        let mut cluster = TestMembers::new();
        cluster.hear("i0", MemberRole::Ingester, 11);
        let raise = cluster.next().await.expect("there is no release to go back to");
        cluster.hear("late", MemberRole::Ingester, 10);
        assert_eq!(cluster.state.apply(raise), ControlResponse::Done);
        assert_eq!(cluster.state.level, ClusterLevel(11));
    }

    #[tokio::test]
    async fn a_held_level_stays_whoever_leads() {
        let mut cluster = TestMembers::running_at(10);
        cluster.hear("i0", MemberRole::Ingester, 11);
        cluster.keeper.hold(true).await.expect("memory");
        cluster.keeper.begin_term();
        assert_eq!(cluster.next().await, None);
        assert_eq!(cluster.status(), "held: norn admin level raise makes it 11");
        cluster.now += WAIT;
        assert_eq!(cluster.next().await, None);
        assert_eq!(cluster.status(), "held: norn admin level raise makes it 11");
        cluster.keeper.hold(false).await.expect("memory");
        cluster.keeper.hold(false).await.expect("again, it changes nothing");
        assert_eq!(cluster.status(), "becomes 11 now");
        assert!(cluster.next().await.is_some(), "at once");
    }

    #[tokio::test]
    async fn an_old_cluster_is_raised_at_once_but_only_as_far_as_the_last_release_reads() {
        for is_held in [false, true] {
            let mut cluster = TestMembers::running_at(3);
            cluster.hear("i0", MemberRole::Ingester, 11);
            cluster.keeper.hold(is_held).await.expect("memory");
            assert_eq!(cluster.status(), "becomes 10 now");
            assert_eq!([cluster.raise().await, cluster.raise().await], [10, 10], "held: {is_held}");
            cluster.now += WAIT;
            assert_eq!(cluster.raise().await, if is_held { 10 } else { 11 });
        }
    }

    #[tokio::test]
    async fn a_cluster_at_the_minimum_or_with_an_old_member_waits_as_usual() {
        for (level, other) in [(9, 11), (8, 9), (8, 10)] {
            let mut cluster = TestMembers::running_at(level);
            cluster.hear("i0", MemberRole::Ingester, 11);
            cluster.hear("i1", MemberRole::Ingester, other);
            assert_eq!(cluster.raise().await, level);
            cluster.now += WAIT;
            assert_eq!(cluster.raise().await, other);
        }
    }

    #[tokio::test]
    async fn an_operators_raise_does_not_hasten_the_next_one() {
        let mut cluster = TestMembers::running_at(9);
        cluster.hear("i0", MemberRole::Ingester, 11);
        cluster.hear("q0", MemberRole::Querier, 10);
        cluster.keeper.hold(false).await.expect("memory");
        assert_eq!([cluster.raise().await, cluster.raise().await], [10, 10]);
        cluster.hear("q0", MemberRole::Querier, 11);
        assert_eq!((cluster.raise().await, cluster.status().as_str()), (10, "becomes 11 in 60 min"));
    }
}
