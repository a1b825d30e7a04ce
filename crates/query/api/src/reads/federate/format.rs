//! Negotiates the format for a scraper, and the escaping of names that older scrapers cannot read.
//!
//! Source: Prometheus `common/expfmt/encode.go` (`NegotiateAccept`).

use config::EscapingScheme;
use http::{HeaderMap, header};

/// How the samples are encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wire {
    /// The classic text, which cannot express native histograms with exponential buckets.
    Text,
    /// Delimited protobuf messages.
    Protobuf,
    /// Protobuf messages as text for people, over many lines.
    ProtobufText,
    /// Protobuf messages as text, one line each.
    ProtobufCompactText,
}

/// The format that a scraper asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FederateFormat {
    pub(super) wire: Wire,
    pub(super) escaping: EscapingScheme,
}

/// One range of an `Accept` header.
struct MediaRange<'a> {
    media_type: &'a str,
    parameters: Vec<(&'a str, &'a str)>,
}

impl<'a> MediaRange<'a> {
    fn read(text: &'a str) -> Self {
        let mut parts = text.split(';').map(str::trim);
        let media_type = parts.next().unwrap_or_default();
        let parameters = parts.filter_map(|part| part.split_once('='));
        let unquoted = |(name, value): (&'a str, &'a str)| (name.trim(), value.trim().trim_matches('"'));
        Self { media_type, parameters: parameters.map(unquoted).collect() }
    }

    fn get(&self, name: &str) -> Option<&'a str> {
        self.parameters.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| *value)
    }

    fn quality(&self) -> f32 {
        self.get("q").and_then(|quality| quality.parse().ok()).unwrap_or(1.0)
    }

    fn wire(&self) -> Option<Wire> {
        match &*self.media_type.to_ascii_lowercase() {
            "text/plain" if self.get("version").is_none_or(|version| version == "0.0.4") => Some(Wire::Text),
            "application/vnd.google.protobuf"
                if self.get("proto") == Some("io.prometheus.client.MetricFamily") =>
            {
                match self.get("encoding") {
                    Some("delimited") => Some(Wire::Protobuf),
                    Some("text") => Some(Wire::ProtobufText),
                    Some("compact-text") => Some(Wire::ProtobufCompactText),
                    _ => None,
                }
            }
            _ => None,
        }
    }
}

impl FederateFormat {
    /// Returns the scraper's preferred format. The default is text, with underscores for characters that old scrapers
    /// cannot read.
    pub(super) fn negotiate(headers: &HeaderMap) -> Self {
        let accepted = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
        let mut ranges: Vec<MediaRange<'_>> =
            accepted.flat_map(|value| value.split(',')).map(MediaRange::read).collect();
        ranges.retain(|range| range.quality() > 0.0);
        ranges.sort_by(|a, b| b.quality().total_cmp(&a.quality()));
        let mut format = Self { wire: Wire::Text, escaping: EscapingScheme::Underscores };
        for range in &ranges {
            // Ranges before the one that is served count as well.
            if let Some(escaping) = range.get("escaping").and_then(|scheme| scheme.parse().ok()) {
                format.escaping = escaping;
            }
            if let Some(wire) = range.wire() {
                format.wire = wire;
                break;
            }
        }
        format
    }

    pub(super) fn content_type(self) -> String {
        let protobuf = |encoding| {
            format!(
                "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding={encoding}"
            )
        };
        let wire = match self.wire {
            Wire::Text => "text/plain; version=0.0.4; charset=utf-8".to_owned(),
            Wire::Protobuf => protobuf("delimited"),
            Wire::ProtobufText => protobuf("text"),
            Wire::ProtobufCompactText => protobuf("compact-text"),
        };
        format!("{wire}; escaping={}", self.escaping.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scrapers_get_what_they_like_best() {
        let protobuf =
            "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited";
        for (accept, wire, escaping) in [
            ("", Wire::Text, EscapingScheme::Underscores),
            ("*/*", Wire::Text, EscapingScheme::Underscores),
            ("text/plain;version=0.0.4", Wire::Text, EscapingScheme::Underscores),
            ("text/plain;version=0.0.4;escaping=values", Wire::Text, EscapingScheme::Values),
            ("text/plain;escaping=\"dots\"", Wire::Text, EscapingScheme::Dots),
            ("text/plain;escaping=nothing", Wire::Text, EscapingScheme::Underscores),
            (&format!("{protobuf};q=0.5,text/plain;q=0.2"), Wire::Protobuf, EscapingScheme::Underscores),
            (&format!("{protobuf};q=0.1,text/plain;q=0.2"), Wire::Text, EscapingScheme::Underscores),
            (&format!("{protobuf};q=0"), Wire::Text, EscapingScheme::Underscores),
            (&protobuf.replace("delimited", "text"), Wire::ProtobufText, EscapingScheme::Underscores),
            (
                &protobuf.replace("delimited", "compact-text"),
                Wire::ProtobufCompactText,
                EscapingScheme::Underscores,
            ),
            (&protobuf.replace("delimited", "xml"), Wire::Text, EscapingScheme::Underscores),
            // The headers that Prometheus 3 sends by default, and with native histograms.
            (
                "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.5,text/plain;version=1.0.0;\
                 escaping=allow-utf-8;q=0.3,text/plain;version=0.0.4;q=0.2,*/*;q=0.1",
                Wire::Text,
                EscapingScheme::AllowUtf8,
            ),
            (
                &format!("{protobuf};escaping=allow-utf-8;q=0.6,text/plain;version=0.0.4;q=0.2,*/*;q=0.1"),
                Wire::Protobuf,
                EscapingScheme::AllowUtf8,
            ),
        ] {
            let headers: HeaderMap =
                [(header::ACCEPT, accept.parse().expect("a header"))].into_iter().collect();
            assert_eq!(FederateFormat::negotiate(&headers), FederateFormat { wire, escaping }, "{accept}");
        }
    }
}
