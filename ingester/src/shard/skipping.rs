//! Lets an operator get past a log entry at which every replica panics.
//!
//! 1. A panic's message gains what the entry holds, and its key: shard, index and checksum.
//! 2. The operator lists that key in `norn.storage.skip_entries` of all ingesters, and restarts them.
//! 3. Each replica leaves the entry out whenever it meets it, also in a recovery from the bucket.
//!
//! No replica has applied such an entry, so neither it nor a later one was acknowledged. The checksum keeps a mistyped index from
//! skipping an entry that was.

use std::io::{self, Read, Write};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use bytes::Bytes;
use config::norn::LogEntryKey;
use consensus::{ApplyError, FrozenState, SnapshotFiles, StateMachine};
use model::ShardId;
use prometheus_client::metrics::counter::Counter;
use tracing::{error, warn};

use super::command::ShardCommand;

/// A shard's state machine that leaves out the entries that the operator has named.
pub(crate) struct SkippingMachine<M> {
    pub(crate) machine: M,
    pub(crate) shard: ShardId,
    /// Those of all shards.
    pub(crate) skipped: Vec<LogEntryKey>,
    pub(crate) skips: Counter,
}

impl<M> SkippingMachine<M> {
    fn compute_key(&self, index: u64, command: &[u8]) -> LogEntryKey {
        LogEntryKey { shard: self.shard.0, index, checksum: xxhash_rust::xxh3::xxh3_64(command) as u32 }
    }

    fn is_skipped(&self, index: u64, command: &[u8]) -> bool {
        let mut named =
            self.skipped.iter().filter(|key| (key.shard, key.index) == (self.shard.0, index)).peekable();
        if named.peek().is_none() {
            return false;
        }
        let key = self.compute_key(index, command);
        let content = describe(command);
        if !named.any(|named| named.checksum == key.checksum) {
            error!(%key, content, "norn.storage.skip_entries names this entry with another checksum; applying it");
            return false;
        }
        warn!(%key, content, "log entry skipped, as norn.storage.skip_entries asks");
        true
    }
}

impl<M: StateMachine> StateMachine for SkippingMachine<M> {
    fn apply(&mut self, index: u64, command: &[u8]) -> Result<Bytes, ApplyError> {
        if self.is_skipped(index, command) {
            self.skips.inc();
            return Ok(Bytes::new());
        }
        catch_unwind(AssertUnwindSafe(|| self.machine.apply(index, command))).unwrap_or_else(|panic| {
            let text = panic.downcast_ref::<&str>().copied();
            let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
            let line = text.and_then(|text| text.lines().next()).unwrap_or("no message");
            let key = self.compute_key(index, command);
            // It stays a panic, since the group must know that the state may be half changed.
            resume_unwind(Box::new(format!(
                "{line}; skipping the key {key} would lose {}",
                describe(command)
            )))
        })
    }

    fn uncompressed_bytes(&self, command: &[u8]) -> usize {
        self.machine.uncompressed_bytes(command)
    }

    fn freeze(&mut self, out: Box<dyn Write + Send>) -> io::Result<Box<dyn FrozenState>> {
        self.machine.freeze(out)
    }

    fn restore(&mut self, input: &mut dyn Read, files: &dyn SnapshotFiles) -> io::Result<()> {
        self.machine.restore(input, files)
    }
}

/// Says what is lost without an entry.
fn describe(command: &[u8]) -> String {
    // Samples are not decoded, since that may be what panics.
    if let Some(stamp_ms) = ShardCommand::appended_at(command) {
        let bytes = ShardCommand::uncompressed_bytes(command);
        return format!("{bytes} bytes of samples that arrived at Unix time {}", stamp_ms.0 / 1000);
    }
    match ShardCommand::decode(command) {
        Ok(ShardCommand::Delete { order, .. }) => {
            format!("the delete {:.300}", String::from_utf8_lossy(&order))
        }
        Ok(other) => {
            format!("no samples, but the step {:.300}, which a leader will repeat", format!("{other:?}"))
        }
        Err(_) => "an entry that this release cannot read".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use model::TimestampMs;

    use super::*;

    /// Stands for a bug in apply.
    struct PanickingMachine;

    impl StateMachine for PanickingMachine {
        fn apply(&mut self, _: u64, _: &[u8]) -> Result<Bytes, ApplyError> {
            panic!("a bug\nand more about it")
        }

        fn freeze(&mut self, _: Box<dyn Write + Send>) -> io::Result<Box<dyn FrozenState>> {
            Ok(Box::new(consensus::WrittenState))
        }

        fn restore(&mut self, _: &mut dyn Read, _: &dyn SnapshotFiles) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_panic_names_the_key_that_skips_its_entry_and_no_other() {
        let mut machine = SkippingMachine {
            machine: PanickingMachine,
            shard: ShardId(2),
            skipped: Vec::new(),
            skips: Counter::default(),
        };
        let append = |stamp_ms| {
            ShardCommand::Append { stamp_ms: TimestampMs(stamp_ms), batches: Vec::new(), newest: ShardId(2) }
                .encode()
        };
        let panic = catch_unwind(AssertUnwindSafe(|| machine.apply(7, &append(5000)))).unwrap_err();
        let message = panic.downcast_ref::<String>().unwrap();
        let (key, loss) = message.strip_prefix("a bug; skipping the key ").unwrap().split_once(' ').unwrap();
        assert_eq!(loss, "would lose 18 bytes of samples that arrived at Unix time 5");
        machine.skipped.push(key.parse().unwrap());
        assert_eq!(machine.apply(7, &append(5000)), Ok(Bytes::new()));
        assert_eq!(machine.skips.get(), 1);
        for (index, stamp_ms) in [(8, 5000), (7, 6000)] {
            assert!(catch_unwind(AssertUnwindSafe(|| machine.apply(index, &append(stamp_ms)))).is_err());
        }
    }
}
