//! Agent mode: a standalone process that scrapes and sends to `remote_write`, and keeps only what is not sent yet.
//!
//! Its ingester stores and sends as any other. Its compactor only drops blocks, and its querier only shows targets and status. What would
//! need the history is refused, in the configuration and over HTTP. See `docs/design/ingestion.md#agent-mode`.

use anyhow::bail;
use axum::Router;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use cluster::MemberRole;
use discovery::AlertingConfig;
use discovery::Config;

pub(crate) const ROLES: [MemberRole; 4] =
    [MemberRole::Ingester, MemberRole::Querier, MemberRole::Compactor, MemberRole::Scraper];
/// Its directory within `--data.dir`. If it shared that of a standalone, starting with `--agent` once would drop the history there.
pub(crate) const DIRECTORY: &str = "agent";

/// How the paths below `/api/v1/` begin that an agent serves.
const SERVED_API: [&str; 6] = ["features", "notifications", "openapi", "scrape_pools", "status/", "targets"];
/// The parameter with which the web page asks `/api/v1/rules` for the alarms.
const ALARMS_ONLY: &str = "rule_group%5B%5D=alarms";
/// How the other paths begin that read or write samples.
const REFUSED_PATHS: [&str; 4] = ["/federate", "/metrics/", "/otlp/", "/v1/"];
const REFUSAL: &str = r#"{"status":"error","errorType":"execution","error":"unavailable in agent mode: use the server that remote_write names"}"#;

/// Checks that an agent can do all that a configuration asks for.
///
/// # Errors
/// One line that names the key.
pub(crate) fn check(config: &Config) -> anyhow::Result<()> {
    let refused = [
        ("rule_files", !config.rule_files.is_empty()),
        ("alerting", config.alerting != AlertingConfig::default()),
        ("remote_read", !config.remote_read.is_empty()),
        ("norn.objstore", config.norn.objstore.is_some()),
        ("norn.alertmanager", config.norn.alertmanager_file.is_some()),
        ("norn.global.listen_address", config.norn.global.listen_address.is_some()),
    ];
    if let Some((key, _)) = refused.iter().find(|(_, is_set)| *is_set) {
        bail!("{key} is not allowed in agent mode: remove it, or run without --agent");
    }
    if config.remote_write.is_empty() {
        bail!("remote_write is missing: an agent keeps no history, so name where it sends samples");
    }
    Ok(())
}

/// Refuses queries and pushes.
pub(crate) fn restrict(router: Router) -> Router {
    router.layer(middleware::from_fn(refuse_samples))
}

async fn refuse_samples(request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let is_served = match path.strip_prefix("/api/v1/") {
        // An agent has no rules, but its page Targets needs the alarms about rejected monitors.
        Some("rules") => {
            request.uri().query().is_some_and(|query| query.split('&').any(|pair| pair == ALARMS_ONLY))
        }
        Some(route) => SERVED_API.iter().any(|served| route.starts_with(served)),
        None => !REFUSED_PATHS.iter().any(|refused| path.starts_with(refused)),
    };
    if is_served {
        return next.run(request).await;
    }
    (StatusCode::UNPROCESSABLE_ENTITY, [(header::CONTENT_TYPE, "application/json")], REFUSAL).into_response()
}
