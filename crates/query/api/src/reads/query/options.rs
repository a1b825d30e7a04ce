//! Per-request query options: timeout, cost limits, lookback, and how samples are read.

use std::fmt::Display;
use std::time::Duration;

use promql::{CostLimits, Engine, QueryOptions, SourceResolution};

use crate::ApiError;
use crate::request::params::NANOS_PER_MS;
use crate::request::params::{Params, parse_bool, parse_duration_ns};

/// A longer `max_age` counts as this. It would round the time down so far that a query misses the series of the present.
const AGE_MAX: Duration = Duration::from_secs(60);

/// Reads the per-request options of a query.
pub(crate) fn options(params: &Params, engine: &Engine) -> Result<QueryOptions, ApiError> {
    let lookback = params.get("lookback_delta");
    let lookback_ms = if lookback.is_empty() {
        None
    } else {
        let to_error = |reason| ApiError::BadData(format!("error parsing lookback delta duration: {reason}"));
        Some(parse_duration_ns(lookback).map_err(to_error)? / NANOS_PER_MS).filter(|ms| *ms > 0)
    };
    Ok(QueryOptions {
        lookback_ms,
        timeout: timeout(params, engine)?,
        pushdown: pushdown(params),
        resolution: resolution(params, engine)?,
        use_start_timestamps: use_start_timestamps(params)?,
        cost: cost(params, engine)?,
        use_cache: uses_cache(params),
        ..QueryOptions::default()
    })
}

/// Reads `timeout`, and `max_query_duration`, which must not be longer than the server's limit.
fn timeout(params: &Params, engine: &Engine) -> Result<Option<Duration>, ApiError> {
    let positive = |name: &'static str| {
        let duration = params.duration_ns(name)?.map(u64::try_from);
        let to_error = |_| ApiError::parameter(name, format!("{name} must be positive"));
        Ok::<_, ApiError>(duration.transpose().map_err(to_error)?.map(Duration::from_nanos))
    };
    let timeout = positive("timeout")?;
    if timeout == Some(Duration::ZERO) {
        return Err(ApiError::parameter("timeout", "timeout must be positive"));
    }
    let longest = positive("max_query_duration")?.filter(|longest| !longest.is_zero());
    if let Some(longest) = longest
        && longest > engine.timeout()
    {
        return Err(above("max_query_duration", format!("{longest:?}"), format!("{:?}", engine.timeout())));
    }
    Ok(timeout.into_iter().chain(longest).min())
}

/// Reads `max_series` and `max_samples_read`, which must not exceed the server's limits; 0 keeps those limits.
fn cost(params: &Params, engine: &Engine) -> Result<CostLimits, ApiError> {
    let allowed = engine.cost_limits();
    let limit = |name: &'static str, allowed: Option<u64>| {
        let text = params.get(name);
        if text.is_empty() {
            return Ok(None);
        }
        let limit: u64 =
            text.parse().map_err(|_| ApiError::BadData(format!("error parsing {name}: {text:?}")))?;
        match allowed.filter(|allowed| limit > *allowed) {
            Some(allowed) => Err(above(name, limit, allowed)),
            None => Ok(Some(limit).filter(|limit| *limit > 0)),
        }
    };
    Ok(CostLimits {
        series_max: limit("max_series", allowed.series_max)?,
        samples_read_max: limit("max_samples_read", allowed.samples_read_max)?,
        duration_max: None,
    })
}

fn above(name: &str, requested: impl Display, allowed: impl Display) -> ApiError {
    ApiError::BadData(format!("requested {name} of {requested} exceeds the server limit of {allowed}"))
}

/// Reads the header that decides for one query whether rates use start timestamps.
fn use_start_timestamps(params: &Params) -> Result<Option<bool>, ApiError> {
    const NAME: &str = "X-Prometheus-Use-Start-Timestamps";
    let text = params.header(NAME);
    if text.is_empty() {
        return Ok(None);
    }
    let error =
        || ApiError::BadData(format!("error parsing {NAME} header: {text:?} is neither true nor false"));
    parse_bool(text).map(Some).ok_or_else(error)
}

/// Reads `max_source_resolution`, as in Thanos: `auto` leaves the choice to the engine.
fn resolution(params: &Params, engine: &Engine) -> Result<SourceResolution, ApiError> {
    const NAME: &str = "max_source_resolution";
    if params.get(NAME) == "auto" {
        return Ok(SourceResolution::Auto);
    }
    match params.duration_ns(NAME)?.map(|ns| ns / NANOS_PER_MS) {
        None if engine.config().auto_downsampling => Ok(SourceResolution::Auto),
        None => Ok(SourceResolution::Finest),
        Some(..0) => {
            Err(ApiError::parameter(NAME, "negative resolutions are not accepted. Try a positive duration"))
        }
        Some(resolution_ms) => Ok(SourceResolution::AtMost(resolution_ms)),
    }
}

/// Reads `nocache`, as in VictoriaMetrics, and the header that Thanos's frontend honours: whether what earlier
/// queries have left may be used.
fn uses_cache(params: &Params) -> bool {
    let mut directives = params.header("Cache-Control").split(',');
    let is_stored = !directives.any(|directive| directive.trim().eq_ignore_ascii_case("no-store"));
    is_stored && parse_bool(params.get("nocache")) != Some(true)
}

/// Reads `max_age` (specific to Norn): the multiple to which the time of an instant query about the present is rounded down. Zero without it.
pub(super) fn age_max(params: &Params) -> Result<Duration, ApiError> {
    let nanos = u64::try_from(params.duration_ns("max_age")?.unwrap_or(0));
    nanos
        .map(|nanos| Duration::from_nanos(nanos).min(AGE_MAX))
        .map_err(|_| ApiError::parameter("max_age", "max_age must not be negative"))
}

/// Reads `pushdown` (specific to Norn): whether parts of the query may be evaluated where the samples are.
fn pushdown(params: &Params) -> Option<bool> {
    match params.get("pushdown") {
        "" => None,
        value => Some(parse_bool(value) != Some(false)),
    }
}
