//! Decides at the leader what of a batch must not reach the log: new series with too large labels, and what heads that are short
//! of memory cannot take. Every entrance writes through here.
//!
//! Only the refused part is taken out. A batch is deferred as a whole when no sample has room.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use batch::{AppendBatch, RefusalKind, ScreenedBatch};
use bytes::Bytes;
use head::MetricGrowth;
use model::LabelSet;
use model::labels::{METRIC_NAME, quote};
use model::regexp::escape;
use proto::append::AppendError;
use proto::ingest::LimitRefusal;
use storage::LIMIT_REFUSALS_MAX;

use super::metrics::{LimitMetrics, LimitedValue};
use super::room::{HeadsPressure, HeadsRoom};
use super::series_use::{FULL_HEADS_REASON, declared_index_per_sample};
use crate::control_group::settings::find_labels_limit;
use crate::shard::replica::ShardReplica;

/// How much of a name a reason or a metric shows.
const NAME_BYTES_MAX: usize = 256;

/// Screens the batches of the shards that this node leads.
#[derive(Clone)]
pub(crate) struct BatchScreen {
    /// How large the labels of a new series may be, by this ingester's file.
    pub(crate) labels_bytes_max: usize,
    pub(crate) session: Arc<session::ClusterSession>,
    pub(crate) room: Arc<HeadsRoom>,
    pub(crate) metrics: LimitMetrics,
}

/// What was taken out of a batch, and why.
pub(crate) struct ScreenedOut {
    pub(crate) screened: ScreenedBatch,
    pub(crate) reasons: Vec<LimitRefusal>,
}

/// Why a new series is refused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SeriesRefusal<'a> {
    /// Its labels are too large. Holds the name of its metric.
    LargeLabels(&'a str),
    /// Memory is short, and its metric is a cause. Holds the index among [`HeadsRoom::causes`].
    GrewMost(usize),
    /// There is no memory for any new series.
    NoMemory,
}

impl SeriesRefusal<'_> {
    fn kind(self) -> RefusalKind {
        match self {
            Self::LargeLabels(_) => RefusalKind::OverLimit,
            Self::GrewMost(_) | Self::NoMemory => RefusalKind::HeadsFull,
        }
    }
}

impl BatchScreen {
    /// Checks that the heads have room for a batch.
    ///
    /// # Errors
    /// An [`AppendError`] that asks the sender of the samples to retry.
    pub(crate) fn check_ceiling(
        &self,
        replica: &ShardReplica,
        pressure: HeadsPressure,
        batch: &AppendBatch,
    ) -> Result<(), AppendError> {
        if pressure < HeadsPressure::SampleCeiling || batch.samples().is_empty() {
            return Ok(());
        }
        self.metrics.deferred.inc();
        let reason = self.raise_ceiling_alarm(replica, "samples");
        Err(AppendError::NoRoom(format!("{reason}; retry later")))
    }

    /// Returns what remains of a batch, if something has to be taken out.
    pub(crate) fn screen(
        &self,
        replica: &ShardReplica,
        pressure: HeadsPressure,
        batch: &AppendBatch,
    ) -> Option<(Bytes, ScreenedOut)> {
        // Unless it is a reservation, a batch without samples declares series that a split has moved here. They are not new.
        if batch.samples().is_empty() && !batch.is_reservation() {
            return None;
        }
        let needs_causes = pressure >= HeadsPressure::Near && !batch.declared().is_empty();
        let causes = if needs_causes { self.room.causes(replica) } else { Arc::default() };
        let refusals = self.find_refused_series(replica, pressure, &causes, batch);
        let is_at_ceiling = pressure >= HeadsPressure::HistogramCeiling;
        // Histograms that gain buckets are taken out, since deferring their batches would hold up all other samples of their senders.
        let widening = if is_at_ceiling { replica.head().find_widening(batch) } else { BTreeSet::new() };
        if widening.is_empty() && refusals.iter().all(Option::is_none) {
            return None;
        }
        let mut refused_samples = BTreeMap::<SeriesRefusal<'_>, u64>::new();
        for refusal in declared_index_per_sample(batch).into_iter().filter_map(|index| refusals[index]) {
            *refused_samples.entry(refusal).or_default() += 1;
        }
        let mut reasons = Vec::new();
        for (refusal, samples) in refused_samples {
            reasons.push(self.report_refusal(refusal, &causes, samples));
        }
        if !widening.is_empty() {
            let reason = self.raise_ceiling_alarm(replica, "native histograms that gain buckets");
            reasons.push(self.count_refused("", reason, widening.len() as u64));
        }
        reasons.truncate(LIMIT_REFUSALS_MAX);
        let kinds: Vec<_> = refusals.iter().map(|refusal| refusal.map(SeriesRefusal::kind)).collect();
        let (rest, screened) = ScreenedBatch::new(batch, &kinds, |wide| {
            widening.contains(&wide.position).then_some(RefusalKind::HeadsFull)
        });
        Some((rest, ScreenedOut { screened, reasons }))
    }

    /// Returns for each declared series why it is refused. Series that the head has go on.
    fn find_refused_series<'a>(
        &self,
        replica: &ShardReplica,
        pressure: HeadsPressure,
        causes: &[MetricGrowth],
        batch: &'a AppendBatch,
    ) -> Vec<Option<SeriesRefusal<'a>>> {
        let is_full = replica.limits().is_full;
        let labels_bytes_max = find_labels_limit(&self.session, self.labels_bytes_max);
        let mut refusals = Vec::with_capacity(batch.declared().len());
        for labels in batch.declared() {
            let refusal = if labels.as_bytes().len() > labels_bytes_max {
                Some(SeriesRefusal::LargeLabels(labels.get(METRIC_NAME)))
            } else if let Some(cause) = causes.iter().position(|cause| is_part_of(labels, cause)) {
                Some(SeriesRefusal::GrewMost(cause))
            } else if is_full {
                // The head would refuse them too, but their labels would fill the log first. It keeps some room for `up`.
                (labels.get(METRIC_NAME) != "up").then_some(SeriesRefusal::NoMemory)
            } else {
                // The report of full heads takes a second to reach the log.
                (pressure >= HeadsPressure::SeriesCeiling).then_some(SeriesRefusal::NoMemory)
            };
            // The head is asked last, so that the usual batch needs no lookup.
            refusals.push(refusal.filter(|_| !replica.head().has_series(labels)));
        }
        refusals
    }

    /// Counts refused samples, and returns the reason for their sender. A metric that grew most is also named in the alarm.
    fn report_refusal(
        &self,
        refusal: SeriesRefusal<'_>,
        causes: &[MetricGrowth],
        samples: u64,
    ) -> LimitRefusal {
        match refusal {
            SeriesRefusal::LargeLabels(metric) => {
                let reason = format!(
                    "a series of {} has labels of more than the {} bytes that norn.storage.series_labels_size allows",
                    shorten(metric),
                    find_labels_limit(&self.session, self.labels_bytes_max)
                );
                self.count_refused(metric, reason, samples)
            }
            SeriesRefusal::GrewMost(cause) => {
                let reason = format!(
                    "an ingester is close to its head memory limit, so the metric that grew most gets no new series: {}",
                    describe_growth(&causes[cause])
                );
                self.room.note_refusal(&with_remedy(&reason, Some(&causes[cause])));
                self.count_refused(&causes[cause].metric, reason, samples)
            }
            SeriesRefusal::NoMemory => self.count_refused("", FULL_HEADS_REASON.to_owned(), samples),
        }
    }

    /// Counts refused samples of a metric, or of any if its name is empty.
    fn count_refused(&self, metric: &str, reason: String, samples: u64) -> LimitRefusal {
        let label = if metric.is_empty() { "" } else { METRIC_NAME };
        let limited = LimitedValue { label: label.to_owned(), value: shorten(metric).to_owned() };
        self.metrics.count_refused(&limited, samples);
        LimitRefusal { label: limited.label, value: limited.value, reason }
    }

    /// Raises the alarm that a shard takes none of a kind of samples, and returns the reason for their sender.
    fn raise_ceiling_alarm(&self, replica: &ShardReplica, refused: &str) -> String {
        let causes = self.room.causes(replica);
        let cause = causes
            .first()
            .map(|cause| format!("; grew most: {}", describe_growth(cause)))
            .unwrap_or_default();
        let reason = format!(
            "an ingester is far above its head memory limit, so shard {} takes no {refused} until a block has freed memory{cause}",
            replica.shard
        );
        self.room.note_refusal(&with_remedy(&reason, causes.first()));
        reason
    }
}

fn is_part_of(labels: &LabelSet, cause: &MetricGrowth) -> bool {
    labels.get(METRIC_NAME) == cause.metric && labels.get("job") == cause.job
}

fn describe_growth(cause: &MetricGrowth) -> String {
    let job = quote(shorten(&cause.job));
    format!("{}{{job={job}}} {} %, by {}", shorten(&cause.metric), cause.percent, shorten(&cause.label))
}

/// Returns the text of the alarm: a reason, and the relabeling rule that drops its cause.
fn with_remedy(reason: &str, cause: Option<&MetricGrowth>) -> String {
    // A rule with a shortened name would match nothing.
    let Some(cause) = cause.filter(|cause| cause.metric.len().max(cause.job.len()) <= NAME_BYTES_MAX) else {
        return reason.to_owned();
    };
    let regex = quote(&format!("{};{}", escape(&cause.job), escape(&cause.metric)));
    format!("{reason}. This rule drops it: {{action: drop, source_labels: [job, __name__], regex: {regex}}}")
}

fn shorten(name: &str) -> &str {
    &name[..name.floor_char_boundary(NAME_BYTES_MAX)]
}
