//! Alerts and samples as promtool writes them.

use std::collections::BTreeMap;

use config::rule_tests::AlertCase;
use model::LabelSet;
use model::float::format_plain;
use model::labels::{is_legacy_label_name, quote};
use model::time::format_duration_ms;
use promql::{MatrixSeries, QueryValue};

/// An alert that was expected or fires.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DisplayedAlert {
    pub(super) labels: BTreeMap<String, String>,
    pub(super) annotations: BTreeMap<String, String>,
}

/// A sample that was expected or returned.
#[derive(Clone, Debug)]
pub(super) struct DisplayedSample {
    pub(super) labels: LabelSet,
    pub(super) value: f64,
    /// In the notation of tests; empty for a float.
    pub(super) histogram: String,
}

impl DisplayedSample {
    /// Returns whether two samples are equal; numbers of a fuzzy comparison may differ in their last bit.
    pub(super) fn equals(&self, other: &Self, is_fuzzy: bool) -> bool {
        let a = self.value;
        let b = other.value;
        let is_same = a == b || (is_fuzzy && (a.next_up() == b || a.next_down() == b));
        self.labels == other.labels && self.histogram == other.histogram && is_same
    }
}

/// Returns what is printed of a case whose alerts are not as expected.
pub(super) fn alert_failure(
    test: &str,
    case: &AlertCase,
    expected: &[DisplayedAlert],
    got: &[DisplayedAlert],
    difference: Option<String>,
) -> String {
    let name = if test.is_empty() { String::new() } else { format!("    name: {test},\n") };
    let time = format_duration_ms(case.eval_time_ms);
    let head = format!("{name}    alertname: {}, time: {time}, \n", case.alertname);
    let indent = |text: &str| text.replace('\n', &format!("\n{}", " ".repeat(12)));
    match difference {
        Some(difference) => format!("{head}        diff: {}", indent(&difference)),
        None => {
            let [expected, got] = [expected, got].map(|alerts| indent(&alerts_text(alerts)));
            format!("{head}        exp:{expected}, \n        got:{got}")
        }
    }
}

fn alerts_text(alerts: &[DisplayedAlert]) -> String {
    if alerts.is_empty() {
        return "[]".to_owned();
    }
    let alert = |(index, alert): (usize, &DisplayedAlert)| {
        let labels = labels_text(&alert.labels);
        let annotations = labels_text(&alert.annotations);
        format!("\n{index}:\n  Labels:{labels}\n  Annotations:{annotations}")
    };
    let alerts: Vec<String> = alerts.iter().enumerate().map(alert).collect();
    format!("[{}\n]", alerts.join(","))
}

fn labels_text<'a>(labels: impl IntoIterator<Item = (&'a String, &'a String)>) -> String {
    pairs_text(labels.into_iter().map(|(name, value)| (name.as_str(), value.as_str())))
}

/// Writes labels with the metric's name among them.
fn pairs_text<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let pair = |(name, value): (&str, &str)| {
        let name = if is_legacy_label_name(name) { name.to_owned() } else { quote(name) };
        format!("{name}={}", quote(value))
    };
    format!("{{{}}}", labels.map(pair).collect::<Vec<_>>().join(", "))
}

pub(super) fn samples_text(samples: &[DisplayedSample]) -> String {
    if samples.is_empty() {
        return "nil".to_owned();
    }
    let sample = |sample: &DisplayedSample| {
        let value =
            if sample.histogram.is_empty() { scientific(sample.value) } else { sample.histogram.clone() };
        format!("{} {value}", pairs_text(sample.labels.iter()))
    };
    samples.iter().map(sample).collect::<Vec<_>>().join(", ")
}

/// Prints like Go's `strconv.FormatFloat(v, 'E', -1, 64)`.
fn scientific(value: f64) -> String {
    if !value.is_finite() {
        return format_plain(value);
    }
    let text = format!("{value:E}");
    let (digits, exponent) = text.split_once('E').expect("the format has an exponent");
    let (sign, exponent) = exponent.strip_prefix('-').map_or(('+', exponent), |exponent| ('-', exponent));
    format!("{digits}E{sign}{exponent:0>2}")
}

/// Prints all samples of a result, one series after the other.
pub(super) fn dump(value: &QueryValue) -> String {
    let QueryValue::Matrix(series) = value else { return String::new() };
    let of_series = |series: &MatrixSeries| {
        let floats =
            series.points.iter().map(|(time_ms, value)| format!("\n{} @[{time_ms}]", format_plain(*value)));
        let histograms = series.histograms.iter().map(|(time_ms, value)| format!("\n{value} @[{time_ms}]"));
        let samples: String = floats.chain(histograms).collect();
        format!("{} =>{samples}", pairs_text(series.labels.iter()))
    };
    series.iter().map(of_series).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floats_are_written_as_go_does() {
        for (value, expected) in [
            (0.0, "0E+00"),
            (1.0, "1E+00"),
            (-2.9999999999999987, "-2.9999999999999987E+00"),
            (1.5e30, "1.5E+30"),
            (1e-7, "1E-07"),
            (1e100, "1E+100"),
            (f64::INFINITY, "+Inf"),
            (f64::NAN, "NaN"),
        ] {
            assert_eq!(scientific(value), expected);
        }
    }

    #[test]
    fn fuzzy_numbers_may_differ_in_the_last_bit() {
        let sample = |value| DisplayedSample { labels: LabelSet::empty(), value, histogram: String::new() };
        for (a, b, exact, fuzzy) in [
            (3.0, 3.0, true, true),
            (3.0, 3.0000000000000004, false, true),
            (3.0, 2.9999999999999996, false, true),
            (3.0, 2.9999999999999987, false, false),
            (f64::NAN, f64::NAN, false, false),
        ] {
            assert_eq!(sample(a).equals(&sample(b), false), exact, "{a} {b}");
            assert_eq!(sample(a).equals(&sample(b), true), fuzzy, "{a} {b}");
        }
    }
}
