//! Writes the classic text format, for `/federate` responses and stored pushed metrics.
//!
//! Names that are not classic ones are quoted, as in version 1.0.0.

use std::fmt::Write as _;

use model::labels::{METRIC_NAME, is_legacy_label_name, is_legacy_metric_name};
use model::{MetricType, TimestampMs};

/// Appends a `HELP` line.
pub fn help_line(out: &mut String, family: &str, help: &str) {
    out.push_str("# HELP ");
    push_name(out, family);
    out.push(' ');
    push_escaped(out, help, |char| char == '\\' || char == '\n');
    out.push('\n');
}

/// Appends a `TYPE` line, with the names that the format has for types.
pub fn type_line(out: &mut String, family: &str, metric_type: MetricType) {
    let name = match metric_type {
        MetricType::Counter | MetricType::Gauge | MetricType::Histogram | MetricType::Summary => {
            metric_type.as_str()
        }
        _ => "untyped",
    };
    out.push_str("# TYPE ");
    push_name(out, family);
    out.push(' ');
    out.push_str(name);
    out.push('\n');
}

/// Appends a sample with its labels, `__name__` among them; without a time when that is `None`.
pub fn sample_line<'a>(
    out: &mut String,
    labels: impl Iterator<Item = (&'a str, &'a str)> + Clone,
    value: f64,
    time_ms: Option<TimestampMs>,
) {
    let name = labels.clone().find(|(name, _)| *name == METRIC_NAME).map_or("", |(_, name)| name);
    let is_bare = is_legacy_metric_name(name);
    if is_bare {
        out.push_str(name);
    }
    let mut separator = '{';
    if !is_bare && !name.is_empty() {
        out.push(separator);
        push_quoted(out, name);
        separator = ',';
    }
    for (name, value) in labels.filter(|(name, _)| *name != METRIC_NAME) {
        out.push(separator);
        separator = ',';
        if is_legacy_label_name(name) {
            out.push_str(name)
        } else {
            push_quoted(out, name)
        }
        out.push('=');
        push_quoted(out, value);
    }
    if separator == ',' {
        out.push('}');
    }
    out.push(' ');
    out.push_str(&model::float::format_general(value));
    if let Some(time_ms) = time_ms {
        write!(out, " {time_ms}").expect("a string takes everything");
    }
    out.push('\n');
}

fn push_name(out: &mut String, name: &str) {
    if is_legacy_metric_name(name) { out.push_str(name) } else { push_quoted(out, name) }
}

fn push_quoted(out: &mut String, text: &str) {
    out.push('"');
    push_escaped(out, text, |char| matches!(char, '\\' | '\n' | '"'));
    out.push('"');
}

fn push_escaped(out: &mut String, text: &str, is_escaped: impl Fn(char) -> bool) {
    for char in text.chars() {
        if is_escaped(char) {
            out.push('\\');
        }
        out.push(if char == '\n' && is_escaped(char) { 'n' } else { char });
    }
}

#[cfg(test)]
mod tests {
    use model::LabelSet;
    use proptest::prelude::*;

    use super::*;
    use crate::{ExpositionEntry, ExpositionFormat, ExpositionParser, HistogramForm};

    #[test]
    fn lines_look_as_prometheus_writes_them() {
        let mut out = String::new();
        help_line(&mut out, "up", "Is \"up\",\nor \\ not.");
        type_line(&mut out, "up", MetricType::Gauge);
        type_line(&mut out, "a.b", MetricType::Info);
        let labels = |pairs: &[(&str, &str)]| LabelSet::from_pairs(pairs.iter().copied());
        sample_line(&mut out, labels(&[("__name__", "up")]).iter(), 1e7, None);
        let odd = [("__name__", "up"), ("a", "\"x\"\n"), ("b.c", "y")];
        sample_line(&mut out, labels(&odd).iter(), f64::NAN, Some(TimestampMs(-5)));
        sample_line(&mut out, labels(&[("__name__", "a.b"), ("a", "1")]).iter(), 0.5, Some(TimestampMs(7)));
        sample_line(&mut out, labels(&[("__name__", "a.b")]).iter(), f64::INFINITY, None);
        let expected = "# HELP up Is \"up\",\\nor \\\\ not.\n# TYPE up gauge\n# TYPE \"a.b\" untyped\nup 1e+07\n\
                        up{a=\"\\\"x\\\"\\n\",\"b.c\"=\"y\"} NaN -5\n{\"a.b\",a=\"1\"} 0.5 7\n{\"a.b\"} +Inf\n";
        assert_eq!(out, expected);
    }

    proptest! {
        #[test]
        fn what_is_written_is_read(name in "[a-z.é]{1,9}", label in "[a-z.\"\\\\]{1,9}", value in "\\PC{1,9}\n?", number: f64) {
            let labels = LabelSet::from_pairs([(METRIC_NAME, &*name), (&*label, &*value)]);
            let mut out = String::new();
            sample_line(&mut out, labels.iter(), number, Some(TimestampMs(7)));
            let mut parser = ExpositionParser::new(ExpositionFormat::Text, HistogramForm::Classic, out.as_bytes());
            let entry = parser.next_entry().unwrap().unwrap();
            let ExpositionEntry::Sample(sample) = entry else { panic!("{entry:?}") };
            prop_assert_eq!(sample.time_ms, Some(TimestampMs(7)));
            prop_assert_eq!(parser.labels().unwrap().build(), labels);
            let model::SampleValue::Float(read) = sample.value else { panic!("a histogram") };
            prop_assert!(read == number || read.is_nan() && number.is_nan());
        }
    }
}
