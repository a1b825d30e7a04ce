//! How far a sender has come within a slice of a round, so that its successor repeats only the requests that were under way.

use std::io::{self, Read, Write};

use model::{TimeRange, TimestampMs};
use serde::{Deserialize, Serialize};

use super::{SendPosition, SendPositions, SendRound, read_flags};
use crate::shard::unsent::{read_numbers, write_numbers};

/// Names a batch of requests before it is sent. All that comes before it in its slice is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SliceMark {
    /// The first time of the slice.
    pub(crate) start_ms: TimestampMs,
    /// Its last time.
    pub(crate) end_ms: TimestampMs,
    /// A hash of the heads and blocks that were sent, up to that of the batch. The numbers below mean nothing in another one.
    pub(crate) sources: u64,
    /// The reference or row of the batch's first series.
    pub(crate) first: u64,
    /// That of its last series.
    pub(crate) last: u64,
    /// A hash of its requests.
    pub(crate) fingerprint: u64,
}

impl SendPosition {
    pub(super) fn set_mark(&mut self, index: u64, mark: SliceMark, skipped: Option<TimeRange>) {
        let Some(round) = self.list_rounds_mut().find(|round| round.index == index) else { return };
        round.mark = Some(mark);
        if let Some(times) = skipped {
            self.skipped.insert(times);
        }
    }

    fn list_rounds(&self) -> impl Iterator<Item = &SendRound> {
        self.round.iter().chain(&self.resend)
    }

    fn list_rounds_mut(&mut self) -> impl Iterator<Item = &mut SendRound> {
        self.round.iter_mut().chain(&mut self.resend)
    }
}

impl SendPositions {
    /// Returns whether a snapshot needs [`Self::write_marks`].
    pub(crate) fn has_marks(&self) -> bool {
        self.0.values().flat_map(SendPosition::list_rounds).any(|round| round.mark.is_some())
    }

    /// Writes the marks of all rounds, for a snapshot.
    pub(crate) fn write_marks(&self, out: &mut dyn Write) -> io::Result<()> {
        for round in self.0.values().flat_map(SendPosition::list_rounds) {
            out.write_all(&[u8::from(round.mark.is_some())])?;
            if let Some(SliceMark { start_ms, end_ms, sources, first, last, fingerprint }) = round.mark {
                write_numbers(out, [start_ms.0, end_ms.0])?;
                write_numbers(out, [sources, first, last, fingerprint].map(u64::cast_signed))?;
            }
        }
        Ok(())
    }

    /// Reads what [`Self::write_marks`] wrote.
    pub(crate) fn read_marks(&mut self, input: &mut dyn Read) -> io::Result<()> {
        for round in self.0.values_mut().flat_map(SendPosition::list_rounds_mut) {
            if read_flags(input)? == [true] {
                let [start_ms, end_ms] = read_numbers(input)?.map(TimestampMs);
                let [sources, first, last, fingerprint] = read_numbers(input)?.map(i64::cast_unsigned);
                round.mark = Some(SliceMark { start_ms, end_ms, sources, first, last, fingerprint });
            }
        }
        Ok(())
    }
}
