//! One log line: its fields, and the two forms it is written in.

use std::fmt::{Debug, Write as _};

use tracing::field::{Field, Visit};

use super::dependencies::LogOrigin;

#[derive(Clone, Copy)]
pub(super) enum LineFormat {
    Logfmt,
    Json,
}

/// A field's value; numbers and booleans stay bare in JSON.
#[derive(Clone)]
enum LogValue {
    Bare(String),
    Text(String),
}

/// Fields in the order given, with the message kept separately.
#[derive(Clone, Default)]
pub(super) struct LogFields {
    message: String,
    pairs: Vec<(&'static str, LogValue)>,
    /// Set for a record of the `log` crate.
    pub(super) log_origin: Option<LogOrigin>,
}

impl LogFields {
    /// Appends the fields of a span around the event.
    pub(super) fn extend(&mut self, other: &Self) {
        self.pairs.extend(other.pairs.iter().cloned());
    }

    pub(super) fn push_count(&mut self, name: &'static str, count: u64) {
        self.pairs.push((name, LogValue::Bare(count.to_string())));
    }

    fn push(&mut self, field: &Field, value: LogValue) {
        match (field.name(), value) {
            ("message", LogValue::Text(text)) => self.message = text,
            ("log.target", LogValue::Text(target)) => self.log_origin.get_or_insert_default().target = target,
            ("log.line", LogValue::Bare(line)) => self.log_origin.get_or_insert_default().line = line,
            ("log.module_path" | "log.file", _) => {}
            pair => self.pairs.push(pair),
        }
    }
}

impl Visit for LogFields {
    fn record_f64(&mut self, field: &Field, value: f64) {
        let text = value.to_string();
        self.push(field, if value.is_finite() { LogValue::Bare(text) } else { LogValue::Text(text) });
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.push(field, LogValue::Bare(value.to_string()));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.push(field, LogValue::Bare(value.to_string()));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.push(field, LogValue::Bare(value.to_string()));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.push(field, LogValue::Text(value.to_owned()));
    }

    fn record_error(&mut self, field: &Field, value: &(dyn std::error::Error + 'static)) {
        self.push(field, LogValue::Text(crate::chain(value)));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.push(field, LogValue::Text(format!("{value:?}")));
    }
}

impl LineFormat {
    /// Returns the line with its newline. `level` is upper case.
    pub(super) fn line(self, time: &str, level: &str, source: &str, fields: &LogFields) -> String {
        let mut line = String::with_capacity(256);
        let head = [("time", time), ("level", level), ("source", source), ("msg", &fields.message)];
        match self {
            Self::Logfmt => {
                for (key, value) in head {
                    push_logfmt(&mut line, key, value);
                }
                for (key, value) in &fields.pairs {
                    let (LogValue::Bare(text) | LogValue::Text(text)) = value;
                    push_logfmt(&mut line, key, text);
                }
            }
            Self::Json => {
                for (key, value) in head {
                    push_json(&mut line, key, &LogValue::Text(value.to_owned()));
                }
                for (key, value) in &fields.pairs {
                    push_json(&mut line, key, value);
                }
                line.push('}');
            }
        }
        line.push('\n');
        line
    }
}

fn push_logfmt(line: &mut String, key: &str, value: &str) {
    if !line.is_empty() {
        line.push(' ');
    }
    line.push_str(key);
    line.push('=');
    if value.is_empty() || value.contains(|c: char| c.is_whitespace() || c.is_control() || "=\"".contains(c))
    {
        push_quoted(line, value);
    } else {
        line.push_str(value);
    }
}

fn push_json(line: &mut String, key: &str, value: &LogValue) {
    line.push(if line.is_empty() { '{' } else { ',' });
    push_quoted(line, key);
    line.push(':');
    match value {
        LogValue::Bare(text) => line.push_str(text),
        LogValue::Text(text) => push_quoted(line, text),
    }
}

/// Quotes as JSON does, which logfmt readers understand as well.
fn push_quoted(line: &mut String, text: &str) {
    line.push('"');
    for c in text.chars() {
        match c {
            '"' => line.push_str("\\\""),
            '\\' => line.push_str("\\\\"),
            '\n' => line.push_str("\\n"),
            '\r' => line.push_str("\\r"),
            '\t' => line.push_str("\\t"),
            c if c.is_control() => {
                write!(line, "\\u{:04x}", u32::from(c)).expect("writing to a string cannot fail");
            }
            c => line.push(c),
        }
    }
    line.push('"');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_quote_what_must_be_quoted() {
        let fields = LogFields {
            message: "block written".into(),
            pairs: vec![
                ("shard", LogValue::Bare("3".into())),
                ("path", LogValue::Text("/data/x".into())),
                ("error", LogValue::Text("a=\"b\"\nc\u{1}".into())),
                ("empty", LogValue::Text(String::new())),
            ],
            log_origin: None,
        };
        let line = |format: LineFormat| format.line("2026-01-02T03:04:05.678Z", "INFO", "head::cut", &fields);
        assert_eq!(
            line(LineFormat::Logfmt),
            "time=2026-01-02T03:04:05.678Z level=INFO source=head::cut msg=\"block written\" shard=3 path=/data/x \
             error=\"a=\\\"b\\\"\\nc\\u0001\" empty=\"\"\n"
        );
        assert_eq!(
            line(LineFormat::Json),
            "{\"time\":\"2026-01-02T03:04:05.678Z\",\"level\":\"INFO\",\"source\":\"head::cut\",\"msg\":\"block written\",\
             \"shard\":3,\"path\":\"/data/x\",\"error\":\"a=\\\"b\\\"\\nc\\u0001\",\"empty\":\"\"}\n"
        );
    }
}
