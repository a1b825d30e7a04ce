//! Windows of many hours, asked again and again as rules ask them, and graphs with long steps, against a live Prometheus.
//!
//! Pods come and go on three shards, whose windows become blocks meanwhile. The cluster is asked directly and through a global
//! querier, also after a late sample and a delete in the middle of the windows.

use std::fs;

use super::response::{EvaluationTimes, QueryCase};
use super::{prometheus_with, run};
use crate::clusters::start_global;
use crate::harness::{
    ApiClient, NornProcess, RemoteWriter, WrittenSeries, free_ports, now_ms, series, until,
};

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
/// Queries begin when this many hours are written, and end with the last one.
const FIRST_ASKED_HOUR: i64 = 13;
const HOURS: i64 = 18;
const RULES: [&str; 8] = [
    "sum by (cluster) (rate(requests_total[12h]))",
    "increase(requests_total[6h])",
    "avg_over_time(queue_length[12h]) / on (pod) max_over_time(queue_length[5h])",
    "min(min_over_time(queue_length[8h] offset 1h))",
    "count_over_time(queue_length[4h]) + on (pod) delta(queue_length[4h])",
    "sum(sum_over_time(queue_length[9h])) / sum(rate(requests_total[5m]))",
    "last_over_time(queue_length[7h])",
    "max_over_time(sum by (pod) (rate(requests_total[5m]))[10h:7m])",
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
    let norn =
        NornProcess::standalone(dir.path(), port, &["--config.file=norn.yml", "--web.enable-admin-api"])
            .await;
    let global = start_global(dir.path(), "global", &[("eu", &address)], "").await;
    let write = async |all: &[WrittenSeries]| {
        for address in [&theirs, &norn.address] {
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

    for number in FIRST_ASKED_HOUR..HOURS {
        write(&hour(first_ms, number)).await;
        let start_ms = first_ms + number * HOUR_MS;
        for (round, time_ms) in (start_ms..start_ms + HOUR_MS).step_by(7 * MINUTE_MS as usize).enumerate() {
            let middle_ms = time_ms - 3 * HOUR_MS;
            if (number, round) == (FIRST_ASKED_HOUR + 1, 4) {
                let labels = [("cluster", "eu"), ("pod", "pod-11-0")];
                let late = vec![(middle_ms + 1, 5000.0)];
                write(&["requests_total", "queue_length"].map(|name| series(name, &labels, late.clone())))
                    .await;
            }
            if (number, round) == (FIRST_ASKED_HOUR + 3, 4) {
                let [start, end] =
                    [middle_ms - HOUR_MS, middle_ms].map(|time_ms| (time_ms / 1000).to_string());
                let parameters = [("match[]", "{pod=\"pod-10-0\"}"), ("start", &start), ("end", &end)];
                for api in [ApiClient::new(&theirs), norn.api()] {
                    let deleted = api.post("/api/v1/admin/tsdb/delete_series", &parameters).await;
                    assert_eq!(deleted.expect("it answers").0, 204);
                }
            }
            let cases =
                RULES.map(|query| QueryCase { query: query.to_owned(), when: EvaluationTimes::At(time_ms) });
            assert_equal(cases.to_vec(), if round % 2 == 0 { norn.api() } else { global.api() }, &theirs)
                .await;
        }
    }
    // More than the queries that were asked directly can account for.
    let hits = norn.api().own_metric("norn_query_summary_cache_hits_total").await;
    assert!(hits > 250, "summaries were reused {hits} times only");

    let when = EvaluationTimes::Steps { start: first_ms, end: first_ms + HOURS * HOUR_MS, step: 5 * HOUR_MS };
    let cases = GRAPHS.map(|query| QueryCase { query: query.to_owned(), when });
    for api in [norn.api(), global.api()] {
        assert_equal(cases.to_vec(), api, &theirs).await;
    }
}
