//! What a body says, as text, for tests of formats that have native histograms.

use model::TimestampMs;
use model::samples::SampleValue;

use crate::{ExpositionEntry, ExpositionFormat, ExpositionParser, HistogramForm, ParseError};

/// Reads all entries and prints each as a line: labels, value, `@` time, `^` start, `#` exemplars.
pub(crate) fn entries(
    format: ExpositionFormat,
    histograms: HistogramForm,
    body: &[u8],
) -> Result<Vec<String>, ParseError> {
    let mut parser = ExpositionParser::new(format, histograms, body);
    let mut lines = Vec::new();
    let mut keys = std::collections::HashMap::new();
    while let Some(entry) = parser.next_entry()? {
        lines.push(match entry {
            ExpositionEntry::Type { family, metric_type } => {
                format!("TYPE {family} {}", metric_type.as_str())
            }
            ExpositionEntry::Help { family, help } => format!("HELP {family} {help}"),
            ExpositionEntry::Unit { family, unit } => format!("UNIT {family} {unit}"),
            ExpositionEntry::Comment => panic!("there are no comments"),
            ExpositionEntry::Sample(sample) => {
                let labels = parser.labels()?.build().to_string();
                let before = keys.insert(parser.series().to_vec(), labels.clone());
                assert!(before.is_none_or(|before| before == labels), "a key means one series");
                let value = match sample.value {
                    SampleValue::Float(value) => model::float::format_plain(value),
                    SampleValue::Histogram(histogram) => histogram.to_string(),
                };
                let time = sample.time_ms.map(|ms| format!(" @{ms}")).unwrap_or_default();
                let start = if sample.start_ms == TimestampMs(0) {
                    String::new()
                } else {
                    format!(" ^{}", sample.start_ms)
                };
                let exemplars = parser.exemplars().into_iter().map(|exemplar| {
                    let time = exemplar.time_ms.map(|ms| format!(" @{ms}")).unwrap_or_default();
                    format!(" # {} {}{time}", exemplar.labels, exemplar.value)
                });
                format!("{labels} {value}{time}{start}{}", exemplars.collect::<String>())
            }
        });
    }
    assert_eq!(parser.next_entry(), Ok(None), "the end stays the end");
    Ok(lines)
}
