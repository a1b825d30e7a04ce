//! Families as protobuf messages in their text form, for people: <https://protobuf.dev/reference/protobuf/textformat-spec>.

use std::fmt::Write as _;
use std::iter::once;

use config::EscapingScheme;

use super::families::{FederatedFamily, Pieces};
use super::protobuf::{BucketSpan, Histogram, Metric, header, metric};

/// Names of the types of metrics, by their numbers.
const TYPES: [&str; 6] = ["COUNTER", "GAUGE", "SUMMARY", "UNTYPED", "HISTOGRAM", "GAUGE_HISTOGRAM"];

/// How a message is laid out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    /// A line for each field.
    Lines,
    /// A line for each family.
    Compact,
}

struct TextWriter {
    text: String,
    layout: Layout,
    depth: usize,
}

pub(super) fn write<'a>(
    families: &'a [FederatedFamily<'a>],
    escaping: EscapingScheme,
    layout: Layout,
) -> Pieces<'a> {
    Box::new(families.iter().flat_map(move |family| {
        let header = header(family, escaping);
        let mut out = TextWriter { text: String::new(), layout, depth: 0 };
        out.string("name", &header.name);
        out.field("type", header.metric_type.and_then(|code| TYPES.get(code as usize)).unwrap_or(&"UNTYPED"));
        let metrics = family.samples.iter().map(move |sample| {
            let mut out = TextWriter { text: String::new(), layout, depth: 0 };
            out.message("metric", |out| out.metric(&metric(sample, escaping)));
            if layout == Layout::Compact { format!(" {}", out.text) } else { out.text }
        });
        once(out.text).chain(metrics).chain(once("\n".to_owned())).map(String::into_bytes)
    }))
}

impl TextWriter {
    fn metric(&mut self, metric: &Metric) {
        for label in &metric.label {
            self.message("label", |out| {
                out.string("name", label.name.as_deref().unwrap_or_default());
                out.string("value", label.value.as_deref().unwrap_or_default());
            });
        }
        if let Some(value) = metric.untyped.as_ref().and_then(|untyped| untyped.value) {
            self.message("untyped", |out| out.float("value", value));
        }
        if let Some(histogram) = &metric.histogram {
            self.message("histogram", |out| out.histogram(histogram));
        }
        if let Some(time_ms) = metric.timestamp_ms {
            self.field("timestamp_ms", &time_ms);
        }
    }

    fn histogram(&mut self, histogram: &Histogram) {
        self.float("sample_count_float", histogram.sample_count_float);
        self.float("sample_sum", histogram.sample_sum);
        for bucket in &histogram.bucket {
            self.message("bucket", |out| {
                out.float("cumulative_count_float", bucket.cumulative_count_float);
                out.float("upper_bound", bucket.upper_bound);
            });
        }
        if !histogram.bucket.is_empty() {
            return;
        }
        self.field("schema", &histogram.schema);
        self.float("zero_threshold", histogram.zero_threshold);
        self.float("zero_count_float", histogram.zero_count_float);
        self.side("negative", &histogram.negative_span, &histogram.negative_count);
        self.side("positive", &histogram.positive_span, &histogram.positive_count);
    }

    fn side(&mut self, name: &str, spans: &[BucketSpan], counts: &[f64]) {
        for span in spans {
            self.message(&format!("{name}_span"), |out| {
                out.field("offset", &span.offset);
                out.field("length", &span.length);
            });
        }
        counts.iter().for_each(|count| self.float(&format!("{name}_count"), *count));
    }

    fn message(&mut self, name: &str, write: impl FnOnce(&mut Self)) {
        self.begin(name);
        self.text.push('{');
        if self.layout == Layout::Lines {
            self.text.push('\n');
        }
        self.depth += 1;
        write(self);
        self.depth -= 1;
        match self.layout {
            Layout::Lines => self.text.extend(["  ".repeat(self.depth).as_str(), "}\n"]),
            Layout::Compact => self.text.push('}'),
        }
    }

    fn string(&mut self, name: &str, value: &str) {
        let mut quoted = String::with_capacity(value.len() + 2);
        for c in value.chars() {
            match c {
                '"' | '\\' => quoted.extend(['\\', c]),
                '\n' => quoted.push_str("\\n"),
                c if c.is_ascii_control() => {
                    write!(quoted, "\\x{:02x}", c as u32).expect("a string takes everything")
                }
                c => quoted.push(c),
            }
        }
        self.field(name, &format_args!("\"{quoted}\""));
    }

    fn float(&mut self, name: &str, value: f64) {
        match value {
            value if value.is_nan() => self.field(name, &"nan"),
            f64::INFINITY => self.field(name, &"inf"),
            f64::NEG_INFINITY => self.field(name, &"-inf"),
            value => self.field(name, &model::float::format_general(value)),
        }
    }

    fn field(&mut self, name: &str, value: &dyn std::fmt::Display) {
        self.begin(name);
        write!(self.text, "{value}").expect("a string takes everything");
        if self.layout == Layout::Lines {
            self.text.push('\n');
        }
    }

    fn begin(&mut self, name: &str) {
        match self.layout {
            Layout::Lines => self.text.extend(["  ".repeat(self.depth).as_str(), name, ": "]),
            Layout::Compact => {
                if !self.text.is_empty() && !self.text.ends_with(['{', '\n']) {
                    self.text.push(' ');
                }
                self.text.extend([name, ":"]);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use model::{LabelSet, SampleValue, TimestampMs};

    use super::super::families::{Newest, group, in_order};
    use super::*;

    #[test]
    fn both_layouts_are_those_of_protobuf() {
        let sample = |name: &str, value| Newest {
            labels: LabelSet::from_pairs([("__name__", name), ("instance", "a\"b")]),
            time_ms: TimestampMs(7),
            value: SampleValue::Float(value),
        };
        let newest = in_order(vec![sample("up", 1.5), sample("down", f64::INFINITY)]);
        let written = |layout| {
            String::from_utf8(write(&group(&newest), EscapingScheme::AllowUtf8, layout).flatten().collect())
                .expect("text")
        };
        let expected = "name:\"down\" type:UNTYPED metric:{label:{name:\"instance\" value:\"a\\\"b\"} untyped:{value:inf} timestamp_ms:7}\n\
                        name:\"up\" type:UNTYPED metric:{label:{name:\"instance\" value:\"a\\\"b\"} untyped:{value:1.5} timestamp_ms:7}\n";
        assert_eq!(written(Layout::Compact), expected);
        let expected = "name: \"down\"\ntype: UNTYPED\nmetric: {\n  label: {\n    name: \"instance\"\n    value: \"a\\\"b\"\n  }\n\
                        \x20 untyped: {\n    value: inf\n  }\n  timestamp_ms: 7\n}\n\n";
        assert!(written(Layout::Lines).starts_with(expected), "{}", written(Layout::Lines));
    }
}
