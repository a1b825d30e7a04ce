//! The deterministic workload: a fleet of pods, each exposing the same ~100 series template.
//!
//! Every value is a pure function of (seed, pod, generation, series, step), produced by walking
//! small per-series states forward, so `ingest` and `verify` (and the scrape farm) agree exactly
//! without storing anything. A pod is the unit of churn, of worker partitioning and of verification.
use crate::error::LoadError;
use clap::Args;
use std::sync::OnceLock;

/// Series exposed by one pod (the length of `template()`).
pub(crate) const PER_POD: usize = 100;

#[derive(Args, Clone, Debug)]
pub(crate) struct Workload {
    /// Seed of names and values
    #[arg(long, default_value_t = 42)]
    pub(crate) seed: u64,
    /// Active series at any moment
    #[arg(long, default_value_t = 100_000)]
    pub(crate) series: usize,
    /// Scrape interval in virtual time
    #[arg(long, default_value = "15s", value_parser = parse_dur)]
    pub(crate) interval: i64,
    /// Virtual start, Unix seconds [default: now - duration, floored to a minute]
    #[arg(long)]
    pub(crate) start: Option<i64>,
    /// Virtual duration
    #[arg(long, default_value = "2h", value_parser = parse_dur)]
    pub(crate) duration: i64,
    /// Share of pods replaced by a new pod per hour (0.1 = 10 %)
    #[arg(long, default_value_t = 0.0)]
    pub(crate) churn: f64,
    /// Samples per remote-write request
    #[arg(long, default_value_t = 2000)]
    pub(crate) batch: usize,
    /// Workers, each with one request in flight; pods are partitioned over them
    #[arg(long, default_value_t = 4)]
    pub(crate) concurrency: usize,
}

impl Workload {
    /// Fills in the default start time.
    pub(crate) fn resolve(mut self) -> Self {
        let now = crate::measure::now_seconds();
        let start = self.start.unwrap_or((now - self.duration / 1000) / 60 * 60);
        self.start = Some(start);
        self
    }
    pub(crate) fn start_ms(&self) -> i64 {
        self.start.expect("resolved") * 1000
    }
    pub(crate) fn steps(&self) -> usize {
        (self.duration / self.interval) as usize
    }
    pub(crate) fn pods(&self) -> usize {
        self.series.div_ceil(PER_POD)
    }
}

/// Parses "15s", "500ms", "2h", "1d" or plain seconds into milliseconds.
pub(crate) fn parse_dur(s: &str) -> Result<i64, LoadError> {
    let split = s.find(|c: char| c.is_alphabetic()).unwrap_or(s.len());
    let n: f64 = s[..split].parse().map_err(|_| LoadError::input(format!("bad duration {s:?}")))?;
    let unit = match &s[split..] {
        "ms" => 1.0,
        "" | "s" => 1e3,
        "m" => 60e3,
        "h" => 3600e3,
        "d" => 86400e3,
        _ => return Err(LoadError::input(format!("bad duration unit in {s:?}"))),
    };
    Ok((n * unit) as i64)
}

/// SplitMix64 finaliser, used as the hash and as the generator.
pub(crate) fn mix(x: u64) -> u64 {
    let z = x.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[derive(Clone, Copy)]
pub(crate) enum Kind {
    Const(f64),
    /// Counter in units of 10^-decimals; argument: largest mean rate per second in those units
    Counter {
        decimals: i32,
        max_rate: f64,
    },
    /// Counter accumulating full-precision floats
    CounterFloat,
    /// Random walk on integers in units of 10^-decimals, changing with probability p per step
    Gauge {
        decimals: i32,
        base: f64,
        spread: f64,
        p: f64,
    },
    /// Full-precision float redrawn around base with probability p per step
    GaugeFloat {
        base: f64,
        p: f64,
    },
    /// Classic histogram: bucket n of LE, then the sum, then the count
    Bucket(usize),
    HistSum,
    HistCount,
}

pub(crate) struct Spec {
    /// Family name as in a text-format TYPE line
    pub(crate) family: &'static str,
    pub(crate) typ: &'static str,
    pub(crate) name: String,
    pub(crate) labels: Vec<(&'static str, String)>,
    pub(crate) kind: Kind,
}

pub(crate) const LE: [&str; 12] =
    ["0.005", "0.01", "0.025", "0.05", "0.1", "0.25", "0.5", "1", "2.5", "5", "10", "+Inf"];

/// The series of one pod, grouped by family: application, runtime, container and kube metrics.
pub(crate) fn template() -> &'static [Spec] {
    static T: OnceLock<Vec<Spec>> = OnceLock::new();
    T.get_or_init(|| {
        let mut specs = Specs(Vec::new());
        add_application(&mut specs);
        add_platform(&mut specs);
        assert_eq!(specs.0.len(), PER_POD);
        specs.0
    })
}

struct Specs(Vec<Spec>);

impl Specs {
    fn add(
        &mut self,
        family: &'static str,
        typ: &'static str,
        suffix: &str,
        labels: &[(&'static str, &str)],
        kind: Kind,
    ) {
        let labels = labels.iter().map(|(name, value)| (*name, value.to_string())).collect();
        self.0.push(Spec { family, typ, name: format!("{family}{suffix}"), labels, kind });
    }
}

fn int(max_rate: f64) -> Kind {
    dec(0, max_rate)
}

fn dec(decimals: i32, max_rate: f64) -> Kind {
    Kind::Counter { decimals, max_rate }
}

fn gauge(decimals: i32, base: f64, spread: f64, p: f64) -> Kind {
    Kind::Gauge { decimals, base, spread, p }
}

fn add_application(specs: &mut Specs) {
    specs.add("up", "gauge", "", &[], Kind::Const(1.0));
    specs.add(
        "build_info",
        "gauge",
        "",
        &[("version", "1.42.0"), ("goversion", "go1.22.1")],
        Kind::Const(1.0),
    );
    specs.add("process_cpu_seconds_total", "counter", "", &[], dec(2, 80.0));
    specs.add("process_resident_memory_bytes", "gauge", "", &[], gauge(0, 4e8, 2e6, 0.7));
    specs.add("process_open_fds", "gauge", "", &[], gauge(0, 40.0, 2.0, 0.3));
    specs.add("go_goroutines", "gauge", "", &[], gauge(0, 120.0, 8.0, 0.9));
    specs.add("go_threads", "gauge", "", &[], gauge(0, 12.0, 1.0, 0.02));
    specs.add("go_memstats_alloc_bytes", "gauge", "", &[], gauge(0, 8e7, 8e6, 1.0));
    specs.add("go_memstats_heap_objects", "gauge", "", &[], gauge(0, 6e5, 4e4, 1.0));
    for q in ["0", "0.25", "0.5", "0.75", "1"] {
        let kind = Kind::GaugeFloat { base: 3e-4, p: 0.15 };
        specs.add("go_gc_duration_seconds", "summary", "", &[("quantile", q)], kind);
    }
    specs.add("go_gc_duration_seconds", "summary", "_sum", &[], Kind::CounterFloat);
    specs.add("go_gc_duration_seconds", "summary", "_count", &[], int(0.1));
    for method in ["GET", "POST", "PUT"] {
        for code in ["200", "204", "404", "500"] {
            let l = [("method", method), ("code", code)];
            specs.add("http_requests_total", "counter", "", &l, int(if code < "4" { 200.0 } else { 0.5 }));
        }
    }
    for handler in ["/api/v1/items", "/api/v1/orders"] {
        for (i, le) in LE.iter().enumerate() {
            let l = [("handler", handler), ("le", *le)];
            specs.add("http_request_duration_seconds", "histogram", "_bucket", &l, Kind::Bucket(i));
        }
        specs.add(
            "http_request_duration_seconds",
            "histogram",
            "_sum",
            &[("handler", handler)],
            Kind::HistSum,
        );
        specs.add(
            "http_request_duration_seconds",
            "histogram",
            "_count",
            &[("handler", handler)],
            Kind::HistCount,
        );
    }
    for service in ["auth", "billing", "catalog", "search", "users"] {
        for code in ["OK", "Unavailable"] {
            let kind = int(if code == "OK" { 60.0 } else { 0.02 });
            specs.add(
                "rpc_client_requests_total",
                "counter",
                "",
                &[("grpc_service", service), ("grpc_code", code)],
                kind,
            );
        }
    }
}

fn add_platform(specs: &mut Specs) {
    for cpu in ["cpu00", "cpu01"] {
        specs.add("container_cpu_usage_seconds_total", "counter", "", &[("cpu", cpu)], Kind::CounterFloat);
    }
    for image in ["app", "sidecar"] {
        specs.add(
            "container_memory_working_set_bytes",
            "gauge",
            "",
            &[("image", image)],
            gauge(0, 3e8, 4e6, 0.8),
        );
    }
    specs.add("container_network_receive_bytes_total", "counter", "", &[("interface", "eth0")], int(4e6));
    specs.add("container_network_transmit_bytes_total", "counter", "", &[("interface", "eth0")], int(4e6));
    for device in ["nvme0n1", "nvme1n1"] {
        specs.add("disk_io_time_seconds_total", "counter", "", &[("device", device)], dec(3, 300.0));
    }
    for queue in ["email", "events", "retry", "webhook"] {
        specs.add("queue_depth", "gauge", "", &[("queue", queue)], gauge(0, 20.0, 5.0, 0.25));
    }
    for cache in ["l1", "l2", "session", "template"] {
        specs.add("cache_hit_ratio", "gauge", "", &[("cache", cache)], gauge(4, 9000.0, 60.0, 0.6));
    }
    for phase in ["Failed", "Pending", "Running", "Succeeded", "Unknown"] {
        let on = if phase == "Running" { 1.0 } else { 0.0 };
        specs.add("kube_pod_status_phase", "gauge", "", &[("phase", phase)], Kind::Const(on));
    }
    specs.add(
        "kube_pod_info",
        "gauge",
        "",
        &[("host_network", "false"), ("priority_class", "default")],
        Kind::Const(1.0),
    );
    for sensor in ["inlet", "outlet"] {
        specs.add("temperature_celsius", "gauge", "", &[("sensor", sensor)], gauge(1, 450.0, 5.0, 0.7));
    }
    for pool in ["primary", "replica"] {
        for state in ["active", "idle", "waiting"] {
            specs.add(
                "db_pool_connections",
                "gauge",
                "",
                &[("pool", pool), ("state", state)],
                gauge(0, 8.0, 2.0, 0.4),
            );
        }
    }
    specs.add("last_reload_timestamp_seconds", "gauge", "", &[], Kind::Const(1.7e9));
    specs.add("sample_scrape_duration_seconds", "gauge", "", &[], Kind::GaugeFloat { base: 0.02, p: 1.0 });
    specs.add("sample_scrape_samples_scraped", "gauge", "", &[], Kind::Const(100.0));
    specs.add("sample_scrape_series_added", "gauge", "", &[], Kind::Const(0.0));
}

#[derive(Clone, Copy)]
struct State {
    rng: u64,
    v: f64,
    /// Per-series rate or level, drawn once
    rate: f64,
}

impl State {
    /// Uniform in [0, 1)
    fn unit(&mut self) -> f64 {
        self.rng = self.rng.wrapping_add(0x9e37_79b9_7f4a_7c15);
        (mix(self.rng) >> 11) as f64 / (1u64 << 53) as f64
    }
}

const JOBS: [&str; 20] = [
    "api-gateway",
    "auth",
    "billing",
    "cart",
    "catalog",
    "checkout",
    "events",
    "frontend",
    "gateway",
    "inventory",
    "mailer",
    "notifier",
    "orders",
    "payments",
    "pricing",
    "recommender",
    "reports",
    "search",
    "shipping",
    "users",
];

/// One pod slot, walked forward in time. A replaced pod keeps its slot and gets a new generation.
pub(crate) struct Pod {
    seed: u64,
    slot: usize,
    pub(crate) generation: u64,
    pub(crate) len: usize,
    churn_per_ms: f64,
    dt: f64,
    state: Vec<State>,
}

impl Pod {
    pub(crate) fn new(w: &Workload, slot: usize) -> Pod {
        let len = PER_POD.min(w.series - slot * PER_POD);
        let dt = w.interval as f64 / 1000.0;
        let mut pod = Pod {
            seed: w.seed,
            slot,
            generation: 0,
            len,
            churn_per_ms: w.churn / 3.6e6,
            dt,
            state: Vec::new(),
        };
        pod.reset();
        pod
    }

    fn hash(&self, salt: u64) -> u64 {
        mix(mix(mix(self.seed) ^ self.slot as u64) ^ (self.generation << 32) ^ salt)
    }

    fn reset(&mut self) {
        let fresh = self.generation > 0;
        self.state = (0..self.len)
            .map(|i| {
                let mut s = State { rng: self.hash(1000 + i as u64), v: 0.0, rate: 0.0 };
                // Log-uniform rates over 4 decades, with a quarter of the counters idle.
                let scale = if s.unit() < 0.25 { 0.0 } else { 10f64.powf(-4.0 * s.unit()) };
                let age = if fresh { 0.0 } else { s.unit() * 1e6 };
                match template()[i].kind {
                    Kind::Const(v) => s.v = v,
                    Kind::Counter { max_rate, .. } => {
                        s.rate = max_rate * scale;
                        s.v = (s.rate * age).floor();
                    }
                    Kind::CounterFloat => {
                        s.rate = 0.5 * scale.max(1e-3);
                        s.v = s.rate * age;
                    }
                    Kind::Gauge { base, .. } => s.v = (base * (0.5 + s.unit())).floor(),
                    Kind::GaugeFloat { base, .. } => {
                        s.rate = base * (0.5 + s.unit());
                        s.v = s.rate;
                    }
                    Kind::Bucket(n) => {
                        // A bell of rates around a centre shared by the pod's histograms.
                        let centre = (self.hash(7) % 8) as f64 + 1.0;
                        let total = 10f64.powf((self.hash(8) % 4) as f64 - 1.0);
                        s.rate = total * (-(n as f64 - centre).powi(2) / 3.0).exp();
                        s.v = (s.rate * age).floor();
                    }
                    Kind::HistSum => s.v = age * 1e-3,
                    Kind::HistCount => {}
                }
                s
            })
            .collect();
    }

    /// Constant scrape offset of this slot inside the interval, as real targets have.
    fn offset(&self, interval: i64) -> i64 {
        (mix(mix(self.seed) ^ (self.slot as u64) ^ 0xabcd) % interval as u64) as i64
    }

    pub(crate) fn timestamp(&self, w: &Workload, step: usize) -> i64 {
        w.start_ms() + step as i64 * w.interval + self.offset(w.interval)
    }

    /// Moves to the generation in force `elapsed` ms after the start; true if the pod was replaced.
    pub(crate) fn advance_to(&mut self, elapsed: i64) -> bool {
        let phase = (mix(self.seed ^ mix(self.slot as u64)) >> 11) as f64 / (1u64 << 53) as f64;
        let generation = (elapsed as f64 * self.churn_per_ms + phase) as u64;
        let replaced = generation != self.generation;
        if replaced {
            self.generation = generation;
            self.reset();
        }
        replaced
    }

    /// Values of the next step for all series of the pod.
    pub(crate) fn step(&mut self, out: &mut Vec<f64>) {
        out.clear();
        let (dt, mut cumulative, mut observed) = (self.dt, 0.0, 0.0);
        for (s, spec) in self.state.iter_mut().zip(template()) {
            let v = match spec.kind {
                Kind::Const(v) => v,
                Kind::Counter { decimals, .. } => {
                    s.v += (s.rate * dt * (0.5 + s.unit()) + s.unit()).floor() * f64::from(s.rate > 0.0);
                    s.v / 10f64.powi(decimals)
                }
                Kind::CounterFloat => {
                    s.v += s.rate * dt * (0.5 + s.unit());
                    s.v
                }
                Kind::Gauge { decimals, spread, p, .. } => {
                    if s.unit() < p {
                        s.v = (s.v + ((s.unit() * 2.0 - 1.0) * (spread + 0.5)).round()).abs();
                    }
                    s.v / 10f64.powi(decimals)
                }
                Kind::GaugeFloat { p, .. } => {
                    if s.unit() < p {
                        s.v = s.rate * (0.8 + 0.4 * s.unit());
                    }
                    s.v
                }
                Kind::Bucket(n) => {
                    if n == 0 {
                        (cumulative, observed) = (0.0, 0.0);
                    }
                    let inc = (s.rate * dt * (0.5 + s.unit()) + s.unit() * 0.999).floor();
                    let upper: f64 = LE[n.min(10)].parse().unwrap_or(10.0);
                    observed += inc * upper * (0.5 + 0.5 * s.unit());
                    s.v += inc;
                    cumulative += s.v;
                    cumulative
                }
                Kind::HistSum => {
                    s.v += observed;
                    s.v
                }
                Kind::HistCount => cumulative,
            };
            out.push(v);
        }
    }

    pub(crate) fn job(&self) -> &'static str {
        JOBS[self.slot % JOBS.len()]
    }

    pub(crate) fn pod_name(&self) -> String {
        let h = self.hash(1);
        format!("{}-{:010x}-{:05x}", self.job(), h >> 24, h & 0xf_ffff)
    }

    pub(crate) fn instance(&self) -> String {
        let h = self.hash(2);
        format!("10.{}.{}.{}:8080", h & 63, self.slot >> 8 & 255, self.slot & 255)
    }

    /// Labels of series `i` of this pod, sorted by name, `__name__` included.
    pub(crate) fn labels(&self, i: usize) -> Vec<(&'static str, String)> {
        let spec = &template()[i];
        let mut l = spec.labels.clone();
        l.extend([
            ("__name__", spec.name.clone()),
            ("cluster", format!("prod-{}", self.slot / JOBS.len() % 3)),
            ("container", self.job().to_string()),
            ("instance", self.instance()),
            ("job", self.job().to_string()),
            ("namespace", format!("team-{}", self.slot % JOBS.len() % 12)),
            ("node", format!("node-{:04}.c.internal", self.slot / 30)),
            ("pod", self.pod_name()),
        ]);
        l.sort();
        l
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn small() -> Workload {
        let (interval, duration) = (15_000, 7_200_000);
        Workload {
            seed: 1,
            series: 250,
            interval,
            start: Some(0),
            duration,
            churn: 0.5,
            batch: 7,
            concurrency: 2,
        }
    }

    #[test]
    fn deterministic_monotonic_and_truncated() {
        let w = small();
        assert_eq!(w.pods(), 3);
        let (mut a, mut b) = (Pod::new(&w, 1), Pod::new(&w, 1));
        let (mut prev, mut x, mut y) = (vec![0.0; PER_POD], vec![], vec![]);
        for step in 0..480 {
            let replaced = a.advance_to(step * 15_000);
            assert_eq!(replaced, b.advance_to(step * 15_000));
            a.step(&mut x);
            b.step(&mut y);
            assert_eq!(x, y);
            for (i, spec) in template().iter().enumerate() {
                let counter = matches!(spec.typ, "counter" | "histogram");
                assert!(replaced || !counter || x[i] >= prev[i], "{} went down", spec.name);
                if matches!(spec.kind, Kind::Bucket(n) if n > 0) {
                    assert!(x[i] >= x[i - 1], "buckets must be cumulative");
                }
            }
            prev.clone_from(&x);
        }
        assert!(a.generation > 0, "churn 0.5/h over 2 h must replace the pod");
        assert_eq!(Pod::new(&w, 2).len, 50);
    }

    #[test]
    fn label_sets_are_unique_sorted_and_sized() {
        let w = small();
        let mut seen = std::collections::HashSet::new();
        for slot in 0..3 {
            let p = Pod::new(&w, slot);
            for i in 0..p.len {
                let l = p.labels(i);
                assert!((8..=12).contains(&l.len()) && l.windows(2).all(|w| w[0].0 < w[1].0));
                assert!(seen.insert(l));
            }
        }
        assert_eq!(seen.len(), 250);
    }

    #[test]
    fn durations() {
        assert_eq!(parse_dur("15s").ok(), Some(15_000));
        assert_eq!(parse_dur("1.5h").ok(), Some(5_400_000));
        assert_eq!(parse_dur("30").ok(), Some(30_000));
        assert!(parse_dur("3y").is_err());
    }
}
