//! Matchers against the index.

use std::ops::Range;

use model::{MatchOp, Matcher};
use roaring::RoaringBitmap;

use super::LabelIndex;
use crate::error::IndexError;

/// Up to this many rows are checked one by one against matchers, instead of reading the matchers' postings.
const FEW_ROWS_MAX: usize = 256;

/// Which values of a matcher's label are looked for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WantedValues {
    /// The values that satisfy the matcher.
    Accepted,
    /// The values that do not satisfy it.
    Refused,
}

impl LabelIndex {
    /// Returns the rows that satisfy all matchers; without matchers every row.
    ///
    /// A matcher that the empty string satisfies removes the rows whose value it refuses, any other keeps the rows whose
    /// value it accepts; so absent labels need no list of their own. Matchers that keep come first, to leave little to do.
    ///
    /// # Errors
    /// The error names the label when postings are damaged.
    pub(crate) fn select(&self, matchers: &[Matcher]) -> Result<RoaringBitmap, IndexError> {
        if let Some(few) = self.few_rows(matchers) {
            let matches = |row: &u32| matchers.iter().all(|m| m.matches(self.value_of_row(*row, &m.name)));
            return Ok(few.into_iter().filter(matches).collect());
        }
        let (remove, keep): (Vec<&Matcher>, Vec<&Matcher>) = matchers.iter().partition(|m| m.matches_empty());
        let mut rows: Option<RoaringBitmap> = None;
        for matcher in keep {
            let matching = self.union(matcher, WantedValues::Accepted)?;
            let narrowed = match rows {
                Some(rows) => rows & matching,
                None => matching,
            };
            if narrowed.is_empty() {
                return Ok(narrowed);
            }
            rows = Some(narrowed);
        }
        let mut rows = rows.unwrap_or_else(|| self.all_rows());
        for matcher in remove {
            rows -= self.union(matcher, WantedValues::Refused)?;
        }
        Ok(rows)
    }

    /// Returns the rows of a label that one of the matchers asks for and few rows have, if there is such a label.
    pub(crate) fn few_rows(&self, matchers: &[Matcher]) -> Option<Vec<u32>> {
        let mut equal = matchers.iter().filter(|m| m.op == MatchOp::Equal && !m.matches_empty());
        equal.find_map(|matcher| {
            let Some(pair) = self.find(&self.pairs_of(&matcher.name), &matcher.value) else {
                return Some(Vec::new());
            };
            if self.run_count(pair)? > FEW_ROWS_MAX as u64 {
                return None;
            }
            let mut rows = Vec::new();
            self.for_each_run(pair, |run| rows.extend(run.take(FEW_ROWS_MAX + 1 - rows.len()))).ok()?;
            (rows.len() <= FEW_ROWS_MAX).then_some(rows)
        })
    }

    /// Returns the value that a row has for a label name, or `""`.
    fn value_of_row(&self, row: u32, name: &str) -> &str {
        self.pair_of_row(row, &self.pairs_of(name)).map_or("", |pair| self.value(pair))
    }

    /// Returns every row.
    pub(crate) fn all_rows(&self) -> RoaringBitmap {
        let mut rows = RoaringBitmap::new();
        rows.insert_range(0..self.rows());
        rows
    }

    /// Returns the rows whose value of the matcher's label is one of those that are wanted; the label is present there.
    fn union(&self, matcher: &Matcher, wanted: WantedValues) -> Result<RoaringBitmap, IndexError> {
        let Some(entry) = self.entry(&matcher.name) else { return Ok(RoaringBitmap::new()) };
        // The runs of many values come in no order, and each insertion into a compressed bitmap would move its later rows.
        let mut bits = vec![0u8; self.rows().div_ceil(8) as usize];
        let is_wanted = |pair: &u32| matcher.matches(self.value(*pair)) == (wanted == WantedValues::Accepted);
        let mut add = |pair: u32| {
            let read = self.for_each_run(pair, |run| {
                run.for_each(|row| bits[row as usize / 8] |= 1 << (row % 8));
            });
            read.map_err(|source| IndexError::SelectLabel {
                name: matcher.name.to_string(),
                source: Box::new(source),
            })
        };
        // A matcher knows literals and a prefix of its positive form only.
        let positive = (wanted == WantedValues::Accepted) != matcher.is_negative();
        match matcher.literal_values() {
            Some(mut literals) if positive => {
                literals.sort_unstable();
                literals.dedup();
                let found = literals.iter().filter_map(|value| self.find(&entry.pairs, value));
                found.filter(is_wanted).try_for_each(add)?;
            }
            _ => {
                let prefix = if positive { matcher.literal_prefix() } else { "" };
                self.with_prefix(&entry.pairs, prefix).filter(is_wanted).try_for_each(&mut add)?;
            }
        }
        Ok(RoaringBitmap::from_lsb0_bytes(0, &bits))
    }

    /// Finds the pair with exactly this value.
    fn find(&self, pairs: &Range<u32>, value: &str) -> Option<u32> {
        let pair = self.first_at_least(pairs, value);
        (pair < pairs.end && self.value(pair) == value).then_some(pair)
    }

    /// Returns the pairs whose value begins with a prefix.
    fn with_prefix(&self, pairs: &Range<u32>, prefix: &str) -> impl Iterator<Item = u32> {
        (self.first_at_least(pairs, prefix)..pairs.end)
            .take_while(move |pair| self.value(*pair).starts_with(prefix))
    }

    /// Returns the first pair with this value or a later one, or the range's end.
    fn first_at_least(&self, pairs: &Range<u32>, value: &str) -> u32 {
        let mut low = pairs.start;
        let mut high = pairs.end;
        while low < high {
            let middle = low + (high - low) / 2;
            if self.value(middle) < value {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }
}
