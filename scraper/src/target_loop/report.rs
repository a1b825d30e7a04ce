//! The series that describe each scrape, such as `up`.

use model::labels::METRIC_NAME;
use model::{LabelSet, TimestampMs};
use writer::{HandleSample, SeriesHandle};

use crate::collect::ScrapeCounts;
use crate::status::TargetHealth;
use crate::target::ScrapeTarget;

/// The most samples that a report adds to its scrape.
pub(crate) const REPORT_SAMPLES_MAX: usize = 8;

/// Handles of a target's report series.
pub(crate) struct ReportSeries {
    up: SeriesHandle,
    duration: SeriesHandle,
    scraped: SeriesHandle,
    kept: SeriesHandle,
    added: SeriesHandle,
    extra: Option<ExtraSeries>,
}

/// Additional series that a job may enable.
struct ExtraSeries {
    timeout: SeriesHandle,
    sample_limit: SeriesHandle,
    body_bytes: SeriesHandle,
}

impl ReportSeries {
    pub(crate) fn new(target: &ScrapeTarget) -> Self {
        let series = |name: &str| {
            let mut labels = target.labels.to_builder();
            labels.set(METRIC_NAME, name);
            let labels: LabelSet = labels.build();
            SeriesHandle::new(labels)
        };
        Self {
            up: series("up"),
            duration: series("scrape_duration_seconds"),
            scraped: series("scrape_samples_scraped"),
            kept: series("scrape_samples_post_metric_relabeling"),
            added: series("scrape_series_added"),
            extra: target.job.extra_scrape_metrics.then(|| ExtraSeries {
                timeout: series("scrape_timeout_seconds"),
                sample_limit: series("scrape_sample_limit"),
                body_bytes: series("scrape_body_size_bytes"),
            }),
        }
    }

    /// Returns the report samples of one scrape.
    pub(crate) fn samples(
        &self,
        target: &ScrapeTarget,
        time_ms: TimestampMs,
        health: TargetHealth,
        duration_seconds: f64,
        counts: ScrapeCounts,
    ) -> Vec<HandleSample> {
        let mut values = vec![
            (&self.up, f64::from(u8::from(health == TargetHealth::Up))),
            (&self.duration, duration_seconds),
            (&self.scraped, counts.scraped as f64),
            (&self.kept, counts.kept as f64),
            (&self.added, counts.added as f64),
        ];
        if let Some(extra) = &self.extra {
            values.extend([
                (&extra.timeout, target.timeout_ms as f64 / 1000.0),
                (&extra.sample_limit, target.job.limits.samples as f64),
                (&extra.body_bytes, counts.body_bytes as f64),
            ]);
        }
        values
            .into_iter()
            .map(|(series, value)| HandleSample::float(series.clone(), time_ms, value))
            .collect()
    }

    /// Returns all report series.
    pub(crate) fn all(&self) -> Vec<SeriesHandle> {
        let mut all = vec![&self.up, &self.duration, &self.scraped, &self.kept, &self.added];
        if let Some(extra) = &self.extra {
            all.extend([&extra.timeout, &extra.sample_limit, &extra.body_bytes]);
        }
        all.into_iter().cloned().collect()
    }
}
