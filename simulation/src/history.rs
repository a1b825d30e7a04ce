//! Records what clients wrote and read, and checks that both agree.
//!
//! Every sample is unique: a series belongs to one writer, its timestamps are distinct, and values are not repeated. So each
//! sample read can be compared with the one written, and missing samples are noticed.
//!
//! A sample must be present once its writer got an acknowledgement, or a reader saw it. Each read is checked: no
//! required sample is missing, no sample was never written, no value differs, and there are no duplicates or disorder.
//! The first check also finds reads that go back in time.
//!
//! A sample that came more than the allowance after its time may be *late*: it need not be in its window's block, but until some
//! block has it, every read must.
//!
//! The shard of a sample follows from its series and time, by the newest shard map that any client used
//! ([`SampleHistory::see`]).

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

use cluster::{ControlState, ShardMap};
use model::{BlockRange, ShardId, TimestampMs};

use crate::clients::labels_of;
use crate::environment::OUT_OF_ORDER_MS;

/// Number of a series.
pub(crate) type SeriesNumber = u32;

/// Logical time in the history, which grows with each event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogicalTime(u64);

/// A broken guarantee.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum HistoryViolation {
    /// The sample was acknowledged or read before, and is missing.
    Lost { series: SeriesNumber, time_ms: i64 },
    /// The sample was never written.
    Phantom { series: SeriesNumber, time_ms: i64 },
    /// The sample has another value.
    Altered { series: SeriesNumber, time_ms: i64, written: f64, read: f64 },
    /// The sample is in a shard that does not own it.
    Elsewhere { series: SeriesNumber, time_ms: i64, found: ShardId, owner: Option<ShardId> },
    /// The sample is not later than the one before it.
    Disordered { series: SeriesNumber, time_ms: i64 },
}

impl fmt::Display for HistoryViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lost { series, time_ms } => {
                write!(f, "series {series} at {time_ms}: acknowledged or read before, and missing")
            }
            Self::Phantom { series, time_ms } => write!(f, "series {series} at {time_ms}: never written"),
            Self::Altered { series, time_ms, written, read } => {
                write!(f, "series {series} at {time_ms}: written as {written}, read as {read}")
            }
            Self::Elsewhere { series, time_ms, found, owner } => {
                write!(f, "series {series} at {time_ms}: found in shard {found}, owned by {owner:?}")
            }
            Self::Disordered { series, time_ms } => {
                write!(f, "series {series} at {time_ms}: duplicate, or after a later sample")
            }
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct WrittenSample {
    value: f64,
    /// Since when it must be present.
    kept: Option<LogicalTime>,
    /// Whether it is in a published block.
    in_block: bool,
    /// Whether its window may have been cut before it arrived.
    may_be_late: bool,
}

impl WrittenSample {
    /// Requires the sample from now on; returns whether it was not required yet.
    fn keep(&mut self, now: LogicalTime, age_ms: i64) -> bool {
        let is_new = self.kept.is_none();
        if is_new {
            self.kept = Some(now);
            self.may_be_late = age_ms >= OUT_OF_ORDER_MS;
        }
        is_new
    }
}

/// A series: the hash of its labels, and its samples by time.
struct WrittenSeries {
    hash: u64,
    samples: BTreeMap<i64, WrittenSample>,
}

/// All samples, and the time until which each shard is published.
#[derive(Default)]
pub(crate) struct SampleHistory {
    series: BTreeMap<SeriesNumber, WrittenSeries>,
    /// Shard map for the owners of samples, with its version of the control state.
    shards: (u64, Arc<ShardMap>),
    /// End of the published time, ms, exclusive.
    published: BTreeMap<ShardId, i64>,
    /// The latest time that any client's clock has shown, ms.
    latest_ms: i64,
    now: u64,
    kept: u64,
}

impl SampleHistory {
    /// Returns the current logical time, to be passed to `read` later.
    pub(crate) fn now(&mut self) -> LogicalTime {
        self.now += 1;
        LogicalTime(self.now)
    }

    /// Returns the number of samples that must be present.
    pub(crate) fn kept(&self) -> u64 {
        self.kept
    }

    /// Updates the shard map. Clients call this before and after each operation.
    pub(crate) fn see(&mut self, state: &ControlState) {
        let (version, map) = &mut self.shards;
        if state.version > *version {
            *version = state.version;
            *map = state.shard_map.clone();
        }
    }

    /// Notes the clock of a client. Clients call this after each operation.
    pub(crate) fn see_clock(&mut self, time_ms: i64) {
        self.latest_ms = self.latest_ms.max(time_ms);
    }

    fn written_series(&mut self, series: SeriesNumber) -> &mut WrittenSeries {
        let new = || WrittenSeries { hash: labels_of(series).stable_hash(), samples: BTreeMap::new() };
        self.series.entry(series).or_insert_with(new)
    }

    /// Records that a sample is about to be written; returns `false` and records nothing if its timestamp was already
    /// used.
    pub(crate) fn write(&mut self, series: SeriesNumber, time_ms: i64, value: f64) -> bool {
        self.see_clock(time_ms);
        let samples = &mut self.written_series(series).samples;
        let is_new = !samples.contains_key(&time_ms);
        if is_new {
            samples.insert(time_ms, WrittenSample { value, kept: None, in_block: false, may_be_late: false });
        }
        is_new
    }

    /// Records that a sample was acknowledged.
    pub(crate) fn acknowledge(&mut self, series: SeriesNumber, time_ms: i64) -> Result<(), HistoryViolation> {
        let now = self.now();
        let WrittenSeries { hash, samples } =
            self.series.get_mut(&series).ok_or(HistoryViolation::Phantom { series, time_ms })?;
        let written = samples.get_mut(&time_ms).ok_or(HistoryViolation::Phantom { series, time_ms })?;
        self.kept += u64::from(written.keep(now, self.latest_ms - time_ms));
        // Blocks already cover that time.
        let shard = self.shards.1.router().shard_of(*hash, TimestampMs(time_ms));
        let published = shard.and_then(|shard| self.published.get(&shard));
        if published.is_some_and(|until_ms| time_ms < *until_ms) && !written.in_block && !written.may_be_late
        {
            return Err(HistoryViolation::Lost { series, time_ms });
        }
        Ok(())
    }

    /// Compares samples read from a shard with those that must be present since before `began`, from `from_ms`
    /// (inclusive) to `end_ms` (exclusive).
    pub(crate) fn read(
        &mut self,
        shard: ShardId,
        (from_ms, end_ms): (i64, i64),
        began: LogicalTime,
        found: &BTreeMap<SeriesNumber, Vec<(i64, f64)>>,
    ) -> Result<(), HistoryViolation> {
        self.are_as_written(shard, from_ms, found)?;
        // Until the reader's blocks were checked, their samples are not marked.
        let knows_blocks = self.published.get(&shard).is_some_and(|until_ms| from_ms <= *until_ms);
        let oldest_late_ms = if knows_blocks { i64::MIN } else { from_ms };
        self.has_all(shard, began, found, |time_ms, written| match written.may_be_late {
            true => !written.in_block && (oldest_late_ms..end_ms).contains(&time_ms),
            false => (from_ms..end_ms).contains(&time_ms),
        })
    }

    /// Compares the response to a query of all series with the samples of that time that must be present since before `began`.
    pub(crate) fn query(
        &self,
        times_ms: RangeInclusive<i64>,
        began: LogicalTime,
        found: &BTreeMap<SeriesNumber, Vec<(i64, f64)>>,
    ) -> Result<(), HistoryViolation> {
        for (&series, found) in found {
            if let Some(pair) = found.windows(2).find(|pair| pair[0].0 >= pair[1].0) {
                return Err(HistoryViolation::Disordered { series, time_ms: pair[1].0 });
            }
            for &(time_ms, read) in found {
                let written = self.series.get(&series).and_then(|written| written.samples.get(&time_ms));
                let written = written.ok_or(HistoryViolation::Phantom { series, time_ms })?.value;
                if written.to_bits() != read.to_bits() {
                    return Err(HistoryViolation::Altered { series, time_ms, written, read });
                }
            }
        }
        for shard in self.shards.1.shards.keys() {
            self.has_all(*shard, began, found, |time_ms, _| times_ms.contains(&time_ms))?;
        }
        Ok(())
    }

    fn are_as_written(
        &mut self,
        shard: ShardId,
        from_ms: i64,
        found: &BTreeMap<SeriesNumber, Vec<(i64, f64)>>,
    ) -> Result<(), HistoryViolation> {
        let now = self.now();
        for (series, found) in found {
            self.kept += self.is_as_written(shard, *series, from_ms, found, now)?;
        }
        Ok(())
    }

    /// Checks that the samples of a shard were found that were present before `began` and satisfy `is_due`.
    fn has_all(
        &self,
        shard: ShardId,
        began: LogicalTime,
        found: &BTreeMap<SeriesNumber, Vec<(i64, f64)>>,
        is_due: impl Fn(i64, &WrittenSample) -> bool,
    ) -> Result<(), HistoryViolation> {
        let router = self.shards.1.router();
        for (series, WrittenSeries { hash, samples }) in &self.series {
            let found = found.get(series).map(Vec::as_slice).unwrap_or_default();
            let must = samples.iter().filter(|(time_ms, written)| is_due(**time_ms, written));
            let must = must.filter(|(_, written)| written.kept.is_some_and(|kept| kept < began));
            for (time_ms, _) in
                must.filter(|(time_ms, _)| router.shard_of(*hash, TimestampMs(**time_ms)) == Some(shard))
            {
                if found.binary_search_by_key(time_ms, |(found_ms, _)| *found_ms).is_err() {
                    return Err(HistoryViolation::Lost { series: *series, time_ms: *time_ms });
                }
            }
        }
        Ok(())
    }

    /// Compares the samples of one series with those written; returns how many must be present from now on.
    fn is_as_written(
        &mut self,
        shard: ShardId,
        series: SeriesNumber,
        from_ms: i64,
        found: &[(i64, f64)],
        now: LogicalTime,
    ) -> Result<u64, HistoryViolation> {
        if let Some(pair) = found.windows(2).find(|pair| pair[0].0 >= pair[1].0) {
            return Err(HistoryViolation::Disordered { series, time_ms: pair[1].0 });
        }
        let router = self.shards.1.router();
        let mut new = 0;
        for (time_ms, read) in found.iter().copied().filter(|(time_ms, _)| *time_ms >= from_ms) {
            let phantom = || HistoryViolation::Phantom { series, time_ms };
            let WrittenSeries { hash, samples } = self.series.get_mut(&series).ok_or_else(phantom)?;
            let written = samples.get_mut(&time_ms).ok_or_else(phantom)?;
            let owner = router.shard_of(*hash, TimestampMs(time_ms));
            if owner != Some(shard) {
                return Err(HistoryViolation::Elsewhere { series, time_ms, found: shard, owner });
            }
            if written.value.to_bits() != read.to_bits() {
                return Err(HistoryViolation::Altered { series, time_ms, written: written.value, read });
            }
            new += u64::from(written.keep(now, self.latest_ms - time_ms));
        }
        Ok(new)
    }

    /// Returns the number of series with a present sample that was written at or after `since_ms`.
    pub(crate) fn alive_since(&self, since_ms: i64) -> usize {
        let is_alive =
            |pen: &&WrittenSeries| pen.samples.range(since_ms..).any(|(_, written)| written.kept.is_some());
        self.series.values().filter(is_alive).count()
    }

    /// Returns a required sample that is in no block.
    pub(crate) fn not_in_blocks(&self) -> Option<(SeriesNumber, i64)> {
        let missing = |(series, pen): (&SeriesNumber, &WrittenSeries)| {
            let missing = pen.samples.iter().find(|(_, written)| written.kept.is_some() && !written.in_block);
            missing.map(|(time_ms, _)| (*series, *time_ms))
        };
        self.series.iter().find_map(missing)
    }

    /// Compares the content of a new block with the samples that must be in it.
    pub(crate) fn publish(
        &mut self,
        shard: ShardId,
        range: BlockRange,
        contents: &BTreeMap<SeriesNumber, Vec<(i64, f64)>>,
    ) -> Result<(), HistoryViolation> {
        let began = self.now();
        let from_ms = self.published.get(&shard).copied().unwrap_or(i64::MIN);
        self.publish_late(shard, range, contents)?;
        // Starts at the end of the last block, so that no gap between two blocks goes unnoticed.
        let times = from_ms..range.end.0;
        self.has_all(shard, began, contents, |time_ms, written| {
            !written.may_be_late && times.contains(&time_ms)
        })?;
        self.published.insert(shard, range.end.0);
        Ok(())
    }

    /// Compares the content of a new block with the samples written. A block of late samples may have any of them.
    pub(crate) fn publish_late(
        &mut self,
        shard: ShardId,
        range: BlockRange,
        contents: &BTreeMap<SeriesNumber, Vec<(i64, f64)>>,
    ) -> Result<(), HistoryViolation> {
        for (series, found) in contents {
            if let Some((time_ms, _)) =
                found.iter().find(|(time_ms, _)| !range.contains(TimestampMs(*time_ms)))
            {
                return Err(HistoryViolation::Phantom { series: *series, time_ms: *time_ms });
            }
        }
        self.are_as_written(shard, i64::MIN, contents)?;
        for (series, found) in contents {
            let samples = &mut self.written_series(*series).samples;
            for (time_ms, _) in found {
                samples.entry(*time_ms).and_modify(|written| written.in_block = true);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use cluster::ControlCommand;

    use super::*;

    const ALL: (i64, i64) = (i64::MIN, i64::MAX);

    /// Series 1 in shard 1: 10 and 20 are acknowledged, 30 is not.
    fn written() -> SampleHistory {
        let mut history = SampleHistory {
            shards: (1, Arc::new(ShardMap::even(vec![Vec::new()]))),
            ..SampleHistory::default()
        };
        for (time_ms, value) in [(10, 1.0), (20, 2.0), (30, 3.0)] {
            assert!(history.write(1, time_ms, value));
        }
        assert_eq!(history.acknowledge(1, 10), Ok(()));
        assert_eq!(history.acknowledge(1, 20), Ok(()));
        history
    }

    fn read(history: &mut SampleHistory, found: &[(i64, f64)]) -> Result<(), HistoryViolation> {
        let began = history.now();
        history.read(ShardId(1), ALL, began, &BTreeMap::from([(1, found.to_vec())]))
    }

    #[test]
    fn what_fits_is_accepted_with_and_without_what_was_not_acknowledged() {
        assert_eq!(read(&mut written(), &[(10, 1.0), (20, 2.0)]), Ok(()));
        assert_eq!(read(&mut written(), &[(10, 1.0), (20, 2.0), (30, 3.0)]), Ok(()));
        assert!(!written().write(1, 30, 4.0), "a time is used once");
    }

    #[test]
    fn each_kind_of_damage_is_found() {
        let find = |found: &[(i64, f64)]| read(&mut written(), found);
        assert_eq!(find(&[(10, 1.0)]), Err(HistoryViolation::Lost { series: 1, time_ms: 20 }));
        assert_eq!(find(&[]), Err(HistoryViolation::Lost { series: 1, time_ms: 10 }));
        assert_eq!(
            find(&[(10, 1.0), (20, 2.0), (25, 2.5)]),
            Err(HistoryViolation::Phantom { series: 1, time_ms: 25 })
        );
        let altered = HistoryViolation::Altered { series: 1, time_ms: 20, written: 2.0, read: 3.0 };
        assert_eq!(find(&[(10, 1.0), (20, 3.0)]), Err(altered));
        let disordered = Err(HistoryViolation::Disordered { series: 1, time_ms: 10 });
        assert_eq!(find(&[(20, 2.0), (10, 1.0)]), disordered);
        assert_eq!(find(&[(10, 1.0), (10, 1.0), (20, 2.0)]), disordered);
    }

    #[test]
    fn a_sample_lies_in_the_shard_that_had_its_slot_at_its_time() {
        let mut history = written();
        let mut state = ControlState::newest();
        state.apply(ControlCommand::PlaceShards { map: ShardMap::even(vec![Vec::new()]) });
        state.apply(ControlCommand::SplitShard {
            parent: ShardId(1),
            shard: ShardId(2),
            replicas: Vec::new(),
        });
        state.apply(ControlCommand::BeginShard { shard: ShardId(2), from_ms: TimestampMs(20) });
        history.see(&state);
        let began = history.now();
        let mut read = |shard, found: &[(i64, f64)]| {
            history.read(ShardId(shard), ALL, began, &BTreeMap::from([(1, found.to_vec())]))
        };
        let old = [(10, 1.0)];
        let new = [(20, 2.0)];
        // Which half has the series follows from its labels.
        let moved = read(1, &old).is_ok();
        assert_eq!(read(2, &new).is_ok(), moved);
        assert_eq!(read(1, &[old, new].concat()).is_ok(), !moved);
        assert_eq!(read(2, &[]).is_ok(), !moved);
    }

    #[test]
    fn a_read_that_goes_back_in_time_is_found() {
        let mut history = written();
        assert_eq!(read(&mut history, &[(10, 1.0), (20, 2.0), (30, 3.0)]), Ok(()));
        let back = read(&mut history, &[(10, 1.0), (20, 2.0)]);
        assert_eq!(
            back,
            Err(HistoryViolation::Lost { series: 1, time_ms: 30 }),
            "nobody acknowledged it, but it was seen"
        );
    }

    #[test]
    fn a_read_need_not_have_what_came_after_it_began() {
        let mut history = written();
        let began = history.now();
        assert_eq!(history.acknowledge(1, 30), Ok(()));
        let found = BTreeMap::from([(1, vec![(10, 1.0), (20, 2.0)])]);
        assert_eq!(history.read(ShardId(1), ALL, began, &found), Ok(()));
        assert!(read(&mut history, &[(10, 1.0), (20, 2.0)]).is_err());
    }

    #[test]
    fn a_block_must_have_all_of_its_time_and_nothing_else() {
        let publish = |start_ms, found: &[(i64, f64)]| {
            let mut history = written();
            let contents = BTreeMap::from([(1, found.to_vec())]);
            let published = history.publish(ShardId(1), BlockRange::from_ms(start_ms, 25), &contents);
            published.map(|()| history)
        };
        let mut history = publish(0, &[(10, 1.0), (20, 2.0)]).expect("it is whole");
        assert_eq!(history.acknowledge(1, 10), Ok(()));
        assert_eq!(publish(0, &[(10, 1.0)]).err(), Some(HistoryViolation::Lost { series: 1, time_ms: 20 }));
        assert_eq!(publish(15, &[(20, 2.0)]).err(), Some(HistoryViolation::Lost { series: 1, time_ms: 10 }));
        let beyond = [(10, 1.0), (20, 2.0), (30, 3.0)];
        assert_eq!(publish(0, &beyond).err(), Some(HistoryViolation::Phantom { series: 1, time_ms: 30 }));
        assert!(history.write(1, 22, 9.0));
        let late = history.acknowledge(1, 22);
        assert_eq!(
            late,
            Err(HistoryViolation::Lost { series: 1, time_ms: 22 }),
            "acknowledged behind the seam"
        );
    }
}
