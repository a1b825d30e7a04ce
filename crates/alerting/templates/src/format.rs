//! Go's `fmt`: values as text, by themselves and by the verbs of `printf`.

mod float;
mod output;
mod printer;
mod verbs;

pub(crate) use model::go_literal::{backquote, quote};

pub(crate) use self::output::{LimitedText, TEXT_BYTES_MAX, TextTooLong};
use self::printer::ValuePrinter;
use crate::value::TemplateValue;

/// Returns a character by its number, and itself if it is printable: `U+00E9 'é'`.
pub(crate) fn code_point(c: char) -> String {
    let code = format!("U+{:04X}", u32::from(c));
    if model::is_printable(c) { format!("{code} '{c}'") } else { code }
}

/// Appends a value as an action shows it.
pub(crate) fn push_value(out: &mut LimitedText, value: &TemplateValue) {
    ValuePrinter::new(out).value(value, 'v', 0);
}

/// Returns values as Go's `Sprint` does, with a space between two of which neither is a string.
pub(crate) fn print(values: &[TemplateValue]) -> Result<String, TextTooLong> {
    let mut out = LimitedText::default();
    let mut was_text = true;
    for value in values {
        let is_text = value.as_text().is_some();
        if !is_text && !was_text {
            out.push(' ');
        }
        ValuePrinter::new(&mut out).argument(value, 'v');
        was_text = is_text;
    }
    out.finish()
}

/// Returns values with a space between all of them and a newline at the end.
pub(crate) fn println(values: &[TemplateValue]) -> Result<String, TextTooLong> {
    let mut out = LimitedText::default();
    for (number, value) in values.iter().enumerate() {
        if number > 0 {
            out.push(' ');
        }
        ValuePrinter::new(&mut out).argument(value, 'v');
    }
    out.push('\n');
    out.finish()
}

/// Returns a format with its verbs replaced by values. A mismatch shows in the text, as in Go: `%!d(string=x)`.
pub(crate) fn printf(format: &str, values: &[TemplateValue]) -> Result<String, TextTooLong> {
    let mut out = LimitedText::default();
    verbs::fill(&mut out, format, values);
    out.finish()
}
