//! Decodes the chunks of one series into rows of the exported table: one for each sample, or for each interval.

use chunk::{ChunkError, EncodedChunk};
use model::{IntervalAggregate, Samples, TimeRange, TimestampMs};
use sample_table::{IntervalTotals, TableRow};

/// What a row needs of an interval. The thinned counter has the last sample also where a staleness marker ends the interval.
const INTERVAL_AGGREGATES: [IntervalAggregate; 4] =
    [IntervalAggregate::Counter, IntervalAggregate::Average, IntervalAggregate::Min, IntervalAggregate::Max];

/// Returns the aggregates to read of a block; a raw one has its samples for any.
pub(super) fn aggregates_of(resolution_ms: i64) -> &'static [IntervalAggregate] {
    if resolution_ms == 0 { &INTERVAL_AGGREGATES[..1] } else { &INTERVAL_AGGREGATES }
}

/// The chunks of a series in blocks of one resolution, in the order of [`INTERVAL_AGGREGATES`].
#[derive(Default)]
pub(super) struct SeriesChunks([Vec<EncodedChunk>; 4]);

impl SeriesChunks {
    /// Adds the chunks of a block; at equal timestamps those that came first count.
    pub(super) fn add(&mut self, aggregate: IntervalAggregate, chunks: Vec<EncodedChunk>) {
        let at = INTERVAL_AGGREGATES.iter().position(|known| *known == aggregate).expect("no other is read");
        self.0[at].extend(chunks);
    }

    /// Returns the rows in a range, without staleness markers.
    pub(super) fn rows(&self, range: TimeRange, resolution_ms: i64) -> Result<Vec<TableRow>, ChunkError> {
        let read = |at: usize, start_ms: TimestampMs| {
            let mut samples = Samples::default();
            chunk::read_merged(&self.0[at], start_ms, range.end, &mut samples)?;
            samples.remove_previous_totals();
            Ok::<_, ChunkError>(samples)
        };
        let points = read(0, range.start.saturating_sub(resolution_ms))?;
        let is_live = |at: &usize| !points.value(*at).is_stale();
        let row_of = |at: usize| TableRow {
            time_ms: points.timestamps[at],
            value: float(&points, at),
            histogram: points.histogram(at).cloned(),
            interval: None,
        };
        if resolution_ms == 0 {
            return Ok((0..points.len()).filter(is_live).map(row_of).collect());
        }
        let sums = read(1, range.start)?;
        let least = read(2, range.start)?;
        let greatest = read(3, range.start)?;
        let interval = |(at, time_ms): (usize, &TimestampMs)| {
            let until =
                |end_ms: TimestampMs| points.timestamps.partition_point(|point_ms| *point_ms <= end_ms);
            let last = (until(time_ms.saturating_sub(resolution_ms))..until(*time_ms)).rfind(is_live);
            let of =
                |column: &Samples| column.timestamps.binary_search(time_ms).ok().map(|at| column.floats[at]);
            let totals = IntervalTotals {
                resolution_ms,
                count: i64::from(sums.hidden(at)) + 1,
                sum: float(&sums, at),
                min: of(&least),
                max: of(&greatest),
            };
            TableRow { time_ms: *time_ms, interval: Some(totals), ..last.map(row_of).unwrap_or_default() }
        };
        Ok(sums.timestamps.iter().enumerate().map(interval).collect())
    }
}

fn float(samples: &Samples, at: usize) -> Option<f64> {
    samples.histogram(at).is_none().then(|| samples.floats[at])
}
