//! `norn.storage.skip_entries`: the entries of shards' logs that replicas leave out, because applying them panics.

use std::fmt;
use std::str::FromStr;

use crate::check::{ConfigErrors, KeyPath, SpannedText};

/// Names one entry of one shard's log. Its text is `SHARD/INDEX/CHECKSUM`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEntryKey {
    /// The shard's number.
    pub shard: u32,
    /// The entry's position in the log.
    pub index: u64,
    /// The low half of the XXH3 hash of its command.
    pub checksum: u32,
}

/// A text is not the key of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a key like 2/81734/9f3a01c4: copy it from the reason of the stopped replica")]
pub struct InvalidEntryKey;

impl FromStr for LogEntryKey {
    type Err = InvalidEntryKey;

    fn from_str(text: &str) -> Result<Self, InvalidEntryKey> {
        let parts: Vec<&str> = text.trim().split('/').collect();
        let [shard, index, checksum] = parts[..] else { return Err(InvalidEntryKey) };
        match (shard.parse(), index.parse(), u32::from_str_radix(checksum, 16)) {
            (Ok(shard), Ok(index), Ok(checksum)) => Ok(Self { shard, index, checksum }),
            _ => Err(InvalidEntryKey),
        }
    }
}

impl fmt::Display for LogEntryKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{:08x}", self.shard, self.index, self.checksum)
    }
}

pub(super) fn build(
    raw: Option<Vec<SpannedText>>,
    path: &KeyPath,
    errors: &mut ConfigErrors,
) -> Vec<LogEntryKey> {
    let mut keys = Vec::new();
    for text in raw.unwrap_or_default() {
        match text.value.parse() {
            Ok(key) => keys.push(key),
            Err(error) => errors.at(path, &text, format!("{error}")),
        }
    }
    keys
}
