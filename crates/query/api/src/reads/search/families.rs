//! Finds the family that a metric belongs to, by its name alone (Prometheus `web/api/v1/search.go`,
//! `metadataForMetric`).

use std::collections::HashMap;

use model::{MetricMetadata, MetricType};

/// Metadata by family name; one entry per type.
#[derive(Debug, Default)]
pub(super) struct Families(HashMap<String, Vec<MetricMetadata>>);

impl Families {
    pub(super) fn new(entries: Vec<MetricMetadata>) -> Self {
        let mut families: HashMap<String, Vec<MetricMetadata>> = HashMap::new();
        for entry in entries {
            let known = families.entry(entry.family.clone()).or_default();
            if known.iter().all(|known| known.metric_type != entry.metric_type) {
                known.push(entry);
            }
        }
        Self(families)
    }

    /// Returns the metadata of a metric's family: under its own name, or under the name without its type's suffix.
    pub(super) fn for_metric(&self, metric: &str) -> Option<&MetricMetadata> {
        if let Some(own) = self.0.get(metric).and_then(|known| known.first()) {
            return Some(own);
        }
        let (family, suffix) = metric.rsplit_once('_')?;
        // If the family's name already has this suffix, its series use the name unchanged.
        let is_doubled = matches!(suffix, "total" | "info") && family.ends_with(&format!("_{suffix}"));
        let known = self.0.get(family).filter(|_| !is_doubled)?;
        known.iter().find(|known| appends(known.metric_type, suffix))
    }
}

/// Returns whether series of a type have names with this suffix.
fn appends(metric_type: MetricType, suffix: &str) -> bool {
    use MetricType::{Counter, GaugeHistogram, Histogram, Info, Summary};
    match suffix {
        "total" => metric_type == Counter,
        "info" => metric_type == Info,
        "bucket" => matches!(metric_type, Histogram | GaugeHistogram),
        "sum" | "count" => matches!(metric_type, Histogram | GaugeHistogram | Summary),
        "gsum" | "gcount" => metric_type == GaugeHistogram,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_find_their_families() {
        let family = |family: &str, metric_type| MetricMetadata {
            family: family.to_owned(),
            metric_type,
            ..MetricMetadata::default()
        };
        let families = Families::new(vec![
            family("a", MetricType::Counter),
            family("b_total", MetricType::Counter),
            family("h", MetricType::Gauge),
            family("h", MetricType::Histogram),
        ]);
        for (metric, expected) in [
            ("a", Some(MetricType::Counter)),
            ("a_total", Some(MetricType::Counter)),
            ("a_sum", None),
            ("b_total", Some(MetricType::Counter)),
            ("b_total_total", None),
            ("h", Some(MetricType::Gauge)),
            ("h_bucket", Some(MetricType::Histogram)),
            ("none", None),
        ] {
            assert_eq!(families.for_metric(metric).map(|family| family.metric_type), expected, "{metric}");
        }
    }
}
