//! `ingest`: remote-write 1.0 load with virtual time, ordered per series, and an ack journal.
use crate::error::LoadError;
use crate::measure::{cpu_seconds, quantile_ms};
use crate::workload::{Pod, Workload};
use clap::Args;
use reqwest::{Client, StatusCode};
use serde_json::{Value, json};
use std::fs::File;
use std::io::Write;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::Barrier;

#[derive(Args, Clone)]
pub(crate) struct Ingest {
    /// Full remote-write URL, e.g. http://127.0.0.1:9090/api/v1/write; repeat for round robin
    #[arg(long, required = true)]
    url: Vec<String>,
    /// Extra request header "Name: value" (repeatable)
    #[arg(long)]
    header: Vec<String>,
    /// Samples per second over all workers, 0 = as fast as possible
    #[arg(long, default_value_t = 0.0)]
    rate: f64,
    /// Append every acknowledged batch to this file, for `verify --journal`
    #[arg(long)]
    journal: Option<String>,
    /// Give a batch up after retrying for so long
    #[arg(long, default_value = "60s", value_parser = crate::workload::parse_dur)]
    give_up: i64,
    /// Workers wait for one another every so many steps, which bounds their skew in virtual time
    #[arg(long, default_value_t = 4)]
    sync_steps: usize,
    #[command(flatten)]
    pub(crate) workload: Workload,
}

#[derive(Default)]
struct Stats {
    sent: u64,
    acked: u64,
    rejected: u64,
    gave_up: u64,
    retries: u64,
    requests: u64,
    bytes: u64,
    raw_bytes: u64,
    latencies_us: Vec<u32>,
    first_error: Option<String>,
}

pub(crate) fn put_varint(buf: &mut Vec<u8>, mut v: u64) {
    while v >= 0x80 {
        buf.push(v as u8 | 0x80);
        v >>= 7;
    }
    buf.push(v as u8);
}

/// The `repeated Label labels = 1` part of a TimeSeries message.
pub(crate) fn encode_labels(labels: &[(&str, String)]) -> Vec<u8> {
    let (mut out, mut one) = (Vec::new(), Vec::new());
    for (name, value) in labels {
        one.clear();
        for (tag, s) in [(0x0a, *name), (0x12, value.as_str())] {
            one.push(tag);
            put_varint(&mut one, s.len() as u64);
            one.extend_from_slice(s.as_bytes());
        }
        out.push(0x0a);
        put_varint(&mut out, one.len() as u64);
        out.extend_from_slice(&one);
    }
    out
}

/// Appends one `TimeSeries timeseries = 1` with a single sample to a WriteRequest.
pub(crate) fn encode_series(buf: &mut Vec<u8>, labels: &[u8], ts: i64, value: f64) {
    let mut sample = Vec::with_capacity(20);
    sample.push(0x09);
    sample.extend_from_slice(&value.to_le_bytes());
    sample.push(0x10);
    put_varint(&mut sample, ts as u64);
    buf.push(0x0a);
    put_varint(buf, (labels.len() + 2 + sample.len()) as u64);
    buf.extend_from_slice(labels);
    buf.extend_from_slice(&[0x12, sample.len() as u8]);
    buf.extend_from_slice(&sample);
}

struct Sender {
    args: Arc<Ingest>,
    client: Client,
    journal: Option<Arc<Mutex<File>>>,
    worker: usize,
    next_url: usize,
    began: Instant,
    snappy: snap::raw::Encoder,
    stats: Stats,
}

impl Sender {
    /// Sends one batch until it is acknowledged, refused for good, or given up.
    async fn send(&mut self, raw: &mut Vec<u8>, samples: u64, step: usize, batch: usize) {
        let body = self.snappy.compress_vec(raw).expect("snappy");
        self.stats.raw_bytes += raw.len() as u64;
        raw.clear();
        if self.args.rate > 0.0 {
            let share = self.args.rate / self.args.workload.concurrency as f64;
            let due = Duration::from_secs_f64(self.stats.sent as f64 / share);
            tokio::time::sleep_until((self.began + due).into()).await;
        }
        self.stats.sent += samples;
        let first_try = Instant::now();
        let mut backoff = Duration::from_millis(30);
        loop {
            let url = &self.args.url[self.next_url % self.args.url.len()];
            self.next_url += 1;
            let mut req = self.client.post(url).body(body.clone());
            for (k, v) in [
                ("Content-Encoding", "snappy"),
                ("Content-Type", "application/x-protobuf"),
                ("X-Prometheus-Remote-Write-Version", "0.1.0"),
            ] {
                req = req.header(k, v);
            }
            for h in &self.args.header {
                let (k, v) = h.split_once(':').expect("header needs a colon");
                req = req.header(k.trim(), v.trim());
            }
            let t = Instant::now();
            self.stats.requests += 1;
            self.stats.bytes += body.len() as u64;
            let (retry, why) = match req.send().await {
                Ok(resp) if resp.status().is_success() => {
                    self.stats.latencies_us.push(t.elapsed().as_micros() as u32);
                    self.stats.acked += samples;
                    if let Some(j) = &self.journal {
                        let line = format!("{} {step} {batch}\n", self.worker);
                        j.lock()
                            .expect("no holder panics")
                            .write_all(line.as_bytes())
                            .expect("journal write");
                    }
                    return;
                }
                Ok(resp) => {
                    let status = resp.status();
                    let text = resp.text().await.unwrap_or_default();
                    let retry = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
                    (retry, format!("{status}: {}", text.chars().take(200).collect::<String>()))
                }
                Err(e) => (true, format!("{e:?}")),
            };
            self.stats.first_error.get_or_insert(why);
            if !retry {
                self.stats.rejected += samples;
                return;
            }
            if first_try.elapsed().as_millis() as i64 > self.args.give_up {
                self.stats.gave_up += samples;
                return;
            }
            self.stats.retries += 1;
            tokio::time::sleep(backoff).await;
            backoff = (backoff * 2).min(Duration::from_secs(5));
        }
    }
}

/// Walks this worker's pods through virtual time. Batches never span two steps, so
/// (worker, step, batch number) names a set of samples, which is what the journal records.
async fn worker(mut tx: Sender, barrier: Arc<Barrier>) -> Stats {
    let args = tx.args.clone();
    let w = &args.workload;
    let encode = |p: &Pod| -> Vec<Vec<u8>> { (0..p.len).map(|i| encode_labels(&p.labels(i))).collect() };
    let mut pods: Vec<(Pod, Vec<Vec<u8>>)> = (tx.worker..w.pods())
        .step_by(w.concurrency)
        .map(|slot| Pod::new(w, slot))
        .map(|p| {
            let l = encode(&p);
            (p, l)
        })
        .collect();
    let (mut buf, mut values) = (Vec::new(), Vec::new());
    for step in 0..w.steps() {
        if step % args.sync_steps.max(1) == 0 {
            barrier.wait().await;
            if step == 0 {
                tx.began = Instant::now();
            }
        }
        let (mut n, mut batch) = (0usize, 0usize);
        for (pod, labels) in &mut pods {
            if pod.advance_to(step as i64 * w.interval) {
                *labels = encode(pod);
            }
            pod.step(&mut values);
            let ts = pod.timestamp(w, step);
            for (l, v) in labels.iter().zip(&values) {
                encode_series(&mut buf, l, ts, *v);
                n += 1;
                if n == w.batch {
                    tx.send(&mut buf, n as u64, step, batch).await;
                    batch += 1;
                    n = 0;
                }
            }
        }
        if n > 0 {
            tx.send(&mut buf, n as u64, step, batch).await;
        }
    }
    tx.stats
}

pub(crate) async fn run(mut args: Ingest) -> Result<bool, LoadError> {
    args.workload = args.workload.resolve();
    let w = args.workload.clone();
    let journal = match &args.journal {
        None => None,
        Some(path) => {
            let mut f = File::create(path).map_err(|e| LoadError::unusable(path, e))?;
            writeln!(f, "{}", header(&w))?;
            Some(Arc::new(Mutex::new(f)))
        }
    };
    let client = Client::builder().timeout(Duration::from_secs(60)).build().map_err(LoadError::Client)?;
    let barrier = Arc::new(Barrier::new(w.concurrency));
    let args = Arc::new(args);
    let began = Instant::now();
    let tasks: Vec<_> = (0..w.concurrency)
        .map(|worker_no| {
            let tx = Sender {
                args: args.clone(),
                client: client.clone(),
                journal: journal.clone(),
                worker: worker_no,
                next_url: worker_no,
                began,
                snappy: snap::raw::Encoder::new(),
                stats: Stats::default(),
            };
            tokio::spawn(worker(tx, barrier.clone()))
        })
        .collect();
    let mut t = Stats::default();
    for task in tasks {
        let s = task.await?;
        t.sent += s.sent;
        t.acked += s.acked;
        t.rejected += s.rejected;
        t.gave_up += s.gave_up;
        t.retries += s.retries;
        t.requests += s.requests;
        t.bytes += s.bytes;
        t.raw_bytes += s.raw_bytes;
        t.latencies_us.extend(s.latencies_us);
        t.first_error = t.first_error.or(s.first_error);
    }
    let wall = began.elapsed().as_secs_f64();
    t.latencies_us.sort_unstable();
    let q = |f| quantile_ms(&t.latencies_us, f);
    let out = json!({
        "workload": header(&w),
        "samples_sent": t.sent, "samples_acked": t.acked,
        "samples_rejected": t.rejected, "samples_given_up": t.gave_up,
        "wall_seconds": wall, "samples_per_second": t.acked as f64 / wall,
        "requests": t.requests, "retries": t.retries, "first_error": t.first_error,
        "bytes_sent": t.bytes, "bytes_before_snappy": t.raw_bytes,
        "latency_ms": {"p50": q(0.5), "p90": q(0.9), "p99": q(0.99), "max": q(1.0)},
        "client_cpu_seconds": cpu_seconds(),
    });
    println!("{out:#}");
    Ok(t.acked == t.sent)
}

/// Everything that determines the workload; the first line of a journal.
pub(crate) fn header(w: &Workload) -> Value {
    json!({"seed": w.seed, "series": w.series, "interval_ms": w.interval, "start": w.start,
           "duration_ms": w.duration, "churn": w.churn, "batch": w.batch, "concurrency": w.concurrency})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wire_format_matches_the_protocol() {
        // WriteRequest{timeseries:[{labels:[{name:"a",value:"b"}], samples:[{value:1, timestamp:300}]}]}
        let mut buf = Vec::new();
        encode_series(&mut buf, &encode_labels(&[("a", "b".into())]), 300, 1.0);
        let want: &[u8] = &[
            0x0a, 22, 0x0a, 6, 0x0a, 1, b'a', 0x12, 1, b'b', 0x12, 12, 0x09, 0, 0, 0, 0, 0, 0, 0xf0, 0x3f,
            0x10, 0xac, 0x02,
        ];
        assert_eq!(buf, want);
    }
}
