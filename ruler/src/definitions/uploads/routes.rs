//! The routes of the ruler API. Paths, statuses and bodies follow Mimir's `pkg/ruler/api.go`.

use std::sync::Arc;

use access::Caller;
use axum::extract::{Path, Request, State};
use axum::response::{IntoResponse as _, Response};
use cluster::UploadedGroup;
use cluster::uploaded_rules::GROUP_BYTES_MAX;
use config::rules::uploads;
use http::header::CONTENT_TYPE;
use http::{Method, StatusCode};
use model::ErrorKind;
use prometheus_client::metrics::counter::Counter;
use request_body::{read_body, request_memory};
use route_table::{Access, Endpoint, RouteTable, on};
use serde::Deserialize;
use serde_json::json;
use service::{ServiceContext, chain};
use tracing::warn;

use super::owner::check_tenant;
use super::store::{RuleStore, UploadError};

/// The longest reason in a response and in the log.
const REASON_BYTES_MAX: usize = 4096;

/// Whether a querier serves the ruler API.
pub enum RulerApi {
    /// It serves the groups of this store.
    On(RuleStore),
    /// It refuses all requests with this reason and status 400, since mimirtool takes 404 for a tenant without rules.
    Off(&'static str),
}

service::metrics! {
    /// What the ruler API did not do.
    struct RulerApiMetrics in "norn_ruler_api" {
        /// Requests to the ruler API that were invalid, beyond a limit, or could not reach the control group
        failures: Counter = "failures",
    }
}

#[derive(Deserialize)]
struct RulesPath {
    namespace: Option<String>,
    group: Option<String>,
}

impl RulerApi {
    /// Returns Mimir's routes and the older ones of Cortex. `/api/v1/rules` itself is Prometheus's list of rules.
    pub fn into_routes(self, context: &ServiceContext) -> RouteTable {
        let metrics = RulerApiMetrics::default();
        context.metrics().register(|registry| metrics.register(registry));
        let all = (&[Method::GET][..], "Ruler API: list the uploaded groups");
        let namespace = (
            &[Method::GET, Method::POST, Method::DELETE][..],
            "Ruler API: list, add to or delete a namespace",
        );
        let group = (&[Method::GET, Method::DELETE][..], "Ruler API: read or delete a group");
        let routes = [
            ("/prometheus/config/v1/rules", all),
            ("/prometheus/config/v1/rules/{namespace}", namespace),
            ("/prometheus/config/v1/rules/{namespace}/{group}", group),
            ("/api/prom/rules", all),
            ("/api/prom/rules/{namespace}", namespace),
            ("/api/prom/rules/{namespace}/{group}", group),
            ("/api/v1/rules/{namespace}", namespace),
            ("/api/v1/rules/{namespace}/{group}", group),
        ];
        let routes = routes.map(|(path, (methods, summary))| {
            Endpoint::new(Access::Rules, path, summary).serve(on(methods, handle))
        });
        RouteTable::with_state((Arc::new(self), metrics), routes)
    }
}

async fn handle(
    State((api, metrics)): State<(Arc<RulerApi>, RulerApiMetrics)>,
    Path(path): Path<RulesPath>,
    request: Request,
) -> Response {
    let store = match &*api {
        RulerApi::On(store) => store,
        RulerApi::Off(reason) => return (StatusCode::BAD_REQUEST, format!("{reason}\n")).into_response(),
    };
    let caller = Caller::from_request(request.extensions());
    let namespace = path.namespace.clone();
    answer(store, &caller, path, request).await.unwrap_or_else(|error| {
        let status = choose_status(&error);
        // Alloy shows only the first line.
        let mut reason = chain(&error).replace(":\n  ", ": ").replace("\n  ", "; ");
        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        if status != StatusCode::NOT_FOUND {
            metrics.failures.inc();
            warn!(caller = caller.name(), namespace, error = reason, "request to the ruler API failed");
        }
        (status, reason + "\n").into_response()
    })
}

async fn answer(
    store: &RuleStore,
    caller: &Caller,
    path: RulesPath,
    request: Request,
) -> Result<Response, UploadError> {
    check_tenant(caller, request.headers())?;
    let Some(namespace) = path.namespace.as_deref() else {
        return Ok(list_groups(&store.list(caller, None).await?));
    };
    let (head, body) = request.into_parts();
    match (head.method, path.group) {
        (Method::POST, _) => {
            let body = read_body(body, GROUP_BYTES_MAX, &request_memory(&head.extensions)).await?;
            let text = str::from_utf8(&body)
                .map_err(|error| UploadError::Invalid(format!("the body has {error}")))?;
            Ok(accept(store.put(caller, namespace, text.to_owned()).await?))
        }
        (Method::DELETE, group) => store.delete(caller, namespace, group).await.map(|()| accept(Vec::new())),
        (_, None) => Ok(list_groups(&store.list(caller, Some(namespace)).await?)),
        (_, Some(name)) => {
            let groups = store.list(caller, Some(namespace)).await?;
            let group = groups.iter().find(|group| group.name == name).ok_or(UploadError::NoGroup)?;
            Ok(send_yaml(group.text.clone()))
        }
    }
}

fn list_groups(groups: &[Arc<UploadedGroup>]) -> Response {
    send_yaml(uploads::write_list(
        groups.iter().map(|group| (group.namespace.name.as_str(), group.text.as_str())),
    ))
}

fn send_yaml(text: String) -> Response {
    ([(CONTENT_TYPE, "application/yaml")], text).into_response()
}

fn accept(warnings: Vec<String>) -> Response {
    let mut body = json!({"status": "success", "data": null, "errorType": "", "error": ""});
    if !warnings.is_empty() {
        body["warnings"] = warnings.into();
    }
    (StatusCode::ACCEPTED, [(CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}

/// Alloy repeats a request after 5xx, and not after 400.
fn choose_status(error: &UploadError) -> StatusCode {
    match error {
        UploadError::Body(error) if error.kind() == ErrorKind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        UploadError::Invalid(_) | UploadError::Refused(_) | UploadError::Body(_) => StatusCode::BAD_REQUEST,
        UploadError::NoGroup | UploadError::NoNamespace => StatusCode::NOT_FOUND,
        UploadError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
        UploadError::Interrupted(_) => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
