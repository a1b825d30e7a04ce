//! A chunk of a block that Thanos downsampled: five chunks in one, for count, sum, minimum, maximum and counter.
//!
//! Each is its length, its encoding and its data; one that is absent has the length 0 and nothing else. Histograms have no
//! minimum and maximum. A float counter has two more samples: before the others the first raw one, and after them, at the
//! time of the last one, the last raw value.

use model::varint::ByteCursor;
use model::{Samples, TimestampMs};

use crate::chunk::{self, ChunkEncoding, xor};
use crate::error::ChunkFault;

/// The encoding byte of such a chunk.
const AGGREGATES_CODE: u8 = 0xff;

/// The slots of one chunk. All columns have the same times: the end of each slot, and for the last slot the time of its last
/// sample.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AggregateChunk {
    /// How many samples each slot had.
    pub count: Samples,
    /// Floats or histograms.
    pub sum: Samples,
    /// Empty for histograms.
    pub min: Samples,
    /// Empty for histograms.
    pub max: Samples,
    /// The first raw value plus all increases up to the end of each slot, as if there had been no reset.
    pub counter: Samples,
    /// The first raw sample; unknown for histograms, and in blocks of old releases.
    pub first: Option<(TimestampMs, f64)>,
    /// The last raw value; unknown for histograms.
    pub last: Option<f64>,
}

impl AggregateChunk {
    /// Decodes a chunk of a downsampled block. Some releases of Thanos left raw chunks there; each of their samples is a slot.
    pub(crate) fn decode(code: u8, data: &[u8]) -> Result<Self, ChunkFault> {
        if code != AGGREGATES_CODE {
            return Ok(Self::of_samples(&decoded(Some((ChunkEncoding::of_code(code)?, data)))?));
        }
        let mut cursor = ByteCursor::new(data);
        let mut chunk = Self::default();
        for column in [&mut chunk.count, &mut chunk.sum, &mut chunk.min, &mut chunk.max] {
            *column = decoded(next_part(&mut cursor)?)?;
        }
        match next_part(&mut cursor)? {
            Some((ChunkEncoding::Xor, data)) => chunk.read_float_counter(data)?,
            part => chunk.counter = decoded(part)?,
        }
        let times = &chunk.count.timestamps;
        let is_complete = |column: &Samples| column.timestamps == *times;
        let has_extremes = is_complete(&chunk.min) && is_complete(&chunk.max);
        let has_histograms =
            chunk.sum.histograms.len() == times.len() && chunk.counter.histograms.len() == times.len();
        if !is_complete(&chunk.sum) || !is_complete(&chunk.counter) || !(has_extremes || has_histograms) {
            return Err(ChunkFault::Malformed("the aggregates of the chunk have different times"));
        }
        Ok(chunk)
    }

    /// Returns samples as slots of one sample each, without staleness markers.
    pub fn of_samples(samples: &Samples) -> Self {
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

    fn read_float_counter(&mut self, data: &[u8]) -> Result<(), ChunkFault> {
        // Not `chunk::decode`: times repeat here.
        let mut all = Samples::default();
        xor::decode(data, &mut all)?;
        let mut points: Vec<(TimestampMs, f64)> = all.timestamps.into_iter().zip(all.floats).collect();
        let slots = self.count.len();
        if points.len() > slots
            && matches!(points[..], [.., (last_ms, _), (again_ms, _)] if last_ms == again_ms)
        {
            self.last = points.pop().map(|(_, value)| value);
        }
        if points.len() > slots {
            self.first = Some(points.remove(0));
        }
        if !points.is_sorted_by(|a, b| a.0 < b.0) {
            return Err(ChunkFault::Malformed("timestamps do not ascend"));
        }
        points.into_iter().for_each(|(time_ms, value)| self.counter.push(time_ms, value));
        Ok(())
    }
}

/// Returns the next of the five chunks; `None` if it is absent.
fn next_part<'a>(cursor: &mut ByteCursor<'a>) -> Result<Option<(ChunkEncoding, &'a [u8])>, ChunkFault> {
    let length = cursor.u32().map_err(|_| ChunkFault::Truncated)? as usize;
    if length == 0 {
        return Ok(None);
    }
    let encoding = ChunkEncoding::of_code(cursor.byte().map_err(|_| ChunkFault::Truncated)?)?;
    Ok(Some((encoding, cursor.take(length).map_err(|_| ChunkFault::Truncated)?)))
}

fn decoded(part: Option<(ChunkEncoding, &[u8])>) -> Result<Samples, ChunkFault> {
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

    fn encoded(slots: &[(i64, f64)], counter: &[(i64, f64)]) -> Vec<u8> {
        let mut data = Vec::new();
        for column in [slots, slots, slots, slots, counter] {
            let part = xor::encode(&samples(column), 0..column.len());
            push_unsigned(&mut data, part.len() as u64);
            data.push(ChunkEncoding::Xor.code());
            data.extend(part);
        }
        data
    }

    #[test]
    fn the_raw_ends_of_a_counter_are_told_from_its_slots() {
        let check = |slots: &[(i64, f64)], counter: &[(i64, f64)], first: Option<(i64, f64)>, last| {
            let chunk = AggregateChunk::decode(AGGREGATES_CODE, &encoded(slots, counter)).expect("undamaged");
            let first = first.map(|(time_ms, value)| (TimestampMs(time_ms), value));
            assert_eq!((chunk.counter, chunk.first, chunk.last), (samples(slots), first, last));
        };
        check(&[(9, 5.0), (14, 8.0)], &[(1, 2.0), (9, 5.0), (14, 8.0), (14, 1.0)], Some((1, 2.0)), Some(1.0));
        check(&[(9, 5.0), (14, 8.0)], &[(9, 5.0), (14, 8.0), (14, 1.0)], None, Some(1.0));
        check(&[(3, 5.0)], &[(3, 5.0), (3, 5.0), (3, 5.0)], Some((3, 5.0)), Some(5.0));
    }

    #[test]
    fn a_chunk_that_is_cut_or_uneven_is_refused() {
        let good = encoded(&[(9, 5.0)], &[(9, 5.0)]);
        assert!((0..good.len()).all(|end| AggregateChunk::decode(AGGREGATES_CODE, &good[..end]).is_err()));
        assert!(AggregateChunk::decode(AGGREGATES_CODE, &encoded(&[(9, 5.0)], &[(8, 5.0)])).is_err());
    }
}
