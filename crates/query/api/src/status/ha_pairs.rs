//! `/api/v1/status/ha_pairs` (specific to Norn): the elected replica of each HA pair of senders.
//!
//! It takes no parameters and returns `pairs`, ordered by `name`, with `elected`, and `electedAt` and `lastSeen` in RFC 3339.

use std::sync::Arc;

use crate::ApiError;
use crate::query_api::QueryApi;
use crate::request::endpoint::ApiResponse;
use crate::request::params::Params;

const ELEMENTS_PER_PAIR: usize = 5;

pub(crate) async fn list(api: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    let pairs = api.cluster.ha_pairs()?;
    Ok(ApiResponse::from_member(pairs.len() * ELEMENTS_PER_PAIR, "pairs", pairs)
        .with_warning(api.cluster.describe_outdated_state()))
}
