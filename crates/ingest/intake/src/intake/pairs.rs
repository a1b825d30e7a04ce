//! HA pairs: tells the shards which samples come from a standby, and takes the replica's label out of their series.
//!
//! Each series is judged by its own labels, since a relay mixes senders in one request, and each sample by its own time. Not
//! here: the election, and which samples of a standby a shard stores. Reasons: `docs/design/ingestion.md#identifying-a-pair`, `docs/design/ingestion.md#failover-by-sample-time`.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use access::Caller;
use async_trait::async_trait;
use bytes::BytesMut;
use config::norn::HaPairLabels;
use model::{ErrorKind, LabelSet, TimeRange, TimeRanges, TimestampMs};
use storage::{PairReplica, SeriesLabels, SeriesWrite, StorageError};

use super::senders::{HaSender, SenderResolver, hash_sender};
use super::{PointCounts, PushRefusal, RefusalReason};

/// Maximum number of replicas in one request: each may cost an entry in the control group's log.
const SENDERS_MAX: usize = 2_000;

/// Decides whose samples are stored in each HA pair: Prometheus servers that send the same series.
#[async_trait]
pub trait HaPairs: Send + Sync {
    /// Returns the names of the labels that are in force.
    fn labels(&self) -> Arc<HaPairLabels>;

    /// Returns whether the cluster's level lets shards decide among the senders of a series. Until then the intake drops all samples of a
    /// standby, and finds merged series only among its own pushes.
    fn shards_decide(&self) -> bool;

    /// Records that a replica sent samples within `times`, which is empty for exemplars alone.
    ///
    /// # Errors
    /// Kind `Invalid` when there are too many pairs; `Unavailable` when the verdict cannot be known now.
    async fn hear(
        &self,
        caller: &Caller,
        sender: HaSender<'_>,
        times: TimeRange,
    ) -> Result<HaVerdict, StorageError>;
}

/// What happens to the samples of one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HaVerdict {
    /// The pair's elected replica.
    pub elected: String,
    /// The times for which this replica is elected.
    pub stored: TimeRanges,
    /// See [`PairReplica::failover_ms`].
    pub failover_ms: Option<TimestampMs>,
}

/// The points of a request that do not come from an elected replica.
#[derive(Default)]
pub(super) struct DroppedSeries {
    /// The points that are duplicates, and were taken out.
    pub(super) standby: PointCounts,
    /// How many of the remaining samples come from a standby.
    pub(super) passed_on: u64,
    /// One for each reason.
    pub(super) refusals: Vec<PushRefusal>,
}

impl DroppedSeries {
    fn add(&mut self, decision: &SenderDecision, points: &PointCounts) {
        let known = self.refusals.iter().position(|refusal| refusal.reason == decision.reason);
        let index = known.unwrap_or_else(|| {
            self.refusals.push(PushRefusal {
                reason: decision.reason,
                samples: 0,
                example: decision.message.clone(),
            });
            self.refusals.len() - 1
        });
        self.refusals[index].samples += points.samples + points.histograms;
        if decision.replica.is_some() {
            self.passed_on += points.samples + points.histograms;
            self.standby.exemplars += points.exemplars;
        } else if decision.reason == RefusalReason::HaStandby {
            self.standby.samples += points.samples;
            self.standby.histograms += points.histograms;
            self.standby.exemplars += points.exemplars;
        }
    }
}

/// A replica in one request.
struct SenderInRequest<'a> {
    sender: HaSender<'a>,
    times: TimeRange,
}

/// A series that comes from a pair.
struct PairedSeries {
    /// In the request.
    position: usize,
    /// The index of its [`SenderInRequest`].
    sender: usize,
    /// Where the replica's label is in labels that are not decoded.
    replica_field: Range<usize>,
}

/// What is kept of a replica's points, and why the others are not.
struct SenderDecision {
    stored: TimeRanges,
    is_elected: bool,
    /// Set if the shards get all its samples, and must know whose they are.
    replica: Option<Arc<PairReplica>>,
    reason: RefusalReason,
    message: String,
}

impl SenderDecision {
    fn over_limit(message: String) -> Self {
        Self {
            stored: TimeRanges::default(),
            is_elected: false,
            replica: None,
            reason: RefusalReason::HaPairLimit,
            message,
        }
    }

    fn from_verdict(found: &SenderInRequest<'_>, verdict: HaVerdict, shards_decide: bool) -> Self {
        let HaVerdict { elected, stored, failover_ms } = verdict;
        let name = found.sender.replica;
        let is_elected = elected == name;
        let message = if is_elected {
            format!("samples of replica={name} are from a time when another was elected")
        } else {
            format!("replicas did not match, rejecting sample: replica={name}, elected={elected}")
        };
        let hash = hash_sender(&LabelSet::from_pairs([("replica", name)]));
        let replica = Some(PairReplica { hash, elected: stored.clone(), failover_ms })
            .filter(|replica| shards_decide && !replica.is_settled(found.times));
        Self { stored, is_elected, replica: replica.map(Arc::new), reason: RefusalReason::HaStandby, message }
    }

    /// Counts the points for whose times the replica is not elected, and takes out those that no shard is to get.
    fn apply(&self, series: &mut SeriesWrite) -> PointCounts {
        let is_elected = |time_ms: &TimestampMs| self.stored.contains(*time_ms);
        let all = PointCounts::from_series(series);
        let mut others = PointCounts {
            samples: series.samples.iter().filter(|(time_ms, _)| !is_elected(time_ms)).count() as u64,
            histograms: series.histograms.iter().filter(|(time_ms, _)| !is_elected(time_ms)).count() as u64,
            exemplars: 0,
        };
        if !self.is_elected && others.samples + others.histograms == all.samples + all.histograms {
            others.exemplars = all.exemplars;
            series.exemplars.clear();
        }
        series.replica.clone_from(&self.replica);
        if self.replica.is_none() && !others.is_empty() {
            series.samples.retain(|(time_ms, _)| is_elected(time_ms));
            series.histograms.retain(|(time_ms, _)| is_elected(time_ms));
        }
        others
    }
}

/// Says of each series for which times its replica is elected, and removes the replica's label.
///
/// # Errors
/// When the verdict on a pair cannot be known now.
pub(super) async fn apply_elections(
    pairs: &dyn HaPairs,
    caller: &Caller,
    series: &mut Vec<SeriesWrite>,
) -> Result<DroppedSeries, StorageError> {
    let names = pairs.labels();
    let (senders, paired) =
        find_senders(SenderResolver::new(&names, caller.tenant().map_or("", |tenant| tenant)), series);
    let mut decisions = Vec::with_capacity(senders.len());
    for found in senders {
        decisions.push(if decisions.len() < SENDERS_MAX {
            decide(pairs, caller, found).await?
        } else {
            SenderDecision::over_limit(format!(
                "the request names more than {SENDERS_MAX} replicas of HA pairs: send smaller batches"
            ))
        });
    }
    let mut dropped = DroppedSeries::default();
    let mut buffer =
        BytesMut::with_capacity(paired.iter().map(|one| series[one.position].labels.size_bytes()).sum());
    let mut paired = paired.into_iter().peekable();
    let mut positions = 0_usize..;
    series.retain_mut(|one| {
        let position = positions.next();
        let Some(found) = paired.next_if(|found| Some(found.position) == position) else { return true };
        let decision = &decisions[found.sender];
        let taken = decision.apply(one);
        if !taken.is_empty() {
            dropped.add(decision, &taken);
        }
        if PointCounts::from_series(one).is_empty() {
            return false;
        }
        match &mut one.labels {
            SeriesLabels::Set(labels) => *labels = labels.without(&[names.replica.as_str()]),
            SeriesLabels::Sent(sent) => {
                buffer.extend_from_slice(&sent.bytes[..found.replica_field.start]);
                buffer.extend_from_slice(&sent.bytes[found.replica_field.end..]);
                sent.bytes = buffer.split().freeze();
            }
        }
        true
    });
    Ok(dropped)
}

async fn decide(
    pairs: &dyn HaPairs,
    caller: &Caller,
    found: SenderInRequest<'_>,
) -> Result<SenderDecision, StorageError> {
    match pairs.hear(caller, found.sender, found.times).await {
        Ok(verdict) => Ok(SenderDecision::from_verdict(&found, verdict, pairs.shards_decide())),
        Err(error) if error.kind == ErrorKind::Invalid => {
            Ok(SenderDecision::over_limit(format!("HA pair \"{}\" is refused: {error}", found.sender.pair)))
        }
        Err(error) => Err(error),
    }
}

/// Lists the replicas in a request in the order of their first series, and the series that come from them.
fn find_senders<'a>(
    resolver: SenderResolver<'a>,
    series: &'a [SeriesWrite],
) -> (Vec<SenderInRequest<'a>>, Vec<PairedSeries>) {
    let mut senders: Vec<SenderInRequest<'a>> = Vec::new();
    let mut indexes = HashMap::new();
    let mut paired: Vec<PairedSeries> = Vec::new();
    for (position, one) in series.iter().enumerate() {
        let Some((sender, replica_field)) = resolver.find(&one.labels) else { continue };
        let index = match paired.last() {
            Some(previous) if senders[previous.sender].sender == sender => previous.sender,
            _ => *indexes.entry(sender).or_insert_with(|| {
                let times = TimeRange::new(TimestampMs::MAX, TimestampMs::MIN);
                senders.push(SenderInRequest { sender, times });
                senders.len() - 1
            }),
        };
        let times = &mut senders[index].times;
        let floats = one.samples.iter().map(|(time_ms, _)| *time_ms);
        for time_ms in floats.chain(one.histograms.iter().map(|(time_ms, _)| *time_ms)) {
            *times = TimeRange::new(times.start.min(time_ms), times.end.max(time_ms));
        }
        paired.push(PairedSeries { position, sender: index, replica_field });
    }
    (senders, paired)
}
