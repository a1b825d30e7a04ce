//! `verify`: reads every acknowledged sample back through raw range selectors and compares it exactly.
//!
//! One query per pod and page: `{pod="..."}[window]` at the page's last timestamp. The window reaches half
//! an interval before the page's first sample, so it does not matter whether its left edge is open or closed.
use crate::error::LoadError;
use crate::measure::{canonical, point, pretty};
use crate::workload::{Pod, Workload, parse_dur};
use clap::Args;
use reqwest::Client;
use serde_json::{Value, json};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

#[derive(Args, Clone)]
pub(crate) struct Verify {
    /// URL prefix in front of /api/v1/query
    #[arg(long)]
    url: String,
    /// Journal of `ingest`: check exactly what was acknowledged (workload arguments come from it too).
    /// Without it every sample of the given workload is taken as acknowledged
    #[arg(long)]
    journal: Option<String>,
    /// Virtual time read per query
    #[arg(long, default_value = "30m", value_parser = parse_dur)]
    page: i64,
    /// Accept values within this relative error (counted as inexact); 0 = bit-exact
    #[arg(long, default_value_t = 0.0)]
    tolerance: f64,
    /// Queries in flight
    #[arg(long, default_value_t = 2)]
    readers: usize,
    /// Check only every n-th pod
    #[arg(long, default_value_t = 1)]
    every: usize,
    /// Extra URL parameter "key=value" (repeatable)
    #[arg(long)]
    param: Vec<String>,
    #[command(flatten)]
    workload: Workload,
}

#[derive(Default)]
struct Counts {
    expected: AtomicU64,
    found: AtomicU64,
    lost: AtomicU64,
    wrong: AtomicU64,
    inexact: AtomicU64,
    extra: AtomicU64,
    unacked_present: AtomicU64,
    unacked_absent: AtomicU64,
    query_errors: AtomicU64,
    queries: AtomicU64,
}

impl Counts {
    fn complain(&self, counter: &AtomicU64, text: impl Fn() -> String) {
        // The first few of each sort are enough to see a pattern.
        if counter.fetch_add(1, Relaxed) < 6 {
            eprintln!("{}", text());
        }
    }
}

type Acked = HashSet<(u32, u32, u32)>;

/// Reads a journal: the workload on the first line, then "worker step batch" per acknowledged batch.
fn read_journal(path: &str) -> Result<(Workload, Acked), LoadError> {
    let text = std::fs::read_to_string(path).map_err(|e| LoadError::unusable(path, e))?;
    // An unfinished last line (the writer was killed) is no acknowledgement that anyone has seen.
    let complete = &text[..text.rfind('\n').ok_or_else(|| LoadError::input("empty journal"))?];
    let mut lines = complete.lines();
    let h: Value = serde_json::from_str(lines.next().ok_or_else(|| LoadError::input("empty journal"))?)?;
    let int = |k: &str| h[k].as_i64().ok_or_else(|| LoadError::input(format!("journal header lacks {k}")));
    let w = Workload {
        seed: h["seed"].as_u64().ok_or_else(|| LoadError::input("journal header lacks seed"))?,
        series: int("series")? as usize,
        interval: int("interval_ms")?,
        start: Some(int("start")?),
        duration: int("duration_ms")?,
        churn: h["churn"].as_f64().ok_or_else(|| LoadError::input("journal header lacks churn"))?,
        batch: int("batch")? as usize,
        concurrency: int("concurrency")? as usize,
    };
    let mut acked = Acked::new();
    for l in lines {
        let f: Vec<u32> = l.split(' ').filter_map(|x| x.parse().ok()).collect();
        let [worker, step, batch] = f[..] else {
            return Err(LoadError::input(format!("bad journal line {l:?}")));
        };
        acked.insert((worker, step, batch));
    }
    Ok((w, acked))
}

struct Expected {
    ts: i64,
    value: f64,
    acked: bool,
}

struct Checker {
    args: Verify,
    w: Workload,
    acked: Option<Acked>,
    client: Client,
    c: Counts,
}

impl Checker {
    /// Queries one pod's page and compares it with `want` (per series of the pod, sorted by time).
    async fn check_page(&self, pod: &str, keys: &[String], want: &mut [Vec<Expected>]) {
        let (first, last) = match want.first().and_then(|w| Some((w.first()?.ts, w.last()?.ts))) {
            Some(x) => x,
            None => return,
        };
        let window = last - first + self.w.interval / 2;
        let query = format!("{{pod=\"{pod}\"}}[{window}ms]");
        let time = format!("{}.{:03}", last / 1000, last % 1000);
        let body = match self.fetch(&query, &time).await {
            Ok(b) => b,
            Err(e) => {
                self.c.complain(&self.c.query_errors, || format!("query {query} at {time}: {e}"));
                return;
            }
        };
        let mut got: HashMap<String, Vec<(i64, f64)>> = HashMap::new();
        for r in body["data"]["result"].as_array().into_iter().flatten() {
            let points = r["values"].as_array().into_iter().flatten().filter_map(point);
            got.entry(canonical(&r["metric"])).or_default().extend(points);
        }
        for (key, want) in keys.iter().zip(want.iter_mut()) {
            let have = got.remove(key).unwrap_or_default();
            self.compare(key, &have, want);
            want.clear();
        }
        for (key, points) in got {
            for _ in points {
                self.c.complain(&self.c.extra, || format!("extra: unknown series {}", pretty(&key)));
            }
        }
    }

    fn compare(&self, key: &str, have: &[(i64, f64)], want: &[Expected]) {
        let mut have = have.iter().peekable();
        for e in want {
            while let Some((ts, v)) = have.next_if(|h| h.0 < e.ts) {
                self.c.complain(&self.c.extra, || format!("extra: {} {v} @ {ts}", pretty(key)));
            }
            let found = have.next_if(|h| h.0 == e.ts);
            let (counter, missing) = match e.acked {
                true => (&self.c.found, &self.c.lost),
                false => (&self.c.unacked_present, &self.c.unacked_absent),
            };
            self.c.expected.fetch_add(u64::from(e.acked), Relaxed);
            match found {
                Some((_, v)) => {
                    counter.fetch_add(1, Relaxed);
                    if v.to_bits() != e.value.to_bits() {
                        if (v - e.value).abs() <= self.args.tolerance * e.value.abs() {
                            self.c.inexact.fetch_add(1, Relaxed);
                        } else {
                            self.c.complain(&self.c.wrong, || {
                                format!("wrong: {} {v} != {} @ {}", pretty(key), e.value, e.ts)
                            });
                        }
                    }
                }
                None if e.acked => {
                    self.c.complain(missing, || format!("lost: {} {} @ {}", pretty(key), e.value, e.ts))
                }
                None => drop(missing.fetch_add(1, Relaxed)),
            }
        }
        for (ts, v) in have {
            self.c.complain(&self.c.extra, || format!("extra: {} {v} @ {ts}", pretty(key)));
        }
    }

    async fn fetch(&self, query: &str, time: &str) -> Result<Value, LoadError> {
        self.c.queries.fetch_add(1, Relaxed);
        let url = format!("{}/api/v1/query", self.args.url.trim_end_matches('/'));
        let params = [("query", query.to_owned()), ("time", time.to_owned())];
        let req = self.client.get(crate::query::with_parameters(&url, &params, &self.args.param)?);
        let resp = req.send().await.map_err(LoadError::Request)?;
        let status = resp.status();
        let body = resp.bytes().await.map_err(LoadError::Request)?;
        let parsed: Value = serde_json::from_slice(&body).map_err(|e| LoadError::unusable(status, e))?;
        match parsed["status"] == "success" && parsed["data"]["resultType"] == "matrix" {
            true => Ok(parsed),
            false => {
                let body = String::from_utf8_lossy(&body[..body.len().min(200)]).into_owned();
                Err(LoadError::Refused { status, body })
            }
        }
    }

    async fn check_pod(&self, slot: usize) {
        let w = &self.w;
        let mut pod = Pod::new(w, slot);
        let keys_of = |p: &Pod| -> Vec<String> {
            let one = |(k, v): &(&str, String)| format!("{k}\u{1}{v}\u{2}");
            (0..p.len).map(|i| p.labels(i).iter().map(one).collect()).collect()
        };
        let (worker, base) = (slot % w.concurrency, slot / w.concurrency * crate::workload::PER_POD);
        let (mut keys, mut name, mut values) = (keys_of(&pod), pod.pod_name(), Vec::new());
        let mut want: Vec<Vec<Expected>> = (0..pod.len).map(|_| Vec::new()).collect();
        let page = (self.args.page / w.interval).max(1) as usize;
        for step in 0..w.steps() {
            let old = name.clone();
            let replaced = pod.advance_to(step as i64 * w.interval);
            if replaced || step % page == 0 {
                self.check_page(&old, &keys, &mut want).await;
            }
            if replaced {
                keys = keys_of(&pod);
                name = pod.pod_name();
            }
            pod.step(&mut values);
            let ts = pod.timestamp(w, step);
            for (i, (value, list)) in values.iter().zip(&mut want).enumerate() {
                let id = (worker as u32, step as u32, ((base + i) / w.batch) as u32);
                let acked = self.acked.as_ref().is_none_or(|a| a.contains(&id));
                list.push(Expected { ts, value: *value, acked });
            }
        }
        self.check_page(&name, &keys, &mut want).await;
    }
}

pub(crate) async fn run(args: Verify) -> Result<bool, LoadError> {
    let (w, acked) = match &args.journal {
        Some(path) => read_journal(path).map(|(w, a)| (w, Some(a)))?,
        None => match args.workload.start {
            Some(_) => (args.workload.clone(), None),
            None => return Err(LoadError::input("give --journal, or --start as printed by ingest")),
        },
    };
    let client = Client::builder().timeout(Duration::from_secs(120)).build().map_err(LoadError::Client)?;
    let (readers, every) = (args.readers.max(1), args.every.max(1));
    let checker = Arc::new(Checker { args, w, acked, client, c: Counts::default() });
    let next = Arc::new(AtomicUsize::new(0));
    let tasks: Vec<_> = (0..readers)
        .map(|_| {
            let (checker, next) = (checker.clone(), next.clone());
            tokio::spawn(async move {
                loop {
                    let slot = next.fetch_add(every, Relaxed);
                    if slot >= checker.w.pods() {
                        break;
                    }
                    checker.check_pod(slot).await;
                }
            })
        })
        .collect();
    for t in tasks {
        t.await?;
    }
    let c = &checker.c;
    let get = |a: &AtomicU64| a.load(Relaxed);
    // Having had nothing to check is no success.
    let clean = [&c.lost, &c.wrong, &c.extra, &c.query_errors].iter().all(|a| get(a) == 0);
    let ok = clean && get(&c.expected) > 0;
    let out = json!({
        "ok": ok, "acked_samples_checked": get(&c.expected), "found": get(&c.found), "lost": get(&c.lost),
        "wrong": get(&c.wrong), "inexact_within_tolerance": get(&c.inexact), "extra": get(&c.extra),
        "unacked_present": get(&c.unacked_present), "unacked_absent": get(&c.unacked_absent),
        "queries": get(&c.queries), "query_errors": get(&c.query_errors),
    });
    println!("{out:#}");
    Ok(ok)
}
