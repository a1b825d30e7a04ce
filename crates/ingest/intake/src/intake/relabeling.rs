//! Applies `norn.push_relabel_configs` to pushed series.
//!
//! No rule takes a series away from its tenant: a `labelkeep` that forgets their label would share it with all.

use std::sync::Arc;

use access::Tenants;
use config::RelabelRule;
use config::norn::HaPairLabels;
use model::{ErrorKind, ErrorReason};
use parking_lot::Mutex;
use scrape::{RelabelResult, relabel};
use storage::{SeriesWrite, StorageError};

use super::merges::SeriesSources;
use super::senders::hash_sender;
use super::{PointCounts, PushRefusal, RefusalReason};

/// More series than this are relabeled off the async threads.
const INLINE_SERIES_MAX: usize = 100;

/// Who finds the series that the rules have made equal.
pub(super) enum MergeCheck {
    /// The two replicas of a pair send the same series, so the shards are not told of the label that names one.
    Shards {
        pairs: Arc<HaPairLabels>,
    },
    Here(Arc<Mutex<SeriesSources>>),
}

/// The series of a push after relabeling.
#[derive(Default)]
pub(super) struct RelabeledSeries {
    pub(super) kept: Vec<SeriesWrite>,
    /// What the rules dropped, as the operator wants.
    pub(super) dropped: PointCounts,
    /// The series that lost their names, and those that became equal to others.
    pub(super) refusals: Vec<PushRefusal>,
}

impl RelabeledSeries {
    fn refuse(&mut self, series: &SeriesWrite, reason: RefusalReason, example: impl FnOnce() -> String) {
        let points = PointCounts::from_series(series);
        let samples = points.samples + points.histograms;
        match self.refusals.iter_mut().find(|refusal| refusal.reason == reason) {
            Some(refusal) => refusal.samples += samples,
            None => self.refusals.push(PushRefusal { reason, samples, example: example() }),
        }
    }
}

pub(super) async fn apply(
    rules: Arc<[RelabelRule]>,
    tenants: Option<Arc<Tenants>>,
    merges: MergeCheck,
    series: Vec<SeriesWrite>,
) -> Result<RelabeledSeries, StorageError> {
    if series.len() <= INLINE_SERIES_MAX {
        return Ok(relabel_all(&rules, tenants.as_deref(), &merges, series));
    }
    let relabeled =
        tokio::task::spawn_blocking(move || relabel_all(&rules, tenants.as_deref(), &merges, series)).await;
    relabeled.map_err(|error| {
        StorageError::from_reason(ErrorKind::Internal, ErrorReason::with_context("relabeling failed", error))
    })
}

fn relabel_all(
    rules: &[RelabelRule],
    tenants: Option<&Tenants>,
    merges: &MergeCheck,
    series: Vec<SeriesWrite>,
) -> RelabeledSeries {
    let mut result = RelabeledSeries::default();
    for mut one in series {
        let Ok(sent) = one.labels.decode() else {
            // The writer refuses it, and says why.
            result.kept.push(one);
            continue;
        };
        let mut builder = sent.to_builder();
        if relabel(&mut builder, rules) == RelabelResult::Drop {
            result.dropped.add(&one);
            continue;
        }
        if let Some(label) = tenants.map(Tenants::label).filter(|label| !sent.get(label).is_empty()) {
            builder.set(label, sent.get(label));
        }
        let labels = builder.build();
        if labels.metric_name().is_empty() {
            let example = || format!("{sent} has no metric name after norn.push_relabel_configs");
            result.refuse(&one, RefusalReason::Invalid, example);
            continue;
        }
        match merges {
            // Deltas of several series add up to a true total.
            MergeCheck::Shards { pairs } if labels != sent && !one.is_delta => {
                one.relabeled_from = hash_sender(&sent.without(&[pairs.replica.as_str()]));
            }
            MergeCheck::Here(sources) if !sources.lock().admit(&sent, &labels, &one) => {
                let example = || {
                    format!("norn.push_relabel_configs turns both {sent} and another series into {labels}")
                };
                result.refuse(&one, RefusalReason::Conflicting, example);
                continue;
            }
            _ => {}
        }
        // The writer finds known series faster by the bytes that were sent.
        if labels != sent {
            one.labels = labels.into();
        }
        result.kept.push(one);
    }
    result
}
