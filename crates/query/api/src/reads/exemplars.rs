//! `/api/v1/query_exemplars`: the exemplars of the series that a query reads.

use std::sync::Arc;

use model::{Exemplar, SeriesExemplars};
use storage::{LabelRequest, LabelResponse};

use crate::ApiError;
use crate::encoding::json_writer::JsonWriter;
use crate::query_api::QueryApi;
use crate::reads::query::read_scope;
use crate::request::endpoint::ApiResponse;
use crate::request::params::Params;

/// `query`, whose selectors count, and optional `start` and `end`. A query without a selector has none.
pub(crate) async fn exemplars(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let range = params.range()?;
    if range.is_empty() {
        return Err(ApiError::BadData("end timestamp must not be before start timestamp".to_owned()));
    }
    let query = api.parsed_query(&params).await?.map_err(|e| ApiError::BadData(e.to_string()))?;
    let selectors: Vec<_> = query.selectors().map(<[_]>::to_vec).collect();
    if selectors.is_empty() {
        return Ok(ApiResponse::new(0, |json| json.raw("[]")));
    }
    let request = LabelRequest { selectors, range, limit: None };
    let run = async |data: Arc<dyn storage::Queryable>| Ok(data.exemplars(&request).await?);
    let LabelResponse { values, warnings } = api.queries.read(read_scope(&params), run).await?;
    let weight = values.iter().map(|series| 4 + series.exemplars.len() * 4).sum();
    Ok(ApiResponse::in_parts(weight, move |json| {
        Box::pin(async move { json.long_array(&values, write_series).await })
    })
    .with_notices(warnings, Vec::new()))
}

fn write_series(json: &mut JsonWriter, series: &SeriesExemplars) {
    json.object(|json| {
        json.member("seriesLabels").labels(&series.labels);
        json.member("exemplars").array(&series.exemplars, write_exemplar);
    });
}

fn write_exemplar(json: &mut JsonWriter, exemplar: &Exemplar) {
    json.object(|json| {
        json.member("labels").labels(&exemplar.labels);
        json.member("value").value(exemplar.value);
        json.member("timestamp").timestamp(exemplar.time_ms);
    });
}
