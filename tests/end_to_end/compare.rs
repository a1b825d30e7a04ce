//! `norn compare` beside a real Prometheus: one Norn is set up rightly, and another has all mistakes at once, each in a job or a
//! rule of its own.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use crate::differential::prometheus_with;
use crate::harness::{
    NornProcess, RemoteWriter, ScrapeTarget, WebhookInbox, free_ports, norn_command, now_ms, series, until,
};

/// `FIRST` and `SECOND` are the addresses of the targets, and `INBOX` that of an Alertmanager.
const JOBS: &str = "
global: {scrape_interval: 1s, evaluation_interval: 1s, external_labels: {site: eu}}
rule_files: [rules.yml]
alerting:
  alertmanagers: [{path_prefix: /paging, basic_auth: {username: a, password: b}, static_configs: [{targets: [INBOX]}]}]
  alert_relabel_configs: [{target_label: tier, replacement: 1}]
scrape_configs:
  - {job_name: forgotten, static_configs: [{targets: [FIRST]}]}
  - {job_name: pair, static_configs: [{targets: [FIRST, SECOND]}]}
  - {job_name: single, static_configs: [{targets: [FIRST]}]}
  - {job_name: labelled, static_configs: [{targets: [FIRST], labels: {team: shop}}]}
  - {job_name: reached, metrics_path: /metrics, static_configs: [{targets: [FIRST]}]}
  - {metric_relabel_configs: [{source_labels: [__name__], regex: disk_used, target_label: __name__, replacement: renamed}],
     job_name: often, scrape_interval: 1s, static_configs: [{targets: [FIRST]}]}
  - {job_name: whole, static_configs: [{targets: [FIRST]}]}
  - {job_name: probed, sample_limit: 900, params: {module: [a]}, static_configs: [{targets: [FIRST]}]}
  - {job_name: detailed, static_configs: [{targets: [FIRST]}]}
  - {job_name: idle}
otlp: {promote_resource_attributes: [zone]}
";

const RULES: &str = "
groups:
  - name: all
    rules:
      - {record: 'job:asked:rate', expr: 'sum by(job)(rate(asked_total{job=\"single\"}[1m]))>bool -1'}
      - {record: 'job:up:sum', expr: 'sum by (job) (up)'}
      - {alert: Full, expr: 'disk_used{job=\"whole\"} > 0.5', labels: {severity: page}}
      - {alert: Slow, expr: 'vector(1)', for: 1s}
      - {alert: Never, expr: 'no_such_metric > 0', annotations: {summary: Never}}
  - name: more
    rules:
      - {record: 'job:up:share', expr: 'sum by (job) (up) / job:up:sum'}
      - {record: age, expr: 'time() - timestamp(up{job=\"single\"})'}
";

/// What is replaced in the two files, and the cause and the words with which it must be reported.
const MISTAKES: [(&str, &str, &str, &str); 24] = [
    ("[INBOX]", "[SECOND]", "delivery_fails", "it has accepted nothing"),
    ("  - {job_name: idle", "#", "job_missing", "job idle"),
    ("attributes: [zone]", "attributes: []", "setting_differs", "otlp.promote_resource_attributes"),
    ("basic_auth: {username: a, password: b}, ", "", "outputs_differ", "only OLD has basic_auth"),
    ("sample_limit: 900, ", "", "setting_differs", "900 in OLD, 0 in NEW"),
    ("prefix: /paging", "prefix: /other", "outputs_differ", "/paging"),
    ("target_label: tier", "target_label: rank", "outputs_differ", "alert_relabel_configs"),
    ("replacement: renamed", "replacement: unwanted", "series_added", "unwanted"),
    ("site: eu", "site: ue", "external_labels_differ", "external label site"),
    (", annotations: {summary: Never}", "", "rule_differs", "lacks the annotation summary"),
    ("name: more", "name: more\n    interval: 2s", "rule_interval_differs", "every 2s in NEW"),
    (
        "- {alert: Never",
        "- {alert: Never, expr: other or vector(1)}\n      - {alert: Never",
        "rule_doubled",
        "also has other",
    ),
    (
        "- {record: age",
        "- {record: 'job:up:share', expr: 'sum by (job) (up) / job:up:sum'}\n      - {record: age",
        "rule_doubled",
        "2 times",
    ),
    ("module: [a]", "module: [b]", "scrape_differs", "parameter module"),
    ("  - {job_name: forgotten", "#", "job_missing", "job forgotten"),
    ("[FIRST, SECOND]", "[FIRST]", "target_missing", "job pair"),
    (
        "single, static_configs: [{targets: [FIRST",
        "single, static_configs: [{targets: [FIRST, SECOND",
        "series_added",
        "job single",
    ),
    (", labels: {team: shop}", "", "labels_differ", "NEW lacks the label team"),
    ("metrics_path: /metrics", "metrics_path: /wrong", "target_down", "404"),
    ("often, scrape_interval: 1s", "often, scrape_interval: 2s", "interval_differs", "every 2s in NEW"),
    (
        "whole,",
        "whole, metric_relabel_configs: [{source_labels: [__name__], regex: disk_used, action: drop}],",
        "series_missing",
        "only OLD has disk_used",
    ),
    (
        "detailed,",
        "detailed, metric_relabel_configs: [{regex: device, action: labeldrop}],",
        "labels_differ",
        "NEW lacks the label device",
    ),
    ("      - {record: 'job:up:sum'", "#", "rule_missing", "job:up:sum"),
    ("for: 1s", "for: 1h", "rule_differs", "for 3600s"),
];

/// The mistakes in flags and in what is pushed, and the effects that others must have.
const FURTHER_FINDINGS: [(&str, &str); 10] = [
    ("history_differs", "the sum of price"),
    ("history_differs", "staging"),
    ("history_hole", "series of stock"),
    ("retention_shorter", "2d in NEW"),
    ("history_hole", "jobs holed"),
    ("history_short", "jobs short"),
    ("answers_differ", "100 in OLD and 200 in NEW"),
    ("alerts_differ", "fires only in OLD"),
    ("target_missing", "Shop / Targets"),
    ("series_missing", "rule Full"),
];

#[derive(Clone, Copy, PartialEq)]
enum Setup {
    Right,
    Wrong,
}

/// Writes the rule file into a new directory, and returns the text of the configuration.
fn configure(dir: &Path, setup: Setup, peers: [&str; 3]) -> String {
    let [mut jobs, mut rules] = [JOBS, RULES].map(str::to_owned);
    for (right, wrong, _, _) in MISTAKES.iter().filter(|_| setup == Setup::Wrong) {
        assert!(jobs.contains(right) || rules.contains(right), "{right}");
        jobs = jobs.replace(right, wrong);
        rules = rules.replace(right, wrong);
    }
    fs::create_dir(dir).expect("a directory");
    fs::write(dir.join("rules.yml"), rules).expect("a file");
    let [first, second, inbox] = peers.map(|address| format!("'{address}'"));
    jobs.replace("FIRST", &first).replace("SECOND", &second).replace("INBOX", &inbox)
}

/// Pushes 50 minutes of history that end at `end_ms`, which all servers still accept beside their scrapes.
async fn push_history(address: &str, setup: Setup, end_ms: i64) {
    let samples = |is_lost: fn(i64) -> bool, value: f64| {
        let minutes = (0..=50).filter(|minute| setup == Setup::Right || !is_lost(*minute));
        minutes.map(|minute| (end_ms - (50 - minute) * 60_000, value)).collect()
    };
    let written = [
        series("up", &[("job", "holed")], samples(|minute| (15..35).contains(&minute), 1.0)),
        series("up", &[("job", "short")], samples(|minute| minute < 25, 1.0)),
        series(
            "up",
            &[("job", "moved"), ("env", if setup == Setup::Right { "live" } else { "staging" })],
            samples(|_| false, 1.0),
        ),
        series("stock", &[], samples(|minute| minute < 50, 1.0)),
        series("price", &[], samples(|_| false, if setup == Setup::Right { 100.0 } else { 200.0 })),
    ];
    RemoteWriter::new(address).write(&written).await.expect("acknowledged");
}

async fn start_norn(dir: &Path, setup: Setup, peers: [&str; 3]) -> NornProcess {
    let window = "storage: {tsdb: {out_of_order_time_window: 1h}}\n";
    let config = configure(dir, setup, peers) + window;
    fs::write(dir.join("norn.yml"), config).expect("a file");
    let retention =
        format!("--storage.tsdb.retention.time={}", if setup == Setup::Right { "50y" } else { "2d" });
    NornProcess::standalone(dir, free_ports(1), &["--config.file=norn.yml", &retention]).await
}

async fn compare(dir: &Path, old: &str, new: &str, output: &str) -> (Option<i32>, String) {
    compare_with(dir, [old, new], &["--queries=queries.txt", "--dashboards=dashboards", "--output", output])
        .await
}

/// Returns the exit code and the output.
async fn compare_with(dir: &Path, servers: [&str; 2], flags: &[&str]) -> (Option<i32>, String) {
    let mut command = norn_command();
    command.arg("compare").args(servers.map(|address| format!("http://{address}"))).current_dir(dir);
    command.args(["--range=8s", "--history=1d"]).args(flags);
    // The targets are served by this test's runtime.
    let ended =
        tokio::task::spawn_blocking(move || command.output()).await.expect("no panic").expect("it starts");
    let text = if ended.stdout.is_empty() { ended.stderr } else { ended.stdout };
    (ended.status.code(), String::from_utf8_lossy(&text).into_owned())
}

fn is_reported(report: &Value, cause: &str, words: &str) -> bool {
    let mut groups = report["causes"].as_array().into_iter().flatten();
    groups.any(|group| group["cause"] == cause && group["differences"].to_string().contains(words))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus 3"]
async fn a_right_move_passes_and_each_mistake_is_found() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let text = "disk_used{device=\"sda\"} 0.9\n";
    let targets = [ScrapeTarget::start(text).await, ScrapeTarget::start(text).await];
    let inbox = WebhookInbox::start().await;
    let peers = [&*targets[0].address, &*targets[1].address, &*inbox.address];
    fs::write(dir.join("queries.txt"), "# A comment.\nprice\ntopk(1, up)\nasked_total\nscalar(up)\n")
        .expect("a file");
    let panel = json!({"title": "Targets", "targets": [{"expr": "count by (job) (up{job=\"pair\", instance=~\"$host\"})"}]});
    let panels =
        json!([panel, {"libraryPanel": {"uid": "1", "name": "Lost"}}, {"libraryPanel": {"uid": "2"}}]);
    fs::create_dir_all(dir.join("dashboards/team")).expect("a directory");
    for (name, content) in [
        ("team/SHOP.JSON", json!({"title": "Shop", "panels": panels})),
        ("library.json", json!({"result": {"uid": "2", "model": {"targets": [{"expr": "price"}]}}})),
    ] {
        fs::write(dir.join("dashboards").join(name), content.to_string()).expect("a file");
    }
    let home = dir.join("old");
    let (_prometheus, old) = prometheus_with(&configure(&home, Setup::Right, peers), "", &home).await;
    let right = start_norn(&dir.join("right"), Setup::Right, peers).await;
    let wrong = start_norn(&dir.join("wrong"), Setup::Wrong, peers).await;
    let end_ms = now_ms() - 30_000;
    // Each server has its own moments, as if it had scraped.
    push_history(&old, Setup::Right, end_ms).await;
    push_history(&right.address, Setup::Right, end_ms - 7000).await;
    push_history(&wrong.address, Setup::Wrong, end_ms - 7000).await;

    // Prometheus begins to scrape some seconds after Norn, and those must have left the range.
    let report = until("a comparison of everything, without a difference", async || {
        let (code, text) = compare(dir, &old, &right.address, "json").await;
        let report: Value = serde_json::from_str(&text).expect(&text);
        let counts = [
            ("settings", 4),
            ("outputs", 2),
            ("targets", 10),
            ("rules", 7),
            ("alerts", 2),
            ("history", 12),
            ("answers", 10),
        ];
        let is_whole = counts.iter().all(|(check, same)| report["checks"][check]["same"] == *same);
        if code == Some(0) && is_whole && report["causes"] == json!([]) { Ok(report) } else { Err(text) }
    })
    .await;
    let left_out: Vec<&Value> =
        report["not_compared"].as_array().into_iter().flatten().map(|line| &line["subject"]).collect();
    assert_eq!(
        left_out,
        ["Shop / Lost", "other queries that need --enable-feature", "rule Never", "scalar(up)"]
    );
    assert_eq!(report["files"]["queries.txt"], json!({"queries": 4, "compared": 3}));

    let findings = MISTAKES.map(|(_, _, cause, words)| (cause, words));
    until("all mistakes", async || {
        let (code, text) = compare(dir, &old, &wrong.address, "json").await;
        assert_eq!(code, Some(1), "{text}");
        let report: Value = serde_json::from_str(&text).expect(&text);
        let mut expected = findings.iter().chain(&FURTHER_FINDINGS);
        let unreported = expected.find(|(cause, words)| !is_reported(&report, cause, words));
        unreported.map_or(Ok(()), |finding| Err(format!("{finding:?} is not in {text}")))
    })
    .await;
    let (_, text) = compare(dir, &old, &wrong.address, "table").await;
    assert!(text.starts_with("NEW lacks jobs") && text.ends_with("The servers differ.\n"), "{text}");

    let (code, text) = compare(dir, &old, &targets[0].address, "table").await;
    assert!(code == Some(2) && text.contains("NEW answers no query"), "{text}");
}

/// Writes the files of a server that scrapes the old one and writes to it. `number` is its tenant there and its rule's offset.
fn configure_switch(home: &Path, old: &str, number: u8) -> String {
    fs::create_dir(home).expect("a directory");
    let config = format!(
        "global: {{scrape_interval: 1s, external_labels: {{replica: a}}}}\nrule_files: [rules.yml]\nscrape_config_files: [jobs.yml]\n\
         remote_write: [{{url: 'http://{old}/missing', headers: {{X-Scope-OrgID: t{number}}}}}]\n"
    );
    let rules =
        format!("groups: [{{name: g, query_offset: {number}s, rules: [{{record: one, expr: vector(1)}}]}}]");
    let jobs = format!(
        "scrape_configs: [{{job_name: self, label_limit: {number}0, static_configs: [{{targets: ['{old}']}}]}}]"
    );
    for (name, text) in [("norn.yml", &config), ("rules.yml", &rules), ("jobs.yml", &jobs)] {
        fs::write(home.join(name), text).expect("a file");
    }
    config
}

#[tokio::test(flavor = "multi_thread")]
async fn the_final_comparison_finds_what_would_end_with_the_old_server() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let port = free_ports(2);
    let address = format!("127.0.0.1:{port}");
    let before = configure_switch(&dir.join("old"), &address, 5)
        .replace("headers:", "write_relabel_configs: [{action: labeldrop, regex: replica}], headers:")
        + "alerting: {alertmanagers: [{static_configs: [{targets: ['127.0.0.1:1']}]}]}";
    fs::write(dir.join("old/before.yml"), before).expect("a file");
    let edited =
        configure_switch(&dir.join("new"), &address, 6) + "remote_read: [{url: 'http://127.0.0.1:1'}]";
    fs::write(dir.join("new/edited.yml"), edited).expect("a file");
    let old = NornProcess::standalone(&dir.join("old"), port, &["--config.file=norn.yml"]).await;
    let new = NornProcess::standalone(
        &dir.join("new"),
        port + 1,
        &["--config.file=norn.yml", "--query.timeout=1m"],
    )
    .await;
    let recorded =
        series("one", &[], (5..25).rev().map(|minutes| (now_ms() - minutes * 60_000, 1.0)).collect());
    RemoteWriter::new(&old.address).write(&[recorded]).await.expect("acknowledged");

    let flags = [
        "--final",
        "--old.config.file=old/before.yml",
        "--new.config.file=new/edited.yml",
        "--skip=metrics,answers",
        "--output=json",
    ];
    let expected = [
        ("outputs_differ", "Alertmanager 127.0.0.1:1/api/v2/alerts"),
        ("outputs_differ", "the header x-scope-orgid differs"),
        ("delivery_fails", "/missing"),
        ("outputs_differ", "labeldrop"),
        ("config_not_applied", "its file has 1, but it has loaded 0"),
        ("sent_twice", "/missing"),
        ("needs_old", "NEW scrapes OLD"),
        ("needs_old", "remote_write"),
        ("rule_differs", "its query_offset is 5s in OLD, 6s in NEW"),
        ("setting_differs", "50 in OLD, 60 in NEW"),
        ("setting_differs", "--query.timeout"),
        ("recorded_differs", "NEW lacks half or more of its series"),
    ];
    until("all mistakes", async || {
        let (code, text) = compare_with(dir, [&old.address, &new.address], &flags).await;
        assert_eq!(code, Some(1), "{text}");
        let report: Value = serde_json::from_str(&text).expect(&text);
        let unreported = expected.iter().find(|(cause, words)| !is_reported(&report, cause, words));
        unreported.map_or(Ok(()), |finding| Err(format!("{finding:?} is not in {text}")))
    })
    .await;
}
