//! OpenMetrics text: one line per sample, as `promtool tsdb create-blocks-from openmetrics` reads it.
//!
//! Nothing says what type a metric has, so none is written. Native histograms have no line, nor have staleness markers, which
//! would come back as ordinary NaN; both are counted.

use std::fmt::{self, Write as _};
use std::io::{self, Write};

use model::labels::{METRIC_NAME, is_legacy_label_name, is_legacy_metric_name};
use model::{LabelSet, Samples, TimestampMs, is_stale};

/// Lines are written once they are this long together.
const WRITE_BYTES: usize = 256 << 10;

/// Counts of the samples written, and of those that have no text form.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WrittenCounts {
    samples: u64,
    histograms: u64,
    stale: u64,
}

impl fmt::Display for WrittenCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} samples written", self.samples)?;
        if self.histograms > 0 {
            write!(f, ", {} native histograms skipped: not supported in OpenMetrics text", self.histograms)?;
        }
        if self.stale > 0 {
            write!(f, ", {} staleness markers skipped: not supported in OpenMetrics text", self.stale)?;
        }
        Ok(())
    }
}

/// Writes some series of one metric, each with its samples in time order.
pub(super) fn write(
    out: &mut dyn Write,
    metric: &[(LabelSet, Samples)],
    left: &mut WrittenCounts,
) -> io::Result<()> {
    // A write through `out` for each part of a line would cost more than formatting it.
    let mut lines = String::new();
    for (labels, samples) in metric {
        let name = series(labels);
        for (at, time_ms) in samples.timestamps.iter().enumerate() {
            if let Some(histogram) = samples.histogram(at) {
                *(if histogram.is_stale() { &mut left.stale } else { &mut left.histograms }) += 1;
                continue;
            }
            if is_stale(samples.floats[at]) {
                left.stale += 1;
                continue;
            }
            left.samples += 1;
            lines.push_str(&name);
            writeln!(lines, " {} {}", ValueText(samples.floats[at]), Seconds(*time_ms))
                .map_err(io::Error::other)?;
            if lines.len() >= WRITE_BYTES {
                out.write_all(lines.as_bytes())?;
                lines.clear();
            }
        }
    }
    out.write_all(lines.as_bytes())
}

/// Writes the end marker of the text.
pub(super) fn end(out: &mut dyn Write) -> io::Result<()> {
    out.write_all(b"# EOF\n")?;
    out.flush()
}

/// Writes labels without spaces. Names outside the legacy character set are quoted; such a metric name goes inside the braces.
fn series(labels: &LabelSet) -> String {
    let metric = labels.metric_name();
    let is_plain = is_legacy_metric_name(metric);
    let mut pairs: Vec<String> = Vec::new();
    if !is_plain {
        pairs.push(quoted(metric));
    }
    for (name, value) in labels.iter().filter(|(name, _)| *name != METRIC_NAME) {
        let name = if is_legacy_label_name(name) { name.to_owned() } else { quoted(name) };
        pairs.push(format!("{name}={}", quoted(value)));
    }
    let pairs = if pairs.is_empty() { String::new() } else { format!("{{{}}}", pairs.join(",")) };
    if is_plain { format!("{metric}{pairs}") } else { pairs }
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('\n', "\\n").replace('"', "\\\""))
}

/// The shortest text that parses back to exactly the same number.
struct ValueText(f64);

impl fmt::Display for ValueText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            number if number.is_nan() => f.write_str("NaN"),
            number if number.is_infinite() => f.write_str(if number > 0.0 { "+Inf" } else { "-Inf" }),
            number if number != 0.0 && !(1e-5..1e16).contains(&number.abs()) => write!(f, "{number:e}"),
            number => number.fmt(f),
        }
    }
}

/// A time in seconds, with three decimals or none.
struct Seconds(TimestampMs);

impl fmt::Display for Seconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(TimestampMs(ms)) = *self;
        if ms < 0 {
            f.write_str("-")?;
        }
        (ms.unsigned_abs() / 1000).fmt(f)?;
        match ms.unsigned_abs() % 1000 {
            0 => Ok(()),
            rest => write!(f, ".{rest:03}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn lines_are_openmetrics() {
        let mut samples = Samples::default();
        for (time, value) in
            [(-1500, 0.1), (0, 1e300), (5, -0.0), (1000, f64::NAN), (2000, f64::INFINITY), (3000, 123456.0)]
        {
            samples.push(TimestampMs(time), value);
        }
        samples.push(TimestampMs(4000), f64::from_bits(0x7ff0_0000_0000_0002));
        samples.push_histogram(TimestampMs(5000), Arc::default());
        let labels = [("__name__", "up"), ("a.b", "x\"\n\\"), ("job", "j")];
        let plain = (LabelSet::from_pairs(labels), samples);
        let mut one = Samples::default();
        one.push(TimestampMs(7), 5e-324);
        let mut left = WrittenCounts::default();
        let mut out = Vec::new();
        let quoted = (LabelSet::from_pairs([("__name__", "my.metric")]), one.clone());
        let bare = (LabelSet::from_pairs([("__name__", "m")]), one);
        write(&mut out, &[plain, quoted, bare], &mut left).expect("memory takes it");
        end(&mut out).expect("memory takes it");
        let name = r#"up{"a.b"="x\"\n\\",job="j"}"#;
        let lines = ["0.1 -1.500", "1e300 0", "-0 0.005", "NaN 1", "+Inf 2", "123456 3"];
        let mut expected: String = lines.iter().map(|line| format!("{name} {line}\n")).collect();
        expected.push_str("{\"my.metric\"} 5e-324 0.007\nm 5e-324 0.007\n# EOF\n");
        assert_eq!(String::from_utf8(out).expect("text"), expected);
        assert_eq!(
            left.to_string(),
            "8 samples written, 1 native histograms skipped: not supported in OpenMetrics text, 1 staleness markers skipped: not supported in OpenMetrics text"
        );
    }
}
