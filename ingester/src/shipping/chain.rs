//! The names of a shard's shipped objects, and which of them form a log without a gap.
//!
//! Only committed entries are shipped, so objects of different leaders may overlap but never disagree.

use model::{ShardId, TimestampMs};
use object_store::ObjectMeta;
use object_store::path::Path;

use super::LOGS;

/// What an object holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LogPart {
    /// The state after an entry. Its head has dropped the samples before `dropped_until_ms`.
    Snapshot { index: u64, dropped_until_ms: TimestampMs },
    /// A closed range of entries.
    Entries { first_index: u64, last_index: u64, last_hash: u64 },
}

impl LogPart {
    pub(super) fn last_index(self) -> u64 {
        match self {
            Self::Snapshot { index, .. } => index,
            Self::Entries { last_index, .. } => last_index,
        }
    }

    /// Returns whether the snapshot at an index makes it useless.
    pub(super) fn is_covered_by(self, snapshot_index: u64) -> bool {
        match self {
            Self::Snapshot { index, .. } => index < snapshot_index,
            Self::Entries { last_index, .. } => last_index <= snapshot_index,
        }
    }

    pub(super) fn path(self, shard: ShardId, uuid: &str) -> Path {
        let name = match self {
            Self::Snapshot { index, dropped_until_ms } => {
                format!("{index:020}_{}.snapshot", dropped_until_ms.0)
            }
            Self::Entries { first_index, last_index, last_hash } => {
                format!("{first_index:020}_{last_index:020}_{last_hash:016x}.entries")
            }
        };
        Path::from(format!("{LOGS}/{shard}/{uuid}_{name}"))
    }

    /// Reads the name of an object; `None` unless the cluster with this uuid shipped it.
    pub(super) fn from_object(object: &ObjectMeta, uuid: &str) -> Option<Self> {
        let (numbers, kind) =
            object.location.filename()?.strip_prefix(uuid)?.strip_prefix('_')?.split_once('.')?;
        match (kind, &numbers.split('_').collect::<Vec<_>>()[..]) {
            ("snapshot", [index, dropped]) => Some(Self::Snapshot {
                index: index.parse().ok()?,
                dropped_until_ms: TimestampMs(dropped.parse().ok()?),
            }),
            ("entries", [first, last, hash]) => Some(Self::Entries {
                first_index: first.parse().ok()?,
                last_index: last.parse().ok()?,
                last_hash: u64::from_str_radix(hash, 16).ok()?,
            }),
            _ => None,
        }
    }
}

/// A snapshot and the entries that follow it.
#[derive(Debug)]
pub(super) struct LogChain {
    pub(super) snapshot: ObjectMeta,
    pub(super) entries: Vec<ObjectMeta>,
    pub(super) end: ChainEnd,
}

/// What a leader must know to continue a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ChainEnd {
    pub(super) snapshot_index: u64,
    pub(super) dropped_until_ms: TimestampMs,
    /// The number of objects after the snapshot.
    pub(super) length: usize,
    pub(super) last_index: u64,
}

impl LogChain {
    /// Returns the chain of a cluster from its newest snapshot up to `index_max`, or as far as it goes.
    pub(super) fn find(listed: &[ObjectMeta], uuid: &str, index_max: u64) -> Option<Self> {
        let mut snapshots = Vec::new();
        let mut ranges = Vec::new();
        for object in listed {
            match LogPart::from_object(object, uuid) {
                Some(LogPart::Snapshot { index, dropped_until_ms }) if index <= index_max => {
                    snapshots.push((index, dropped_until_ms, object));
                }
                Some(LogPart::Entries { first_index, last_index, .. }) if first_index <= index_max => {
                    ranges.push((first_index, last_index, object));
                }
                _ => {}
            }
        }
        let (index, dropped_until_ms, snapshot) =
            snapshots.into_iter().max_by_key(|(index, dropped, _)| (*index, *dropped))?;
        ranges.sort_by_key(|(first, last, _)| (*first, *last));
        let mut last_index = index;
        let mut entries = Vec::new();
        for (first, last, object) in ranges {
            if first <= last_index.saturating_add(1) && last > last_index {
                last_index = last;
                entries.push(object.clone());
            }
        }
        let end = ChainEnd { snapshot_index: index, dropped_until_ms, length: entries.len(), last_index };
        Some(Self { snapshot: snapshot.clone(), entries, end })
    }

    /// Returns when its last object was written.
    pub(super) fn shipped_at_ms(&self) -> TimestampMs {
        TimestampMs(self.entries.last().unwrap_or(&self.snapshot).last_modified.timestamp_millis())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lists objects of the cluster "own": a range from 0 is a snapshot.
    fn listed(parts: &[(u64, u64)]) -> Vec<ObjectMeta> {
        let object = |&(first_index, last_index): &(u64, u64)| {
            let part = match first_index {
                0 => LogPart::Snapshot { index: last_index, dropped_until_ms: TimestampMs::MIN },
                _ => LogPart::Entries { first_index, last_index, last_hash: u64::MAX },
            };
            let location = part.path(ShardId(1), "own");
            let object = ObjectMeta {
                location,
                last_modified: Default::default(),
                size: 0,
                e_tag: None,
                version: None,
            };
            assert_eq!(LogPart::from_object(&object, "own"), Some(part));
            object
        };
        parts.iter().map(object).collect()
    }

    #[test]
    fn a_chain_runs_from_the_newest_snapshot_to_the_first_gap() {
        for (what, parts, index_max, expected) in [
            ("no snapshot", &[(1, 5)][..], u64::MAX, None),
            ("in order", &[(11, 20), (0, 5), (6, 10)], u64::MAX, Some((5, 2, 20))),
            (
                "two leaders overlap",
                &[(0, 5), (6, 10), (6, 12), (11, 11), (13, 15)],
                u64::MAX,
                Some((5, 3, 15)),
            ),
            ("a gap", &[(0, 5), (6, 10), (12, 20)], u64::MAX, Some((5, 1, 10))),
            ("a snapshot after a gap", &[(0, 5), (6, 10), (0, 30), (31, 40)], u64::MAX, Some((30, 1, 40))),
            ("entries across a snapshot", &[(0, 5), (6, 12), (0, 10)], u64::MAX, Some((10, 1, 12))),
            ("shipped after a recovery began", &[(0, 5), (6, 10), (11, 20), (0, 20)], 10, Some((5, 1, 10))),
        ] {
            let listed = listed(parts);
            let end = LogChain::find(&listed, "own", index_max).map(|chain| chain.end);
            assert_eq!(end.map(|end| (end.snapshot_index, end.length, end.last_index)), expected, "{what}");
            assert!(LogChain::find(&listed, "ow", index_max).is_none(), "{what}");
        }
    }
}
