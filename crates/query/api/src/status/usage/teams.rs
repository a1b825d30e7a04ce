//! `/api/v1/status/usage/teams`: the series and samples of each team over time, from Norn's own metrics.
//!
//! Those metrics belong to no tenant, so they are read with all rights here, and a tenant gets only its own values.

use std::sync::Arc;

use access::Caller;
use model::Matcher;
use model::labels::{METRIC_NAME, quote};
use promql::{QueryOptions, QueryValue};

use super::format_selector;
use crate::ApiError;
use crate::queries::ignoring_usage;
use crate::query_api::QueryApi;
use crate::reads::query::{read_scope, steps, write_value};
use crate::request::endpoint::ApiResponse;
use crate::request::params::Params;
use crate::sources::{QueryRequest, ReadScope};

/// Answers with a matrix whose series have the labels `team_label`, `team`, and `figure`, which is `series` or `samples_per_second`.
pub(crate) async fn teams(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let steps = steps(&params, api.queries.limits().points_max)?;
    api.queries.check_not_blocked("/api/v1/status/usage", &params.caller)?;
    let mut matchers = Vec::new();
    if let Some(own) = params.caller.own().limited() {
        let values = own.matcher();
        let team = Matcher::new(values.op, "team", Arc::clone(&values.value))
            .expect("the pattern has been compiled before");
        matchers = vec![Matcher::equal("team_label", own.label()), team];
    }
    let external = api.queries.external_names();
    let clusters: String = external.iter().map(|name| format!(", {}", quote(name))).collect();
    let query = |figure: &str| {
        let name = Matcher::equal(METRIC_NAME, format!("norn_usage_{figure}"));
        let selector = format_selector(&ignoring_usage(matchers.iter().cloned().chain([name])));
        // Around a change of leaders, scrapes find a shard at two ingesters or at none.
        let shards =
            format!("max by (team_label, team, shard, cluster{clusters}) (last_over_time({selector}[2m]))");
        format!(r#"label_replace(sum by (team_label, team) ({shards}), "figure", "{figure}", "", "")"#)
    };
    let text = format!("{} or {}", query("series"), query("samples_per_second"));
    let scope = ReadScope { caller: Caller::UNRESTRICTED, as_cluster: None, ..read_scope(&params) };
    let (mut result, _) =
        api.queries.run(QueryRequest { text: &text, steps }, scope, QueryOptions::default()).await?;
    let warnings = std::mem::take(&mut result.warnings);
    let QueryValue::Matrix(series) = &result.value else { unreachable!("a range query yields a matrix") };
    let weight = series.iter().map(|one| one.points.len()).sum();
    let response = ApiResponse::in_parts(weight, move |json| {
        Box::pin(async move {
            json.raw("{");
            write_value(json, &result.value).await;
            json.raw("}");
            drop(result);
        })
    });
    Ok(response.with_notices(warnings, Vec::new()))
}
