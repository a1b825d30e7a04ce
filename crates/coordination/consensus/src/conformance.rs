//! Runs openraft's own test suite on our log store and state machine adapter.

use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::Bytes;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use wal::disk::Disk;
use wal::memory::MemoryDisk;
use wal::{ExecutionMode, GroupId, Wal, WalConfig};

use crate::api::{ApplyError, FrozenState, SnapshotFiles, StateMachine, WrittenState};
use crate::config::HostConfig;
use crate::elections::ElectionTimer;
use crate::machine::{self, MachineAdapter};
use crate::runtime::RaftRuntime;
use crate::store::LogStore;
use crate::types::TypeConfig;

struct CounterMachine(u64);

impl StateMachine for CounterMachine {
    fn apply(&mut self, _: u64, _: &[u8]) -> Result<Bytes, ApplyError> {
        self.0 += 1;
        Ok(Bytes::new())
    }

    fn freeze(&mut self, mut out: Box<dyn Write + Send>) -> io::Result<Box<dyn FrozenState>> {
        out.write_all(&self.0.to_le_bytes())?;
        Ok(Box::new(WrittenState))
    }

    fn restore(&mut self, input: &mut dyn Read, _: &dyn SnapshotFiles) -> io::Result<()> {
        let mut bytes = [0; 8];
        input.read_exact(&mut bytes)?;
        self.0 = u64::from_le_bytes(bytes);
        Ok(())
    }
}

/// All state machines share a snapshot directory, since the suite passes a file of one to another.
struct SuiteStoreBuilder(Arc<dyn Disk>);

impl StoreBuilder<TypeConfig, LogStore, MachineAdapter> for SuiteStoreBuilder {
    async fn build(&self) -> Result<((), LogStore, MachineAdapter), StorageError<TypeConfig>> {
        let config = WalConfig { segment_bytes: 64 << 10, queue_bytes_max: 32 << 10, ..WalConfig::default() };
        let wal = Arc::new(Wal::open_on(Arc::new(MemoryDisk::default()), config).unwrap());
        let log = wal.create_group(GroupId(1)).unwrap();
        let snapshots = Arc::clone(&self.0);
        snapshots.list().unwrap().iter().for_each(|name| snapshots.remove(name).unwrap());
        let started =
            machine::start(Box::new(CounterMachine(0)), "suite", snapshots, 1 << 30, ExecutionMode::Threads);
        let election_timer = Arc::new(ElectionTimer::new(HostConfig::ELECTION_TIMEOUT));
        Ok(((), LogStore::new(wal, log, election_timer), started.unwrap().0))
    }
}

#[tokio::test]
async fn the_store_passes_openrafts_suite() {
    let builder = SuiteStoreBuilder(Arc::new(MemoryDisk::default()));
    let outcome = RaftRuntime::scope(0, Suite::test_all(builder)).await;
    assert!(outcome.is_ok(), "{outcome:?}");
}
