//! Puts the rows of all parts side by side, in the order of their labels.

use std::cmp::Ordering;
use std::sync::Arc;

use model::FloatHistogram;

use super::TablePiece;
use super::merge::PieceMerger;
use crate::error::QueryError;
use crate::exec::vector::{ABSENT, Cell, SeriesMeta, VectorRows, is_absent, no_cells};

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
        all.extend(if order == Ordering::Greater { second.next() } else { first.next() });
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
            self.meter.check_cells(table.rows.series.len(), steps)?;
            return Ok(std::mem::take(&mut table.rows));
        }
        let (rows, may_repeat) = sorted_rows(&mut pieces);
        let is_same = |a: &PieceRow, b: &PieceRow| may_repeat && a.series.labels == b.series.labels;
        let counts: Vec<usize> = rows.chunk_by(is_same).map(<[_]>::len).collect();
        self.meter.check_cells(counts.len(), steps)?;
        self.meter.charge(counts.len() * steps * size_of::<f64>())?;
        let mut vector = VectorRows::new(steps);
        vector.values.reserve_exact(counts.len() * steps);
        vector.series.reserve_exact(counts.len());
        let mut rows = rows
            .into_iter()
            .map(|PieceRow { series, piece, row }| (series, &pieces[piece as usize], row as usize));
        for (row, count) in counts.into_iter().enumerate() {
            let (series, piece, from) = rows.next().expect("the rows were counted");
            vector.series.push(series);
            if piece.table.rows.cells(from).is_none() {
                vector.values.resize(row * steps + piece.first, ABSENT);
                vector.values.extend_from_slice(piece.table.rows.row(from));
                vector.values.resize((row + 1) * steps, ABSENT);
            } else {
                vector.values.resize((row + 1) * steps, ABSENT);
                self.put_row(&mut vector, row, piece, from)?;
            }
            for (series, piece, from) in rows.by_ref().take(count - 1) {
                vector.series[row].drop_name |= series.drop_name;
                self.put_row(&mut vector, row, piece, from)?;
            }
        }
        if vector.has_histograms() {
            vector.histograms.resize(vector.series.len(), None);
        }
        Ok(vector)
    }

    /// Copies the samples of a piece's row into a row that may have samples of other pieces.
    fn put_row(
        &self,
        vector: &mut VectorRows,
        row: usize,
        TablePiece { first, table }: &TablePiece,
        from: usize,
    ) -> Result<(), QueryError> {
        for (step, value) in table.rows.row(from).iter().enumerate() {
            let histogram = table.rows.histogram(from, step);
            if is_absent(*value) && histogram.is_none() {
                continue;
            }
            if vector.has(row, first + step) {
                return Err(QueryError::same_labelset());
            }
            vector.row_mut(row)[first + step] = *value;
            if let Some(histogram) = histogram {
                self.put_histogram(vector, row, first + step, Arc::clone(histogram))?;
            }
        }
        Ok(())
    }

    /// Puts a histogram into a table that is being built.
    fn put_histogram(
        &self,
        vector: &mut VectorRows,
        row: usize,
        step: usize,
        histogram: Arc<FloatHistogram>,
    ) -> Result<(), QueryError> {
        if vector.histograms.len() <= row {
            vector.histograms.resize(row + 1, None);
        }
        if vector.histograms[row].is_none() {
            self.meter.charge(vector.steps * size_of::<Cell>())?;
        }
        vector.histograms[row].get_or_insert_with(|| no_cells(vector.steps))[step] = Some(histogram);
        Ok(())
    }
}
