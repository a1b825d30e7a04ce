//! The digits of floats under the verbs of `printf`. Signs, infinities and padding are the printer's.

use model::float::{format_general, format_general_digits};

/// No float has more digits after its point; all beyond are zeros.
const DIGITS_MAX: usize = 1100;

/// Returns the text of a float that is finite and not negative.
pub(super) fn digits(number: f64, verb: char, precision: Option<usize>) -> String {
    match verb {
        'b' => binary(number),
        'x' => hexadecimal(number, precision),
        'X' => hexadecimal(number, precision).to_uppercase(),
        'e' => exponential(number, precision.unwrap_or(6)),
        'E' => exponential(number, precision.unwrap_or(6)).to_uppercase(),
        'f' | 'F' => {
            let precision = precision.unwrap_or(6);
            let displayed = precision.min(DIGITS_MAX);
            format!("{number:.displayed$}{}", "0".repeat(precision - displayed))
        }
        _ => {
            let text = match precision {
                None => format_general(number),
                Some(precision) => format_general_digits(number, precision.clamp(1, DIGITS_MAX)),
            };
            if verb == 'G' { text.to_uppercase() } else { text }
        }
    }
}

fn exponential(number: f64, precision: usize) -> String {
    let displayed = precision.min(DIGITS_MAX);
    let text = format!("{number:.displayed$e}");
    let (mantissa, exponent) = text.split_once('e').expect("the format has an exponent");
    let (sign, exponent) = exponent.strip_prefix('-').map_or(('+', exponent), |exponent| ('-', exponent));
    format!("{mantissa}{}e{sign}{exponent:0>2}", "0".repeat(precision - displayed))
}

/// Returns a float's whole mantissa and the exponent of two.
fn parts(number: f64) -> (u64, i32) {
    let bits = number.to_bits();
    let fraction = bits & ((1 << 52) - 1);
    match (bits >> 52) as i32 & 0x7ff {
        0 => (fraction, -1074),
        exponent => (fraction | 1 << 52, exponent - 1075),
    }
}

fn binary(number: f64) -> String {
    let (mantissa, exponent) = parts(number);
    format!("{mantissa}p{exponent:+}")
}

/// Returns one digit before the point, the others after it, and the exponent of two: `0x1.8p+01`.
fn hexadecimal(number: f64, precision: Option<usize>) -> String {
    let (mut mantissa, mut exponent) = parts(number);
    if mantissa == 0 {
        exponent = 0;
    } else {
        let shift = mantissa.leading_zeros() as i32 - 11;
        mantissa <<= shift;
        exponent += 52 - shift;
    }
    let kept = precision.filter(|precision| *precision < 13);
    if let Some(kept) = kept {
        let dropped = 4 * (13 - kept as u32);
        let half = 1u64 << (dropped - 1);
        let is_odd = mantissa >> dropped & 1;
        mantissa = (mantissa + half - 1 + is_odd) >> dropped << dropped;
        if mantissa >> 53 > 0 {
            mantissa >>= 1;
            exponent += 1;
        }
    }
    let digits = format!("{:013x}", mantissa & ((1 << 52) - 1));
    let fraction = match precision {
        None => digits.trim_end_matches('0').to_owned(),
        Some(precision) => {
            let zeros = precision.saturating_sub(13).min(super::TEXT_BYTES_MAX);
            format!("{}{}", &digits[..precision.min(13)], "0".repeat(zeros))
        }
    };
    let point = if fraction.is_empty() { "" } else { "." };
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("0x{}{point}{fraction}p{sign}{:02}", mantissa >> 52, exponent.abs())
}

/// Adds the point and the zeros that the flag `#` keeps.
pub(super) fn with_point(text: &str, verb: char, precision: Option<usize>) -> String {
    let is_hexadecimal = "xX".contains(verb);
    let exponent = if is_hexadecimal { text.find(['p', 'P']) } else { text.find(['e', 'E']) };
    let (mantissa, tail) = text.split_at(exponent.unwrap_or(text.len()));
    let wanted = if "vgGx".contains(verb) { precision.unwrap_or(6) } else { 0 };
    let body = if is_hexadecimal { &mantissa[2..] } else { mantissa };
    let significant = body.trim_start_matches(['0', '.']).chars().filter(|c| *c != '.').count();
    // Go counts the `x` of `0x` too.
    let displayed = if mantissa == "0" { 1 } else { significant + usize::from(is_hexadecimal) };
    let point = if mantissa.contains('.') { "" } else { "." };
    let zeros = wanted.saturating_sub(displayed).min(super::TEXT_BYTES_MAX);
    format!("{mantissa}{point}{}{tail}", "0".repeat(zeros))
}
