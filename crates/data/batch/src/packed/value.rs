//! One value as a tag and a few bytes: its difference from a base.
//!
//! Most values are whole numbers or short decimals, whose digits a float spreads over eight bytes, and they change little from
//! one sample to the next. Tags repeat from target to target; the bytes of the differences do not.

use model::varint::{ByteCursor, ReadError};

/// The divisors of digits; the high three bits of a tag choose one.
const DIVISORS: [f64; 6] = [1.0, 1e1, 1e2, 1e3, 1e6, 1e9];
const DIVISOR_SHIFT: u32 = 5;
/// In place of a divisor: the number is the difference between the floats' bits.
const BITS: u8 = 6;
/// The low three bits of a tag: how many bytes its number takes.
const LENGTH_MASK: u8 = 0b111;
/// The number is subtracted, not added.
const NEGATIVE: u8 = 0b1000;
/// The number counts from the last difference of digits, not from zero: buckets of a histogram rise alike.
const RELATIVE: u8 = 0b1_0000;
/// The tag of a value that keeps its eight bytes.
const RAW: u8 = 0xff;
/// Digits below this are exact in a float, and two differences of them still fit into seven bytes.
const DIGITS_MAX: f64 = (1u64 << 52) as f64;

/// Packs or unpacks the values of one batch, in order. A value without a base has the base 0.
#[derive(Default)]
pub(super) struct ValueCodec {
    last_difference: i64,
}

impl ValueCodec {
    /// Appends the number of a value, and returns its tag.
    pub(super) fn pack(&mut self, value: f64, base: f64, numbers: &mut Vec<u8>) -> u8 {
        let bits_difference = value.to_bits().wrapping_sub(base.to_bits()) as i64;
        if bits_difference != 0
            && let Some((position, digits)) = as_decimal(value)
        {
            let difference = digits - digits_of(base, DIVISORS[usize::from(position)]).unwrap_or(0);
            let change = difference - std::mem::replace(&mut self.last_difference, difference);
            let tag = if length(change) < length(difference) {
                RELATIVE | push_number(change, numbers)
            } else {
                push_number(difference, numbers)
            };
            return position << DIVISOR_SHIFT | tag;
        }
        if length(bits_difference) <= LENGTH_MASK {
            return BITS << DIVISOR_SHIFT | push_number(bits_difference, numbers);
        }
        numbers.extend_from_slice(&value.to_le_bytes());
        RAW
    }

    /// Reads the number that a tag asks for, and returns the value. How many bytes it reads does not depend on the base.
    pub(super) fn unpack(
        &mut self,
        tag: u8,
        base: f64,
        numbers: &mut ByteCursor<'_>,
    ) -> Result<f64, ReadError> {
        if tag == RAW {
            return numbers.word().map(f64::from_bits);
        }
        let bytes = numbers.take(usize::from(tag & LENGTH_MASK))?;
        let number = bytes.iter().rev().fold(0, |number, byte| number << 8 | i64::from(*byte));
        let number = if tag & NEGATIVE == 0 { number } else { -number };
        if tag >> DIVISOR_SHIFT == BITS {
            return Ok(f64::from_bits(base.to_bits().wrapping_add_signed(number)));
        }
        let divisor = DIVISORS.get(usize::from(tag >> DIVISOR_SHIFT));
        let divisor = *divisor.ok_or_else(|| numbers.malformed("the tag of a value is unknown"))?;
        let from = if tag & RELATIVE == 0 { 0 } else { self.last_difference };
        self.last_difference = from.wrapping_add(number);
        Ok(digits_of(base, divisor).unwrap_or(0).wrapping_add(self.last_difference) as f64 / divisor)
    }
}

/// Returns a value times a divisor, rounded half away from zero; `None` where that is too large or no number.
fn digits_of(value: f64, divisor: f64) -> Option<i64> {
    let scaled = value * divisor;
    (scaled.abs() < DIGITS_MAX).then(|| (scaled + 0.5f64.copysign(scaled)) as i64)
}

/// Returns the first divisor, by its position, and the digits that give a value back bit for bit.
fn as_decimal(value: f64) -> Option<(u8, i64)> {
    (0..).zip(DIVISORS).find_map(|(position, divisor)| {
        let digits = digits_of(value, divisor)?;
        ((digits as f64 / divisor).to_bits() == value.to_bits()).then_some((position, digits))
    })
}

/// Returns how many bytes a number takes without its sign.
fn length(number: i64) -> u8 {
    8 - number.unsigned_abs().leading_zeros() as u8 / 8
}

/// Appends a number of at most seven bytes, and returns its sign and length as bits of a tag.
fn push_number(number: i64, numbers: &mut Vec<u8>) -> u8 {
    let end = numbers.len() + usize::from(length(number));
    numbers.extend_from_slice(&number.unsigned_abs().to_le_bytes());
    numbers.truncate(end);
    length(number) | if number < 0 { NEGATIVE } else { 0 }
}
