//! Turns results of rules into samples within their limits, for current evaluations and missed ones alike.

use std::sync::Arc;

use access::FollowedTenants;
use config::rules::RecordingRule;
use model::{LabelSet, SampleValue, TimestampMs};
use service::WorkLength;
use session::KnownSession;
use storage::{AppendOutcome, Appender, SeriesWrite, StorageError, WriteRequest};

use crate::RulerError;
use crate::definitions::load::LoadedGroup;
use crate::evaluator::record::name_results;
use crate::query::QuerySample;

/// The most series of a result that are named on an async thread.
const INLINE_SERIES_MAX: usize = 256;

/// What a rule writes at one evaluation.
pub(crate) type RuleSeries = Vec<(LabelSet, SampleValue)>;

/// Names the results of one group's recording rules.
#[derive(Clone)]
pub(crate) struct GroupRecorder {
    pub(crate) group: Arc<LoadedGroup>,
    pub(crate) session: KnownSession,
    pub(crate) tenants: FollowedTenants,
}

impl GroupRecorder {
    /// Returns the series of a result, unless they exceed a limit of the group or its tenant.
    pub(crate) async fn name_results(
        &self,
        rule: &RecordingRule,
        result: Vec<QuerySample>,
    ) -> Result<RuleSeries, RulerError> {
        let size = WorkLength::short_if(result.len() <= INLINE_SERIES_MAX);
        let rule = rule.clone();
        let limit = self.group.limit;
        let state = self.session.state();
        let named = size.run(move || name_results(result, &rule, &session::external_labels(&state), limit));
        let named = named.await.map_err(|_| RulerError::Worker("naming a rule's result"))??;
        if let (Some(tenants), Some(owner)) = (&self.tenants, &self.group.owner)
            && !named.is_empty()
            && let Some(message) = tenants.borrow().exceeds_cluster_rate(&owner.tenant, named.len() as u64)
        {
            return Err(RulerError::TenantRate(message));
        }
        Ok(named)
    }
}

/// Stores one sample of each series.
pub(crate) async fn append(
    appender: &dyn Appender,
    series: RuleSeries,
    time_ms: TimestampMs,
) -> Result<AppendOutcome, StorageError> {
    if series.is_empty() {
        return Ok(AppendOutcome::default());
    }
    let series = series.into_iter().map(|(labels, value)| to_series_write(labels, time_ms, value)).collect();
    appender.append(WriteRequest { series, metadata: Vec::new() }).await
}

fn to_series_write(labels: LabelSet, time_ms: TimestampMs, value: SampleValue) -> SeriesWrite {
    let empty = SeriesWrite::new(labels);
    match value {
        SampleValue::Float(value) => SeriesWrite { samples: vec![(time_ms, value)], ..empty },
        SampleValue::Histogram(value) => SeriesWrite { histograms: vec![(time_ms, value)], ..empty },
    }
}
