//! What a shard still has to send to each receiver of remote write. Part of its replicated state.
//!
//! 1. Apply adds every sample that it stores to the *waiting* spans of each receiver.
//! 2. [`PositionChange::Begin`] makes those a *round*, which gets no further samples.
//! 3. [`PositionChange::Advance`] moves through the round in order of sample time, and ends it. [`PositionChange::Mark`] notes the steps in between.
//!
//! So a stored sample is always waiting, ahead in a round, or answered by the receiver, unless its span is noted as skipped.
//! A *resend* is a second round beside these, over all series, which an operator has asked for.
//! The bytes are specified in `docs/formats/shard-log.md`.

mod counts;
mod marks;
mod orders;
mod skipped;

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::sync::Arc;

use head::StoredSample;
use model::{TimeRange, TimeRanges, TimestampMs};
use serde::{Deserialize, Serialize};

pub(crate) use self::counts::UrlHash;
pub(crate) use self::marks::SliceMark;
use self::skipped::SkippedSpans;
use super::unsent::{UnsentSpans, read_numbers, write_numbers};

/// How many series a table of spans may have beyond those of the head: some leave the head before they are sent.
const SPARE_SERIES: usize = 10_000;

/// The content of a log entry about one receiver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum PositionChange {
    /// The receiver gets what is stored from here on.
    Add,
    /// Like `Add`, but the receiver also gets what the one with this name lacks.
    Inherit(String),
    /// Forgets the receiver, and what it lacks.
    Remove,
    /// Begins a round with the waiting samples, unless one is under way.
    Begin,
    /// A part of a round is done.
    Advance {
        /// The round's [`SendRound::index`], so that a repeated entry cannot end a later one.
        round: u64,
        /// The time at which it continues; `None` ends it.
        next_ms: Option<TimestampMs>,
        /// The first and last time of the samples of this part that the receiver did not get.
        skipped: Option<(TimestampMs, TimestampMs)>,
    },
    /// A batch of requests is about to be sent.
    Mark {
        /// As in `Advance`.
        round: u64,
        mark: SliceMark,
        /// The first and last time of the samples of its slice that the receiver has refused so far.
        skipped: Option<(TimestampMs, TimestampMs)>,
    },
    /// Sends all samples between two times again, together with the rest of an earlier resend.
    Resend(TimestampMs, TimestampMs),
    /// Gives up the samples between two times that are due now.
    Skip(TimestampMs, TimestampMs),
    /// The receiver has reported how many samples it has written. Only stored logs of cluster level 8 have it, which names no URL.
    ExpectCounts,
    /// This URL has reported such counts.
    ExpectCountsFrom(UrlHash),
    /// From here on the skipped spans stay apart, instead of becoming one.
    SeparateSkips,
    /// Accepts the loss of what was skipped between two times, so that it is no longer reported.
    Acknowledge(TimestampMs, TimestampMs),
}

/// Samples that are being sent. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SendRound {
    /// The log index at which it began.
    pub(crate) index: u64,
    /// Its samples before this time are done.
    pub(crate) next_ms: TimestampMs,
    pub(crate) spans: Arc<UnsentSpans>,
    /// The times that an operator has given up.
    pub(crate) skips: TimeRanges,
    /// How far the samples from `next_ms` on are done.
    pub(crate) mark: Option<SliceMark>,
}

impl SendRound {
    fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        write_numbers(out, [self.index as i64, self.next_ms.0])?;
        self.spans.write(out)
    }

    fn read(input: &mut dyn Read) -> io::Result<Self> {
        let [index, next_ms] = read_numbers(input)?;
        let spans = Arc::new(UnsentSpans::read(input)?);
        Ok(Self {
            index: index as u64,
            next_ms: TimestampMs(next_ms),
            spans,
            skips: TimeRanges::default(),
            mark: None,
        })
    }
}

/// The position of one receiver.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SendPosition {
    pub(crate) round: Option<SendRound>,
    pub(crate) waiting: Option<UnsentSpans>,
    /// Become the [`SendRound::skips`] of the waiting samples.
    waiting_skips: TimeRanges,
    pub(crate) resend: Option<SendRound>,
    /// Whether the receiver has reported counts at a URL that is not known.
    expects_counts: bool,
    /// The URLs that have reported counts, oldest first.
    urls_with_counts: Vec<UrlHash>,
    pub(crate) skipped: SkippedSpans,
    /// Whether a part of any round, other than a resend, is done.
    pub(crate) has_advanced: bool,
}

/// The positions of all receivers, by name.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct SendPositions(pub(crate) BTreeMap<String, SendPosition>);

impl SendPosition {
    /// Returns a time of the leader's clock before which everything that was stored is done; `None` if nothing waits.
    pub(crate) fn waiting_since_ms(&self) -> Option<TimestampMs> {
        let oldest = self.round.as_ref().map(|round| &*round.spans).or(self.waiting.as_ref());
        oldest.map(|spans| spans.since_ms)
    }

    /// Returns the time of the next sample to send, late ones and resends aside; `TimestampMs::MAX` if there is none.
    pub(crate) fn next_in_order_ms(&self) -> TimestampMs {
        match (&self.round, &self.waiting) {
            (Some(round), _) => round.next_ms.max(round.spans.first_in_order_ms()),
            (None, waiting) => waiting.as_ref().map_or(TimestampMs::MAX, UnsentSpans::first_in_order_ms),
        }
    }

    /// Returns a time before which no sample is due; `TimestampMs::MAX` if none is.
    pub(crate) fn first_due_ms(&self) -> TimestampMs {
        let rounds =
            self.round.iter().chain(&self.resend).map(|round| round.next_ms.max(round.spans.first_ms()));
        rounds.chain(self.waiting.as_ref().map(UnsentSpans::first_ms)).min().unwrap_or(TimestampMs::MAX)
    }

    /// Returns about how many samples wait, or are in the round.
    pub(crate) fn count_samples(&self) -> u64 {
        self.round.iter().map(|round| &*round.spans).chain(&self.waiting).map(|spans| spans.samples).sum()
    }

    fn begin_round(&mut self, index: u64) {
        if self.round.is_none() {
            let spans = self.waiting.take().map(Arc::new);
            let skips = std::mem::take(&mut self.waiting_skips);
            self.round =
                spans.map(|spans| SendRound { index, next_ms: TimestampMs::MIN, spans, skips, mark: None });
        }
    }

    fn advance(&mut self, index: u64, next_ms: Option<TimestampMs>, skipped: Option<TimeRange>) {
        let is_resend = self.resend.as_ref().is_some_and(|resend| resend.index == index);
        let slot = if is_resend { &mut self.resend } else { &mut self.round };
        let Some(round) = slot.take_if(|round| round.index == index) else { return };
        *slot = next_ms.map(|next_ms| SendRound { next_ms: next_ms.max(round.next_ms), mark: None, ..round });
        if let Some(times) = skipped {
            self.skipped.insert(times);
        }
        self.has_advanced |= !is_resend;
    }

    fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let skipped = self.skipped.extent();
        let flags = [self.has_advanced, skipped.is_some(), self.round.is_some(), self.waiting.is_some()];
        out.write_all(&flags.map(u8::from))?;
        if let Some(skipped) = skipped {
            write_numbers(out, [skipped.start.0, skipped.end.0])?;
        }
        if let Some(round) = &self.round {
            round.write(out)?;
        }
        self.waiting.iter().try_for_each(|waiting| waiting.write(out))
    }

    fn read(input: &mut dyn Read) -> io::Result<Self> {
        let [has_advanced, has_skipped, has_round, has_waiting] = read_flags(input)?;
        let mut position = Self { has_advanced, ..Self::default() };
        if has_skipped {
            let [start_ms, end_ms] = read_numbers(input)?;
            position.skipped.insert(TimeRange::from_ms(start_ms, end_ms));
        }
        position.round = has_round.then(|| SendRound::read(input)).transpose()?;
        position.waiting = has_waiting.then(|| UnsentSpans::read(input)).transpose()?;
        Ok(position)
    }
}

impl SendPositions {
    /// Applies the entry at a log index.
    pub(crate) fn apply(&mut self, index: u64, receiver: String, change: PositionChange) {
        match (change, self.0.get_mut(&receiver)) {
            (PositionChange::Add, None) => drop(self.0.insert(receiver, SendPosition::default())),
            (PositionChange::Inherit(from), None) => {
                let position = self.0.get(&from).cloned().unwrap_or_default();
                self.0.insert(receiver, position);
            }
            (PositionChange::Add | PositionChange::Inherit(_), Some(_)) | (_, None) => {}
            (PositionChange::Remove, Some(_)) => drop(self.0.remove(&receiver)),
            (PositionChange::Begin, Some(position)) => position.begin_round(index),
            (PositionChange::Resend(start, end), Some(position)) => {
                position.begin_resend(index, TimeRange::new(start, end))
            }
            (PositionChange::Skip(start, end), Some(position)) => position.skip(TimeRange::new(start, end)),
            (PositionChange::ExpectCounts, Some(position)) => position.expects_counts = true,
            (PositionChange::ExpectCountsFrom(url), Some(position)) => position.add_url_with_counts(url),
            (PositionChange::SeparateSkips, Some(position)) => position.skipped.is_separate = true,
            (PositionChange::Acknowledge(start, end), Some(position)) => {
                position.skipped.remove(TimeRange::new(start, end));
            }
            (PositionChange::Mark { round, mark, skipped }, Some(position)) => {
                position.set_mark(round, mark, skipped.map(|(start, end)| TimeRange::new(start, end)));
            }
            (PositionChange::Advance { round, next_ms, skipped }, Some(position)) => {
                position.advance(round, next_ms, skipped.map(|(start, end)| TimeRange::new(start, end)));
            }
        }
    }

    /// Notes samples that were just stored in a head with this many series.
    pub(crate) fn add_samples(&mut self, stamp_ms: TimestampMs, samples: &[StoredSample], head_series: u64) {
        if samples.is_empty() {
            return;
        }
        for position in self.0.values_mut() {
            let waiting = position.waiting.get_or_insert_with(|| UnsentSpans::new(stamp_ms));
            waiting.add(samples, head_series as usize + SPARE_SERIES);
        }
    }

    /// Writes them for a snapshot.
    pub(crate) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        write_numbers(out, [self.0.len() as i64])?;
        for (name, position) in &self.0 {
            write_numbers(out, [name.len() as i64])?;
            out.write_all(name.as_bytes())?;
            position.write(out)?;
        }
        Ok(())
    }

    /// Reads what [`Self::write`] wrote.
    pub(crate) fn read(input: &mut dyn Read) -> io::Result<Self> {
        let mut positions = BTreeMap::new();
        let [count] = read_numbers(input)?;
        for _ in 0..count as u64 {
            let [length] = read_numbers(input)?;
            let name = io::read_to_string((&mut *input).take(length as u64))?;
            positions.insert(name, SendPosition::read(input)?);
        }
        Ok(Self(positions))
    }
}

fn read_flags<const N: usize>(input: &mut dyn Read) -> io::Result<[bool; N]> {
    let mut flags = [0; N];
    input.read_exact(&mut flags)?;
    if flags.iter().any(|flag| *flag > 1) {
        return Err(io::Error::other("a receiver's position in a shard snapshot is malformed"));
    }
    Ok(flags.map(|flag| flag == 1))
}

#[cfg(test)]
mod tests;
