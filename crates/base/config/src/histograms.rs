//! Which histograms of a target are stored, and their resolution (Prometheus `scrape/scrape.go`, `pickSchema`).

use model::histogram::{EXPONENTIAL_SCHEMA_MAX, EXPONENTIAL_SCHEMA_MIN};

/// Rules for the histograms of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistogramRules {
    /// Whether native histograms are read.
    pub native: bool,
    /// Whether classic series are also stored for histograms that have a native form.
    pub always_classic: bool,
    /// Whether classic histograms become native ones with custom buckets.
    pub classic_to_custom: bool,
    /// The maximum number of buckets of a native histogram, 0 for no limit; its resolution is reduced until it fits.
    pub buckets_max: u64,
    /// The finest exponential schema that is stored.
    pub schema_max: i32,
}

impl Default for HistogramRules {
    fn default() -> Self {
        Self {
            native: false,
            always_classic: false,
            classic_to_custom: false,
            buckets_max: 0,
            schema_max: EXPONENTIAL_SCHEMA_MAX,
        }
    }
}

/// Returns the finest schema whose buckets grow by at least `factor`; a factor of 1 or less, including 0, allows any schema.
pub(crate) fn schema_of_factor(factor: f64) -> i32 {
    if factor <= 1.0 {
        return EXPONENTIAL_SCHEMA_MAX;
    }
    let finest = (-factor.log2().log2()).floor();
    // A cast saturates, and NaN is 0.
    (finest as i32).clamp(EXPONENTIAL_SCHEMA_MIN, EXPONENTIAL_SCHEMA_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn factors_pick_schemas_like_prometheus() {
        for (factor, schema) in [
            (65536.0, -4),
            (256.0, -3),
            (16.0, -2),
            (4.0, -1),
            (2.0, 0),
            (1.4, 1),
            (1.1, 2),
            (1.09, 3),
            (1.04, 4),
            (1.02, 5),
            (1.01, 6),
            (1.005, 7),
            (1.002, 8),
            (0.0, 8),
            (1e300, -4),
        ] {
            assert_eq!(schema_of_factor(factor), schema, "{factor}");
        }
    }
}
