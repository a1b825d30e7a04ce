//! The process's metrics: one registry, encoded as OpenMetrics or as the classic text.

mod classic;

use std::sync::Arc;

use axum::http::{HeaderMap, header};
use parking_lot::Mutex;
use prometheus_client::registry::Registry;

use crate::AlarmInputs;

/// The metrics registry; clones share it.
#[derive(Clone, Default)]
pub struct MetricsRegistry {
    registry: Arc<Mutex<Registry>>,
    alarm_inputs: AlarmInputs,
}

impl MetricsRegistry {
    /// Registers the metrics of a part of the process, which keeps the handles.
    pub fn register<T>(&self, register: impl FnOnce(&mut Registry) -> T) -> T {
        register(&mut self.registry.lock())
    }

    /// Returns the figures that this process's alarms read.
    pub fn alarm_inputs(&self) -> AlarmInputs {
        self.alarm_inputs.clone()
    }

    /// Returns all metrics as OpenMetrics text. Collectors run here: they may read `/proc`.
    pub fn encode(&self) -> String {
        let mut text = String::with_capacity(16 << 10);
        prometheus_client::encoding::text::encode(&mut text, &self.registry.lock())
            .expect("writing to a string cannot fail");
        text
    }

    pub(crate) fn encode_as(&self, format: TextFormat) -> String {
        match format {
            TextFormat::Classic => classic::from_open_metrics(&self.encode()),
            TextFormat::OpenMetrics => self.encode(),
        }
    }
}

/// Text format of the metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TextFormat {
    /// Prometheus's classic format, which every client reads.
    Classic,
    /// With types that older clients do not know.
    OpenMetrics,
}

impl TextFormat {
    /// Returns OpenMetrics only if a client prefers it.
    pub(crate) fn from_headers(headers: &HeaderMap) -> Self {
        let accepted = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
        let ranges: Vec<(&str, f32)> = accepted.flat_map(|value| value.split(',')).map(media_range).collect();
        let quality = |media_type: &str| {
            let found = ranges.iter().filter(|(range, _)| range.eq_ignore_ascii_case(media_type));
            found.map(|(_, quality)| *quality).fold(0.0, f32::max)
        };
        let open_metrics = quality("application/openmetrics-text");
        let is_preferred = open_metrics > 0.0 && open_metrics >= quality("text/plain");
        if is_preferred { Self::OpenMetrics } else { Self::Classic }
    }

    pub(crate) fn content_type(self) -> &'static str {
        match self {
            Self::Classic => "text/plain; version=0.0.4; charset=utf-8",
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }
}

/// Reads one range of an `Accept` header: its media type, and its quality.
fn media_range(text: &str) -> (&str, f32) {
    let mut parts = text.split(';').map(str::trim);
    let media_type = parts.next().unwrap_or_default();
    let quality = parts.find_map(|part| part.strip_prefix("q=")?.parse().ok());
    (media_type, quality.unwrap_or(1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_metrics_comes_only_when_asked_for() {
        const PROMETHEUS_3: &str = "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.6,\
                                    application/openmetrics-text;version=0.0.1;q=0.5,\
                                    text/plain;version=0.0.4;q=0.2,*/*;q=0.1";
        for (accept, expected) in [
            (None, TextFormat::Classic),
            (Some("*/*"), TextFormat::Classic),
            (Some("text/html,application/xhtml+xml,*/*;q=0.8"), TextFormat::Classic),
            (Some("text/plain;version=0.0.4;q=1,*/*;q=0.1"), TextFormat::Classic),
            (Some("text/plain, application/openmetrics-text; q=0.5"), TextFormat::Classic),
            (Some("application/openmetrics-text;q=0"), TextFormat::Classic),
            (Some("Application/OpenMetrics-Text"), TextFormat::OpenMetrics),
            (Some(PROMETHEUS_3), TextFormat::OpenMetrics),
        ] {
            let headers = accept.map(|accept| (header::ACCEPT, accept.parse().expect("a header")));
            assert_eq!(TextFormat::from_headers(&headers.into_iter().collect()), expected, "{accept:?}");
        }
    }
}
