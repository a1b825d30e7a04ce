//! Reads one entry of the classic format or of OpenMetrics token by token, with Prometheus's grammar and error messages.

use model::TimestampMs;

use super::lexer::TextToken;
use super::{ByteSpan, TextDialect, TextReader, classic, openmetrics, unescape};
use crate::entry::{ExposedSample, ExpositionEntry};
use crate::error::ParseError;
use crate::float;
use crate::limits::{LABELS_MAX, METRIC_BYTES_MAX, too_long, too_many_labels};
use crate::quote::quote;

/// The part of a line that a pair of braces belongs to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BracesOwner {
    Series,
    Exemplar,
}

impl<'a> TextReader<'a> {
    pub(super) fn read_entry(&mut self) -> Result<Option<ExpositionEntry<'a>>, ParseError> {
        loop {
            self.cursor.entry = self.cursor.at;
            self.name = None;
            self.labels.clear();
            self.exemplar_labels.clear();
            self.exemplar = None;
            let entry = match self.lex() {
                // Prometheus also treats a zero byte as the end, and ignores the rest.
                TextToken::Eof if self.dialect == TextDialect::Classic && self.cursor.token().is_empty() => {
                    return Ok(None);
                }
                TextToken::Eof if self.dialect == TextDialect::Classic => {
                    return Err(self.cursor.unexpected("expected a valid start token", TextToken::Eof));
                }
                TextToken::Eof => return Err(self.no_end_mark()),
                TextToken::EofWord if self.lex() == TextToken::Eof => return Ok(None),
                TextToken::EofWord => {
                    return Err(self.cursor.error("unexpected data after # EOF"));
                }
                TextToken::Linebreak => continue,
                token @ (TextToken::Help | TextToken::Type | TextToken::Unit) => self.metadata(token)?,
                TextToken::Comment => match self.lex() {
                    TextToken::Linebreak => ExpositionEntry::Comment,
                    token => return Err(self.cursor.unexpected("linebreak expected after comment", token)),
                },
                TextToken::BraceOpen => {
                    self.read_braces(BracesOwner::Series)?;
                    self.series = ByteSpan { start: self.cursor.entry, end: self.cursor.at };
                    let token = self.lex();
                    self.sample(token)?
                }
                TextToken::MetricName => self.named_sample()?,
                token => return Err(self.cursor.unexpected("expected a valid start token", token)),
            };
            return Ok(Some(entry));
        }
    }

    fn named_sample(&mut self) -> Result<ExpositionEntry<'a>, ParseError> {
        self.name = Some(self.span());
        let mut series_end = self.cursor.at;
        let mut token = self.lex();
        if token == TextToken::BraceOpen {
            self.read_braces(BracesOwner::Series)?;
            series_end = self.cursor.at;
            token = self.lex();
        }
        self.series = ByteSpan { start: self.cursor.entry, end: series_end };
        self.sample(token)
    }

    fn lex(&mut self) -> TextToken {
        match self.dialect {
            TextDialect::Classic => classic::lex(&mut self.cursor),
            TextDialect::OpenMetrics => openmetrics::lex(&mut self.cursor),
        }
    }

    fn span(&self) -> ByteSpan {
        ByteSpan { start: self.cursor.start, end: self.cursor.at }
    }

    /// Returns the inside of the last token, which is quoted.
    fn inner_span(&self) -> ByteSpan {
        ByteSpan { start: self.cursor.start + 1, end: self.cursor.at - 1 }
    }

    fn no_end_mark(&self) -> ParseError {
        self.cursor.error("data does not end with # EOF")
    }

    fn metadata(&mut self, kind: TextToken) -> Result<ExpositionEntry<'a>, ParseError> {
        let token = self.lex();
        if token != TextToken::MetricName {
            return Err(self
                .cursor
                .unexpected(&format!("expected metric name after {}", kind.name()), token));
        }
        let family = match self.cursor.token() {
            [b'"', inner @ .., b'"'] => inner,
            name => name,
        };
        let family = self.utf8(family, "metric name")?;
        let token = self.lex();
        if token != TextToken::Text {
            let got = if self.dialect == TextDialect::Classic {
                format!(", got {}", token.name())
            } else {
                String::new()
            };
            return Err(self.cursor.error(format!("expected text in {}{got}", kind.name())));
        }
        let text = match self.dialect {
            TextDialect::Classic => self.cursor.token(),
            // The line break belongs to the token.
            TextDialect::OpenMetrics => self.cursor.token().strip_suffix(b"\n").unwrap_or_default(),
        };
        let text = text.get(1..).unwrap_or_default();
        let entry = self.metadata_entry(kind, family, text)?;
        if self.dialect == TextDialect::Classic {
            match self.lex() {
                TextToken::Linebreak => {}
                token => return Err(self.cursor.unexpected("linebreak expected after metadata", token)),
            }
        }
        Ok(entry)
    }

    pub(super) fn metadata_entry(
        &mut self,
        kind: TextToken,
        family: &'a str,
        text: &'a [u8],
    ) -> Result<ExpositionEntry<'a>, ParseError> {
        match kind {
            TextToken::Type => {
                let metric_type = self.dialect.metric_type(text);
                let error = || self.cursor.error(format!("invalid metric type {}", quote(text)));
                self.metric_type = metric_type.ok_or_else(error)?;
                Ok(ExpositionEntry::Type { family, metric_type: self.metric_type })
            }
            TextToken::Help => {
                let error =
                    |_| self.cursor.error(format!("help text {} is not a valid utf8 string", quote(text)));
                let help = std::str::from_utf8(text).map_err(error)?;
                // The classic format knows no escaped quote in a help text.
                let escapes = if self.dialect == TextDialect::Classic { "\\n" } else { "\\n\"" };
                Ok(ExpositionEntry::Help { family, help: unescape(help, escapes) })
            }
            _ => {
                let unit = self.utf8(text, "unit")?;
                let prefix = family.strip_suffix(unit);
                if !unit.is_empty() && !prefix.is_some_and(|prefix| prefix.ends_with('_')) {
                    let unit = quote(text);
                    let family = quote(family.as_bytes());
                    return Err(self.cursor.error(format!("unit {unit} not a suffix of metric {family}")));
                }
                Ok(ExpositionEntry::Unit { family, unit })
            }
        }
    }

    /// Reads labels up to the closing brace. Among those of a series a text without a value is the metric's name.
    fn read_braces(&mut self, braces: BracesOwner) -> Result<(), ParseError> {
        let mut token = self.lex();
        loop {
            let label = match token {
                TextToken::BraceClose => return Ok(()),
                TextToken::LabelName => self.span(),
                TextToken::QuotedString => self.inner_span(),
                _ => return Err(self.cursor.unexpected("expected label name", token)),
            };
            self.check_utf8(self.cursor.slice(label.start, label.end), "label name")?;
            token = self.lex();
            if matches!(token, TextToken::Comma | TextToken::BraceClose) {
                if braces == BracesOwner::Exemplar {
                    return Err(self.cursor.unexpected("expected label name", token));
                }
                if self.name.replace(label).is_some() {
                    return Err(self.cursor.while_parsing("metric name already set"));
                }
                if token == TextToken::Comma {
                    token = self.lex();
                    continue;
                }
                return Ok(());
            }
            if token != TextToken::Equal {
                return Err(self.cursor.unexpected("expected equal", token));
            }
            let value = self.label_value()?;
            let labels = match braces {
                BracesOwner::Series => &mut self.labels,
                BracesOwner::Exemplar => &mut self.exemplar_labels,
            };
            labels.extend([label, value]);
            if labels.len() > 2 * LABELS_MAX {
                return Err(self.cursor.while_parsing(too_many_labels()));
            }
            token = self.after_label()?;
        }
    }

    fn label_value(&mut self) -> Result<ByteSpan, ParseError> {
        match self.lex() {
            TextToken::LabelValue => {}
            token => return Err(self.cursor.unexpected("expected label value", token)),
        }
        self.check_utf8(self.cursor.token(), "label value")?;
        Ok(self.inner_span())
    }

    /// Reads the separator after a label: a comma, also before the closing brace; the classic format needs none.
    fn after_label(&mut self) -> Result<TextToken, ParseError> {
        match self.lex() {
            TextToken::Comma => Ok(self.lex()),
            token if self.dialect == TextDialect::Classic || token == TextToken::BraceClose => Ok(token),
            token => Err(self.cursor.unexpected("expected comma or brace close", token)),
        }
    }

    /// Reads value, timestamp and exemplar after a series.
    fn sample(&mut self, token: TextToken) -> Result<ExpositionEntry<'a>, ParseError> {
        if self.name.is_none() {
            return Err(self.cursor.while_parsing("metric name not set"));
        }
        if self.series.end - self.series.start > METRIC_BYTES_MAX {
            return Err(self.cursor.error(too_long()));
        }
        let value = self.value(token, "metric")?;
        let mut time_ms = None;
        let mut token = self.lex();
        if token == TextToken::Timestamp {
            time_ms = Some(self.timestamp("timestamp")?);
            token = self.lex();
        }
        match token {
            TextToken::Linebreak => {}
            TextToken::Comment if self.dialect == TextDialect::OpenMetrics => self.read_exemplar()?,
            TextToken::Eof if self.dialect == TextDialect::OpenMetrics && time_ms.is_none() => {
                return Err(self.no_end_mark());
            }
            _ if time_ms.is_some() => {
                return Err(self.cursor.unexpected("expected next entry after timestamp", token));
            }
            _ => return Err(self.cursor.unexpected("expected timestamp or new record", token)),
        }
        Ok(ExpositionEntry::Sample(ExposedSample::float(value, time_ms)))
    }

    /// Reads an exemplar.
    fn read_exemplar(&mut self) -> Result<(), ParseError> {
        self.read_braces(BracesOwner::Exemplar)?;
        let token = self.lex();
        let value = self.value(token, "exemplar labels")?;
        self.exemplar = Some((value, None));
        match self.lex() {
            TextToken::Linebreak => return Ok(()),
            TextToken::Eof => return Err(self.no_end_mark()),
            TextToken::Timestamp => {}
            token => return Err(self.cursor.unexpected("expected timestamp or comment", token)),
        }
        self.exemplar = Some((value, Some(self.timestamp("exemplar timestamp")?)));
        match self.lex() {
            TextToken::Linebreak => Ok(()),
            token => Err(self.cursor.unexpected("expected next entry after exemplar timestamp", token)),
        }
    }

    fn value(&mut self, token: TextToken, after: &str) -> Result<f64, ParseError> {
        if token != TextToken::Value {
            return Err(self.cursor.unexpected(&format!("expected value after {after}"), token));
        }
        float::parse(self.number()).map_err(|error| self.cursor.while_parsing(error))
    }

    /// Reads the last token as a timestamp: milliseconds in the classic format, seconds in OpenMetrics.
    fn timestamp(&mut self, what: &str) -> Result<TimestampMs, ParseError> {
        if self.dialect == TextDialect::Classic {
            return float::parse_millis(self.number()).map_err(|error| self.cursor.while_parsing(error));
        }
        let seconds = float::parse(self.number()).map_err(|error| self.cursor.while_parsing(error))?;
        if !seconds.is_finite() {
            let printed = model::float::format_plain(seconds);
            return Err(self.cursor.error(format!("invalid {what} {printed}")));
        }
        Ok(TimestampMs((seconds * 1000.0) as i64))
    }

    /// Returns the last token's number; in OpenMetrics the space before it belongs to the token.
    fn number(&self) -> &'a [u8] {
        let token = self.cursor.token();
        if self.dialect == TextDialect::OpenMetrics { token.get(1..).unwrap_or_default() } else { token }
    }

    /// Checks that bytes are text; a body that is UTF-8 as a whole is split at ASCII characters only.
    fn check_utf8(&self, bytes: &'a [u8], what: &str) -> Result<(), ParseError> {
        if self.utf8 { Ok(()) } else { self.utf8(bytes, what).map(|_| ()) }
    }

    fn utf8(&self, bytes: &'a [u8], what: &str) -> Result<&'a str, ParseError> {
        std::str::from_utf8(bytes)
            .map_err(|_| self.cursor.error(format!("invalid UTF-8 {what}: {}", quote(bytes))))
    }
}
