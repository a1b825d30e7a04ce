//! What rulers remember outlives kills, restarts, a standstill, and the loss of the whole cluster. Run by hand: each takes long.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use tokio::task::JoinHandle;

use crate::harness::{
    ApiClient, BinaryRelease, LocalCluster, RemoteWriter, WebhookInbox, WrittenSeries, free_ports, now_ms,
    series, time_ms, until,
};

/// How often samples are written; far below how far queries look back.
const WRITE_EVERY: Duration = Duration::from_secs(5);
/// How often the rules are evaluated.
const INTERVAL_MS: i64 = 5_000;
/// How often the holder of the rules is killed.
const KILLS: usize = 20;
/// For how long all processes are away.
const OUTAGE: Duration = Duration::from_secs(600);
/// How long data are late after that.
const LATE: Duration = Duration::from_secs(60);
/// For how long after an outage absence ends nothing.
const SETTLING_MS: i64 = 300_000;

/// An alert by its rule and its series, with since when it is active and its state.
type Known = BTreeMap<(String, String), (String, String)>;

fn configure(dir: &Path, alertmanager: &str, waits_for: &str) -> [String; 1] {
    let config = format!(
        "global: {{evaluation_interval: {INTERVAL_MS}ms, query_log_file: {}}}\nrule_files: [rules.yml]\n\
         alerting: {{alertmanagers: [{{static_configs: [{{targets: ['{alertmanager}']}}]}}]}}\n",
        dir.join("queries.log").display()
    );
    let rules = format!(
        "groups: [{{name: g, rules: [{{alert: Burns, expr: load > 0}}, {{alert: Waits, expr: load > 0, for: {waits_for}}}]}}]\n"
    );
    fs::write(dir.join("prometheus.yml"), config).expect("a file");
    fs::write(dir.join("rules.yml"), rules).expect("a file");
    [format!("--config.file={}", dir.join("prometheus.yml").display())]
}

/// Writes this many series again and again; who does not answer is asked later.
fn write(address: &str, count: usize) -> JoinHandle<()> {
    let remote = RemoteWriter::new(address);
    tokio::spawn(async move {
        loop {
            let at_ms = now_ms();
            let one = |index: usize| series("load", &[("n", &index.to_string())], vec![(at_ms, 1.0)]);
            let all: Vec<WrittenSeries> = (0..count).map(one).collect();
            // A sample that is missing is within the lookback.
            let _ = remote.write(&all).await;
            tokio::time::sleep(WRITE_EVERY).await;
        }
    })
}

async fn alerts(api: &ApiClient) -> Result<Known, String> {
    let data = api.data("/api/v1/alerts", &[]).await?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let one = |alert: &Value| {
        let labels = &alert["labels"];
        ((text(&labels["alertname"]), text(&labels["n"])), (text(&alert["activeAt"]), text(&alert["state"])))
    };
    Ok(data["alerts"].as_array().ok_or("no list")?.iter().map(one).collect())
}

/// Waits until this many alerts are known.
async fn all_alerts(api: &ApiClient, count: usize) -> Known {
    until("all alerts", async || {
        let known = alerts(api).await?;
        if known.len() == count { Ok(known) } else { Err(format!("{} of {count}", known.len())) }
    })
    .await
}

fn since(known: &Known) -> BTreeMap<&(String, String), &String> {
    known.iter().map(|(alert, (since, _))| (alert, since)).collect()
}

/// Returns what was told to be over, with when that was heard.
fn ended(inbox: &WebhookInbox) -> Vec<(i64, Value)> {
    inbox.alerts().into_iter().filter(|(at_ms, alert)| time_ms(&alert["endsAt"]) <= *at_ms).collect()
}

/// Returns the name of the ruler that evaluates the group.
async fn holder(cluster: &LocalCluster, rulers: &[(&str, String)]) -> String {
    until("a ruler to have the group", async || {
        for (name, address) in rulers {
            let metrics =
                ApiClient::new(address).get("/metrics").await.map_or(String::new(), |(_, text)| text);
            if metrics.lines().any(|line| line == "norn_ruler_groups_held 1") {
                return Ok((*name).to_owned());
            }
        }
        Err(format!("nobody has it of {:?}", cluster.nodes.len()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes 10 minutes"]
async fn no_kill_of_a_ruler_changes_an_alert() {
    let dir = tempfile::tempdir().expect("a directory");
    let inbox = WebhookInbox::start().await;
    let waits_for = Duration::from_secs(300);
    let flags = configure(dir.path(), &inbox.address, &format!("{}s", waits_for.as_secs()));
    let mut cluster = LocalCluster::start(dir.path(), &flags).await;
    let api = cluster.api();
    let second = cluster.add("second", "ruler", BinaryRelease::Today).await;
    let rulers = [("ruler", cluster.node("ruler").http.clone()), ("second", second)];
    let writer = write(api.address(), 500);
    let first = all_alerts(&api, 1000).await;
    // An alert that began again would lose this time.
    let watched_until_ms = now_ms() + 6 * INTERVAL_MS;
    until("some evaluations", async || (now_ms() > watched_until_ms).then_some(()).ok_or_else(String::new))
        .await;
    // The first kill may interrupt an evaluation, and the time without a ruler then begins at the one before.
    let evaluated_ms = watched_until_ms - 2 * INTERVAL_MS;
    let look = async |when: &str| {
        let now = all_alerts(&api, 1000).await;
        for (alert, (since, state)) in &first {
            let (now_since, _) = &now[alert];
            let postponed_ms = time_ms(&now_since.as_str().into()) - time_ms(&since.as_str().into());
            // The time without a ruler does not count towards `for`, but the time before it stays.
            let postponed_ms_max = if state == "firing" { 0 } else { now_ms() - evaluated_ms };
            assert!(
                (0..=postponed_ms_max).contains(&postponed_ms),
                "{when}: {alert:?} is postponed by {postponed_ms} ms, at most {postponed_ms_max} expected"
            );
        }
        assert!(ended(&inbox).is_empty(), "{when}: {:?}", ended(&inbox).first());
    };
    for kill in 0..KILLS {
        let name = holder(&cluster, &rulers).await;
        cluster.kill(&name).await;
        cluster.start_again(&name).await;
        look(&format!("kill {kill}")).await;
        eprintln!("kill {kill}: {name}");
    }
    for name in ["ruler", "second", "querier", "gateway", "ingester-0", "ingester-1", "ingester-2"] {
        cluster.stop(name).await;
        cluster.start_again(name).await;
        look(name).await;
    }
    let name = holder(&cluster, &rulers).await;
    cluster.signal(&name, "STOP");
    tokio::time::sleep(Duration::from_secs(30)).await;
    cluster.signal(&name, "CONT");
    look("a ruler that stood still").await;
    // The faults may take less time than `for`, whose rest is longer than the timeout of `until`.
    let known = all_alerts(&api, 1000).await;
    let latest_ms = known.values().map(|(since, _)| time_ms(&since.as_str().into())).max().expect("alerts");
    let pending = Duration::from_millis((now_ms() - latest_ms).max(0) as u64);
    tokio::time::sleep(waits_for.saturating_sub(pending)).await;
    until("all alerts to fire", async || {
        let waiting = alerts(&api).await?.values().filter(|(_, state)| state != "firing").count();
        if waiting == 0 { Ok(()) } else { Err(format!("{waiting} are pending")) }
    })
    .await;
    writer.abort();
    one_evaluation_a_slot(dir.path());
}

/// Two rulers that evaluate one slot ask the same query for the same time.
fn one_evaluation_a_slot(dir: &Path) {
    let log = fs::read_to_string(dir.join("queries.log")).expect("the log of queries");
    let mut slots: BTreeMap<String, usize> = BTreeMap::new();
    for line in log.lines() {
        let line: Value = serde_json::from_str(line).expect("JSON");
        if line["params"]["query"] == "load > 0" {
            *slots.entry(line["params"]["start"].to_string()).or_default() += 1;
        }
    }
    eprintln!("{} slots were evaluated", slots.len());
    // Two rules ask the same.
    let twice: Vec<_> = slots.iter().filter(|(_, count)| **count > 2).collect();
    assert!(twice.is_empty() && slots.len() > 20, "{} slots, {twice:?}", slots.len());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes 20 minutes"]
async fn a_cluster_that_was_away_ends_no_alert() {
    let dir = tempfile::tempdir().expect("a directory");
    let inbox = WebhookInbox::start().await;
    let port = free_ports(22);
    let flags = configure(dir.path(), &inbox.address, "4m");
    let cluster = LocalCluster::start_at(dir.path(), port, &flags).await;
    let api = cluster.api();
    let writer = write(api.address(), 100);
    all_alerts(&api, 200).await;
    tokio::time::sleep(LATE).await;
    let before = all_alerts(&api, 200).await;
    writer.abort();
    // The processes die with their launcher, by signal 9.
    drop(cluster);
    tokio::time::sleep(OUTAGE).await;

    let back_at = now_ms();
    let _cluster = LocalCluster::start_at(dir.path(), port, &flags).await;
    // Only what fired is held: the series of the pending alerts are gone.
    let known = all_alerts(&api, 100).await;
    for (alert, since_and_state) in &known {
        assert_eq!((alert.0.as_str(), since_and_state), ("Burns", &before[alert]), "{alert:?}");
    }
    tokio::time::sleep(LATE).await;
    assert_eq!(since(&all_alerts(&api, 100).await), since(&known), "data are late, and nothing changed");
    // One series does not come back.
    let writer = write(api.address(), 99);
    all_alerts(&api, 199).await;
    tokio::time::sleep(Duration::from_millis(SETTLING_MS as u64) - LATE).await;
    let over = until("the end of what is gone", async || {
        let over = ended(&inbox);
        if over.is_empty() { Err("nothing is over".to_owned()) } else { Ok(over) }
    })
    .await;
    writer.abort();
    assert!(over.iter().all(|(at_ms, _)| *at_ms >= back_at + SETTLING_MS), "{over:?}");
    assert!(over.iter().all(|(_, alert)| alert["labels"]["n"] == "99"), "{over:?}");
    all_alerts(&api, 198).await;
}
