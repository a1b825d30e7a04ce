//! Every range function over downsampled data, against its raw answer and the bounds of error that the manual states.
//!
//! The series rise by 1 a second, so an error in time shows as one in value.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{DownsampledCluster, HOUR_MS, seconds};
use crate::harness::ResultSample;

const MINUTE_MS: i64 = 60_000;
/// The name of each series, its scrape interval, and how long after a border it is stamped.
pub(super) const RAMPS: [(&str, i64, i64); 3] =
    [("on_minutes", MINUTE_MS, 0), ("after_minutes", MINUTE_MS, 7000), ("quarters", 15_000, 0)];
/// A counter is reset this often, in the middle of an interval.
const RESET_MS: i64 = 10 * MINUTE_MS;
/// One series begins a minute before this hour ends, so its first two points are a millisecond apart.
const BIRTH_HOUR: i64 = 6;

/// Returns an hour of the samples of a ramp: for each metric, their times and values.
pub(super) fn samples(
    first_ms: i64,
    hour: i64,
    scrape_ms: i64,
    phase_ms: i64,
) -> [(&'static str, Vec<ResultSample>); 3] {
    let ages_ms = (hour * HOUR_MS + phase_ms..(hour + 1) * HOUR_MS).step_by(scrape_ms as usize);
    let ramp: Vec<ResultSample> =
        ages_ms.clone().map(|age_ms| (first_ms + age_ms, (age_ms / 1000) as f64)).collect();
    let saw = ages_ms.map(|age_ms| (first_ms + age_ms, ((age_ms + 150_000) % RESET_MS) as f64)).collect();
    let birth_ms = first_ms + BIRTH_HOUR * HOUR_MS - MINUTE_MS;
    let born = ramp.iter().copied().filter(|(time_ms, _)| *time_ms >= birth_ms).collect();
    [("ramp_total", ramp), ("saw_total", saw), ("born_total", born)]
}

/// What the bound of one value depends on. Times are in seconds.
struct Case {
    range: f64,
    interval: f64,
    scrape: f64,
    /// The value of the ramp at the step.
    level: f64,
}

/// Returns how far the value of a function may be from the raw one; `None` where it may have no value instead.
fn bound(function: &str, &Case { range, interval, scrape, level }: &Case) -> Option<f64> {
    // A window is up to an interval late, and one within an interval becomes the one before that.
    let lag = 2.0 * interval;
    // Each end of a change is up to a scrape older than its point, and a change is measured over five minutes or more.
    let share = scrape / 300.0 + 0.01;
    Some(match function {
        "rate" | "irate" | "deriv" => share,
        "increase" | "delta" => share * range,
        "predict_linear" => scrape + share * (range + lag),
        "count_over_time" => 2.0,
        "sum_over_time" => 2.0 * level + range / scrape * lag,
        "integral" => (share * range + 2.0 * scrape) * level + range * lag,
        "resets" => 2.0,
        "changes" => range.max(lag) / scrape,
        "present_over_time" | "absent_over_time" => 0.0,
        // Where a window has both, the many raw samples outweigh the few points.
        "quantile_over_time" => range + lag,
        "stddev_over_time" | "mad_over_time" => (range + lag) / 2.0,
        "stdvar_over_time" => ((range + lag) / 2.0).powi(2),
        "idelta" | "double_exponential_smoothing" => return None,
        _ => lag,
    })
}

#[rustfmt::skip]
const FUNCTIONS: [&str; 28] = [
    "rate", "irate", "increase", "delta", "idelta", "deriv", "predict_linear", "resets", "changes", "integral",
    "double_exponential_smoothing", "count_over_time", "sum_over_time", "avg_over_time", "min_over_time", "max_over_time",
    "first_over_time", "last_over_time", "present_over_time", "absent_over_time", "quantile_over_time", "mad_over_time",
    "stddev_over_time", "stdvar_over_time", "ts_of_min_over_time", "ts_of_max_over_time", "ts_of_first_over_time",
    "ts_of_last_over_time",
];

fn call(function: &str, range_s: i64) -> String {
    match function {
        "resets" => format!("resets(saw_total[{range_s}s])"),
        "predict_linear" => format!("predict_linear(ramp_total[{range_s}s], 0)"),
        "quantile_over_time" => format!("quantile_over_time(0.5, ramp_total[{range_s}s])"),
        "double_exponential_smoothing" => format!("{function}(ramp_total[{range_s}s], 0.5, 0.5)"),
        _ => format!("{function}(ramp_total[{range_s}s])"),
    }
}

/// The values of a graph by ramp and time in seconds, and its warnings.
type Answer = (BTreeMap<(String, i64), f64>, String);

/// Asks for a graph that begins over intervals and ends over raw samples.
async fn ask(cluster: &DownsampledCluster, query: &str, step_s: i64, resolution: &str) -> Answer {
    let [start, end] = [5, 27].map(|hours| seconds(cluster.first_ms + hours * HOUR_MS));
    let step = step_s.to_string();
    let parameters = [
        ("query", query),
        ("start", &*start),
        ("end", &*end),
        ("step", &*step),
        ("max_source_resolution", resolution),
    ];
    let (_, text) = cluster.api.ask("/api/v1/query_range", &parameters).await.expect("it answers");
    let response: Value = serde_json::from_str(&text).expect("JSON");
    let mut values = BTreeMap::new();
    for series in response["data"]["result"].as_array().unwrap_or_else(|| panic!("{query}: {text}")) {
        for point in series["values"].as_array().expect("floats") {
            let ramp = series["metric"]["ramp"].as_str().unwrap_or_default().to_owned();
            let value = point[1].as_str().and_then(|text| text.parse().ok()).expect("a number");
            values.insert((ramp, point[0].as_i64().expect("whole seconds")), value);
        }
    }
    (values, response["warnings"].to_string())
}

/// Returns the first value of a function that is out of bounds, at each resolution.
async fn compare(cluster: &DownsampledCluster, function: &str, range_s: i64, step_s: i64) -> Vec<String> {
    let query = call(function, range_s);
    let (raw, _) = ask(cluster, &query, step_s, "0s").await;
    assert_eq!(raw.is_empty(), function == "absent_over_time", "{query}");
    let mut problems = Vec::new();
    for (resolution, interval) in [("5m", 300.0), ("1h", 3600.0)] {
        let (found, warnings) = ask(cluster, &query, step_s, resolution).await;
        assert!(found.keys().all(|key| raw.contains_key(key)), "{query} at {resolution} has further values");
        let wrong = raw.iter().find(|(key @ (ramp, time_s), expected)| {
            let (_, scrape_ms, _) = RAMPS.iter().find(|(name, ..)| name == ramp).expect("a ramp");
            let level = (time_s - cluster.first_ms / 1000) as f64;
            let case = Case { range: range_s as f64, interval, scrape: *scrape_ms as f64 / 1000.0, level };
            let is_right = match (found.get(key), bound(function, &case)) {
                (Some(value), bound) => (value - **expected).abs() <= bound.unwrap_or(0.0),
                (None, bound) => bound.is_none() && warnings.contains("needs raw samples"),
            };
            !is_right
        });
        if let Some((key, expected)) = wrong {
            problems.push(format!(
                "{query} by {step_s}s at {resolution}, {key:?}: {:?}, not {expected}",
                found.get(key)
            ));
        }
    }
    problems
}

pub(super) async fn every_function_is_within_its_bound(cluster: &DownsampledCluster) {
    let mut problems = Vec::new();
    for function in FUNCTIONS {
        // Steps on borders, and steps that fall anywhere in an interval.
        for (range_s, step_s) in
            [(150, 1800), (300, 1800), (5400, 3600), (300, 1013), (1900, 1013), (10_800, 2221)]
        {
            problems.extend(compare(cluster, function, range_s, step_s).await);
        }
    }
    for query in ["irate(born_total[5m])", "deriv(born_total[5m])"] {
        for resolution in ["5m", "1h"] {
            let (found, _) = ask(cluster, query, 1800, resolution).await;
            let wrong = found.iter().find(|(_, slope)| !(0.0..=1.25).contains(*slope));
            problems.extend(wrong.map(|wrong| format!("{query} at {resolution}: {wrong:?}")));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}
