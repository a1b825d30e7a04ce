//! The gRPC service that tells a ruler whether a missed evaluation can be made up for: whether the rule's `input` is complete, and which
//! of its results are stored already.
//!
//! Both answers come from the samples themselves, in heads and blocks. They are read with the rule's scope and tenant, but take no permit
//! or memory of rules, and do not count as usage.

mod continuity;
mod input;

use std::sync::Arc;

use access::FollowedTenants;
use api::{ApiError, Completeness, Queries, ReadScope};
use bytes::Bytes;
use model::labels::METRIC_NAME;
use model::{ErrorKind, IntervalAggregate, Matcher, TimeRange};
use promql::ParserOptions;
use proto::error::status;
use proto::query::catch_up_server::CatchUp;
use proto::query::{InputRequest, InputResponse, RuleScope, StoredRequest, StoredResponse};
use storage::{
    QueryMemory, QuerySeries, Queryable, ResolutionRange, SelectRequest, StorageError, WantedSamples,
};
use tonic::{Request, Response, Status};

use self::continuity::read_samples;
use super::rules::caller;
use crate::clusters::ClusterSet;

/// The most evaluations of one request: over a day of them, at one a second.
const STEPS_MAX: i64 = 100_000;

pub(crate) struct CatchUpService {
    pub(crate) queries: Arc<Queries>,
    pub(crate) clusters: Arc<ClusterSet>,
    pub(crate) tenants: FollowedTenants,
}

#[tonic::async_trait]
impl CatchUp for CatchUpService {
    async fn input(&self, request: Request<InputRequest>) -> Result<Response<InputResponse>, Status> {
        let request = request.get_ref();
        if request.step_ms <= 0
            || request.end_ms.saturating_sub(request.start_ms) / request.step_ms >= STEPS_MAX
        {
            return Err(status(
                ErrorKind::Invalid,
                format!("at most {STEPS_MAX} evaluations can be checked"),
            ));
        }
        let expr = &promql::parse_with(&request.query, ParserOptions::everything())
            .map_err(|error| status(ErrorKind::Invalid, error.to_string()))?;
        let caller = caller(request.tenant.clone(), &self.tenants)?;
        let memory = &self.queries.memory_of(&caller);
        let views = self.clusters.for_rule(request.scope(), &request.query);
        let response =
            self.queries.read_from(&views, ReadScope::new(&caller, Completeness::Exact), |view| async move {
                input::check_input(&*view, memory, expr, request).await
            });
        response.await.map(Response::new).map_err(|error| status(error.kind(), error.to_string()))
    }

    async fn stored(&self, request: Request<StoredRequest>) -> Result<Response<StoredResponse>, Status> {
        let request = request.get_ref();
        let caller = caller(request.tenant.clone(), &self.tenants)?;
        let memory = &self.queries.memory_of(&caller);
        let views = self.clusters.for_rule(RuleScope::Own, "");
        let range = TimeRange::from_ms(request.start_ms, request.end_ms);
        let response =
            self.queries.read_from(&views, ReadScope::new(&caller, Completeness::Exact), |view| async move {
                let mut series = Vec::new();
                for metric in &request.metrics {
                    let matchers = [Matcher::equal(METRIC_NAME, metric.as_str())];
                    series.extend(
                        examine(&*view, memory, &matchers, range, move |all| list_with_value(all, range))
                            .await?,
                    );
                }
                Ok(StoredResponse { series })
            });
        response.await.map(Response::new).map_err(|error| status(error.kind(), error.to_string()))
    }
}

/// Selects raw samples, and looks at them on a thread that may block.
async fn examine<T: Send + 'static>(
    view: &dyn Queryable,
    memory: &QueryMemory,
    matchers: &[Matcher],
    range: TimeRange,
    look: impl FnOnce(&[QuerySeries]) -> Result<T, StorageError> + Send + 'static,
) -> Result<T, ApiError> {
    let request = SelectRequest {
        matchers: matchers.to_vec(),
        range,
        wanted: WantedSamples::All,
        steps: 1,
        aggregate: IntervalAggregate::Last,
        resolution: ResolutionRange::default(),
        series_limit: None,
        summaries: None,
    };
    let selected = view.select(&request, memory).await?;
    let outcome = service::blocking(move || {
        let outcome = look(&selected.series);
        // Its memory stays reserved until here, even if the caller has gone.
        drop(selected);
        outcome
    });
    Ok(outcome.await.map_err(|_| StorageError::new(ErrorKind::Internal, "decoding samples failed"))??)
}

/// Returns the labels of the series that have more than staleness markers in a range.
fn list_with_value(all: &[QuerySeries], range: TimeRange) -> Result<Vec<Bytes>, StorageError> {
    let mut labels = Vec::new();
    for series in all {
        let samples = read_samples(series, range)?;
        if (0..samples.len()).any(|position| !samples.value(position).is_stale()) {
            labels.push(Bytes::copy_from_slice(series.labels.as_bytes()));
        }
    }
    Ok(labels)
}
