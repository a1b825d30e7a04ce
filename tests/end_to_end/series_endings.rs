//! However targets, jobs and rule groups change, and whichever scraper or ruler leaves, series end when they vanish and not before.
//!
//! A cluster with three scrapers and two rulers goes through changes. After each, its counts and alerts must become those of a model, and of a
//! real Prometheus if one runs beside it. A series without its marker would stay for five minutes, which is longer than any wait here.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::body::Bytes;
use axum::extract::Path as UrlPath;
use axum::routing::{get, post};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::differential::prometheus_with;
use crate::harness::{
    ApiClient, BinaryRelease, LocalCluster, RandomNumbers, choose_seed, now_ms, send_signal, until,
};

const INTERVAL_MS: i64 = 2000;
/// How many targets each job has, and how many groups each kind of rule: enough for every scraper and ruler to have some.
const COPIES: usize = 10;
const SEED: u64 = 59;
/// The metrics that go to a receiver of remote write. When pods are replaced, the series of the first end, and those of the second go on.
const SENT_METRICS: [&str; 2] = ["queue_depth", "volume_full"];

/// How many staleness markers the receiver got for each of [`SENT_METRICS`].
type SentMarkers = Arc<[AtomicUsize; 2]>;

#[derive(Clone, Copy, Debug)]
enum Change {
    /// Adds or removes a `labeldrop`.
    Relabel,
    /// Sets or lifts a `body_size_limit` that fails every scrape. With a `sample_limit`, Prometheus 3.5 leaves some series without a marker.
    Limit,
    /// Replaces the targets of both jobs. The series of one job stay the same.
    ReplacePods,
    RenameGroups,
    StopScraper,
    KillScraper,
    StopRuler,
    KillRuler,
}

/// What the configuration depends on.
#[derive(Default)]
struct Setup {
    drops_build: bool,
    is_limited: bool,
    pod_generation: usize,
    group_generation: usize,
}

impl Setup {
    fn config(&self, pages: &str, rules: &Path) -> String {
        let targets = |path: &str| -> Vec<Value> {
            let target = |copy| {
                let pod = format!("{}-{copy}", self.pod_generation);
                json!({"targets": [pages], "labels": {"pod": pod, "__metrics_path__": format!("/{path}/{copy}")}})
            };
            (0..COPIES).map(target).collect()
        };
        let dropped = if self.drops_build {
            vec![json!({"action": "labeldrop", "regex": "build"})]
        } else {
            Vec::new()
        };
        let interval = format!("{INTERVAL_MS}ms");
        json!({
            "global": {"scrape_interval": interval, "evaluation_interval": interval, "external_labels": {"cluster": "twin"}},
            "rule_files": [rules],
            "remote_write": SENT_METRICS.map(|name| json!({
                "url": format!("http://{pages}/write/{name}"), "queue_config": {"batch_send_deadline": "100ms"},
                "write_relabel_configs": [{"action": "keep", "source_labels": ["__name__"], "regex": name}],
            })),
            "scrape_configs": [
                {"job_name": "queues", "static_configs": targets("queues"), "metric_relabel_configs": dropped,
                 "body_size_limit": if self.is_limited { "1B" } else { "1MB" }},
                {"job_name": "volumes", "static_configs": targets("volumes"),
                 "metric_relabel_configs": [{"action": "labeldrop", "regex": "pod|instance"}]},
            ],
        })
        .to_string()
    }

    fn rules(&self) -> String {
        let alerts = [("VolumeFull", "volume_full == 1"), ("Errors", "team:errors > 0")];
        let mut groups = vec![
            json!({"name": "alerts", "rules": alerts.map(|(name, expr)| json!({"alert": name, "expr": expr}))}),
        ];
        for copy in 0..COPIES {
            let labels = json!({"team": copy.to_string()});
            let errors = json!({"record": "team:errors", "expr": "vector(1)", "labels": labels});
            groups
                .push(json!({"name": format!("errors-{}-{copy}", self.group_generation), "rules": [errors]}));
            let depth =
                json!({"record": "team:depth", "expr": "sum by (revision) (queue_depth)", "labels": labels});
            groups.push(json!({"name": format!("depth-{copy}"), "rules": [depth]}));
        }
        json!({"groups": groups}).to_string()
    }

    /// Returns queries, each with its only value, or `None` for an empty result.
    fn expected(&self, revision: usize) -> Vec<(String, Option<usize>)> {
        let scraped = |value| (!self.is_limited).then_some(value);
        let build = if self.drops_build { "" } else { "b7" };
        vec![
            (format!("sum(queue_depth{{revision='{revision}', build='{build}'}})"), scraped(2 * COPIES)),
            (format!("count(up{{pod=~'{}-.*'}})", self.pod_generation), Some(2 * COPIES)),
            (format!("sum(team:depth{{revision='{revision}'}})"), scraped(2 * COPIES * COPIES)),
            ("sum(queue_depth)".to_owned(), scraped(2 * COPIES)),
            ("count(up{job=~'queues|volumes'})".to_owned(), Some(2 * COPIES)),
            ("count(team:depth)".to_owned(), scraped(COPIES)),
            (
                "count(ALERTS{alertstate='firing', alertname=~'VolumeFull|Errors'})".to_owned(),
                Some(2 * COPIES),
            ),
        ]
    }
}

/// Serves the pages of all targets, and the receiver, until the test ends; returns the address.
async fn serve_pages(revision: Arc<AtomicUsize>, markers: SentMarkers) -> String {
    let queues = async move || {
        let revision = revision.load(Ordering::SeqCst);
        let text = ["a", "b"].map(|queue| {
            format!("queue_depth{{queue=\"{queue}\",build=\"b7\",revision=\"{revision}\"}} 1\n")
        });
        text.concat()
    };
    let volumes = async |UrlPath(copy): UrlPath<String>| format!("volume_full{{volume=\"{copy}\"}} 1\n");
    let routes = Router::new().route("/queues/{copy}", get(queues)).route("/volumes/{copy}", get(volumes));
    let receive = async move |UrlPath(name): UrlPath<String>, body: Bytes| {
        let request = snap::raw::Decoder::new().decompress_vec(&body).expect("it is compressed");
        let count = request.windows(8).filter(|bytes| *bytes == model::stale_nan().to_le_bytes()).count();
        markers[usize::from(name == SENT_METRICS[1])].fetch_add(count, Ordering::SeqCst);
    };
    let routes = routes.route("/write/{name}", post(receive));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    tokio::spawn(async move { axum::serve(listener, routes).await });
    address
}

/// The cluster, and perhaps a Prometheus with the same files.
struct Twins {
    dir: PathBuf,
    pages: String,
    revision: Arc<AtomicUsize>,
    markers: SentMarkers,
    setup: Setup,
    cluster: LocalCluster,
    prometheus: Option<(u32, ApiClient)>,
    /// The scrapers and rulers that run.
    writers: Vec<&'static str>,
    /// Those that were stopped or killed in this step.
    gone: Vec<&'static str>,
}

impl Twins {
    async fn start(dir: &Path) -> Self {
        let revision = Arc::new(AtomicUsize::new(0));
        let markers = SentMarkers::default();
        let pages = serve_pages(revision.clone(), markers.clone()).await;
        let setup = Setup::default();
        write_files(dir, &setup, &pages);
        let file = format!("--config.file={}", dir.join("prometheus.yml").display());
        let mut cluster = LocalCluster::start(dir, &[file]).await;
        cluster.add_scraper("scraper-2", "scraper-1").await;
        cluster.add("second", "ruler", BinaryRelease::Today).await;
        let writers = vec!["scraper-0", "scraper-1", "scraper-2", "ruler", "second"];
        Self {
            dir: dir.to_owned(),
            pages,
            revision,
            markers,
            setup,
            cluster,
            prometheus: None,
            writers,
            gone: Vec::new(),
        }
    }

    /// Makes changes at once, while the series of one job are replaced, and waits for the right answers.
    async fn step(&mut self, changes: &[Change]) {
        for name in std::mem::take(&mut self.gone) {
            self.cluster.start_again(name).await;
            self.writers.push(name);
        }
        for change in changes {
            match change {
                Change::Relabel => self.setup.drops_build ^= true,
                Change::Limit => self.setup.is_limited ^= true,
                Change::ReplacePods => self.setup.pod_generation += 1,
                Change::RenameGroups => self.setup.group_generation += 1,
                Change::StopScraper => self.remove("scraper-0", "TERM").await,
                Change::KillScraper => self.remove("scraper-1", "KILL").await,
                Change::StopRuler => self.remove("ruler", "TERM").await,
                Change::KillRuler => self.remove("second", "KILL").await,
            }
        }
        let revision = self.revision.fetch_add(1, Ordering::SeqCst) + 1;
        write_files(&self.dir, &self.setup, &self.pages);
        self.writers.iter().for_each(|name| self.cluster.signal(name, "HUP"));
        let mut apis = vec![self.cluster.api()];
        if let Some((pid, api)) = &self.prometheus {
            send_signal(*pid, "HUP");
            apis.push(ApiClient::new(api.address()));
        }
        for api in &apis {
            for (query, expected) in self.setup.expected(revision) {
                until(&format!("{query} at {} after {changes:?}", api.address()), async || {
                    let found = api.instant(&query, None).await?.first().map(|(_, value)| *value as usize);
                    if found == expected { Ok(()) } else { Err(format!("{found:?}, not {expected:?}")) }
                })
                .await;
            }
        }
    }

    async fn remove(&mut self, name: &'static str, signal: &str) {
        if signal == "KILL" {
            self.cluster.kill(name).await;
        } else {
            self.cluster.stop(name).await;
        }
        self.writers.retain(|writer| *writer != name);
        self.gone.push(name);
    }

    fn sent_markers(&self) -> [usize; 2] {
        self.markers.each_ref().map(|count| count.load(Ordering::SeqCst))
    }

    /// Checks that since `before`, the receiver got markers for the series of replaced pods that ended, and none for those that go on.
    async fn check_sent_markers(&self, before: [usize; 2]) -> Result<(), String> {
        until("markers at the receiver", async || match self.sent_markers()[0] - before[0] {
            count if count >= 2 * COPIES => Ok(()),
            count => Err(format!("{count} markers")),
        })
        .await;
        match self.sent_markers()[1] - before[1] {
            0 => Ok(()),
            count => Err(format!("the receiver got {count} markers of series that go on")),
        }
    }

    /// Checks that no marker interrupts a series whose next sample came in time. One that came late, as on a busy machine, proves nothing.
    async fn check_no_gaps(&self, start_ms: i64) -> Result<(), String> {
        let api = self.cluster.api();
        let end_ms = now_ms();
        for name in ["volume_full", "team:errors"] {
            let steps = until("a graph", async || api.range(name, start_ms, end_ms, 100).await).await;
            let steps: BTreeMap<_, _> = steps.into_iter().collect();
            let raw =
                until("samples", async || api.raw(&format!("{name}[{}ms]", end_ms - start_ms), end_ms).await)
                    .await;
            if raw.len() != COPIES {
                return Err(format!("{} series of {name}", raw.len()));
            }
            for (labels, samples) in raw {
                for pair in samples.windows(2).filter(|pair| pair[1].0 - pair[0].0 < INTERVAL_MS * 3 / 2) {
                    let last_step_ms = (pair[1].0 - 1) / 100 * 100;
                    let is_displayed = steps[&labels].iter().any(|(time_ms, _)| *time_ms == last_step_ms);
                    if !is_displayed && last_step_ms >= pair[0].0 {
                        return Err(format!("{labels:?} has a gap within {pair:?}"));
                    }
                }
            }
        }
        Ok(())
    }
}

/// Writes the files whole, since processes may read them at any time.
fn write_files(dir: &Path, setup: &Setup, pages: &str) {
    let rules = dir.join("rules.yml");
    for (path, text) in
        [(rules.clone(), setup.rules()), (dir.join("prometheus.yml"), setup.config(pages, &rules))]
    {
        fs::write(dir.join("new"), text).expect("a file");
        fs::rename(dir.join("new"), path).expect("one directory");
    }
}

#[tokio::test]
async fn series_end_when_they_vanish_and_not_before() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut twins = Twins::start(dir.path()).await;
    twins.step(&[]).await;
    twins.step(&[Change::Relabel]).await;
    // If the cluster stalls for two intervals, a marker can overtake the successor's first sample. Markers that do not wait make gaps every time.
    until("a replacement without gaps", async || {
        let start_ms = now_ms() - INTERVAL_MS;
        let markers = twins.sent_markers();
        twins.step(&[Change::ReplacePods, Change::RenameGroups]).await;
        twins.check_sent_markers(markers).await?;
        twins.check_no_gaps(start_ms).await
    })
    .await;
    twins.step(&[Change::KillScraper, Change::KillRuler, Change::StopScraper]).await;
}

#[tokio::test]
#[ignore = "needs Prometheus 3"]
async fn series_change_hands_as_in_one_undisturbed_prometheus() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut twins = Twins::start(dir.path()).await;
    let config = fs::read_to_string(dir.path().join("prometheus.yml")).expect("it was written");
    let (prometheus, address) = prometheus_with(&config, "", dir.path()).await;
    twins.prometheus = Some((prometheus.pid(), ApiClient::new(&address)));
    twins.step(&[]).await;
    let mut random = RandomNumbers::new(choose_seed(SEED));
    // Each change happens once; the seed decides which of the files meets which of the processes, and when.
    let mut of_files = vec![Change::Relabel, Change::Limit, Change::ReplacePods, Change::RenameGroups];
    let mut of_processes =
        vec![Change::StopScraper, Change::KillScraper, Change::StopRuler, Change::KillRuler];
    while !of_files.is_empty() {
        let mut changes = vec![
            of_files.remove(random.below(of_files.len())),
            of_processes.remove(random.below(of_processes.len())),
        ];
        if twins.setup.is_limited {
            changes.push(Change::Limit);
        }
        twins.step(&changes).await;
    }
}
