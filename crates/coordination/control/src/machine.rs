//! The control group's state machine: entries in, state and answers out.
//!
//! It holds four states: the control state, the alert state, the notifiers' state, and usage. A command of the alert state is checked
//! against the leases of the control state at its own log index.

use std::io::{self, Read, Write};
use std::sync::Arc;

use alertmanager_state::response;
use alerts::{AlertCommand, AlertStateError, GroupRight};
use bytes::Bytes;
use cluster::{ClusterLevel, ControlCommand, ControlResponse, ControlState, LeaseFence, StateError};
use consensus::{ApplyError, FrozenState, SnapshotFiles, StateMachine};
use parking_lot::Mutex;
use session::AlertStates;
use usage::UsageState;
use xxhash_rust::xxh3::xxh3_64;

use crate::entry::{ControlEntry, RestorePart, unreadable};
use crate::snapshot::ControlSnapshot;
use crate::{AlertFeed, ControlFeed};

/// The usage state as applied here. Readers clone the inner pointer, and so never hold up the log.
pub(crate) type SharedUsage = Arc<Mutex<Arc<UsageState>>>;

/// Applies the control group's log.
pub(crate) struct ControlMachine {
    state: Arc<ControlState>,
    /// The parts of an unfinished restore; empty once the cluster is bootstrapped.
    restoring: Vec<u8>,
    feed: Arc<ControlFeed>,
    alerts: Arc<AlertFeed>,
    pub(crate) usage: SharedUsage,
    /// The highest level that this member reads.
    level: ClusterLevel,
}

impl ControlMachine {
    pub(crate) fn new(feed: Arc<ControlFeed>, alerts: Arc<AlertFeed>, level: ClusterLevel) -> Self {
        Self {
            state: Arc::default(),
            restoring: Vec::new(),
            feed,
            alerts,
            usage: SharedUsage::default(),
            level,
        }
    }

    fn apply_to_state(&mut self, index: u64, command: ControlCommand, bytes: &[u8]) -> ControlResponse {
        let is_restore = matches!(command, ControlCommand::Restore { .. });
        let response = Arc::make_mut(&mut self.state).apply(command);
        if self.state.settings.is_some() {
            self.restoring = Vec::new();
        }
        if is_restore {
            // It may not fit into one message.
            self.feed.reset(self.state.clone());
        } else {
            self.feed.advance(self.state.clone(), Bytes::copy_from_slice(bytes));
        }
        self.alerts.pass(index);
        response
    }

    fn apply_to_alerts(&self, index: u64, command: AlertCommand, bytes: &[u8]) -> ControlResponse {
        let GroupRight { group, epoch } = command.right();
        let held = self.state.check(&LeaseFence { lease: group.clone(), epoch: *epoch });
        let done = self.alerts.change(index, bytes, |states| {
            held?;
            if self.state.level >= ClusterLevel::ALERT_RESERVE {
                states.rules.check_reserve(&command).map_err(|error| refusal(&error))?;
            }
            states.rules.apply(command).map_err(|error| refusal(&error))
        });
        done.map_or_else(ControlResponse::Refused, |()| ControlResponse::Done)
    }

    /// Applies a command without a lease, which is safe only before the cluster is bootstrapped.
    fn restore_alerts(&self, index: u64, command: &[u8]) -> ControlResponse {
        if command.is_empty() {
            self.alerts.replace(AlertStates::default());
            self.alerts.pass(index);
            return ControlResponse::Done;
        }
        let done = self.alerts.change(index, command, |states| states.apply(command));
        done.map_or_else(conflict, |()| ControlResponse::Done)
    }

    fn restore_part(&mut self, index: u64, part: RestorePart<'_>) -> Result<ControlResponse, ApplyError> {
        const INTERRUPTED: &str = "another restore began meanwhile";
        if part.offset == 0 {
            self.restoring.clear();
        }
        let known = self.restoring.len();
        if part.offset != known as u64 {
            return Ok(conflict(INTERRUPTED));
        }
        self.restoring.extend_from_slice(part.bytes);
        if (self.restoring.len() as u64) < part.length {
            return Ok(ControlResponse::Done);
        }
        if xxh3_64(&self.restoring) != part.hash {
            return Ok(conflict(INTERRUPTED));
        }
        // A newer release will apply this part again, perhaps to a snapshot that is taken now.
        let command = ControlCommand::decode_at(&self.restoring, self.level)
            .inspect_err(|_| self.restoring.truncate(known))
            .map_err(unreadable)?;
        let bytes = std::mem::take(&mut self.restoring);
        Ok(self.apply_to_state(index, command, &bytes))
    }
}

impl StateMachine for ControlMachine {
    fn apply(&mut self, index: u64, bytes: &[u8]) -> Result<Bytes, ApplyError> {
        let response = match ControlEntry::decode(bytes, self.level)? {
            ControlEntry::State(command) => self.apply_to_state(index, *command, bytes),
            ControlEntry::Alerts(command) => self.apply_to_alerts(index, command, bytes),
            ControlEntry::Alertmanager(command) => {
                let applied = self
                    .alerts
                    .change(index, bytes, |states| Arc::make_mut(&mut states.alertmanager).apply(command));
                return Ok(response::encode(&applied).into());
            }
            ControlEntry::Usage(notes) => {
                let lost = Arc::make_mut(&mut self.usage.lock()).apply(notes);
                self.alerts.pass(index);
                return Ok(Bytes::copy_from_slice(&(lost as u64).to_le_bytes()));
            }
            ControlEntry::RestoredAlerts(_) | ControlEntry::RestorePart(_)
                if self.state.settings.is_some() =>
            {
                conflict("the cluster is already bootstrapped")
            }
            ControlEntry::RestoredAlerts(command) => self.restore_alerts(index, command),
            ControlEntry::RestorePart(part) => self.restore_part(index, part)?,
        };
        Ok(response.encode().into())
    }

    fn freeze(&mut self, out: Box<dyn Write + Send>) -> io::Result<Box<dyn FrozenState>> {
        let alerts = self.alerts.known().states;
        let usage = self.usage.lock().clone();
        Ok(ControlSnapshot { state: self.state.clone(), alerts, usage, restoring: self.restoring.clone() }
            .writer(out))
    }

    fn restore(&mut self, input: &mut dyn Read, _: &dyn SnapshotFiles) -> io::Result<()> {
        let snapshot = ControlSnapshot::read(input, self.level)?;
        self.state = snapshot.state;
        self.restoring = snapshot.restoring;
        self.alerts.replace(snapshot.alerts);
        *self.usage.lock() = snapshot.usage;
        self.feed.reset(self.state.clone());
        Ok(())
    }
}

fn conflict(reason: impl ToString) -> ControlResponse {
    ControlResponse::Refused(StateError::Conflict(reason.to_string()))
}

/// Converts an alert state error into a control state error.
fn refusal(error: &AlertStateError) -> StateError {
    match error {
        AlertStateError::Fenced { .. } => StateError::Fenced(error.to_string()),
        AlertStateError::Full => StateError::Limit(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use alertmanager_state::{AlertmanagerCommand, CommandResult, SilenceDraft, SilenceId, StateError};
    use cluster::{ClusterSettings, ControlCommand, MemberRole};
    use model::{Epoch, TimestampMs};

    use super::*;
    use crate::alert_feed::FeedUpdate;

    const LEASE: &str = "ruler/f/g";

    fn machine(level: ClusterLevel) -> ControlMachine {
        ControlMachine::new(ControlFeed::new(), AlertFeed::new(), level)
    }

    fn apply(machine: &mut ControlMachine, command: &[u8]) -> ControlResponse {
        let response = machine.apply(0, command).expect("this release knows it");
        ControlResponse::decode(&response).expect("an answer")
    }

    /// Bootstraps a cluster with one ruler that holds a group; returns the lease's epoch.
    fn with_holder(machine: &mut ControlMachine) -> Epoch {
        let settings = ClusterSettings::default();
        apply(machine, &ControlCommand::Establish { settings, ingesters: Vec::new() }.encode());
        let join = ControlCommand::Join {
            name: "r".to_owned(),
            role: MemberRole::Ruler,
            zone: String::new(),
            grpc_address: String::new(),
            http_address: String::new(),
            disk_id: String::new(),
            claimed: None,
        };
        let ControlResponse::Joined { node, epoch } = apply(machine, &join.encode()) else {
            panic!("it joins")
        };
        let acquire = ControlCommand::AcquireLease { lease: LEASE.to_owned(), node, member_epoch: epoch };
        let ControlResponse::Leased { epoch } = apply(machine, &acquire.encode()) else {
            panic!("it is free")
        };
        epoch
    }

    /// Takes a snapshot, and returns its bytes.
    fn freeze(machine: &mut ControlMachine) -> Vec<u8> {
        struct SnapshotOutput(mpsc::Sender<Vec<u8>>);
        impl Write for SnapshotOutput {
            fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
                self.0.send(bytes.to_vec()).map_err(io::Error::other)?;
                Ok(bytes.len())
            }
            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        let (sender, written) = mpsc::channel();
        let mut frozen = machine.freeze(Box::new(SnapshotOutput(sender))).expect("memory");
        while frozen.step().expect("memory") {}
        drop(frozen);
        written.iter().flatten().collect()
    }

    struct NoFiles;
    impl SnapshotFiles for NoFiles {
        fn find(&self, _: u128) -> io::Result<consensus::FoundFile> {
            Err(io::Error::other("there are none"))
        }
    }

    #[test]
    fn the_state_listens_to_whoever_holds_the_lease_alone() {
        let mut machine = machine(ClusterLevel::NEWEST);
        let epoch = with_holder(&mut machine);
        let take = |epoch| {
            let right = GroupRight { group: LEASE.to_owned(), epoch };
            AlertCommand::Take { right, at_ms: TimestampMs(1) }.encode()
        };
        let before = freeze(&mut machine);
        assert_eq!(before, machine.state.encode(), "without a book the snapshot is as it always was");
        let version = machine.state.version;
        assert!(matches!(apply(&mut machine, &take(Epoch(epoch.0 + 1))), ControlResponse::Refused(_)));
        assert_eq!(apply(&mut machine, &take(epoch)), ControlResponse::Done);
        assert_eq!(machine.state.version, version, "whoever watches the control state sees nothing of it");
        let frozen = freeze(&mut machine);
        let mut copy = self::machine(ClusterLevel::NEWEST);
        copy.restore(&mut &frozen[..], &NoFiles).expect("it is whole");
        assert_eq!(
            (&copy.state, copy.alerts.known().states),
            (&machine.state, machine.alerts.known().states)
        );
        assert!(copy.alerts.group(LEASE).is_some());
        copy.restore(&mut &before[..], &NoFiles).expect("it is whole");
        assert!(copy.alerts.known().states.is_empty());
        assert!(copy.restore(&mut &frozen[..frozen.len() - 1], &NoFiles).is_err(), "its end is missing");
    }

    #[test]
    fn alert_states_are_restored_only_before_the_bootstrap() {
        let mut machine = machine(ClusterLevel::NEWEST);
        let right = GroupRight { group: LEASE.to_owned(), epoch: Epoch(7) };
        let take = AlertCommand::Take { right, at_ms: TimestampMs(1) }.encode();
        let take = ControlEntry::RestoredAlerts(&take).encode();
        let clear = ControlEntry::RestoredAlerts(&[]).encode();
        for (command, is_there) in [(&take[..], true), (&clear, false), (&take, true)] {
            assert_eq!(apply(&mut machine, command), ControlResponse::Done);
            assert_eq!(machine.alerts.group(LEASE).is_some(), is_there);
        }
        with_holder(&mut machine);
        assert!(matches!(apply(&mut machine, &clear), ControlResponse::Refused(_)));
        assert!(machine.alerts.group(LEASE).is_some());
    }

    #[test]
    fn those_who_notify_have_a_state_of_their_own() {
        let mut machine = machine(ClusterLevel::NEWEST);
        with_holder(&mut machine);
        let before = freeze(&mut machine);
        let (_, mut news) = machine.alerts.follow();
        let draft = SilenceDraft {
            matcher_sets: Vec::new(),
            starts_at: TimestampMs(1),
            ends_at: TimestampMs(2),
            created_by: String::new(),
            comment: String::new(),
            annotations: Default::default(),
        };
        let id = SilenceId([7; 16]);
        let at = TimestampMs(0);
        let put = AlertmanagerCommand::PutSilence { edited: None, new_id: id, draft, at }.encode();
        let response = machine.apply(9, &put).expect("this release knows it");
        assert_eq!(response::decode(&response), Ok(Ok(CommandResult::Silence(id))));
        assert!(matches!(news.try_recv(), Ok(FeedUpdate::Applied(9, reported)) if reported == put));
        let unknown = AlertmanagerCommand::ExpireSilence { id: SilenceId([8; 16]), at }.encode();
        let response = machine.apply(10, &unknown).expect("this release knows it");
        assert_eq!(response::decode(&response), Ok(Err(StateError::UnknownSilence(SilenceId([8; 16])))));
        assert!(news.try_recv().is_err(), "what was refused is told to nobody");
        let mut copy = self::machine(ClusterLevel::NEWEST);
        copy.restore(&mut &freeze(&mut machine)[..], &NoFiles).expect("it is whole");
        assert_eq!(copy.alerts.known().states, machine.alerts.known().states);
        assert!(copy.alerts.known().states.alertmanager.silence(id).is_some());
        let prune = AlertmanagerCommand::Prune { at: TimestampMs(i64::MAX) }.encode();
        machine.apply(11, &prune).expect("this release knows it");
        assert_eq!(freeze(&mut machine), before, "with nothing to remember the snapshot is as it always was");
    }

    #[test]
    fn usage_is_part_of_the_snapshot() {
        let mut machine = machine(ClusterLevel::NEWEST);
        with_holder(&mut machine);
        let before = freeze(&mut machine);
        let notes = usage::UsageNotes {
            at_ms: TimestampMs(7),
            reads: Vec::new(),
            has_lost: false,
            keeps_readers: false,
        };
        machine.apply(9, &ControlEntry::Usage(notes).encode()).expect("this release knows it");
        let frozen = freeze(&mut machine);
        assert_eq!(
            frozen,
            [&b"\x04\x21\0\0\0\0\0\0\0{\"counted_ms\":[7,7],\"tenants\":{}}"[..], &before].concat()
        );
        let mut copy = self::machine(ClusterLevel::NEWEST);
        copy.restore(&mut &frozen[..], &NoFiles).expect("it is whole");
        assert_eq!((copy.usage.lock().since_ms(), &copy.state), (Some(TimestampMs(7)), &machine.state));
    }

    #[test]
    fn a_member_stops_at_a_level_that_it_does_not_read() {
        let mut machine = machine(ClusterLevel::LAST_RELEASE);
        let level = ClusterLevel::NEWEST;
        let raise = ControlCommand::RaiseLevel { level, release: String::new(), newest_member: Epoch(1) };
        let refused = machine.apply(0, &raise.encode()).expect_err("it cannot read it");
        let release = level.first_release().expect("it is in the table");
        assert!(refused.0.contains(&format!("start norn {release} or newer")), "{refused}");
    }

    /// Returns the entries of a restore under a uuid.
    fn restore_parts(uuid: &str) -> Vec<Vec<u8>> {
        let mut lost = machine(ClusterLevel::NEWEST);
        with_holder(&mut lost);
        let state = Box::new(ControlState::clone(&lost.state));
        let command =
            ControlCommand::Restore { state, uuid: uuid.to_owned(), ingesters: Vec::new() }.encode();
        RestorePart::split(&command, 8)
            .into_iter()
            .map(|part| ControlEntry::RestorePart(part).encode())
            .collect()
    }

    #[test]
    fn a_restore_continues_from_a_snapshot_after_any_part() {
        let mut replica = machine(ClusterLevel::NEWEST);
        let parts = restore_parts("a");
        apply(&mut replica, &parts[0]);
        assert!(freeze(&mut replica).starts_with(b"\x03\x08\0\0\0\0\0\0\0{\"restor{\"version\":0,"));
        for part in &parts {
            assert_eq!(replica.feed.state().version, 0, "watchers see all of it or nothing");
            assert_eq!(apply(&mut replica, part), ControlResponse::Done);
            let frozen = freeze(&mut replica);
            replica = machine(ClusterLevel::NEWEST);
            replica.restore(&mut &frozen[..], &NoFiles).expect("it is whole");
        }
        assert_eq!(replica.feed.state().recoveries(), 1);
        assert!(matches!(apply(&mut replica, &parts[0]), ControlResponse::Refused(_)));
        assert_eq!(freeze(&mut replica), replica.state.encode());
    }

    #[test]
    fn parts_of_two_leaders_are_not_mixed() {
        let mut machine = machine(ClusterLevel::NEWEST);
        let first = restore_parts("a");
        let second = restore_parts("b");
        let last = first.len() - 1;
        for part in first[..last].iter().chain(&second[..last]) {
            assert_eq!(apply(&mut machine, part), ControlResponse::Done);
        }
        for stray in [&first[1], &first[last]] {
            assert!(matches!(apply(&mut machine, stray), ControlResponse::Refused(_)));
        }
        for part in &first {
            assert_eq!(apply(&mut machine, part), ControlResponse::Done);
        }
        assert_eq!(machine.state.settings.as_ref().expect("founded").uuid, "a");
    }
}
