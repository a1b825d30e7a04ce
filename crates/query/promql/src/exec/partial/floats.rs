//! The floats of one row in a frame: eight bytes each, or whole numbers as small differences.
//!
//! Counts, sizes and states are whole numbers that change little from step to step. As differences they take one to four
//! bytes, which leaves less to compress between clusters.

use model::varint::{ByteCursor, ReadError, push_signed};

/// Shorter rows are not worth the differences.
const DIFFERENCES_LEN_MIN: usize = 4;
/// Up to this size every whole number is a float.
const WHOLE_MAX: f64 = (1u64 << f64::MANTISSA_DIGITS) as f64;

/// How the floats of a row are written. The numbers are part of the frame's format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FloatForm {
    /// The bits of each, lowest byte first.
    Raw = 0,
    /// The first as a signed number, then each difference to the one before in one byte.
    Differences8 = 1,
    /// The same in two bytes, lowest first.
    Differences16 = 2,
    /// The same in four.
    Differences32 = 3,
}

impl FloatForm {
    /// Returns the form that the lowest two bits name.
    pub(super) fn from_code(code: u8) -> Self {
        [Self::Raw, Self::Differences8, Self::Differences16, Self::Differences32][usize::from(code & 0b11)]
    }

    /// Returns the smallest form that gives back every bit.
    pub(super) fn smallest(values: &[f64]) -> Self {
        let is_whole =
            |value: &f64| value.abs() < WHOLE_MAX && (*value as i64 as f64).to_bits() == value.to_bits();
        if values.len() < DIFFERENCES_LEN_MIN || !values.iter().all(is_whole) {
            return Self::Raw;
        }
        match differences(values).map(i64::unsigned_abs).max().unwrap_or(0) {
            ..0x80 => Self::Differences8,
            0x80..0x8000 => Self::Differences16,
            0x8000..0x8000_0000 => Self::Differences32,
            _ => Self::Raw,
        }
    }

    /// Appends values that fit this form.
    pub(super) fn write(self, values: &[f64], out: &mut Vec<u8>) {
        match self {
            Self::Raw => {
                let start = out.len();
                out.resize(start + size_of_val(values), 0);
                let (words, _) = out[start..].as_chunks_mut();
                words.iter_mut().zip(values).for_each(|(word, value)| *word = value.to_le_bytes());
            }
            Self::Differences8 => write_differences::<1>(values, out),
            Self::Differences16 => write_differences::<2>(values, out),
            Self::Differences32 => write_differences::<4>(values, out),
        }
    }

    /// Appends the `count` values that [`FloatForm::write`] wrote.
    pub(super) fn read(
        self,
        cursor: &mut ByteCursor<'_>,
        count: usize,
        out: &mut Vec<f64>,
    ) -> Result<(), ReadError> {
        match self {
            Self::Raw => {
                let (words, _) = cursor.take(count * size_of::<f64>())?.as_chunks();
                out.extend(words.iter().map(|word| f64::from_le_bytes(*word)));
                Ok(())
            }
            Self::Differences8 => {
                read_differences(cursor, count, out, |bytes| i8::from_le_bytes(bytes).into())
            }
            Self::Differences16 => {
                read_differences(cursor, count, out, |bytes| i16::from_le_bytes(bytes).into())
            }
            Self::Differences32 => {
                read_differences(cursor, count, out, |bytes| i32::from_le_bytes(bytes).into())
            }
        }
    }
}

fn differences(values: &[f64]) -> impl Iterator<Item = i64> {
    values.windows(2).map(|pair| (pair[1] - pair[0]) as i64)
}

fn write_differences<const WIDTH: usize>(values: &[f64], out: &mut Vec<u8>) {
    push_signed(out, values[0] as i64);
    let start = out.len();
    out.resize(start + (values.len() - 1) * WIDTH, 0);
    for (bytes, difference) in out[start..].as_chunks_mut::<WIDTH>().0.iter_mut().zip(differences(values)) {
        bytes.copy_from_slice(&difference.to_le_bytes()[..WIDTH]);
    }
}

fn read_differences<const WIDTH: usize>(
    cursor: &mut ByteCursor<'_>,
    count: usize,
    out: &mut Vec<f64>,
    difference: impl Fn([u8; WIDTH]) -> i64,
) -> Result<(), ReadError> {
    let rest = count.checked_sub(1).ok_or_else(|| cursor.malformed("differences in a row without floats"))?;
    let mut value = cursor.signed()?;
    let (differences, _) = cursor.take(rest * WIDTH)?.as_chunks();
    out.push(value as f64);
    out.extend(differences.iter().map(|bytes| {
        value = value.wrapping_add(difference(*bytes));
        value as f64
    }));
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn check(values: &[f64]) -> FloatForm {
        let form = FloatForm::smallest(values);
        let mut bytes = Vec::new();
        form.write(values, &mut bytes);
        let mut cursor = ByteCursor::new(&bytes);
        let mut read = Vec::new();
        FloatForm::from_code(form as u8)
            .read(&mut cursor, values.len(), &mut read)
            .expect("it was just written");
        let bits = |values: &[f64]| values.iter().map(|value| value.to_bits()).collect::<Vec<_>>();
        assert_eq!((bits(&read), cursor.remaining()), (bits(values), 0), "{values:?}");
        form
    }

    #[test]
    fn whole_numbers_take_the_width_of_their_largest_difference() {
        for (last, form) in [
            (-127.0, FloatForm::Differences8),
            (128.0, FloatForm::Differences16),
            (32_768.0, FloatForm::Differences32),
            (2_147_483_648.0, FloatForm::Raw),
            (0.5, FloatForm::Raw),
            (-0.0, FloatForm::Raw),
            (f64::NAN, FloatForm::Raw),
            (f64::INFINITY, FloatForm::Raw),
        ] {
            assert_eq!(check(&[0.0, 1.0, 0.0, last]), form, "{last}");
        }
        assert_eq!(check(&[WHOLE_MAX - 1.0; 4]), FloatForm::Differences8);
        assert_eq!(check(&[i64::MAX as f64; 4]), FloatForm::Raw);
    }

    proptest! {
        #[test]
        fn every_bit_comes_back(first: i64, shift in 0..64u32, steps: Vec<i32>, narrow in 0..32u32) {
            let value = |step: &i32| (first >> shift).wrapping_add(i64::from(step >> narrow)) as f64;
            check(&steps.iter().map(value).collect::<Vec<_>>());
        }
    }
}
