//! What senders do: current, late and repeated samples by remote write, an HA pair, and deltas by OTLP.

use std::collections::BTreeSet;

use prost::Message as _;
use proto::prometheus::histogram::Count;
use proto::prometheus::{BucketSpan, Histogram, Label, Sample, TimeSeries, WriteRequest};
use serde_json::{Value, json};

use super::Life;
use super::model::{ModelSeries, SampleKey, SampleWrite};
use crate::harness::{ResultLabels, now_ms};

const INTERVAL_MS: i64 = 2000;
/// Current samples are this long after a whole second. Late ones are on it, and so some are on borders of windows and intervals.
const PHASE_MS: i64 = 500;
/// The longest interval of deltas; the sender skips what is older, which would be refused.
const DELTA_MS_MAX: i64 = 4000;
const DELTA_AMOUNT: f64 = 7.0;
const REPEATED_SAMPLES: usize = 4;

/// Where the senders are.
pub(super) struct SenderState {
    next_ms: i64,
    deltas_until_ms: i64,
    /// The requests with deltas, for retries.
    pub(super) sent_deltas: Vec<Value>,
    /// The replicas of the HA pair that send, in their order.
    ha_replicas: &'static str,
    /// A time after the border of the newest external label.
    pub(super) label_border_ms: i64,
}

impl SenderState {
    pub(super) fn new(begin_ms: i64) -> Self {
        Self {
            next_ms: begin_ms - 30_000 + PHASE_MS,
            deltas_until_ms: begin_ms,
            sent_deltas: Vec::new(),
            ha_replicas: "ab",
            label_border_ms: 0,
        }
    }

    /// Stops the replica of the HA pair that has been first.
    pub(super) fn fail_over(&mut self) {
        self.ha_replicas = "b";
    }
}

/// Samples of one series with the labels that they are sent with.
struct SentSeries {
    series: ModelSeries,
    labels: ResultLabels,
    times_ms: Vec<i64>,
}

impl Life {
    /// Catches up with the clock.
    pub(super) async fn write_current(&mut self) {
        let times_ms: Vec<i64> = (self.senders.next_ms..now_ms()).step_by(INTERVAL_MS as usize).collect();
        if let Some(last_ms) = times_ms.last() {
            self.senders.next_ms = last_ms + INTERVAL_MS;
            let all =
                ModelSeries::plain().map(|series| self.label_as_sender(series, times_ms.clone())).collect();
            self.write(all).await;
            for replica in self.senders.ha_replicas.chars() {
                let shift_ms = if replica == 'b' { -1000 } else { 0 };
                let shifted = times_ms.iter().map(|time_ms| time_ms + shift_ms).collect();
                let mut sent = self.label_as_sender(ModelSeries::OF_HA_PAIR, shifted);
                sent.labels.insert("__replica__".to_owned(), replica.to_string());
                self.write(vec![sent]).await;
            }
        }
        self.write_deltas().await;
    }

    /// Writes samples of the last two minutes, between those that are there.
    pub(super) async fn write_late(&mut self) {
        let newest_ms = self.senders.next_ms - PHASE_MS - INTERVAL_MS;
        let ages: BTreeSet<i64> = (0..6).map(|_| self.random.between(1, 60)).collect();
        let times_ms: Vec<i64> = ages.iter().rev().map(|age| newest_ms - age * INTERVAL_MS).collect();
        self.write_to_some(4, &times_ms).await;
    }

    /// Writes samples into the history, some of them on borders of intervals.
    pub(super) async fn write_backlog(&mut self) {
        let first_ms = self.model.history_border_ms(0);
        let mut times_ms: BTreeSet<i64> =
            (0..12).map(|_| first_ms + 1000 * self.random.between(0, 1200)).collect();
        times_ms.insert(self.model.history_border_ms(self.random.between(1, 4)));
        self.write_to_some(6, &Vec::from_iter(times_ms)).await;
    }

    /// Sends stored samples and the last deltas again.
    pub(super) async fn retry_writes(&mut self) {
        let keys = self.model.writes.keys().copied().filter(|key| self.model.is_sure(*key)).collect();
        for (series, time_ms) in self.some_keys(keys) {
            let sent = self.label_as_sender(series, vec![time_ms]);
            self.write(vec![sent]).await;
        }
        self.retry_deltas().await;
    }

    pub(super) async fn retry_deltas(&mut self) {
        let first = self.random.below(4);
        for export in self.senders.sent_deltas.iter().rev().take(3) {
            self.send_deltas(first, export).await;
        }
    }

    /// Writes deleted samples again: any, or those that a head may have.
    pub(super) async fn resend_deleted(&mut self) {
        let since_ms = if self.random.percent(50) { 0 } else { now_ms() - 25_000 };
        let is_deleted = |key: &SampleKey| key.1 > since_ms && self.model.visible(*key).next().is_none();
        let keys = self.model.writes.keys().copied().filter(is_deleted).collect();
        for (series, time_ms) in self.some_keys(keys) {
            let sent = self.label_as_sender(series, vec![time_ms]);
            self.write(vec![sent]).await;
        }
    }

    /// Sends other values for stored samples. Whatever the response is, the first value must stay.
    pub(super) async fn write_second_values(&mut self) {
        // The retention rule may remove the first value of group 2.
        let keys =
            self.model.writes.keys().copied().filter(|key| key.0.group() != 2 && self.model.is_sure(*key));
        let keys = keys.collect();
        for key in self.some_keys(keys) {
            let first =
                self.model.writes[&key].first().filter(|write| write.is_sure && write.hidden_by.is_empty());
            let Some(labels) = first.and_then(|write| write.sent_as.clone()) else { continue };
            self.cluster.note(&format!("a second value for {key:?} as {labels:?}"));
            self.send_samples(&[SentSeries { series: key.0, labels, times_ms: vec![key.1] }], 1).await;
        }
    }

    fn some_keys(&mut self, mut keys: Vec<SampleKey>) -> Vec<SampleKey> {
        keys.retain(|(series, _)| *series != ModelSeries::OF_HA_PAIR);
        let count = keys.len().min(REPEATED_SAMPLES);
        (0..count).map(|_| keys.swap_remove(self.random.below(keys.len()))).collect()
    }

    async fn write_to_some(&mut self, count: usize, times_ms: &[i64]) {
        for _ in 0..count {
            let series = ModelSeries(self.random.below(ModelSeries::plain().count()));
            let sent = self.label_as_sender(series, times_ms.to_vec());
            self.write(vec![sent]).await;
        }
    }

    /// A sender that names the cluster does so by a label that means it in all stored series.
    fn label_as_sender(&mut self, series: ModelSeries, times_ms: Vec<i64>) -> SentSeries {
        let mut labels = series.labels();
        if series.names_cluster() {
            let names = &self.model.cluster_names;
            labels.extend(names.iter().nth(self.random.below(names.len() + 1)).cloned());
        }
        SentSeries { series, labels, times_ms }
    }

    /// Writes samples with their right values, and notes them in the model.
    async fn write(&mut self, all: Vec<SentSeries>) {
        let (status, text) = self.send_samples(&all, 0).await;
        if status >= 400 && !all.iter().any(|sent| self.model.deleted.contains(&sent.series)) {
            self.differ(&format!("a write was refused: {status} {text}"));
        }
        for SentSeries { series, labels, times_ms } in all {
            for key in times_ms.into_iter().map(|time_ms| (series, time_ms)) {
                if !self.model.is_sure(key) {
                    // A standby's copy is answered with 202.
                    let is_sure = status == 204;
                    let write = SampleWrite {
                        at_ms: now_ms(),
                        is_sure,
                        hidden_by: [].into(),
                        sent_as: Some(labels.clone()),
                    };
                    self.model.writes.entry(key).or_default().push(write);
                }
            }
        }
    }

    async fn send_samples(&mut self, all: &[SentSeries], added: i64) -> (u16, String) {
        let mut timeseries = Vec::new();
        for SentSeries { series, labels, times_ms } in all {
            let labels =
                labels.iter().map(|(name, value)| Label { name: name.clone(), value: value.clone() });
            let mut one = TimeSeries { labels: labels.collect(), ..TimeSeries::default() };
            for timestamp in times_ms.iter().copied() {
                let value = self.model.value((*series, timestamp)) + added;
                match series.name() {
                    "h" => one.histograms.push(histogram(timestamp, value)),
                    _ => one.samples.push(Sample { timestamp, value: value as f64 }),
                }
            }
            timeseries.push(one);
        }
        let body = WriteRequest { timeseries, ..WriteRequest::default() }.encode_to_vec();
        let body = snap::raw::Encoder::new().compress_vec(&body).expect("it is small");
        let headers = [("Content-Encoding", "snappy"), ("Content-Type", "application/x-protobuf")];
        self.cluster.send(self.random.below(4), "/api/v1/write", &headers, &body).await
    }

    /// Sends two deltas of each series, of which one may overtake the other.
    async fn write_deltas(&mut self) {
        let end_ms = now_ms();
        let start_ms = self.senders.deltas_until_ms.max(end_ms - DELTA_MS_MAX);
        if end_ms - start_ms < 1000 {
            return;
        }
        self.senders.deltas_until_ms = end_ms;
        let middle_ms = start_ms.midpoint(end_ms);
        let mut intervals = [[start_ms, middle_ms], [middle_ms, end_ms]];
        intervals.rotate_left(self.random.below(2));
        for interval in intervals {
            let export = Self::export_of(interval);
            let first = self.random.below(4);
            if self.send_deltas(first, &export).await {
                self.model.totals.values_mut().for_each(|total| *total += DELTA_AMOUNT);
            } else {
                self.model.totals.clear();
            }
            self.senders.sent_deltas.push(export);
        }
    }

    fn export_of(interval: [i64; 2]) -> Value {
        let [start, end] = interval.map(|time_ms| format!("{time_ms}000000"));
        let mut points = Vec::new();
        for series in ModelSeries::deltas() {
            let mut own = series.labels();
            own.remove("__name__");
            let attributes: Vec<Value> = own
                .iter()
                .map(|(name, value)| json!({"key": name, "value": {"stringValue": value}}))
                .collect();
            points.push(
                json!({"startTimeUnixNano": start, "timeUnixNano": end, "asDouble": DELTA_AMOUNT, "attributes": attributes}),
            );
        }
        let sum = json!({"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": points});
        json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [{"name": "d", "sum": sum}]}]}]})
    }

    /// Returns whether all were accepted.
    async fn send_deltas(&self, first: usize, export: &Value) -> bool {
        let headers = [("Content-Type", "application/json")];
        let (status, text) =
            self.cluster.send(first, "/v1/metrics", &headers, export.to_string().as_bytes()).await;
        status == 200 && !text.contains("rejected")
    }
}

fn histogram(timestamp: i64, count: i64) -> Histogram {
    Histogram {
        timestamp,
        count: Some(Count::CountInt(count as u64)),
        sum: count as f64,
        positive_spans: vec![BucketSpan { offset: 0, length: 1 }],
        positive_deltas: vec![count],
        ..Histogram::default()
    }
}
