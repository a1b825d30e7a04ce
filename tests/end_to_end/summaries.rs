//! Answers from the summaries in blocks are those from all chunks, whatever has happened to the samples.
//!
//! A query with statistics for each step reads all its chunks at once, so one process gives both answers. `history` generates the
//! samples, and `queries` the windows. One test imports weeks, and the other has the compactor merge minutes.

mod history;
mod queries;

use std::fs;

use model::{BlockId, BlockRange};
use proto::prometheus::WriteRequest;
use serde_json::json;

use self::history::{History, METRIC};
use self::queries::WindowQuery;
use crate::harness::{
    ApiClient, NornProcess, RandomNumbers, RemoteWriter, choose_seed, free_ports, norn_command, now_ms,
    run_command, series, until,
};

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
const DELETES: &str = "/api/v1/admin/tsdb/deletes";
/// Such a query has no slices, and so no summaries.
const FROM_CHUNKS: [(&str, &str); 1] = [("stats", "all")];
/// A choice of pushdown bypasses the caches. Without one, the first query fills the cache of summaries for the second.
const WITH_SUMMARIES: [&[(&str, &str)]; 4] = [&[("pushdown", "false")], &[("pushdown", "true")], &[], &[]];

/// Waits until the compactor has made a block with summaries.
pub(crate) async fn await_summarized_block(api: &ApiClient) {
    until("a block of level 2", async || {
        let status = api.data("/api/v1/status/blocks", &[]).await?;
        let mut blocks = status["blocks"].as_array().into_iter().flatten();
        blocks.any(|block| block["level"].as_u64() >= Some(2)).then_some(()).ok_or_else(|| status.to_string())
    })
    .await;
}

pub(crate) async fn count_summaries_read(api: &ApiClient) -> u64 {
    api.own_metric("norn_gateway_summaries_read_total").await
}

/// A standalone process, and the history that it gets.
struct SummaryBench {
    norn: NornProcess,
    dir: tempfile::TempDir,
    grpc_address: String,
    history: History,
    random: RandomNumbers,
    /// Where the windows end that are asked after every change.
    end_ms: i64,
}

impl SummaryBench {
    async fn start(history: History, block_duration: &str) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let config = "scrape_configs: []\nnorn: {storage: {out_of_order_time_window: 60d}}\n";
        fs::write(dir.path().join("norn.yml"), config).expect("a file");
        let port = free_ports(2);
        let grpc_address = format!("127.0.0.1:{}", port + 1);
        let flags = [
            "--config.file=norn.yml",
            "--web.enable-admin-api",
            "--storage.tsdb.retention.time=100y",
            "--enable-feature=promql-experimental-functions,promql-per-step-stats,use-start-timestamps",
            &format!("--storage.block-duration={block_duration}"),
            &format!("--grpc.listen-address={grpc_address}"),
        ];
        let norn = NornProcess::standalone(dir.path(), port, &flags).await;
        let random = RandomNumbers::new(choose_seed(117));
        Self { norn, dir, grpc_address, history, random, end_ms: now_ms() }
    }

    async fn write(&self, request: &WriteRequest) {
        RemoteWriter::new(&self.norn.address).write_request(request).await.expect("acknowledged");
    }

    /// Has the head publish its windows up to a time. Older samples are late from then on.
    async fn publish_until(&self, time_ms: i64) {
        let clock = series("clock", &[], vec![(time_ms, 1.0), (now_ms(), 1.0)]);
        self.write(&crate::harness::request(&[clock])).await;
        until("a published window", async || {
            let status = self.norn.api().data("/api/v1/status/cluster", &[]).await?;
            let is_published = status["shards"][0]["publishedUntil"].as_i64() > Some(time_ms);
            is_published.then_some(()).ok_or_else(|| status["shards"].to_string())
        })
        .await;
    }

    /// Generates the series within a range, and imports them as one block of Prometheus.
    async fn import(&mut self, name: &str, range: BlockRange) {
        let id = BlockId((range.end.0 as u128) << 80);
        let mut writer = tsdb::BlockWriter::create(&self.dir.path().join(name), id, range).expect("writable");
        for (labels, samples) in self.history.generate(range, &mut self.random) {
            // The reset hints of histograms are about neighbours in their own block, which an overlap would make wrong.
            if range == self.history.range || samples.histograms.is_empty() {
                writer.add(&labels, &samples).expect("writable");
            }
        }
        writer.finish().expect("writable");
        let mut command = norn_command();
        command.args(["import", "tsdb", name, "--interleave", "--data.dir=data", "--cluster.address"]);
        command.arg(&self.grpc_address).current_dir(self.dir.path());
        self.change(async { drop(run_command(command).await.expect("an import")) }).await;
    }

    /// Writes a sample of some series into the midst of each period, and one with a start timestamp.
    async fn write_late(&mut self) {
        let late = self.history.generate_late(&mut self.random);
        self.write(&crate::harness::request(&late)).await;
        let time_ms = self.history.find_middle_ms() + 1;
        let [start_ns, time_ns] = [time_ms - 1, time_ms].map(|ms| (ms * 1_000_000).to_string());
        let attributes = json!([{"key": "kind", "value": {"stringValue": "counter"}}]);
        let point = json!({"asDouble": 1e6, "startTimeUnixNano": start_ns, "timeUnixNano": time_ns, "attributes": attributes});
        let sum = json!({"dataPoints": [point], "isMonotonic": true, "aggregationTemporality": 2});
        let metrics = json!([{"name": METRIC, "sum": sum}]);
        let export = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]});
        let response = self.norn.api().post_json("/api/v1/otlp/v1/metrics", &export).await;
        assert_eq!(response.expect("it answers").0, 200);
    }

    /// Deletes a part of two periods from some series.
    async fn delete(&self) {
        let middle_ms = self.history.find_middle_ms();
        let [start, end] = [middle_ms - self.history.period_ms, middle_ms].map(|ms| (ms / 1000).to_string());
        let parameters = [("match[]", "{kind=~'counter|gauge|stale'}"), ("start", &start), ("end", &end)];
        self.change(self.administer("/api/v1/admin/tsdb/delete_series", &parameters)).await;
    }

    async fn undo_delete(&self) {
        let deletes = self.norn.api().data(DELETES, &[]).await.expect("a list");
        let path = format!("{DELETES}/{}/cancel", deletes[0]["id"].as_str().expect("an id"));
        self.change(self.administer(&path, &[])).await;
    }

    async fn administer(&self, path: &str, parameters: &[(&str, &str)]) {
        let (status, text) = self.norn.api().post(path, parameters).await.expect("it answers");
        assert!((200..300).contains(&status), "{text}");
    }

    /// Makes a change, and waits until queries see it.
    async fn change(&self, change: impl Future<Output = ()>) {
        let api = self.norn.api();
        let count = WindowQuery::over_all("count_over_time", self.end_ms);
        let before = count.ask(&api, &FROM_CHUNKS).await;
        change.await;
        until("another number of samples", async || {
            let after = count.ask(&api, &FROM_CHUNKS).await;
            (after != before).then_some(()).ok_or_else(|| after.to_string())
        })
        .await;
    }

    /// Compares each function over a random window. Two windows are the same each time, so the cache has them from before a change.
    async fn compare(&mut self, state: &str) {
        let api = self.norn.api();
        let repeated = ["increase", "avg_over_time"].map(|name| WindowQuery::over_all(name, self.end_ms));
        let before = count_summaries_read(&api).await;
        repeated[0].ask(&api, &FROM_CHUNKS).await;
        assert_eq!(count_summaries_read(&api).await, before, "{state}: chunks are compared with summaries");
        repeated[0].ask(&api, &[("pushdown", "false"), ("max_source_resolution", "0s")]).await;
        assert!(count_summaries_read(&api).await > before, "{state}: no summary was read");
        for query in repeated.into_iter().chain(WindowQuery::generate(&self.history, &mut self.random)) {
            let mut expected = query.ask(&api, &FROM_CHUNKS).await;
            for options in WITH_SUMMARIES {
                while let Some(difference) = query.find_difference(&expected, &query.ask(&api, options).await)
                {
                    // The rest of an import may have reached the querier between the two.
                    let newer = query.ask(&api, &FROM_CHUNKS).await;
                    assert!(newer != expected, "{state}: {query:?} with {options:?}: {difference}");
                    expected = newer;
                }
            }
        }
    }
}

#[tokio::test]
async fn imported_weeks_answer_as_their_chunks_do() {
    // Blocks end with a fortnight, so one of them is whole, and two begin or end within a day.
    let fortnight_ms = (now_ms() / (14 * DAY_MS) - 2) * 14 * DAY_MS;
    let range = BlockRange::from_ms(fortnight_ms - 43 * HOUR_MS, fortnight_ms + 16 * DAY_MS + 5 * HOUR_MS);
    let mut bench = SummaryBench::start(History { range, period_ms: DAY_MS, busy_ms: DAY_MS }, "2h").await;
    bench.publish_until(now_ms() - 5 * HOUR_MS).await;
    bench.import("first", range).await;
    bench.compare("imported").await;
    bench.delete().await;
    bench.compare("after a delete").await;
    let overlap = BlockRange::from_ms(fortnight_ms + 30 * HOUR_MS, fortnight_ms + 4 * DAY_MS);
    bench.import("second", overlap).await;
    bench.compare("with an import that overlaps").await;
    bench.undo_delete().await;
    // With windows of two hours, no late head is cut during the test. Only the querier sees that it overlaps summaries.
    bench.write_late().await;
    bench.compare("after the undo, with a late head").await;
    assert!(bench.norn.api().own_metric("norn_query_summary_cache_hits_total").await > 0);
}

#[tokio::test]
async fn merged_blocks_answer_as_their_chunks_do() {
    // Twelve windows become a block of level 2. Five of them have samples, which is more than a block of level 1 takes.
    let period_ms = 120_000;
    let start_ms = (now_ms() / period_ms - 10) * period_ms;
    let range = BlockRange::from_ms(start_ms, start_ms + 2 * period_ms);
    let mut bench = SummaryBench::start(History { range, period_ms, busy_ms: 50_000 }, "10s").await;
    let written = bench.history.generate(range, &mut bench.random);
    let mut request = history::to_request(&written);
    // Beside so many samples, late blocks are tiny and wait for their merge. So the gateway finds the overlap too.
    let times = (range.start.0..range.end.0).step_by(25).filter(|time_ms| time_ms % period_ms < 50_000);
    let filler = series("filler", &[], times.map(|time_ms| (time_ms, 1.0)).collect());
    request.timeseries.extend(crate::harness::request(&[filler]).timeseries);
    bench.write(&request).await;
    bench.publish_until(range.end.0).await;
    await_summarized_block(&bench.norn.api()).await;
    bench.compare("merged").await;
    bench.write_late().await;
    until("late blocks, and an empty late head", async || {
        let left = crate::late_samples::metric(&bench.norn.api(), "norn_ingester_shard_late_samples").await?;
        let log = bench.norn.log_text();
        let after_cut = log.split_once("cutting the late head").map_or("", |(_, rest)| rest);
        if left == 0.0 && after_cut.contains("block published") { Ok(()) } else { Err(log) }
    })
    .await;
    bench.compare("with late blocks").await;
    bench.delete().await;
    bench.compare("after a delete").await;
    bench.undo_delete().await;
    bench.compare("after the undo").await;
}
