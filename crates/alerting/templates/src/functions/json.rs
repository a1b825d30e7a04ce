//! Values as Go's `encoding/json` writes them: keys in order, and `<`, `>` and `&` escaped.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use model::float::format_plain;

use crate::format::{LimitedText, TextTooLong};
use crate::value::TemplateValue;

/// Why a value cannot be written as JSON.
#[derive(Debug, thiserror::Error)]
pub(super) enum JsonError {
    #[error("json: unsupported value: {}", format_plain(*.0))]
    NotFinite(f64),
    #[error(transparent)]
    TooLong(#[from] TextTooLong),
}

pub(super) fn write(value: &TemplateValue) -> Result<String, JsonError> {
    let mut out = LimitedText::default();
    push(&mut out, value)?;
    Ok(out.finish()?)
}

fn push(out: &mut LimitedText, value: &TemplateValue) -> Result<(), JsonError> {
    if out.is_full() {
        return Ok(());
    }
    match value {
        TemplateValue::Nil => out.push_str("null"),
        TemplateValue::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
        TemplateValue::Int(number) | TemplateValue::Named(number, _) => out.push_str(&number.to_string()),
        TemplateValue::Duration(duration) => out.push_str(&duration.0.to_string()),
        TemplateValue::Float(number) => out.push_str(&float(*number)?),
        TemplateValue::String(text) | TemplateValue::Safe(_, text) => push_string(out, text),
        TemplateValue::Time(time) => push_string(out, &time.format("2006-01-02T15:04:05.999999999Z07:00")),
        _ if let Some(bytes) = value.as_bytes() => push_string(out, &BASE64_STANDARD.encode(&bytes)),
        TemplateValue::Record(_) if value.type_name() == crate::time::LOCATION.name => out.push_str("{}"),
        TemplateValue::List(list) => {
            out.push('[');
            for (number, item) in list.iter().enumerate() {
                separate(out, number);
                push(out, item)?;
            }
            out.push(']');
        }
        TemplateValue::Map(map) => {
            push_members(out, map.iter().map(|(name, value)| (name.as_str(), value)))?;
        }
        TemplateValue::Record(record) => {
            let names = record.kind().json.iter().copied().map(Some).chain(std::iter::repeat(None));
            let members = record.iter().zip(names);
            push_members(out, members.map(|((name, value), json)| (json.unwrap_or(name), value)))?;
        }
    }
    Ok(())
}

fn push_members<'v>(
    out: &mut LimitedText,
    members: impl Iterator<Item = (&'v str, &'v TemplateValue)>,
) -> Result<(), JsonError> {
    out.push('{');
    for (number, (name, value)) in members.enumerate() {
        separate(out, number);
        push_string(out, name);
        out.push(':');
        push(out, value)?;
    }
    out.push('}');
    Ok(())
}

fn separate(out: &mut LimitedText, number: usize) {
    if number > 0 {
        out.push(',');
    }
}

fn push_string(out: &mut LimitedText, text: &str) {
    out.push('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            '\0'..' ' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
                out.push_str(&format!("\\u{:04x}", u32::from(c)));
            }
            _ => out.push(c),
        }
    }
    out.push('"');
}

/// Returns the shortest digits, with an exponent only for very small or large numbers.
fn float(number: f64) -> Result<String, JsonError> {
    if !number.is_finite() {
        return Err(JsonError::NotFinite(number));
    }
    if number == 0.0 || (1e-6..1e21).contains(&number.abs()) {
        return Ok(format_plain(number));
    }
    let text = format!("{number:e}");
    Ok(if text.contains("e-") { text } else { text.replace('e', "e+") })
}
