//! Windows of many hours, asked again and again as rules ask them, and graphs with long steps, against a live Prometheus.
//!
//! Pods come and go on three shards, whose windows become blocks meanwhile. The cluster is asked directly and through a global
//! querier, also after a late sample and a delete in the middle of the windows. A second run has tiny slices, and kills the
//! cluster at random moments, which empties its caches and voids those of the global querier.

use std::fs;

use super::response::{EvaluationTimes, QueryCase};
use super::{SEED, prometheus_with, run};
use crate::clusters::start_global;
use crate::harness::{
    ApiClient, NornProcess, RandomNumbers, RemoteWriter, WrittenSeries, choose_seed, free_ports, now_ms,
    series, until,
};

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
/// Queries begin when this many hours are written, and end with the last one.
const FIRST_ASKED_HOUR: i64 = 13;
const HOURS: i64 = 18;
const RULES: [&str; 10] = [
    "sum by (cluster) (rate(requests_total[12h]))",
    "increase(requests_total[6h])",
    "avg_over_time(queue_length[12h]) / on (pod) max_over_time(queue_length[5h])",
    "min(min_over_time(queue_length[8h] offset 1h))",
    "count_over_time(queue_length[4h]) + on (pod) delta(queue_length[4h])",
    "sum(sum_over_time(queue_length[9h])) / sum(rate(requests_total[5m]))",
    "last_over_time(queue_length[7h])",
    "max_over_time(sum by (pod) (rate(requests_total[5m]))[10h:7m])",
    "quantile_over_time(0.9, queue_length[11h])",
    "sum(changes(requests_total[6h]))",
];
const GRAPHS: [&str; 2] = ["queue_length", "sum by (pod) (rate(requests_total[5m])) * on (pod) queue_length"];

/// Returns the samples of one hour. The pods of each slot live for another number of minutes, and one in three restarts.
fn hour(first_ms: i64, hour: i64) -> Vec<WrittenSeries> {
    let mut all = Vec::new();
    for slot in 0..12 {
        let life = 50 + slot * slot * 9;
        for generation in hour * 60 / life..=(hour * 60 + 59) / life {
            let pod = format!("pod-{slot}-{generation}");
            let labels = [("cluster", "eu"), ("pod", pod.as_str())];
            let minutes = (hour * 60..(hour + 1) * 60).filter(|minute| minute / life == generation);
            let time_ms = |minute: i64| first_ms + minute * MINUTE_MS + slot * 1117;
            let running = |minute: i64| minute % life % if slot % 3 == 0 { 97 } else { life };
            let counted =
                minutes.clone().map(|minute| (time_ms(minute), (running(minute) * (1 + slot)) as f64 / 3.0));
            all.push(series("requests_total", &labels, counted.collect()));
            let queued = minutes.map(|minute| (time_ms(minute), (minute * (7 + slot) % 101) as f64 / 7.0));
            all.push(series("queue_length", &labels, queued.collect()));
        }
    }
    all
}

async fn assert_equal(cases: Vec<QueryCase>, ours: ApiClient, theirs: &str) {
    let count = cases.len();
    let tally = run(cases, &[], ours, ApiClient::new(theirs)).await;
    assert!(tally.unexplained.is_empty(), "{}", tally.unexplained.join("\n"));
    assert_eq!(tally.telling, count, "each query has a result");
}

#[tokio::test]
#[ignore = "needs Prometheus 3"]
async fn repeated_long_windows_have_the_answers_of_prometheus() {
    let hits = compare_while_written(&[], 0).await;
    // More than the queries that were asked directly can account for.
    assert!(hits > 250, "summaries were reused {hits} times only");
}

#[tokio::test]
#[ignore = "needs Prometheus 3"]
async fn so_they_do_with_tiny_slices_and_lost_caches() {
    compare_while_written(&["--query.slice-duration=2h", "--query.slice-size=8KB"], 8).await;
}

/// Writes what a round changes in the middle of the windows.
async fn change_the_past(addresses: [&str; 2], (hour, round): (i64, usize), middle_ms: i64) {
    for address in addresses {
        if (hour, round) == (FIRST_ASKED_HOUR + 1, 4) {
            let labels = [("cluster", "eu"), ("pod", "pod-11-0")];
            let late = ["requests_total", "queue_length"]
                .map(|name| series(name, &labels, vec![(middle_ms + 1, 5000.0)]));
            RemoteWriter::new(address).write(&late).await.expect("acknowledged");
        }
        if (hour, round) == (FIRST_ASKED_HOUR + 3, 4) {
            let [start, end] = [middle_ms - HOUR_MS, middle_ms].map(|time_ms| (time_ms / 1000).to_string());
            let parameters = [("match[]", "{pod=\"pod-10-0\"}"), ("start", &start), ("end", &end)];
            let deleted = ApiClient::new(address).post("/api/v1/admin/tsdb/delete_series", &parameters).await;
            assert_eq!(deleted.expect("it answers").0, 204);
        }
    }
}

/// Returns the rules at a time, and a graph that is refreshed then.
fn cases_at(time_ms: i64) -> Vec<QueryCase> {
    let mut cases =
        RULES.map(|query| QueryCase { query: query.to_owned(), when: EvaluationTimes::At(time_ms) }).to_vec();
    let end = time_ms / (10 * MINUTE_MS) * (10 * MINUTE_MS);
    let when = EvaluationTimes::Steps { start: end - 5 * HOUR_MS, end, step: 10 * MINUTE_MS };
    cases.push(QueryCase { query: "sum(rate(requests_total[10m]))".to_owned(), when });
    cases
}

/// Compares the answers while the last hours are written, and kills Norn before some rounds. Returns how often summaries were reused.
async fn compare_while_written(more_flags: &[&str], kill_percent: usize) -> u64 {
    let dir = tempfile::tempdir().expect("a directory");
    let config = "storage: {tsdb: {out_of_order_time_window: 1d}}\n";
    let (_guard, theirs) = prometheus_with(config, "", dir.path()).await;
    let port = free_ports(2);
    let address = format!("127.0.0.1:{}", port + 1);
    let config = format!(
        "global: {{external_labels: {{cluster: eu}}}}\nscrape_configs: []\n\
         norn: {{cluster: {{shards: 3}}, global: {{listen_address: '{address}'}}}}\n"
    );
    fs::write(dir.path().join("norn.yml"), config).expect("a file");
    let flags = [&["--config.file=norn.yml", "--web.enable-admin-api"], more_flags].concat();
    let mut norn = NornProcess::standalone(dir.path(), port, &flags).await;
    let ours = norn.address.clone();
    let global = start_global(dir.path(), "global", &[("eu", &address)], "").await;
    let write = async |all: &[WrittenSeries]| {
        for address in [&theirs, &ours] {
            RemoteWriter::new(address).write(all).await.expect("acknowledged");
        }
    };
    let first_ms = (now_ms() / HOUR_MS - HOURS) * HOUR_MS;
    for number in 0..FIRST_ASKED_HOUR {
        write(&hour(first_ms, number)).await;
    }
    until("a block, and the global querier to know the cluster", async || {
        let found = global.api().data("/api/v1/label/pod/values", &[]).await?;
        let blocks = norn.api().own_metric("norn_ingester_blocks_published_total").await;
        if blocks > 0 && !found[0].is_null() { Ok(()) } else { Err(format!("{blocks} blocks, {found}")) }
    })
    .await;

    let seed = choose_seed(SEED);
    let mut random = RandomNumbers::new(seed);
    for number in FIRST_ASKED_HOUR..HOURS {
        write(&hour(first_ms, number)).await;
        let start_ms = first_ms + number * HOUR_MS;
        for (round, time_ms) in (start_ms..start_ms + HOUR_MS).step_by(7 * MINUTE_MS as usize).enumerate() {
            change_the_past([&theirs, &ours], (number, round), time_ms - 3 * HOUR_MS).await;
            if random.percent(kill_percent) {
                norn.kill();
                norn = NornProcess::standalone(dir.path(), port, &flags).await;
                let parameters = [("query", "count(count_over_time(queue_length[1d]))")];
                until("the cluster to answer again", async || {
                    global.api().data("/api/v1/query", &parameters).await
                })
                .await;
            }
            assert_equal(cases_at(time_ms), if round % 2 == 0 { norn.api() } else { global.api() }, &theirs)
                .await;
        }
    }

    let when = EvaluationTimes::Steps { start: first_ms, end: first_ms + HOURS * HOUR_MS, step: 5 * HOUR_MS };
    let cases = GRAPHS.map(|query| QueryCase { query: query.to_owned(), when });
    for api in [norn.api(), global.api()] {
        assert_equal(cases.to_vec(), api, &theirs).await;
    }
    norn.api().own_metric("norn_query_summary_cache_hits_total").await
}
