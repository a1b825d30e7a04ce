//! `/api/v1/status/ha_pairs` (specific to Norn): the elected replica of each HA pair of senders.
//!
//! It takes no parameters and returns `pairs`, ordered by `name`, with `elected`, and `electedAt` and `lastSeen` in RFC 3339.

use std::sync::Arc;

use crate::ApiError;
use crate::endpoint::ApiResponse;
use crate::params::Params;
use crate::query_api::QueryApi;
use crate::targets::rfc3339;

const ELEMENTS_PER_PAIR: usize = 5;

pub(crate) async fn list(api: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    let pairs = api.cluster.ha_pairs();
    Ok(ApiResponse::new(pairs.len() * ELEMENTS_PER_PAIR, move |json| {
        json.object(|json| {
            json.member("pairs").array(&pairs, |json, pair| {
                json.object(|json| {
                    json.text("name", &pair.name);
                    json.text("elected", &pair.elected);
                    json.text("electedAt", &rfc3339(pair.elected_ms));
                    json.text("lastSeen", &rfc3339(pair.last_seen_ms));
                });
            });
        });
    }))
}
