//! Reserves series: their shards add them without samples, within the limits of series.
//!
//! No sample could do that. One that is stored would show data that its sender may yet withdraw, and a staleness marker would end
//! a series that exists.

use std::collections::BTreeMap;

use batch::BatchBuilder;
use bytes::Bytes;
use cluster::ControlState;
use futures::future::try_join_all;
use model::{ErrorKind, LabelSet, ShardId, TimestampMs};
use session::omitted_labels;
use storage::{AppendOutcome, StorageError};
use tokio::time::Instant;

use super::send::{BatchHeader, BatchResponse, SampleOrigin};
use super::{ShardWriter, unplaced};
use crate::forms::StoredForm;
use crate::refusals::summarize;

/// A shard's series are sent in batches of about this size, which fills a log entry.
const RESERVATION_BYTES: usize = 1 << 20;

impl ShardWriter {
    /// Adds series to the shards that own them at a time. [`AppendOutcome::over_limit`] counts those that a limit refused.
    ///
    /// # Errors
    /// Fails like [`storage::Appender::append`]; some series may have been added.
    pub async fn reserve(
        &self,
        series: Vec<LabelSet>,
        time_ms: TimestampMs,
    ) -> Result<AppendOutcome, StorageError> {
        let session = self.session.try_known().map_err(|_| unplaced())?;
        let state = session.state();
        let deadline = Instant::now() + self.config.deadline;
        let newest = state.shard_map.newest();
        let recoveries = state.recoveries();
        let mut sends = Vec::new();
        for (shard, batch) in reservations(&state, series, time_ms)? {
            let header =
                BatchHeader { shard, newest_shard: newest, recoveries, origin: SampleOrigin::Pushed };
            sends.push(self.send_batch(&session, header, batch, deadline));
        }
        let mut total = AppendOutcome::default();
        for response in try_join_all(sends).await? {
            // No split misplaces a batch without samples.
            let BatchResponse::Applied(outcome, refusals) = response else {
                return Err(StorageError::new(ErrorKind::Unavailable, "the cluster was restored meanwhile"));
            };
            total.merge(summarize(&outcome, &[], refusals));
        }
        Ok(total)
    }
}

/// Divides series among shards, each in the form in which its samples of that time are stored.
fn reservations(
    state: &ControlState,
    series: Vec<LabelSet>,
    time_ms: TimestampMs,
) -> Result<Vec<(ShardId, Bytes)>, StorageError> {
    let form = StoredForm::without(omitted_labels(state, time_ms));
    let router = state.shard_map.router();
    let mut open = BTreeMap::<ShardId, BatchBuilder>::new();
    let mut batches = Vec::new();
    for labels in series {
        let labels = form.apply(labels);
        let shard = router.shard_of(labels.stable_hash(), time_ms).ok_or_else(unplaced)?;
        let builder = open.entry(shard).or_default();
        if builder.size_bytes() >= RESERVATION_BYTES {
            batches.push((shard, std::mem::take(builder).finish_reservation()));
        }
        builder.declare(&labels);
    }
    for (shard, builder) in open {
        batches.push((shard, builder.finish_reservation()));
    }
    Ok(batches)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use batch::AppendBatch;
    use cluster::{ClusterSettings, ShardMap};
    use model::NodeId;

    use super::*;

    #[test]
    fn each_series_is_reserved_once_in_its_shard_and_its_stored_form() {
        let mut state = ControlState::newest();
        let external_labels = [("cluster".to_owned(), "eu".to_owned())].into();
        state.settings = Some(Arc::new(ClusterSettings { external_labels, ..ClusterSettings::default() }));
        let mut sent = Vec::new();
        let mut stored = Vec::new();
        for number in 0..400 {
            let name = format!("m{number}_{}", "x".repeat(8000));
            sent.push(LabelSet::from_pairs([("__name__", &*name), ("cluster", "eu")]));
            stored.push(LabelSet::from_pairs([("__name__", &*name)]));
        }
        assert!(reservations(&state, sent.clone(), TimestampMs(7)).is_err(), "there are no shards yet");
        state.shard_map = ShardMap::even(vec![vec![NodeId(1)]; 2]).into();
        let batches = reservations(&state, sent, TimestampMs(7)).expect("shards are placed");
        assert_eq!(batches.len(), 4, "each shard has 1.5 MiB");
        let mut reserved = Vec::new();
        for (shard, bytes) in batches {
            let batch = AppendBatch::decode(&bytes).expect("a batch");
            assert!(batch.is_reservation());
            assert!(batch.declared().iter().all(|labels| state.shard_map.shard_of(labels) == Some(shard)));
            reserved.extend_from_slice(batch.declared());
        }
        reserved.sort();
        stored.sort();
        assert!(reserved == stored);
    }
}
