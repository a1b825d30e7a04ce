//! How long samples are kept, and when they are downsampled.

use std::time::Duration;

use block::ObjectStoreConfig;
use cluster::{MatcherText, SelectorRule};
use compactor::plan::{ConfiguredRetention, DownsampleAge, DownsampleRules};
use config::NornConfig;
use discovery::Config;
use promql::ParserOptions;
use tracing::warn;

use super::ms;
use crate::cli::{DownsamplingFlags, RetentionFlags};
use crate::fatal::FatalError;

/// The time in which each block is verified once by default.
pub(crate) const SCRUB_INTERVAL_MS: u64 = 30 * 86_400_000;
/// The part of its disk that an agent's blocks may take by default. The rest is for the log and the head.
const BACKLOG_DISK_PERCENT: f64 = 50.0;
/// The most that they take by default, since a large disk is usually shared. It holds two weeks of 150,000 series.
const BACKLOG_BYTES_MAX: u64 = 10 << 30;
/// How long they stay once they are given up.
const BACKLOG_DELETION_DELAY: Duration = Duration::from_secs(10);

/// How long samples are kept, and how often they are verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RetentionSettings {
    pub(crate) configured: ConfiguredRetention,
    /// `None` for never.
    pub(crate) scrub_interval_ms: Option<u64>,
    pub(crate) deletion_delay: Option<Duration>,
}

impl RetentionSettings {
    pub(super) fn new(flags: &RetentionFlags, config: &Config, objects: Option<&ObjectStoreConfig>) -> Self {
        let storage = &config.norn.storage;
        let configured = ConfiguredRetention {
            raw_ms: ms(flags.time).or(storage.retention_ms).or(config.tsdb.retention_ms),
            five_minutes_ms: ms(flags.five_minutes).or(storage.retention_5m_ms),
            hour_ms: ms(flags.hour).or(storage.retention_1h_ms),
            size_bytes: flags
                .size_bytes
                .or(storage.retention_size_bytes)
                .or(config.tsdb.retention_size_bytes)
                .or_else(|| part_of_disk(config.tsdb.retention_percentage?, objects?)),
            initial_size_bytes: flags.initial_size_bytes,
            undo_ms: ms(flags.undo_window).or(storage.undo_window_ms),
        };
        let scrub_ms = ms(flags.scrub_interval).or(storage.scrub_interval_ms).unwrap_or(SCRUB_INTERVAL_MS);
        Self {
            configured,
            scrub_interval_ms: Some(scrub_ms).filter(|ms| *ms > 0),
            deletion_delay: flags.deletion_delay,
        }
    }

    /// Gives an agent its defaults: its blocks are a backlog, which must not fill the disk, and which no query reads.
    pub(super) fn limit_backlog(&mut self, objects: Option<&ObjectStoreConfig>) {
        let part = objects.and_then(|objects| part_of_disk(BACKLOG_DISK_PERCENT, objects));
        self.configured.size_bytes.get_or_insert(part.unwrap_or(u64::MAX).min(BACKLOG_BYTES_MAX));
        self.deletion_delay.get_or_insert(BACKLOG_DELETION_DELAY);
    }

    /// Describes what these settings mean for a cluster without a retention in force.
    pub(crate) fn status(&self) -> api::RetentionStatus {
        let (rules, undo_ms) = self.configured.with_defaults();
        querier::retention_status(rules, undo_ms)
    }
}

/// Parses the selectors of `norn.storage.retention_rules`.
///
/// # Errors
/// One line with the key of the first invalid rule.
pub(crate) fn selector_rules(norn: &NornConfig) -> Result<Vec<SelectorRule>, FatalError> {
    let configured = &norn.storage.retention_rules;
    let mut rules = Vec::new();
    for (index, rule) in configured.iter().enumerate() {
        let to_error =
            |text: &str| FatalError::usage(format!("norn.storage.retention_rules[{index}].match: {text}"));
        let matchers = promql::parse_matchers(&rule.selector, ParserOptions::default()).map_err(|error| {
            to_error(&format!("{error}: write a series selector, like '{{job=\"node\"}}'"))
        })?;
        if matchers.is_empty() && index + 1 < configured.len() {
            return Err(to_error(
                "{} matches all series, so the rules after it would match none: move it to the end",
            ));
        }
        let keep_ms = Some(i64::try_from(rule.keep_ms).unwrap_or(i64::MAX)).filter(|ms| *ms > 0);
        rules.push(SelectorRule { matchers: matchers.iter().map(MatcherText::from).collect(), keep_ms });
    }
    Ok(rules)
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

/// Returns when samples are downsampled.
pub(super) fn downsampling(flags: DownsamplingFlags, config: &Config) -> DownsampleRules {
    let storage = &config.norn.storage;
    let age = |given_ms: Option<u64>| match given_ms {
        None => DownsampleAge::BeforeExpiry,
        Some(0) => DownsampleAge::Never,
        Some(after_ms) => DownsampleAge::After(i64::try_from(after_ms).unwrap_or(i64::MAX)),
    };
    DownsampleRules {
        five_minutes: age(ms(flags.five_minutes_after).or(storage.downsample_5m_after_ms)),
        hour: age(ms(flags.hour_after).or(storage.downsample_1h_after_ms)),
    }
}
