//! A seeded fleet of pods with noisy metrics, in which an incident can be planted.
//!
//! Pods differ in size by a factor of about 15. Each has noise of its own that is correlated in time, and all share a slow
//! wave and some common noise. Requests are counted at random. Some pods are replaced, and some fleets have an unrelated spike.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use model::histogram::{FloatHistogram, HistogramSpan};
use model::{LabelSet, TimeRange, TimestampMs};
use seeded_random::RandomNumbers;
use storage::{QuerySeries, SampleSource, Samples, SeriesSamples, StorageError};

pub(crate) const STEP_MS: i64 = 5000;
pub(crate) const STEPS: usize = 200;
/// Latencies fall into buckets that end at 2^-6 to 2^3 seconds.
const BUCKETS: usize = 10;
const FIRST_BUCKET: i32 = -6;

/// Draws numbers from several distributions.
pub(crate) struct Dice(pub(crate) RandomNumbers);

impl Dice {
    pub(crate) fn real(&mut self, range: Range<f64>) -> f64 {
        range.start + self.0.fraction() * (range.end - range.start)
    }

    pub(crate) fn whole(&mut self, range: Range<usize>) -> usize {
        self.real(range.start as f64..range.end as f64) as usize
    }

    fn normal(&mut self) -> f64 {
        (-2.0 * (1.0 - self.0.fraction()).ln()).sqrt() * (std::f64::consts::TAU * self.0.fraction()).cos()
    }

    /// Draws how many independent events happen where `mean` are expected.
    fn events(&mut self, mean: f64) -> f64 {
        if mean > 20.0 {
            return (mean + mean.sqrt() * self.normal()).round().max(0.0);
        }
        let mut count = 0.0;
        let mut product = self.0.fraction();
        while product > (-mean).exp() {
            product *= self.0.fraction();
            count += 1.0;
        }
        count
    }

    /// Draws a factor around 1 for each step, of which `memory` carries over to the next.
    fn noise(&mut self, deviation: f64, memory: f64) -> Vec<f64> {
        let mut state = self.normal();
        let next = |_| {
            state = memory * state + (1.0 - memory * memory).sqrt() * self.normal();
            (deviation * state).exp()
        };
        (0..STEPS).map(next).collect()
    }
}

/// What the pods export.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Metric {
    /// `queued`, a gauge.
    Queue,
    /// `requests_total`.
    Requests,
    /// `requests_total` with the label `code`.
    Codes,
    /// `latency_bucket`.
    ClassicLatency,
    /// `latency`.
    NativeLatency,
}

pub(crate) struct Pod {
    pub(crate) labels: BTreeMap<String, String>,
    /// The steps in which it exists.
    pub(crate) life: Range<usize>,
    /// Requests per step without noise or incident.
    pub(crate) size: f64,
    /// Expected requests at each step.
    pub(crate) load: Vec<f64>,
    /// The share of requests that fail or are slow, at each step.
    pub(crate) bad: Vec<f64>,
}

pub(crate) fn pods(dice: &mut Dice, clusters: usize) -> Vec<Pod> {
    let nodes = dice.whole(4..9);
    let services = dice.whole(3..7);
    let deviation = dice.real(0.03..0.15);
    let memory = dice.real(0.0..0.9);
    let common = dice.real(0.0..0.03);
    let common = dice.noise(common, 0.8);
    let wave = dice.real(0.0..0.1);
    let phase = dice.real(0.0..6.3);
    let period = dice.real(300.0..2000.0);
    let bad = 10f64.powf(dice.real(-4.0..-2.3));
    let count = dice.whole(24..61);
    let pod = |number: usize| {
        let node = dice.whole(0..nodes);
        let labels = [
            ("job", "shop".to_owned()),
            ("cluster", format!("c{}", dice.whole(0..clusters))),
            ("zone", format!("z{}", node % 3)),
            ("node", format!("n{node}")),
            ("service", format!("s{}", dice.whole(0..services))),
            ("version", format!("v{}", dice.whole(0..2))),
            ("pod", format!("p{number}")),
        ];
        let size = 200.0 * (0.7 * dice.normal()).exp();
        let own = dice.noise(deviation, memory);
        let slow = |step: usize| 1.0 + wave * (phase + std::f64::consts::TAU * step as f64 / period).sin();
        Pod {
            labels: labels.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
            life: 0..STEPS,
            size,
            load: (0..STEPS).map(|step| size * own[step] * common[step] * slow(step)).collect(),
            bad: dice.noise(0.3, memory).into_iter().map(|factor| bad * factor).collect(),
        }
    };
    (0..count).map(pod).collect()
}

/// Replaces up to two pods by successors of another name, at any time.
pub(crate) fn replace_some(dice: &mut Dice, pods: &mut Vec<Pod>) {
    for at in 0..dice.whole(0..3) {
        let step = dice.whole(10..STEPS - 10);
        let old = &mut pods[at];
        let mut labels = old.labels.clone();
        labels.insert("pod".to_owned(), format!("r{at}"));
        let new =
            Pod { labels, life: step..STEPS, size: old.size, load: old.load.clone(), bad: old.bad.clone() };
        old.life.end = step + 1;
        pods.push(new);
    }
}

/// One value of `T` for each step from `first` on.
struct Recorded<T> {
    first: usize,
    values: Vec<T>,
    push: fn(&mut Samples, TimestampMs, T),
}

impl<T: Clone + Send + Sync> SampleSource for Recorded<T> {
    fn read(&self, range: TimeRange, out: &mut Samples) -> Result<(), StorageError> {
        for (step, value) in (self.first..).zip(&self.values) {
            let time_ms = TimestampMs(step as i64 * STEP_MS);
            if range.contains(time_ms) {
                (self.push)(out, time_ms, value.clone());
            }
        }
        Ok(())
    }

    fn sample_count_max(&self) -> usize {
        self.values.len()
    }
}

impl Pod {
    pub(crate) fn series(&self, dice: &mut Dice, metric: Metric) -> Vec<QuerySeries> {
        match metric {
            Metric::Queue => vec![self.floats("queued", None, self.load[self.life.clone()].to_vec())],
            Metric::Requests => vec![self.floats("requests_total", None, self.counter(dice, |_| 1.0))],
            Metric::Codes => vec![
                self.floats("requests_total", Some(("code", "200")), self.counter(dice, |bad| 1.0 - bad)),
                self.floats("requests_total", Some(("code", "500")), self.counter(dice, |bad| bad)),
            ],
            Metric::ClassicLatency => {
                let mut below = vec![0.0; self.life.len()];
                let bucket = |(at, counts): (usize, Vec<f64>)| {
                    below.iter_mut().zip(counts).for_each(|(below, count)| *below += count);
                    let bound =
                        if at + 1 == BUCKETS { "+Inf".to_owned() } else { upper_bound(at).to_string() };
                    self.floats("latency_bucket", Some(("le", &bound)), below.clone())
                };
                self.buckets(dice).into_iter().enumerate().map(bucket).collect()
            }
            Metric::NativeLatency => {
                let buckets = self.buckets(dice);
                let values = (0..self.life.len()).map(|at| native(buckets.iter().map(|of| of[at]).collect()));
                let samples = Recorded {
                    first: self.life.start,
                    values: values.collect(),
                    push: Samples::push_histogram,
                };
                vec![QuerySeries {
                    labels: self.label_set("latency", None),
                    samples: SeriesSamples::new(samples),
                }]
            }
        }
    }

    /// Counts the `share` of the requests, which may depend on the share of bad ones.
    fn counter(&self, dice: &mut Dice, share: impl Fn(f64) -> f64) -> Vec<f64> {
        let mut total = 0.0;
        let count = |step: usize| {
            total += dice.events(self.load[step] * share(self.bad[step]));
            total
        };
        self.life.clone().map(count).collect()
    }

    /// Returns a counter for each bucket. Slow requests take about 16 times as long as the others.
    fn buckets(&self, dice: &mut Dice) -> Vec<Vec<f64>> {
        let shape = |at: usize, first: usize| {
            at.checked_sub(first).and_then(|at| [0.1, 0.35, 0.35, 0.15, 0.05].get(at)).copied().unwrap_or(0.0)
        };
        (0..BUCKETS)
            .map(|at| self.counter(dice, |bad| (1.0 - bad) * shape(at, 0) + bad * shape(at, 4)))
            .collect()
    }

    fn floats(&self, name: &str, more: Option<(&str, &str)>, values: Vec<f64>) -> QuerySeries {
        let samples = Recorded { first: self.life.start, values, push: Samples::push };
        QuerySeries { labels: self.label_set(name, more), samples: SeriesSamples::new(samples) }
    }

    fn label_set(&self, name: &str, more: Option<(&str, &str)>) -> LabelSet {
        let own = self.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        LabelSet::from_pairs(own.chain(more).chain([("__name__", name)]))
    }
}

fn upper_bound(bucket: usize) -> f64 {
    2f64.powi(FIRST_BUCKET + bucket as i32)
}

fn native(counts: Vec<f64>) -> Arc<FloatHistogram> {
    Arc::new(FloatHistogram {
        count: counts.iter().sum(),
        sum: counts.iter().enumerate().map(|(at, count)| count * 0.75 * upper_bound(at)).sum(),
        positive_spans: vec![HistogramSpan { offset: FIRST_BUCKET, length: BUCKETS as u32 }],
        positive_buckets: counts,
        ..FloatHistogram::default()
    })
}
