//! Says which queries are equal. Graphs are equal whatever their range, since one can fill the result cache for another.

use std::sync::Arc;
use std::time::Duration;

use model::{TenantScope, TimestampMs};
use promql::{CostLimits, QueryOptions, SourceResolution};

use crate::{AsCluster, Completeness, QueryRequest, ReadScope};

/// Everything of a request that decides its answer, or whether it gets one.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct SharingKey {
    pub(super) text: String,
    step_ms: i64,
    /// The time of an instant query; `None` for a graph.
    time_ms: Option<TimestampMs>,
    tenants: Vec<Arc<str>>,
    readable: TenantScope,
    range_ms_max: Option<u64>,
    completeness: Completeness,
    clusters: Vec<String>,
    as_cluster: Option<AsCluster>,
    counts_usage: bool,
    lookback_ms: Option<i64>,
    timeout: Option<Duration>,
    resolution: SourceResolution,
    use_start_timestamps: Option<bool>,
    cost: CostLimits,
}

impl SharingKey {
    /// Returns `None` for an alert, and for a query that asks for an evaluation of its own.
    pub(super) fn new(request: QueryRequest<'_>, scope: &ReadScope, options: &QueryOptions) -> Option<Self> {
        // All fields are named, so that a new one cannot be forgotten here.
        let ReadScope {
            caller,
            completeness,
            clusters,
            as_cluster,
            is_own,
            is_from_alert,
            counts_usage,
            origin: _,
        } = scope;
        let QueryOptions {
            lookback_ms,
            timeout,
            pushdown,
            resolution,
            use_start_timestamps,
            cost,
            use_cache,
            explain,
            count_steps,
            // These are set later, from the scope.
            implied_labels: _,
            selects_as_written: _,
            control: _,
            observer: _,
            bypass_observer: _,
        } = *options;
        if *is_from_alert || *is_own || !use_cache || pushdown.is_some() || explain || count_steps {
            return None;
        }
        Some(Self {
            text: request.text.to_owned(),
            step_ms: request.steps.step_ms,
            time_ms: request.steps.is_instant().then_some(request.steps.start_ms),
            tenants: caller.tenants().to_vec(),
            readable: caller.readable().clone(),
            range_ms_max: caller.range_limit().map(|(limit_ms, _)| limit_ms),
            completeness: *completeness,
            clusters: clusters.clone(),
            as_cluster: as_cluster.clone(),
            counts_usage: *counts_usage,
            lookback_ms,
            timeout,
            resolution,
            use_start_timestamps,
            cost,
        })
    }

    /// Returns about how much memory the texts of the request take.
    pub(super) fn size_bytes(&self) -> u64 {
        let rule_query = self.as_cluster.iter().flat_map(|cluster| &cluster.rule_query);
        let texts = self.clusters.iter().chain(rule_query).chain([&self.text]);
        texts.map(|text| (size_of::<String>() + text.len()) as u64).sum()
    }
}
