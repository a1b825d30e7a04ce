//! The routes of the query API.

use std::sync::Arc;

use axum::Router;
use axum::routing::get;

use crate::endpoint::{admin_route, post_route, route};
use crate::external::cross_origin;
use crate::query_api::QueryApi;
use crate::search::SearchSubject;
use crate::{
    active, admin, changes, cluster, deletes, exemplars, explain, features, federate, ha_pairs, hints, joins,
    labels, notifications, openapi, own_metrics, query, read, rules, search, status, stores, syntax, targets,
    tsdb,
};

/// Returns the routes of Prometheus's query API, `/api/v1/...`, each for GET and POST; those that change something for POST,
/// and below `admin` for PUT too.
pub fn query_routes(api: QueryApi) -> Router {
    let origins = api.status.external.origins.clone();
    let served = Arc::new(api);
    Router::new()
        .route("/api/v1/query", route(&served, query::instant))
        .route("/api/v1/query_range", route(&served, query::range))
        .route("/api/v1/query_cost", route(&served, query::cost::instant))
        .route("/api/v1/query_range_cost", route(&served, query::cost::range))
        .route("/api/v1/query_explain", route(&served, explain::explain))
        .route("/api/v1/query_changes", route(&served, changes::changes))
        .route("/api/v1/query_hints", route(&served, hints::hints))
        .route("/api/v1/query_joins", route(&served, joins::joins))
        .route("/api/v1/query_exemplars", route(&served, exemplars::exemplars))
        .route("/api/v1/format_query", route(&served, syntax::format_query))
        .route("/api/v1/parse_query", route(&served, syntax::parse_query))
        .route("/api/v1/labels", route(&served, labels::names))
        .route("/api/v1/label/{name}/values", route(&served, labels::values))
        .route("/api/v1/search/metric_names", search::route(&served, SearchSubject::MetricNames))
        .route("/api/v1/search/label_names", search::route(&served, SearchSubject::LabelNames))
        .route("/api/v1/search/label_values", search::route(&served, SearchSubject::LabelValues))
        .route("/api/v1/series", route(&served, labels::series))
        .route("/api/v1/metadata", route(&served, labels::metadata))
        .route("/api/v1/scrape_pools", route(&served, targets::scrape_pools))
        .route("/api/v1/scrape_pools/config", route(&served, status::job_config))
        .route("/api/v1/targets", route(&served, targets::targets))
        .route("/api/v1/targets/metadata", route(&served, targets::metadata))
        .route("/api/v1/targets/relabel_steps", route(&served, targets::relabel_steps))
        .route("/api/v1/stores", route(&served, stores::stores))
        .route("/api/v1/rules", route(&served, rules::rules))
        .route("/api/v1/alerts", route(&served, rules::alerts))
        .route("/api/v1/alertmanagers", route(&served, rules::alertmanagers))
        .route("/api/v1/notifications", route(&served, notifications::list))
        .route("/api/v1/notifications/live", get(notifications::live))
        .route("/api/v1/openapi.yaml", openapi::route(&served))
        .route("/api/v1/features", route(&served, features::features))
        .route("/api/v1/status/buildinfo", route(&served, status::build_info))
        .route("/api/v1/status/runtimeinfo", route(&served, status::runtime_info))
        .route("/api/v1/status/flags", route(&served, status::flags))
        .route("/api/v1/status/config", route(&served, status::config))
        .route("/api/v1/status/tsdb", route(&served, tsdb::tsdb))
        .route("/api/v1/status/tsdb/blocks", route(&served, cluster::tsdb_blocks))
        .route("/api/v1/status/self_metrics", route(&served, own_metrics::self_metrics))
        .route("/api/v1/status/walreplay", route(&served, status::wal_replay))
        .route("/api/v1/status/cluster", route(&served, cluster::cluster))
        .route("/api/v1/status/blocks", route(&served, cluster::blocks))
        .route("/api/v1/status/limits", route(&served, cluster::limits))
        .route("/api/v1/status/ha_pairs", route(&served, ha_pairs::list))
        .route("/api/v1/status/active_queries", route(&served, active::list))
        .route("/api/v1/status/active_queries/{id}/cancel", post_route(&served, active::cancel))
        .route("/api/v1/status/top_queries", route(&served, active::top))
        .route("/api/v1/admin/tsdb/delete_series", admin_route(&served, admin::delete_series))
        .route("/api/v1/admin/tsdb/deletes", route(&served, deletes::list))
        .route("/api/v1/admin/tsdb/deletes/preview", route(&served, deletes::preview))
        .route("/api/v1/admin/tsdb/deletes/{id}/cancel", post_route(&served, deletes::cancel))
        .route("/api/v1/admin/tsdb/clean_tombstones", admin_route(&served, admin::clean_tombstones))
        .route("/api/v1/admin/tsdb/snapshot", admin_route(&served, admin::snapshot))
        .route("/api/v1/read", read::route(&served))
        .route("/federate", federate::route(&served))
        .layer(axum::middleware::from_fn_with_state(origins, cross_origin))
}
