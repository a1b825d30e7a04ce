//! HA pairs: keeps only the samples that the replica of a pair may store, and takes the replica's label out of their series.
//!
//! Each series is judged by its own labels, since a relay mixes senders in one request, and each sample by its own time. Not
//! here: the election. Reasons: `docs/design/ingestion.md#identifying-a-pair`, `docs/design/ingestion.md#failover-by-sample-time`.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use access::Caller;
use async_trait::async_trait;
use bytes::BytesMut;
use config::norn::HaPairLabels;
use model::{ErrorKind, TimeRange, TimeRanges, TimestampMs};
use storage::{SeriesLabels, SeriesWrite, StorageError};

use super::senders::{HaSender, SenderResolver};
use super::{PointCounts, PushRefusal, RefusalReason};

/// Maximum number of replicas in one request: each may cost an entry in the control group's log.
const SENDERS_MAX: usize = 2_000;

/// Decides whose samples are stored in each HA pair: Prometheus servers that send the same series.
#[async_trait]
pub trait HaPairs: Send + Sync {
    /// Returns the names of the labels that are in force.
    fn labels(&self) -> Arc<HaPairLabels>;

    /// Records that a replica sent samples within `times`, which is empty for exemplars alone. `example` is one of its series.
    ///
    /// # Errors
    /// Kind `Invalid` when there are too many pairs; `Unavailable` when the verdict cannot be known now.
    async fn hear(
        &self,
        caller: &Caller,
        sender: HaSender<'_>,
        times: TimeRange,
        example: &SeriesLabels,
    ) -> Result<HaVerdict, StorageError>;
}

/// What happens to the samples of one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HaVerdict {
    /// The pair's elected replica.
    pub elected: String,
    /// The times for which this replica's samples are stored.
    pub stored: TimeRanges,
    /// A series that this replica sent and the elected one does not, if a check has just shown that they differ.
    pub unmatched: Option<String>,
}

/// The points that were taken out of a request.
#[derive(Default)]
pub(super) struct DroppedSeries {
    /// The points that are duplicates.
    pub(super) standby: PointCounts,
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
        if decision.reason == RefusalReason::HaStandby {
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
    example: &'a SeriesLabels,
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
    reason: RefusalReason,
    message: String,
}

impl SenderDecision {
    fn over_limit(message: String) -> Self {
        Self { stored: TimeRanges::default(), is_elected: false, reason: RefusalReason::HaPairLimit, message }
    }

    fn from_verdict(
        HaSender { pair, replica }: HaSender<'_>,
        HaVerdict { elected, stored, unmatched }: HaVerdict,
    ) -> Self {
        let is_elected = elected == replica;
        let reason = if unmatched.is_some() { RefusalReason::HaUnmatched } else { RefusalReason::HaStandby };
        let message = match unmatched {
            Some(series) => format!(
                "replica {replica:?} of HA pair \"{pair}\" sends series that the elected {elected:?} does not, such as {series}, \
                 and they are lost: tell the senders apart by a label in norn.ha_pairs.pair_labels"
            ),
            None if is_elected => {
                format!("samples of replica={replica} are from a time when another was elected")
            }
            None => format!("replicas did not match, rejecting sample: replica={replica}, elected={elected}"),
        };
        Self { stored, is_elected, reason, message }
    }

    /// Takes out the points that are not stored, and counts them.
    fn apply(&self, series: &mut SeriesWrite) -> PointCounts {
        let before = PointCounts::from_series(series);
        series.samples.retain(|(time_ms, _)| self.stored.contains(*time_ms));
        series.histograms.retain(|(time_ms, _)| self.stored.contains(*time_ms));
        if !self.is_elected && series.samples.is_empty() && series.histograms.is_empty() {
            series.exemplars.clear();
        }
        let after = PointCounts::from_series(series);
        PointCounts {
            samples: before.samples - after.samples,
            histograms: before.histograms - after.histograms,
            exemplars: before.exemplars - after.exemplars,
        }
    }
}

/// Removes the samples that another replica of their pair stores, and the replica's label from the remaining series.
///
/// # Errors
/// When the verdict on a pair cannot be known now.
pub(super) async fn keep_elected(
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
    match pairs.hear(caller, found.sender, found.times, found.example).await {
        Ok(verdict) => Ok(SenderDecision::from_verdict(found.sender, verdict)),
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
                senders.push(SenderInRequest { sender, times, example: &one.labels });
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
