//! Decides when the cluster's level is raised; see [`cluster::level`]. Used by the leader of the control group.
//!
//! 1. Members report with each heartbeat which level they read; [`LeaseTable`] remembers it.
//! 2. Once all of them read a higher one, the leader waits: until then each of them can roll back to the previous release.
//! 3. It checks that the level is not on hold. A hold is a note in the object store, because it must outlive every leader, and
//!    because members of the first release could not read a command for it.
//! 4. It lets no member join, checks all members once more, and proposes the new level.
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
    _guard: RwLockWriteGuard<'a, ()>,
}

impl DueRaise<'_> {
    /// Returns the command, if all members still read a higher level. `state` must be newer than this raise.
    pub(crate) fn command(&self, state: &ControlState, leases: &LeaseTable) -> Option<ControlCommand> {
        let level = readable(state, leases).ok()?;
        let release = level.first_release().unwrap_or_default().to_owned();
        info!(%level, needs_release = release, "all members support a higher cluster level: raising it");
        // A refused command would stay in the log, while the level admits releases that cannot read it.
        Some(ControlCommand::RaiseLevel { level, release, newest_member: Epoch(u64::MAX) })
    }
}

/// State kept for one leader's term.
#[derive(Default)]
struct LevelMemory {
    /// Since when all members have read a higher level.
    readable_since: Option<Instant>,
    /// Whether the level is raised without waiting: there is no release to go back to, or an operator asked for it.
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

    /// Notes that the cluster has no shards yet: no earlier release wrote anything that one could go back to.
    pub(crate) fn note_new_cluster(&self) {
        self.memory.lock().is_urgent = true;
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
        if readable(state, leases).is_err() {
            self.memory.lock().readable_since = None;
            return None;
        }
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
        Some(DueRaise { _guard: self.lock.write().await })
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
        let level = match readable(state, leases) {
            Err(LevelObstacle::Nothing) => return String::new(),
            Err(LevelObstacle::Members(names)) => return format!("waits for {}", list(&names)),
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

    use cluster::{ClusterSettings, ControlResponse, MemberRelease};
    use futures::{FutureExt, poll};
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
            let software = MemberRelease::from_wire("", level);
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
        let mut cluster = TestMembers::new();
        cluster.hear("i0", MemberRole::Ingester, 0);
        cluster.hear("q0", MemberRole::Querier, 0);
        assert_eq!((cluster.next().await, cluster.status().as_str()), (None, ""), "nobody reads more");
        cluster.hear("i0", MemberRole::Ingester, 1);
        assert_eq!((cluster.next().await, cluster.status().as_str()), (None, "waits for q0 (norn 0.1.0)"));
        cluster.hear("q0", MemberRole::Querier, 1);
        assert_eq!((cluster.next().await, cluster.status().as_str()), (None, "becomes 1 in 60 min"));
        cluster.now += WAIT;
        assert!(cluster.next().await.is_some(), "it is time");
        cluster.hear("late", MemberRole::Scraper, 0);
        assert_eq!((cluster.next().await, cluster.status().as_str()), (None, "waits for late (norn 0.1.0)"));
        cluster.expire("late");
        assert_eq!(cluster.next().await, None, "the time begins anew");
        cluster.now += WAIT;
        let raise = cluster.next().await.expect("who left is not waited for");
        assert_eq!(cluster.state.apply(raise), ControlResponse::Done);
        assert_eq!((cluster.state.level, cluster.status().as_str()), (ClusterLevel(1), ""));
    }

    #[tokio::test]
    async fn an_ingester_that_is_away_is_waited_for() {
        let mut cluster = TestMembers::new();
        cluster.keeper.note_new_cluster();
        cluster.hear("i0", MemberRole::Ingester, 1);
        cluster.hear("i1", MemberRole::Ingester, 1);
        cluster.expire("i1");
        assert_eq!((cluster.next().await, cluster.status().as_str()), (None, "waits for i1 (not heard of)"));
        cluster.hear("i1", MemberRole::Ingester, 1);
        assert!(cluster.next().await.is_some(), "nobody can go back from the first release of a cluster");
    }

    #[tokio::test]
    async fn a_raise_waits_for_a_join_and_checks_who_joined() {
        for (level, is_raised) in [(0, false), (1, true)] {
            let mut cluster = TestMembers::new();
            let keeper = cluster.keeper.clone();
            keeper.note_new_cluster();
            let leases = cluster.leases.clone();
            cluster.hear("i0", MemberRole::Ingester, 1);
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
        cluster.keeper.note_new_cluster();
        cluster.hear("i0", MemberRole::Ingester, 1);
        let raise = cluster.next().await.expect("there is no release to go back to");
        cluster.hear("late", MemberRole::Ingester, 0);
        assert_eq!(cluster.state.apply(raise), ControlResponse::Done);
        assert_eq!(cluster.state.level, ClusterLevel(1));
    }

    #[tokio::test]
    async fn a_held_level_stays_whoever_leads() {
        let mut cluster = TestMembers::new();
        cluster.hear("i0", MemberRole::Ingester, 1);
        cluster.keeper.hold(true).await.expect("memory");
        cluster.keeper.begin_term();
        assert_eq!(cluster.next().await, None);
        assert_eq!(cluster.status(), "held: norn admin level raise makes it 1");
        cluster.now += WAIT;
        assert_eq!(cluster.next().await, None);
        assert_eq!(cluster.status(), "held: norn admin level raise makes it 1");
        cluster.keeper.hold(false).await.expect("memory");
        cluster.keeper.hold(false).await.expect("again, it changes nothing");
        assert_eq!(cluster.status(), "becomes 1 now");
        assert!(cluster.next().await.is_some(), "at once");
    }
}
