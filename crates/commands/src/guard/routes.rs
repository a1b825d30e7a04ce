//! All routes of all roles, with their access rules.
//!
//! Where users or certificates are configured, they are needed for every route but [`RouteRule::Probe`].

/// What a route does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RouteRule {
    /// Reports to any caller, in one word, whether the process is well.
    Probe,
    /// Only reads, even by `POST`.
    Read,
    /// Changes something by any method but `GET`.
    Write,
    /// Changes or ends existing state, and is off unless a flag turns it on.
    Admin,
}

use RouteRule::{Admin, Probe, Read, Write};

/// All routes, with the paths that their routers use.
pub(crate) const ROUTES: [(&str, RouteRule); 88] = [
    ("/-/healthy", Probe),
    ("/-/ready", Probe),
    ("/-/reload", Admin),
    ("/metrics", Read),
    // The page.
    ("/", Read),
    ("/LICENSES.txt", Read),
    ("/alerts", Read),
    ("/assets/{file}", Read),
    ("/blocks", Read),
    ("/cardinality", Read),
    ("/cluster", Read),
    ("/clusters", Read),
    ("/config", Read),
    ("/favicon.svg", Read),
    ("/flags", Read),
    ("/graph", Read),
    ("/limits", Read),
    ("/queries", Read),
    ("/query", Read),
    ("/rules", Read),
    ("/service-discovery", Read),
    ("/silences", Read),
    ("/status", Read),
    ("/targets", Read),
    ("/tsdb-status", Read),
    // The querier's API.
    ("/api/v1/alertmanagers", Read),
    ("/api/v1/alerts", Read),
    ("/api/v1/features", Read),
    ("/api/v1/format_query", Read),
    ("/api/v1/label/{name}/values", Read),
    ("/api/v1/labels", Read),
    ("/api/v1/metadata", Read),
    ("/api/v1/notifications", Read),
    ("/api/v1/notifications/live", Read),
    ("/api/v1/openapi.yaml", Read),
    ("/api/v1/parse_query", Read),
    ("/api/v1/query", Read),
    ("/api/v1/query_changes", Read),
    ("/api/v1/query_cost", Read),
    ("/api/v1/query_exemplars", Read),
    ("/api/v1/query_hints", Read),
    ("/api/v1/query_explain", Read),
    ("/api/v1/query_range", Read),
    ("/api/v1/query_range_cost", Read),
    ("/api/v1/read", Read),
    ("/api/v1/rules", Read),
    ("/api/v1/scrape_pools", Read),
    ("/api/v1/scrape_pools/config", Read),
    ("/api/v1/search/label_names", Read),
    ("/api/v1/search/label_values", Read),
    ("/api/v1/search/metric_names", Read),
    ("/api/v1/series", Read),
    ("/api/v1/status/active_queries", Read),
    ("/api/v1/status/blocks", Read),
    ("/api/v1/status/buildinfo", Read),
    ("/api/v1/status/cluster", Read),
    ("/api/v1/status/config", Read),
    ("/api/v1/status/flags", Read),
    ("/api/v1/status/limits", Read),
    ("/api/v1/status/runtimeinfo", Read),
    ("/api/v1/status/self_metrics", Read),
    ("/api/v1/status/top_queries", Read),
    ("/api/v1/status/tsdb", Read),
    ("/api/v1/status/tsdb/blocks", Read),
    ("/api/v1/status/walreplay", Read),
    ("/api/v1/stores", Read),
    ("/api/v1/targets", Read),
    ("/api/v1/targets/metadata", Read),
    ("/api/v1/targets/relabel_steps", Read),
    ("/federate", Read),
    ("/api/v1/status/active_queries/{id}/cancel", Write),
    ("/api/v1/admin/tsdb/clean_tombstones", Admin),
    ("/api/v1/admin/tsdb/delete_series", Admin),
    ("/api/v1/admin/tsdb/snapshot", Admin),
    // The push API.
    ("/api/v1/metrics", Read),
    ("/api/v1/otlp/v1/metrics", Write),
    ("/api/v1/write", Write),
    ("/metrics/{*group}", Write),
    // The built-in Alertmanager, to which queriers forward requests; routes of its version 1 only say that they are gone.
    ("/api/v1/{*rest}", Read),
    ("/api/v2/", Write),
    ("/api/v2/alerts", Write),
    ("/api/v2/alerts/groups", Read),
    ("/api/v2/alerts/plan", Read),
    ("/api/v2/receivers", Read),
    ("/api/v2/silence/{id}", Write),
    ("/api/v2/silences", Write),
    ("/api/v2/status", Read),
    ("/api/v2/{*rest}", Write),
];
