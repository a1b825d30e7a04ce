//! The control group's state machine: commands in, state and answers out.
//!
//! It holds three states: the control state, whose commands and snapshot are JSON, the alert book, and the notifiers' state.
//! The first byte of a command identifies its state. A command of the book is checked against the leases of the control state
//! at its own log index.

use std::io::{self, Read, Write};
use std::sync::Arc;

use alertmanager::answer;
use alerts::{BookCommand, GroupRight};
use bytes::Bytes;
use cluster::{ClusterLevel, ControlCommand, ControlResponse, ControlState, LeaseFence};
use consensus::{FrozenState, NewerFormat, SnapshotFiles, StateMachine, WrittenState};
use session::AlertStates;

use super::alert_feed::{AlertFeed, FrozenAlerts, thaw};
use super::alerts::refusal;
use super::feed::ControlFeed;

/// The largest control state that a snapshot may hold; a longer one is damaged.
const SNAPSHOT_BYTES_MAX: u64 = 1 << 30;
/// The first byte of a snapshot with alerts or silences; without any it is JSON alone.
const WITH_ALERTS: u8 = 2;
/// The first byte of a command that restores shipped alert states: one of their commands follows, or nothing to clear them.
pub(crate) const RESTORED_ALERTS: u8 = 0x1f;

/// Applies the control group's log.
pub(crate) struct ControlMachine {
    state: ControlState,
    feed: Arc<ControlFeed>,
    alerts: Arc<AlertFeed>,
    /// The highest level that this member reads.
    level: ClusterLevel,
}

impl ControlMachine {
    pub(crate) fn new(feed: Arc<ControlFeed>, alerts: Arc<AlertFeed>, level: ClusterLevel) -> Self {
        Self { state: ControlState::default(), feed, alerts, level }
    }

    fn apply_to_book(&self, index: u64, bytes: &[u8]) -> Result<Bytes, NewerFormat> {
        let command = BookCommand::decode(bytes).map_err(NewerFormat)?;
        let GroupRight { group, epoch } = command.right();
        let held = self.state.check(&LeaseFence { lease: group.clone(), epoch: *epoch });
        let done = self.alerts.change(index, bytes, |states| {
            held.and_then(|()| states.book.apply(command).map_err(|error| refusal(&error)))
        });
        Ok(done.map_or_else(ControlResponse::Refused, |()| ControlResponse::Done).encode().into())
    }

    /// Applies a command without a lease, which is safe only before the cluster is founded.
    fn restore_alerts(&self, index: u64, command: &[u8]) -> Result<Bytes, NewerFormat> {
        self.level
            .check_reads(ClusterLevel::OWNED_BUCKET, "", "a restored alert state")
            .map_err(NewerFormat)?;
        let done = if self.state.settings.is_some() {
            Err("the cluster is founded already".to_owned())
        } else if command.is_empty() {
            self.alerts.replace(AlertStates::default());
            self.alerts.pass(index);
            Ok(())
        } else {
            self.alerts
                .change(index, command, |states| states.apply(command))
                .map_err(|error| error.to_string())
        };
        let refused = |reason| ControlResponse::Refused(cluster::StateError::Conflict(reason));
        Ok(done.map_or_else(refused, |()| ControlResponse::Done).encode().into())
    }

    fn apply_to_alertmanager(&self, index: u64, bytes: &[u8]) -> Result<Bytes, NewerFormat> {
        let command = alertmanager::AlertmanagerCommand::decode(bytes)
            .map_err(|fault| NewerFormat(fault.to_string()))?;
        let applied =
            self.alerts.change(index, bytes, |states| Arc::make_mut(&mut states.alertmanager).apply(command));
        Ok(answer::encode(&applied).into())
    }
}

impl StateMachine for ControlMachine {
    fn apply(&mut self, index: u64, command: &[u8]) -> Result<Bytes, NewerFormat> {
        if let [RESTORED_ALERTS, restored @ ..] = command {
            return self.restore_alerts(index, restored);
        }
        // JSON begins with a printable character, the others with their version.
        if let Some(first) = command.first().filter(|first| !(b' '..0x80).contains(*first)) {
            let what = "a command about alerts";
            self.level.check_reads(ClusterLevel::ALERT_BOOK, "", what).map_err(NewerFormat)?;
            let is_of_book = *first < b' ';
            return if is_of_book {
                self.apply_to_book(index, command)
            } else {
                self.apply_to_alertmanager(index, command)
            };
        }
        // Skipping the command would make this replica's state diverge permanently.
        let decoded = ControlCommand::decode_at(command, self.level).map_err(NewerFormat)?;
        let response = self.state.apply(decoded);
        self.feed.advance(Arc::new(self.state.clone()), Bytes::copy_from_slice(command));
        self.alerts.pass(index);
        Ok(response.encode().into())
    }

    fn freeze(&mut self, mut out: Box<dyn Write + Send>) -> io::Result<Box<dyn FrozenState>> {
        let state = self.state.encode();
        let alerts = self.alerts.known().states;
        if alerts.is_empty() {
            out.write_all(&state)?;
            return Ok(Box::new(WrittenState));
        }
        out.write_all(&[WITH_ALERTS])?;
        out.write_all(&(state.len() as u64).to_le_bytes())?;
        out.write_all(&state)?;
        Ok(Box::new(FrozenAlerts::new(alerts, out)))
    }

    fn restore(&mut self, input: &mut dyn Read, _: &dyn SnapshotFiles) -> io::Result<()> {
        let unreadable = |reason| io::Error::other(NewerFormat(reason));
        let mut bytes = vec![0];
        input.read_exact(&mut bytes)?;
        let has_alerts = bytes[0] == WITH_ALERTS;
        let length = if has_alerts {
            bytes.clear();
            let mut length = [0; 8];
            input.read_exact(&mut length)?;
            u64::from_le_bytes(length).min(SNAPSHOT_BYTES_MAX)
        } else {
            SNAPSHOT_BYTES_MAX
        };
        input.take(length).read_to_end(&mut bytes)?;
        let state = ControlState::decode(&bytes).map_err(unreadable)?;
        self.level.check_reads(state.level, "", "the control state").map_err(unreadable)?;
        let alerts = if has_alerts { thaw(input)? } else { AlertStates::default() };
        self.state = state;
        self.alerts.replace(alerts);
        self.feed.reset(Arc::new(self.state.clone()));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use alertmanager::{AlertmanagerCommand, CommandResult, SilenceDraft, SilenceId, StateError};
    use cluster::{ClusterSettings, ControlCommand, MemberRole};
    use model::{Epoch, TimestampMs};

    use super::super::alert_feed::FeedUpdate;
    use super::*;

    const LEASE: &str = "ruler/f/g";

    fn machine(level: ClusterLevel) -> ControlMachine {
        ControlMachine::new(ControlFeed::new(), AlertFeed::new(), level)
    }

    fn apply(machine: &mut ControlMachine, command: &[u8]) -> ControlResponse {
        let answer = machine.apply(0, command).expect("this release knows it");
        ControlResponse::decode(&answer).expect("an answer")
    }

    /// Founds a cluster with one ruler that holds a group; returns the lease's epoch.
    fn with_holder(machine: &mut ControlMachine) -> Epoch {
        let settings = ClusterSettings {
            name: "test".to_owned(),
            uuid: String::new(),
            external_labels: Default::default(),
            block_duration_ms: 1,
            out_of_order_window_ms: 0,
            shards: 1,
            replicas: 1,
            exemplars_max: 0,
            founder_level: cluster::ClusterLevel::NEWEST,
            out_of_order_is_set: false,
            earlier_labels: None,
        };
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
    fn the_book_listens_to_whoever_holds_the_lease_alone() {
        let mut machine = machine(ClusterLevel::NEWEST);
        let epoch = with_holder(&mut machine);
        let take = |epoch| {
            let right = GroupRight { group: LEASE.to_owned(), epoch };
            BookCommand::Take { right, at_ms: TimestampMs(1) }.encode()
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
    fn alert_states_are_restored_only_before_the_founding() {
        let mut machine = machine(ClusterLevel::NEWEST);
        let right = GroupRight { group: LEASE.to_owned(), epoch: Epoch(7) };
        let take =
            [vec![RESTORED_ALERTS], BookCommand::Take { right, at_ms: TimestampMs(1) }.encode()].concat();
        for (command, is_there) in [(&take[..], true), (&[RESTORED_ALERTS], false), (&take, true)] {
            assert_eq!(apply(&mut machine, command), ControlResponse::Done);
            assert_eq!(machine.alerts.group(LEASE).is_some(), is_there);
        }
        with_holder(&mut machine);
        assert!(matches!(apply(&mut machine, &[RESTORED_ALERTS]), ControlResponse::Refused(_)));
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
        let answer = machine.apply(9, &put).expect("this release knows it");
        assert_eq!(answer::decode(&answer), Ok(Ok(CommandResult::Silence(id))));
        assert!(matches!(news.try_recv(), Ok(FeedUpdate::Applied(9, told)) if told == put));
        let unknown = AlertmanagerCommand::ExpireSilence { id: SilenceId([8; 16]), at }.encode();
        let answer = machine.apply(10, &unknown).expect("this release knows it");
        assert_eq!(answer::decode(&answer), Ok(Err(StateError::UnknownSilence(SilenceId([8; 16])))));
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
    fn a_member_of_the_first_release_stops_at_the_book() {
        let mut machine = machine(ClusterLevel::FIRST);
        let right = GroupRight { group: LEASE.to_owned(), epoch: Epoch(1) };
        let prune = AlertmanagerCommand::Prune { at: TimestampMs(0) };
        for command in [BookCommand::Drop { right }.encode(), prune.encode()] {
            let refused = machine.apply(0, &command).expect_err("it cannot read it");
            assert!(refused.0.contains("start norn 0.2.0 or newer"), "{refused}");
        }
    }
}
