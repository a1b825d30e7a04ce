//! Describes a retention for the status API, under the names of the flags that set it.

use api::RetentionStatus;
use cluster::RetentionRules;
use model::time::format_duration_ms;

/// Describes rules and an undo window (ms). As in flags, zero means no limit.
pub fn retention_status(rules: RetentionRules, undo_ms: i64) -> RetentionStatus {
    let duration =
        |ms: Option<i64>| ms.map_or_else(|| "0d".to_owned(), |ms| format_duration_ms(ms.max(0) as u64));
    let summary = match (rules.raw_ms, rules.size_bytes) {
        (ms, None) => duration(ms),
        (None, Some(bytes)) => format!("{bytes}B"),
        (ms, Some(bytes)) => format!("{} or {bytes}B", duration(ms)),
    };
    let flags = [
        ("retention.resolution-1h", duration(rules.hour_ms)),
        ("retention.resolution-5m", duration(rules.five_minutes_ms)),
        ("retention.undo-window", duration(Some(undo_ms))),
        ("storage.tsdb.retention.size", format!("{}B", rules.size_bytes.unwrap_or_default())),
        ("storage.tsdb.retention.time", duration(rules.raw_ms)),
    ];
    RetentionStatus {
        summary,
        flags: flags.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
    }
}
