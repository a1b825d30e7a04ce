//! The times at which the cluster has a series, and what that leaves of an imported one. Pure.
//!
//! Two servers scrape a target at different moments, so equal timestamps do not show an overlap. Instead, stored samples that
//! follow one another at their usual step form a *run*, and an import adds nothing within a run. It also keeps one step away from
//! both ends: a recorded counter lags by up to a scrape, so a closer sample of another server could look like a reset.

use std::collections::HashMap;

use block::{ImportedSeries, SeriesAggregates};
use model::{BlockRange, LabelSet, Samples, TimeRange, TimeRanges, TimestampMs};

use crate::tools::table::time;

/// The longest step within a run. After it, queries no longer see a series by default.
pub(super) const STEP_MS_MAX: i64 = 300_000;
/// The furthest that an import keeps away from a stored sample. Rules are rarely evaluated less often.
const MARGIN_MS_MAX: i64 = 3_600_000;
/// How many steps on each side say which step is usual. Few, so that a changed scrape interval is followed.
const NEIGHBOUR_STEPS: usize = 3;

/// A time without a hole in a stored series.
#[derive(Clone, Copy, Debug)]
struct StoredRun {
    range: TimeRange,
    /// The usual time between its samples, 0 for a single one; `None` for downsampled intervals.
    step_ms: Option<i64>,
}

/// The runs and staleness markers of the cluster's series within some time, by their canonical labels.
#[derive(Debug, Default)]
pub(super) struct StoredCoverage {
    runs: HashMap<LabelSet, Vec<StoredRun>>,
    markers: HashMap<LabelSet, Vec<TimestampMs>>,
}

/// The times at which the cluster has one series.
pub(super) struct StoredTimes {
    pub(super) runs: TimeRanges,
    /// Of its staleness markers, ascending.
    pub(super) markers: Vec<TimestampMs>,
}

/// What an import leaves out because the cluster has the series at that time, or has deleted it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ImportOverlap {
    /// Samples, or points of downsampled data.
    samples: u64,
    /// From the first of them to the last.
    range: Option<TimeRange>,
    /// How many further ones were deleted in the cluster.
    deleted: u64,
}

impl ImportOverlap {
    pub(super) fn add(&mut self, other: Self) {
        self.samples += other.samples;
        self.deleted += other.deleted;
        self.range = match (self.range, other.range) {
            (Some(own), Some(more)) => Some(TimeRange::new(own.start.min(more.start), own.end.max(more.end))),
            (own, more) => own.or(more),
        };
    }

    /// Returns a line for the report; `None` if no deleted sample was met.
    pub(super) fn describe_deleted(&self) -> Option<String> {
        let samples = Some(self.deleted).filter(|samples| *samples > 0)?;
        Some(format!(
            "deleted: {samples} samples are left out, since they were deleted in the cluster; --again imports them"
        ))
    }

    /// Returns a line for the report; `None` if nothing overlaps.
    pub(super) fn describe(&self) -> Option<String> {
        let TimeRange { start, end } = self.range?;
        Some(format!(
            "overlap: {} samples from {} to {} are left out, since the cluster has their series at those times",
            self.samples,
            time(start),
            time(end)
        ))
    }
}

impl StoredCoverage {
    pub(super) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Returns the earliest time of any series.
    pub(super) fn first_ms(&self) -> Option<TimestampMs> {
        self.runs.values().flatten().map(|run| run.range.start).min()
    }

    pub(super) fn times_of(&self, labels: &LabelSet) -> StoredTimes {
        let runs = self.runs.get(labels).into_iter().flatten().map(|run| run.range).collect();
        let mut markers = self.markers.get(labels).cloned().unwrap_or_default();
        markers.sort_unstable();
        StoredTimes { runs, markers }
    }

    /// Returns the series that have values.
    pub(super) fn series(&self) -> impl Iterator<Item = &LabelSet> {
        self.runs.keys()
    }

    /// Notes stored samples, or with a resolution above 0 one point of each stored interval. Calls may come in any order of time.
    pub(super) fn add(&mut self, labels: LabelSet, samples: &Samples, resolution_ms: i64) {
        let runs = match resolution_ms {
            0 => runs_of_samples(samples),
            _ => runs_of_intervals(&samples.timestamps, resolution_ms),
        };
        for position in (0..samples.len()).filter(|position| samples.value(*position).is_stale()) {
            self.markers.entry(labels.clone()).or_default().push(samples.timestamps[position]);
        }
        if !runs.is_empty() {
            self.runs.entry(labels).or_default().extend(runs);
        }
    }

    /// Removes from a series what the cluster has, and returns that. Of downsampled data it removes whole intervals.
    pub(super) fn remove_from(
        &self,
        labels: &LabelSet,
        series: &mut ImportedSeries,
        resolution_ms: i64,
    ) -> ImportOverlap {
        let Some(runs) = self.runs.get(labels) else { return ImportOverlap::default() };
        match series {
            ImportedSeries::Raw(samples) => remove_times(samples, &with_margins(runs, &samples.timestamps)),
            ImportedSeries::Aggregates(aggregates) => {
                remove_intervals(aggregates, runs.iter().map(|run| run.range), resolution_ms)
            }
        }
    }
}

/// Removes from a series what was deleted at some times, and returns that. Of downsampled data it removes whole intervals.
pub(super) fn remove_deleted(
    series: &mut ImportedSeries,
    deleted: &TimeRanges,
    resolution_ms: i64,
) -> ImportOverlap {
    if deleted.is_empty() {
        return ImportOverlap::default();
    }
    let removed = match series {
        ImportedSeries::Raw(samples) => remove_times(samples, deleted),
        ImportedSeries::Aggregates(aggregates) => {
            remove_intervals(aggregates, deleted.as_slice().iter().copied(), resolution_ms)
        }
    };
    ImportOverlap { deleted: removed.samples, ..ImportOverlap::default() }
}

fn remove_intervals(
    SeriesAggregates { points, count, sum, min, max }: &mut SeriesAggregates,
    ranges: impl Iterator<Item = TimeRange>,
    resolution_ms: i64,
) -> ImportOverlap {
    let covered = ranges.map(|range| touched_intervals(range, resolution_ms)).collect();
    for column in [count, sum, min, max] {
        remove_times(column, &covered);
    }
    remove_times(points, &covered)
}

/// Widens a range to the borders of the intervals that it touches; a resolution of 0 leaves it as it is.
pub(super) fn touched_intervals(range: TimeRange, resolution_ms: i64) -> TimeRange {
    let [first, last] =
        [range.start, range.end].map(|time_ms| BlockRange::window_of(time_ms, resolution_ms.max(1)));
    TimeRange::new(first.start, last.closed().end)
}

/// Returns the lower median of the steps between some times; 0 for a single time.
fn usual_step_ms(times: &[TimestampMs]) -> i64 {
    let mut steps: Vec<i64> = times.windows(2).map(|pair| pair[1].ms_since(pair[0])).collect();
    let Some(last) = steps.len().checked_sub(1) else { return 0 };
    *steps.select_nth_unstable(last / 2).1
}

/// Returns whether no sample is missing in a step. Scrapes may be late by a good part of their interval.
fn is_regular(step_ms: i64, usual_ms: i64) -> bool {
    step_ms <= usual_ms + usual_ms / 2
}

fn runs_of_samples(samples: &Samples) -> Vec<StoredRun> {
    // A staleness marker says that the cluster lacks the series from then on.
    let live = (0..samples.len()).filter(|position| !samples.value(*position).is_stale());
    let times: Vec<TimestampMs> = live.map(|position| samples.timestamps[position]).collect();
    let mut runs: Vec<StoredRun> = Vec::new();
    for (position, time_ms) in times.iter().copied().enumerate() {
        if let Some(StoredRun { range, step_ms: Some(usual_ms) }) = runs.last_mut() {
            let step_ms = time_ms.ms_since(range.end);
            let mut local_ms = *usual_ms;
            if !is_regular(step_ms, local_ms) {
                let first = position.saturating_sub(NEIGHBOUR_STEPS + 1);
                let last = (position + NEIGHBOUR_STEPS).min(times.len() - 1);
                local_ms = usual_step_ms(&times[first..=last]).min(STEP_MS_MAX);
            }
            if is_regular(step_ms, local_ms) {
                range.end = time_ms;
                *usual_ms = local_ms;
                continue;
            }
        }
        runs.push(StoredRun { range: TimeRange::new(time_ms, time_ms), step_ms: Some(0) });
    }
    runs
}

fn runs_of_intervals(times: &[TimestampMs], resolution_ms: i64) -> Vec<StoredRun> {
    let mut runs: Vec<StoredRun> = Vec::new();
    for time_ms in times {
        let range = BlockRange::window_of(*time_ms, resolution_ms).closed();
        match runs.last_mut().filter(|run| range.start.ms_since(run.range.end) <= 1) {
            Some(run) => run.range.end = range.end,
            None => runs.push(StoredRun { range, step_ms: None }),
        }
    }
    runs
}

/// Returns the times at which samples of a source are left out.
fn with_margins(runs: &[StoredRun], source: &[TimestampMs]) -> TimeRanges {
    let source_step_ms = usual_step_ms(source).min(MARGIN_MS_MAX);
    let widen = |run: &StoredRun| {
        let margin_ms = run.step_ms.map_or(0, |step_ms| (step_ms.max(source_step_ms) - 1).max(0));
        // An end that the source has too came from it, by remote write or an earlier import, so its next sample fits.
        let [before_ms, after_ms] = [run.range.start, run.range.end]
            .map(|end_ms| if source.binary_search(&end_ms).is_ok() { 0 } else { margin_ms });
        TimeRange::new(run.range.start.saturating_sub(before_ms), run.range.end.saturating_add(after_ms))
    };
    runs.iter().map(widen).collect()
}

fn remove_times(samples: &mut Samples, covered: &TimeRanges) -> ImportOverlap {
    let (removed, kept): (Vec<usize>, Vec<usize>) =
        (0..samples.len()).partition(|position| covered.contains(samples.timestamps[*position]));
    let Some((first, last)) = removed.first().zip(removed.last()) else { return ImportOverlap::default() };
    let range = TimeRange::new(samples.timestamps[*first], samples.timestamps[*last]);
    let all = std::mem::take(samples);
    samples.extend_from(&all, kept.iter().copied());
    ImportOverlap { samples: removed.len() as u64, range: Some(range), deleted: 0 }
}

#[cfg(test)]
mod tests;
