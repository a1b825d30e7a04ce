//! Code that the head's tests share: operations as a log would hold them, and batches made of them.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::Path;
use std::sync::{Arc, Mutex};

use batch::{AppendBatch, BatchBuilder, BatchOutcome};
use model::histogram::HistogramSpan;
use model::{
    BlockRange, Exemplar, FloatHistogram, LabelSet, Matcher, MetricMetadata, MetricType, Samples, SeriesRef,
    TimeRange, TimestampMs,
};
use proptest::prelude::*;

use crate::{Head, HeadConfig, HeadDigest, HeadError, HeadFreeze, SealedFile};

pub(crate) const SERIES: usize = 6;
pub(crate) const TIME_MAX: i64 = 3000;

pub(crate) fn config(out_of_order_window_ms: i64) -> HeadConfig {
    HeadConfig { out_of_order_window_ms, future_ms_max: 100, series_max: 5, exemplars_max: 4 }
}

pub(crate) fn labels(index: usize) -> LabelSet {
    let parity = if index.is_multiple_of(2) { "even" } else { "" };
    LabelSet::from_pairs([("__name__", "m"), ("i", &index.to_string()), ("parity", parity)])
}

/// A run of samples of one series: `count` of them, `step_ms` apart, also backwards or all at one time.
#[derive(Clone, Debug)]
pub(crate) struct SampleRun {
    pub series: usize,
    /// By the ref last heard of, if there is one; else declared.
    pub by_ref: bool,
    pub start_ms: i64,
    pub step_ms: i64,
    pub count: i64,
    /// Runs of different seeds disagree at equal times.
    pub seed: i64,
    /// Native histograms instead of floats, standing for the numbers that [`code_of`] returns.
    pub histograms: bool,
}

/// Numbers below stand for histograms, in the tests' models.
const HISTOGRAM_CODES: f64 = -1000.0;

/// Returns the histogram that a number stands for, if it does: what decides is its count, and its layout.
pub(crate) fn histogram_of(code: f64) -> Option<FloatHistogram> {
    let count = HISTOGRAM_CODES - code;
    let length = 1 + (count * 4.0) as u32 / 3;
    (code <= HISTOGRAM_CODES).then(|| FloatHistogram {
        count,
        sum: 0.1 * count,
        positive_spans: vec![HistogramSpan { offset: 1, length }],
        positive_buckets: vec![count; length as usize],
        ..FloatHistogram::default()
    })
}

/// Returns the number that stands for a sample; panics when the sample is none that runs have.
pub(crate) fn code_of(samples: &Samples, at: usize) -> f64 {
    let code = samples.histogram(at).map_or(samples.floats[at], |histogram| {
        let code = HISTOGRAM_CODES - histogram.count;
        assert_eq!(Some(&**histogram), histogram_of(code).as_ref());
        code
    });
    assert_eq!(samples.start(at), TimestampMs(start_of(samples.timestamps[at].0, code)));
    code
}

/// Returns the start timestamp of a run's sample.
fn start_of(time_ms: i64, code: f64) -> i64 {
    if code.fract().abs() == 0.25 { time_ms - 10 } else { 0 }
}

impl SampleRun {
    pub(crate) fn samples(&self) -> impl Iterator<Item = (i64, f64)> {
        (0..self.count).map(|i| {
            let time_ms = self.start_ms + i * self.step_ms;
            let value = (time_ms.rem_euclid(7) + self.seed) as f64 / 4.0;
            (time_ms, if self.histograms { HISTOGRAM_CODES - value } else { value })
        })
    }
}

/// What a log entry asks of a head.
#[derive(Clone, Debug)]
pub(crate) enum HeadCommand {
    Append {
        stamp_ms: i64,
        runs: Vec<SampleRun>,
    },
    Cut(i64),
    /// Drops up to this time, except for the last milliseconds before it.
    Drop(i64, i64),
    /// Deletes these series at these times, selected by a matcher or by their labels.
    Delete {
        series: Vec<usize>,
        start_ms: i64,
        end_ms: i64,
        by_matcher: bool,
    },
}

pub(crate) fn op() -> impl Strategy<Value = HeadCommand> {
    let histograms = prop::bool::weighted(0.2);
    let run = (0..SERIES, any::<bool>(), 0..TIME_MAX, -3i64..8, 1i64..200, 0i64..2, histograms).prop_map(
        |(series, by_ref, start_ms, step_ms, count, seed, histograms)| SampleRun {
            series,
            by_ref,
            start_ms,
            step_ms,
            count,
            seed,
            histograms,
        },
    );
    let stamp = prop_oneof![3 => Just(TIME_MAX * 2), 1 => 0..TIME_MAX];
    let series = prop::collection::vec(0..SERIES, 0..4);
    let delete = (series, -10..TIME_MAX, -1i64..1500, any::<bool>()).prop_map(
        |(series, start_ms, length_ms, by_matcher)| HeadCommand::Delete {
            series,
            start_ms,
            end_ms: start_ms + length_ms,
            by_matcher,
        },
    );
    let append = (stamp, prop::collection::vec(run, 0..4));
    prop_oneof![
        6 => append.prop_map(|(stamp_ms, runs)| HeadCommand::Append { stamp_ms, runs }),
        1 => delete,
        1 => (0..TIME_MAX).prop_map(HeadCommand::Cut),
        1 => (0..TIME_MAX, prop_oneof![Just(0), 0i64..700]).prop_map(|(end_ms, kept_ms)| HeadCommand::Drop(end_ms, kept_ms)),
    ]
}

/// Refs by series, as a writer remembers them; they may be out of date.
pub(crate) type KnownRefs = BTreeMap<usize, SeriesRef>;

/// Makes the batch of an append. Returns it with the series that it declares, in order.
pub(crate) fn batch_of(runs: &[SampleRun], known: &KnownRefs) -> (AppendBatch, Vec<usize>) {
    let mut builder = BatchBuilder::new();
    let mut declared = Vec::new();
    for run in runs {
        match known.get(&run.series).filter(|_| run.by_ref) {
            Some(series) => run.samples().for_each(|(t, v)| {
                builder.push_ref(*series, TimestampMs(t), v);
                builder.widen_last(TimestampMs(start_of(t, v)), histogram_of(v).as_ref());
            }),
            None => {
                let index = builder.declare(&labels(run.series));
                declared.push(run.series);
                run.samples().for_each(|(t, v)| {
                    builder.push_declared(index, TimestampMs(t), v);
                    builder.widen_last(TimestampMs(start_of(t, v)), histogram_of(v).as_ref());
                });
            }
        }
        let trace = LabelSet::from_pairs([("trace", run.seed.to_string())]);
        let exemplar = Exemplar { labels: trace, value: run.seed as f64, time_ms: TimestampMs(run.start_ms) };
        builder.push_exemplar(&labels(run.series), &exemplar);
        builder.push_metadata(&MetricMetadata {
            family: format!("m{}", run.series),
            metric_type: MetricType::Gauge,
            help: run.seed.to_string(),
            unit: String::new(),
        });
    }
    (AppendBatch::decode(&builder.finish()).expect("a builder writes batches"), declared)
}

/// Does what an operation asks; remembers the refs that a batch is answered with.
pub(crate) fn perform(head: &Head, op: &HeadCommand, known: &mut KnownRefs) -> Option<BatchOutcome> {
    match op {
        HeadCommand::Append { stamp_ms, runs } => {
            let (batch, declared) = batch_of(runs, known);
            let outcome = head.apply(TimestampMs(*stamp_ms), &batch);
            for (series, declared) in declared.into_iter().zip(&outcome.declared_refs) {
                declared.and_then(|declared| known.insert(series, declared));
            }
            return Some(outcome);
        }
        HeadCommand::Cut(end_ms) => head.cut(TimestampMs(*end_ms)),
        HeadCommand::Drop(end_ms, kept_ms) => {
            head.drop_published(TimestampMs(*end_ms), TimestampMs(end_ms - kept_ms))
        }
        HeadCommand::Delete { series, start_ms, end_ms, by_matcher } => {
            let range = TimeRange::from_ms(*start_ms, *end_ms);
            let deleted = if *by_matcher {
                let selector = |i: &usize| vec![Matcher::equal("i", i.to_string())];
                head.delete(&series.iter().map(selector).collect::<Vec<_>>(), None, range)
            } else {
                let is_named = |set: &LabelSet| series.iter().any(|i| *set == labels(*i));
                head.delete(&[Vec::new()], Some(&is_named), range)
            };
            assert!(deleted.expect("few ranges") <= SERIES);
        }
    }
    None
}

/// A snapshot in memory.
#[derive(Clone, Debug, Default)]
pub(crate) struct WrittenSnapshot {
    pub bytes: Vec<u8>,
    pub files: Vec<SealedFile>,
}

/// A stream into memory that others may look at.
#[derive(Clone, Default)]
pub(crate) struct SharedBuffer(Arc<Mutex<Vec<u8>>>);

impl Write for SharedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().expect("no test panics here").extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl WrittenSnapshot {
    /// Takes what a freeze has written, to its end.
    pub(crate) fn finish(mut frozen: HeadFreeze, stream: &SharedBuffer) -> Self {
        while frozen.step().expect("memory takes all bytes") {}
        Self::taken(&frozen, stream)
    }

    /// Takes what a freeze has written when it is at its end.
    pub(crate) fn taken(frozen: &HeadFreeze, stream: &SharedBuffer) -> Self {
        let bytes = stream.0.lock().expect("no test panics here").clone();
        Self { bytes, files: frozen.files().to_vec() }
    }

    pub(crate) fn file(&self, hash: u128) -> io::Result<SealedFile> {
        let found = self.files.iter().find(|file| file.hash == hash);
        found.cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    pub(crate) fn read(&self, config: HeadConfig, directory: Option<&Path>) -> Result<Arc<Head>, HeadError> {
        Head::read_snapshot(config, directory, &mut &*self.bytes, &|hash| self.file(hash)).map(Arc::new)
    }

    pub(crate) fn digest(&self) -> HeadDigest {
        HeadDigest::from_snapshot(&mut &*self.bytes, &|hash| self.file(hash)).expect("it was just written")
    }
}

/// Writes a snapshot and reads it back.
pub(crate) fn restored(head: &Arc<Head>, config: HeadConfig) -> Arc<Head> {
    snapshot(head).read(config, None).expect("what was written can be read")
}

pub(crate) fn snapshot(head: &Arc<Head>) -> WrittenSnapshot {
    let stream = SharedBuffer::default();
    WrittenSnapshot::finish(head.freeze(Box::new(stream.clone())), &stream)
}

/// Fails unless two heads answer alike and would behave alike from now on.
pub(crate) fn check_equal(a: &Arc<Head>, b: &Arc<Head>) -> Result<(), TestCaseError> {
    let from_ms = a.dropped_until_ms();
    let all = |head: &Head| head.select(&[], TimeRange::ALL, from_ms, 100_000).expect("few series");
    prop_assert_eq!(all(a), all(b), "the very bytes of all chunks are the same");
    let window = |head: &Head| head.window(BlockRange::from_ms(500, 2000)).collect::<Vec<_>>();
    prop_assert_eq!(window(a), window(b), "down to the bytes of the chunks and the order");
    prop_assert_eq!(a.metadata(None), b.metadata(None));
    let exemplars = |head: &Head| {
        head.exemplars(&[Vec::new()], TimeRange::ALL, &mut memory::QueryMemory::unlimited().empty())
            .expect("there is no limit")
    };
    prop_assert_eq!(exemplars(a), exemplars(b));
    let mut stats = (a.stats(), b.stats());
    (stats.0.bytes, stats.1.bytes) = (0, 0);
    prop_assert_eq!(stats.0, stats.1);
    let a = snapshot(a);
    let b = snapshot(b);
    prop_assert_eq!(a.digest(), b.digest());
    prop_assert_eq!(a.bytes, b.bytes);
    Ok(())
}
