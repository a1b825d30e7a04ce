//! An operator's orders to send a span again or to skip one, and the parts of a snapshot that hold their results.

use std::io::{self, Read, Write};
use std::sync::Arc;

use model::{TimeRange, TimeRanges, TimestampMs};

use super::skipped::{SkippedSpans, read_spans, write_spans};
use super::{SendPosition, SendPositions, SendRound, read_flags};
use crate::shard::unsent::{UnsentSpans, cover};

impl SendPosition {
    /// Returns what is left of the resend.
    pub(crate) fn resend_rest(&self) -> Option<TimeRange> {
        let resend = self.resend.as_ref()?;
        resend.spans.extent_within(TimeRange::new(resend.next_ms, TimestampMs::MAX))
    }

    /// Returns the length of the longest list of skips.
    pub(crate) fn count_skips(&self) -> usize {
        self.list_skips().map(|skips| skips.as_slice().len()).max().unwrap_or(0)
    }

    pub(super) fn begin_resend(&mut self, index: u64, times: TimeRange) {
        let times = self.resend_rest().map_or(times, |rest| cover(rest, times));
        let spans = Arc::new(UnsentSpans::for_all_series(times));
        self.resend =
            Some(SendRound { index, next_ms: times.start, spans, skips: TimeRanges::default(), mark: None });
        // These samples are due again. Those that are refused once more return to the skipped spans.
        self.skipped.remove(times);
    }

    /// Only notes the times. The sender passes over them, and reports them like any other skipped span.
    pub(super) fn skip(&mut self, times: TimeRange) {
        for round in self.round.iter_mut().chain(&mut self.resend) {
            round.skips.insert(times);
        }
        if self.waiting.is_some() {
            self.waiting_skips.insert(times);
        }
    }

    fn list_skips(&self) -> impl Iterator<Item = &TimeRanges> {
        self.round.iter().chain(&self.resend).map(|round| &round.skips).chain([&self.waiting_skips])
    }
}

impl SendPositions {
    /// Writes the resends, the skips and the flags of counts, which [`Self::write`] leaves out.
    pub(crate) fn write_orders(&self, out: &mut dyn Write) -> io::Result<()> {
        for position in self.0.values() {
            out.write_all(&[position.expects_counts, position.resend.is_some()].map(u8::from))?;
            position.resend.iter().try_for_each(|resend| resend.write(out))?;
            position.list_skips().try_for_each(|skips| write_spans(out, skips))?;
        }
        Ok(())
    }

    /// Reads what [`Self::write_orders`] wrote.
    pub(crate) fn read_orders(&mut self, input: &mut dyn Read) -> io::Result<()> {
        for position in self.0.values_mut() {
            let [expects_counts, has_resend] = read_flags(input)?;
            position.expects_counts = expects_counts;
            position.resend = has_resend.then(|| SendRound::read(input)).transpose()?;
            let rounds = position.round.iter_mut().chain(&mut position.resend);
            for skips in rounds.map(|round| &mut round.skips).chain([&mut position.waiting_skips]) {
                *skips = read_spans(input)?;
            }
        }
        Ok(())
    }

    /// Writes the skipped spans one by one. [`Self::write`] only writes one that covers them.
    pub(crate) fn write_skipped(&self, out: &mut dyn Write) -> io::Result<()> {
        self.0.values().try_for_each(|position| position.skipped.write(out))
    }

    /// Reads what [`Self::write_skipped`] wrote.
    pub(crate) fn read_skipped(&mut self, input: &mut dyn Read) -> io::Result<()> {
        for position in self.0.values_mut() {
            position.skipped = SkippedSpans::read(input)?;
        }
        Ok(())
    }
}
