//! Deduplicates replicas into one series: the samples that several Prometheus servers scraped from the same target.
//!
//! Norn's own data need none of this, as every series has one authoritative copy. Foreign stores hold a copy for each
//! server, and Thanos's two rules choose among them, so that a query returns the same result in Norn and in Thanos.
//!
//! Source: Thanos `pkg/dedup`, whose cases the tests repeat as a table.

use model::{IntervalAggregate, SampleValue, Samples, TimestampMs};

/// The relative error that sums of many floats may have.
const ROUNDING_SHARE: f64 = 1e-9;

/// How much later the next sample of the unused replica must be at the first switch, ms.
const FIRST_PENALTY_MS: i64 = 5_000;

/// How one sample is chosen where several replicas have one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum ReplicaDedup {
    /// Stays with a replica while it has samples, and switches only after a gap: for servers that scrape the same
    /// targets.
    #[default]
    Penalty,
    /// All samples by time, each time once: for receivers, which hold the same samples.
    Chain,
}

/// The kind of values in the replicas of a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeriesKind {
    /// Values of any kind.
    Any,
    /// A counter that is read for its increase: a change of the replica must not look like a reset.
    Counter,
}

impl From<IntervalAggregate> for SeriesKind {
    /// Returns the kind for the aggregate that a query needs. Thanos also treats `resets` as a counter function.
    fn from(aggregate: IntervalAggregate) -> Self {
        match aggregate {
            IntervalAggregate::Counter | IntervalAggregate::Resets => Self::Counter,
            _ => Self::Any,
        }
    }
}

/// Merges the samples of replicas, given in the order of their first samples. With [`SeriesKind::Counter`] the
/// result has no resets: it increases as much as the counter did.
pub fn merge_replicas(replicas: Vec<Samples>, dedup: ReplicaDedup, kind: SeriesKind) -> Samples {
    let mut replicas = replicas.into_iter().filter(|samples| !samples.is_empty());
    let Some(first) = replicas.next() else { return Samples::default() };
    let mut rest = replicas.peekable();
    if rest.peek().is_none() {
        return first;
    }
    match dedup {
        ReplicaDedup::Chain => rest.fold(first, chain),
        ReplicaDedup::Penalty => {
            let cursor = |samples| Box::new(SingleReplica::new(samples, kind)) as Box<dyn ReplicaCursor>;
            let first = cursor(first);
            let merged =
                rest.fold(first, |merged, samples| Box::new(ReplicaPair::new(merged, cursor(samples))));
            collect(merged)
        }
    }
}

/// Shifts a counter's accumulated increase so that it ends at the counter's last real value. Samples from other sources
/// can continue from there; otherwise they would look like a reset, since the real value is below the accumulated one.
///
/// Samples before the last reset stay as they are, so that reset shows again. Shifted, they would be negative, and `rate`
/// would no longer stop its extrapolation at zero.
pub fn ending_at(risen: &Samples, raw_value: f64) -> Samples {
    let Some(last) = risen.len().checked_sub(1) else { return Samples::default() };
    let above = match risen.value(last) {
        SampleValue::Float(end) => end - raw_value,
        SampleValue::Histogram(_) => 0.0,
    };
    let shifted_from = last_reset(risen, above).unwrap_or(0);
    let mut moved = Samples::default();
    for (position, time_ms) in risen.timestamps.iter().enumerate() {
        let value = match risen.value(position) {
            SampleValue::Float(_) if position == last => SampleValue::Float(raw_value),
            // Rounding must not turn the last step into a reset, nor a zero into a negative value.
            SampleValue::Float(value) if position >= shifted_from => {
                let least = if shifted_from > 0 { 0.0 } else { f64::NEG_INFINITY };
                SampleValue::Float((value - above).max(least).min(raw_value))
            }
            unchanged => unchanged,
        };
        moved.push_value(*time_ms, TimestampMs::ZERO, value);
    }
    moved
}

/// Returns the position after the sample at which an accumulated counter had risen by `lost`, the sum of its values before
/// resets. `None` if no sample has that value: replicas saw different ones.
fn last_reset(risen: &Samples, lost: f64) -> Option<usize> {
    let float = |position| match risen.value(position) {
        SampleValue::Float(value) => value,
        SampleValue::Histogram(_) => f64::NAN,
    };
    let rounding = lost * ROUNDING_SHARE;
    let after = (1..risen.len()).find(|after| float(after - 1) >= lost - rounding)?;
    let is_reset = float(after - 1) <= lost + rounding && float(after) - lost < float(after - 1);
    is_reset.then_some(after)
}

fn collect(mut cursor: Box<dyn ReplicaCursor>) -> Samples {
    let mut samples = Samples::default();
    while cursor.advance() {
        samples.push_value(cursor.time_ms(), TimestampMs::ZERO, cursor.value());
        samples.hide_last(cursor.hidden());
    }
    samples
}

/// Merges all samples in time order; on equal timestamps the first replica wins. Samples keep their hidden counts and
/// start timestamps.
pub fn chain(mut first: Samples, second: Samples) -> Samples {
    if first.timestamps.last().zip(second.timestamps.first()).is_none_or(|(last, next)| last < next) {
        first.extend_from(&second, 0..second.len());
        return first;
    }
    let mut merged = Samples::default();
    let mut at = 0;
    let mut other = 0;
    while at < first.len() || other < second.len() {
        let time_ms = |samples: &Samples, position: usize| samples.timestamps.get(position).copied();
        let one = time_ms(&first, at);
        let two = time_ms(&second, other);
        let is_first = two.is_none_or(|two| one.is_some_and(|one| one <= two));
        let (samples, position) = if is_first { (&first, at) } else { (&second, other) };
        merged.extend_from(samples, position..position + 1);
        at += usize::from(is_first);
        other += usize::from(!is_first || one == two);
    }
    merged
}

/// A cursor over samples. It has no position before the first call of `advance` or `seek`.
trait ReplicaCursor {
    /// Goes to the next sample, if there is one.
    fn advance(&mut self) -> bool;
    /// Advances to the first sample at or after a time; does not move if it is there already.
    fn seek(&mut self, time_ms: TimestampMs) -> bool;
    fn time_ms(&self) -> TimestampMs;
    fn value(&self) -> SampleValue;
    /// Returns how many more samples a downsampled one stands for.
    fn hidden(&self) -> u32;
    /// Raises this and all later floats to a last value, if this one is below.
    fn raise(&mut self, last: f64);
}

/// The samples of one replica.
struct SingleReplica {
    samples: Samples,
    /// One more than the position.
    next: usize,
    /// The offset added to floats; `None` unless the series is a counter.
    raised: Option<f64>,
}

impl SingleReplica {
    fn new(samples: Samples, kind: SeriesKind) -> Self {
        match kind {
            SeriesKind::Any => Self { samples, next: 0, raised: None },
            SeriesKind::Counter => Self { samples: without_resets(&samples), next: 0, raised: Some(0.0) },
        }
    }
}

/// Accumulates a counter's increase; NaN floats are left out.
fn without_resets(samples: &Samples) -> Samples {
    let mut risen = Samples::default();
    let mut last: Option<(f64, f64)> = None;
    for (position, time_ms) in samples.timestamps.iter().enumerate() {
        let value = match samples.value(position) {
            SampleValue::Float(value) if value.is_nan() => continue,
            SampleValue::Float(value) => {
                let total = match last {
                    None => value,
                    Some((before, total)) if value >= before => total + (value - before),
                    Some((_, total)) => total + value,
                };
                last = Some((value, total));
                SampleValue::Float(total)
            }
            histogram => histogram,
        };
        risen.push_value(*time_ms, TimestampMs::ZERO, value);
    }
    risen
}

impl ReplicaCursor for SingleReplica {
    fn advance(&mut self) -> bool {
        self.next += 1;
        self.next <= self.samples.len()
    }

    fn seek(&mut self, time_ms: TimestampMs) -> bool {
        self.next = self.next.max(1);
        while self.next <= self.samples.len() && self.time_ms() < time_ms {
            self.next += 1;
        }
        self.next <= self.samples.len()
    }

    fn time_ms(&self) -> TimestampMs {
        self.samples.timestamps[self.next - 1]
    }

    fn value(&self) -> SampleValue {
        match (self.samples.value(self.next - 1), self.raised) {
            (SampleValue::Float(value), Some(raised)) => SampleValue::Float(value + raised),
            // Adding zero would turn a staleness marker into a plain NaN, and -0 into 0.
            (value, _) => value,
        }
    }

    fn hidden(&self) -> u32 {
        self.samples.hidden(self.next - 1)
    }

    fn raise(&mut self, last: f64) {
        let SampleValue::Float(value) = self.value() else { return };
        if let Some(raised) = self.raised.as_mut().filter(|_| last > value) {
            *raised += last - value;
        }
    }
}

/// Two replicas, or one replica and the merge of others.
struct ReplicaPair {
    first: PairSide,
    second: PairSide,
    /// The sample that was taken last; `None` before the first.
    last_ms: Option<TimestampMs>,
    is_first_taken: bool,
}

struct PairSide {
    cursor: Box<dyn ReplicaCursor>,
    /// Whether the cursor is at a sample.
    is_there: bool,
    /// How much later than the last sample its next one has to be, ms.
    penalty_ms: i64,
}

impl PairSide {
    fn new(mut cursor: Box<dyn ReplicaCursor>) -> Self {
        let is_there = cursor.advance();
        Self { cursor, is_there, penalty_ms: 0 }
    }

    fn skip(&mut self, last_ms: TimestampMs) {
        self.is_there = self.is_there && self.cursor.seek(last_ms.saturating_add(1 + self.penalty_ms));
    }

    fn float(&self) -> Option<f64> {
        match self.cursor.value() {
            SampleValue::Float(value) if self.is_there => Some(value),
            _ => None,
        }
    }
}

impl ReplicaPair {
    fn new(first: Box<dyn ReplicaCursor>, second: Box<dyn ReplicaCursor>) -> Self {
        let first = PairSide::new(first);
        let second = PairSide::new(second);
        Self { first, second, last_ms: None, is_first_taken: true }
    }

    fn taken(&self) -> &PairSide {
        if self.is_first_taken { &self.first } else { &self.second }
    }

    /// Takes the next sample of a side. The other one has to wait for twice the time between this sample and the last, so that
    /// samples do not come closer together than one replica has them.
    fn take(&mut self, is_first: bool) {
        let (taken, other) = match is_first {
            true => (&mut self.first, &mut self.second),
            false => (&mut self.second, &mut self.first),
        };
        let time_ms = taken.cursor.time_ms();
        taken.penalty_ms = 0;
        if other.is_there {
            other.penalty_ms = self.last_ms.map_or(FIRST_PENALTY_MS, |last_ms| 2 * (time_ms - last_ms));
        }
        self.last_ms = Some(time_ms);
        self.is_first_taken = is_first;
    }
}

impl ReplicaCursor for ReplicaPair {
    fn advance(&mut self) -> bool {
        let last = self.taken().float();
        let was_first = self.is_first_taken;
        if let Some(last_ms) = self.last_ms {
            self.first.skip(last_ms);
            self.second.skip(last_ms);
        }
        match (self.first.is_there, self.second.is_there) {
            (false, false) => return false,
            (true, false) => self.take(true),
            (false, true) => self.take(false),
            (true, true) => self.take(self.first.cursor.time_ms() <= self.second.cursor.time_ms()),
        }
        if let Some(last) = last.filter(|_| self.is_first_taken != was_first) {
            for side in [&mut self.first, &mut self.second] {
                if side.is_there {
                    side.cursor.raise(last);
                }
            }
        }
        true
    }

    fn seek(&mut self, time_ms: TimestampMs) -> bool {
        while self.last_ms.is_none_or(|last_ms| last_ms < time_ms) {
            if !self.advance() {
                return false;
            }
        }
        true
    }

    fn time_ms(&self) -> TimestampMs {
        self.taken().cursor.time_ms()
    }

    fn value(&self) -> SampleValue {
        self.taken().cursor.value()
    }

    fn hidden(&self) -> u32 {
        self.taken().cursor.hidden()
    }

    fn raise(&mut self, last: f64) {
        for side in [&mut self.first, &mut self.second] {
            if side.is_there {
                side.cursor.raise(last);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads `0:1 15:2`, times in seconds; without a value it is the time.
    fn samples(text: &str) -> Samples {
        let mut samples = Samples::default();
        for sample in text.split_whitespace() {
            let (time, value) = sample.split_once(':').unwrap_or((sample, sample));
            let seconds: i64 = time.parse().expect("seconds");
            samples.push(TimestampMs(seconds * 1000), value.parse().expect("a number"));
        }
        samples
    }

    fn check(dedup: ReplicaDedup, kind: SeriesKind, replicas: &[&str], expected: &str) {
        let merged = merge_replicas(replicas.iter().map(|text| samples(text)).collect(), dedup, kind);
        assert_eq!(merged, samples(expected), "{replicas:?}");
    }

    #[test]
    fn a_replica_is_left_only_after_a_gap() {
        for (replicas, expected) in [
            // One lost scrape stays a hole.
            (&["0 15 45 60", "5 20 35 50 65"][..], "0 15 45 60"),
            (&["0 15 60 75", "5 20 35 50 65 80"], "0 15 50 65 80"),
            (&["60 75 90 105", "65 80 95"], "60 75 90 105"),
            (&["0 15 30", "5 20 35 50 65 80"], "0 15 30 65 80"),
            // The newest samples of the other are lost.
            (&["0 15 30 75 90", "1 16 31 46 61"], "0 15 30 61"),
            (&["0 15 30 45", "6 21 36 51"], "0 6 21 36 51"),
            (&["0 15 30"], "0 15 30"),
            (&["", "5 20"], "5 20"),
            (&[], ""),
        ] {
            check(ReplicaDedup::Penalty, SeriesKind::Any, replicas, expected);
        }
    }

    #[test]
    fn a_change_of_the_replica_is_no_reset() {
        let first = "0:100 15:110 30:120";
        let second = "5:60 20:70 35:80 50:90 65:100 80:110";
        check(
            ReplicaDedup::Penalty,
            SeriesKind::Counter,
            &[first, second],
            "0:100 15:110 30:120 65:120 80:130",
        );
        check(ReplicaDedup::Penalty, SeriesKind::Any, &[first, second], "0:100 15:110 30:120 65:100 80:110");
        // Real resets are added up.
        check(
            ReplicaDedup::Penalty,
            SeriesKind::Counter,
            &["0:10 15:20 30:5", "100:1"],
            "0:10 15:20 30:25 100:25",
        );
    }

    #[test]
    fn a_counter_ends_at_what_it_showed() {
        let replicas = ["0:10 15:20 30:0.1 45:0.3", "5:12 20:22 35:0.2"].map(samples);
        let risen = merge_replicas(replicas.to_vec(), ReplicaDedup::Penalty, SeriesKind::Counter);
        let moved = ending_at(&risen, 0.3);
        assert_eq!(moved.timestamps, risen.timestamps);
        assert_eq!(moved.floats.last(), Some(&0.3));
        assert_eq!(moved.floats[..2], [10.0, 20.0], "no value before the reset is negative");
        assert!((moved.floats[2] - 0.1).abs() < 1e-9, "{moved:?}");
        // No sample has the 15 that were lost; each step still rises as before.
        assert_eq!(ending_at(&samples("0:10 15:20 30:22"), 7.0).floats, [-5.0, 5.0, 7.0]);
        assert_eq!(ending_at(&samples("0:0 15:0 30:4"), 4.0).floats, [0.0, 0.0, 4.0], "there was no reset");
        assert!(ending_at(&Samples::default(), 1.0).is_empty());
    }

    #[test]
    fn values_keep_their_bits() {
        let mut ended = samples("0:1 15:-0");
        ended.push(TimestampMs(30_000), model::stale_nan());
        for dedup in [ReplicaDedup::Penalty, ReplicaDedup::Chain] {
            let merged = merge_replicas(vec![ended.clone(), samples("0:1")], dedup, SeriesKind::Any);
            let bits =
                |samples: &Samples| samples.floats.iter().map(|value| value.to_bits()).collect::<Vec<_>>();
            assert_eq!(bits(&merged), bits(&ended), "{dedup:?}");
        }
    }

    #[test]
    fn chains_have_each_time_once() {
        check(ReplicaDedup::Chain, SeriesKind::Any, &["0 15", "5 20"], "0 5 15 20");
        check(
            ReplicaDedup::Chain,
            SeriesKind::Any,
            &["0:1 15:1", "0:2 15:2 30:2", "7:3"],
            "0:1 7:3 15:1 30:2",
        );
    }

    #[test]
    fn the_chosen_replica_keeps_its_hidden_counts() {
        let intervals = |hidden, times| Samples { hidden, ..samples(times) };
        let replicas = vec![intervals(vec![2, 3], "10 20"), intervals(vec![7, 8, 9], "10 20 900000")];
        assert_eq!(merge_replicas(replicas, ReplicaDedup::Penalty, SeriesKind::Any).hidden, [2, 3, 9]);
    }

    #[test]
    fn chains_keep_hidden_counts_and_start_timestamps() {
        let intervals = Samples { hidden: vec![2, 3], ..samples("10 20") };
        let started = Samples { start_timestamps: vec![TimestampMs(1); 3], ..samples("5 20 30") };
        let merged = chain(intervals, started);
        assert_eq!(merged.floats, [5.0, 10.0, 20.0, 30.0]);
        assert_eq!(merged.hidden, [0, 2, 3, 0]);
        assert_eq!(merged.start_timestamps, [1, 0, 0, 1].map(TimestampMs));
    }
}
