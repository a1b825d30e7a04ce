//! The StoreAPI, and the lists of names and values.

use std::collections::BTreeSet;
use std::sync::Arc;

use access::Caller;
use api::Completeness;
use model::{ErrorKind, TimeRange};
use proto::error::status;
use proto::thanos::store_server::Store;
use proto::thanos::{
    LabelMatcher, LabelNamesRequest, LabelNamesResponse, LabelValuesRequest, LabelValuesResponse,
    SeriesRequest, SeriesResponse,
};
use storage::{LabelRequest, LabelResponse, Queryable};
use tonic::{Request, Response, Status};

use super::{MessageStream, ThanosServices, completeness, matchers, refuse, series};

#[tonic::async_trait]
impl Store for ThanosServices {
    type SeriesStream = MessageStream<SeriesResponse>;

    async fn series(&self, request: Request<SeriesRequest>) -> Result<Response<Self::SeriesStream>, Status> {
        let caller = Caller::from_request(request.extensions());
        Ok(Response::new(series::series(self, &caller, request.into_inner()).await?))
    }

    async fn label_names(
        &self,
        request: Request<LabelNamesRequest>,
    ) -> Result<Response<LabelNamesResponse>, Status> {
        let caller = Caller::from_request(request.extensions());
        let request = request.into_inner();
        let completeness =
            completeness(request.partial_response_disabled, request.partial_response_strategy());
        let wanted = wanted(&request.matchers, (request.start, request.end), request.limit).await?;
        let run = async |data: Arc<dyn Queryable>| Ok(data.label_names(&wanted).await?);
        let mut names =
            self.queries.read_own(&caller, completeness, run).await.map_err(|error| refuse(&error))?;
        let dropped: BTreeSet<&str> = request.without_replica_labels.iter().map(String::as_str).collect();
        names.values.retain(|name| !dropped.contains(name.as_str()));
        let (names, warnings) = reported(names, completeness);
        Ok(Response::new(LabelNamesResponse { names, warnings }))
    }

    async fn label_values(
        &self,
        request: Request<LabelValuesRequest>,
    ) -> Result<Response<LabelValuesResponse>, Status> {
        let caller = Caller::from_request(request.extensions());
        let request = request.into_inner();
        if request.label.is_empty() {
            return Err(status(ErrorKind::Invalid, "label name parameter cannot be empty"));
        }
        if request.without_replica_labels.contains(&request.label) {
            return Ok(Response::new(LabelValuesResponse::default()));
        }
        let completeness =
            completeness(request.partial_response_disabled, request.partial_response_strategy());
        let wanted = wanted(&request.matchers, (request.start, request.end), request.limit).await?;
        let run = async |data: Arc<dyn Queryable>| Ok(data.label_values(&request.label, &wanted).await?);
        let values =
            self.queries.read_own(&caller, completeness, run).await.map_err(|error| refuse(&error))?;
        let (values, warnings) = reported(values, completeness);
        Ok(Response::new(LabelValuesResponse { values, warnings }))
    }
}

async fn wanted(
    selector: &[LabelMatcher],
    (start, end): (i64, i64),
    limit: i64,
) -> Result<LabelRequest, Status> {
    let selector = matchers(selector).await?;
    let selectors = if selector.is_empty() { Vec::new() } else { vec![selector] };
    let limit = usize::try_from(limit).ok().filter(|limit| *limit > 0);
    Ok(LabelRequest { selectors, range: TimeRange::from_ms(start, end), limit })
}

/// A Querier that aborts treats every warning as a missing part.
fn reported(found: LabelResponse<String>, completeness: Completeness) -> (Vec<String>, Vec<String>) {
    let warnings = if completeness == Completeness::Exact { Vec::new() } else { found.warnings };
    (found.values, warnings)
}
