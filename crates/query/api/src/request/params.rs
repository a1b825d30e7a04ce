//! The parameters of a request: form body and URL query merged, and Prometheus's ways to write times, durations and
//! limits.
//!
//! A parameter that occurs in both is taken from the body first, as Go's `FormValue` does; repeated ones (`match[]`)
//! are taken from both. The bytes of forms are read in `form`. Source of the texts: Prometheus `web/api/v1/api.go`.

mod error;
pub(crate) mod parsing;

use access::Caller;
use axum::extract::{FromRequestParts as _, RawPathParams, Request};
use http::HeaderMap;
use model::{Matcher, TimeRange, TimestampMs};
use promql::ParserOptions;
use request_body::request_memory;
use storage::RequestMemory;

pub(crate) use self::error::ParameterError;
use crate::ApiError;
use crate::request::form;

pub(crate) const NANOS_PER_MS: i64 = 1_000_000;

/// Prometheus's own bounds of time, which Go cannot parse, as texts and in ms.
const MIN_TIME: (&str, TimestampMs) =
    ("-292273086-05-16T16:47:06Z", TimestampMs((i64::MIN / 1000 + 62_135_596_801) * 1000));
const MAX_TIME: (&str, TimestampMs) =
    ("292277025-08-18T07:12:54.999999999Z", TimestampMs((i64::MAX / 1000 - 62_135_596_801) * 1000 + 999));

/// All parameters of a request, those of the body first.
#[derive(Debug)]
pub(crate) struct Params {
    pairs: Vec<(String, String)>,
    /// The part of the path that is variable, unescaped; empty where there is none.
    pub(crate) path: String,
    headers: HeaderMap,
    pub(crate) memory: RequestMemory,
    pub(crate) caller: Caller,
}

impl Params {
    /// Reads the parameters of a request.
    pub(crate) async fn read(request: Request) -> Result<Self, ApiError> {
        let (mut parts, body) = request.into_parts();
        let variable = RawPathParams::from_request_parts(&mut parts, &()).await;
        let path = variable.ok().and_then(|variable| Some(variable.iter().next()?.1.to_owned()));
        let memory = request_memory(&parts.extensions);
        let pairs = form::read(&parts, body, &memory).await?;
        let caller = Caller::from_request(&parts.extensions);
        Ok(Self { pairs, path: path.unwrap_or_default(), headers: parts.headers, memory, caller })
    }

    /// Returns a header's first value, `""` when it is not there or no text.
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    pub(crate) fn is_from_alert(&self) -> bool {
        is_from_alert(&self.headers)
    }

    /// Returns the first value of a header that need not be ASCII; empty without one.
    pub(crate) fn header_bytes(&self, name: &str) -> &[u8] {
        self.headers.get(name).map_or(&[], http::HeaderValue::as_bytes)
    }

    /// Returns all values of a header that are text.
    pub(crate) fn headers(&self, name: &str) -> impl Iterator<Item = &str> {
        self.headers.get_all(name).iter().filter_map(|value| value.to_str().ok())
    }

    /// Returns a parameter's first value, or `""`.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.pairs.iter().find(|(n, _)| n == name).map_or("", |(_, value)| value)
    }

    /// Gives a parameter a value unless it has one.
    pub(crate) fn set_default(&mut self, name: &str, value: &str) {
        if self.get(name).is_empty() {
            self.pairs.insert(0, (name.to_owned(), value.to_owned()));
        }
    }

    /// Returns all values of a parameter.
    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.pairs.iter().filter(move |(n, _)| n == name).map(|(_, value)| value.as_str())
    }

    /// Returns a time that must be given, in ms.
    pub(crate) fn time(&self, name: &'static str) -> Result<TimestampMs, ApiError> {
        parse_time(self.get(name)).map_err(|reason| ApiError::parameter(name, reason))
    }

    /// Returns a time in ms, `default_ms` when it is not given.
    pub(crate) fn time_or(
        &self,
        name: &'static str,
        default_ms: TimestampMs,
    ) -> Result<TimestampMs, ApiError> {
        if self.get(name).is_empty() {
            return Ok(default_ms);
        }
        let to_error =
            |reason| ApiError::parameter(name, format!("invalid time value for '{name}': {reason}"));
        parse_time(self.get(name)).map_err(to_error)
    }

    /// Returns the range of `start` and `end`, everything where they are not given.
    pub(crate) fn range(&self) -> Result<TimeRange, ApiError> {
        Ok(TimeRange::new(self.time_or("start", MIN_TIME.1)?, self.time_or("end", MAX_TIME.1)?))
    }

    /// Returns a duration in nanoseconds; `None` when it is not given.
    pub(crate) fn duration_ns(&self, name: &'static str) -> Result<Option<i64>, ApiError> {
        let text = self.get(name);
        let parse = || parse_duration_ns(text).map_err(|reason| ApiError::parameter(name, reason));
        if text.is_empty() { Ok(None) } else { parse().map(Some) }
    }

    /// Returns `limit`; `None` when it is not given or 0.
    pub(crate) fn limit(&self) -> Result<Option<usize>, ApiError> {
        let text = self.get("limit");
        if text.is_empty() {
            return Ok(None);
        }
        match text.parse::<i64>() {
            Ok(limit) if limit < 0 => Err(ApiError::parameter("limit", "limit must be non-negative")),
            Ok(limit) => Ok(usize::try_from(limit).ok().filter(|limit| *limit > 0)),
            Err(_) => {
                let reason = format!("strconv.Atoi: parsing {}: invalid syntax", model::labels::quote(text));
                Err(ApiError::parameter("limit", reason))
            }
        }
    }

    /// Returns the texts of `match[]`.
    pub(crate) fn selector_texts(&self) -> Vec<String> {
        self.all("match[]").map(str::to_owned).collect()
    }
}

/// Returns the matchers of one selector.
pub(crate) fn selector(text: &str, options: ParserOptions) -> Result<Vec<Matcher>, ParameterError> {
    promql::parse_selector_with(text, options).map_err(|error| match error.message.as_str() {
        // Prometheus reports this error without a position.
        "match[] must contain at least one non-empty matcher" => ParameterError::EmptySelector,
        _ => ParameterError::Selector(error),
    })
}

/// Returns whether a request says that it comes from one of Grafana's alert rules.
pub(crate) fn is_from_alert(headers: &http::HeaderMap) -> bool {
    headers.get("FromAlert").and_then(|value| parse_bool(value.to_str().ok()?)) == Some(true)
}

/// Parses a boolean in any form that Go accepts.
pub(crate) fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Parses a time: Unix seconds with a fraction, or RFC 3339. Returns ms within Prometheus's bounds.
pub(crate) fn parse_time(text: &str) -> Result<TimestampMs, ParameterError> {
    if let Some(seconds) = text.parse::<f64>().ok().filter(|seconds| seconds.is_finite()) {
        // The roundings are Go's, so that the same text means the same millisecond.
        let whole = (seconds.trunc() as i64).saturating_mul(1000);
        let fraction = (seconds.fract() * 1000.0).round() / 1000.0;
        let fraction_ms = ((fraction * 1e9) as i64).div_euclid(1_000_000);
        return Ok(TimestampMs(whole).saturating_add(fraction_ms).clamp(MIN_TIME.1, MAX_TIME.1));
    }
    if let Some(bound) = [MIN_TIME, MAX_TIME].iter().find(|bound| bound.0 == text) {
        return Ok(bound.1);
    }
    let parsed: Result<jiff::Timestamp, _> = text.parse();
    let parsed = parsed.map_err(|_| ParameterError::Timestamp(text.to_owned()))?;
    Ok(TimestampMs(parsed.as_nanosecond().div_euclid(1_000_000) as i64))
}

/// Parses a duration: seconds with a fraction, or Prometheus's form (`5m`). Returns nanoseconds, which may be negative.
pub(crate) fn parse_duration_ns(text: &str) -> Result<i64, ParameterError> {
    if let Ok(seconds) = text.parse::<f64>() {
        let nanos = seconds * 1e9;
        if nanos.is_nan() || nanos.abs() >= i64::MAX as f64 {
            return Err(ParameterError::DurationOverflow(text.to_owned()));
        }
        return Ok(nanos as i64);
    }
    let millis = model::time::parse_duration_ms(text);
    let nanos = millis.ok().and_then(|ms| i64::try_from(ms).ok()?.checked_mul(1_000_000));
    nanos.ok_or_else(|| ParameterError::Duration(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_like_prometheus_reads_them() {
        for (text, ms) in [
            ("0", 0),
            ("1.5", 1500),
            ("-1.5", -1500),
            ("1543578564.705", 1_543_578_564_705),
            ("0.57", 570),
            ("1e3", 1_000_000),
            ("1780000000000", 1_780_000_000_000_000),
            ("1e300", MAX_TIME.1.0),
            ("2015-06-03T13:21:58.555Z", 1_433_337_718_555),
            ("2015-06-03T14:21:58.555+01:00", 1_433_337_718_555),
            ("1969-12-31T23:59:59.9995Z", -1),
            (MIN_TIME.0, MIN_TIME.1.0),
            (MAX_TIME.0, MAX_TIME.1.0),
        ] {
            assert_eq!(parse_time(text), Ok(TimestampMs(ms)), "{text}");
        }
        for text in ["", "x", "30s", "NaN", "inf", "2015-06-03"] {
            assert_eq!(
                parse_time(text).unwrap_err().to_string(),
                format!("cannot parse {text:?} to a valid timestamp")
            );
        }
    }

    #[test]
    fn durations_are_read_like_prometheus_reads_them() {
        for (text, ns) in
            [("15", 15_000_000_000), ("0.0015", 1_500_000), ("-1", -1_000_000_000), ("5m", 300_000_000_000)]
        {
            assert_eq!(parse_duration_ns(text), Ok(ns), "{text}");
        }
        for text in ["", "x", "5mm"] {
            assert_eq!(
                parse_duration_ns(text).unwrap_err().to_string(),
                format!("cannot parse {text:?} to a valid duration")
            );
        }
        assert!(parse_duration_ns("1e10").unwrap_err().to_string().ends_with("It overflows int64"));
    }
}
