//! Refuses uploads of Alertmanager configurations, alerts for Alertmanager's removed API v1, and the administration of Mimir's
//! rulers, with a line that says what to do instead. The ruler API itself is in the crate `ruler`.

use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use http::Method;
use request_body::{read_body, request_memory};
use route_table::{Access, Endpoint, Route, RouteTable, any};

use crate::ApiError;
use crate::request::endpoint::refuse;
use crate::request::form::FORM_BYTES_MAX;

const RULER_REFUSAL: &str = "the administration of Mimir's rulers is not supported: /api/v1/rules lists all rules, and the \
                             ruler API is at /prometheus/config/v1/rules";

/// The top-level keys of mimirtool's upload, and of a plain `alertmanager.yml`.
const ALERTMANAGER_KEYS: [&str; 4] = ["alertmanager_config", "template_files", "route", "receivers"];
const ALERTMANAGER_REFUSAL: &str = "an Alertmanager configuration cannot be uploaded: Norn reads it from the file of \
                                    --alertmanager.config-file and from AlertmanagerConfig resources";
const ALERTS_REFUSAL: &str = "this path only lists alerts: post alerts to /api/v2/alerts, since Alertmanager's API v1 is not supported";

/// Returns the route for the ring of Mimir's rulers, and their requests about all tenants.
pub(crate) fn ruler_routes() -> RouteTable {
    let refusal = async || refuse(&ApiError::BadData(RULER_REFUSAL.to_owned()));
    let endpoint =
        Endpoint::new(Access::Read, "/ruler/{*rest}", "Administration of Mimir's rulers: not supported");
    RouteTable::new([endpoint.serve(any(refusal))])
}

/// Makes Prometheus's list of alerts refuse what Mimir and old Alertmanagers accept at the same path.
pub(crate) fn without_uploads(alerts: Route) -> RouteTable {
    RouteTable::new([alerts]).wrap(|_, route| route.layer(from_fn(refuse_upload)))
}

async fn refuse_upload(request: Request, next: Next) -> Response {
    if request.method() != Method::POST {
        return next.run(request).await;
    }
    let (head, body) = request.into_parts();
    match read_body(body, FORM_BYTES_MAX, &request_memory(&head.extensions)).await {
        Ok(body) => match upload_refusal(&body) {
            Some(refusal) => refuse(&ApiError::BadData(refusal.to_owned())),
            None => next.run(Request::from_parts(head, body.into())).await,
        },
        Err(error) => refuse(&error.into()),
    }
}

/// Returns why a body is refused, by its keys in YAML or JSON. The content type does not help: curl calls any body a form.
fn upload_refusal(body: &[u8]) -> Option<&'static str> {
    let text = String::from_utf8_lossy(body);
    let text = text.trim_start_matches('\u{feff}').trim_start();
    if text.starts_with('[') {
        return Some(ALERTS_REFUSAL);
    }
    let separators: &[char] = if text.starts_with('{') { &['{', ','] } else { &['\n'] };
    let entries = text.split(separators).filter_map(|entry| entry.split_once(':'));
    entries.map(|(key, _)| key.trim().trim_matches(['"', '\''])).find_map(|key| match key {
        "labels" => Some(ALERTS_REFUSAL),
        _ => ALERTMANAGER_KEYS.contains(&key).then_some(ALERTMANAGER_REFUSAL),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uploads_are_told_from_other_bodies() {
        let config = Some(ALERTMANAGER_REFUSAL);
        for (body, expected) in [
            ("template_files: {}\nalertmanager_config: |\n  route:\n    receiver: a\n", config),
            ("# Ours.\r\nglobal: {}\r\nroute:\r\n  receiver: a\r\n", config),
            (r#"{"global": {}, "alertmanager_config": "route: {}"}"#, config),
            ("", None),
            ("{}", None),
            ("clusters=eu&route=a:b", None),
            (" [{\"labels\": {\n\"route\": \"/\"}}]", Some(ALERTS_REFUSAL)),
            (r#"{"labels": {"route": "/"}}"#, Some(ALERTS_REFUSAL)),
        ] {
            assert_eq!(upload_refusal(body.as_bytes()), expected, "{body}");
        }
    }
}
