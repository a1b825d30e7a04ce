//! The format of `printf`: flags, widths, precisions and numbers of arguments around each verb.

use super::output::LimitedText;
use super::printer::{ValuePrinter, VerbFlags};
use crate::value::TemplateValue;

/// Widths and precisions beyond this are refused, as in Go.
const WIDTH_MAX: usize = 1_000_000;

/// Appends a format with its verbs replaced by values.
pub(super) fn fill(out: &mut LimitedText, format: &str, values: &[TemplateValue]) {
    let mut filler =
        FormatFiller { rest: format, values, next: 0, is_reordered: false, is_numbered_well: true };
    while let Some(percent) = filler.rest.find('%') {
        out.push_str(&filler.rest[..percent]);
        filler.rest = &filler.rest[percent + 1..];
        filler.verb(out);
        if out.is_full() {
            return;
        }
    }
    out.push_str(filler.rest);
    if !filler.is_reordered && filler.next < values.len() {
        push_extra(out, &values[filler.next..]);
    }
}

/// Reports the arguments that no verb used.
fn push_extra(out: &mut LimitedText, values: &[TemplateValue]) {
    out.push_str("%!(EXTRA ");
    for (number, value) in values.iter().enumerate() {
        if number > 0 {
            out.push_str(", ");
        }
        if !matches!(value, TemplateValue::Nil) {
            out.push_str(value.type_name());
            out.push('=');
        }
        ValuePrinter::new(out).argument(value, 'v');
    }
    out.push(')');
}

struct FormatFiller<'f> {
    rest: &'f str,
    values: &'f [TemplateValue],
    /// The number of the argument for the next verb.
    next: usize,
    /// Whether a verb named its argument by number.
    is_reordered: bool,
    /// Whether the current verb's numbers make sense.
    is_numbered_well: bool,
}

impl FormatFiller<'_> {
    /// Formats the verb after a percent sign.
    fn verb(&mut self, out: &mut LimitedText) {
        self.is_numbered_well = true;
        let mut flags = self.flags();
        let mut after_number = self.argument_number();
        if self.skip('*') {
            match self.size_argument() {
                Some(width) => {
                    flags.width = Some(width.unsigned_abs() as usize);
                    if width < 0 {
                        flags.minus = true;
                        flags.zero = false;
                    }
                }
                None => out.push_str("%!(BADWIDTH)"),
            }
            after_number = false;
        } else {
            flags.width = self.number();
            self.is_numbered_well &= !(after_number && flags.width.is_some());
        }
        if self.rest.len() > 1 && self.skip('.') {
            self.is_numbered_well &= !after_number;
            after_number = self.argument_number();
            if self.skip('*') {
                flags.precision = self.size_argument().and_then(|precision| usize::try_from(precision).ok());
                if flags.precision.is_none() {
                    out.push_str("%!(BADPREC)");
                }
                after_number = false;
            } else {
                flags.precision = Some(self.number().unwrap_or(0));
            }
        }
        if !after_number {
            self.argument_number();
        }
        self.finish(out, flags);
    }

    fn finish(&mut self, out: &mut LimitedText, flags: VerbFlags) {
        let Some(verb) = self.rest.chars().next() else { return out.push_str("%!(NOVERB)") };
        self.rest = &self.rest[verb.len_utf8()..];
        if verb == '%' {
            out.push('%');
        } else if !self.is_numbered_well {
            out.push_str(&format!("%!{verb}(BADINDEX)"));
        } else if let Some(value) = self.values.get(self.next) {
            self.next += 1;
            ValuePrinter::with_flags(out, flags, verb).argument(value, verb);
        } else {
            out.push_str(&format!("%!{verb}(MISSING)"));
        }
    }

    fn skip(&mut self, c: char) -> bool {
        let rest = self.rest.strip_prefix(c);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn flags(&mut self) -> VerbFlags {
        let mut flags = VerbFlags::default();
        loop {
            match self.rest.chars().next() {
                Some('#') => flags.sharp = true,
                Some('0') => flags.zero = true,
                Some('+') => flags.plus = true,
                Some('-') => flags.minus = true,
                Some(' ') => flags.space = true,
                _ => return flags,
            }
            self.rest = &self.rest[1..];
        }
    }

    /// Consumes a number, if there is one; one that is too large ends the format.
    fn number(&mut self) -> Option<usize> {
        let length = self.rest.bytes().take_while(u8::is_ascii_digit).count();
        let number = self.rest[..length].parse().ok();
        self.rest = &self.rest[length..];
        if length > 0 && number.is_none_or(|number| number > WIDTH_MAX) {
            self.rest = "";
            return None;
        }
        number
    }

    /// Consumes `[3]`, if it is there: the next argument is the third.
    fn argument_number(&mut self) -> bool {
        let Some(body) = self.rest.strip_prefix('[') else { return false };
        self.is_reordered = true;
        let Some((number, rest)) = body.split_once(']') else {
            self.rest = body;
            self.is_numbered_well = false;
            return false;
        };
        self.rest = rest;
        let is_number = !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit());
        match number.parse::<usize>().ok().filter(|_| is_number) {
            Some(number) if (1..=self.values.len()).contains(&number) => self.next = number - 1,
            _ => self.is_numbered_well = false,
        }
        is_number
    }

    /// Consumes an argument as a width or precision.
    fn size_argument(&mut self) -> Option<i64> {
        let size = match self.values.get(self.next)? {
            TemplateValue::Int(size) | TemplateValue::Named(size, _) => Some(*size),
            TemplateValue::Duration(duration) => Some(duration.0),
            _ => None,
        };
        self.next += 1;
        size.filter(|size| size.unsigned_abs() <= WIDTH_MAX as u64)
    }
}
