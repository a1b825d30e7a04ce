//! Refuses what Mimir's tools upload, rules and Alertmanager configurations, with a line that says where Norn takes them from.

use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use http::Method;
use route_table::{Access, Endpoint, Route, RouteTable, any};
use storage::StorageError;

use crate::endpoint::refuse;
use crate::form::FORM_BYTES_MAX;
use crate::{ApiError, read_body, request_memory};

/// Mimir's ruler API, with the older paths of Cortex. `/api/v1/rules` itself is Prometheus's list of rules.
const RULER_PATHS: [&str; 6] = [
    "/prometheus/config/v1/rules",
    "/prometheus/config/v1/rules/{*rest}",
    "/api/prom/rules",
    "/api/prom/rules/{*rest}",
    "/api/v1/rules/{*rest}",
    "/ruler/{*rest}",
];
const RULER_REFUSAL: &str = "Mimir's ruler API is not supported: Norn reads rules from rule_files and from PrometheusRule \
                             resources, and lists them at /api/v1/rules";

/// The top-level keys of mimirtool's upload, and of a plain `alertmanager.yml`.
const ALERTMANAGER_KEYS: [&str; 4] = ["alertmanager_config", "template_files", "route", "receivers"];
const ALERTMANAGER_REFUSAL: &str = "an Alertmanager configuration cannot be uploaded: Norn reads it from the file of \
                                    --alertmanager.config-file and from AlertmanagerConfig resources";

/// Returns the routes of Mimir's ruler. They answer 400, since mimirtool takes 404 for a tenant without rules.
pub(crate) fn ruler_routes() -> RouteTable {
    let refusal = async || refuse(&ApiError::BadData(RULER_REFUSAL.to_owned()));
    RouteTable::new(RULER_PATHS.map(|path| {
        Endpoint::new(Access::Read, path, "Mimir's ruler API: not supported").serve(any(refusal))
    }))
}

/// Makes Prometheus's list of alerts refuse an Alertmanager configuration, which Mimir accepts at the same path.
pub(crate) fn without_uploads(alerts: Route) -> RouteTable {
    RouteTable::new([alerts]).wrap(|_, route| route.layer(from_fn(refuse_upload)))
}

async fn refuse_upload(request: Request, next: Next) -> Response {
    if request.method() != Method::POST {
        return next.run(request).await;
    }
    let (head, body) = request.into_parts();
    match read_body(body, FORM_BYTES_MAX, &request_memory(&head.extensions)).await {
        Ok(body) if is_alertmanager_config(&body) => {
            refuse(&ApiError::BadData(ALERTMANAGER_REFUSAL.to_owned()))
        }
        Ok(body) => next.run(Request::from_parts(head, body.into())).await,
        Err(error) => refuse(&StorageError::from(error).into()),
    }
}

/// Looks for the keys in YAML and JSON. The content type does not help: curl calls any body a form.
fn is_alertmanager_config(body: &[u8]) -> bool {
    let text = String::from_utf8_lossy(body);
    let text = text.trim_start_matches('\u{feff}').trim_start();
    let separators: &[char] = if text.starts_with('{') { &['{', ','] } else { &['\n'] };
    let entries = text.split(separators).filter_map(|entry| entry.split_once(':'));
    // A list is not a configuration, whatever keys its items have.
    !text.starts_with('[')
        && entries
            .map(|(key, _)| key.trim().trim_matches(['"', '\'']))
            .any(|key| ALERTMANAGER_KEYS.contains(&key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configurations_are_told_from_other_bodies() {
        for (body, expected) in [
            ("template_files: {}\nalertmanager_config: |\n  route:\n    receiver: a\n", true),
            ("# Ours.\r\nglobal: {}\r\nroute:\r\n  receiver: a\r\n", true),
            (r#"{"global": {}, "alertmanager_config": "route: {}"}"#, true),
            ("", false),
            ("{}", false),
            ("clusters=eu&route=a:b", false),
            ("[{\"labels\": {\n\"route\": \"/\"}}]", false),
        ] {
            assert_eq!(is_alertmanager_config(body.as_bytes()), expected, "{body}");
        }
    }
}
