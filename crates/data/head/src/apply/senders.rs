//! Decides among the senders of one series: the replicas of an HA pair, and sent series that relabeling has made equal.
//!
//! A standby's samples are stored only where the series lacks those of the elected replica. They then form a *run*, which no other
//! replica's samples interrupt. It ends when the elected replica has caught up, or a standby with a lower hash. A series with one sender has no entry here.
//!
//! Reasons: `docs/design/ingestion.md#series-of-a-standby`. The bytes are specified in `docs/formats/shard-log.md`.

use std::io::{self, Read, Write};

use batch::{AppendBatch, QUEUE_LAG_MS_MAX, RefusalKind, SampleSender, SeriesSlot, SeriesSource};
use hashbrown::HashMap;
use model::{SeriesRef, TimeRange, TimestampMs};

use crate::Head;
use crate::head::APPLY_SLICE_SAMPLES;
use crate::state::{HeadState, SampleVerdict};

/// A series must lack samples for longer than this before a standby takes it over, and for more than two of its intervals.
const SILENCE_MS_MIN: i64 = 30_000;
/// The same for a series whose interval is not known yet: the default lookback.
const UNKNOWN_SILENCE_MS: i64 = 300_000;
/// How far back the interval of a series is looked for.
const INTERVAL_MS_MAX: i64 = 3_600_000;
/// By how much the clocks of two replicas may differ.
const CLOCK_MARGIN_MS: i64 = 10_000;

/// The samples that a standby has stored in a series, from the first to the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct StandbyRun {
    replica: u32,
    times: TimeRange,
    /// Whether the standby may continue it.
    is_open: bool,
}

impl StandbyRun {
    fn new(replica: u32, time_ms: TimestampMs) -> Self {
        Self { replica, times: TimeRange::new(time_ms, time_ms), is_open: true }
    }

    fn is_continued_by(&self, replica: u32, time_ms: TimestampMs) -> bool {
        self.is_open && self.replica == replica && self.times.start <= time_ms
    }

    /// Returns whether another standby takes the series over. All series prefer the same one, so the buckets of a histogram stay together.
    fn yields_to(&self, replica: u32, time_ms: TimestampMs) -> bool {
        self.is_open && replica < self.replica && time_ms.ms_since(self.times.end) > -CLOCK_MARGIN_MS
    }

    /// Notes a sample of the elected replica, and returns whether it is stored.
    fn admit_elected(&mut self, replica: u32, time_ms: TimestampMs) -> bool {
        if time_ms < self.times.start.saturating_sub(CLOCK_MARGIN_MS) {
            return true;
        }
        let after_ms = time_ms.ms_since(self.times.end);
        if !self.is_open || after_ms <= -CLOCK_MARGIN_MS {
            return after_ms > 0;
        }
        self.is_open = false;
        // A close sample of another replica may have been taken earlier, and look like a reset.
        if after_ms > CLOCK_MARGIN_MS || replica == self.replica {
            return true;
        }
        self.times.end = self.times.end.max(time_ms);
        false
    }
}

/// What a head knows of the senders of its series. It has at most two entries for each series.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct SeriesSenders {
    /// The latest run of each series.
    runs: HashMap<SeriesRef, StandbyRun>,
    sources: HashMap<SeriesRef, SeriesSource>,
}

impl SeriesSenders {
    pub(crate) fn is_empty(&self) -> bool {
        self.runs.is_empty() && self.sources.is_empty()
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.runs.allocation_size() + self.sources.allocation_size()
    }

    /// Forgets the series that are gone, and the senders that have no samples from a time on.
    pub(crate) fn retain(&mut self, from_ms: TimestampMs, exists: impl Fn(SeriesRef) -> bool) {
        self.runs.retain(|series, run| run.times.end >= from_ms && exists(*series));
        self.sources.retain(|series, source| source.newest_ms >= from_ms && exists(*series));
        self.runs.shrink_to_fit();
        self.sources.shrink_to_fit();
    }

    fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let runs = self.runs.iter().map(|(series, StandbyRun { replica, times, is_open })| {
            [series.0 as i64, i64::from(*replica), times.start.0, times.end.0, i64::from(*is_open)]
        });
        write_table(runs.collect(), out)?;
        let sources = self.sources.iter().map(|(series, source)| {
            let rival_ms = source.rival_ms.unwrap_or(TimestampMs::MIN);
            [series.0 as i64, i64::from(source.sent), source.newest_ms.0, source.silence_ms, rival_ms.0]
        });
        write_table(sources.collect(), out)
    }

    fn read(input: &mut dyn Read) -> io::Result<Self> {
        let mut senders = Self::default();
        read_table(input, |[series, replica, start_ms, end_ms, is_open]| {
            let times = TimeRange::from_ms(start_ms, end_ms);
            let run = StandbyRun { replica: replica as u32, times, is_open: is_open != 0 };
            senders.runs.insert(SeriesRef(series as u64), run);
        })?;
        read_table(input, |[series, sent, newest_ms, silence_ms, rival_ms]| {
            let rival_ms = Some(TimestampMs(rival_ms)).filter(|rival_ms| *rival_ms != TimestampMs::MIN);
            let source =
                SeriesSource { sent: sent as u32, newest_ms: TimestampMs(newest_ms), silence_ms, rival_ms };
            senders.sources.insert(SeriesRef(series as u64), source);
        })?;
        Ok(senders)
    }
}

fn write_table(mut rows: Vec<[i64; 5]>, out: &mut dyn Write) -> io::Result<()> {
    rows.sort_unstable();
    out.write_all(&(rows.len() as u64).to_le_bytes())?;
    rows.iter().try_for_each(|row| out.write_all(row.map(i64::to_le_bytes).as_flattened()))
}

fn read_table(input: &mut dyn Read, mut add: impl FnMut([i64; 5])) -> io::Result<()> {
    let mut count = [0; 8];
    input.read_exact(&mut count)?;
    for _ in 0..u64::from_le_bytes(count) {
        let mut row = [[0; 8]; 5];
        input.read_exact(row.as_flattened_mut())?;
        add(row.map(i64::from_le_bytes));
    }
    Ok(())
}

/// A sample, as far as its sender matters.
#[derive(Clone, Copy)]
pub(crate) struct SentSample {
    pub(crate) series: SeriesRef,
    pub(crate) time_ms: TimestampMs,
    pub(crate) sender: SampleSender,
    pub(crate) is_marker: bool,
}

impl HeadState {
    /// Notes the sender of a sample. Returns the sample's verdict if it is not to be appended.
    pub(crate) fn check_sender(
        &mut self,
        stamp_ms: TimestampMs,
        sample: SentSample,
    ) -> Option<SampleVerdict> {
        let SentSample { series, time_ms, sender, is_marker } = sample;
        // The append refuses these, and they must leave no trace.
        if self.is_too_new(stamp_ms, time_ms) || self.slots.by_ref(series).is_none() {
            return None;
        }
        let is_stored = if sender.is_standby {
            self.admit_standby(stamp_ms, sample)
        } else {
            self.senders.runs.get_mut(&series).is_none_or(|run| run.admit_elected(sender.replica, time_ms))
        };
        if !is_stored {
            return Some(SampleVerdict::Duplicate);
        }
        if is_marker {
            return None;
        }
        let sent = sender.relabeled_from;
        if let Some(source) = self.senders.sources.get_mut(&series) {
            return (!source.admit(sent, time_ms))
                .then_some(SampleVerdict::Refused(RefusalKind::OtherSource));
        }
        if sent != 0 {
            // A series that relabeling leaves alone has no entry until it gets a rival.
            let newest_ms = self.slots.by_ref(series)?.newest_ms().filter(|newest_ms| *newest_ms < time_ms);
            let mut source =
                newest_ms.map_or(SeriesSource::new(sent, time_ms), |ms| SeriesSource::new(0, ms));
            source.admit(sent, time_ms);
            self.senders.sources.insert(series, source);
        }
        None
    }

    fn admit_standby(&mut self, stamp_ms: TimestampMs, sample: SentSample) -> bool {
        let SentSample { series, time_ms, sender, is_marker } = sample;
        // Blocks may have the other replica's samples, and a clock that is ahead only makes that one look silent.
        let may_begin =
            !is_marker && self.sealed_until_ms <= time_ms && time_ms.ms_since(stamp_ms) <= CLOCK_MARGIN_MS;
        if let Some(run) = self.senders.runs.get_mut(&series) {
            if run.is_continued_by(sender.replica, time_ms) {
                run.times.end = run.times.end.max(time_ms);
                return true;
            }
            if may_begin && run.yields_to(sender.replica, time_ms) {
                // A close sample may have been taken earlier than the run's last, and look like a reset.
                let is_stored = time_ms.ms_since(run.times.end) > CLOCK_MARGIN_MS;
                let from_ms = if is_stored { time_ms } else { run.times.end.max(time_ms).saturating_add(1) };
                *run = StandbyRun::new(sender.replica, from_ms);
                return is_stored;
            }
        }
        let begins_run = may_begin && self.is_silent(series, sender, time_ms);
        if begins_run {
            self.senders.runs.insert(series, StandbyRun::new(sender.replica, time_ms));
        }
        begins_run
    }

    /// Returns whether a series has lacked samples for so long at a standby's time that its writer has stopped. True for an unknown ref.
    fn is_silent(&self, series_ref: SeriesRef, standby: SampleSender, time_ms: TimestampMs) -> bool {
        let Some(series) = self.slots.by_ref(series_ref) else { return true };
        let Some(newest_ms) = series.newest_ms() else { return true };
        let silence_ms = time_ms.ms_since(newest_ms);
        if silence_ms <= SILENCE_MS_MIN.max(series.open().last_step_ms().min(INTERVAL_MS_MAX) * 2) {
            return false;
        }
        // A writer that is still elected, and has not ended the series, more likely has a queue that lags.
        let may_lag = !standby.is_near_failover
            && self.senders.runs.get(&series_ref).is_none_or(|run| !run.is_open)
            && series.open().last_value().is_none_or(|value| !value.is_stale());
        if may_lag && silence_ms <= QUEUE_LAG_MS_MAX {
            return false;
        }
        // The last step alone may be the short one between the samples of two replicas.
        let recent = TimeRange::new(newest_ms.saturating_sub(INTERVAL_MS_MAX), newest_ms);
        let mut recent = self.read_series(series_ref, recent).unwrap_or_default();
        recent.remove_previous_totals();
        let steps = recent.timestamps.windows(2).rev().take(2).map(|pair| pair[1].ms_since(pair[0]));
        silence_ms > steps.max().map_or(UNKNOWN_SILENCE_MS, |step_ms| 2 * step_ms)
    }
}

impl Head {
    /// Returns the positions of the samples of standbys that an apply would drop now, without any other effect. Ascending.
    pub fn find_standby_copies(&self, batch: &AppendBatch) -> Vec<u32> {
        let mut positions = Vec::new();
        for slice in batch.wide().chunks(APPLY_SLICE_SAMPLES) {
            let mut standbys = slice.iter().filter(|wide| wide.sender.is_standby).peekable();
            if standbys.peek().is_none() {
                continue;
            }
            let state = self.state.read();
            for wide in standbys {
                let sample = batch.samples()[wide.position as usize];
                let (replica, time_ms) = (wide.sender.replica, sample.time_ms);
                let changes = |run: &StandbyRun| {
                    run.is_continued_by(replica, time_ms) || run.yields_to(replica, time_ms)
                };
                if let SeriesSlot::Ref(series) = sample.series
                    && !state.senders.runs.get(&series).is_some_and(changes)
                    && !state.is_silent(series, wide.sender, time_ms)
                {
                    positions.push(wide.position);
                }
            }
        }
        positions
    }

    /// Returns whether it knows senders, which are not part of its snapshot.
    pub fn has_senders(&self) -> bool {
        !self.state.read().senders.is_empty()
    }

    /// Writes what it knows of senders.
    ///
    /// # Errors
    /// The errors of the stream.
    pub fn write_senders(&self, out: &mut dyn Write) -> io::Result<()> {
        self.state.read().senders.write(out)
    }

    /// Continues with what [`Head::write_senders`] wrote.
    ///
    /// # Errors
    /// The errors of the stream.
    pub fn restore_senders(&self, input: &mut dyn Read) -> io::Result<()> {
        self.state.write().senders = SeriesSenders::read(input)?;
        Ok(())
    }
}
