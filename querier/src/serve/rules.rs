//! The gRPC service by which rulers evaluate their queries.

use std::collections::HashSet;
use std::sync::{Arc, Once};

use access::{Caller, FollowedTenants};
use api::{Completeness, Queries, QueryOrigin, QueryRequest, ReadScope, Steps};
use model::{ErrorKind, TenantScope, TimestampMs};
use promql::{QueryResult, QueryValue, VectorSample};
use proto::error::status;
use proto::query::query_server::Query;
use proto::query::{
    InstantRequest, InstantResponse, ReachRequest, ReachResponse, ReadClusters, RuleScope, RuleTenant, Sample,
};
use session::ClusterSession;
use tonic::{Request, Response, Status};
use tracing::warn;

use crate::clusters::{AbsentClusters, ClusterSet, RuleViews, describe_own_cluster};
use crate::sources::PARTIAL_RESULT;

/// Answers instant queries with all samples of the own cluster or not at all: a rule must not record a partial result.
pub(crate) struct InstantService {
    pub(crate) queries: Arc<Queries>,
    pub(crate) session: Arc<ClusterSession>,
    pub(crate) clusters: Arc<ClusterSet>,
    pub(crate) scope_warning: Once,
    pub(crate) tenants: FollowedTenants,
}

#[tonic::async_trait]
impl Query for InstantService {
    async fn instant(&self, request: Request<InstantRequest>) -> Result<Response<InstantResponse>, Status> {
        let mut request = request.into_inner();
        let caller = &caller(request.tenant.take(), &self.tenants)?;
        let views = RuleViews {
            clusters: &self.clusters,
            scope: request.scope(),
            is_partial: request.partial_response,
            query: &request.query,
        };
        if views.scope == RuleScope::Unset && self.clusters.inherits_global_rules() {
            self.scope_warning.call_once(|| warn!("{}", ClusterSet::INHERITED_SCOPE));
        }
        let origin =
            QueryOrigin { rule_group: QueryOrigin::cut_name(&request.group), ..QueryOrigin::default() };
        let scope = ReadScope { origin: Arc::new(origin), ..ReadScope::new(caller, Completeness::Exact) };
        let query_request =
            QueryRequest { text: &request.query, steps: Steps::instant(TimestampMs(request.time_ms)) };
        let result = self.queries.run_rule(query_request, scope.clone(), &views).await;
        let is_incomplete = match &result {
            Ok(result) => result.warnings.iter().any(|warning| warning.contains(PARTIAL_RESULT)),
            Err(error) => error.kind() == ErrorKind::Unavailable,
        };
        let Some(rule) = request.continuing.as_ref().filter(|_| is_incomplete) else {
            let result = result.map_err(|error| status(error.kind(), error.to_string()))?;
            return Ok(Response::new(build_response(result, None)?));
        };
        if let Some(absent) = AbsentClusters::find(&views, &rule.label_names) {
            let of_the_others = self.queries.run_rule(query_request, scope, &absent).await;
            match of_the_others {
                Ok(others) => return Ok(Response::new(build_response_without(others, result.ok(), absent)?)),
                // Something else is missing too, but `warn` has given a result.
                Err(_) if result.is_ok() => {}
                Err(error) => return Err(status(error.kind(), error.to_string())),
            }
        }
        let result = result.map_err(|error| status(error.kind(), error.to_string()))?;
        Ok(Response::new(build_response(result, describe_own_cluster(&views, &rule.label_names))?))
    }

    async fn reach(&self, request: Request<ReachRequest>) -> Result<Response<ReachResponse>, Status> {
        reach_version(&self.session, request.into_inner().version).await?;
        Ok(Response::new(ReachResponse {}))
    }
}

/// Waits until new queries read this version of the control state or a later one.
pub(super) async fn reach_version(session: &Arc<ClusterSession>, version: u64) -> Result<(), Status> {
    // The caller times out eventually, which drops this future.
    let mut states = session.known().await.watch();
    let reached = states.wait_for(|state| state.version >= version).await;
    reached.map(drop).map_err(|_| status(ErrorKind::Unavailable, "this querier is stopping"))
}

pub(super) fn caller(tenant: Option<RuleTenant>, tenants: &FollowedTenants) -> Result<Caller, Status> {
    let Some(RuleTenant { name, label, values }) = tenant else { return Ok(Caller::UNRESTRICTED) };
    let tenants = tenants.as_ref().map(|tenants| Arc::clone(&tenants.borrow()));
    let scope = TenantScope::from_values(&label, values.into_iter().collect())
        .ok_or_else(|| status(ErrorKind::Invalid, "the rule's tenant has no values"))?;
    Ok(Caller::for_rule(&name, scope, tenants.as_deref()))
}

#[allow(clippy::result_large_err, reason = "tonic's own error type")]
fn build_response(
    result: QueryResult,
    read_clusters: Option<ReadClusters>,
) -> Result<InstantResponse, Status> {
    Ok(InstantResponse { samples: samples(result.value)?, warnings: result.warnings, read_clusters })
}

/// `partial` is what all clusters gave with `warn`. It may have series of one that lacks only some of its shards.
#[allow(clippy::result_large_err, reason = "tonic's own error type")]
fn build_response_without(
    mut result: QueryResult,
    partial: Option<QueryResult>,
    absent: AbsentClusters<'_>,
) -> Result<InstantResponse, Status> {
    if let QueryValue::Vector(samples) = &mut result.value
        && let Some(QueryValue::Vector(mut further)) = partial.map(|partial| partial.value)
    {
        let known: HashSet<_> = samples.iter().map(|sample| &sample.labels).collect();
        further.retain(|sample| !known.contains(&sample.labels));
        samples.append(&mut further);
    }
    let (read, reasons) = absent.describe();
    result.warnings.extend(reasons);
    build_response(result, Some(read))
}

#[allow(clippy::result_large_err, reason = "tonic's own error type")]
fn samples(value: QueryValue) -> Result<Vec<Sample>, Status> {
    match value {
        QueryValue::Scalar { time_ms, value } => {
            Ok(vec![Sample { time_ms: time_ms.0, value, ..Sample::default() }])
        }
        QueryValue::Vector(samples) => samples.into_iter().map(sample).collect(),
        QueryValue::String { .. } => {
            Err(status(ErrorKind::Invalid, "the query yields a string, not samples"))
        }
        QueryValue::Matrix(_) => {
            Err(status(ErrorKind::Invalid, "the query yields a range vector, not samples"))
        }
    }
}

#[allow(clippy::result_large_err, reason = "tonic's own error type")]
fn sample(sample: VectorSample) -> Result<Sample, Status> {
    let VectorSample { labels, time_ms, value, histogram } = sample;
    let mut stored = Vec::new();
    if let Some(histogram) = histogram {
        if !histogram.is_storable() {
            return Err(status(
                ErrorKind::LimitExceeded,
                format!("the histogram of {labels} has too many buckets"),
            ));
        }
        histogram.write_to(&mut stored);
    }
    let labels = bytes::Bytes::copy_from_slice(labels.as_bytes());
    Ok(Sample { labels, time_ms: time_ms.0, value, histogram: stored.into() })
}
