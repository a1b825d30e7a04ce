//! Exposition formats: detecting the format of a response, and requesting formats (Prometheus
//! `model/textparse/interface.go`).

use config::{EscapingScheme, ScrapeProtocol};
use model::labels::quote;

/// An exposition format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ExpositionFormat {
    /// The classic text format, versions 0.0.4 and 1.0.0.
    Text,
    /// OpenMetrics text, versions 0.0.1 and 1.0.0.
    OpenMetrics,
    /// OpenMetrics text, version 2.0.0.
    OpenMetrics2,
    /// Messages `io.prometheus.client.MetricFamily`, each with its length before it.
    Protobuf,
}

/// Why the format of a response is unknown, in Prometheus's words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ContentTypeError {
    /// The response has no content type.
    #[error(
        "non-compliant scrape target sending blank Content-Type and no fallback_scrape_protocol specified for target"
    )]
    Blank,
    /// This content type is no exposition format.
    #[error("received unsupported Content-Type {} and no fallback_scrape_protocol specified for target", quote(.0))]
    Unsupported(String),
}

impl ExpositionFormat {
    /// Detects the format from the `Content-Type` header, `""` when there is none.
    ///
    /// # Errors
    /// When the header names no format that can be read and no other is configured.
    pub fn from_content_type(
        header: &str,
        fallback: Option<ScrapeProtocol>,
    ) -> Result<Self, ContentTypeError> {
        let mut parts = header.split(';').map(|part| part.trim().to_ascii_lowercase());
        let media_type = parts.next().unwrap_or_default();
        let is_second = parts.any(|part| matches!(part.as_str(), "version=2.0.0" | "version=\"2.0.0\""));
        match (media_type.as_str(), fallback) {
            ("text/plain", _) => Ok(Self::Text),
            ("application/openmetrics-text", _) if is_second => Ok(Self::OpenMetrics2),
            ("application/openmetrics-text", _) => Ok(Self::OpenMetrics),
            ("application/vnd.google.protobuf", _) | (_, Some(ScrapeProtocol::PrometheusProto)) => {
                Ok(Self::Protobuf)
            }
            (_, Some(ScrapeProtocol::OpenMetricsText2_0_0)) => Ok(Self::OpenMetrics2),
            (_, Some(ScrapeProtocol::OpenMetricsText0_0_1 | ScrapeProtocol::OpenMetricsText1_0_0)) => {
                Ok(Self::OpenMetrics)
            }
            (_, Some(_)) => Ok(Self::Text),
            ("", None) => Err(ContentTypeError::Blank),
            (_, None) => Err(ContentTypeError::Unsupported(header.to_owned())),
        }
    }
}

/// The weight of the first format in an `Accept` header; the next ones weigh one tenth less each.
const FIRST_WEIGHT: usize = 7;

/// Returns the `Accept` header that asks for formats, most wanted first, and for anything else last.
pub fn accept_header(protocols: &[ScrapeProtocol], escaping: EscapingScheme) -> String {
    let mut parts = Vec::with_capacity(protocols.len() + 1);
    let weight = |position: usize| FIRST_WEIGHT.saturating_sub(position).max(1);
    for (position, protocol) in protocols.iter().enumerate() {
        let escaping =
            if protocol.has_escaping() { format!(";escaping={}", escaping.as_str()) } else { String::new() };
        parts.push(format!("{}{escaping};q=0.{}", protocol.media_type(), weight(position)));
    }
    parts.push(format!("*/*;q=0.{}", weight(protocols.len())));
    parts.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_types() {
        let text = Some(ScrapeProtocol::PrometheusText0_0_4);
        let cases = [
            ("text/plain; version=0.0.4; charset=utf-8", None, Ok(ExpositionFormat::Text)),
            ("Text/Plain", None, Ok(ExpositionFormat::Text)),
            ("application/openmetrics-text;version=1.0.0", None, Ok(ExpositionFormat::OpenMetrics)),
            (
                "application/openmetrics-text; version=2.0.0; charset=utf-8",
                None,
                Ok(ExpositionFormat::OpenMetrics2),
            ),
            ("", Some(ScrapeProtocol::OpenMetricsText2_0_0), Ok(ExpositionFormat::OpenMetrics2)),
            (
                "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited",
                None,
                Ok(ExpositionFormat::Protobuf),
            ),
            ("text/html; charset=utf-8", text, Ok(ExpositionFormat::Text)),
            ("text/html", Some(ScrapeProtocol::PrometheusProto), Ok(ExpositionFormat::Protobuf)),
            ("", Some(ScrapeProtocol::OpenMetricsText1_0_0), Ok(ExpositionFormat::OpenMetrics)),
            (
                "text/html; charset=utf-8",
                None,
                Err(
                    "received unsupported Content-Type \"text/html; charset=utf-8\" and no fallback_scrape_protocol specified for target",
                ),
            ),
            (
                "",
                None,
                Err(
                    "non-compliant scrape target sending blank Content-Type and no fallback_scrape_protocol specified for target",
                ),
            ),
        ];
        for (header, fallback, expected) in cases {
            assert_eq!(
                ExpositionFormat::from_content_type(header, fallback).map_err(|error| error.to_string()),
                expected.map_err(str::to_owned),
                "{header}"
            );
        }
    }

    #[test]
    fn asks_as_prometheus_does() {
        assert_eq!(
            accept_header(&ScrapeProtocol::DEFAULT, EscapingScheme::AllowUtf8),
            "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.7,\
             application/openmetrics-text;version=0.0.1;q=0.6,\
             text/plain;version=1.0.0;escaping=allow-utf-8;q=0.5,\
             text/plain;version=0.0.4;q=0.4,*/*;q=0.3"
        );
    }
}
