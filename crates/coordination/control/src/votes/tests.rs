//! The one rule for settings, through heartbeats and through the log.

use std::sync::Arc;

use cluster::{ClusterSettings, ControlCommand, ControlResponse, MemberRelease, WantedSettings};
use model::{Epoch, NodeId};
use seeded_random::{RandomNumbers, choose_seed};

use super::*;
use crate::leases::OldestRead;

const LEASE: Duration = Duration::from_secs(10);
const NUMBER: NumberSetting = NumberSetting::ReplaceAfterMs;

/// A running member. One value stands for its limits, its labels, its number and its retention.
struct RunningMember {
    node: NodeId,
    epoch: Epoch,
    role: MemberRole,
    value: u64,
    settings: Arc<SharedSettings>,
}

struct VotingCluster {
    state: ControlState,
    table: LeaseTable,
    now: Instant,
}

fn limits(value: u64) -> SeriesLimits {
    SeriesLimits { total: value, ..SeriesLimits::default() }
}

impl VotingCluster {
    fn new() -> Self {
        let mut state = ControlState::newest();
        state
            .apply(ControlCommand::Establish { settings: ClusterSettings::default(), ingesters: Vec::new() });
        Self { state, table: LeaseTable::new(Arc::default(), LEASE), now: Instant::now() }
    }

    fn start(&mut self, role: MemberRole, name: &str, value: u64) -> RunningMember {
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
        let settings = Arc::new(SharedSettings::default());
        if role == MemberRole::Ingester {
            settings.report_limits(&limits(value));
            settings.report_number(NUMBER, value);
        } else {
            settings.report(SharedSettings::RETENTION, &value.to_string());
        }
        RunningMember { node, epoch, role, value, settings }
    }

    fn stop(&mut self, member: &RunningMember) {
        self.state.apply(ControlCommand::Expire { node: member.node, epoch: member.epoch });
    }

    fn heartbeat(&self, member: &RunningMember) {
        self.table.renew(member.node, member.epoch, MemberRelease::own(), OldestRead::Unknown, self.now);
        self.table.note_settings(member.node, member.settings.to_wire());
        member.settings.note_agreed(self.table.find_agreed(&self.state, member.role, self.now));
    }

    /// Returns whether a compactor's next heartbeat lets it put its retention in force.
    fn may_set_retention(&self, member: &RunningMember) -> bool {
        self.heartbeat(member);
        member.settings.is_agreed(SharedSettings::RETENTION)
    }

    /// Asks for an ingester's limits and labels.
    fn ask(&mut self, member: &RunningMember) {
        if self.table.has_majority(&self.state, &limits(member.value)) {
            self.state.apply(ControlCommand::SetSeriesLimits { limits: limits(member.value) });
        }
        let external_labels = [("value".to_owned(), member.value.to_string())].into();
        let wanted = WantedSettings { external_labels, ..WantedSettings::default() };
        if self.state.awaits_settings_of(member.node, &wanted) {
            self.state.apply(ControlCommand::WantSettings {
                node: member.node,
                epoch: member.epoch,
                wanted,
                at_ms: None,
            });
        }
    }

    /// Returns the values of the limits and the labels in force; 0 before the first change.
    fn stored_values(&self) -> [u64; 2] {
        let label = self.state.settings.as_ref().expect("bootstrapped").external_labels.get("value");
        [self.state.series_limits.total, label.map_or(0, |value| value.parse().expect("a number"))]
    }
}

/// Restarts, stops and elects ingesters at random. Returns how often the settings changed.
fn check_random_history(seed: u64) -> usize {
    let mut random = RandomNumbers::new(seed);
    let mut cluster = VotingCluster::new();
    let count = 1 + random.below(6);
    let start = |cluster: &mut VotingCluster, index: usize, value: usize| {
        cluster.start(MemberRole::Ingester, &format!("i{index}"), 1 + value as u64)
    };
    let mut running: BTreeMap<usize, RunningMember> =
        (0..count).map(|index| (index, start(&mut cluster, index, random.below(3)))).collect();
    let mut in_force = 0;
    let mut changes = 0;
    for step in 0..60 {
        let index = random.below(count);
        if random.percent(25) {
            let memory = running.get(&index).map(|leader| Arc::clone(&leader.settings));
            cluster.table = LeaseTable::new(memory.unwrap_or_default(), LEASE);
        } else {
            if let Some(member) = running.remove(&index) {
                cluster.stop(&member);
            }
            if random.percent(75) {
                running.insert(index, start(&mut cluster, index, random.below(3)));
            }
        }
        // Dead ingesters count however long they are gone.
        cluster.now += LEASE * 100;
        let majority = (1..=3)
            .find(|value| 2 * running.values().filter(|member| member.value == *value).count() > count);
        let expected = majority.unwrap_or(in_force);
        let mut order: Vec<&RunningMember> = running.values().collect();
        order.sort_by_cached_key(|_| random.bits());
        for member in order.repeat(2) {
            cluster.heartbeat(member);
            cluster.ask(member);
            for value in cluster.stored_values().into_iter().chain(member.settings.number(NUMBER)) {
                assert!(
                    value == in_force || value == expected,
                    "seed {seed}, step {step}: {value} has no majority"
                );
            }
        }
        assert_eq!(cluster.stored_values(), [expected; 2], "seed {seed}, step {step}");
        let known = majority.or(cluster.table.own_settings.number(NUMBER));
        for member in running.values().filter(|_| known.is_some()) {
            assert_eq!(member.settings.number(NUMBER), Some(expected), "seed {seed}, step {step}");
            assert_eq!(
                member.settings.list_unapplied().is_empty(),
                member.value == expected,
                "seed {seed}, step {step}"
            );
        }
        changes += usize::from(expected != in_force);
        in_force = expected;
    }
    changes
}

#[test]
fn a_setting_changes_exactly_when_more_than_half_of_all_ingesters_have_loaded_the_same_value() {
    let first = choose_seed(1);
    let changes: usize = (0..100).map(|offset| check_random_history(first.wrapping_add(offset))).sum();
    assert!(changes > 100, "only {changes} changes were tried");
}

#[test]
fn a_compactor_counts_while_it_may_be_restarting_and_not_once_it_has_left() {
    let mut cluster = VotingCluster::new();
    let old = cluster.start(MemberRole::Compactor, "old", 1);
    let new = cluster.start(MemberRole::Compactor, "new", 2);
    cluster.heartbeat(&old);
    assert!(!cluster.may_set_retention(&new));
    assert_eq!(
        cluster.table.describe_role(&cluster.state, MemberRole::Compactor, cluster.now),
        ["the retention stays as it is until more than half of the 2 compactors have loaded the same value \
          (one value at new; one value at old): give them the same files and flags"]
    );
    cluster.stop(&old);
    assert!(!cluster.may_set_retention(&new));
    cluster.now += LEASE * LEASES_UNTIL_LEFT;
    assert!(cluster.may_set_retention(&new));
}

#[test]
fn a_killed_compactor_and_its_successor_never_vote_together() {
    let mut cluster = VotingCluster::new();
    let long = cluster.start(MemberRole::Compactor, "long", 1);
    assert!(cluster.may_set_retention(&long), "the only compactor waits for nobody");
    let killed = cluster.start(MemberRole::Compactor, "killed", 2);
    cluster.heartbeat(&killed);
    cluster.now += LEASE * 100;
    let successor = cluster.start(MemberRole::Compactor, "successor", 2);
    for leases in 0..10 {
        assert!(!cluster.may_set_retention(&successor), "after {leases} leases");
        if leases == 1 {
            cluster.stop(&killed);
        }
        cluster.now += LEASE;
    }
}

#[test]
fn the_first_compactor_that_returns_waits_for_the_others() {
    let mut cluster = VotingCluster::new();
    for name in ["long", "short"] {
        let member = cluster.start(MemberRole::Compactor, name, 1);
        cluster.stop(&member);
    }
    // The leader notes that they are gone.
    cluster.table.away(&cluster.state, cluster.now);
    cluster.now += LEASE * 100;
    let short = cluster.start(MemberRole::Compactor, "short", 2);
    assert!(!cluster.may_set_retention(&short));
    cluster.now += LEASE * LEASES_UNTIL_VOTE;
    assert!(cluster.may_set_retention(&short));
}

#[test]
fn ingesters_that_are_down_are_named_only_while_they_hold_up_a_change() {
    for (value, sentences) in [(0, 0), (7, 1)] {
        let mut cluster = VotingCluster::new();
        let [running, dead] =
            ["running", "dead"].map(|name| cluster.start(MemberRole::Ingester, name, value));
        cluster.stop(&dead);
        cluster.heartbeat(&running);
        let said = cluster.table.describe_role(&cluster.state, MemberRole::Ingester, cluster.now);
        assert_eq!(said.len(), sentences, "{said:?}");
        assert!(
            said.iter().all(|text| text.starts_with("norn.limits stays") && text.contains("reporting: dead"))
        );
    }
}
