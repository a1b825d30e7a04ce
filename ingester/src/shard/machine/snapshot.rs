//! Writes and reads the snapshot of a shard. The bytes are specified in `docs/formats/shard-log.md`.
//!
//! Each version adds a part to the one before it. The late window, the strict rules and the positions begin with entries in the log,
//! and the version that is written says which of them the shard has.

use std::io::{self, Read, Write};
use std::sync::Arc;

use cluster::ShardLimits;
use consensus::{ApplyError, FoundFile, FrozenState, SnapshotFiles};
use head::{Head, HeadConfig, RecentDeltas, SealedFile};
use model::{BlockRange, TimestampMs};

use super::{SealedWindow, ShardMachine};
use crate::shard::frozen::{FrozenHeads, HeadImage};
use crate::shard::late::LateHeads;
use crate::shard::positions::SendPositions;

/// The oldest version that a release has stored.
const SNAPSHOT_FORMAT_FIRST: u8 = 4;
/// The version of a snapshot that has limits of series.
const SNAPSHOT_FORMAT_LIMITS: u8 = 5;
/// The version of a snapshot that has limits, a late window, and late heads.
pub(super) const SNAPSHOT_FORMAT_LATE: u8 = 6;
/// The version of a snapshot that also has the state of the strict rules.
const SNAPSHOT_FORMAT_STRICT: u8 = 7;
/// The version of a snapshot that also has the positions of receivers.
const SNAPSHOT_FORMAT_POSITIONS: u8 = 8;
/// The version of a snapshot whose positions have resends or skips, or expect counts.
const SNAPSHOT_FORMAT_ORDERS: u8 = 9;
/// The version of a snapshot whose positions keep their skipped spans apart.
const SNAPSHOT_FORMAT_SKIPPED: u8 = 10;
/// The version of a snapshot whose positions know the URLs that have reported counts.
const SNAPSHOT_FORMAT_URLS: u8 = 11;
/// The version of a snapshot in which a round has a mark.
const SNAPSHOT_FORMAT_MARKS: u8 = 12;
/// The version of a snapshot whose head knows senders of series.
const SNAPSHOT_FORMAT_SENDERS: u8 = 13;
/// The longest limits that a snapshot may hold; longer ones are damaged.
const LIMITS_BYTES_MAX: u32 = 16 << 20;

impl ShardMachine {
    /// Writes the header now; the result writes the heads step by step.
    pub(super) fn begin_snapshot(&self, mut out: Box<dyn Write + Send>) -> io::Result<Box<dyn FrozenState>> {
        let limits = self.shared.limits.load().encode();
        let late = self.shared.late.borrow().clone();
        let head = self.shared.head.load_full();
        let strict = head.strict_state();
        let positions = self.shared.positions.borrow();
        let format = match late.window_ms {
            Some(_) if head.has_senders() => SNAPSHOT_FORMAT_SENDERS,
            Some(_) if positions.has_marks() => SNAPSHOT_FORMAT_MARKS,
            Some(_) if !positions.0.is_empty() => SNAPSHOT_FORMAT_URLS,
            Some(_) if strict.is_some() => SNAPSHOT_FORMAT_STRICT,
            Some(_) => SNAPSHOT_FORMAT_LATE,
            None => SNAPSHOT_FORMAT_LIMITS,
        };
        out.write_all(&[format, u8::from(self.sealed.is_some())])?;
        let numbers = self.sealed.map_or([0; 4], |SealedWindow { range, cut_index, cut_at_ms }| {
            [range.start.0, range.end.0, cut_index as i64, cut_at_ms.0]
        });
        for number in numbers {
            out.write_all(&number.to_le_bytes())?;
        }
        self.deletes.write(&mut *out)?;
        self.handed_over.write(&mut *out)?;
        out.write_all(&(limits.len() as u32).to_le_bytes())?;
        out.write_all(&limits)?;
        let mut between = Vec::new();
        if let Some(recent_deltas) = strict {
            recent_deltas.write(&mut between)?;
        }
        if format >= SNAPSHOT_FORMAT_POSITIONS {
            positions.write(&mut between)?;
            positions.write_orders(&mut between)?;
            positions.write_skipped(&mut between)?;
            positions.write_urls(&mut between)?;
        }
        if format >= SNAPSHOT_FORMAT_MARKS {
            positions.write_marks(&mut between)?;
        }
        if format >= SNAPSHOT_FORMAT_SENDERS {
            head.write_senders(&mut between)?;
        }
        if format >= SNAPSHOT_FORMAT_LATE {
            late.write(&mut between)?;
        }
        let images = late.heads().map(|head| HeadImage::new(head, &self.chunks_dir)).collect();
        Ok(Box::new(FrozenHeads::new(out, &head, between, images)))
    }

    /// Replaces the whole state.
    pub(super) fn read_snapshot(
        &mut self,
        input: &mut dyn Read,
        files: &dyn SnapshotFiles,
    ) -> io::Result<()> {
        let mut header = [0; 34];
        input.read_exact(&mut header)?;
        let format = header[0];
        if !(SNAPSHOT_FORMAT_FIRST..=SNAPSHOT_FORMAT_SENDERS).contains(&format) || header[1] > 1 {
            let what =
                format!("a shard snapshot of the unknown format {format}: start the release that wrote it");
            return Err(io::Error::other(ApplyError(what)));
        }
        let number = |at: usize| i64::from_le_bytes(header[at..at + 8].try_into().expect("eight bytes"));
        let sealed = SealedWindow {
            range: BlockRange::from_ms(number(2), number(10)),
            cut_index: number(18) as u64,
            cut_at_ms: TimestampMs(number(26)),
        };
        self.deletes.restore(input)?;
        self.handed_over.restore(input)?;
        self.shared.handed_over.store(Arc::new(self.handed_over.clone()));
        let limits =
            if format >= SNAPSHOT_FORMAT_LIMITS { read_limits(input)? } else { ShardLimits::default() };
        let find = |hash| match files.find(hash)? {
            FoundFile::Path(path) => SealedFile::open(&path),
            FoundFile::Memory(bytes) => Ok(SealedFile::in_memory(bytes)),
        };
        let read_head = |config, input: &mut dyn Read| {
            let head = Head::read_snapshot(config, Some(&self.chunks_dir), input, &find);
            head.map(Arc::new).map_err(io::Error::other)
        };
        let head = read_head(self.config, input)?;
        if format >= SNAPSHOT_FORMAT_STRICT {
            head.restore_strict_state(RecentDeltas::read(input)?);
        }
        let mut positions = if format >= SNAPSHOT_FORMAT_POSITIONS {
            SendPositions::read(input)?
        } else {
            SendPositions::default()
        };
        if format >= SNAPSHOT_FORMAT_ORDERS {
            positions.read_orders(input)?;
        }
        if format >= SNAPSHOT_FORMAT_SKIPPED {
            positions.read_skipped(input)?;
        }
        if format >= SNAPSHOT_FORMAT_URLS {
            positions.read_urls(input)?;
        }
        if format >= SNAPSHOT_FORMAT_MARKS {
            positions.read_marks(input)?;
        }
        if format >= SNAPSHOT_FORMAT_SENDERS {
            head.restore_senders(input)?;
        }
        let has_late = format >= SNAPSHOT_FORMAT_LATE;
        let late = has_late.then(|| LateHeads::read(input, |input| read_head(HeadConfig::LATE, input)));
        let late = late.transpose()?.unwrap_or_default();
        if let Some(window_ms) = late.window_ms {
            head.set_late_window(window_ms);
        }
        self.shared.head.store(head);
        self.shared.late.send_replace(late);
        // After the heads, so that a sender never looks for the samples of a new round in an old head.
        self.shared.positions.send_if_modified(|known| std::mem::replace(known, positions) != *known);
        self.shared.changes.replaced();
        self.limit(limits);
        self.sealed = (header[1] == 1).then_some(sealed);
        self.shared.sealed.send_replace(self.sealed);
        Ok(())
    }
}

fn read_limits(input: &mut dyn Read) -> io::Result<ShardLimits> {
    let mut length = [0; 4];
    input.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length);
    if length > LIMITS_BYTES_MAX {
        return Err(io::Error::other(format!("a shard snapshot with limits of {length} bytes")));
    }
    let mut bytes = vec![0; length as usize];
    input.read_exact(&mut bytes)?;
    ShardLimits::decode(&bytes).map_err(io::Error::other)
}
