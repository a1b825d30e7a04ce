//! The columns of labels. Each is dictionary-encoded, and each batch has dictionaries of its own.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use arrow_array::builder::StringBuilder;
use arrow_array::{ArrayRef, DictionaryArray, Int32Array};
use arrow_buffer::NullBufferBuilder;
use model::LabelSet;
use model::labels::METRIC_NAME;

use crate::batch::{Column, column};

/// The names of the other columns. They are reserved in tables that lack them too, so that a label always has the same column.
const RESERVED: [&str; 8] = ["time", "value", "histogram", "resolution_ms", "count", "sum", "min", "max"];

/// Consecutive rows of one series.
pub(crate) struct SeriesRun {
    pub(crate) labels: LabelSet,
    pub(crate) rows: usize,
}

/// Returns a column for each name, with null where a series lacks the label. `names` are sorted.
pub(crate) fn named_columns(names: &[String], runs: &[SeriesRun]) -> Vec<Column> {
    let mut columns = Vec::with_capacity(names.len());
    for name in names {
        let texts = runs.iter().map(|run| Some(run.labels.get(name)).filter(|text| !text.is_empty()));
        let (field, array) = column(&column_name(name, names), dictionary(runs, texts));
        columns.push((field.with_metadata([("label", name.as_str())]), array));
    }
    columns
}

/// Returns the columns `metric` and `labels`.
pub(crate) fn json_columns(runs: &[SeriesRun]) -> Vec<Column> {
    let objects: Vec<String> = runs.iter().map(|run| json_object(&run.labels)).collect();
    vec![
        column("metric", dictionary(runs, runs.iter().map(|run| Some(run.labels.metric_name())))),
        column("labels", dictionary(runs, objects.iter().map(|object| Some(object.as_str())))),
    ]
}

fn json_object(labels: &LabelSet) -> String {
    let others: BTreeMap<&str, &str> = labels.iter().filter(|(name, _)| *name != METRIC_NAME).collect();
    serde_json::to_string(&others).expect("all keys are text")
}

/// Returns the label's own name, or if that is reserved, the name with `label_` in front as often as it takes to be unique.
fn column_name(label: &str, names: &[String]) -> String {
    if !RESERVED.contains(&label) {
        return label.to_owned();
    }
    let mut name = format!("label_{label}");
    while names.binary_search(&name).is_ok() {
        name.insert_str(0, "label_");
    }
    name
}

/// Repeats the text of each run for its rows. A text is in the dictionary once, as pandas requires of categories.
fn dictionary<'a>(runs: &[SeriesRun], texts: impl Iterator<Item = Option<&'a str>>) -> ArrayRef {
    let rows = runs.iter().map(|run| run.rows).sum();
    let mut known: HashMap<&str, i32> = HashMap::new();
    let mut values = StringBuilder::new();
    let mut keys = Vec::with_capacity(rows);
    let mut nulls = NullBufferBuilder::new(rows);
    for (run, text) in runs.iter().zip(texts) {
        let mut key = 0;
        if let Some(text) = text {
            let next = i32::try_from(known.len()).expect("a batch has few rows");
            key = *known.entry(text).or_insert(next);
            if key == next {
                values.append_value(text);
            }
            nulls.append_n_non_nulls(run.rows);
        } else {
            nulls.append_n_nulls(run.rows);
        }
        keys.resize(keys.len() + run.rows, key);
    }
    Arc::new(DictionaryArray::new(Int32Array::new(keys.into(), nulls.finish()), Arc::new(values.finish())))
}
