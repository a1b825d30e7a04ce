//! `--enable-feature`: Prometheus's names are known, whether or not they change anything here.
//!
//! Source of the names: Prometheus `cmd/prometheus/main.go`, versions 2.40 to 3.16.

use std::time::Duration;

use config::ScrapeDefaults;
use promql::{CostLimits, FeatureGate, ParserOptions};
use tracing::{info, warn};

const EXPERIMENTAL_FUNCTIONS: &str = "promql-experimental-functions";
const FILL_MODIFIERS: &str = "promql-binop-fill-modifiers";
const UNQUOTED_UTF8_NAMES: &str = "promql-unquoted-utf8-names";
const DELAYED_NAME_REMOVAL: &str = "promql-delayed-name-removal";

const AUTO_RELOAD: &str = "auto-reload-config";
const START_TIMESTAMPS: &str = "use-start-timestamps";
const START_ZEROS: &str = "created-timestamp-zero-ingestion";
const PER_STEP_STATS: &str = "promql-per-step-stats";
const QUERY_COST: &str = "query-cost";
const ZSTD_SCRAPE: &str = "zstd-scrape";
const JOIN_PUSHES: &str = "join-pushes";

/// Names that change what this process does.
const EFFECTIVE: [&str; 11] = [
    AUTO_RELOAD,
    EXPERIMENTAL_FUNCTIONS,
    FILL_MODIFIERS,
    UNQUOTED_UTF8_NAMES,
    DELAYED_NAME_REMOVAL,
    START_TIMESTAMPS,
    START_ZEROS,
    PER_STEP_STATS,
    QUERY_COST,
    ZSTD_SCRAPE,
    JOIN_PUSHES,
];

/// Names whose effect a user would miss, with what to do instead.
const MISSING: [(&str, &str); 7] = [
    ("agent", "run norn standalone --agent, which keeps no history"),
    ("extra-scrape-metrics", "set extra_scrape_metrics: true in the configuration"),
    ("native-histograms", "set scrape_native_histograms: true in the configuration"),
    (
        "otlp-native-delta-ingestion",
        "deltas are added up: query them with rate and increase, not sum_over_time",
    ),
    (
        "st-storage",
        "start timestamps are always stored: enable created-timestamp-zero-ingestion to read them from _created lines too",
    ),
    (
        "st-synthesis",
        "let targets expose their start timestamps, and enable created-timestamp-zero-ingestion",
    ),
    ("type-and-unit-labels", "read type and unit from /api/v1/metadata"),
];

/// Names that Prometheus knows or knew; Norn always does what they ask for, or has no need of it.
const WITHOUT_EFFECT: [&str; 24] = [
    "auto-gomaxprocs",
    "auto-gomemlimit",
    "concurrent-rule-eval",
    "delayed-compaction",
    "exemplar-storage",
    "expand-external-labels",
    "fast-startup",
    "histograms-st-encoding",
    "memory-snapshot-on-shutdown",
    "metadata-wal-records",
    "new-service-discovery-manager",
    "no-default-scrape-port",
    "old-ui",
    "openmetrics2",
    "otlp-deltatocumulative",
    "otlp-write-receiver",
    "promql-at-modifier",
    "promql-duration-expr",
    "promql-extended-range-selectors",
    "promql-negative-offset",
    "remote-write-receiver",
    "search-api",
    "use-uncached-io",
    "xor2-encoding",
];

/// The names given; commas separate names within one flag.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeatureFlags(Vec<String>);

impl FeatureFlags {
    /// Parses the values of the flags.
    pub fn new(options: &[String]) -> Self {
        let names = options.iter().flat_map(|option| option.split(',')).filter(|name| !name.is_empty());
        Self(names.map(str::to_owned).collect())
    }

    /// Logs the names that have no effect or are unknown.
    pub(crate) fn report(&self) {
        for option in self.0.iter().filter(|option| !EFFECTIVE.contains(&option.as_str())) {
            if let Some((_, instead)) = MISSING.iter().find(|(name, _)| name == option) {
                warn!(option, instead, "Norn lacks the effect of this option for --enable-feature");
            } else if WITHOUT_EFFECT.contains(&option.as_str()) {
                info!(option, "This option for --enable-feature has no effect in Norn");
            } else {
                warn!(option, "Unknown option for --enable-feature");
            }
        }
    }

    /// Returns which optional parts of PromQL are enabled.
    pub fn parser(&self) -> ParserOptions {
        let gate = |name| if self.has(name) { FeatureGate::Open } else { FeatureGate::Closed };
        ParserOptions {
            experimental_functions: gate(EXPERIMENTAL_FUNCTIONS),
            fill_modifiers: gate(FILL_MODIFIERS),
            unquoted_utf8_names: gate(UNQUOTED_UTF8_NAMES),
        }
    }

    /// Returns whether rate functions use the start timestamps of samples.
    pub(crate) fn use_start_timestamps(&self) -> bool {
        self.has(START_TIMESTAMPS)
    }

    /// Returns whether counters get a zero at their start timestamp, and scrapers read that from `_created` lines.
    pub(crate) fn start_zeros(&self) -> bool {
        self.has(START_ZEROS)
    }

    /// Changes the defaults of a configuration that depend on a feature.
    pub(crate) fn apply_to(&self, config: &mut discovery::Config) {
        // Go's client gives start timestamps only in protobuf by default.
        if self.start_zeros() {
            config.prefer_protobuf();
        }
    }

    /// Returns whether the configuration file is checked for changes.
    pub(crate) fn auto_reload(&self) -> bool {
        self.has(AUTO_RELOAD)
    }

    /// Returns whether statistics may include the samples of each step.
    pub(crate) fn per_step_stats(&self) -> bool {
        self.has(PER_STEP_STATS)
    }

    /// Returns whether metric names that operations drop are removed only at the end.
    pub fn delayed_name_removal(&self) -> bool {
        self.has(DELAYED_NAME_REMOVAL)
    }

    /// Returns the configured cost limits per query; they apply only if that feature is enabled.
    pub(crate) fn cost_limits(&self, global: &ScrapeDefaults) -> CostLimits {
        if !self.has(QUERY_COST) {
            return CostLimits::default();
        }
        let cost = global.query_cost;
        CostLimits {
            series_max: cost.series_max,
            samples_read_max: cost.samples_read_max,
            duration_max: cost.duration_max_ms.map(Duration::from_millis),
        }
    }

    /// Returns whether pushes wait for one another, to share batches and log entries.
    pub(crate) fn join_pushes(&self) -> bool {
        self.has(JOIN_PUSHES)
    }

    /// Returns whether targets are asked for bodies compressed by Zstandard.
    pub(crate) fn zstd_scrape(&self) -> bool {
        self.has(ZSTD_SCRAPE)
    }

    fn has(&self, name: &str) -> bool {
        self.0.iter().any(|given| given == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stand_once() {
        assert!(WITHOUT_EFFECT.is_sorted_by(|a, b| a < b));
        assert!(EFFECTIVE.iter().all(|name| !WITHOUT_EFFECT.contains(name)));
        assert!(MISSING.iter().all(|(name, _)| !EFFECTIVE.contains(name) && !WITHOUT_EFFECT.contains(name)));
    }

    #[test]
    fn gates_open_by_name() {
        let features = FeatureFlags::new(&["agent,promql-experimental-functions".to_owned(), "x".to_owned()]);
        assert_eq!(features.parser().experimental_functions, FeatureGate::Open);
        assert_eq!(features.parser().fill_modifiers, FeatureGate::Closed);
        assert!(!features.delayed_name_removal() && !features.use_start_timestamps());
        assert!(FeatureFlags::new(&["use-start-timestamps".to_owned()]).use_start_timestamps());
        assert!(FeatureFlags::new(&["x,promql-per-step-stats".to_owned()]).per_step_stats());
        let mut global = ScrapeDefaults::default();
        global.query_cost.series_max = Some(7);
        let limits = |names: &str| FeatureFlags::new(&[names.to_owned()]).cost_limits(&global).series_max;
        assert_eq!((limits("x"), limits("query-cost")), (None, Some(7)));
    }
}
