//! `scrape-farm`: many scrape targets on one port.
//!
//! ```text
//! GET /t/<i>/metrics  text format 0.0.4 or OpenMetrics; each scrape moves the target's values one step
//! GET /sd             http_sd JSON        GET /prometheus.yml[?interval=5s]  scrape config
//! GET /stats          counters            POST anything   swallowed with 204 (a null remote-write sink)
//! ```
use crate::error::LoadError;
use crate::measure::cpu_seconds;
use crate::workload::{PER_POD, Pod, Workload, template};
use clap::{Args, ValueEnum};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::{Method, Request, Response, StatusCode};
use serde_json::{Value, json};
use std::fmt::Write;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use tokio::signal::unix::{SignalKind, signal};

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Format {
    /// What the Accept header asks for
    Auto,
    Text,
    Openmetrics,
}

#[derive(Args, Clone)]
pub(crate) struct Farm {
    #[arg(long, default_value_t = 500)]
    targets: usize,
    #[arg(long, default_value_t = 1000)]
    series_per_target: usize,
    #[arg(long, default_value = "127.0.0.1:9900")]
    listen: String,
    #[arg(long, value_enum, default_value = "auto")]
    format: Format,
    #[arg(long, default_value_t = 42)]
    seed: u64,
}

struct Line {
    prefix: String,
    pod: usize,
    series: usize,
}

struct Family {
    name: &'static str,
    typ: &'static str,
    lines: Vec<Line>,
}

/// A target exposes the series of one or more pods (as kube-state-metrics or cAdvisor do), by family.
struct Target {
    pods: Vec<Pod>,
    values: Vec<Vec<f64>>,
    families: Vec<Family>,
}

impl Target {
    fn new(args: &Farm, n: usize) -> Target {
        let pods_each = args.series_per_target.div_ceil(PER_POD);
        let series = args.series_per_target;
        let w = Workload {
            seed: args.seed ^ ((n as u64) << 32),
            series,
            interval: 5000,
            start: Some(0),
            duration: 0,
            churn: 0.0,
            batch: 1,
            concurrency: 1,
        };
        let pods: Vec<Pod> = (0..pods_each).map(|p| Pod::new(&w, p)).collect();
        let mut families: Vec<Family> = Vec::new();
        let mut at = 0;
        while at < PER_POD {
            let spec = &template()[at];
            let end = at + template()[at..].iter().take_while(|s| s.family == spec.family).count();
            let mut lines = Vec::new();
            for (p, pod) in pods.iter().enumerate() {
                for i in at..end.min(pod.len) {
                    let mut prefix = format!("{}{{", template()[i].name);
                    for (k, v) in
                        pod.labels(i).iter().filter(|(k, _)| !matches!(*k, "__name__" | "job" | "instance"))
                    {
                        let comma = if prefix.ends_with('{') { "" } else { "," };
                        let _ = write!(prefix, "{comma}{k}=\"{v}\"");
                    }
                    prefix.push_str("} ");
                    lines.push(Line { prefix, pod: p, series: i });
                }
            }
            families.push(Family { name: spec.family, typ: spec.typ, lines });
            at = end;
        }
        Target { values: vec![Vec::new(); pods.len()], pods, families }
    }

    fn render(&mut self, openmetrics: bool) -> String {
        for (pod, values) in self.pods.iter_mut().zip(&mut self.values) {
            pod.step(values);
        }
        let mut out = String::with_capacity(256 * 1024);
        for f in self.families.iter().filter(|f| !f.lines.is_empty()) {
            let name = if openmetrics { f.name.strip_suffix("_total").unwrap_or(f.name) } else { f.name };
            let _ = writeln!(out, "# HELP {name} Synthetic {}.\n# TYPE {name} {}", f.typ, f.typ);
            for l in &f.lines {
                let _ = writeln!(out, "{}{}", l.prefix, self.values[l.pod][l.series]);
            }
        }
        if openmetrics {
            out.push_str("# EOF\n");
        }
        out
    }
}

struct Server {
    args: Farm,
    targets: Vec<Mutex<Target>>,
    scrapes: AtomicU64,
    bytes: AtomicU64,
    sink_requests: AtomicU64,
    sink_bytes: AtomicU64,
}

impl Server {
    fn stats(&self) -> Value {
        let scrapes = self.scrapes.load(Relaxed);
        json!({
            "scrapes": scrapes, "samples": scrapes * self.args.series_per_target as u64,
            "bytes": self.bytes.load(Relaxed), "sink_requests": self.sink_requests.load(Relaxed),
            "sink_bytes": self.sink_bytes.load(Relaxed), "client_cpu_seconds": cpu_seconds(),
        })
    }

    fn config(&self, query: &str) -> String {
        let interval = query.strip_prefix("interval=").unwrap_or("5s");
        let mut y = format!(
            "scrape_configs:\n- job_name: farm\n  scrape_interval: {interval}\n  scrape_timeout: {interval}\n  static_configs:\n"
        );
        for i in 0..self.args.targets {
            let _ = writeln!(
                y,
                "  - targets: [\"{}\"]\n    labels: {{__metrics_path__: /t/{i}/metrics, instance: \"t{i}\"}}",
                self.args.listen
            );
        }
        y
    }

    fn sd(&self) -> Value {
        let one = |i| {
            json!({"targets": [self.args.listen],
                   "labels": {"__metrics_path__": format!("/t/{i}/metrics"), "instance": format!("t{i}")}})
        };
        (0..self.args.targets).map(one).collect()
    }

    fn scrape(&self, path: &str, accept: &str) -> Option<(String, &'static str)> {
        let n: usize = path.strip_prefix("/t/")?.strip_suffix("/metrics")?.parse().ok()?;
        let target = self.targets.get(n)?;
        let openmetrics = match self.args.format {
            Format::Auto => accept.contains("application/openmetrics-text"),
            f => f == Format::Openmetrics,
        };
        let body = target.lock().expect("no holder panics").render(openmetrics);
        self.scrapes.fetch_add(1, Relaxed);
        self.bytes.fetch_add(body.len() as u64, Relaxed);
        let ctype = match openmetrics {
            true => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            false => "text/plain; version=0.0.4; charset=utf-8",
        };
        Some((body, ctype))
    }

    async fn handle(self: Arc<Self>, req: Request<Incoming>) -> Result<Response<Full<Bytes>>, hyper::Error> {
        let reply = |code: StatusCode, ctype: &str, body: String| {
            let b = Response::builder().status(code).header("Content-Type", ctype);
            Ok(b.body(Full::new(Bytes::from(body))).expect("static response"))
        };
        if req.method() == Method::POST {
            let body = req.into_body().collect().await?.to_bytes();
            self.sink_requests.fetch_add(1, Relaxed);
            self.sink_bytes.fetch_add(body.len() as u64, Relaxed);
            return reply(StatusCode::NO_CONTENT, "text/plain", String::new());
        }
        let accept = req.headers().get("accept").and_then(|v| v.to_str().ok()).unwrap_or("");
        match req.uri().path() {
            "/sd" => reply(StatusCode::OK, "application/json", self.sd().to_string()),
            "/stats" => reply(StatusCode::OK, "application/json", format!("{:#}\n", self.stats())),
            "/prometheus.yml" => {
                reply(StatusCode::OK, "application/yaml", self.config(req.uri().query().unwrap_or("")))
            }
            path => match self.scrape(path, accept) {
                Some((body, ctype)) => reply(StatusCode::OK, ctype, body),
                None => reply(StatusCode::NOT_FOUND, "text/plain", "not found\n".into()),
            },
        }
    }
}

pub(crate) async fn run(args: Farm) -> Result<bool, LoadError> {
    let targets = (0..args.targets).map(|n| Mutex::new(Target::new(&args, n))).collect();
    let listener = tokio::net::TcpListener::bind(&args.listen)
        .await
        .map_err(|e| LoadError::unusable(&args.listen, e))?;
    let zero = AtomicU64::default;
    let server = Arc::new(Server {
        args,
        targets,
        scrapes: zero(),
        bytes: zero(),
        sink_requests: zero(),
        sink_bytes: zero(),
    });
    let mut term = signal(SignalKind::terminate())?;
    let mut int = signal(SignalKind::interrupt())?;
    loop {
        tokio::select! {
            _ = term.recv() => break,
            _ = int.recv() => break,
            conn = listener.accept() => {
                let Ok((stream, _)) = conn else { continue };
                let server = server.clone();
                tokio::spawn(async move {
                    let service = hyper::service::service_fn(move |req| server.clone().handle(req));
                    let io = hyper_util::rt::TokioIo::new(stream);
                    let _ = hyper::server::conn::http1::Builder::new().serve_connection(io, service).await;
                });
            }
        }
    }
    println!("{:#}", server.stats());
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exposition_is_complete_and_changes() {
        let listen = String::new();
        let args = Farm { targets: 1, series_per_target: 250, listen, format: Format::Auto, seed: 3 };
        let mut t = Target::new(&args, 0);
        let (a, b) = (t.render(false), t.render(true));
        let samples = |s: &str| s.lines().filter(|l| !l.starts_with('#')).count();
        assert_eq!((samples(&a), samples(&b)), (250, 250));
        assert!(b.ends_with("# EOF\n") && b.contains("# TYPE http_requests counter"));
        assert!(a.contains("# TYPE http_requests_total counter") && !a.contains("EOF"));
        assert_ne!(a, t.render(false), "values must change between scrapes");
    }
}
