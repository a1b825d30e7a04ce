//! The times at which each series of a shard has samples that a receiver lacks.
//!
//! One span for the whole shard would be smaller, but then one slow target would have all other series sent twice.

use std::io::{self, Read, Write};

use hashbrown::HashMap;
use head::StoredSample;
use model::{TimeRange, TimestampMs};

/// The span without any time.
const NO_TIMES: TimeRange = TimeRange { start: TimestampMs::MAX, end: TimestampMs::MIN };

/// A superset of the samples that were stored since some entry of the log.
#[derive(Clone, Debug)]
pub(crate) struct UnsentSpans {
    /// The leader's clock when the first of them was stored.
    pub(crate) since_ms: TimestampMs,
    /// By the hash of a series' labels. Series with equal hashes only cause repeats.
    in_order: HashMap<u64, TimeRange>,
    /// Kept apart, or one old sample would have everything after it sent again.
    out_of_order: HashMap<u64, TimeRange>,
    /// The times of the samples for which the tables had no room. It counts for every series.
    overflow: TimeRange,
    /// The earliest time of `in_order` and `overflow`.
    first_in_order_ms: TimestampMs,
    /// The earliest time of `out_of_order`.
    first_late_ms: TimestampMs,
    /// How many samples were added, for metrics and the pace of rounds. Snapshots lack it, so a span from one counts as one sample.
    pub(crate) samples: u64,
}

impl PartialEq for UnsentSpans {
    /// Compares what a snapshot has.
    fn eq(&self, other: &Self) -> bool {
        (self.since_ms, &self.in_order, &self.out_of_order, self.overflow)
            == (other.since_ms, &other.in_order, &other.out_of_order, other.overflow)
    }
}

impl Eq for UnsentSpans {}

/// Returns the smallest range that covers two others.
pub(crate) fn cover(one: TimeRange, other: TimeRange) -> TimeRange {
    TimeRange::new(one.start.min(other.start), one.end.max(other.end))
}

impl UnsentSpans {
    pub(crate) fn new(since_ms: TimestampMs) -> Self {
        Self {
            since_ms,
            in_order: HashMap::new(),
            out_of_order: HashMap::new(),
            overflow: NO_TIMES,
            first_in_order_ms: TimestampMs::MAX,
            first_late_ms: TimestampMs::MAX,
            samples: 0,
        }
    }

    /// Returns the spans in which every series has the same times. When those were stored is not known.
    pub(crate) fn for_all_series(times: TimeRange) -> Self {
        Self { overflow: times, first_in_order_ms: times.start, ..Self::new(TimestampMs::ZERO) }
    }

    /// Adds samples. Neither table grows beyond `series_max`.
    pub(crate) fn add(&mut self, samples: &[StoredSample], series_max: usize) {
        for sample in samples {
            let table = if sample.is_out_of_order { &mut self.out_of_order } else { &mut self.in_order };
            let span = if table.len() < series_max {
                table.entry(sample.series_hash).or_insert(NO_TIMES)
            } else {
                table.get_mut(&sample.series_hash).unwrap_or(&mut self.overflow)
            };
            *span = cover(*span, TimeRange::new(sample.time_ms, sample.time_ms));
            let first_ms =
                if sample.is_out_of_order { &mut self.first_late_ms } else { &mut self.first_in_order_ms };
            *first_ms = sample.time_ms.min(*first_ms);
        }
        self.samples += samples.len() as u64;
    }

    /// Returns the earliest time of the samples that came in order; `TimestampMs::MAX` if there is none.
    pub(crate) fn first_in_order_ms(&self) -> TimestampMs {
        self.first_in_order_ms
    }

    /// Returns the earliest time of all samples.
    pub(crate) fn first_ms(&self) -> TimestampMs {
        self.first_in_order_ms.min(self.first_late_ms)
    }

    /// Returns the span of the samples of one series that came in order.
    pub(crate) fn in_order(&self, hash: u64) -> Option<TimeRange> {
        self.in_order.get(&hash).copied()
    }

    /// Returns whether a sample is only here because its series has had one out of order.
    pub(crate) fn is_late(&self, hash: u64, time_ms: TimestampMs) -> bool {
        self.out_of_order.get(&hash).is_some_and(|span| span.contains(time_ms))
            && !self.in_order(hash).is_some_and(|span| span.contains(time_ms))
    }

    /// Returns some series with the time of their first sample in order. They are not in `earlier`, unless all are.
    pub(crate) fn pick_series(&self, earlier: &Self, count_max: usize) -> Vec<(u64, TimestampMs)> {
        let all = self.in_order.iter().map(|(hash, span)| (*hash, span.start));
        let new = all.clone().filter(|(hash, _)| earlier.in_order(*hash).is_none());
        let picked: Vec<_> = new.take(count_max).collect();
        if picked.is_empty() { all.take(count_max).collect() } else { picked }
    }

    /// Returns at least how many samples lie in a range: one for each span that reaches into it. CPU-bound.
    pub(crate) fn count_within(&self, range: TimeRange) -> u64 {
        self.list_within(range).count() as u64
    }

    /// Iterates over the spans of one series within a range. They may overlap.
    pub(crate) fn of_series(&self, hash: u64, range: TimeRange) -> impl Iterator<Item = TimeRange> + Clone {
        let spans = [self.in_order.get(&hash), self.out_of_order.get(&hash), Some(&self.overflow)];
        spans.into_iter().flatten().map(move |span| span.intersect(&range)).filter(|span| !span.is_empty())
    }

    /// Returns the first and last unsent time within a range. CPU-bound.
    pub(crate) fn extent_within(&self, range: TimeRange) -> Option<TimeRange> {
        self.list_within(range).reduce(cover)
    }

    fn list_within(&self, range: TimeRange) -> impl Iterator<Item = TimeRange> {
        let spans = self.in_order.values().chain(self.out_of_order.values()).chain([&self.overflow]);
        spans.map(move |span| span.intersect(&range)).filter(|span| !span.is_empty())
    }

    /// Writes them for a snapshot.
    pub(crate) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        write_numbers(out, [self.since_ms.0, self.overflow.start.0, self.overflow.end.0])?;
        for table in [&self.in_order, &self.out_of_order] {
            let mut spans: Vec<_> = table.iter().map(|(hash, span)| (*hash, span)).collect();
            spans.sort_unstable_by_key(|(hash, _)| *hash);
            write_numbers(out, [spans.len() as i64])?;
            for (hash, span) in spans {
                write_numbers(out, [hash as i64, span.start.0, span.end.0])?;
            }
        }
        Ok(())
    }

    /// Reads what [`Self::write`] wrote.
    pub(crate) fn read(input: &mut dyn Read) -> io::Result<Self> {
        let [since_ms, start_ms, end_ms] = read_numbers(input)?;
        let mut unsent = Self::new(TimestampMs(since_ms));
        unsent.overflow = TimeRange::from_ms(start_ms, end_ms);
        for table in [&mut unsent.in_order, &mut unsent.out_of_order] {
            let [count] = read_numbers(input)?;
            for _ in 0..count as u64 {
                let [hash, start_ms, end_ms] = read_numbers(input)?;
                table.insert(hash as u64, TimeRange::from_ms(start_ms, end_ms));
            }
        }
        let find_first = |table: &HashMap<u64, TimeRange>| table.values().map(|span| span.start).min();
        unsent.first_in_order_ms =
            find_first(&unsent.in_order).into_iter().fold(unsent.overflow.start, Ord::min);
        unsent.first_late_ms = find_first(&unsent.out_of_order).unwrap_or(TimestampMs::MAX);
        unsent.samples = (unsent.in_order.len() + unsent.out_of_order.len()) as u64;
        Ok(unsent)
    }
}

pub(super) fn write_numbers<const N: usize>(out: &mut dyn Write, numbers: [i64; N]) -> io::Result<()> {
    out.write_all(numbers.map(i64::to_le_bytes).as_flattened())
}

pub(super) fn read_numbers<const N: usize>(input: &mut dyn Read) -> io::Result<[i64; N]> {
    let mut numbers = [[0; 8]; N];
    input.read_exact(numbers.as_flattened_mut())?;
    Ok(numbers.map(i64::from_le_bytes))
}
