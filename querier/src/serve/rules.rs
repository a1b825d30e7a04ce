//! The gRPC service by which rulers evaluate their queries.

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, Once};

use access::{Caller, FollowedTenants};
use api::{Completeness, Queries, QueryOrigin, QueryRequest, ReadScope, Steps};
use futures::{StreamExt as _, TryStreamExt as _};
use model::{ErrorKind, LabelSet, TenantScope, TimestampMs};
use promql::{QueryResult, QueryValue, VectorSample};
use proto::clusters::cluster::Scraping;
use proto::connect::response_memory_bytes;
use proto::error::{kind_of_status, memory_short, row_of, scrapers_behind, status};
use proto::query::query_server::Query;
use proto::query::{
    InstantRequest, InstantResponse, ReachRequest, ReachResponse, RuleScope, RuleTenant, Sample, ScrapeGap,
};
use session::ClusterSession;
use storage::ReaderClass;
use tonic::{Code, Request, Response, Status};
use tracing::warn;

use crate::clusters::{ClusterSet, RuleClusters, RulePart, RuleViews, find_scraping};
use crate::sources::PARTIAL_RESULT;

/// How many clusters are asked at once for the origins of a rule's alerts.
const ORIGIN_QUERIES_AT_ONCE_MAX: usize = 8;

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
        let views = self.clusters.for_rule(request.scope(), &request.query);
        let eval_ms = request.eval_ms.map(TimestampMs);
        let views =
            RuleViews { is_partial: request.partial_response, part: RulePart::Current(eval_ms), ..views };
        if views.scope == RuleScope::Unset && self.clusters.inherits_global_rules() {
            self.scope_warning.call_once(|| warn!("{}", ClusterSet::INHERITED_SCOPE));
        }
        let origin =
            QueryOrigin { rule_group: QueryOrigin::cut_name(&request.group), ..QueryOrigin::default() };
        let scope = ReadScope { origin: Arc::new(origin), ..ReadScope::new(caller, Completeness::Exact) };
        let steps = Steps::instant(TimestampMs(request.time_ms));
        let rule = RuleQuery { queries: &self.queries, steps, scope, views };
        let scrape_gap = self.check_own_scrapes(&request.query, eval_ms).await?;
        let response = match request.continuing {
            Some(continuing) if continuing.wants_origins => rule.find_origins().await,
            Some(_) => rule.evaluate_alerting().await,
            None => rule.run(&rule.views).await.and_then(build_response),
        };
        let response = response.map_err(|error| rule.explain(error))?;
        let has_origins = request.continuing.is_some() && rule.views.list_several().is_some();
        // The query's own reservation has ended. The message is encoded right after this, and then counts by the allocator's figure.
        let memory = self.queries.engine().memory().query_for(ReaderClass::Rule, u64::MAX, None);
        let _reservation = memory.reserve(response_memory_bytes(&response)).map_err(|error| {
            memory_short(format!("the querier has no memory to send the result: {error}"))
        })?;
        Ok(Response::new(InstantResponse { scrape_gap, has_origins, ..response }))
    }

    async fn reach(&self, request: Request<ReachRequest>) -> Result<Response<ReachResponse>, Status> {
        reach_version(&self.session, request.into_inner().version).await?;
        Ok(Response::new(ReachResponse {}))
    }
}

impl InstantService {
    /// Returns the last gap in the own cluster's scrapes, unless the query must wait for them.
    async fn check_own_scrapes(
        &self,
        query: &str,
        eval_ms: Option<TimestampMs>,
    ) -> Result<Option<ScrapeGap>, Status> {
        let Some(own) = &self.clusters.own else { return Ok(None) };
        // Without the control state, the query fails anyway.
        let Ok(state) = own.state() else { return Ok(None) };
        let outage = own.describe_outage(&state);
        drop(state);
        let scrapes = own.scrapes.wait_for_status().await;
        // A rule without selectors, such as `Watchdog`, lacks no samples.
        let reads_samples = || {
            let expr = promql::parse_with(query, self.queries.engine().config().parser);
            expr.is_ok_and(|expr| expr.selectors().next().is_some())
        };
        if find_scraping(scrapes.scraping, scrapes.caught_up_ms, eval_ms) == Scraping::Behind
            && reads_samples()
        {
            return Err(match outage {
                Some(outage) => {
                    status(ErrorKind::Unavailable, format!("this cluster is incomplete: {outage}"))
                }
                None => scrapers_behind("the scrapers are still storing the samples of an outage"),
            });
        }
        let now_ms = TimestampMs::now();
        Ok(scrapes.gap.map(|gap| {
            let end_age_ms = if scrapes.scraping == Scraping::Complete { now_ms - gap.end } else { 0 };
            ScrapeGap { start_age_ms: now_ms - gap.start, end_age_ms }
        }))
    }
}

/// One evaluation of a rule.
struct RuleQuery<'a> {
    queries: &'a Queries,
    steps: Steps,
    scope: ReadScope,
    views: RuleViews<'a>,
}

impl RuleQuery<'_> {
    async fn run(&self, views: &RuleViews<'_>) -> Result<QueryResult, Status> {
        let request = QueryRequest { text: views.query, steps: self.steps };
        let result = self.queries.run_rule(request, self.scope.clone(), views).await;
        result.map_err(|error| status(error.kind(), error.to_string()))
    }

    /// Returns the error of a rule as the ruler gets it: a rule that lacks only clusters which are behind waits for them.
    fn explain(&self, error: Status) -> Status {
        if row_of(kind_of_status(&error)).retry {
            self.views.clusters.own.iter().for_each(|own| own.suspected.notify_one());
        }
        let waits = error.code() == Code::Unavailable
            && RuleClusters::find(&self.views).is_some_and(|clusters| clusters.are_only_behind());
        if waits { scrapers_behind(error.message()) } else { error }
    }

    /// Evaluates an alerting rule, and goes on without the clusters that are away if it can.
    async fn evaluate_alerting(&self) -> Result<InstantResponse, Status> {
        let of_all = self.run(&self.views).await;
        let is_incomplete = match &of_all {
            Ok(result) => {
                // The reason of a drop is the user's text.
                result
                    .warnings
                    .iter()
                    .any(|warning| warning.contains(PARTIAL_RESULT) && !warning.contains(drops::SETTING))
            }
            Err(error) => error.code() == Code::Unavailable,
        };
        let clusters = is_incomplete.then(|| RuleClusters::find(&self.views)).flatten();
        let Some(clusters) = clusters.filter(|clusters| !clusters.tests_absence()) else {
            return build_response(of_all?);
        };
        let is_partial = self.views.is_partial;
        if let Some(part) = clusters.leave_out_absent().filter(|_| is_partial || clusters.can_go_on()) {
            match self.run(&RuleViews { part, is_partial: false, ..self.views.clone() }).await {
                Ok(others) => return build_response_without(others, of_all.ok(), &clusters),
                // Something else is missing too, but `warn` has given a result.
                Err(_) if of_all.is_ok() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(InstantResponse { missing: Some(clusters.describe_unknown()), ..build_response(of_all?)? })
    }

    /// Evaluates the rule in each cluster alone, and returns for each series which clusters give it.
    async fn find_origins(&self) -> Result<InstantResponse, Status> {
        let Some(clusters) = RuleClusters::find(&self.views) else { return Ok(InstantResponse::default()) };
        let ask = |(origin, part)| async move {
            Ok::<_, Status>((origin, self.run(&RuleViews { part, ..self.views.clone() }).await?.value))
        };
        let mut results = futures::stream::iter(clusters.list_sources())
            .map(ask)
            .buffer_unordered(ORIGIN_QUERIES_AT_ONCE_MAX);
        let mut found: BTreeMap<LabelSet, Vec<u64>> = BTreeMap::new();
        while let Some((origin, value)) = results.try_next().await? {
            let QueryValue::Vector(samples) = value else { continue };
            for VectorSample { labels, .. } in samples {
                found
                    .entry(labels)
                    .or_insert_with_key(|labels| clusters.list_contributors(labels))
                    .push(origin);
            }
        }
        let sample = |(labels, origins): (LabelSet, _)| Sample {
            labels: labels.as_bytes().to_vec().into(),
            origins,
            ..Sample::default()
        };
        Ok(InstantResponse { samples: found.into_iter().map(sample).collect(), ..InstantResponse::default() })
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
fn build_response(result: QueryResult) -> Result<InstantResponse, Status> {
    Ok(InstantResponse {
        samples: samples(result.value)?,
        warnings: result.warnings,
        ..InstantResponse::default()
    })
}

/// `partial` is what all clusters gave with `warn`. It may have series of one that lacks only some of its shards.
#[allow(clippy::result_large_err, reason = "tonic's own error type")]
fn build_response_without(
    mut result: QueryResult,
    partial: Option<QueryResult>,
    clusters: &RuleClusters,
) -> Result<InstantResponse, Status> {
    let mut are_partial = Vec::new();
    if let QueryValue::Vector(samples) = &mut result.value {
        if let Some(QueryValue::Vector(mut further)) = partial.map(|partial| partial.value) {
            let known: HashSet<_> = samples.iter().map(|sample| &sample.labels).collect();
            further.retain(|sample| !known.contains(&sample.labels));
            samples.append(&mut further);
        } else {
            are_partial.extend(samples.iter().map(|sample| clusters.is_partial(&sample.labels)));
        }
    }
    let (missing, warnings) = clusters.describe_absent();
    result.warnings.extend(warnings);
    let mut response = InstantResponse { missing: Some(missing), ..build_response(result)? };
    response
        .samples
        .iter_mut()
        .zip(are_partial)
        .for_each(|(sample, is_partial)| sample.is_partial = is_partial);
    Ok(response)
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
    Ok(Sample { labels, time_ms: time_ms.0, value, histogram: stored.into(), ..Sample::default() })
}
