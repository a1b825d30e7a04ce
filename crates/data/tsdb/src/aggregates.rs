//! A chunk of a block that Thanos downsampled: five chunks in one, for count, sum, minimum, maximum and counter.
//!
//! Each is its length, its encoding and its data; one that is absent has the length 0 and nothing else. Histograms have no
//! minimum and maximum. A float counter has two more samples: before the others the first raw one, and after them, at the
//! time of the last one, the last raw value. In an hour, Thanos leaves out of the counter every point that is NaN, as the total
//! becomes after two infinite samples.

use model::varint::ByteCursor;
use model::{Samples, TimestampMs};

use crate::chunk::{self, ChunkEncoding, xor};
use crate::error::ChunkDecodeError;

/// The encoding byte of such a chunk.
const AGGREGATES_CODE: u8 = 0xff;

/// The intervals of one chunk. All columns have the same times: the end of each interval, and for the last interval the time of its last
/// sample.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AggregateChunk {
    /// How many samples each interval had.
    pub count: Samples,
    /// Floats or histograms.
    pub sum: Samples,
    /// Empty for histograms.
    pub min: Samples,
    /// Empty for histograms.
    pub max: Samples,
    /// The first raw value plus all increases up to the end of each interval, as if there had been no reset; NaN where that is
    /// unknown.
    pub counter: Samples,
    /// The first raw sample; unknown for histograms, and in blocks of old releases.
    pub first: Option<(TimestampMs, f64)>,
    /// The last raw value; unknown for histograms.
    pub last: Option<f64>,
}

impl AggregateChunk {
    /// Decodes a chunk of a downsampled block. Some releases of Thanos left raw chunks there; each of their samples is an interval.
    pub(crate) fn decode(code: u8, data: &[u8]) -> Result<Self, ChunkDecodeError> {
        if code != AGGREGATES_CODE {
            return Ok(Self::from_samples(&decoded(Some((ChunkEncoding::from_code(code)?, data)))?));
        }
        let mut cursor = ByteCursor::new(data);
        let mut chunk = Self::default();
        for column in [&mut chunk.count, &mut chunk.sum, &mut chunk.min, &mut chunk.max] {
            *column = decoded(next_part(&mut cursor)?)?;
        }
        match next_part(&mut cursor)? {
            Some((ChunkEncoding::Xor, data)) => chunk.read_float_counter(data)?,
            None if !chunk.min.is_empty() => {
                chunk.count.timestamps.iter().for_each(|time_ms| chunk.counter.push(*time_ms, f64::NAN));
            }
            part => chunk.counter = decoded(part)?,
        }
        chunk.repair_extremes();
        let times = &chunk.count.timestamps;
        let is_complete = |column: &Samples| column.timestamps == *times;
        let has_extremes = is_complete(&chunk.min) && is_complete(&chunk.max);
        let has_histograms =
            chunk.sum.histograms.len() == times.len() && chunk.counter.histograms.len() == times.len();
        if !is_complete(&chunk.sum) || !is_complete(&chunk.counter) || !(has_extremes || has_histograms) {
            return Err(ChunkDecodeError::Malformed("the aggregates of the chunk have different times"));
        }
        Ok(chunk)
    }

    /// Returns samples as intervals of one sample each, without staleness markers.
    pub fn from_samples(samples: &Samples) -> Self {
        let mut chunk = Self::default();
        let live = (0..samples.len()).filter(|at| !samples.value(*at).is_stale());
        chunk.sum.extend_from(samples, live);
        chunk.sum.timestamps.iter().for_each(|time_ms| chunk.count.push(*time_ms, 1.0));
        let floats = (0..chunk.sum.len()).filter(|at| chunk.sum.histogram(*at).is_none());
        chunk.min.extend_from(&chunk.sum, floats);
        chunk.max = chunk.min.clone();
        chunk.counter = chunk.sum.clone();
        chunk
    }

    fn read_float_counter(&mut self, data: &[u8]) -> Result<(), ChunkDecodeError> {
        // Not `chunk::decode`: times repeat here.
        let mut all = Samples::default();
        xor::decode(data, &mut all)?;
        let mut points: Vec<(TimestampMs, f64)> = all.timestamps.into_iter().zip(all.floats).collect();
        let times = &self.count.timestamps;
        // Where the chunk has one sample, its time is there three times; twice in old releases, which wrote no first one.
        if matches!(points[..], [.., (last_ms, _), (again_ms, _)] if last_ms == again_ms) {
            let (time_ms, value) = points.remove(points.len() - 1);
            self.last = (times.last() == Some(&time_ms)).then_some(value);
        }
        let has_first = match points[..] {
            [(first_ms, _), (again_ms, _), ..] if first_ms == again_ms => true,
            [(first_ms, _), ..] => times.binary_search(&first_ms).is_err(),
            [] => false,
        };
        if has_first {
            self.first = Some(points.remove(0)).filter(|(first_ms, _)| Some(first_ms) <= times.first());
        }
        if !points.is_sorted_by(|a, b| a.0 < b.0) {
            return Err(ChunkDecodeError::Malformed("timestamps do not ascend"));
        }
        for time_ms in times {
            let found = points.binary_search_by_key(time_ms, |point| point.0);
            self.counter.push(*time_ms, found.map_or(f64::NAN, |at| points[at].1));
        }
        Ok(())
    }

    /// Thanos starts the extremes at the largest finite values, and leaves them there if an interval has only NaN or one infinity.
    fn repair_extremes(&mut self) {
        let extremes = self.min.floats.iter_mut().zip(&mut self.max.floats);
        for ((min, max), sum) in extremes.zip(&self.sum.floats) {
            if !sum.is_finite() && (*min == f64::MAX || *max == f64::MIN) {
                *min = *sum;
                *max = *sum;
            }
        }
    }
}

/// Returns the next of the five chunks; `None` if it is absent.
fn next_part<'a>(cursor: &mut ByteCursor<'a>) -> Result<Option<(ChunkEncoding, &'a [u8])>, ChunkDecodeError> {
    let length = cursor.u32().map_err(|_| ChunkDecodeError::Truncated)? as usize;
    if length == 0 {
        return Ok(None);
    }
    let encoding = ChunkEncoding::from_code(cursor.byte().map_err(|_| ChunkDecodeError::Truncated)?)?;
    Ok(Some((encoding, cursor.take(length).map_err(|_| ChunkDecodeError::Truncated)?)))
}

fn decoded(part: Option<(ChunkEncoding, &[u8])>) -> Result<Samples, ChunkDecodeError> {
    let mut samples = Samples::default();
    part.map_or(Ok(()), |(encoding, data)| chunk::decode(encoding, data, &mut samples))?;
    Ok(samples)
}

#[cfg(test)]
mod tests {
    use model::varint::push_unsigned;

    use super::*;

    fn samples(points: &[(i64, f64)]) -> Samples {
        let timestamps = points.iter().map(|point| TimestampMs(point.0)).collect();
        Samples { timestamps, floats: points.iter().map(|point| point.1).collect(), ..Samples::default() }
    }

    fn encoded(intervals: &[(i64, f64)], counter: &[(i64, f64)]) -> Vec<u8> {
        let mut data = Vec::new();
        for column in [intervals, intervals, intervals, intervals, counter] {
            if column.is_empty() {
                data.push(0);
                continue;
            }
            let part = xor::encode(&samples(column), 0..column.len());
            push_unsigned(&mut data, part.len() as u64);
            data.push(ChunkEncoding::Xor.code());
            data.extend(part);
        }
        data
    }

    #[test]
    fn the_raw_ends_of_a_counter_are_told_from_its_intervals() {
        let check = |intervals: &[(i64, f64)], counter: &[(i64, f64)], first: Option<(i64, f64)>, last| {
            let chunk =
                AggregateChunk::decode(AGGREGATES_CODE, &encoded(intervals, counter)).expect("undamaged");
            let first = first.map(|(time_ms, value)| (TimestampMs(time_ms), value));
            assert_eq!((chunk.counter, chunk.first, chunk.last), (samples(intervals), first, last));
        };
        check(&[(9, 5.0), (14, 8.0)], &[(1, 2.0), (9, 5.0), (14, 8.0), (14, 1.0)], Some((1, 2.0)), Some(1.0));
        check(&[(9, 5.0), (14, 8.0)], &[(9, 5.0), (14, 8.0), (14, 1.0)], None, Some(1.0));
        check(&[(3, 5.0)], &[(3, 5.0), (3, 5.0), (3, 5.0)], Some((3, 5.0)), Some(5.0));
    }

    #[test]
    fn a_chunk_that_is_cut_or_out_of_order_is_refused() {
        let good = encoded(&[(9, 5.0)], &[(9, 5.0)]);
        assert!((0..good.len()).all(|end| AggregateChunk::decode(AGGREGATES_CODE, &good[..end]).is_err()));
        assert!(
            AggregateChunk::decode(AGGREGATES_CODE, &encoded(&[(9, 5.0)], &[(9, 5.0), (8, 5.0)])).is_err()
        );
    }

    #[test]
    fn totals_that_thanos_left_out_are_unknown() {
        let intervals = [(9, 5.0), (19, f64::INFINITY), (24, 8.0)];
        for (counter, known, first, last) in [
            (&[(1, 2.0), (9, 5.0), (24, 8.0), (24, 1.0)][..], [true, false, true], true, Some(1.0)),
            (&[(1, 2.0), (9, 5.0), (12, 6.0), (12, 6.0)], [true, false, false], true, None),
            (&[(21, 2.0), (24, 8.0), (24, 1.0)], [false, false, true], false, Some(1.0)),
            (&[], [false; 3], false, None),
        ] {
            let chunk =
                AggregateChunk::decode(AGGREGATES_CODE, &encoded(&intervals, counter)).expect("undamaged");
            let found: Vec<bool> = chunk.counter.floats.iter().map(|total| !total.is_nan()).collect();
            assert_eq!(
                (&found[..], chunk.first.is_some(), chunk.last),
                (&known[..], first, last),
                "{counter:?}"
            );
        }
    }
}
