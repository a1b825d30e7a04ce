//! Slots that a shard handed over to other shards, and the time from which its log refuses their samples.
//!
//! A writer routes those samples correctly if it knows the shard that got the slots. So a batch is refused as a whole if its
//! writer does not know that shard and the batch extends past the border; other batches need no lookup. A read
//! past the border is refused for the same reason: its reader would not ask that shard.

use std::io::{self, Read, Write};

use batch::AppendBatch;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use head::Head;
use model::{ShardId, TimestampMs};

/// How many times one shard can be halved, plus a margin.
const SPLITS_MAX: usize = 64;

/// The handovers, the latest last.
#[derive(Clone, Debug, Default)]
pub(crate) struct HandedOver(Vec<(ShardId, TimestampMs)>);

impl HandedOver {
    /// Applies a handover, unless the head already has samples at or after its time. Repeating a handover to the same shard
    /// returns the first response.
    pub(crate) fn apply(&mut self, head: &Head, to: ShardId, from_ms: TimestampMs) -> Bytes {
        let known = self.0.iter().find(|(shard, _)| *shard == to).map(|(_, from_ms)| *from_ms);
        let is_free =
            || head.stats().max_ms.is_none_or(|max_ms| max_ms < from_ms) && self.0.len() < SPLITS_MAX;
        let taken = known.or_else(|| is_free().then_some(from_ms));
        if known.is_none() && taken.is_some() {
            self.0.push((to, from_ms));
        }
        let mut out = BytesMut::new();
        if let Some(from_ms) = taken {
            out.put_i64_le(from_ms.0);
        }
        out.freeze()
    }

    /// Returns the shard that a writer must know before it places these samples; `None` when it knew enough.
    pub(crate) fn misplaced(&self, batch: &AppendBatch, newest: ShardId) -> Option<ShardId> {
        self.0.last().filter(|(shard, _)| newest < *shard)?;
        let samples = batch.samples().iter().map(|sample| sample.time_ms);
        let times = samples.chain(batch.exemplars().iter().map(|of| of.exemplar.time_ms));
        let latest_ms = times.max()?;
        let is_behind = |(shard, from_ms): &(ShardId, TimestampMs)| newest < *shard && latest_ms >= *from_ms;
        self.0.iter().filter(|of| is_behind(of)).map(|(shard, _)| *shard).max()
    }

    /// Returns the first border of the shards that began after `newest`, with its shard.
    pub(crate) fn first_unknown(&self, newest: ShardId) -> Option<(ShardId, TimestampMs)> {
        self.0.iter().copied().filter(|(shard, _)| newest < *shard).min_by_key(|(_, from_ms)| *from_ms)
    }

    pub(crate) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&(self.0.len() as u32).to_le_bytes())?;
        for (shard, from_ms) in &self.0 {
            out.write_all(&shard.0.to_le_bytes())?;
            out.write_all(&from_ms.0.to_le_bytes())?;
        }
        Ok(())
    }

    /// Restores the handovers from a snapshot.
    pub(crate) fn restore(&mut self, input: &mut dyn Read) -> io::Result<()> {
        let mut count = [0; 4];
        input.read_exact(&mut count)?;
        let count = u32::from_le_bytes(count) as usize;
        if count > SPLITS_MAX {
            return Err(io::Error::other(format!("a shard snapshot with {count} splits")));
        }
        self.0.clear();
        for _ in 0..count {
            let mut entry = [0; 12];
            input.read_exact(&mut entry)?;
            let mut entry = entry.as_slice();
            self.0.push((ShardId(entry.get_u32_le()), TimestampMs(entry.get_i64_le())));
        }
        Ok(())
    }
}

/// Decodes the response to a handover: the time from which it applies, or `None` if it came too late.
pub(crate) fn decode_taken(response: &[u8]) -> Option<TimestampMs> {
    response.try_into().ok().map(i64::from_le_bytes).map(TimestampMs)
}

#[cfg(test)]
mod tests {
    use batch::BatchBuilder;
    use head::HeadConfig;
    use model::LabelSet;

    use super::*;

    fn batch(times_ms: &[i64]) -> AppendBatch {
        let mut builder = BatchBuilder::new();
        let series = builder.declare(&LabelSet::from_pairs([("__name__", "up")]));
        times_ms.iter().for_each(|time_ms| builder.push_declared(series, TimestampMs(*time_ms), 1.0));
        AppendBatch::decode(&builder.finish()).expect("a builder writes batches")
    }

    #[test]
    fn only_writers_that_know_place_samples_behind_the_border() {
        let config =
            HeadConfig { out_of_order_window_ms: 0, future_ms_max: 0, series_max: 9, exemplars_max: 0 };
        let head = Head::new(config);
        head.apply(TimestampMs(1000), &batch(&[500]));
        let mut given = HandedOver::default();
        assert_eq!(
            decode_taken(&given.apply(&head, ShardId(3), TimestampMs(500))),
            None,
            "a sample lies there already"
        );
        assert_eq!(given.misplaced(&batch(&[900]), ShardId(1)), None);
        assert_eq!(decode_taken(&given.apply(&head, ShardId(3), TimestampMs(501))), Some(TimestampMs(501)));
        assert_eq!(
            decode_taken(&given.apply(&head, ShardId(3), TimestampMs(900))),
            Some(TimestampMs(501)),
            "as the first time"
        );
        let mut snapshot = Vec::new();
        given.write(&mut snapshot).expect("memory");
        let mut restored = HandedOver::default();
        restored.restore(&mut snapshot.as_slice()).expect("as written");
        for given in [given, restored] {
            for (times_ms, newest, misplaced) in
                [(&[100, 500][..], 2, None), (&[501, 100], 2, Some(3)), (&[501], 3, None), (&[501], 4, None)]
            {
                let actual = given.misplaced(&batch(times_ms), ShardId(newest));
                assert_eq!(actual, misplaced.map(ShardId), "{times_ms:?} by one that knows {newest}");
            }
        }
    }
}
