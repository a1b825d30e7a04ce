//! Refuses the result of a rule if the querier has no memory to send it. A query's own reservation ends with its evaluation.

use proto::connect::response_memory_bytes;
use proto::error::memory_short;
use proto::query::query_server::Query;
use proto::query::{InstantRequest, InstantResponse, ReachRequest, ReachResponse};
use storage::ReaderClass;
use tonic::{Request, Response, Status};

use super::rules::InstantService;

/// The service of rulers, with that check.
pub(crate) struct ReservedResults(pub(crate) InstantService);

#[tonic::async_trait]
impl Query for ReservedResults {
    async fn instant(&self, request: Request<InstantRequest>) -> Result<Response<InstantResponse>, Status> {
        let response = self.0.instant(request).await?;
        let memory = self.0.queries.engine().memory().query_for(ReaderClass::Rule, u64::MAX, None);
        // The message is encoded right after this, and then counts by the allocator's figure.
        let _reservation = memory.reserve(response_memory_bytes(response.get_ref())).map_err(|error| {
            memory_short(format!("the querier has no memory to send the result: {error}"))
        })?;
        Ok(response)
    }

    async fn reach(&self, request: Request<ReachRequest>) -> Result<Response<ReachResponse>, Status> {
        self.0.reach(request).await
    }
}
