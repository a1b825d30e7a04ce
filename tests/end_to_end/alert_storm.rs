//! Fifty thousand alerts begin at once: everybody hears of them soon, and nothing else waits for them. Run by hand, with a release build
//! that `NORN_TEST_RELEASE_BUILD` names.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Bytes;
use cluster::{ControlCommand, ControlState};
use model::{Epoch, NodeId};
use session::{ControlClient, SessionError};
use tokio::net::TcpListener;

use crate::harness::{BinaryRelease, LocalCluster, RemoteWriter, free_ports, now_ms, series, until};

const ALERTS: usize = 50_000;
const BATCH: usize = 5_000;
/// How long lease commands are measured before the storm: what they take then is the machine's.
const CALM: Duration = Duration::from_secs(10);
/// What the names of hosts begin with; a number of this many digits follows.
const HOST: &str = "host-";
const HOST_DIGITS: usize = 5;

/// Takes what is posted and counts the hosts that it names. It reads no JSON: that would take the processors from whom it measures.
struct AlertCounter {
    address: String,
    count: Arc<AtomicUsize>,
}

impl AlertCounter {
    async fn start() -> Self {
        let socket = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = socket.local_addr().expect("it is bound").to_string();
        let heard: Arc<[AtomicBool]> = (0..ALERTS).map(|_| AtomicBool::new(false)).collect();
        let count = Arc::<AtomicUsize>::default();
        let listener = Self { address, count: Arc::clone(&count) };
        let take = move |body: Bytes| async move {
            let text = std::str::from_utf8(&body).expect("text");
            for (at, name) in text.match_indices(HOST) {
                let digits = &text[at + name.len()..][..HOST_DIGITS];
                let host: usize = digits.parse().expect("a number");
                if !heard[host].swap(true, Ordering::Relaxed) {
                    count.fetch_add(1, Ordering::Relaxed);
                }
            }
        };
        tokio::spawn(async move { axum::serve(socket, Router::new().fallback(take)).await });
        listener
    }

    /// Waits until all alerts were heard of.
    async fn all(&self) {
        until("all alerts to be told", async || match self.count.load(Ordering::Relaxed) {
            ALERTS => Ok(()),
            count => Err(format!("{count} of {ALERTS}")),
        })
        .await;
    }
}

/// Returns the most memory that a process has used, in MB.
fn memory_mb(pid: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
    let line = status.lines().find(|line| line.starts_with("VmHWM:")).expect("Linux says it");
    line.split_whitespace().nth(1).and_then(|kb| kb.parse::<u64>().ok()).expect("a number") / 1024
}

/// Writes the files, and returns the flags that name them.
fn configure(dir: &Path, ruled: &str, hook: &str) -> [String; 3] {
    let write = |name: &str, text: String| fs::write(dir.join(name), text).expect("a file");
    write(
        "prometheus.yml",
        format!(
            "global: {{evaluation_interval: 10s}}\nrule_files: [rules.yml]\n\
             alerting: {{alertmanagers: [{{static_configs: [{{targets: ['{}']}}]}}]}}\n",
            ruled
        ),
    );
    let rules = "groups: [{name: g, rules: [{alert: Burns, expr: load > 0 and on() storm, labels: {severity: page}, annotations: \
                 {summary: '{{ $labels.instance }} in {{ $labels.zone }} has a load of {{ $value | humanize }}'}}]}]\n";
    write("rules.yml", rules.to_owned());
    write(
        "alertmanager.yml",
        format!(
            "route: {{receiver: hook, group_by: [zone]}}\n\
             receivers: [{{name: hook, webhook_configs: [{{url: 'http://{}'}}]}}]\n",
            hook
        ),
    );
    let file = |name: &str| dir.join(name).display().to_string();
    [
        format!("--config.file={}", file("prometheus.yml")),
        format!("--alertmanager.config-file={}", file("alertmanager.yml")),
        format!("--alertmanager.notification-queue-capacity={}", 2 * ALERTS),
    ]
}

/// Asks for a lease again and again until told to stop, and returns how long the responses took, the longest last.
async fn ask_for_leases(client: ControlClient, over: &AtomicBool) -> Vec<Duration> {
    // Nobody is called so: the command goes through the log, and is refused there.
    let command = ControlCommand::AcquireLease {
        lease: "probe".into(),
        node: NodeId(u64::MAX),
        member_epoch: Epoch(1),
    };
    let mut took = Vec::new();
    while !over.load(Ordering::Relaxed) {
        let began = Instant::now();
        let response = client.propose(&ControlState::newest(), &command).await;
        assert!(matches!(response, Err(SessionError::Refused(_))), "there is no such member: {response:?}");
        took.push(began.elapsed());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    took.sort();
    took
}

/// Prints how long responses took, the longest last.
fn print_waits(when: &str, took: &[Duration]) {
    let at = |part: usize| took[(took.len() - 1) * part / 100].as_millis();
    let count = took.len();
    let median = at(50);
    let most = at(99);
    let longest = at(100);
    eprintln!("{count} lease commands {when}: median {median} ms, 99 % {most} ms, longest {longest} ms");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes 3 minutes and a release build"]
async fn a_storm_of_alerts_is_told_and_holds_up_nobody() {
    let binary = std::env::var("NORN_TEST_RELEASE_BUILD").expect("NORN_TEST_RELEASE_BUILD names a binary");
    let dir = tempfile::tempdir().expect("a directory");
    let ruled = AlertCounter::start().await;
    let hook = AlertCounter::start().await;
    let flags = configure(dir.path(), &ruled.address, &hook.address);
    let release = BinaryRelease::Earlier(Path::new(&binary));
    let cluster = LocalCluster::start_release(release, dir.path(), free_ports(24), &flags).await;
    let over = AtomicBool::new(false);
    let storm = async {
        let remote = RemoteWriter::new(cluster.api().address());
        let at_ms = now_ms();
        for batch in 0..ALERTS / BATCH {
            let one = |index: usize| {
                let instance = format!("{HOST}{:05}.example.org:9100", batch * BATCH + index);
                let zone = format!("zone-{:02}", index % 100);
                series(
                    "load",
                    &[("instance", &instance), ("job", "node"), ("zone", &zone)],
                    vec![(at_ms, 1.0)],
                )
            };
            let all: Vec<_> = (0..BATCH).map(one).collect();
            until("samples to be taken", async || remote.write(&all).await).await;
        }
        // Until this one is there, nothing fires: all alerts begin in one evaluation.
        let storm = [series("storm", &[], vec![(now_ms(), 1.0)])];
        until("the last sample to be taken", async || remote.write(&storm).await).await;
        let began = Instant::now();
        let listeners = [(&ruled, "an Alertmanager"), (&hook, "a webhook of the built-in one")];
        futures::future::join_all(listeners.map(|(listener, whose)| async move {
            listener.all().await;
            eprintln!(
                "{whose} has heard of all {ALERTS} alerts after {:.1} s",
                began.elapsed().as_secs_f64()
            );
        }))
        .await;
        over.store(true, Ordering::Relaxed);
    };
    let before = async {
        tokio::time::sleep(CALM).await;
        over.store(true, Ordering::Relaxed);
    };
    let (took, ()) = tokio::join!(ask_for_leases(cluster.control(), &over), before);
    print_waits("before the storm", &took);
    over.store(false, Ordering::Relaxed);
    let (took, ()) = tokio::join!(ask_for_leases(cluster.control(), &over), storm);
    print_waits("in the storm", &took);
    for name in ["ingester-0", "ruler", "alertmanager", "querier"] {
        eprintln!("{name}: {} MB", memory_mb(cluster.node(name).pid));
    }
}
