//! Seeded senders that report the same events as deltas and as totals, in one request for each tick.

use serde_json::{Value, json};
use tests::harness::RandomNumbers;

/// The interval of the senders' exports.
pub(super) const TICK_MS: i64 = 1000;

/// When a sender has events, and when it sends them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Habit {
    /// It has one event in about every tenth tick.
    Sparse,
    Busy,
    /// It is one of several pods whose deltas have the same labels and times, and often the same amount.
    EqualPod,
    /// It is away for up to two windows and a half, and then sends its queue in order.
    Queue,
    /// Some of its requests arrive after the next one.
    Overtaken,
}

/// What a sender reports for one tick.
#[derive(Clone, Copy, Debug)]
pub(super) struct Report {
    pub(super) tick: i64,
    pub(super) count: i64,
    total: i64,
    pub(super) is_retry: bool,
}

/// One pod with one series of deltas: a sum, or an exponential histogram.
pub(super) struct Sender {
    /// The value of the label `sender`, which equal pods share.
    pub(super) name: String,
    pub(super) habit: Habit,
    is_histogram: bool,
    pod: usize,
    total: i64,
    away_until_tick: i64,
    queue: Vec<Report>,
    sent: Vec<Report>,
}

/// Returns senders of each habit and kind.
pub(super) fn list_senders() -> Vec<Sender> {
    let habits = [Habit::Sparse, Habit::Busy, Habit::EqualPod, Habit::Queue, Habit::Overtaken];
    let mut senders = Vec::new();
    for (habit, is_histogram) in habits.into_iter().flat_map(|habit| [(habit, false), (habit, true)]) {
        for pod in 0..if habit == Habit::EqualPod { 3 } else { 1 } {
            let name = format!("{habit:?}{}", if is_histogram { "Histogram" } else { "Sum" });
            let (queue, sent) = (Vec::new(), Vec::new());
            senders.push(Sender {
                name,
                habit,
                is_histogram,
                pod,
                total: 0,
                away_until_tick: 0,
                queue,
                sent,
            });
        }
    }
    senders
}

/// Returns enough series that every shard gets a sample in each tick.
fn build_steady_gauges(time_ms: i64) -> Value {
    let point = |number: usize| {
        let attributes = json!([{"key": "number", "value": {"intValue": number}}]);
        json!({"timeUnixNano": format!("{time_ms}000000"), "asInt": 1, "attributes": attributes})
    };
    let points: Vec<Value> = (0..48).map(point).collect();
    json!({"name": "steady", "gauge": {"dataPoints": points}})
}

impl Sender {
    /// Counts the events of a tick, and returns what it sends now, with retries. Tick 0 has no events, so that totals begin with a zero.
    pub(super) fn advance(&mut self, tick: i64, is_last: bool, random: &mut RandomNumbers) -> Vec<Report> {
        let count = match self.habit {
            _ if tick == 0 => 0,
            Habit::Sparse => i64::from(random.percent(10)),
            Habit::EqualPod => random.between(1, 3),
            Habit::Queue => random.between(0, 3),
            Habit::Busy | Habit::Overtaken => random.between(10, 20),
        };
        self.total += count;
        self.queue.push(Report { tick, count, total: self.total, is_retry: false });
        if tick > self.away_until_tick {
            match self.habit {
                Habit::Queue if random.percent(15) => self.away_until_tick = tick + random.between(2, 25),
                Habit::Overtaken if random.percent(30) => self.away_until_tick = tick + 1,
                _ => {}
            }
        }
        if tick < self.away_until_tick && !is_last {
            return Vec::new();
        }
        let mut reports = std::mem::take(&mut self.queue);
        if self.habit == Habit::Overtaken {
            reports.reverse();
        }
        self.sent.extend(&reports);
        if random.percent(30) {
            let at = if random.percent(50) { self.sent.len() - 1 } else { random.below(self.sent.len()) };
            reports.push(Report { is_retry: true, ..self.sent[at] });
        }
        reports
    }

    /// Returns the request of a report, given the end of tick 0. As SDKs do, it leaves out a delta without events.
    pub(super) fn build_request(&self, first_ms: i64, report: Report) -> Value {
        let end_ms = first_ms + report.tick * TICK_MS;
        let mut metrics = vec![self.build_metric(false, (first_ms - TICK_MS, end_ms), report.total)];
        if report.count > 0 {
            metrics.push(self.build_metric(true, (end_ms - TICK_MS, end_ms), report.count));
        }
        if self.habit == Habit::Busy && !self.is_histogram {
            metrics.push(build_steady_gauges(end_ms));
        }
        let pod = json!([{"key": "k8s.pod.name", "value": {"intValue": self.pod}}]);
        json!({"resourceMetrics": [{"resource": {"attributes": pod}, "scopeMetrics": [{"metrics": metrics}]}]})
    }

    fn build_metric(&self, is_delta: bool, (start_ms, end_ms): (i64, i64), count: i64) -> Value {
        let mut attributes = vec![json!({"key": "sender", "value": {"stringValue": self.name}})];
        if !is_delta {
            attributes.push(json!({"key": "pod", "value": {"intValue": self.pod}}));
        }
        let (name, kind, mut point) = if self.is_histogram {
            let positive = json!({"offset": 1, "bucketCounts": [count]});
            (
                "sizes",
                "exponentialHistogram",
                json!({"count": count, "sum": 3 * count, "scale": 0, "positive": positive}),
            )
        } else {
            ("events", "sum", json!({"asInt": count}))
        };
        point["startTimeUnixNano"] = format!("{start_ms}000000").into();
        point["timeUnixNano"] = format!("{end_ms}000000").into();
        point["attributes"] = attributes.into();
        let (form, temporality) = if is_delta { ("delta", 1) } else { ("cumulative", 2) };
        let data = json!({"aggregationTemporality": temporality, "isMonotonic": true, "dataPoints": [point]});
        json!({"name": format!("{name}_{form}"), kind: data})
    }
}
