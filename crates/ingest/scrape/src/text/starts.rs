//! Reads OpenMetrics 1.0, and gives samples the start timestamps of their `_created` lines.
//!
//! Such a line follows the samples that it concerns, so a second reader runs ahead to the next one. As in Prometheus
//! (`model/textparse/openmetricsparse.go`), a sample has a start only if that next line is its own. Each reader passes the body once.

use model::samples::SampleValue;
use model::{MetricType, TimestampMs};

use super::{TextDialect, TextReader};
use crate::entry::{ExposedSample, ExpositionEntry};
use crate::error::ParseError;

/// Parses the body of one response, without its `_created` lines.
#[derive(Debug)]
pub(crate) struct StartsReader<'a> {
    current: FamilyReader<'a>,
    /// The reader that runs ahead. It advances to the next `_created` line when a sample needs its start.
    ahead: FamilyReader<'a>,
    /// The value of that line; 0 if there is none.
    start_ms: TimestampMs,
}

/// A reader that knows the family of its last sample.
#[derive(Debug)]
struct FamilyReader<'a> {
    text: TextReader<'a>,
    /// The name in the last `TYPE` line, without `_total`; `None` for a type that has no start.
    family: Option<&'a str>,
}

impl<'a> StartsReader<'a> {
    pub(crate) fn new(body: &'a [u8]) -> Self {
        let reader = || FamilyReader { text: TextReader::new(TextDialect::OpenMetrics, body), family: None };
        Self { current: reader(), ahead: reader(), start_ms: TimestampMs::ZERO }
    }

    /// Returns the reader that has the series, labels and exemplar of the last sample.
    pub(crate) fn text(&self) -> &TextReader<'a> {
        &self.current.text
    }

    /// Reads the next entry; `None` after the last one and after an error.
    pub(crate) fn next_entry(&mut self) -> Result<Option<ExpositionEntry<'a>>, ParseError> {
        loop {
            match self.current.next_entry()? {
                Some(ExpositionEntry::Sample(_)) if self.current.has_suffix(&["_created"]) => {}
                Some(ExpositionEntry::Sample(sample)) => {
                    let start_ms = self.find_start();
                    return Ok(Some(ExpositionEntry::Sample(ExposedSample { start_ms, ..sample })));
                }
                entry => return Ok(entry),
            }
        }
    }

    /// Returns the start of the last sample; 0 if it has none.
    fn find_start(&mut self) -> TimestampMs {
        if !self.current.has_suffix(&["_total", "_bucket", "_count", "_sum", ""]) {
            return TimestampMs::ZERO;
        }
        while !self.ahead.text.done && self.ahead.text.cursor.at <= self.current.text.cursor.at {
            self.start_ms = self.ahead.read_to_created().unwrap_or(TimestampMs::ZERO);
        }
        let is_own = self.start_ms != TimestampMs::ZERO
            && self.ahead.family == self.current.family
            && self.ahead.metric_labels().eq(self.current.metric_labels());
        if is_own { self.start_ms } else { TimestampMs::ZERO }
    }
}

impl<'a> FamilyReader<'a> {
    fn next_entry(&mut self) -> Result<Option<ExpositionEntry<'a>>, ParseError> {
        let entry = self.text.next_entry()?;
        if let Some(ExpositionEntry::Type { family, metric_type }) = entry {
            self.family = match metric_type {
                MetricType::Counter => Some(family.strip_suffix("_total").unwrap_or(family)),
                MetricType::Histogram | MetricType::Summary => Some(family),
                _ => None,
            };
        }
        Ok(entry)
    }

    /// Reads until the next `_created` line, and returns its value if that is a time. The other reader reports any error when it gets there.
    fn read_to_created(&mut self) -> Option<TimestampMs> {
        loop {
            if let ExpositionEntry::Sample(sample) = self.next_entry().ok()??
                && self.has_suffix(&["_created"])
                && let SampleValue::Float(seconds) = sample.value
            {
                return (seconds.is_finite() && seconds > 0.0)
                    .then_some(TimestampMs((seconds * 1000.0) as i64));
            }
        }
    }

    /// Returns whether the name of the last sample is that of its family with one of these endings.
    fn has_suffix(&self, suffixes: &[&str]) -> bool {
        let (Some(family), Some(name)) = (self.family, self.text.name) else { return false };
        self.text.cursor.unescaped(name).strip_prefix(family).is_some_and(|suffix| suffixes.contains(&suffix))
    }

    /// Iterates over the last sample's label names and values as written, without a histogram's `le` or a summary's
    /// `quantile`.
    fn metric_labels(&self) -> impl Iterator<Item = [&[u8]; 2]> {
        let bound: &[u8] = match self.text.metric_type {
            MetricType::Histogram => b"le",
            MetricType::Summary => b"quantile",
            _ => b"",
        };
        let pairs = self.text.labels.as_chunks::<2>().0.iter();
        let pairs =
            pairs.map(|pair| [pair[0], pair[1]].map(|span| self.text.cursor.slice(span.start, span.end)));
        pairs.filter(move |[name, _]| *name != bound)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns each sample's series with its start, or the error.
    fn read(body: &str) -> Result<Vec<String>, ParseError> {
        let mut reader = StartsReader::new(body.as_bytes());
        let mut lines = Vec::new();
        while let Some(entry) = reader.next_entry()? {
            if let ExpositionEntry::Sample(sample) = entry {
                lines.push(format!(
                    "{} {}",
                    String::from_utf8_lossy(reader.text().series()),
                    sample.start_ms
                ));
            }
        }
        Ok(lines)
    }

    #[test]
    fn samples_get_the_start_of_their_own_created_line() {
        let body = r#"# TYPE c counter
c_total{a="none"} 1
c_total{a="1"} 1 # {t="1"} 1
c_created{a="1"} 1.5
c_total{a="nan"} 1
c_created{a="nan"} NaN
# TYPE without counter
without_total 1
# TYPE h histogram
h_bucket{le="+Inf"} 1
h_count 1
h_created 2
# TYPE "s.s" summary
{"s.s",quantile="0.5",le="1"} 1
{"s.s_sum",le="1"} 1
{"s.s_created",le="1"} 3
untyped_created 4
# TYPE pod_created gauge
pod_created 5
# TYPE last counter
last_total 1
# EOF
"#;
        let expected = [
            r#"c_total{a="none"} 0"#,
            r#"c_total{a="1"} 1500"#,
            r#"c_total{a="nan"} 0"#,
            "without_total 0",
            r#"h_bucket{le="+Inf"} 2000"#,
            "h_count 2000",
            r#"{"s.s",quantile="0.5",le="1"} 3000"#,
            r#"{"s.s_sum",le="1"} 3000"#,
            "untyped_created 0",
            "pod_created 0",
            "last_total 0",
        ];
        assert_eq!(read(body).expect("a valid body"), expected);
        assert!(read("# TYPE c counter\nc_total 1\nc_created x\n# EOF\n").is_err());
    }
}
