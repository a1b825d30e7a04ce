//! `/api/v1/status/*`: status information about the process.

use std::sync::Arc;

use crate::ApiError;
use crate::endpoint::ApiResponse;
use crate::json_writer::JsonWriter;
use crate::params::Params;
use crate::query_api::QueryApi;
use crate::targets::rfc3339;

/// The Prometheus version that this API implements: clients choose their requests by it.
const PROMETHEUS_VERSION: &str = "3.16.0";

/// `buildinfo`: Prometheus's six fields, and our own version in a seventh. Never `features`, whose mere
/// presence makes Grafana mistake the server for Mimir.
pub(crate) async fn build_info(api: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    let status = api.status.clone();
    Ok(ApiResponse::new(1, move |json| {
        json.text_map([
            ("version", PROMETHEUS_VERSION),
            ("revision", &status.revision),
            ("branch", ""),
            ("buildUser", ""),
            ("buildDate", ""),
            ("goVersion", ""),
            ("nornVersion", &status.version),
            ("rustVersion", &status.rust_version),
        ]);
    }))
}

/// `runtimeinfo`, without the facts of Go's runtime.
pub(crate) async fn runtime_info(api: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    let status = api.status.clone();
    let config = status.config.read().clone();
    let retention =
        api.cluster.retention().map_or_else(|| status.storage_retention.clone(), |set| set.summary);
    let now_ms = api.queries.now_ms();
    Ok(ApiResponse::new(1, move |json: &mut JsonWriter| {
        json.raw("{");
        for (at, (key, text)) in [
            ("startTime", &rfc3339(status.started_ms)),
            ("CWD", &status.working_directory),
            ("serverTime", &rfc3339(now_ms)),
            ("lastConfigTime", &rfc3339(config.loaded_ms)),
            ("storageRetention", &retention),
        ]
        .into_iter()
        .enumerate()
        {
            json.key(at, key);
            json.text(text);
        }
        json.key(1, "reloadConfigSuccess");
        json.boolean(!config.is_outdated);
        json.raw("}");
    }))
}

/// Answers requests for `/api/v1/status/flags`.
pub(crate) async fn flags(api: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    let mut flags = api.status.flags.clone();
    flags.extend(api.status.config.read().flags.clone());
    flags.extend(api.cluster.retention().into_iter().flat_map(|retention| retention.flags));
    Ok(ApiResponse::new(flags.len(), move |json| {
        json.text_map(flags.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    }))
}

/// Answers requests for `/api/v1/status/config`: Prometheus's `yaml`, and `notApplied` and `formerExternalLabels` if there are any.
pub(crate) async fn config(api: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    let config = api.status.config.read().clone();
    Ok(ApiResponse::new(1, move |json| {
        json.object(|json| {
            json.text("yaml", &config.yaml);
            if !config.not_applied.is_empty() {
                json.member("notApplied").array(&config.not_applied, |json, setting| {
                    json.text_map([
                        ("key", setting.key),
                        ("reason", setting.reason),
                        ("message", &setting.message),
                    ]);
                });
            }
            if !config.former_labels.is_empty() {
                json.member("formerExternalLabels").array(&config.former_labels, |json, (name, value)| {
                    json.text_map([("name", name.as_str()), ("value", value.as_str())]);
                });
            }
        });
    }))
}

/// `scrape_pools/config`: the job `scrapePool`.
pub(crate) async fn job_config(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let job = params.get("scrapePool");
    if job.is_empty() {
        return Err(ApiError::BadData("missing required parameter \"scrapePool\"".to_owned()));
    }
    let found = api.status.config.read().jobs.get(job).cloned();
    found.map(yaml).ok_or_else(|| {
        ApiError::NotFound(format!("scrape pool {job:?} is not in the configuration file of this server"))
    })
}

fn yaml(text: String) -> ApiResponse {
    ApiResponse::new(1, move |json| json.text_map([("yaml", text.as_str())]))
}

/// `walreplay`: a process answers once its log is replayed.
pub(crate) async fn wal_replay(_: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    Ok(ApiResponse::new(1, |json| {
        json.object(|json| ["min", "max", "current"].iter().for_each(|name| json.count(name, 0)));
    }))
}
