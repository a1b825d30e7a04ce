//! What the commands measure and compare: clocks, quantiles, and label sets and points of responses.
use serde_json::Value;

/// Quantile of sorted microseconds, in milliseconds.
pub(crate) fn quantile_ms(sorted_us: &[u32], q: f64) -> f64 {
    match sorted_us.len() {
        0 => 0.0,
        n => f64::from(sorted_us[((n as f64 * q).ceil() as usize).clamp(1, n) - 1]) / 1000.0,
    }
}

/// User + system CPU time of this process (Linux, 100 ticks per second).
pub(crate) fn cpu_seconds() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or("").split_whitespace().collect();
    let ticks = |i: usize| fields.get(i).and_then(|s| s.parse::<f64>().ok()).unwrap_or(0.0);
    (ticks(11) + ticks(12)) / 100.0
}

pub(crate) fn fnv(seed: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(seed ^ 0xcbf2_9ce4_8422_2325, |h, b| (h ^ u64::from(*b)).wrapping_mul(0x0100_0000_01b3))
}

/// Label set of a JSON `metric` object as one canonical string (serde_json maps are sorted by key).
pub(crate) fn canonical(metric: &Value) -> String {
    let mut s = String::new();
    for (k, v) in metric.as_object().into_iter().flatten() {
        s.extend([k, "\u{1}", v.as_str().unwrap_or("?"), "\u{2}"]);
    }
    s
}

/// A `[timestamp, "value"]` JSON pair as (milliseconds, value).
pub(crate) fn point(p: &Value) -> Option<(i64, f64)> {
    let ts = (p.get(0)?.as_f64()? * 1000.0).round() as i64;
    Some((ts, p.get(1)?.as_str()?.parse().ok()?))
}

/// A canonical label set in readable form.
pub(crate) fn pretty(key: &str) -> String {
    format!("{{{}}}", key.trim_end_matches('\u{2}').replace('\u{1}', "=").replace('\u{2}', ","))
}

#[expect(clippy::disallowed_methods, reason = "the tool shares no code with the systems that it measures")]
pub(crate) fn now_seconds() -> i64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.expect("the clock is past 1970").as_secs() as i64
}
