//! `/api/v1/admin/tsdb/*`: endpoints that change or delete stored data, if the operator enabled them.
//!
//! Source: Prometheus `web/api/v1/api.go` (`deleteSeries`, `cleanTombstones`, `snapshot`), version 3.

use std::sync::Arc;

use crate::ApiError;
use crate::params::Params;
use crate::query_api::QueryApi;
use crate::sources::Admin;

fn admin(served: &QueryApi) -> Result<&Arc<dyn Admin>, ApiError> {
    served.admin.as_ref().ok_or(ApiError::AdminDisabled)
}

/// At least one `match[]`; optional `start` and `end`, both inclusive.
pub(crate) async fn delete_series(served: Arc<QueryApi>, params: Params) -> Result<(), ApiError> {
    let admin = admin(&served)?;
    if params.all("match[]").next().is_none() {
        return Err(ApiError::BadData("no match[] parameter provided".to_owned()));
    }
    let range = params.range()?;
    let parser = served.queries.engine().config().parser;
    let parse = |text| {
        promql::parse_matchers(text, parser).map_err(|e| ApiError::parameter("match[]", e.to_string()))
    };
    let selectors = params.all("match[]").map(parse).collect::<Result<_, _>>()?;
    Ok(admin.delete_series(selectors, range).await?)
}

pub(crate) async fn clean_tombstones(served: Arc<QueryApi>, _: Params) -> Result<(), ApiError> {
    Ok(admin(&served)?.clean_tombstones().await?)
}

pub(crate) async fn snapshot(served: Arc<QueryApi>, _: Params) -> Result<(), ApiError> {
    admin(&served)?;
    let text = "snapshots are not supported: blocks are in the object store, which can be copied at any time";
    Err(ApiError::NotFound(text.to_owned()))
}
