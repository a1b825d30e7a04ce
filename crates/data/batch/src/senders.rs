//! Who sent a sample, where several senders may write one series.

use model::TimestampMs;
use model::varint::{ByteCursor, push_unsigned};

use crate::BatchError;

/// The longest time for which a silent source keeps its series: the default lookback.
pub const SOURCE_SILENCE_MS_MAX: i64 = 300_000;

/// By how much one of a sender's parallel queues may lag behind the others. It is below the default lookback, so waiting so long leaves no gap.
pub const QUEUE_LAG_MS_MAX: i64 = 240_000;

/// The sender of a sample. The default stands for the series' usual one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SampleSender {
    /// A hash of the name of its replica in an HA pair; 0 if the shard need not know it.
    pub replica: u32,
    /// Whether another replica is elected for the sample's time.
    pub is_standby: bool,
    /// For a standby: whether the sample is from shortly after a failover of its pair, or from before. Its series may then have lost its writer.
    pub is_near_failover: bool,
    /// A hash of its labels before relabeling changed them; 0 if it did not.
    pub relabeled_from: u32,
}

impl SampleSender {
    pub(crate) fn write(self, out: &mut Vec<u8>) {
        let flags = u64::from(self.is_near_failover) << 1 | u64::from(self.is_standby);
        push_unsigned(out, u64::from(self.replica) << 2 | flags);
        push_unsigned(out, u64::from(self.relabeled_from));
    }

    pub(crate) fn read(column: &mut ByteCursor<'_>) -> Result<Self, BatchError> {
        let pair = column.unsigned()?;
        match (u32::try_from(pair >> 2), u32::try_from(column.unsigned()?)) {
            (Ok(replica), Ok(relabeled_from)) => Ok(Self {
                replica,
                is_standby: pair & 1 != 0,
                is_near_failover: pair & 2 != 0,
                relabeled_from,
            }),
            _ => Err(column.malformed("the sender of a sample is out of range").into()),
        }
    }
}

/// The sent series that writes a stored one, among those that relabeling has made equal.
///
/// Their samples would alternate, and each fall of a counter would count as a reset. So the first keeps the stored series until it falls
/// silent. One that only follows another, as a new pod follows an old one, loses nothing: refusals begin when the first has written again
/// after a rival.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeriesSource {
    /// See [`SampleSender::relabeled_from`].
    pub sent: u32,
    /// The time of its newest sample.
    pub newest_ms: TimestampMs,
    /// For how long after that it keeps its place.
    pub silence_ms: i64,
    /// The time of the first sample of another series that became the same.
    pub rival_ms: Option<TimestampMs>,
}

impl SeriesSource {
    /// Creates the source that has sent its first sample.
    pub fn new(sent: u32, newest_ms: TimestampMs) -> Self {
        Self { sent, newest_ms, silence_ms: SOURCE_SILENCE_MS_MAX, rival_ms: None }
    }

    /// Notes a sample of this source or of a rival, and returns whether it may be stored.
    pub fn admit(&mut self, sent: u32, time_ms: TimestampMs) -> bool {
        let step_ms = time_ms.ms_since(self.newest_ms);
        if sent == self.sent {
            if step_ms > 0 {
                // One sample may be missing, and the next one late.
                self.silence_ms = step_ms.saturating_mul(3).min(SOURCE_SILENCE_MS_MAX);
                self.newest_ms = time_ms;
            }
            return true;
        }
        if step_ms > self.silence_ms {
            *self = Self::new(sent, time_ms);
            return true;
        }
        self.newest_ms <= *self.rival_ms.get_or_insert(time_ms)
    }
}
