//! `/api/v1/openapi.yaml`: a description of the endpoints, for programs that read OpenAPI 3.1. JSON is YAML, too.
//!
//! A test compares the list with the routes, so that neither has more than the other.

use std::sync::Arc;

use axum::routing::{MethodRouter, get};
use http::header;
use serde_json::{Map, Value, json};

use crate::query_api::QueryApi;

/// The type of a parameter.
#[derive(Clone, Copy, Debug)]
enum Kind {
    Text,
    /// Unix seconds or RFC 3339.
    Time,
    Count,
    /// May be given several times.
    Texts,
}
use Kind::{Count, Text, Texts, Time};

/// The type of an endpoint's `data`.
#[derive(Clone, Copy, Debug)]
enum Data {
    Object,
    List,
    ListOfTexts,
    String,
    /// Lines of JSON, without Prometheus's envelope.
    Lines,
    /// The response has only a status.
    Nothing,
}

/// The HTTP methods that an endpoint accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Methods {
    /// `GET`, and `POST` with a form.
    Reads,
    /// Accepts `POST` only.
    Posts,
    /// `POST` and `PUT`.
    Changes,
}

struct Endpoint {
    path: &'static str,
    methods: Methods,
    summary: &'static str,
    /// Name, kind, and whether it must be given.
    parameters: &'static [(&'static str, Kind, bool)],
    data: Data,
}

const fn reads(
    path: &'static str,
    summary: &'static str,
    parameters: &'static [(&'static str, Kind, bool)],
    data: Data,
) -> Endpoint {
    Endpoint { path, methods: Methods::Reads, summary, parameters, data }
}

const SEARCHED: &[(&str, Kind, bool)] = &[
    // Only `label_values` accepts it, and requires it.
    ("label", Text, false),
    ("search[]", Texts, false),
    ("match[]", Texts, false),
    ("start", Time, false),
    ("end", Time, false),
    ("fuzz_threshold", Count, false),
    ("fuzz_alg", Text, false),
    ("case_sensitive", Text, false),
    ("include_score", Text, false),
    ("sort_by", Text, false),
    ("sort_dir", Text, false),
    ("limit", Count, false),
    ("batch_size", Count, false),
];

const MATCHED: &[(&str, Kind, bool)] =
    &[("match[]", Texts, false), ("start", Time, false), ("end", Time, false), ("limit", Count, false)];

/// All endpoints below `/api/v1` that return JSON.
const ENDPOINTS: &[Endpoint] = &[
    reads(
        "/query",
        "Evaluate an expression at one time",
        &[
            ("query", Text, true),
            ("time", Time, false),
            ("timeout", Text, false),
            ("limit", Count, false),
            ("lookback_delta", Text, false),
            ("stats", Text, false),
            ("cost", Text, false),
            ("max_series", Count, false),
            ("max_samples_read", Count, false),
            ("max_query_duration", Text, false),
        ],
        Data::Object,
    ),
    reads(
        "/query_range",
        "Evaluate an expression over a range of time",
        &[
            ("query", Text, true),
            ("start", Time, true),
            ("end", Time, true),
            ("step", Text, true),
            ("timeout", Text, false),
            ("limit", Count, false),
            ("lookback_delta", Text, false),
            ("nocache", Text, false),
            ("stats", Text, false),
            ("cost", Text, false),
            ("max_series", Count, false),
            ("max_samples_read", Count, false),
            ("max_query_duration", Text, false),
        ],
        Data::Object,
    ),
    reads(
        "/query_cost",
        "Estimate what an expression costs at one time",
        &[("query", Text, true), ("time", Time, false)],
        Data::Object,
    ),
    reads(
        "/query_range_cost",
        "Estimate what an expression costs over a range of time",
        &[("query", Text, true), ("start", Time, true), ("end", Time, true), ("step", Text, true)],
        Data::Object,
    ),
    reads(
        "/query_explain",
        "Tell how an expression is evaluated, and what each part costs",
        &[("query", Text, true), ("time", Time, false), ("analyze", Text, false)],
        Data::Object,
    ),
    reads(
        "/query_changes",
        "Find the spike of an expression at a time, and the labels of the series that caused it",
        &[
            ("query", Text, true),
            ("time", Time, false),
            ("step", Text, false),
            ("series", Text, false),
            ("range", Text, false),
            ("limit", Count, false),
        ],
        Data::Object,
    ),
    reads(
        "/query_joins",
        "Tell which labels keep the two sides of each operator from matching",
        &[("query", Text, true), ("time", Time, false)],
        Data::List,
    ),
    reads(
        "/query_hints",
        "Tell why an expression has no result, and which would have one",
        &[("query", Text, true), ("time", Time, false)],
        Data::List,
    ),
    reads(
        "/query_exemplars",
        "Find exemplars of the series that an expression selects",
        &[("query", Text, true), ("start", Time, false), ("end", Time, false)],
        Data::List,
    ),
    reads("/format_query", "Format an expression", &[("query", Text, true)], Data::String),
    reads("/parse_query", "Parse an expression into a tree", &[("query", Text, true)], Data::Object),
    reads("/labels", "List label names", MATCHED, Data::ListOfTexts),
    reads("/label/{name}/values", "List the values of a label", MATCHED, Data::ListOfTexts),
    reads("/search/metric_names", "Find metrics by a part of their names", SEARCHED, Data::Lines),
    reads("/search/label_names", "Find label names by a part of them", SEARCHED, Data::Lines),
    reads("/search/label_values", "Find values of a label by a part of them", SEARCHED, Data::Lines),
    reads(
        "/series",
        "List series",
        &[("match[]", Texts, true), ("start", Time, false), ("end", Time, false), ("limit", Count, false)],
        Data::List,
    ),
    reads(
        "/metadata",
        "Tell type, unit and help of metrics",
        &[("metric", Text, false), ("limit", Count, false), ("limit_per_metric", Count, false)],
        Data::Object,
    ),
    reads("/scrape_pools", "List the jobs that have targets", &[], Data::Object),
    reads(
        "/scrape_pools/config",
        "Show the configuration of a job",
        &[("scrapePool", Text, true)],
        Data::Object,
    ),
    reads("/targets", "List targets", &[("state", Text, false), ("scrapePool", Text, false)], Data::Object),
    reads(
        "/targets/metadata",
        "Tell what targets say of their metrics",
        &[("match_target", Text, false), ("metric", Text, false), ("limit", Count, false)],
        Data::List,
    ),
    reads(
        "/targets/relabel_steps",
        "Tell what each relabeling rule makes of labels",
        &[("scrapePool", Text, true), ("labels", Text, true)],
        Data::Object,
    ),
    reads(
        "/rules",
        "List rules",
        &[
            ("type", Text, false),
            ("rule_name[]", Texts, false),
            ("rule_group[]", Texts, false),
            ("file[]", Texts, false),
            ("match[]", Texts, false),
            ("exclude_alerts", Text, false),
            ("group_limit", Count, false),
            ("group_next_token", Text, false),
        ],
        Data::Object,
    ),
    reads("/alerts", "List alerts", &[], Data::Object),
    reads("/alertmanagers", "List the Alertmanagers that get alerts", &[], Data::Object),
    reads("/notifications", "List what the server wants to be noticed", &[], Data::List),
    reads("/features", "Tell what the server can", &[], Data::Object),
    reads("/status/buildinfo", "Tell versions", &[], Data::Object),
    reads("/status/runtimeinfo", "Tell how the process runs", &[], Data::Object),
    reads("/status/flags", "List the flags of the process", &[], Data::Object),
    reads("/status/config", "Show the configuration", &[], Data::Object),
    reads(
        "/status/tsdb",
        "Tell which metrics and labels have the most series",
        &[("limit", Count, false)],
        Data::Object,
    ),
    reads("/status/tsdb/blocks", "List blocks as Prometheus does", &[], Data::Object),
    reads(
        "/status/self_metrics",
        "Show the metrics of the process itself",
        &[("metric_name_pattern", Text, false)],
        Data::List,
    ),
    reads("/status/walreplay", "Tell how far the log is replayed", &[], Data::Object),
    reads("/status/cluster", "Show members, shards and jobs", &[], Data::Object),
    reads(
        "/status/blocks",
        "List the catalogue of blocks",
        &[("limit", Count, false), ("offset", Count, false)],
        Data::Object,
    ),
    reads(
        "/status/limits",
        "Tell how many series the values of the limited label have",
        &[("limit", Count, false)],
        Data::Object,
    ),
    reads("/status/ha_pairs", "List the HA pairs of senders and their elected replicas", &[], Data::Object),
    reads("/status/active_queries", "List queries that run or wait", &[], Data::List),
    reads("/stores", "Tell where the data is, as Thanos does", &[], Data::Object),
    reads("/status/top_queries", "List what the last queries cost", &[("limit", Count, false)], Data::List),
    Endpoint {
        path: "/status/active_queries/{id}/cancel",
        methods: Methods::Posts,
        summary: "End a query",
        parameters: &[],
        data: Data::Object,
    },
    Endpoint {
        path: "/admin/tsdb/delete_series",
        methods: Methods::Changes,
        summary: "Delete series in a range of time",
        parameters: &[("match[]", Texts, true), ("start", Time, false), ("end", Time, false)],
        data: Data::Nothing,
    },
    Endpoint {
        path: "/admin/tsdb/deletes",
        methods: Methods::Reads,
        summary: "List the deletes whose samples are still stored",
        parameters: &[],
        data: Data::List,
    },
    Endpoint {
        path: "/admin/tsdb/deletes/preview",
        methods: Methods::Reads,
        summary: "Show which series a delete would touch",
        parameters: &[
            ("match[]", Texts, true),
            ("start", Time, false),
            ("end", Time, false),
            ("limit", Count, false),
        ],
        data: Data::Object,
    },
    Endpoint {
        path: "/admin/tsdb/deletes/{id}/cancel",
        methods: Methods::Posts,
        summary: "Bring back what a delete removed",
        parameters: &[],
        data: Data::Object,
    },
    Endpoint {
        path: "/admin/tsdb/clean_tombstones",
        methods: Methods::Changes,
        summary: "Make all deletes final, and have their samples removed",
        parameters: &[],
        data: Data::Nothing,
    },
    Endpoint {
        path: "/admin/tsdb/snapshot",
        methods: Methods::Changes,
        summary: "Refused: blocks are in the bucket already",
        parameters: &[],
        data: Data::Nothing,
    },
];

/// Serves the document.
pub(crate) fn route(served: &Arc<QueryApi>) -> MethodRouter {
    let text = format!("{:#}\n", document(&served.status.external.url));
    get(async move || ([(header::CONTENT_TYPE, "application/yaml; charset=utf-8")], text))
}

fn document(external_url: &str) -> Value {
    let paths: Map<String, Value> =
        ENDPOINTS.iter().map(|endpoint| (endpoint.path.to_owned(), path(endpoint))).collect();
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Norn",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "The HTTP API of Prometheus, and what Norn adds to it.",
        },
        "servers": [{"url": format!("{external_url}/api/v1")}],
        "paths": paths,
        "components": {"schemas": {"Error": {
            "type": "object",
            "required": ["status", "errorType", "error"],
            "properties": {
                "status": {"const": "error"},
                "errorType": {"type": "string"},
                "error": {"type": "string"},
            },
        }}},
    })
}

fn path(endpoint: &Endpoint) -> Value {
    let methods: &[&str] = match endpoint.methods {
        Methods::Reads => &["get", "post"],
        Methods::Posts => &["post"],
        Methods::Changes => &["post", "put"],
    };
    let mut item: Map<String, Value> =
        methods.iter().map(|method| ((*method).to_owned(), operation(endpoint, method))).collect();
    let in_path = endpoint.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
    let in_path: Vec<Value> = in_path
        .map(|name| json!({"name": name, "in": "path", "required": true, "schema": {"type": "string", "minLength": 1}}))
        .collect();
    if !in_path.is_empty() {
        item.insert("parameters".to_owned(), in_path.into());
    }
    item.into()
}

fn operation(endpoint: &Endpoint, method: &str) -> Value {
    let id = endpoint.path.trim_matches('/').replace(['/', '{', '}'], "-");
    let mut operation = json!({
        "summary": endpoint.summary,
        "operationId": format!("{method}-{id}"),
        "responses": {"default": {
            "description": "An error",
            "content": {"application/json": {"schema": {"$ref": "#/components/schemas/Error"}}},
        }},
    });
    let (status, answer) = match endpoint.data {
        Data::Nothing => ("204", json!({"description": "Done"})),
        Data::Lines => {
            let content = json!({"application/x-ndjson": {"schema": {"type": "string"}}});
            ("200", json!({"description": "Success", "content": content}))
        }
        data => {
            let schema = answer_schema(data);
            ("200", json!({"description": "Success", "content": {"application/json": {"schema": schema}}}))
        }
    };
    operation["responses"][status] = answer;
    if method == "get" {
        let parameter = |(name, kind, required): &(&str, Kind, bool)| json!({"name": name, "in": "query", "required": required, "schema": schema(*kind)});
        operation["parameters"] = endpoint.parameters.iter().map(parameter).collect();
    } else if !endpoint.parameters.is_empty() {
        let properties: Map<String, Value> =
            endpoint.parameters.iter().map(|(name, kind, _)| ((*name).to_owned(), schema(*kind))).collect();
        let required: Vec<&str> =
            endpoint.parameters.iter().filter(|(_, _, required)| *required).map(|(name, ..)| *name).collect();
        let form = json!({"type": "object", "properties": properties, "required": required});
        let content = json!({"application/x-www-form-urlencoded": {"schema": form}});
        operation["requestBody"] = json!({"required": !required.is_empty(), "content": content});
    }
    operation
}

fn schema(kind: Kind) -> Value {
    match kind {
        Text => json!({"type": "string"}),
        Time => json!({"oneOf": [{"type": "number"}, {"type": "string", "format": "date-time"}]}),
        Count => json!({"type": "integer", "minimum": 0}),
        Texts => json!({"type": "array", "items": {"type": "string"}}),
    }
}

fn answer_schema(data: Data) -> Value {
    let texts = json!({"type": "array", "items": {"type": "string"}});
    let data = match data {
        Data::Object => json!({"type": "object"}),
        Data::List => json!({"type": "array"}),
        Data::ListOfTexts => texts.clone(),
        Data::String => json!({"type": "string"}),
        Data::Lines | Data::Nothing => json!({}),
    };
    json!({
        "type": "object",
        "required": ["status", "data"],
        "properties": {"status": {"const": "success"}, "data": data, "warnings": texts, "infos": texts},
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_document_lists_what_is_served() {
        let source = include_str!("routes.rs");
        let served = source.lines().filter_map(|line| {
            let path = line.trim().strip_prefix(".route(\"/api/v1")?.split('"').next()?;
            // These endpoints do not return JSON.
            (!matches!(path, "/read" | "/openapi.yaml" | "/notifications/live")).then_some(path)
        });
        let listed = ENDPOINTS.iter().map(|endpoint| endpoint.path);
        assert_eq!(served.collect::<BTreeSet<_>>(), listed.collect::<BTreeSet<_>>());
        let document = document("http://norn.example/x");
        assert_eq!(document["servers"][0]["url"], "http://norn.example/x/api/v1");
        let post = &document["paths"]["/query"]["post"];
        let form = &post["requestBody"]["content"]["application/x-www-form-urlencoded"]["schema"];
        assert_eq!(form["required"], json!(["query"]));
        assert_eq!(document["paths"]["/label/{name}/values"]["parameters"][0]["name"], "name");
    }
}
