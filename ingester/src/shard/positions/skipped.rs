//! The times at which a receiver may lack samples.
//!
//! A stored log from before cluster level 9 must replay to one span that covers all of them, so a position
//! keeps its spans apart only after [`super::PositionChange::SeparateSkips`].

use std::io::{self, Read, Write};

use model::{TimeRange, TimeRanges};

use super::read_flags;
use crate::shard::unsent::{cover, read_numbers, write_numbers};

/// How many spans are kept apart. Each status of a replica lists them, and an operator must be able to read the list.
const SPANS_MAX: usize = 8;

/// Covers all samples that were skipped or refused, unless they have become due again or an operator has acknowledged their loss.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SkippedSpans {
    spans: TimeRanges,
    pub(crate) is_separate: bool,
}

impl SkippedSpans {
    /// Returns the spans, oldest first.
    pub(crate) fn as_slice(&self) -> &[TimeRange] {
        self.spans.as_slice()
    }

    /// Returns one span that covers all.
    pub(crate) fn extent(&self) -> Option<TimeRange> {
        self.as_slice().iter().copied().reduce(cover)
    }

    pub(super) fn insert(&mut self, times: TimeRange) {
        self.spans.insert(times);
        self.join_nearest();
    }

    pub(super) fn remove(&mut self, times: TimeRange) {
        let mut rest = TimeRanges::default();
        for span in self.as_slice() {
            if span.start < times.start {
                rest.insert(TimeRange::new(span.start, span.end.min(times.start - 1)));
            }
            if span.end > times.end {
                rest.insert(TimeRange::new(span.start.max(times.end + 1), span.end));
            }
        }
        self.spans = rest;
        self.join_nearest();
    }

    /// Closes the shortest gap if there is a span too many, so that a loss is overstated rather than forgotten.
    fn join_nearest(&mut self) {
        let spans_max = if self.is_separate { SPANS_MAX } else { 1 };
        if self.as_slice().len() <= spans_max {
            return;
        }
        let gaps = self.as_slice().windows(2).map(|pair| TimeRange::new(pair[0].end, pair[1].start));
        if let Some(gap) = gaps.min_by_key(|gap| gap.end.0.abs_diff(gap.start.0)) {
            self.spans.insert(gap);
        }
    }

    /// Writes them for a snapshot.
    pub(super) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&[u8::from(self.is_separate)])?;
        write_spans(out, &self.spans)
    }

    /// Reads what [`Self::write`] wrote.
    pub(super) fn read(input: &mut dyn Read) -> io::Result<Self> {
        let [is_separate] = read_flags(input)?;
        Ok(Self { spans: read_spans(input)?, is_separate })
    }
}

/// Writes a count, and the first and last time of each span.
pub(super) fn write_spans(out: &mut dyn Write, spans: &TimeRanges) -> io::Result<()> {
    write_numbers(out, [spans.as_slice().len() as i64])?;
    spans.as_slice().iter().try_for_each(|times| write_numbers(out, [times.start.0, times.end.0]))
}

/// Reads what [`write_spans`] wrote.
pub(super) fn read_spans(input: &mut dyn Read) -> io::Result<TimeRanges> {
    let mut spans = TimeRanges::default();
    let [count] = read_numbers(input)?;
    for _ in 0..count as u64 {
        let [start_ms, end_ms] = read_numbers(input)?;
        spans.insert(TimeRange::from_ms(start_ms, end_ms));
    }
    Ok(spans)
}
