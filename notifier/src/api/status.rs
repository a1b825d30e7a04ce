//! Handlers for `/api/v2/status` and `/api/v2/receivers`.

use std::sync::Arc;

use axum::extract::{Query, State};
use axum::response::Response;
use serde_json::{Value, json};

use super::error::ApiError;
use super::ownership::ApiCaller;
use super::query::{QueryParameters, ReceiverFilter};
use super::{AlertmanagerApi, respond_with, time};

/// The release whose API this is; `amtool` warns when it is not its own.
const ALERTMANAGER_VERSION: &str = "0.34.0";
/// The configuration for callers without the right `admin`. Grafana's alerting pages fail unless it has a route with a receiver.
const HIDDEN_CONFIG: &str =
    "route:\n  receiver: hidden-without-admin\nreceivers:\n- name: hidden-without-admin\n";

pub(super) async fn status(
    State(api): State<Arc<AlertmanagerApi>>,
    ApiCaller(caller): ApiCaller,
) -> Response {
    // Clients ask for the version, so everybody gets the rest.
    let original =
        if caller.is_admin() { api.setup.borrow().config.redacted.clone() } else { HIDDEN_CONFIG.to_owned() };
    respond_with(&json!({
        // There is no gossip: replicas agree by the store.
        "cluster": { "peers": [], "status": "disabled" },
        "config": { "original": original },
        "uptime": time(api.started_at),
        "versionInfo": {
            "branch": "norn",
            "buildDate": "",
            "buildUser": "",
            "goVersion": "",
            "revision": api.version,
            "version": ALERTMANAGER_VERSION,
        },
    }))
}

pub(super) async fn receivers(
    State(api): State<Arc<AlertmanagerApi>>,
    Query(parameters): Query<QueryParameters>,
) -> Result<Response, ApiError> {
    // Even a short pattern may take long to compile.
    api.list(move |api| listed_receivers(api, &parameters)).await
}

fn listed_receivers(api: &AlertmanagerApi, parameters: &QueryParameters) -> Result<Response, ApiError> {
    let filter = ReceiverFilter::read(parameters)?;
    let setup = Arc::clone(&api.setup.borrow());
    let receivers = setup.config.receivers.iter().filter(|receiver| filter.takes_labels(receiver));
    let displayed = receivers.map(|receiver| json!({ "labels": receiver.labels, "name": receiver.name }));
    Ok(respond_with(&displayed.collect::<Vec<Value>>()))
}
