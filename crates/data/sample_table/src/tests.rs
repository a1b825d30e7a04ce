//! Tables are written, and read back with the libraries' readers.

use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::types::{Int32Type, TimestampMillisecondType};
use arrow_array::{RecordBatch, StringArray};
use arrow_ipc::reader::StreamReader;
use bytes::Bytes;
use model::histogram::HistogramSpan;
use model::{FloatHistogram, LabelSet, TimestampMs};
use parquet::file::reader::{FileReader as _, SerializedFileReader};

use crate::*;

fn writer(layout: TableLayout, format: TableFormat) -> TableWriter {
    TableWriter::new(layout, format, TableMetadata::new()).unwrap()
}

fn read(bytes: &[u8]) -> Vec<RecordBatch> {
    StreamReader::try_new(bytes, None).unwrap().map(Result::unwrap).collect()
}

fn texts(batch: &RecordBatch, name: &str) -> Vec<Option<String>> {
    let column = batch[name].as_dictionary::<Int32Type>().downcast_dict::<StringArray>().unwrap();
    column.into_iter().map(|text| text.map(str::to_owned)).collect()
}

fn histogram_row(buckets: u32) -> TableRow {
    let histogram = FloatHistogram {
        count: f64::from(buckets),
        positive_spans: vec![HistogramSpan { offset: 0, length: buckets }],
        positive_buckets: vec![1.0; buckets as usize],
        ..FloatHistogram::default()
    };
    TableRow { histogram: Some(Arc::new(histogram)), ..TableRow::default() }
}

#[test]
fn series_continue_across_batches() {
    let all = [LabelSet::from_pairs([("a", "1")]), LabelSet::from_pairs([("a", "1"), ("b", "2")])];
    let points: Vec<_> = (0..100_000).map(|time_ms| (TimestampMs(time_ms), 1.0)).collect();
    let mut table = writer(TableLayout::from_label_names(["b", "a", "b"]).unwrap(), TableFormat::Arrow);
    let mut bytes = Vec::new();
    for labels in &all {
        let mut written = 0;
        while written < points.len() {
            written += table.push_floats(labels, &points[written..]).unwrap();
            bytes.extend(table.take_bytes());
        }
    }
    bytes.extend(table.finish().unwrap());

    let batches = read(&bytes);
    assert_eq!(batches.len(), 3);
    let b: Vec<_> = batches.iter().flat_map(|batch| texts(batch, "b")).collect();
    assert!(b == [vec![None; 100_000], vec![Some("2".to_owned()); 100_000]].concat());
    let times =
        batches.iter().flat_map(|batch| batch["time"].as_primitive::<TimestampMillisecondType>().values());
    assert!(times.copied().eq((0..100_000).chain(0..100_000)));
    assert_eq!(batches[1]["a"].as_any_dictionary().values().len(), 1, "equal texts are one category");
}

#[test]
fn buckets_and_long_labels_count_towards_a_batch() {
    let long = "x".repeat(10_000);
    for (row, text) in [(histogram_row(500), ""), (TableRow::default(), long.as_str())] {
        let layout = TableLayout::from_label_names(["a"]).unwrap().with_histograms();
        let mut table = writer(layout, TableFormat::Arrow);
        let mut sizes = Vec::new();
        for number in 0..500 {
            table.push(&LabelSet::from_pairs([("a", format!("{text}{number}"))]), &row).unwrap();
            sizes.push(table.take_bytes().len());
        }
        sizes.push(table.finish().unwrap().len());
        assert!(sizes.iter().sum::<usize>() > 2 * BATCH_BYTES);
        assert!(sizes.iter().all(|size| *size < BATCH_BYTES + 50_000), "{sizes:?}");
    }
}

#[test]
fn labels_give_way_to_the_other_columns() {
    let labels = LabelSet::from_pairs([("value", "a"), ("label_value", "b"), ("sum", "c"), ("job", "d")]);
    let layout = TableLayout::from_label_names(labels.iter().map(|(name, _)| name)).unwrap();
    let mut table = writer(layout, TableFormat::Arrow);
    table.push(&labels, &TableRow::default()).unwrap();
    let batch = &read(&table.finish().unwrap())[0];
    let names: Vec<&str> = batch.schema_ref().fields().iter().map(|field| field.name().as_str()).collect();
    assert_eq!(names, ["time", "value", "job", "label_value", "label_sum", "label_label_value"]);
    assert_eq!(texts(batch, "label_label_value"), [Some("a".to_owned())]);
}

#[test]
fn what_has_no_column_is_refused() {
    let names: Vec<String> = (0..=LABEL_COLUMNS_MAX).map(|number| format!("l{number}")).collect();
    assert!(TableLayout::from_label_names(names[1..].iter().map(String::as_str)).is_ok());
    let refused = TableLayout::from_label_names(names.iter().map(String::as_str));
    assert!(matches!(refused, Err(TableError::TooManyLabels(4097))));

    let mut table = writer(TableLayout::from_label_names(["a"]).unwrap(), TableFormat::Arrow);
    let refused = table.push(&LabelSet::from_pairs([("b", "1")]), &TableRow::default()).unwrap_err();
    assert_eq!(refused.to_string(), "the table has no column for the label \"b\"");
    let refused = table.push(&LabelSet::empty(), &histogram_row(1)).unwrap_err();
    assert_eq!(refused.to_string(), "the table has no column for histograms");
}

#[test]
fn a_parquet_file_is_whole_when_it_is_taken_in_parts() {
    let labels = LabelSet::from_pairs([("__name__", "up"), ("job", "a")]);
    let mut table = writer(TableLayout::json(), TableFormat::Parquet);
    let interval =
        IntervalTotals { resolution_ms: 300_000, count: 2, sum: Some(3.0), min: Some(1.0), max: Some(2.0) };
    table
        .push(&labels, &TableRow { value: Some(2.0), interval: Some(interval), ..TableRow::default() })
        .unwrap();
    let points = vec![(TimestampMs(1), 1.0); 30_000];
    let mut bytes = Vec::new();
    let mut rows = 1;
    while rows < 300_000 {
        rows += table.push_floats(&labels, &points).unwrap();
        bytes.extend(table.take_bytes());
    }
    bytes.extend(table.finish().unwrap());

    let file = SerializedFileReader::new(Bytes::from(bytes)).unwrap();
    assert_eq!((file.num_row_groups(), file.metadata().file_metadata().num_rows()), (2, rows as i64));
    let first_row = |group: usize| {
        let group = file.get_row_group(group).unwrap();
        let row = group.get_row_iter(None).unwrap().next().unwrap().unwrap();
        let cells = row.get_column_iter().filter(|(name, _)| *name != "time");
        cells.map(|(_, cell)| cell.to_string()).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(first_row(0), r#""up" "{"job":"a"}" 2.0 null 300000 2 3.0 1.0 2.0"#);
    assert_eq!(first_row(1), r#""up" "{"job":"a"}" 1.0 null 0 null null null null"#);
}

#[test]
fn other_bytes_are_no_stream_and_damaged_ones_an_error() {
    assert!(ArrowStream::open(br#"{"status":"success"}"#).unwrap().is_none());
    let bytes = text_stream(TimestampMs(1), "a", [("key".to_owned(), "value".to_owned())].into()).unwrap();
    let stream = ArrowStream::open(&bytes).unwrap().unwrap();
    assert_eq!((stream.metadata("key"), stream.is_empty()), (Some("value"), false));
    let cut = ArrowStream::open(&bytes[..bytes.len() - 20]).unwrap().unwrap();
    assert!(matches!(cut.to_parquet(), Err(TableError::Decode(_))));
    assert!(matches!(ArrowStream::open(&bytes[..20]), Err(TableError::Decode(_))));
}
