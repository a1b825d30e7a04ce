//! The routes of the query API, each with its access rule, description and handler.

pub(crate) mod openapi;

use std::sync::Arc;

use axum::middleware::from_fn_with_state;
use route_table::Access::{Admin, Cancel, Inspect, Read, ReadAll};
use route_table::Parameter::{self, Count, Text, Texts, Time};
use route_table::Reply::{self, List, ListOfTexts, Object};
use route_table::{Endpoint, Route, RouteTable};

use crate::admin::{self, blocked_queries, deletes, mimir};
use crate::analysis::{changes, explain, hints, joins, syntax};
use crate::query_api::QueryApi;
use crate::reads::search::SearchSubject;
use crate::reads::{exemplars, federate, labels, query, read, search};
use crate::request::connections::{QueryConnections, limit_connections};
use crate::request::endpoint::{admin_route, post_route, route};
use crate::request::external::cross_origin;
use crate::status::{
    active, cluster, features, ha_pairs, notifications, own_metrics, process, rules, stores, targets, tenant,
    tsdb, usage,
};

const INSTANT_OPTIONS: &[Parameter] = &[
    Time("time"),
    Text("max_age"),
    Text("timeout"),
    Count("limit"),
    Text("lookback_delta"),
    Text("count_usage"),
    Text("stats"),
    Text("cost"),
    Count("max_series"),
    Count("max_samples_read"),
    Text("max_query_duration"),
];
const RANGE_OPTIONS: &[Parameter] = &[
    Text("timeout"),
    Count("limit"),
    Text("lookback_delta"),
    Text("nocache"),
    Text("count_usage"),
    Text("stats"),
    Text("cost"),
    Count("max_series"),
    Count("max_samples_read"),
    Text("max_query_duration"),
];
const MATCHED: &[Parameter] = &[Texts("match[]"), Time("start"), Time("end"), Count("limit")];
/// Only `label_values` accepts `label`, and requires it.
const SEARCHED: &[Parameter] = &[
    Text("label"),
    Texts("search[]"),
    Texts("match[]"),
    Time("start"),
    Time("end"),
    Count("fuzz_threshold"),
    Text("fuzz_alg"),
    Text("case_sensitive"),
    Text("include_score"),
    Text("sort_by"),
    Text("sort_dir"),
    Count("limit"),
    Count("batch_size"),
];

/// Returns the routes of Prometheus's query API, and Norn's additions to it.
pub fn query_routes(api: QueryApi) -> RouteTable {
    let cors = from_fn_with_state(api.status.external.origins.clone(), cross_origin);
    let limit = from_fn_with_state(QueryConnections::new(Arc::clone(&api.queries)), limit_connections);
    let api = Arc::new(api);
    let alerts =
        Endpoint::new(Read, "/api/v1/alerts", "List alerts").serve(route(&api, rules::alerts, Object));
    let for_viewers = [queries, series, targets_and_rules];
    // These routes have no limit on connections, so that an operator can still find and stop the queries that hold all
    // other connections.
    let for_operators = [statuses, cluster_statuses, administration, query_blocks];
    RouteTable::new(for_viewers.iter().flat_map(|group| group(&api)))
        .merge(mimir::without_uploads(alerts))
        .wrap(|_, route| route.layer(limit.clone()))
        .merge(RouteTable::new(for_operators.iter().flat_map(|group| group(&api))))
        .merge(mimir::ruler_routes())
        .wrap(|_, route| route.layer(cors.clone()))
}

fn queries(api: &Arc<QueryApi>) -> Vec<Route> {
    vec![
        Endpoint::new(Read, "/api/v1/query", "Evaluate an instant query")
            .requires(&[Text("query")])
            .accepts(INSTANT_OPTIONS)
            .serve(route(api, query::instant, Object)),
        Endpoint::new(Read, "/api/v1/query_range", "Evaluate a range query")
            .requires(&[Text("query"), Time("start"), Time("end"), Text("step")])
            .accepts(RANGE_OPTIONS)
            .serve(route(api, query::range, Object)),
        Endpoint::new(Read, "/api/v1/query_cost", "Estimate the cost of an instant query")
            .requires(&[Text("query")])
            .accepts(&[Time("time")])
            .serve(route(api, query::cost::instant, Object)),
        Endpoint::new(Read, "/api/v1/query_range_cost", "Estimate the cost of a range query")
            .requires(&[Text("query"), Time("start"), Time("end"), Text("step")])
            .serve(route(api, query::cost::range, Object)),
        Endpoint::new(Read, "/api/v1/query_explain", "Show the query plan and the cost of each part")
            .requires(&[Text("query")])
            .accepts(&[Time("time"), Text("analyze")])
            .serve(route(api, explain::explain, Object)),
        Endpoint::new(Read, "/api/v1/query_changes", "Find a spike and the series that caused it")
            .requires(&[Text("query")])
            .accepts(&[Time("time"), Text("step"), Text("series"), Text("range"), Count("limit")])
            .serve(route(api, changes::changes, Object)),
        Endpoint::new(Read, "/api/v1/query_hints", "Explain an empty result and suggest queries")
            .requires(&[Text("query")])
            .accepts(&[Time("time")])
            .serve(route(api, hints::hints, List)),
        Endpoint::new(Read, "/api/v1/query_joins", "Find labels that prevent vector matching")
            .requires(&[Text("query")])
            .accepts(&[Time("time")])
            .serve(route(api, joins::joins, List)),
        Endpoint::new(Read, "/api/v1/query_exemplars", "Query exemplars")
            .requires(&[Text("query")])
            .accepts(&[Time("start"), Time("end")])
            .serve(route(api, exemplars::exemplars, List)),
        Endpoint::new(Read, "/api/v1/format_query", "Format an expression")
            .requires(&[Text("query")])
            .serve(route(api, syntax::format_query, Reply::Text)),
        Endpoint::new(Read, "/api/v1/parse_query", "Parse an expression into a tree")
            .requires(&[Text("query")])
            .serve(route(api, syntax::parse_query, Object)),
    ]
}

fn series(api: &Arc<QueryApi>) -> Vec<Route> {
    vec![
        Endpoint::new(Read, "/api/v1/labels", "List label names").accepts(MATCHED).serve(route(
            api,
            labels::names,
            ListOfTexts,
        )),
        Endpoint::new(Read, "/api/v1/label/{name}/values", "List the values of a label")
            .accepts(MATCHED)
            .serve(route(api, labels::values, ListOfTexts)),
        Endpoint::new(Read, "/api/v1/search/metric_names", "Search metric names")
            .accepts(SEARCHED)
            .serve(search::route(api, SearchSubject::MetricNames)),
        Endpoint::new(Read, "/api/v1/search/label_names", "Search label names")
            .accepts(SEARCHED)
            .serve(search::route(api, SearchSubject::LabelNames)),
        Endpoint::new(Read, "/api/v1/search/label_values", "Search label values")
            .accepts(SEARCHED)
            .serve(search::route(api, SearchSubject::LabelValues)),
        Endpoint::new(Read, "/api/v1/series", "List series")
            .requires(&[Texts("match[]")])
            .accepts(&[Time("start"), Time("end"), Count("limit")])
            .serve(route(api, labels::series, List)),
        Endpoint::new(Read, "/api/v1/metadata", "List metric metadata")
            .accepts(&[Text("metric"), Count("limit"), Count("limit_per_metric")])
            .serve(route(api, labels::metadata, Object)),
        Endpoint::new(Read, "/api/v1/read", "Prometheus remote read").serve(read::route(api)),
        Endpoint::new(Read, "/federate", "Prometheus federation")
            .accepts(&[Texts("match[]"), Text("clusters"), Text("partial_response")])
            .serve(federate::route(api)),
    ]
}

fn targets_and_rules(api: &Arc<QueryApi>) -> Vec<Route> {
    vec![
        Endpoint::new(Read, "/api/v1/scrape_pools", "List scrape pools").serve(route(
            api,
            targets::scrape_pools,
            Object,
        )),
        Endpoint::new(Inspect, "/api/v1/scrape_pools/config", "Show the configuration of a job")
            .requires(&[Text("scrapePool")])
            .serve(route(api, process::job_config, Object)),
        Endpoint::new(Read, "/api/v1/targets", "List targets")
            .accepts(&[Text("state"), Text("scrapePool"), Count("dropped_limit"), Text("discovered_labels")])
            .serve(route(api, targets::targets, Object)),
        Endpoint::new(Read, "/api/v1/targets/metadata", "List metric metadata by target")
            .accepts(&[Text("match_target"), Text("metric"), Count("limit")])
            .serve(route(api, targets::metadata, List)),
        Endpoint::new(Inspect, "/api/v1/targets/relabel_steps", "Show the result of each relabeling rule")
            .requires(&[Text("scrapePool"), Text("labels")])
            .serve(route(api, targets::relabel_steps, Object)),
        Endpoint::new(Read, "/api/v1/rules", "List rules")
            .accepts(&[
                Text("type"),
                Texts("rule_name[]"),
                Texts("rule_group[]"),
                Texts("file[]"),
                Texts("match[]"),
                Text("exclude_alerts"),
                Count("alert_limit"),
                Count("group_limit"),
                Text("group_next_token"),
            ])
            .serve(route(api, rules::rules, Object)),
        Endpoint::new(Inspect, "/api/v1/alertmanagers", "List discovered Alertmanagers").serve(route(
            api,
            rules::alertmanagers,
            Object,
        )),
    ]
}

fn statuses(api: &Arc<QueryApi>) -> Vec<Route> {
    vec![
        Endpoint::new(ReadAll, "/api/v1/stores", "List stores, as Thanos does").serve(route(
            api,
            stores::stores,
            Object,
        )),
        Endpoint::new(Read, "/api/v1/notifications", "List server notifications").serve(route(
            api,
            notifications::list,
            List,
        )),
        Endpoint::new(Read, "/api/v1/notifications/live", "Stream notifications as server-sent events")
            .serve(notifications::live_route(api)),
        Endpoint::new(Read, "/api/v1/features", "List supported features").serve(route(
            api,
            features::features,
            Object,
        )),
        Endpoint::new(Read, "/api/v1/status/buildinfo", "Show build information").serve(route(
            api,
            process::build_info,
            Object,
        )),
        Endpoint::new(Inspect, "/api/v1/status/runtimeinfo", "Show runtime information").serve(route(
            api,
            process::runtime_info,
            Object,
        )),
        Endpoint::new(Inspect, "/api/v1/status/flags", "List the flags of the process").serve(route(
            api,
            process::flags,
            Object,
        )),
        Endpoint::new(Inspect, "/api/v1/status/config", "Show the configuration").serve(route(
            api,
            process::config,
            Object,
        )),
        Endpoint::new(ReadAll, "/api/v1/status/tsdb", "Show cardinality statistics")
            .accepts(&[Count("limit")])
            .serve(route(api, tsdb::tsdb, Object)),
        Endpoint::new(Inspect, "/api/v1/status/tsdb/blocks", "List blocks as Prometheus does").serve(route(
            api,
            cluster::tsdb_blocks,
            Object,
        )),
        Endpoint::new(ReadAll, "/api/v1/status/self_metrics", "Show the metrics of the process itself")
            .accepts(&[Text("metric_name_pattern")])
            .serve(route(api, own_metrics::self_metrics, List)),
        Endpoint::new(Read, "/api/v1/status/walreplay", "Show WAL replay progress").serve(route(
            api,
            process::wal_replay,
            Object,
        )),
    ]
}

fn cluster_statuses(api: &Arc<QueryApi>) -> Vec<Route> {
    vec![
        Endpoint::new(Inspect, "/api/v1/status/cluster", "Show members, shards and jobs").serve(route(
            api,
            cluster::cluster,
            Object,
        )),
        Endpoint::new(Inspect, "/api/v1/status/blocks", "List the catalogue of blocks")
            .accepts(&[Count("limit"), Count("offset")])
            .serve(route(api, cluster::blocks, Object)),
        Endpoint::new(Read, "/api/v1/status/limits", "Show series limits and their usage")
            .accepts(&[Count("limit")])
            .serve(route(api, cluster::limits, Object)),
        Endpoint::new(Read, "/api/v1/status/usage", "List metrics with their series and readers")
            .accepts(&[Text("within"), Count("limit")])
            .serve(route(api, usage::report::report, Object)),
        Endpoint::new(
            Read,
            "/api/v1/status/usage/teams",
            "Show the series and samples of each team over time",
        )
        .requires(&[Time("start"), Time("end"), Text("step")])
        .serve(route(api, usage::teams::teams, Object)),
        Endpoint::new(
            Read,
            "/api/v1/status/usage/check",
            "Show what dropping series would save, and who reads them",
        )
        .requires(&[Texts("match[]")])
        .accepts(&[Text("within")])
        .serve(route(api, usage::check::check, Object)),
        Endpoint::new(Read, "/api/v1/status/caller", "Show the caller and its tenants").serve(route(
            api,
            tenant::caller,
            Object,
        )),
        Endpoint::new(Inspect, "/api/v1/status/ha_pairs", "List HA pairs and their elected replicas")
            .serve(route(api, ha_pairs::list, Object)),
        Endpoint::new(Read, "/api/v1/status/active_queries", "List running and queued queries").serve(route(
            api,
            active::list,
            List,
        )),
        Endpoint::new(Cancel, "/api/v1/status/active_queries/{id}/cancel", "Cancel a query")
            .serve(post_route(api, active::cancel, Object)),
        Endpoint::new(Read, "/api/v1/status/top_queries", "List the cost of recent queries")
            .accepts(&[Count("limit"), Text("by")])
            .serve(route(api, active::top, List)),
    ]
}

fn query_blocks(api: &Arc<QueryApi>) -> Vec<Route> {
    vec![
        Endpoint::new(Inspect, "/api/v1/status/blocked_queries", "List blocked queries").serve(route(
            api,
            blocked_queries::list,
            Object,
        )),
        Endpoint::new(Admin, "/api/v1/admin/blocked_queries", "Block a query")
            .accepts(&[
                Text("pattern"),
                Text("dashboard"),
                Text("panel"),
                Text("regex"),
                Text("reason"),
                Text("tenant"),
                Text("include_rules"),
            ])
            .serve(post_route(api, blocked_queries::block, Object)),
        Endpoint::new(Admin, "/api/v1/admin/blocked_queries/remove", "Unblock a query")
            .accepts(&[Text("pattern"), Text("dashboard"), Text("panel")])
            .serve(post_route(api, blocked_queries::unblock, Object)),
    ]
}

fn administration(api: &Arc<QueryApi>) -> Vec<Route> {
    vec![
        Endpoint::new(Admin, "/api/v1/admin/tsdb/delete_series", "Delete series in a time range")
            .requires(&[Texts("match[]")])
            .accepts(&[Time("start"), Time("end")])
            .serve(admin_route(api, admin::tsdb::delete_series)),
        Endpoint::new(Admin, "/api/v1/admin/tsdb/deletes", "List pending deletes").serve(route(
            api,
            deletes::list,
            List,
        )),
        Endpoint::new(Admin, "/api/v1/admin/tsdb/deletes/preview", "Preview a delete")
            .requires(&[Texts("match[]")])
            .accepts(&[Time("start"), Time("end"), Count("limit")])
            .serve(route(api, deletes::preview, Object)),
        Endpoint::new(Admin, "/api/v1/admin/tsdb/deletes/{id}/cancel", "Undo a delete").serve(post_route(
            api,
            deletes::cancel,
            Object,
        )),
        Endpoint::new(Admin, "/api/v1/admin/tsdb/clean_tombstones", "Make all deletes permanent")
            .serve(admin_route(api, admin::tsdb::clean_tombstones)),
        Endpoint::new(Admin, "/api/v1/admin/tsdb/snapshot", "Not supported: use norn backup")
            .serve(admin_route(api, admin::tsdb::snapshot)),
    ]
}
