//! Nanoseconds per sample for decoding a batch and applying it: floats of known series, scrape after scrape, and
//! histograms.
//!
//!     cargo bench -p head

use std::hint::black_box;
use std::time::Instant;

use batch::{AppendBatch, BatchBuilder, BatchOutcome};
use head::{Head, HeadConfig};
use model::histogram::HistogramSpan;
use model::{FloatHistogram, LabelSet, SeriesRef, TimestampMs};

/// Few enough for the processor's caches, and a shard's usual number.
const SIZES: [(usize, i64); 2] = [(20_000, 250), (500_000, 40)];
const HISTOGRAM_SERIES: usize = 200;
const CONFIG: HeadConfig =
    HeadConfig { out_of_order_window_ms: 0, future_ms_max: i64::MAX, series_max: u64::MAX, exemplars_max: 0 };

fn declared(head: &Head, series: usize) -> Vec<SeriesRef> {
    let mut builder = BatchBuilder::new();
    for number in 0..series {
        builder.declare(&LabelSet::from_pairs([("__name__", "m"), ("number", &number.to_string())]));
    }
    let outcome = apply(head, 0, &builder.finish());
    outcome.declared_refs.into_iter().map(|declared| declared.expect("there is no limit")).collect()
}

fn apply(head: &Head, stamp_ms: i64, bytes: &[u8]) -> BatchOutcome {
    head.apply(TimestampMs(stamp_ms), &AppendBatch::decode(bytes).expect("a builder writes batches"))
}

/// Applies scrapes of some series and prints the cost per sample; building the batches does not count.
fn measure(what: &str, series: usize, scrapes: i64, push: impl Fn(&mut BatchBuilder, SeriesRef, i64, usize)) {
    let head = Head::new(CONFIG);
    let refs = declared(&head, series);
    let mut nanos = 0;
    for scrape in 0..scrapes {
        let time_ms = scrape * 15_000;
        let mut builder = BatchBuilder::new();
        refs.iter().enumerate().for_each(|(number, series)| push(&mut builder, *series, time_ms, number));
        let bytes = builder.finish();
        let begin = Instant::now();
        let outcome = black_box(apply(&head, time_ms, &bytes));
        nanos += begin.elapsed().as_nanos();
        assert_eq!(outcome.accepted, series as u64);
    }
    let samples = series as u128 * scrapes as u128;
    let bytes = head.stats().bytes / series as u64;
    println!("{what:<14} {:>8.1} ns a sample, {bytes} bytes a series", nanos as f64 / samples as f64);
}

fn main() {
    for (series, scrapes) in [SIZES, SIZES].concat() {
        measure(&format!("{series} floats"), series, scrapes, |builder, series, time_ms, number| {
            builder.push_ref(series, TimestampMs(time_ms), (time_ms / 1000 * (1 + number as i64 % 7)) as f64);
        });
    }
    measure("histograms", HISTOGRAM_SERIES, SIZES[0].1, |builder, series, time_ms, number| {
        let count = (time_ms / 1000 + number as i64) as f64;
        builder.push_ref(series, TimestampMs(time_ms), 0.0);
        let histogram = FloatHistogram {
            count: count * 20.0,
            sum: count * 0.3,
            positive_spans: vec![HistogramSpan { offset: 0, length: 20 }],
            positive_buckets: vec![count; 20],
            ..FloatHistogram::default()
        };
        builder.widen_last(TimestampMs(0), Some(&histogram));
    });
}
