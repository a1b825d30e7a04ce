//! The pairs of each row, which are most of an open block's memory: about a byte and a half for each label.
//!
//! A row's pairs ascend, so each is kept as its distance from the one before. The code of a distance begins with its length
//! and is big endian, so two rows compare as their bytes do.

use std::cmp::Ordering;
use std::ops::Range;

use crate::error::IndexError;

/// The first bits of a code of two, three and five bytes.
const TWO_BYTES: u8 = 0b1000_0000;
const THREE_BYTES: u8 = 0b1100_0000;
const FIVE_BYTES: u8 = 0b1110_0000;

/// The pairs of all rows.
#[derive(Default)]
pub(super) struct RowPairs {
    /// Where each row ends in `codes`.
    ends: Vec<u32>,
    codes: Vec<u8>,
}

/// Takes a pair and a run of rows that have it.
pub(super) type RunVisitor<'a> = &'a mut dyn FnMut(u32, Range<u32>);

impl RowPairs {
    /// Inverts postings. `visit_runs` is called twice, and visits all runs by ascending pairs.
    ///
    /// # Errors
    /// Those of `visit_runs`; also fails when the codes take more than 4 GiB.
    pub(super) fn invert(
        rows: u32,
        visit_runs: impl Fn(RunVisitor<'_>) -> Result<(), IndexError>,
    ) -> Result<Self, IndexError> {
        let mut last_pairs = vec![0; rows as usize];
        let mut ends = vec![0u32; rows as usize];
        visit_runs(&mut |pair, run| {
            for row in run.map(|row| row as usize) {
                let distance = pair - std::mem::replace(&mut last_pairs[row], pair);
                ends[row] = ends[row].saturating_add(code_len(distance) as u32);
            }
        })?;
        // Each row begins empty, and grows to its length below.
        let mut total = 0u32;
        for end in &mut ends {
            let length = std::mem::replace(end, total);
            total = total.saturating_add(length);
            if total == u32::MAX {
                return Err(IndexError::LabelsTooLarge);
            }
        }
        let mut codes = vec![0; total as usize];
        last_pairs.fill(0);
        visit_runs(&mut |pair, run| {
            for row in run.map(|row| row as usize) {
                let distance = pair - std::mem::replace(&mut last_pairs[row], pair);
                write_code(distance, &mut codes[ends[row] as usize..]);
                ends[row] += code_len(distance) as u32;
            }
        })?;
        Ok(Self { ends, codes })
    }

    /// Iterates over the pairs of a row, ascending.
    pub(super) fn for_row(&self, row: u32) -> impl Iterator<Item = u32> {
        let mut rest = self.codes_of(row);
        let mut pair = 0;
        std::iter::from_fn(move || {
            pair += read_code(&mut rest)?;
            Some(pair)
        })
    }

    /// Orders two rows by their pairs.
    pub(super) fn compare(&self, a: u32, b: u32) -> Ordering {
        self.codes_of(a).cmp(self.codes_of(b))
    }

    /// Sorts rows by their pairs. The first eight bytes of their codes decide most comparisons, and are compared as a number.
    pub(super) fn sort(&self, rows: &mut [u32]) {
        let keyed = |row: &u32| {
            let mut start = [0; 8];
            start.iter_mut().zip(self.codes_of(*row)).for_each(|(byte, code)| *byte = *code);
            (u64::from_be_bytes(start), *row)
        };
        let mut keyed: Vec<(u64, u32)> = rows.iter().map(keyed).collect();
        keyed.sort_unstable_by(|a, b| a.0.cmp(&b.0).then_with(|| self.compare(a.1, b.1)));
        rows.iter_mut().zip(keyed).for_each(|(row, (_, sorted))| *row = sorted);
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of_val(&*self.ends) + self.codes.len()
    }

    fn codes_of(&self, row: u32) -> &[u8] {
        let row = row as usize;
        let start = row.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.codes[start as usize..self.ends[row] as usize]
    }
}

fn code_len(distance: u32) -> usize {
    match distance {
        0..0x80 => 1,
        0x80..0x4000 => 2,
        0x4000..0x20_0000 => 3,
        _ => 5,
    }
}

fn write_code(distance: u32, out: &mut [u8]) {
    let [a, b, c, d] = distance.to_be_bytes();
    match code_len(distance) {
        1 => out[0] = d,
        2 => out[..2].copy_from_slice(&[TWO_BYTES | c, d]),
        3 => out[..3].copy_from_slice(&[THREE_BYTES | b, c, d]),
        _ => out[..5].copy_from_slice(&[FIVE_BYTES, a, b, c, d]),
    }
}

/// Returns the first distance and moves past it; `None` at the end.
fn read_code(codes: &mut &[u8]) -> Option<u32> {
    let (bytes, rest) = match **codes {
        [d @ ..TWO_BYTES, ref rest @ ..] => ([0, 0, 0, d], rest),
        [c @ ..THREE_BYTES, d, ref rest @ ..] => ([0, 0, c - TWO_BYTES, d], rest),
        [b @ ..FIVE_BYTES, c, d, ref rest @ ..] => ([0, b - THREE_BYTES, c, d], rest),
        [_, a, b, c, d, ref rest @ ..] => ([a, b, c, d], rest),
        _ => return None,
    };
    *codes = rest;
    Some(u32::from_be_bytes(bytes))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    /// Pairs whose distances lie on both sides of each border between lengths of codes.
    fn pair() -> impl Strategy<Value = u32> {
        let borders = prop::sample::select(vec![2, 0x80, 0x4000, 0x20_0000, u32::MAX - 2]);
        (borders, 0..4u32).prop_map(|(border, more)| border - 2 + more)
    }

    proptest! {
        #[test]
        fn rows_keep_their_pairs_and_their_order(
            rows in prop::collection::vec(prop::collection::btree_set(pair(), 0..4), 0..12)
        ) {
            let postings: BTreeSet<(u32, u32)> =
                (0..).zip(&rows).flat_map(|(row, pairs)| pairs.iter().map(move |pair| (*pair, row))).collect();
            let visit_runs = |visit: RunVisitor<'_>| {
                postings.iter().for_each(|(pair, row)| visit(*pair, *row..*row + 1));
                Ok(())
            };
            let inverted = RowPairs::invert(rows.len() as u32, visit_runs).expect("they are few");
            for (row, pairs) in (0..).zip(&rows) {
                prop_assert_eq!(&inverted.for_row(row).collect::<BTreeSet<_>>(), pairs);
                for (other, others) in (0..).zip(&rows) {
                    prop_assert_eq!(inverted.compare(row, other), pairs.cmp(others));
                }
            }
            let mut order: Vec<u32> = (0..rows.len() as u32).collect();
            inverted.sort(&mut order);
            let mut sorted: Vec<_> = rows.iter().collect();
            sorted.sort();
            prop_assert_eq!(order.iter().map(|row| &rows[*row as usize]).collect::<Vec<_>>(), sorted);
        }
    }
}
