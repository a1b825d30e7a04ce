//! Asks the shards when series had their last samples.
//!
//! A writer that takes over from another process does not know which series that one wrote. It recognizes them by their labels and by the
//! times of their samples, and ends those that it does not continue.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster::ControlState;
use model::{LabelSet, Matcher, ShardId, TimeRange, TimestampMs};
use proto::connect::{Channel, RESERVED_MESSAGE_BYTES_MAX, reserving};
use proto::convert::matchers_to_wire;
use proto::store::recent_samples_client::RecentSamplesClient;
use proto::store::{Selector, TimesRequest, TimesResponse};
use storage::{MemoryPool, ReaderClass};

use crate::KnownSession;
use crate::error::{ReplicaError, ShardReadError};

/// How often the replicas of a shard are asked in turn, and the pause in between: together they outlast a short outage.
const ROUNDS_MAX: usize = 60;
const ROUND_PAUSE: Duration = Duration::from_secs(2);
/// How many times of a single series are asked for.
const TIMES_MAX: u32 = 64;

/// The times of the last samples of a series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeriesTimes {
    /// The labels as they are stored.
    pub labels: LabelSet,
    /// Ascending, since the last staleness marker.
    pub times_ms: Vec<TimestampMs>,
}

/// No replica of a shard told the times of its samples.
#[derive(Debug, thiserror::Error)]
#[error("cannot read the times of samples from shard {shard}: {reason}")]
pub struct SampleTimesError {
    shard: ShardId,
    reason: ShardReadError,
}

impl KnownSession {
    /// Returns the series that satisfy a selector and were left open: their newest sample is in the range and is no staleness marker. Each
    /// has its last two times at most.
    ///
    /// # Errors
    /// If a shard does not answer, or `memory` has no room for its response.
    pub async fn idle_series(
        &self,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        memory: &Arc<MemoryPool>,
    ) -> Result<Vec<SeriesTimes>, SampleTimesError> {
        let request = TimesRequest { only_idle: true, times_max: 2, ..times_request(selectors, range) };
        self.ask_times(all_shards(&self.state()), request, memory).await
    }

    /// Returns the series that satisfy a selector and whose last sample in the range is no staleness marker.
    ///
    /// # Errors
    /// If a shard does not answer, or `memory` has no room for its response.
    pub async fn written_series(
        &self,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        memory: &Arc<MemoryPool>,
    ) -> Result<Vec<LabelSet>, SampleTimesError> {
        let request = TimesRequest { times_max: 1, ..times_request(selectors, range) };
        let found = self.ask_times(all_shards(&self.state()), request, memory).await?;
        Ok(found.into_iter().map(|series| series.labels).collect())
    }

    /// Returns the last times in a range of the series with these stored labels, ascending, since its last staleness marker.
    ///
    /// # Errors
    /// If its shard does not answer.
    pub async fn sample_times(
        &self,
        labels: &LabelSet,
        range: TimeRange,
    ) -> Result<Vec<TimestampMs>, SampleTimesError> {
        // A split within the range moves the series to another shard.
        let mut shards = BTreeSet::new();
        for time_ms in [range.start, range.end] {
            shards.extend(self.state().shard_map.router().shard_of(labels.stable_hash(), time_ms));
        }
        let selector = labels.iter().map(|(name, value)| Matcher::equal(name, value)).collect();
        let request = TimesRequest { times_max: TIMES_MAX, ..times_request(&[selector], range) };
        // The times of one series need no reservation.
        let found = self.ask_times(shards, request, &MemoryPool::new(u64::MAX)).await?;
        let same = found.into_iter().filter(|series| series.labels == *labels);
        let mut times_ms: Vec<TimestampMs> = same.flat_map(|series| series.times_ms).collect();
        times_ms.sort_unstable();
        Ok(times_ms)
    }

    async fn ask_times(
        &self,
        shards: BTreeSet<ShardId>,
        request: TimesRequest,
        memory: &Arc<MemoryPool>,
    ) -> Result<Vec<SeriesTimes>, SampleTimesError> {
        let mut found = Vec::new();
        for shard in shards {
            let response = self.ask_shard(shard, &request, memory).await;
            for series in response.map_err(|reason| SampleTimesError { shard, reason })?.series {
                let labels = LabelSet::from_bytes(&series.labels);
                let labels = labels.map_err(|error| SampleTimesError { shard, reason: error.into() })?;
                found.push(SeriesTimes {
                    labels,
                    times_ms: series.times_ms.into_iter().map(TimestampMs).collect(),
                });
            }
        }
        Ok(found)
    }

    /// Returns the first response of a replica.
    async fn ask_shard(
        &self,
        shard: ShardId,
        request: &TimesRequest,
        memory: &Arc<MemoryPool>,
    ) -> Result<TimesResponse, ShardReadError> {
        let mut failure = ShardReadError::NoReplica;
        for round in 0..ROUNDS_MAX {
            if round > 0 {
                tokio::time::sleep(ROUND_PAUSE).await;
            }
            let call = |channel| {
                let channel = reserving(channel, memory, ReaderClass::Rule, "process");
                ask_replica(channel, TimesRequest { shard: shard.0, ..request.clone() })
            };
            match self.read_any_replica(shard, None, call).await {
                Ok((_, response)) => return Ok(response),
                Err(reason) => failure = reason,
            }
        }
        Err(failure)
    }
}

async fn ask_replica(channel: Channel, request: TimesRequest) -> Result<TimesResponse, ReplicaError> {
    let mut client = RecentSamplesClient::new(channel).max_decoding_message_size(RESERVED_MESSAGE_BYTES_MAX);
    Ok(client.times(request).await.map_err(ReplicaError::Status)?.into_inner())
}

fn times_request(selectors: &[Vec<Matcher>], range: TimeRange) -> TimesRequest {
    let selectors =
        selectors.iter().map(|matchers| Selector { matchers: matchers_to_wire(matchers) }).collect();
    TimesRequest { selectors, start_ms: range.start.0, end_ms: range.end.0, ..TimesRequest::default() }
}

/// Returns the shards that own slots; one that a split is still preparing has no samples.
pub(crate) fn all_shards(state: &ControlState) -> BTreeSet<ShardId> {
    let map = &state.shard_map;
    map.shards.keys().copied().filter(|shard| map.begun_ms(*shard).is_some()).collect()
}
