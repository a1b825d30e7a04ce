//! `/api/v1/openapi.yaml`: a description of the endpoints, for programs that read OpenAPI 3.1. JSON is YAML, too.
//!
//! `paths` is relative to `/api/v1`, as in Prometheus's document. The extension `x-routes` lists every route of the process.

use std::sync::Arc;

use axum::middleware::from_fn_with_state;
use bytes::Bytes;
use http::{Method, header};
use model::Matcher;
use route_table::Parameter::{self, Count, Text, Texts, Time};
use route_table::{Access, Endpoint, Reply, Route, RouteTable, get};
use serde_json::{Map, Value, json};

use crate::request::external::cross_origin;

/// Adds the route of the document that describes `routes`. Web pages of `origins` may read it.
pub fn with_openapi(routes: RouteTable, external_url: &str, origins: Option<Arc<Matcher>>) -> RouteTable {
    // The document lists its own route too.
    let draft = own_route(Bytes::new());
    let listed: Vec<&Route> = routes.routes().iter().chain([&draft]).collect();
    let own = own_route(format!("{:#}\n", document(&listed, external_url)).into());
    let cors = from_fn_with_state(origins, cross_origin);
    routes.merge(RouteTable::new([own]).wrap(|_, route| route.layer(cors.clone())))
}

fn own_route(text: Bytes) -> Route {
    Endpoint::new(Access::Read, "/api/v1/openapi.yaml", "OpenAPI document of this process")
        .serve(get(async move || ([(header::CONTENT_TYPE, "application/yaml; charset=utf-8")], text)))
}

fn document(routes: &[&Route], external_url: &str) -> Value {
    let mut paths = Map::new();
    let mut all = Vec::new();
    for route in routes {
        let Endpoint { path, access, summary, .. } = route.endpoint;
        let methods: Vec<&str> = route.methods.iter().map(Method::as_str).collect();
        let access = access.as_str();
        all.push(json!({"path": path, "methods": methods, "access": access, "summary": summary}));
        if let Some(path) = path.strip_prefix("/api/v1").filter(|_| !methods.is_empty()) {
            paths.insert(path.to_owned(), path_item(route, path));
        }
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Norn",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "The HTTP API of Prometheus, and what Norn adds to it.",
        },
        "servers": [{"url": format!("{external_url}/api/v1")}],
        "paths": paths,
        "x-routes": all,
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

fn path_item(route: &Route, path: &str) -> Value {
    let methods = route.methods.iter().map(|method| method.as_str().to_lowercase());
    let mut item: Map<String, Value> =
        methods.map(|method| (method.clone(), operation(route, path, &method))).collect();
    let in_path = path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
    let in_path: Vec<Value> = in_path
        .map(|name| json!({"name": name, "in": "path", "required": true, "schema": {"type": "string", "minLength": 1}}))
        .collect();
    if !in_path.is_empty() {
        item.insert("parameters".to_owned(), in_path.into());
    }
    item.into()
}

fn operation(route: &Route, path: &str, method: &str) -> Value {
    let Endpoint { summary, required, optional, .. } = route.endpoint;
    let id = format!("{method}-{}", path.trim_matches('/').replace(['/', '{', '}'], "-"));
    let mut operation = json!({"summary": summary, "operationId": id, "responses": responses(route.reply)});
    if matches!(route.endpoint.path, "/api/v1/query" | "/api/v1/query_range") {
        let stream = json!({"schema": {"type": "string", "format": "binary"}});
        operation["responses"]["200"]["content"][sample_table::ARROW_MEDIA_TYPE] = stream;
    }
    let parameters: Vec<(String, Value)> = required.iter().chain(optional).map(schema).collect();
    let required: Vec<String> = required.iter().map(|parameter| schema(parameter).0).collect();
    if method == "get" {
        let in_query = |(name, schema): (String, Value)| json!({"name": name, "in": "query", "required": required.contains(&name), "schema": schema});
        operation["parameters"] = parameters.into_iter().map(in_query).collect();
    } else if !parameters.is_empty() {
        let form = json!({"type": "object", "properties": Map::from_iter(parameters), "required": required});
        let content = json!({"application/x-www-form-urlencoded": {"schema": form}});
        operation["requestBody"] = json!({"required": !required.is_empty(), "content": content});
    }
    operation
}

/// Returns the name and schema of a parameter.
fn schema(parameter: &Parameter) -> (String, Value) {
    let (name, schema) = match *parameter {
        Text(name) => (name, json!({"type": "string"})),
        Time(name) => {
            (name, json!({"oneOf": [{"type": "number"}, {"type": "string", "format": "date-time"}]}))
        }
        Count(name) => (name, json!({"type": "integer", "minimum": 0})),
        Texts(name) => (name, json!({"type": "array", "items": {"type": "string"}})),
    };
    (name.to_owned(), schema)
}

fn responses(reply: Reply) -> Value {
    let error = json!({
        "description": "An error",
        "content": {"application/json": {"schema": {"$ref": "#/components/schemas/Error"}}},
    });
    let content = match reply {
        Reply::Other => return json!({"2XX": {"description": "Success"}}),
        Reply::Nothing => return json!({"204": {"description": "Done"}, "default": error}),
        Reply::Lines => json!({"application/x-ndjson": {"schema": {"type": "string"}}}),
        Reply::Object => envelope(json!({"type": "object"})),
        Reply::List => envelope(json!({"type": "array"})),
        Reply::ListOfTexts => envelope(json!({"type": "array", "items": {"type": "string"}})),
        Reply::Text => envelope(json!({"type": "string"})),
    };
    json!({"200": {"description": "Success", "content": content}, "default": error})
}

fn envelope(data: Value) -> Value {
    let texts = json!({"type": "array", "items": {"type": "string"}});
    json!({"application/json": {"schema": {
        "type": "object",
        "required": ["status", "data"],
        "properties": {"status": {"const": "success"}, "data": data, "warnings": texts, "infos": texts},
    }}})
}
