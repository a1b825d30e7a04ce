//! Puts the rows of all parts side by side, in the order of their labels.

use std::cmp::Ordering;

use super::TablePiece;
use super::merge::PieceMerger;
use crate::error::QueryError;
use crate::exec::label_ids::PREFETCHED_ROWS;
use crate::exec::vector::{SeriesMeta, VectorRow, VectorRows};

/// A row, and where its samples are.
struct PieceRow {
    series: SeriesMeta,
    piece: u32,
    row: u32,
}

/// Takes the rows out of the pieces and sorts them; equal ones keep the order of their pieces. Also returns whether any may be
/// equal. Comparing labels is most of a union, so pieces that are known to be sorted are only merged.
fn sorted_rows(pieces: &mut [TablePiece]) -> (Vec<PieceRow>, bool) {
    let mut may_repeat = false;
    let mut runs: Vec<Vec<PieceRow>> = Vec::with_capacity(pieces.len());
    for (piece, TablePiece { table, .. }) in (0..).zip(pieces) {
        let series = std::mem::take(&mut table.rows.series);
        let mut run: Vec<_> =
            series.into_iter().zip(0..).map(|(series, row)| PieceRow { series, piece, row }).collect();
        if !table.is_ascending {
            run.sort_by(|a, b| a.series.labels.cmp(&b.series.labels));
            may_repeat = true;
        }
        runs.push(run);
    }
    while runs.len() > 1 {
        let mut rest = runs.into_iter();
        let next = || Some(merged(rest.next()?, rest.next().unwrap_or_default(), &mut may_repeat));
        runs = std::iter::from_fn(next).collect();
    }
    (runs.pop().unwrap_or_default(), may_repeat)
}

/// Merges two sorted runs, and sets `has_equal` when they have a series in common.
fn merged(first: Vec<PieceRow>, second: Vec<PieceRow>, has_equal: &mut bool) -> Vec<PieceRow> {
    let mut all = Vec::with_capacity(first.len() + second.len());
    let mut first = first.into_iter();
    let mut second = second.into_iter();
    while let ([one, ..], [other, ..]) = (first.as_slice(), second.as_slice()) {
        let order = one.series.labels.cmp(&other.series.labels);
        *has_equal |= order == Ordering::Equal;
        let run = if order == Ordering::Greater { &mut second } else { &mut first };
        // Sets mostly differ early.
        run.as_slice().get(PREFETCHED_ROWS).inspect(|later| model::prefetch(later.series.labels.as_bytes()));
        all.extend(run.next());
    }
    all.extend(first.chain(second));
    all
}

impl PieceMerger<'_> {
    /// Puts rows of the same series together. Two samples of one series at one step come from two series whose labels
    /// became equal.
    pub(super) fn union(&self, mut pieces: Vec<TablePiece>) -> Result<VectorRows, QueryError> {
        let steps = self.steps;
        pieces.retain(|piece| !piece.table.rows.series.is_empty());
        if let [TablePiece { table, .. }] = pieces.as_mut_slice()
            && table.is_ascending
            && table.rows.steps == steps
        {
            return Ok(std::mem::take(&mut table.rows));
        }
        let (rows, may_repeat) = sorted_rows(&mut pieces);
        let mut vector = VectorRows::new(steps);
        self.meter.charge(rows.len() * size_of::<VectorRow>())?;
        vector.series.reserve_exact(rows.len());
        vector.rows.reserve_exact(rows.len());
        for PieceRow { series, piece, row } in rows {
            let TablePiece { first, table } = &mut pieces[piece as usize];
            let mut row = std::mem::take(&mut table.rows.rows[row as usize]);
            row.shift(*first);
            match vector.series.last_mut().zip(vector.rows.last_mut()) {
                Some((last, known)) if may_repeat && last.labels == series.labels => {
                    last.drop_name |= series.drop_name;
                    self.meter.charge(known.absorbing_bytes(&row))?;
                    known.absorb(row)?;
                }
                _ => vector.push(series, row),
            }
        }
        Ok(vector)
    }
}
