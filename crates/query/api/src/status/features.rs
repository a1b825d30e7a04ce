//! `/api/v1/features`: the features of this server and which of them are enabled, by category, with Prometheus's names.
//!
//! Source: Prometheus `util/features`, and the names that its parts register.

use std::collections::BTreeMap;
use std::sync::Arc;

use promql::function::FunctionSpec;
use promql::{EngineConfig, FeatureGate};

use crate::ApiError;
use crate::query_api::QueryApi;
use crate::request::endpoint::ApiResponse;
use crate::request::params::Params;

type Category = BTreeMap<&'static str, bool>;

/// Features that do not depend on how the process was started, by category.
const FIXED: [(&str, &[(&str, bool)]); 7] = [
    (
        "api",
        &[
            ("exclude_alerts", true),
            ("label_values_match", true),
            ("openapi_3.1", true),
            ("openapi_3.2", false),
            ("otlp_write_receiver", true),
            ("query_cost", true),
            ("query_stats", true),
            ("query_warnings", true),
            ("remote_write_receiver", true),
            ("search", true),
            ("search_fuzz_alg_jarowinkler", true),
            ("search_fuzz_alg_subsequence", true),
            ("time_range_labels", true),
            ("time_range_series", true),
        ],
    ),
    ("otlp_receiver", &[("delta_conversion", true), ("native_delta_ingestion", false)]),
    ("prometheus", &[("agent_mode", false), ("server_mode", true)]),
    ("rules", &[("concurrent_rule_eval", false), ("keep_firing_for", true), ("query_offset", true)]),
    (
        "scrape",
        &[
            ("extra_scrape_metrics", true),
            ("openmetrics2", true),
            ("start_timestamp_zero_ingestion", false),
            ("type_and_unit_labels", false),
        ],
    ),
    ("tsdb", &[("exemplar_storage", true), ("native_histograms", true), ("st_storage", true)]),
    ("ui", &[("ui_v2", false), ("ui_v3", true)]),
];
/// The parts of the language that are always there.
const LANGUAGE: [&str; 15] = [
    "anchored",
    "at_modifier",
    "bool",
    "by",
    "duration_expr",
    "group_left",
    "group_right",
    "ignoring",
    "negative_offset",
    "offset",
    "on",
    "per_query_lookback_delta",
    "smoothed",
    "subqueries",
    "without",
];
/// Operators and aggregations that are always there.
const OPERATORS: [&str; 33] = [
    "!=",
    "!~",
    "%",
    "*",
    "+",
    "-",
    "/",
    "<",
    "</",
    "<=",
    "==",
    "=~",
    ">",
    ">/",
    ">=",
    "@",
    "^",
    "and",
    "atan2",
    "avg",
    "bottomk",
    "count",
    "count_values",
    "group",
    "max",
    "min",
    "or",
    "quantile",
    "stddev",
    "stdvar",
    "sum",
    "topk",
    "unless",
];
/// Aggregations that come with experimental functions.
const EXPERIMENTAL_OPERATORS: [&str; 2] = ["limit_ratio", "limitk"];

/// Answers requests for `/api/v1/features`.
pub(crate) async fn features(api: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    let mut categories = categories(api.queries.engine().config());
    let is_given = |flag: &str| api.status.flags.get(flag).is_some_and(|value| value == "true");
    let lifecycle = is_given("web.enable-lifecycle");
    categories.entry("api").or_default().extend([("admin", api.admin.is_some()), ("lifecycle", lifecycle)]);
    let options = api.status.flags.get("enable-feature");
    let has_zeros =
        options.is_some_and(|names| names.split(',').any(|name| name == "created-timestamp-zero-ingestion"));
    categories.entry("scrape").or_default().insert("start_timestamp_zero_ingestion", has_zeros);
    let mechanisms = api.status.discovery_mechanisms.iter().map(|name| (*name, true));
    categories.insert("service_discovery_providers", mechanisms.collect());
    Ok(ApiResponse::from_data(categories.values().map(BTreeMap::len).sum(), categories))
}

fn categories(config: &EngineConfig) -> BTreeMap<&'static str, Category> {
    let is_open = |gate: FeatureGate| gate == FeatureGate::Open;
    let parser = &config.parser;
    let is_experimental_on = is_open(parser.experimental_functions);
    let mut language: Category = LANGUAGE.iter().map(|name| (*name, true)).collect();
    language.extend(["fill", "fill_left", "fill_right"].map(|name| (name, is_open(parser.fill_modifiers))));
    language.extend([
        ("delayed_name_removal", config.delayed_name_removal),
        ("per_step_stats", config.per_step_stats),
        ("unquoted_utf8_names", is_open(parser.unquoted_utf8_names)),
        ("use_start_timestamps", config.use_start_timestamps),
    ]);
    let functions = FunctionSpec::all().iter();
    let functions = functions.map(|function| (function.name, is_experimental_on || !function.experimental));
    let mut operators: Category = OPERATORS.iter().map(|name| (*name, true)).collect();
    operators.extend(EXPERIMENTAL_OPERATORS.map(|name| (name, is_experimental_on)));
    let mut categories: BTreeMap<&'static str, Category> =
        FIXED.iter().map(|(name, features)| (*name, features.iter().copied().collect())).collect();
    categories.extend([
        ("promql", language),
        ("promql_functions", functions.collect()),
        ("promql_operators", operators),
    ]);
    categories
}

#[cfg(test)]
mod tests {
    use promql::ParserOptions;

    use super::*;

    #[test]
    fn experiments_are_off_until_they_are_switched_on() {
        let stock = categories(&EngineConfig::default());
        let parser = ParserOptions::everything();
        let open = categories(&EngineConfig { parser, ..EngineConfig::default() });
        for (category, name) in [
            ("promql", "fill_left"),
            ("promql", "unquoted_utf8_names"),
            ("promql_functions", "mad_over_time"),
            ("promql_operators", "limitk"),
        ] {
            assert_eq!((stock[category][name], open[category][name]), (false, true), "{name}");
        }
        assert!(stock["promql_functions"]["rate"] && stock["promql_operators"]["topk"]);
        assert_eq!(stock["promql_functions"].len(), 91);
        assert_eq!(stock["promql_operators"].len(), OPERATORS.len() + EXPERIMENTAL_OPERATORS.len());
        assert!(!stock["promql"]["delayed_name_removal"]);
    }
}
