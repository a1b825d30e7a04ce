//! Makes serde write numbers and escapes as the rest of the API does.

use std::io::{self, Write};

use serde_json::ser::{CharEscape, CompactFormatter, Formatter};

use super::float;

/// Writes compact JSON that Prometheus's clients, most of them written in Go, can read.
pub(super) struct PrometheusFormatter;

impl Formatter for PrometheusFormatter {
    /// Writes `15` where serde would write `15.0`.
    fn write_f64<W: ?Sized + Write>(&mut self, writer: &mut W, value: f64) -> io::Result<()> {
        let mut text = Vec::new();
        float::push(&mut text, value);
        writer.write_all(&text)
    }

    /// Saturates, because clients read counts into signed integers.
    fn write_u64<W: ?Sized + Write>(&mut self, writer: &mut W, value: u64) -> io::Result<()> {
        self.write_i64(writer, i64::try_from(value).unwrap_or(i64::MAX))
    }

    fn write_char_escape<W: ?Sized + Write>(&mut self, writer: &mut W, escape: CharEscape) -> io::Result<()> {
        match escape {
            CharEscape::Backspace => writer.write_all(br"\u0008"),
            CharEscape::FormFeed => writer.write_all(br"\u000c"),
            other => CompactFormatter.write_char_escape(writer, other),
        }
    }
}
