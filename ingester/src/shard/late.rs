//! The late heads of a shard: samples from before the last cut, until blocks hold them (`docs/design/shards.md#late-samples`).
//!
//! Life cycle of a late head, each step an entry of the log:
//! 1. the first late sample creates it, and further ones fill it;
//! 2. a late cut freezes it, unless another one is frozen still;
//! 3. a late drop removes it once its blocks are published. Readers that hold it keep it whole.

use std::io::{self, Read, Write};
use std::sync::Arc;

use head::Head;
use model::{TimeRange, TimestampMs};

/// The numbers of a snapshot: window, frozen cut (3), dropped cut (3), and the version of that drop.
const NUMBERS: usize = 8;

/// The entry that froze a late head.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LateCut {
    /// Its log index.
    pub(crate) index: u64,
    /// The leader's clock, ms; later than `until_ms`, and than the shard's previous late cut.
    pub(crate) at_ms: TimestampMs,
    /// All samples are before this time: the main head's last cut.
    pub(crate) until_ms: TimestampMs,
}

/// A late head that waits to become blocks.
#[derive(Clone, Debug)]
pub(crate) struct FrozenLate {
    pub(crate) head: Arc<Head>,
    pub(crate) cut: LateCut,
}

/// The late head that was dropped last.
#[derive(Clone, Copy, Debug, Default)]
struct DroppedLate {
    cut: LateCut,
    /// A version of the control state that has its blocks, and those of all earlier ones.
    version: u64,
}

/// The late heads at one position of the log. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct LateHeads {
    /// How old a sample may be, ms; `None` until the log says it.
    pub(crate) window_ms: Option<i64>,
    pub(crate) filling: Option<Arc<Head>>,
    pub(crate) frozen: Option<FrozenLate>,
    dropped: Option<DroppedLate>,
}

impl LateHeads {
    /// Returns the heads, the older one first.
    pub(crate) fn heads(&self) -> impl Iterator<Item = &Arc<Head>> {
        self.frozen.iter().map(|frozen| &frozen.head).chain(&self.filling)
    }

    /// Returns the memory and the files of all heads.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.heads().map(|head| size_bytes(head)).sum()
    }

    /// Returns the times at which samples were dropped that the blocks of a catalogue version may lack.
    pub(crate) fn dropped_since(&self, version: u64) -> Option<TimeRange> {
        let dropped = self.dropped.filter(|dropped| version < dropped.version)?;
        Some(TimeRange::new(TimestampMs::MIN, dropped.cut.until_ms.saturating_sub(1)))
    }

    /// Applies a late cut; `until_ms` is the main head's last cut.
    pub(crate) fn cut(&mut self, index: u64, stamp_ms: TimestampMs, until_ms: TimestampMs) {
        if self.frozen.is_some() {
            return;
        }
        let Some(head) = self.filling.take() else { return };
        // Its blocks omit what is deleted by now, and nothing that is deleted later.
        head.cut(TimestampMs::MAX);
        let before_ms = self.dropped.map_or(until_ms, |dropped| dropped.cut.at_ms.max(until_ms));
        let at_ms = stamp_ms.max(before_ms.saturating_add(1));
        self.frozen = Some(FrozenLate { head, cut: LateCut { index, at_ms, until_ms } });
    }

    /// Applies a late drop; ignores one of an earlier cut.
    pub(crate) fn drop_frozen(&mut self, cut_at_ms: TimestampMs, version: u64) {
        if let Some(FrozenLate { cut, .. }) = self.frozen.take_if(|frozen| frozen.cut.at_ms == cut_at_ms) {
            let version = self.dropped.map_or(version, |dropped| dropped.version.max(version));
            self.dropped = Some(DroppedLate { cut, version });
        }
    }

    /// Writes all but the heads themselves for a snapshot.
    pub(crate) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(
            &[self.frozen.is_some(), self.filling.is_some(), self.dropped.is_some()].map(u8::from),
        )?;
        let frozen = self.frozen.as_ref().map(|frozen| frozen.cut).unwrap_or_default();
        let dropped = self.dropped.unwrap_or_default();
        let cuts = [frozen, dropped.cut].map(|cut| [cut.index as i64, cut.at_ms.0, cut.until_ms.0]).concat();
        let numbers = self.window_ms.into_iter().chain(cuts).chain([dropped.version as i64]);
        out.write_all(&numbers.flat_map(i64::to_le_bytes).collect::<Vec<u8>>())
    }

    /// Reads what [`LateHeads::write`] wrote, and then the snapshots of its heads.
    pub(crate) fn read(
        input: &mut dyn Read,
        read_head: impl Fn(&mut dyn Read) -> io::Result<Arc<Head>>,
    ) -> io::Result<Self> {
        let mut flags = [0; 3];
        input.read_exact(&mut flags)?;
        if flags.iter().any(|flag| *flag > 1) {
            return Err(io::Error::other("the late heads of a shard snapshot are malformed"));
        }
        let [has_frozen, has_filling, has_dropped] = flags.map(|flag| flag == 1);
        let mut numbers = [[0; 8]; NUMBERS];
        input.read_exact(numbers.as_flattened_mut())?;
        let numbers = numbers.map(i64::from_le_bytes);
        let cut = |at: usize| LateCut {
            index: numbers[at] as u64,
            at_ms: TimestampMs(numbers[at + 1]),
            until_ms: TimestampMs(numbers[at + 2]),
        };
        let frozen = has_frozen.then(|| read_head(input)).transpose()?;
        Ok(Self {
            window_ms: Some(numbers[0]),
            frozen: frozen.map(|head| FrozenLate { head, cut: cut(1) }),
            filling: has_filling.then(|| read_head(input)).transpose()?,
            dropped: has_dropped.then(|| DroppedLate { cut: cut(4), version: numbers[7] as u64 }),
        })
    }
}

/// Returns the memory and the files of a head.
pub(crate) fn size_bytes(head: &Head) -> u64 {
    head.held_bytes() + head.stats().spooled_bytes
}

/// Returns the times between a head's oldest and newest sample.
pub(crate) fn range_of(head: &Head) -> Option<TimeRange> {
    let stats = head.stats();
    Some(TimeRange::new(stats.min_ms?, stats.max_ms?))
}

#[cfg(test)]
pub(super) mod tests;
