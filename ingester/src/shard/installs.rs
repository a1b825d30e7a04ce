//! Lets a node install one snapshot at a time.
//!
//! A replica keeps its old heads until the new ones are whole, since queries may still read them. A node that was away gets
//! snapshots of all its shards at once, and would then hold all of its heads twice.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use consensus::{ApplyError, FrozenState, SnapshotFiles, StateMachine};
use parking_lot::Mutex;
use storage::MemoryAccount;

use super::machine::SharedState;

/// What the replicas of a node share for installing snapshots.
pub(crate) struct SnapshotInstalls {
    turn: Mutex<()>,
    memory: Arc<MemoryAccount>,
}

impl SnapshotInstalls {
    pub(crate) fn new(memory: Arc<MemoryAccount>) -> Arc<Self> {
        Arc::new(Self { turn: Mutex::new(()), memory })
    }
}

/// A shard's state machine that waits for its turn to install a snapshot.
pub(crate) struct InstallingMachine<M> {
    pub(crate) machine: M,
    pub(crate) shared: Arc<SharedState>,
    pub(crate) installs: Arc<SnapshotInstalls>,
}

impl<M: StateMachine> StateMachine for InstallingMachine<M> {
    fn apply(&mut self, index: u64, command: &[u8]) -> Result<Bytes, ApplyError> {
        self.machine.apply(index, command)
    }

    fn uncompressed_bytes(&self, command: &[u8]) -> usize {
        self.machine.uncompressed_bytes(command)
    }

    fn freeze(&mut self, out: Box<dyn Write + Send>) -> io::Result<Box<dyn FrozenState>> {
        self.machine.freeze(out)
    }

    fn restore(&mut self, input: &mut dyn Read, files: &dyn SnapshotFiles) -> io::Result<()> {
        let _turn = self.installs.turn.lock();
        // The new head is taken to be as large as the old one.
        let head_bytes = self.shared.head_bytes.load(Ordering::Relaxed);
        let _memory = self.installs.memory.reserve_with_priority(head_bytes);
        self.machine.restore(input, files)
    }
}
