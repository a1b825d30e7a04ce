//! `label_replace` and `label_join`: labels only, samples stay.

use std::collections::HashMap;

use model::go_literal::quote_bytes;
use model::labels::METRIC_NAME;
use model::{LabelSet, Regexp};

use crate::error::QueryError;
use crate::exec::meter::Meter;
use crate::exec::vector::VectorRows;

fn label_name<'a>(bytes: &'a [u8], role: &str, function: &str) -> Result<&'a str, QueryError> {
    match std::str::from_utf8(bytes) {
        Ok(name) if !name.is_empty() => Ok(name),
        _ => {
            let text = String::from_utf8_lossy(bytes);
            Err(QueryError::Execution(format!("invalid {role} label name in {function}(): {text}")))
        }
    }
}

fn utf8<'a>(bytes: &'a [u8], function: &str) -> Result<&'a str, QueryError> {
    std::str::from_utf8(bytes).map_err(|_| {
        QueryError::Execution(format!("{function}() needs UTF-8 texts, got {}", quote_bytes(bytes)))
    })
}

/// Evaluates `label_replace`, given its texts: the label to set, the template, the source label and the pattern.
pub(in super::super) fn replace(
    mut vector: VectorRows,
    texts: &[Box<[u8]>],
    meter: &Meter<'_>,
) -> Result<VectorRows, QueryError> {
    const NAME: &str = "label_replace";
    let pattern = utf8(&texts[3], NAME)?;
    let regexp = Regexp::new(pattern).map_err(|_| {
        QueryError::Execution(format!("invalid regular expression in label_replace(): {pattern}"))
    })?;
    let target = label_name(&texts[0], "destination", NAME)?;
    let template = utf8(&texts[1], NAME)?;
    let source = utf8(&texts[2], NAME)?;
    note_overwritten(&vector, target, meter);
    let mut expanded: HashMap<String, Option<String>> = HashMap::new();
    for series in &mut vector.series {
        let value = series.labels.get(source);
        let replacement = match expanded.get(value) {
            Some(known) => known.clone(),
            None => {
                let found = regexp.captures(value);
                let bytes = found.as_ref().map_or(0, |found| found.expanded_bytes(template));
                meter.charge(value.len() + bytes)?;
                let replacement = found.map(|found| found.expand(template));
                expanded.insert(value.to_owned(), replacement.clone());
                replacement
            }
        };
        if let Some(replacement) = replacement {
            reserve_label(&series.labels, target, replacement.len(), meter)?;
            series.labels = with_label(&series.labels, target, replacement);
            series.drop_name &= target != METRIC_NAME;
        }
    }
    vector.join_equal(meter)?;
    Ok(vector)
}

/// Evaluates `label_join`, given its texts: the label to set, the separator and the source labels.
pub(in super::super) fn join(
    mut vector: VectorRows,
    texts: &[Box<[u8]>],
    meter: &Meter<'_>,
) -> Result<VectorRows, QueryError> {
    const NAME: &str = "label_join";
    let separator = utf8(&texts[1], NAME)?;
    let mut sources = Vec::new();
    for text in &texts[2..] {
        sources.push(label_name(text, "source", NAME)?);
    }
    let target = label_name(&texts[0], "destination", NAME)?;
    note_overwritten(&vector, target, meter);
    for series in &mut vector.series {
        let values: Vec<&str> = sources.iter().map(|source| series.labels.get(source)).collect();
        let separators_bytes = separator.len() * values.len().saturating_sub(1);
        let values_bytes: usize = values.iter().map(|value| value.len()).sum();
        reserve_label(&series.labels, target, values_bytes + separators_bytes, meter)?;
        series.labels = with_label(&series.labels, target, values.join(separator));
        series.drop_name &= target != METRIC_NAME;
    }
    vector.join_equal(meter)?;
    Ok(vector)
}

/// Reserves the bytes of a label set with one more label: texts in a query can be long, and series many.
fn reserve_label(
    labels: &LabelSet,
    name: &str,
    value_bytes: usize,
    meter: &Meter<'_>,
) -> Result<(), QueryError> {
    meter.check()?;
    meter.charge(labels.as_bytes().len() + name.len() + value_bytes)
}

fn with_label(labels: &LabelSet, name: &str, value: String) -> LabelSet {
    let mut builder = labels.to_builder();
    builder.set(name, value);
    builder.build()
}

/// Series that differ in a label may become equal when it is written.
fn note_overwritten(vector: &VectorRows, label: &str, meter: &Meter<'_>) {
    if vector.series.iter().any(|series| !series.labels.get(label).is_empty()) {
        meter.note_unmergeable();
    }
}
