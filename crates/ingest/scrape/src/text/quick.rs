//! The fast path for common lines: `name{label="value",...} value`, maybe with a timestamp, and `# HELP name text`.
//!
//! One pass over the bytes, no tokens. `None` does not mean that the line is invalid: quoted names, blanks elsewhere,
//! exemplars, infinite values and everything malformed are left to the token by token reader. The body must be UTF-8 as
//! a whole.

use model::TimestampMs;
use model::sample::NORMAL_NAN_BITS;

use super::lexer::TextToken;
use super::{ByteSpan, TextDialect};
use crate::entry::ExposedSample;
use crate::limits::{LABELS_MAX, METRIC_BYTES_MAX};

/// A parsed sample line.
pub(super) struct SampleLine {
    pub(super) name_end: usize,
    pub(super) series_end: usize,
    pub(super) sample: ExposedSample,
    /// Where the next line begins.
    pub(super) next: usize,
}

/// A parsed metadata line.
pub(super) struct MetadataLine {
    /// `HELP`, `TYPE` or `UNIT`.
    pub(super) kind: TextToken,
    pub(super) family: ByteSpan,
    /// The metadata text, as written.
    pub(super) text: ByteSpan,
    /// Where the next line begins.
    pub(super) next: usize,
}

/// A byte may begin a label's name.
const BEGINS_LABEL: u8 = 1;
/// A byte may occur in a label's name.
const IN_LABEL: u8 = 2;
/// A byte may begin a metric's name.
const BEGINS_METRIC: u8 = 4;
/// A byte may occur in a metric's name.
const IN_METRIC: u8 = 8;
/// A byte does not end or escape anything in a quoted text.
const PLAIN: u8 = 16;

/// The classes of each byte.
static CLASSES: [u8; 256] = classes();

const fn classes() -> [u8; 256] {
    let mut classes = [0; 256];
    let mut at = 0;
    while at < classes.len() {
        let byte = at as u8;
        if byte.is_ascii_alphabetic() || byte == b'_' {
            classes[at] |= BEGINS_LABEL | IN_LABEL | BEGINS_METRIC | IN_METRIC;
        }
        if byte == b':' {
            classes[at] |= BEGINS_METRIC | IN_METRIC;
        }
        if byte.is_ascii_digit() {
            classes[at] |= IN_LABEL | IN_METRIC;
        }
        if !matches!(byte, b'"' | b'\\' | b'\n') {
            classes[at] |= PLAIN;
        }
        at += 1;
    }
    classes
}

/// Returns the end of a run of bytes of a class.
#[inline]
fn run(bytes: &[u8], mut at: usize, class: u8) -> usize {
    while let Some(byte) = bytes.get(at)
        && CLASSES[usize::from(*byte)] & class != 0
    {
        at += 1;
    }
    at
}

/// Reads the line that begins at `start`; `labels` gets the spans of alternating names and values.
#[inline]
pub(super) fn line(
    dialect: TextDialect,
    bytes: &[u8],
    start: usize,
    labels: &mut Vec<ByteSpan>,
) -> Option<SampleLine> {
    if CLASSES[usize::from(*bytes.get(start)?)] & BEGINS_METRIC == 0 {
        return None;
    }
    let name_end = run(bytes, start + 1, IN_METRIC);
    labels.clear();
    let series_end =
        if bytes.get(name_end) == Some(&b'{') { braces(bytes, name_end + 1, labels)? } else { name_end };
    if series_end - start > METRIC_BYTES_MAX {
        return None;
    }
    let (sample, next) = sample(dialect, bytes, series_end)?;
    Some(SampleLine { name_end, series_end, sample, next })
}

/// Reads the line that begins at `start` if it is metadata; the classic format has no units.
pub(super) fn metadata(dialect: TextDialect, bytes: &[u8], start: usize) -> Option<MetadataLine> {
    let kind = match bytes.get(start..start + 7)? {
        b"# HELP " => TextToken::Help,
        b"# TYPE " => TextToken::Type,
        b"# UNIT " if dialect == TextDialect::OpenMetrics => TextToken::Unit,
        _ => return None,
    };
    let name = start + 7;
    if CLASSES[usize::from(*bytes.get(name)?)] & BEGINS_METRIC == 0 {
        return None;
    }
    let family = ByteSpan { start: name, end: run(bytes, name + 1, IN_METRIC) };
    if bytes.get(family.end) != Some(&b' ') {
        return None;
    }
    let text = family.end + 1;
    let end = text + memchr::memchr(b'\n', &bytes[text..])?;
    Some(MetadataLine { kind, family, text: ByteSpan { start: text, end }, next: end + 1 })
}

/// Reads labels from after the opening brace through the closing one.
#[inline]
fn braces(bytes: &[u8], mut at: usize, labels: &mut Vec<ByteSpan>) -> Option<usize> {
    loop {
        let first = *bytes.get(at)?;
        if first == b'}' {
            return Some(at + 1);
        }
        if CLASSES[usize::from(first)] & BEGINS_LABEL == 0 {
            return None;
        }
        let name = ByteSpan { start: at, end: run(bytes, at + 1, IN_LABEL) };
        if bytes.get(name.end..name.end + 2)? != b"=\"" {
            return None;
        }
        let value = ByteSpan { start: name.end + 2, end: text_end(bytes, name.end + 2)? };
        labels.extend_from_slice(&[name, value]);
        if labels.len() > 2 * LABELS_MAX {
            return None;
        }
        at = value.end + 1;
        match bytes.get(at)? {
            b',' => at += 1,
            b'}' => return Some(at + 1),
            _ => return None,
        }
    }
}

/// Returns the position of the closing quote of a text.
#[inline]
fn text_end(bytes: &[u8], mut at: usize) -> Option<usize> {
    loop {
        at = run(bytes, at, PLAIN);
        match bytes.get(at)? {
            b'"' => return Some(at),
            b'\\' if *bytes.get(at + 1)? != b'\n' => at += 2,
            _ => return None,
        }
    }
}

/// Reads the rest of a line after the series: a space, a number, maybe a timestamp, the end of the line. Returns the
/// next line's position.
#[inline]
pub(super) fn sample(
    dialect: TextDialect,
    bytes: &[u8],
    series_end: usize,
) -> Option<(ExposedSample, usize)> {
    if bytes.get(series_end) != Some(&b' ') {
        return None;
    }
    let (value, end) = number(bytes, series_end + 1)?;
    match bytes.get(end)? {
        b'\n' => Some((ExposedSample::float(value, None), end + 1)),
        b' ' => {
            let (time_ms, end) = timestamp(dialect, bytes, end + 1)?;
            (bytes.get(end) == Some(&b'\n')).then(|| (ExposedSample::float(value, Some(time_ms)), end + 1))
        }
        _ => None,
    }
}

/// Reads a number that is finite, or `NaN`.
#[inline]
fn number(bytes: &[u8], start: usize) -> Option<(f64, usize)> {
    let rest = bytes.get(start..)?;
    if rest.starts_with(b"NaN") {
        return Some((f64::from_bits(NORMAL_NAN_BITS), start + 3));
    }
    let (value, length) = fast_float2::parse_partial::<f64, _>(rest).ok()?;
    value.is_finite().then_some((value, start + length))
}

/// Reads a timestamp as milliseconds.
fn timestamp(dialect: TextDialect, bytes: &[u8], start: usize) -> Option<(TimestampMs, usize)> {
    if dialect == TextDialect::OpenMetrics {
        let (seconds, end) = number(bytes, start)?;
        return (!seconds.is_nan()).then_some((TimestampMs((seconds * 1000.0) as i64), end));
    }
    let digits = bytes.get(start..)?.iter().take_while(|b| b.is_ascii_digit()).count();
    let text = std::str::from_utf8(&bytes[start..start + digits]).ok()?;
    Some((TimestampMs(text.parse().ok()?), start + digits))
}
