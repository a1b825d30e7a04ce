//! The bytes of the control group's snapshot: see `docs/formats/control-state.md`.

use std::io::{self, Read, Write};
use std::sync::Arc;

use alerts::COMMAND_BYTES_MAX;
use cluster::{ClusterLevel, ControlState};
use consensus::{FrozenState, SharedFile};
use session::AlertStates;
use usage::UsageState;

use crate::entry::unreadable;

/// The first byte of a snapshot with alerts or silences; without any it is JSON alone.
const WITH_ALERTS: u8 = 2;
/// The first byte of a snapshot that was taken between the parts of a restore.
const WITH_PARTS: u8 = 3;
/// The first byte of the usage state, which follows the parts of a restore.
const WITH_USAGE: u8 = 4;

/// All that the state machine holds.
pub(crate) struct ControlSnapshot {
    pub(crate) state: Arc<ControlState>,
    pub(crate) alerts: AlertStates,
    pub(crate) usage: Arc<UsageState>,
    /// The parts of an unfinished restore.
    pub(crate) restoring: Vec<u8>,
}

/// Encodes step by step: a large state would hold up the state machine for seconds.
struct SnapshotWriter {
    /// Until the first step.
    snapshot: Option<ControlSnapshot>,
    alerts: Box<dyn Iterator<Item = Vec<u8>> + Send>,
    out: Box<dyn Write + Send>,
}

impl ControlSnapshot {
    pub(crate) fn writer(self, out: Box<dyn Write + Send>) -> Box<dyn FrozenState> {
        let alerts = Box::new(self.alerts.clone().commands());
        Box::new(SnapshotWriter { snapshot: Some(self), alerts, out })
    }

    /// Reads a snapshot like a member that reads up to `level`.
    pub(crate) fn read(input: &mut dyn Read, level: ClusterLevel) -> io::Result<Self> {
        let mut json = vec![0];
        input.read_exact(&mut json)?;
        let mut restoring = Vec::new();
        if json == [WITH_PARTS] {
            restoring = read_section(input)?;
            input.read_exact(&mut json)?;
        }
        let mut usage = Arc::default();
        if json == [WITH_USAGE] {
            usage = Arc::new(UsageState::decode(&read_section(input)?)?);
            input.read_exact(&mut json)?;
        }
        if json == [WITH_ALERTS] {
            json = read_section(input)?;
        } else {
            input.read_to_end(&mut json)?;
        }
        let state = ControlState::decode(&json)
            .and_then(|state| level.check_reads(state.level, "", "the control state").map(|()| state))
            .map_err(|error| io::Error::other(unreadable(error)))?;
        Ok(Self { state: Arc::new(state), alerts: read_alerts(input)?, usage, restoring })
    }

    fn write_state(&self, out: &mut dyn Write) -> io::Result<()> {
        if !self.restoring.is_empty() {
            write_section(out, WITH_PARTS, &self.restoring)?;
        }
        if self.usage.since_ms().is_some() {
            write_section(out, WITH_USAGE, &self.usage.encode())?;
        }
        let json = self.state.encode();
        if self.alerts.is_empty() { out.write_all(&json) } else { write_section(out, WITH_ALERTS, &json) }
    }
}

impl FrozenState for SnapshotWriter {
    fn step(&mut self) -> io::Result<bool> {
        if let Some(snapshot) = self.snapshot.take() {
            snapshot.write_state(&mut self.out)?;
            return Ok(!snapshot.alerts.is_empty());
        }
        let Some(command) = self.alerts.next() else { return Ok(false) };
        self.out.write_all(&(command.len() as u32).to_le_bytes())?;
        self.out.write_all(&command)?;
        Ok(true)
    }

    fn files(&self) -> Vec<SharedFile> {
        Vec::new()
    }
}

fn write_section(out: &mut dyn Write, kind: u8, bytes: &[u8]) -> io::Result<()> {
    out.write_all(&[kind])?;
    out.write_all(&(bytes.len() as u64).to_le_bytes())?;
    out.write_all(bytes)
}

/// Allocates only for bytes that are there, so the length needs no limit.
fn read_section(input: &mut dyn Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 8];
    input.read_exact(&mut length)?;
    let mut bytes = Vec::new();
    input.take(u64::from_le_bytes(length)).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Reads the alert states from length-prefixed commands, to the end of the input.
///
/// # Errors
/// If the input fails or is damaged.
pub fn read_alerts(input: &mut dyn Read) -> io::Result<AlertStates> {
    let mut states = AlertStates::default();
    let mut length = [0; 4];
    while input.read(&mut length[..1])? == 1 {
        input.read_exact(&mut length[1..])?;
        let length = u32::from_le_bytes(length) as usize;
        if length > COMMAND_BYTES_MAX {
            return Err(io::Error::other(format!("an alert state command has {length} bytes")));
        }
        let mut bytes = vec![0; length];
        input.read_exact(&mut bytes)?;
        states.apply(&bytes).map_err(io::Error::other)?;
    }
    Ok(states)
}
