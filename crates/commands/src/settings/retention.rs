//! How long samples are kept, and when they are downsampled.

use block::ObjectStoreConfig;
use config::Config;
use tracing::warn;

use super::ms;
use crate::cli::{DownsamplingFlags, RetentionFlags};

/// How long samples are kept by default.
pub(super) const RETENTION_MS: u64 = 15 * 86_400_000;
/// When samples are downsampled to five minutes and to an hour: forty hours and ten days, as in Thanos.
const DOWNSAMPLE_5M_AFTER_MS: u64 = 40 * 3_600_000;
const DOWNSAMPLE_1H_AFTER_MS: u64 = 10 * 86_400_000;

/// How long samples are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RetentionSettings {
    /// Retention of raw samples; `None` for ever.
    pub(crate) time_ms: Option<u64>,
    /// Retention at a resolution of five minutes; `None` for ever.
    pub(crate) five_minutes_ms: Option<u64>,
    /// Retention at a resolution of an hour; `None` for ever.
    pub(crate) hour_ms: Option<u64>,
    /// The maximum size of all blocks together.
    pub(crate) size_bytes: Option<u64>,
}

/// When samples are downsampled to slots, ms; `None` for never.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DownsamplingSettings {
    pub(crate) five_minutes_after_ms: Option<u64>,
    pub(crate) hour_after_ms: Option<u64>,
}

impl RetentionSettings {
    pub(super) fn new(flags: &RetentionFlags, config: &Config, objects: Option<&ObjectStoreConfig>) -> Self {
        let storage = &config.norn.storage;
        let time_ms =
            ms(flags.time).or(storage.retention_ms).or(config.tsdb.retention_ms).unwrap_or(RETENTION_MS);
        // By default nothing is kept longer than raw samples; zero means for ever, as in Thanos.
        let reduced = |given: Option<u64>| Some(given.unwrap_or(time_ms)).filter(|ms| *ms > 0);
        Self {
            time_ms: Some(time_ms).filter(|ms| *ms > 0),
            five_minutes_ms: reduced(ms(flags.five_minutes).or(storage.retention_5m_ms)),
            hour_ms: reduced(ms(flags.hour).or(storage.retention_1h_ms)),
            size_bytes: flags
                .size_bytes
                .or(storage.retention_size_bytes)
                .or(config.tsdb.retention_size_bytes)
                .or_else(|| part_of_disk(config.tsdb.retention_percentage?, objects?)),
        }
    }
}

/// Converts a percentage of the disk that holds the objects to bytes. A bucket has no fixed size.
fn part_of_disk(percentage: f64, objects: &ObjectStoreConfig) -> Option<u64> {
    let ObjectStoreConfig::Local { dir } = objects else {
        warn!(
            "storage.tsdb.retention.percentage has no effect for a bucket: write storage.tsdb.retention.size"
        );
        return None;
    };
    // The directory is made later.
    let disk = dir.ancestors().find_map(|dir| rustix::fs::statvfs(dir).ok())?;
    Some((disk.f_blocks as f64 * disk.f_frsize as f64 * percentage / 100.0) as u64)
}

impl DownsamplingSettings {
    pub(super) fn new(flags: DownsamplingFlags, config: &Config) -> Self {
        let storage = &config.norn.storage;
        let after = |given: Option<u64>, default: u64| Some(given.unwrap_or(default)).filter(|ms| *ms > 0);
        let five_minutes = ms(flags.five_minutes_after).or(storage.downsample_5m_after_ms);
        let hour = ms(flags.hour_after).or(storage.downsample_1h_after_ms);
        Self {
            five_minutes_after_ms: after(five_minutes, DOWNSAMPLE_5M_AFTER_MS),
            hour_after_ms: after(hour, DOWNSAMPLE_1H_AFTER_MS),
        }
    }
}
