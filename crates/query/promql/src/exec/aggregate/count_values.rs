//! `count_values`: one series for each different value, sorted by labels, so that ties above do not depend on the steps.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use model::LabelSet;
use model::go_literal::quote_bytes;
use storage::MemoryReservation;

use super::{RowGroups, group_labels};
use crate::ast::AggregateExpr;
use crate::error::QueryError;
use crate::exec::meter::Meter;
use crate::exec::vector::{SeriesMeta, VectorRow, VectorRows, is_absent};

/// Counts the samples of each value in each group; `label` is the one that gets the value.
pub(super) fn evaluate(
    aggregate: &AggregateExpr,
    label: &[u8],
    input: &VectorRows,
    meter: &Meter<'_>,
) -> Result<VectorRows, QueryError> {
    let label = std::str::from_utf8(label)
        .ok()
        .filter(|label| !label.is_empty())
        .ok_or_else(|| QueryError::Execution(format!("invalid label name {}", quote_bytes(label))))?;
    // The value is put in before series are grouped: it hides a label of the same name, and `without` may drop it.
    let groups = RowGroups::new(input, &group_labels(aggregate).and_without([label]));
    let is_kept = !aggregate.without || group_labels(aggregate).keeps(label);
    let mut vector = VectorRows::new(input.steps);
    let mut known: HashMap<LabelSet, usize> = HashMap::new();
    let mut kept = meter.block_memory();
    let mut cells = 0;
    for (rows, series) in groups.rows.iter().zip(groups.series) {
        meter.check()?;
        // All NaNs print alike, zero and minus zero do not.
        let mut row_of: HashMap<u64, usize> = HashMap::new();
        let mut row_of_text: HashMap<String, usize> = HashMap::new();
        for row in rows {
            let row = &input.rows[*row as usize];
            for (step, value) in row.floats.iter() {
                let key = if value.is_nan() { f64::NAN.to_bits() } else { value.to_bits() };
                let index = match row_of.entry(key) {
                    Entry::Occupied(entry) => *entry.get(),
                    Entry::Vacant(entry) => {
                        let text = if is_kept { model::float::format_plain(*value) } else { String::new() };
                        *entry.insert(row_for(&mut vector, &mut known, &series, label, text, &mut kept)?)
                    }
                };
                cells += count(&mut vector.rows[index], step, &mut kept)?;
            }
            for (step, cell) in row.histograms() {
                let text = if is_kept { cell.to_string() } else { String::new() };
                let index = match row_of_text.entry(text) {
                    Entry::Occupied(entry) => *entry.get(),
                    Entry::Vacant(entry) => {
                        // The key, and its copy from which the labels are built.
                        kept.grow(2 * entry.key().len() as u64)?;
                        let text = entry.key().clone();
                        *entry.insert(row_for(&mut vector, &mut known, &series, label, text, &mut kept)?)
                    }
                };
                cells += count(&mut vector.rows[index], step, &mut kept)?;
            }
        }
        meter.check_cells(cells)?;
    }
    meter.keep_block(kept);
    Ok(vector.sorted())
}

/// Returns the row for a value of a group; values that are not kept share one. A new row is reserved in `kept`.
fn row_for(
    vector: &mut VectorRows,
    known: &mut HashMap<LabelSet, usize>,
    group: &SeriesMeta,
    label: &str,
    value: String,
    kept: &mut MemoryReservation,
) -> Result<usize, QueryError> {
    let mut labels = group.labels.to_builder();
    labels.set(label, value);
    match known.entry(labels.build()) {
        Entry::Occupied(entry) => Ok(*entry.get()),
        Entry::Vacant(entry) => {
            kept.grow((entry.key().as_bytes().len() + size_of::<VectorRow>()) as u64)?;
            vector.series.push(SeriesMeta { labels: entry.key().clone(), drop_name: group.drop_name });
            vector.rows.push(VectorRow::default());
            Ok(*entry.insert(vector.series.len() - 1))
        }
    }
}

/// Counts one more sample at a step, and returns how many steps the row stores in addition.
fn count(row: &mut VectorRow, step: usize, kept: &mut MemoryReservation) -> Result<usize, QueryError> {
    let bytes = row.floats.widening_bytes(step..step + 1);
    if bytes > 0 {
        kept.grow(bytes as u64)?;
    }
    let cell = row.floats.entry(step);
    *cell = if is_absent(*cell) { 1.0 } else { *cell + 1.0 };
    Ok(bytes / size_of::<f64>())
}
