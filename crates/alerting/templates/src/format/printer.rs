//! One value under one verb.

use model::go_literal::{UnicodeEscapes, backquote, quote, quote_char, quote_with};

use super::float;
use super::output::LimitedText;
use crate::value::{NESTED_MAX, TemplateValue};

/// The flags between a percent sign and its verb.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct VerbFlags {
    pub(super) plus: bool,
    pub(super) minus: bool,
    pub(super) sharp: bool,
    pub(super) space: bool,
    pub(super) zero: bool,
    pub(super) width: Option<usize>,
    pub(super) precision: Option<usize>,
    /// `%+v`: with the names of fields.
    names_fields: bool,
    /// `%#v`: in Go syntax.
    is_source: bool,
}

/// Writes values with the same flags.
pub(super) struct ValuePrinter<'o> {
    out: &'o mut LimitedText,
    flags: VerbFlags,
    /// Whether this is inside `%!d(string=x)`, where no type prints itself.
    in_error: bool,
}

impl<'o> ValuePrinter<'o> {
    pub(super) fn new(out: &'o mut LimitedText) -> Self {
        Self { out, flags: VerbFlags::default(), in_error: false }
    }

    pub(super) fn with_flags(out: &'o mut LimitedText, mut flags: VerbFlags, verb: char) -> Self {
        if verb == 'v' {
            flags.is_source = std::mem::take(&mut flags.sharp);
            flags.names_fields = std::mem::take(&mut flags.plus);
        }
        Self { out, flags, in_error: false }
    }

    /// Writes an argument of `printf`.
    pub(super) fn argument(&mut self, value: &TemplateValue, verb: char) {
        match (verb, value) {
            ('T' | 'v', TemplateValue::Nil) => self.pad("<nil>"),
            ('T', _) => self.string(value.type_name(), 's'),
            _ => {
                let is_pointer = value.type_name().starts_with('*') && value.own_text().is_none();
                if verb != 'p' && is_pointer && !self.in_error {
                    self.out.push('&');
                }
                self.value(value, verb, 0);
            }
        }
    }

    /// Writes a value that is this many levels deep in the argument.
    pub(super) fn value(&mut self, value: &TemplateValue, verb: char, depth: u8) {
        if self.out.is_full() || depth > NESTED_MAX {
            return;
        }
        let prints_itself = !self.in_error && !self.flags.is_source && "vsxXq".contains(verb);
        if let Some(text) = value.own_text().filter(|_| prints_itself) {
            return self.string(&text, verb);
        }
        match value {
            TemplateValue::Nil if verb == 'v' => self.out.push_str("<nil>"),
            TemplateValue::Bool(value) if "tv".contains(verb) => {
                self.pad(if *value { "true" } else { "false" })
            }
            TemplateValue::Int(number) | TemplateValue::Named(number, _) if "vdboOxXcqU".contains(verb) => {
                self.integer(*number, verb);
            }
            TemplateValue::Duration(duration) if "vdboOxXcqU".contains(verb) => {
                self.integer(duration.0, verb)
            }
            TemplateValue::Float(number) if "vbgGxXfFeE".contains(verb) => self.float(*number, verb),
            TemplateValue::String(text) | TemplateValue::Safe(_, text) if "vsxXq".contains(verb) => {
                self.string(text, verb)
            }
            _ if let Some(bytes) = value.as_bytes().filter(|_| "sxXq".contains(verb)) => match verb {
                'x' => self.pad(&bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>()),
                'X' => self.pad(&bytes.iter().map(|byte| format!("{byte:02X}")).collect::<String>()),
                _ => self.string(&String::from_utf8_lossy(&bytes), verb),
            },
            TemplateValue::Time(time) if self.flags.is_source => self.pad(&time.go_source()),
            TemplateValue::Time(time) if verb == 'v' => self.pad(&time.to_string()),
            TemplateValue::List(list) => {
                self.open(value, "[");
                for (number, item) in list.iter().enumerate() {
                    self.separate(number);
                    self.value(item, verb, depth + 1);
                }
                self.close("]");
            }
            TemplateValue::Map(map) => {
                self.open(value, "map[");
                for (number, (key, item)) in map.iter().enumerate() {
                    self.separate(number);
                    self.value(&key.as_str().into(), verb, depth + 1);
                    self.out.push(':');
                    self.value(item, verb, depth + 1);
                }
                self.close("]");
            }
            TemplateValue::Record(record) => {
                self.open(value, "{");
                for (number, (name, item)) in record.iter().enumerate() {
                    self.separate(number);
                    if self.flags.names_fields || self.flags.is_source {
                        self.out.push_str(name);
                        self.out.push(':');
                    }
                    self.value(item, verb, depth + 1);
                }
                self.close("}");
            }
            _ => self.bad_verb(value, verb),
        }
    }

    fn open(&mut self, value: &TemplateValue, bracket: &str) {
        if self.flags.is_source {
            self.out.push_str(value.type_name().trim_start_matches('*'));
            self.out.push('{');
        } else {
            self.out.push_str(bracket);
        }
    }

    fn separate(&mut self, number: usize) {
        if number > 0 {
            self.out.push_str(if self.flags.is_source { ", " } else { " " });
        }
    }

    fn close(&mut self, bracket: &str) {
        self.out.push_str(if self.flags.is_source { "}" } else { bracket });
    }

    fn bad_verb(&mut self, value: &TemplateValue, verb: char) {
        self.out.push_str(&format!("%!{verb}("));
        if matches!(value, TemplateValue::Nil) {
            self.out.push_str("<nil>");
        } else {
            self.out.push_str(value.type_name());
            self.out.push('=');
            let was_in_error = std::mem::replace(&mut self.in_error, true);
            self.argument(value, 'v');
            self.in_error = was_in_error;
        }
        self.out.push(')');
    }

    /// Writes a text as wide as it must be.
    fn pad(&mut self, text: &str) {
        let missing = self.flags.width.unwrap_or(0).saturating_sub(text.chars().count());
        if self.flags.minus {
            self.out.push_str(text);
            self.out.repeat(' ', missing);
        } else {
            self.out.repeat(if self.flags.zero { '0' } else { ' ' }, missing);
            self.out.push_str(text);
        }
    }

    fn string(&mut self, text: &str, verb: char) {
        if "xX".contains(verb) {
            return self.hexadecimal(text, verb);
        }
        let end = self.flags.precision.and_then(|precision| text.char_indices().nth(precision));
        let text = &text[..end.map_or(text.len(), |(end, _)| end)];
        match verb {
            'q' if self.flags.sharp => self.pad(&backquote(text)),
            'q' => self.pad(&quote_with(text.as_bytes(), '"', self.unicode_escapes())),
            _ if self.flags.is_source => self.pad(&quote(text)),
            _ => self.pad(text),
        }
    }

    fn unicode_escapes(&self) -> UnicodeEscapes {
        if self.flags.plus { UnicodeEscapes::Always } else { UnicodeEscapes::Unprintable }
    }

    /// Writes the bytes of a text in hexadecimal.
    fn hexadecimal(&mut self, text: &str, verb: char) {
        let displayed = self.flags.precision.unwrap_or(text.len()).min(text.len());
        let prefix = if !self.flags.sharp {
            ""
        } else if verb == 'x' {
            "0x"
        } else {
            "0X"
        };
        let mut digits = String::new();
        for (number, byte) in text.bytes().take(displayed).enumerate() {
            if number > 0 && self.flags.space {
                digits.push(' ');
            }
            if number == 0 || self.flags.space {
                digits.push_str(prefix);
            }
            digits.push_str(&if verb == 'x' { format!("{byte:02x}") } else { format!("{byte:02X}") });
        }
        self.pad(&digits);
    }

    fn integer(&mut self, number: i64, verb: char) {
        let character = u32::try_from(number).ok().and_then(char::from_u32).unwrap_or('\u{fffd}');
        match verb {
            'c' => return self.pad(&character.to_string()),
            'q' => return self.pad(&quote_char(character, self.unicode_escapes())),
            'U' => return self.unicode(number, character),
            _ => {}
        }
        let size = number.unsigned_abs();
        let (digits, prefix) = match verb {
            'b' => (format!("{size:b}"), "0b"),
            'o' | 'O' => (format!("{size:o}"), "0"),
            'x' => (format!("{size:x}"), "0x"),
            'X' => (format!("{size:X}"), "0X"),
            _ => (size.to_string(), ""),
        };
        let sign = sign(number < 0, &self.flags);
        let least = match (self.flags.precision, self.flags.width) {
            (Some(0), _) if number == 0 => {
                return self.out.repeat(' ', self.flags.width.unwrap_or(0));
            }
            (Some(precision), _) => precision,
            (None, Some(width)) if self.flags.zero && !self.flags.minus => width - sign.len().min(width),
            _ => 0,
        };
        if least > super::TEXT_BYTES_MAX {
            return self.out.repeat('0', least);
        }
        let mut digits = format!("{}{digits}", "0".repeat(least.saturating_sub(digits.len())));
        if self.flags.sharp && !(verb == 'o' && digits.starts_with('0')) {
            digits.insert_str(0, prefix);
        }
        if verb == 'O' {
            digits.insert_str(0, "0o");
        }
        self.pad_with_spaces(&format!("{sign}{digits}"));
    }

    /// Pads a text that already has its leading zeros.
    fn pad_with_spaces(&mut self, text: &str) {
        let zero = std::mem::take(&mut self.flags.zero);
        self.pad(text);
        self.flags.zero = zero;
    }

    fn unicode(&mut self, number: i64, character: char) {
        let digits = format!("{number:X}");
        let least = self.flags.precision.unwrap_or(0).clamp(4, 64);
        let mut text = format!("U+{}{digits}", "0".repeat(least.saturating_sub(digits.len())));
        let shows = i64::from(u32::from(character)) == number && model::is_printable(character);
        if self.flags.sharp && shows {
            text.push_str(&format!(" '{character}'"));
        }
        self.pad_with_spaces(&text);
    }

    fn float(&mut self, number: f64, verb: char) {
        let flags = &self.flags;
        let sign = sign(number.is_sign_negative() && !number.is_nan(), flags);
        if number.is_nan() {
            return self.pad_with_spaces(&format!("{sign}NaN"));
        }
        if number.is_infinite() {
            let sign = if sign.is_empty() { "+" } else { sign };
            return self.pad_with_spaces(&format!("{sign}Inf"));
        }
        let mut digits = float::digits(number.abs(), verb, flags.precision);
        if flags.sharp && verb != 'b' {
            digits = float::with_point(&digits, verb, flags.precision);
        }
        let width = flags.width.unwrap_or(0);
        let missing = width.saturating_sub(sign.len() + digits.len());
        if flags.zero && !flags.minus && missing > 0 {
            self.out.push_str(sign);
            self.out.repeat('0', missing);
            self.out.push_str(&digits);
        } else {
            self.pad(&format!("{sign}{digits}"));
        }
    }
}

fn sign(is_negative: bool, flags: &VerbFlags) -> &'static str {
    match (is_negative, flags.plus, flags.space) {
        (true, _, _) => "-",
        (false, true, _) => "+",
        (false, false, true) => " ",
        (false, false, false) => "",
    }
}
