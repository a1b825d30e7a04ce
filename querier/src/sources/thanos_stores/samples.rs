//! The samples of one replica of a series, from the chunks that stores of Thanos send: raw ones, or one for each aggregate of
//! downsampled blocks. Pure.

use model::{IntervalAggregate, SampleValue, Samples, TimestampMs};
use proto::thanos::{Aggr, AggrChunk, Chunk};
use selection::chain;
use tsdb::{ChunkDecodeError, ChunkEncoding};

/// Returns the aggregates to request from a store in order to compute `aggregate`; a Querier requests the same.
pub(super) fn wanted(aggregate: IntervalAggregate) -> Vec<Aggr> {
    match aggregate {
        IntervalAggregate::Last | IntervalAggregate::LastValue | IntervalAggregate::Average => {
            vec![Aggr::Count, Aggr::Sum]
        }
        IntervalAggregate::Counter | IntervalAggregate::Resets => vec![Aggr::Counter],
        IntervalAggregate::Count => vec![Aggr::Count],
        IntervalAggregate::Sum => vec![Aggr::Sum],
        IntervalAggregate::Min => vec![Aggr::Min],
        IntervalAggregate::Max => vec![Aggr::Max],
    }
}

/// Reads the chunks, given in the order of their first times. Where several hold samples of one time, the first one wins: a
/// sidecar and a store send the same block for some hours.
pub(super) fn read(chunks: &[AggrChunk], aggregate: IntervalAggregate) -> Result<Samples, ChunkDecodeError> {
    let mut all = Samples::default();
    let mut counter = CounterJoin::default();
    let adds_up = matches!(aggregate, IntervalAggregate::Counter | IntervalAggregate::Resets)
        && chunks.iter().any(|chunk| chunk.raw.is_none());
    for chunk in chunks {
        let mut read = match &chunk.raw {
            Some(raw) => decode(raw)?,
            None => read_intervals(chunk, aggregate, &mut counter)?,
        };
        if adds_up {
            read = counter.add_up(&read, all.timestamps.last().copied());
        }
        // Only the overlap is merged: merging everything for each chunk would be quadratic.
        let is_before = |time_ms: &TimestampMs| read.timestamps.first().is_none_or(|first| time_ms < first);
        let overlap_start = all.timestamps.partition_point(is_before);
        if overlap_start < all.len() {
            let mut overlap = Samples::default();
            overlap.extend_from(&all, overlap_start..all.len());
            all.truncate(overlap_start);
            read = chain(overlap, read);
        }
        all.extend_from(&read, 0..read.len());
    }
    Ok(all)
}

/// Returns a counter's raw value at a time, if a sample of the chunks has it. Within a downsampled chunk a reset does not show,
/// except at its end.
pub(super) fn value_at(chunks: &[AggrChunk], time_ms: TimestampMs) -> Option<f64> {
    chunks.iter().find_map(|chunk| {
        let mut counter = CounterJoin::default();
        let samples = match &chunk.raw {
            Some(raw) => decode(raw),
            None => read_intervals(chunk, IntervalAggregate::Counter, &mut counter),
        };
        let samples = samples.ok()?;
        let position = samples.timestamps.binary_search(&time_ms).ok()?;
        let end = counter.raw_value.filter(|_| position + 1 == samples.len());
        end.or(Some(samples.floats[position])).filter(|value| !value.is_nan())
    })
}

fn decode(chunk: &Chunk) -> Result<Samples, ChunkDecodeError> {
    let mut samples = Samples::default();
    tsdb::decode(encoding(chunk)?, &chunk.data, &mut samples)?;
    Ok(samples)
}

fn encoding(chunk: &Chunk) -> Result<ChunkEncoding, ChunkDecodeError> {
    ChunkEncoding::from_code(u8::try_from(chunk.r#type.saturating_add(1)).unwrap_or(u8::MAX))
}

fn part(chunk: &Option<Chunk>) -> Result<&Chunk, ChunkDecodeError> {
    chunk.as_ref().ok_or(ChunkDecodeError::Malformed("the requested aggregate is missing"))
}

fn read_intervals(
    chunk: &AggrChunk,
    aggregate: IntervalAggregate,
    counter: &mut CounterJoin,
) -> Result<Samples, ChunkDecodeError> {
    let column = |chunk: &Option<Chunk>| decode(part(chunk)?);
    match aggregate {
        IntervalAggregate::Min => column(&chunk.min),
        IntervalAggregate::Max => column(&chunk.max),
        IntervalAggregate::Sum => column(&chunk.sum),
        IntervalAggregate::Count => {
            let counts = column(&chunk.count)?;
            Ok(standing_for(&counts, &counts))
        }
        IntervalAggregate::Average => Ok(standing_for(&column(&chunk.sum)?, &column(&chunk.count)?)),
        IntervalAggregate::Last | IntervalAggregate::LastValue => {
            Ok(averages(&column(&chunk.sum)?, &column(&chunk.count)?))
        }
        IntervalAggregate::Counter | IntervalAggregate::Resets => {
            let part = part(&chunk.counter)?;
            let mut samples = Samples::default();
            counter.raw_value = tsdb::decode_counter(encoding(part)?, &part.data, &mut samples)?;
            Ok(samples)
        }
    }
}

/// Returns the values, each with the number of samples that it represents.
fn standing_for(values: &Samples, counts: &Samples) -> Samples {
    let mut samples = Samples::default();
    for (position, time_ms) in values.timestamps.iter().enumerate() {
        samples.push_value(*time_ms, TimestampMs::ZERO, values.value(position));
        let count = counts.floats.get(position).copied().unwrap_or(1.0);
        samples.hide_last((count - 1.0).clamp(0.0, f64::from(u32::MAX)) as u32);
    }
    samples
}

fn averages(sums: &Samples, counts: &Samples) -> Samples {
    let mut samples = Samples::default();
    for (position, time_ms) in sums.timestamps.iter().enumerate() {
        let count = counts.floats.get(position).copied().unwrap_or(1.0);
        let value = match sums.value(position) {
            SampleValue::Float(sum) => SampleValue::Float(sum / count),
            histogram => histogram,
        };
        samples.push_value(*time_ms, TimestampMs::ZERO, value);
    }
    samples
}

/// Joins the downsampled chunks of a counter: each begins with the real value, and rises from there as if there were no resets.
#[derive(Default)]
struct CounterJoin {
    /// The last value, and the counter's total increase.
    last: Option<(f64, f64)>,
    /// The counter's raw value at the end of the chunk being added.
    raw_value: Option<f64>,
}

impl CounterJoin {
    fn add_up(&mut self, chunk: &Samples, after_ms: Option<TimestampMs>) -> Samples {
        let mut risen = Samples::default();
        for (position, time_ms) in chunk.timestamps.iter().enumerate() {
            if after_ms.is_some_and(|after_ms| *time_ms <= after_ms) {
                continue;
            }
            let value = match chunk.value(position) {
                SampleValue::Float(value) if value.is_nan() => continue,
                SampleValue::Float(value) => {
                    let total = match self.last {
                        None => value,
                        Some((last, total)) if value >= last => total + (value - last),
                        Some((_, total)) => total + value,
                    };
                    self.last = Some((value, total));
                    SampleValue::Float(total)
                }
                histogram => histogram,
            };
            risen.push_value(*time_ms, TimestampMs::ZERO, value);
        }
        if let (Some(raw_value), Some((last, _))) = (self.raw_value.take(), self.last.as_mut()) {
            *last = raw_value;
        }
        risen
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Built column by column, since a timestamp may occur twice.
    fn samples(pairs: &[(i64, f64)]) -> Samples {
        let (timestamps, floats) = pairs.iter().map(|(time, value)| (TimestampMs(*time), *value)).unzip();
        Samples { timestamps, floats, ..Samples::default() }
    }

    fn chunk(pairs: &[(i64, f64)]) -> Option<Chunk> {
        let samples = samples(pairs);
        let data = tsdb::encode(&samples, 0..samples.len()).data;
        Some(Chunk { r#type: 0, data })
    }

    fn raw(pairs: &[(i64, f64)]) -> AggrChunk {
        AggrChunk { raw: chunk(pairs), ..AggrChunk::default() }
    }

    #[test]
    fn chunks_of_one_replica_become_one_run() {
        let chunks = [raw(&[(0, 1.0), (1, 2.0)]), raw(&[(0, 1.0), (1, 2.0)]), raw(&[(2, 3.0)])];
        assert_eq!(read(&chunks, IntervalAggregate::Last), Ok(samples(&[(0, 1.0), (1, 2.0), (2, 3.0)])));
        let damaged = Chunk { r#type: 0, data: vec![0, 9, 1] };
        assert!(
            read(&[AggrChunk { raw: Some(damaged), ..AggrChunk::default() }], IntervalAggregate::Last)
                .is_err()
        );
        assert!(read(&[AggrChunk::default()], IntervalAggregate::Min).is_err());
    }

    #[test]
    fn intervals_say_how_many_samples_they_stand_for() {
        let intervals = AggrChunk {
            sum: chunk(&[(10, 6.0), (20, 8.0)]),
            count: chunk(&[(10, 3.0), (20, 4.0)]),
            ..AggrChunk::default()
        };
        let average =
            read(std::slice::from_ref(&intervals), IntervalAggregate::Average).expect("it is whole");
        assert_eq!((average.floats.as_slice(), average.hidden.as_slice()), (&[6.0, 8.0][..], &[2, 3][..]));
        assert_eq!(read(&[intervals], IntervalAggregate::Last), Ok(samples(&[(10, 2.0), (20, 2.0)])));
    }

    #[test]
    fn a_reset_between_downsampled_chunks_shows_by_the_real_last_value() {
        // The first chunk rose to 12 over a reset, and really showed 2 at its end; the next one begins at 3.
        let counter = |pairs: &[(i64, f64)]| AggrChunk { counter: chunk(pairs), ..AggrChunk::default() };
        let chunks =
            [counter(&[(0, 10.0), (10, 12.0), (10, 2.0)]), counter(&[(20, 3.0), (30, 5.0), (30, 5.0)])];
        let risen = read(&chunks, IntervalAggregate::Counter);
        assert_eq!(risen, Ok(samples(&[(0, 10.0), (10, 12.0), (20, 13.0), (30, 15.0)])));
        let raw_value = [0, 10, 20, 25, 30].map(|time_ms| value_at(&chunks, TimestampMs(time_ms)));
        assert_eq!(raw_value, [Some(10.0), Some(2.0), Some(3.0), None, Some(5.0)]);
        assert_eq!(value_at(&[raw(&[(0, 1.0), (10, 7.0)])], TimestampMs(10)), Some(7.0));
    }

    #[test]
    fn the_first_of_many_overlapping_chunks_wins() {
        let chunks: Vec<AggrChunk> = (0..20_000).map(|time| raw(&[(time, 1.0), (time + 1, 2.0)])).collect();
        let expected: Vec<(i64, f64)> =
            (0..=20_000).map(|time| (time, if time == 0 { 1.0 } else { 2.0 })).collect();
        assert_eq!(read(&chunks, IntervalAggregate::Last), Ok(samples(&expected)));
    }
}
