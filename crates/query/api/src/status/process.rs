//! `/api/v1/status/*`: status information about the process.

use std::sync::Arc;

use model::TimestampMs;
use serde::Serialize;

use crate::ApiError;
use crate::encoding::as_json;
use crate::query_api::QueryApi;
use crate::request::endpoint::ApiResponse;
use crate::request::params::Params;
use crate::sources::UnappliedSetting;

/// The Prometheus version that this API implements: clients choose their requests by it.
const PROMETHEUS_VERSION: &str = "3.16.0";

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct BuildInfo {
    version: &'static str,
    revision: String,
    branch: &'static str,
    build_user: &'static str,
    build_date: &'static str,
    go_version: &'static str,
    norn_version: String,
    rust_version: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RuntimeInfo {
    #[serde(serialize_with = "as_json::rfc3339")]
    start_time: TimestampMs,
    #[serde(rename = "CWD")]
    working_directory: String,
    #[serde(serialize_with = "as_json::rfc3339")]
    server_time: TimestampMs,
    #[serde(serialize_with = "as_json::rfc3339")]
    last_config_time: TimestampMs,
    storage_retention: String,
    reload_config_success: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ConfigJson {
    yaml: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    reload_error: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    not_applied: Vec<UnappliedSetting>,
    #[serde(serialize_with = "as_json::named_values", skip_serializing_if = "Vec::is_empty")]
    former_external_labels: Vec<(String, String)>,
}

#[derive(Default, Serialize)]
struct ReplayProgress {
    min: u64,
    max: u64,
    current: u64,
}

/// `buildinfo`: Prometheus's six fields, and our own version in a seventh. Never `features`, whose mere
/// presence makes Grafana mistake the server for Mimir.
pub(crate) async fn build_info(api: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    let status = &api.status;
    let info = BuildInfo {
        version: PROMETHEUS_VERSION,
        revision: status.revision.clone(),
        norn_version: status.version.clone(),
        rust_version: status.rust_version.clone(),
        ..BuildInfo::default()
    };
    Ok(ApiResponse::from_data(1, info))
}

/// `runtimeinfo`, without the facts of Go's runtime.
pub(crate) async fn runtime_info(api: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    let status = &api.status;
    let config = status.config.read().clone();
    let retention =
        api.cluster.retention().map_or_else(|| status.storage_retention.clone(), |set| set.summary);
    let info = RuntimeInfo {
        start_time: status.started_ms,
        working_directory: status.working_directory.clone(),
        server_time: api.queries.now_ms(),
        last_config_time: config.loaded_ms,
        storage_retention: retention,
        reload_config_success: config.reload_error.is_none() && config.alertmanager_error.is_none(),
    };
    Ok(ApiResponse::from_data(1, info))
}

/// Answers requests for `/api/v1/status/flags`.
pub(crate) async fn flags(api: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    let mut flags = api.status.flags.clone();
    flags.extend(api.status.config.read().flags.clone());
    flags.extend(api.cluster.retention().into_iter().flat_map(|retention| retention.flags));
    Ok(ApiResponse::from_data(flags.len(), flags))
}

/// Answers requests for `/api/v1/status/config`: Prometheus's `yaml`, and `reloadError`, `notApplied` and `formerExternalLabels` if there are any.
pub(crate) async fn config(api: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    let config = api.status.config.read().clone();
    let errors = config.reload_error.into_iter().chain(config.alertmanager_error);
    let data = ConfigJson {
        yaml: config.yaml,
        reload_error: errors.reduce(|one, other| format!("{one}; {other}")),
        not_applied: config.not_applied,
        former_external_labels: config.former_labels,
    };
    Ok(ApiResponse::from_data(1, data))
}

/// `scrape_pools/config`: the job `scrapePool`.
pub(crate) async fn job_config(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let job = params.get("scrapePool");
    if job.is_empty() {
        return Err(ApiError::BadData("missing required parameter \"scrapePool\"".to_owned()));
    }
    let yaml = api.status.config.read().jobs.get(job).cloned();
    yaml.map(|yaml| ApiResponse::from_member(1, "yaml", yaml)).ok_or_else(|| {
        ApiError::NotFound(format!("scrape pool {job:?} is not in the configuration file of this server"))
    })
}

/// `walreplay`: a process answers once its log is replayed.
pub(crate) async fn wal_replay(_: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    Ok(ApiResponse::from_data(1, ReplayProgress::default()))
}
