//! The gRPC service by which roles without data, such as the ruler, evaluate instant queries. They share a queue with HTTP
//! queries.

use std::sync::Arc;

use api::{ApiError, Asked, Completeness, Queries, Steps};
use model::{ErrorKind, TimestampMs};
use promql::{QueryOptions, QueryValue, VectorSample};
use proto::error::status;
use proto::query::query_server::Query;
use proto::query::{InstantRequest, InstantResponse, ReachRequest, ReachResponse, Sample};
use session::ClusterSession;
use tonic::{Request, Response, Status};

use selection::ExternalLabels;

use crate::view::external_of;

/// Answers instant queries completely or not at all: a rule must not record a partial result.
///
/// External labels are removed again: recorded series go back into this cluster, which stores those labels only once.
pub(crate) struct InstantService {
    pub(crate) queries: Arc<Queries>,
    pub(crate) session: Arc<ClusterSession>,
}

impl Query for InstantService {
    async fn instant(&self, request: Request<InstantRequest>) -> Result<Response<InstantResponse>, Status> {
        let InstantRequest { query, time_ms } = request.into_inner();
        let time = TimestampMs(time_ms);
        let run =
            async |data, options| Ok(self.queries.engine().instant(data, &query, time, &options).await?);
        let steps = Steps { start_ms: time, end_ms: time, step_ms: 0 };
        let asked = Asked { text: &query, steps: Some(steps) };
        let result = self.queries.run(asked, Completeness::Exact, QueryOptions::default(), run).await;
        let (result, _) = result.map_err(|error: ApiError| status(error.kind(), error.to_string()))?;
        let external = external_of(&self.session.state());
        let samples = samples(result.value, &external)?;
        Ok(Response::new(InstantResponse { samples, warnings: result.warnings }))
    }

    async fn reach(&self, request: Request<ReachRequest>) -> Result<Response<ReachResponse>, Status> {
        let version = request.into_inner().version;
        let mut states = self.session.watch();
        // The caller times out eventually, which drops this future.
        let reached = states.wait_for(|state| state.version >= version).await;
        reached.map_err(|_| status(ErrorKind::Unavailable, "this querier is stopping"))?;
        Ok(Response::new(ReachResponse {}))
    }
}

#[allow(clippy::result_large_err, reason = "tonic's own error type")]
fn samples(value: QueryValue, external: &ExternalLabels) -> Result<Vec<Sample>, Status> {
    match value {
        QueryValue::Scalar { time_ms, value } => {
            Ok(vec![Sample { time_ms: time_ms.0, value, ..Sample::default() }])
        }
        QueryValue::Vector(samples) => samples.into_iter().map(|one| sample(one, external)).collect(),
        QueryValue::String { .. } => {
            Err(status(ErrorKind::Invalid, "the query yields a string, not samples"))
        }
        QueryValue::Matrix(_) => {
            Err(status(ErrorKind::Invalid, "the query yields a range vector, not samples"))
        }
    }
}

#[allow(clippy::result_large_err, reason = "tonic's own error type")]
fn sample(sample: VectorSample, external: &ExternalLabels) -> Result<Sample, Status> {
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
    let labels = bytes::Bytes::copy_from_slice(external.detach(&labels).as_bytes());
    Ok(Sample { labels, time_ms: time_ms.0, value, histogram: stored.into() })
}
