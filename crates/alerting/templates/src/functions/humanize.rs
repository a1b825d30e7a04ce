//! Numbers and times for people: `humanize` and its relatives.

use model::float::{format_general, format_general_digits};

use super::{CallResult, FunctionArguments};
use crate::time::ZonedTime;
use crate::value::TemplateValue;

const SMALL: [&str; 8] = ["m", "u", "n", "p", "f", "a", "z", "y"];

/// Why a value cannot be used as a number or a time.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConversionError {
    #[error("strconv.ParseFloat: parsing {}: {cause}", crate::format::quote(.text))]
    Text { text: String, cause: &'static str },
    #[error("can't convert <nil> to float")]
    Nil,
    #[error("can't convert {0} to float")]
    Type(&'static str),
    #[error("{} cannot be represented as a nanoseconds timestamp since it overflows int64", format_general(*.0))]
    TimeOverflow(f64),
}

/// Returns a number, a text that reads as one, or the seconds of a duration.
pub(super) fn number(value: &TemplateValue) -> Result<f64, ConversionError> {
    match value {
        TemplateValue::Float(number) => Ok(*number),
        TemplateValue::Int(number) => Ok(*number as f64),
        TemplateValue::Duration(duration) => Ok(duration.seconds()),
        TemplateValue::String(text) => crate::syntax::read_float(text)
            .map_err(|cause| ConversionError::Text { text: text.to_string(), cause }),
        TemplateValue::Nil => Err(ConversionError::Nil),
        other => Err(ConversionError::Type(other.type_name())),
    }
}

fn digits(number: f64) -> String {
    format_general_digits(number, 4)
}

/// Divides by a unit until less than one is left, and adds the name of its power.
fn large(mut number: f64, unit: f64, names: [&str; 8]) -> String {
    let mut power = "";
    for name in names {
        if number.abs() < unit {
            break;
        }
        power = name;
        number /= unit;
    }
    format!("{}{power}", digits(number))
}

fn small(mut number: f64) -> String {
    let mut power = "";
    for name in SMALL {
        if number.abs() >= 1.0 {
            break;
        }
        power = name;
        number *= 1000.0;
    }
    format!("{}{power}", digits(number))
}

pub(super) fn humanize(args: &FunctionArguments<'_>) -> CallResult {
    let number = number(args.value(0))?;
    Ok(if number == 0.0 || !number.is_finite() {
        digits(number)
    } else if number.abs() >= 1.0 {
        large(number, 1000.0, ["k", "M", "G", "T", "P", "E", "Z", "Y"])
    } else {
        small(number)
    }
    .into())
}

pub(super) fn humanize1024(args: &FunctionArguments<'_>) -> CallResult {
    let number = number(args.value(0))?;
    Ok(if number.abs() <= 1.0 || !number.is_finite() {
        digits(number)
    } else {
        large(number, 1024.0, ["ki", "Mi", "Gi", "Ti", "Pi", "Ei", "Zi", "Yi"])
    }
    .into())
}

pub(super) fn humanize_percentage(args: &FunctionArguments<'_>) -> CallResult {
    Ok(format!("{}%", digits(number(args.value(0))? * 100.0)).into())
}

pub(super) fn humanize_duration(args: &FunctionArguments<'_>) -> CallResult {
    let number = number(args.value(0))?;
    if !number.is_finite() {
        return Ok(digits(number).into());
    }
    if number.abs() < 1.0 {
        let text = if number == 0.0 { digits(number) } else { small(number) };
        return Ok(format!("{text}s").into());
    }
    let sign = if number < 0.0 { "-" } else { "" };
    let whole = number.abs() as i64;
    let days = whole / 86_400;
    let hours = whole / 3600 % 24;
    let minutes = whole / 60 % 60;
    let seconds = whole % 60;
    Ok(if days > 0 {
        format!("{sign}{days}d {hours}h {minutes}m {seconds}s")
    } else if hours > 0 {
        format!("{sign}{hours}h {minutes}m {seconds}s")
    } else if minutes > 0 {
        format!("{sign}{minutes}m {seconds}s")
    } else {
        format!("{sign}{}s", digits(number.abs()))
    }
    .into())
}

/// Returns the time this many seconds after the Unix epoch, to the millisecond.
fn time_of(seconds: f64) -> Result<ZonedTime, ConversionError> {
    let nanos = seconds * 1e9;
    if !(i64::MIN as f64..=i64::MAX as f64).contains(&nanos) {
        return Err(ConversionError::TimeOverflow(seconds));
    }
    Ok(ZonedTime::from_unix_ms(nanos as i64 / 1_000_000))
}

pub(super) fn humanize_timestamp(args: &FunctionArguments<'_>) -> CallResult {
    let number = number(args.value(0))?;
    Ok(if number.is_finite() { time_of(number)?.to_string() } else { digits(number) }.into())
}

pub(super) fn to_time(args: &FunctionArguments<'_>) -> CallResult {
    let number = number(args.value(0))?;
    if !number.is_finite() {
        return Err("value is NaN or Inf".into());
    }
    Ok(TemplateValue::Time(time_of(number)?))
}
