//! Series as a cluster has them: targets of 100 series with eight to eleven labels; counters, gauges, idle ones, and every
//! tenth of full precision.

#![allow(dead_code, reason = "each example uses its part")]

use batch::{AppendBatch, BatchBuilder};
use head::Head;
use model::{LabelSet, SeriesRef, TimestampMs};

/// Between two scrapes.
pub(crate) const STEP_MS: i64 = 15_000;
const TARGET_SERIES: usize = 100;
const BATCH_SERIES: usize = 2000;

/// Scrapes of some series, a batch at a time.
pub(crate) struct ScrapeLoad {
    refs: Vec<SeriesRef>,
    /// Batches made so far.
    made: usize,
}

impl ScrapeLoad {
    /// Declares that many series.
    pub(crate) fn declare(head: &Head, series: usize) -> Self {
        let mut refs = Vec::with_capacity(series);
        for numbers in (0..series).collect::<Vec<_>>().chunks(BATCH_SERIES) {
            let mut builder = BatchBuilder::new();
            for number in numbers {
                builder.declare(&labels(*number));
            }
            let batch = AppendBatch::decode(&builder.finish()).expect("a builder writes batches");
            refs.extend(head.apply(TimestampMs(0), &batch).declared_refs.into_iter().flatten());
        }
        Self { refs, made: 0 }
    }

    /// Returns how many batches make one scrape of all series.
    pub(crate) fn batches(&self) -> usize {
        self.refs.len().div_ceil(BATCH_SERIES)
    }

    /// Applies the next batch; returns the time of its samples.
    pub(crate) fn apply_next(&mut self, head: &Head) -> i64 {
        let step = (self.made / self.batches()) as i64;
        let part = self.made % self.batches();
        self.made += 1;
        let time_ms = step * STEP_MS;
        let from = part * BATCH_SERIES;
        let mut builder = BatchBuilder::new();
        for (number, series) in self.refs.iter().enumerate().skip(from).take(BATCH_SERIES) {
            builder.push_ref(*series, TimestampMs(time_ms), value(number, step));
        }
        head.apply(
            TimestampMs(time_ms),
            &AppendBatch::decode(&builder.finish()).expect("a builder writes batches"),
        );
        time_ms
    }
}

fn labels(number: usize) -> LabelSet {
    let target = number / TARGET_SERIES;
    let local = number % TARGET_SERIES;
    let mut labels = vec![
        ("__name__".to_owned(), format!("service_metric_{:02}_total", local / 4)),
        ("cluster".to_owned(), "eu-central-1-production".to_owned()),
        ("container".to_owned(), format!("container-{}", target % 40)),
        ("instance".to_owned(), format!("10.{}.{}.{}:8080", target >> 16, target >> 8 & 255, target & 255)),
        ("job".to_owned(), format!("service-{}", target % 20)),
        ("namespace".to_owned(), format!("team-{}", target % 50)),
        ("node".to_owned(), format!("node-{}.eu-central-1.internal", target % 200)),
        ("pod".to_owned(), format!("service-{}-6d4cf56db6-{target:05}", target % 20)),
    ];
    match local % 4 {
        0 => {}
        1 => labels.push(("method".to_owned(), "GET".to_owned())),
        2 => labels.push(("code".to_owned(), format!("{}00", local % 5 + 1))),
        _ => labels.push(("le".to_owned(), format!("0.{local:02}"))),
    }
    LabelSet::from_pairs(labels)
}

/// Returns a counter, an idle one, a gauge of two digits, or noise of full precision.
fn value(number: usize, step: i64) -> f64 {
    let noise = (number as i64).wrapping_mul(6_364_136_223).wrapping_add(step * 1_442_695).rem_euclid(1000);
    match number % 10 {
        0 => (noise as f64 / 7.0).sqrt(),
        1 | 2 => number as f64,
        3..=5 => (40_000 + noise) as f64 / 100.0,
        _ => (step * 137 + noise) as f64,
    }
}

/// Returns the resident memory of this process.
pub(crate) fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let row = status.lines().find_map(|row| row.strip_prefix("VmRSS:"));
    let kilobytes = row.and_then(|row| row.trim().trim_end_matches(" kB").trim().parse::<u64>().ok());
    kilobytes.unwrap_or_default() * 1024
}
