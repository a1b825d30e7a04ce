//! `query`: latency and order-insensitive checksums of a PromQL query set.
use crate::error::LoadError;
use crate::measure::{canonical, cpu_seconds, fnv, point, quantile_ms};
use crate::workload::{Pod, Workload, mix, parse_dur};
use clap::Args;
use reqwest::{Client, Url};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

#[derive(Args, Clone)]
pub(crate) struct Query {
    /// URL prefix in front of /api/v1/..., e.g. http://127.0.0.1:9090
    #[arg(long)]
    url: String,
    /// Tab-separated lines: name, query, range, step (range 0 = instant) [default: built-in set].
    /// A query may be "@labels", "@values LABEL" or "@series SELECTOR"
    #[arg(long)]
    file: Option<String>,
    /// Print the effective query set and stop
    #[arg(long)]
    list: bool,
    /// Run only queries whose name contains this
    #[arg(long)]
    only: Option<String>,
    /// Evaluation (end) time, Unix seconds [default: now]
    #[arg(long)]
    at: Option<i64>,
    /// Requests in flight
    #[arg(long, default_value_t = 1)]
    concurrency: usize,
    /// Timed executions per query, after one untimed execution
    #[arg(long, default_value_t = 5)]
    repeat: usize,
    /// Extra URL parameter "key=value" (repeatable), e.g. nocache=1
    #[arg(long)]
    param: Vec<String>,
    /// Workload seed, for the $POD, $JOB and $INSTANCE placeholders (those of pod slot 0)
    #[arg(long, default_value_t = 42)]
    seed: u64,
}

const DEFAULT: &str = include_str!("default_queries.tsv");

#[derive(Clone)]
struct Item {
    name: String,
    query: String,
    range_ms: i64,
    step_ms: i64,
}

impl Item {
    fn parse(line: &str) -> Result<Item, LoadError> {
        let f: Vec<&str> = line.split('\t').collect();
        let [name, query, range, step] = f[..] else {
            return Err(LoadError::input(format!("want 4 tab-separated fields: {line:?}")));
        };
        let (range_ms, step_ms) = (parse_dur(range)?, parse_dur(step)?);
        Ok(Item { name: name.into(), query: query.into(), range_ms, step_ms })
    }

    /// Path and parameters of the request.
    fn request(&self, at: i64) -> (String, Vec<(&'static str, String)>) {
        let start = at as f64 - self.range_ms as f64 / 1000.0;
        let span = vec![("start", start.to_string()), ("end", at.to_string())];
        let words: Vec<&str> = self.query.splitn(2, ' ').collect();
        match words[..] {
            ["@labels"] => ("labels".into(), span),
            ["@values", label] => (format!("label/{label}/values"), span),
            ["@series", selector] => {
                ("series".into(), [vec![("match[]", selector.to_string())], span].concat())
            }
            _ if self.range_ms == 0 => {
                ("query".into(), vec![("query", self.query.clone()), ("time", at.to_string())])
            }
            _ => {
                let step = (self.step_ms as f64 / 1000.0).to_string();
                ("query_range".into(), [vec![("query", self.query.clone()), ("step", step)], span].concat())
            }
        }
    }
}

/// Values are rounded to 7 significant digits for the checksum, after scaling by this arbitrary factor:
/// means of integers often lie exactly on a decimal tie, where float noise would decide the rounding.
const OFF_GRID: f64 = 1.234_567_891_234_567;

/// Counts and checksums of one response.
#[derive(Default)]
struct Summary {
    series: u64,
    points: u64,
    labels_sum: u64,
    values_sum: u64,
}

fn summarise(data: &Value) -> Summary {
    let mut s = Summary::default();
    let mut one = |key: &str, points: &[Value]| {
        let h = fnv(0, key.as_bytes());
        s.series += 1;
        s.labels_sum = s.labels_sum.wrapping_add(mix(h));
        for (ts, v) in points.iter().filter_map(point) {
            s.points += 1;
            let v = if v == 0.0 { 0.0 } else { v };
            let text = if v.is_nan() { "NaN".to_string() } else { format!("{:.6e}", v * OFF_GRID) };
            s.values_sum = s.values_sum.wrapping_add(mix(fnv(h ^ ts as u64, text.as_bytes())));
        }
    };
    if let Some(list) = data.as_array() {
        for item in list {
            let key = item.as_str().map_or_else(|| canonical(item), str::to_string);
            one(&key, &[]);
        }
    } else if data["resultType"] == "scalar" {
        one("", &[data["result"].clone()]);
    } else {
        for r in data["result"].as_array().into_iter().flatten() {
            match r["values"].as_array() {
                Some(values) => one(&canonical(&r["metric"]), values),
                None => one(&canonical(&r["metric"]), &[r["value"].clone()]),
            }
        }
    }
    s
}

/// Adds parameters to a URL; `extra` are given as `NAME=VALUE`.
pub(crate) fn with_parameters(
    url: &str,
    params: &[(&str, String)],
    extra: &[String],
) -> Result<Url, LoadError> {
    let mut url = Url::parse_with_params(url, params).map_err(|error| LoadError::unusable(url, error))?;
    url.query_pairs_mut().extend_pairs(extra.iter().map(|pair| pair.split_once('=').unwrap_or((pair, ""))));
    Ok(url)
}

async fn fetch(
    client: &Client,
    url: &str,
    params: &[(&'static str, String)],
    extra: &[String],
) -> Result<Vec<u8>, LoadError> {
    let req = client.get(with_parameters(url, params, extra)?);
    let resp = req.send().await.map_err(LoadError::Request)?;
    let ok = resp.status().is_success();
    let status = resp.status();
    let body = resp.bytes().await.map_err(LoadError::Request)?.to_vec();
    match ok {
        true => Ok(body),
        false => {
            let body = String::from_utf8_lossy(&body).chars().take(300).collect();
            Err(LoadError::Refused { status, body })
        }
    }
}

fn read_items(args: &Query) -> Result<Vec<Item>, LoadError> {
    let text = match &args.file {
        Some(path) => std::fs::read_to_string(path).map_err(|e| LoadError::unusable(path, e))?,
        None => DEFAULT.to_string(),
    };
    let w = Workload {
        seed: args.seed,
        series: 100,
        interval: 15_000,
        start: Some(0),
        duration: 0,
        churn: 0.0,
        batch: 1,
        concurrency: 1,
    };
    let pod = Pod::new(&w, 0);
    let text = text
        .replace("$POD", &pod.pod_name())
        .replace("$JOB", pod.job())
        .replace("$INSTANCE", &pod.instance());
    let lines = text.lines().filter(|l| !l.is_empty() && !l.starts_with('#'));
    let mut items = lines.map(Item::parse).collect::<Result<Vec<_>, _>>()?;
    items.retain(|i| args.only.as_ref().is_none_or(|o| i.name.contains(o)));
    Ok(items)
}

pub(crate) async fn run(args: Query) -> Result<bool, LoadError> {
    let items = read_items(&args)?;
    if args.list {
        items
            .iter()
            .for_each(|i| println!("{}\t{}\t{}s\t{}s", i.name, i.query, i.range_ms / 1000, i.step_ms / 1000));
        return Ok(true);
    }
    let at = args.at.unwrap_or_else(crate::measure::now_seconds);
    let client = Client::builder().timeout(Duration::from_secs(120)).build().map_err(LoadError::Client)?;
    let (mut rows, mut all_ok, mut total_p50) = (Vec::new(), true, 0.0);
    for item in &items {
        let (path, params) = item.request(at);
        let url = format!("{}/api/v1/{path}", args.url.trim_end_matches('/'));
        let first = Instant::now();
        let body = match fetch(&client, &url, &params, &args.param).await {
            Ok(b) => b,
            Err(e) => {
                all_ok = false;
                rows.push(json!({"name": item.name, "query": item.query, "error": e.to_string()}));
                continue;
            }
        };
        let first_ms = first.elapsed().as_secs_f64() * 1000.0;
        let parsed: Value = serde_json::from_slice(&body).map_err(|e| LoadError::unusable(&item.name, e))?;
        let s = summarise(&parsed["data"]);
        drop(parsed);
        let (left, shared) = (
            Arc::new(AtomicUsize::new(args.repeat)),
            Arc::new((client.clone(), url, params, args.param.clone())),
        );
        let tasks: Vec<_> = (0..args.concurrency)
            .map(|_| {
                let (left, shared) = (left.clone(), shared.clone());
                tokio::spawn(async move {
                    let mut times = Vec::new();
                    while left.try_update(Relaxed, Relaxed, |n| n.checked_sub(1)).is_ok() {
                        let t = Instant::now();
                        fetch(&shared.0, &shared.1, &shared.2, &shared.3).await?;
                        times.push(t.elapsed().as_micros() as u32);
                    }
                    Ok::<_, LoadError>(times)
                })
            })
            .collect();
        let mut times = Vec::new();
        for t in tasks {
            times.extend(t.await??);
        }
        times.sort_unstable();
        total_p50 += quantile_ms(&times, 0.5);
        rows.push(json!({
            "name": item.name, "query": item.query, "bytes": body.len(), "series": s.series, "points": s.points,
            "labels_checksum": format!("{:016x}", s.labels_sum), "values_checksum": format!("{:016x}", s.values_sum),
            "first_ms": first_ms, "p50_ms": quantile_ms(&times, 0.5), "p90_ms": quantile_ms(&times, 0.9),
            "max_ms": quantile_ms(&times, 1.0),
        }));
    }
    let out = json!({"at": at, "repeat": args.repeat, "concurrency": args.concurrency, "sum_of_p50_ms": total_p50,
                     "client_cpu_seconds": cpu_seconds(), "queries": rows});
    println!("{out:#}");
    Ok(all_ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_set_parses() {
        let lines = DEFAULT.lines().filter(|l| !l.starts_with('#'));
        let n = lines.map(Item::parse).collect::<Result<Vec<_>, _>>().unwrap().len();
        assert!(n >= 20);
    }

    #[test]
    fn checksum_ignores_order_and_tiny_differences() {
        let a = json!({"resultType": "vector", "result": [
            {"metric": {"a": "1"}, "value": [1, "0.30000000000000004"]}, {"metric": {"a": "2"}, "value": [1, "5"]}]});
        let b = json!({"resultType": "vector", "result": [
            {"metric": {"a": "2"}, "value": [1.0, "5"]}, {"metric": {"a": "1"}, "value": [1, "0.3"]}]});
        let c = json!({"resultType": "vector", "result": [
            {"metric": {"a": "2"}, "value": [1, "5.00001"]}, {"metric": {"a": "1"}, "value": [1, "0.3"]}]});
        let (a, b, c) = (summarise(&a), summarise(&b), summarise(&c));
        assert_eq!((a.labels_sum, a.values_sum), (b.labels_sum, b.values_sum));
        assert_ne!(b.values_sum, c.values_sum);
        assert_eq!(b.labels_sum, c.labels_sum);
    }
}
