//! Samples of hours, reduced to intervals: the same question at raw resolution, at five minutes and at an hour.

mod bounds;

use std::collections::BTreeMap;

use serde_json::Value;

use crate::harness::{ApiClient, NornProcess, RemoteWriter, ResultSample, free_ports, now_ms, series, until};
use crate::long_views::norn;

const HOUR_MS: i64 = 3_600_000;
/// A window of the test's cluster: what is reduced is the first one.
const WINDOW_MS: i64 = 12 * HOUR_MS;
const STEP_MS: i64 = 30_000;
/// Hours that are written: two windows, and what must come for the second one to be cut.
const HOURS: i64 = 24 + 4;
/// Raw samples are extrapolated over one interval of a window, and intervals are not.
const NEAR: f64 = 0.005;
/// Series whose samples are all on borders of intervals, or some of them, with their intervals.
const ON_BORDERS: [(&str, i64); 3] = [("hourly", HOUR_MS), ("every_5m", 300_000), ("every_minute", 60_000)];
const RESOLUTIONS: [&str; 3] = ["0s", "5m", "1h"];

/// Whole numbers, so that sums have no last digit to argue about.
fn value(name: &str, at: i64) -> f64 {
    match name {
        // Restarts in the middle of some hours, and counts up to more than before.
        "requests_total" => (at % 1000 * 3) as f64,
        "temperature" => ((at * 37) % 101 - 50) as f64,
        _ => (at / 500) as f64,
    }
}

/// What is asked at the end of each hour, and whether intervals answer to the last bit.
const QUESTIONS: [(&str, bool); 13] = [
    ("temperature", true),
    ("steps", true),
    ("count_over_time(temperature[1h])", true),
    ("sum_over_time(temperature[1h])", true),
    ("avg_over_time(temperature[1h])", true),
    ("min_over_time(temperature[1h])", true),
    ("max_over_time(temperature[1h])", true),
    ("last_over_time(temperature[1h])", true),
    ("resets(requests_total[5h])", true),
    ("sum(count_over_time(temperature[2h])) + sum(count_over_time(steps[2h]))", true),
    ("max(max_over_time(temperature[3h])) - min(min_over_time(temperature[3h]))", true),
    ("increase(requests_total[6h])", false),
    ("sum(rate(requests_total[6h]))", false),
];

struct DownsampledCluster {
    api: ApiClient,
    first_ms: i64,
}

impl DownsampledCluster {
    /// Returns the values of a question at the ends of the window's hours, in the order of series and time.
    async fn ask(&self, query: &str, parameters: &[(&str, &str)]) -> Result<Vec<f64>, String> {
        self.ask_before(query, 1, parameters).await
    }

    /// Like [`Self::ask`], with steps this long before the full hour.
    async fn ask_before(
        &self,
        query: &str,
        before_ms: i64,
        parameters: &[(&str, &str)],
    ) -> Result<Vec<f64>, String> {
        let start = seconds(self.first_ms + 6 * HOUR_MS - before_ms);
        let end = seconds(self.first_ms + WINDOW_MS - before_ms);
        let mut all = vec![("query", query), ("start", &*start), ("end", &*end), ("step", "1h")];
        all.extend(parameters);
        let data = self.api.data("/api/v1/query_range", &all).await?;
        let series = data["result"].as_array().ok_or("no result")?;
        let points = series.iter().flat_map(|one| one["values"].as_array().cloned().unwrap_or_default());
        let value = |point: Value| point[1].as_str().and_then(|text| text.parse().ok()).ok_or("no number");
        Ok(points.map(value).collect::<Result<_, _>>()?)
    }

    /// Returns how many points the window has at a resolution.
    async fn points(&self, resolution: &str) -> Result<usize, String> {
        let end = seconds(self.first_ms + WINDOW_MS - 1);
        let parameters =
            [("query", "temperature[12h]"), ("time", &*end), ("max_source_resolution", resolution)];
        let data = self.api.data("/api/v1/query", &parameters).await?;
        Ok(data["result"][0]["values"].as_array().map_or(0, Vec::len))
    }

    async fn raw_responses(&self) -> Result<BTreeMap<&'static str, Vec<f64>>, String> {
        let mut responses = BTreeMap::new();
        for (query, _) in QUESTIONS {
            responses.insert(query, self.ask(query, &[("max_source_resolution", "0s")]).await?);
        }
        Ok(responses)
    }
}

fn seconds(ms: i64) -> String {
    format!("{}.{:03}", ms / 1000, ms % 1000)
}

fn bits(values: &[f64]) -> Vec<u64> {
    values.iter().map(|value| value.to_bits()).collect()
}

async fn write_hours(remote: &RemoteWriter, first_ms: i64) {
    for hour in 0..HOURS {
        let samples = |name: &str| -> Vec<ResultSample> {
            let start_ms = first_ms + hour * HOUR_MS;
            let times = (start_ms..start_ms + HOUR_MS).step_by(STEP_MS as usize);
            times.map(|time_ms| (time_ms + 17, value(name, time_ms / STEP_MS))).collect()
        };
        let names = ["requests_total", "temperature", "steps"];
        let mut request: Vec<_> = names.map(|name| series(name, &[("job", "a")], samples(name))).into();
        for (name, interval_ms) in ON_BORDERS {
            let times =
                (first_ms + hour * HOUR_MS..first_ms + (hour + 1) * HOUR_MS).step_by(interval_ms as usize);
            let samples: Vec<_> =
                times.map(|time_ms| (time_ms, value("temperature", time_ms / 60_000))).collect();
            request.push(series(name, &[], samples));
        }
        for (ramp, scrape_ms, phase_ms) in bounds::RAMPS {
            let metrics = bounds::samples(first_ms, hour, scrape_ms, phase_ms).into_iter();
            let metrics = metrics.filter(|(_, samples)| !samples.is_empty());
            request.extend(metrics.map(|(name, samples)| series(name, &[("ramp", ramp)], samples)));
        }
        remote.write(&request).await.expect("acknowledged");
    }
}

#[tokio::test]
async fn intervals_answer_as_their_samples_do() {
    let dir = tempfile::tempdir().expect("a directory");
    let port = free_ports(1);
    let flags = [
        "--storage.block-duration=12h",
        "--downsampling.5m-after=1h",
        "--downsampling.1h-after=12h",
        "--enable-feature=promql-experimental-functions",
    ];
    let server = NornProcess::standalone(dir.path(), port, &flags).await;
    let first_ms = (now_ms() - HOURS * HOUR_MS).div_euclid(WINDOW_MS) * WINDOW_MS;
    write_hours(&RemoteWriter::new(&server.address), first_ms).await;
    let bench = DownsampledCluster { api: server.api(), first_ms };
    let expected = bench.raw_responses().await.expect("it answers");
    assert!(expected.values().all(|values| values.len() == 7), "{expected:?}");
    until("a window in slots of an hour", async || {
        let counts = [bench.points("0s").await?, bench.points("5m").await?, bench.points("1h").await?];
        match counts {
            [1440, 144, 12] => Ok(()),
            other => Err(format!("{other:?}; {}", server.log_text())),
        }
    })
    .await;
    let after = bench.raw_responses().await.expect("it answers");
    for (query, is_exact) in QUESTIONS {
        assert_eq!(bits(&after[query]), bits(&expected[query]), "raw samples of {query}");
        for resolution in RESOLUTIONS {
            for pushdown in ["true", "false"] {
                let parameters = [("max_source_resolution", resolution), ("pushdown", pushdown)];
                let found = bench.ask(query, &parameters).await.expect("it answers");
                let is_near =
                    |(found, expected): (&f64, &f64)| (found - expected).abs() <= NEAR * expected.abs();
                let is_right = if is_exact {
                    found == expected[query]
                } else {
                    found.len() == 7 && found.iter().zip(&expected[query]).all(is_near)
                };
                assert!(
                    is_right,
                    "{query} at {resolution}, pushdown {pushdown}: {found:?}, not {:?}",
                    expected[query]
                );
            }
        }
        let by_default = bench.ask(query, &[]).await.expect("it answers");
        assert_eq!(bits(&by_default), bits(&expected[query]), "{query} by default");
        let chosen = bench.ask(query, &[("max_source_resolution", "auto")]).await.expect("it answers");
        assert!(!is_exact || chosen == expected[query], "{query} as the engine chooses: {chosen:?}");
    }
    samples_on_borders_count_where_raw_ones_do(&bench).await;
    bounds::every_function_is_within_its_bound(&bench).await;
}

/// The last step is at the end of the downsampled window, and reads the sample on it from the next block.
async fn samples_on_borders_count_where_raw_ones_do(bench: &DownsampledCluster) {
    for (name, _) in ON_BORDERS {
        for template in ["M", "sum_over_time(M[1h])", "count_over_time(M[2h])", "max(max_over_time(M[1h]))"] {
            let query = template.replace('M', name);
            for before_ms in [0, 1] {
                let raw = [("max_source_resolution", "0s")];
                let expected = bench.ask_before(&query, before_ms, &raw).await.expect("it answers");
                assert!(before_ms == 1 || expected.len() == 7, "{query}: {expected:?}");
                for (resolution, pushdown) in
                    [("5m", "true"), ("5m", "false"), ("1h", "true"), ("1h", "false")]
                {
                    let parameters = [("max_source_resolution", resolution), ("pushdown", pushdown)];
                    let found = bench.ask_before(&query, before_ms, &parameters).await.expect("it answers");
                    assert_eq!(found, expected, "{query} at {resolution}, {before_ms} ms before the hour");
                }
            }
        }
    }
}

/// Waits until a query has one value, with and without pushdown, and says whether that is approximate.
async fn expect_value(api: &ApiClient, query: &str, resolution: &str, expected: (&str, bool)) {
    for pushdown in ["true", "false"] {
        let parameters = [("query", query), ("max_source_resolution", resolution), ("pushdown", pushdown)];
        until(&format!("{expected:?} for {parameters:?}"), async || {
            let (_, text) = api.ask("/api/v1/query", &parameters).await?;
            let response: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
            let value = response["data"]["result"][0]["value"][1].as_str().unwrap_or_default();
            let is_approximate = response["infos"].to_string().contains("approximate");
            ((value, is_approximate) == expected).then_some(()).ok_or(text.clone())
        })
        .await;
    }
}

/// Returns the ids of the active raw blocks that begin before a time.
async fn raw_blocks(api: &ApiClient, before_ms: i64) -> Result<Vec<String>, String> {
    let data = api.data("/api/v1/status/blocks", &[]).await?;
    let is_meant = |block: &&Value| {
        block["resolution"] == 0
            && block["tombstoned"].is_null()
            && block["minTime"].as_i64() < Some(before_ms)
    };
    let blocks = data["blocks"].as_array().into_iter().flatten().filter(is_meant);
    Ok(blocks.filter_map(|block| block["id"].as_str().map(str::to_owned)).collect())
}

async fn delete_at(api: &ApiClient, time_ms: i64) {
    let time = seconds(time_ms);
    let parameters = [("match[]", "old"), ("start", &*time), ("end", &*time)];
    assert_eq!(api.post("/api/v1/admin/tsdb/delete_series", &parameters).await.expect("it answers").0, 204);
}

#[tokio::test]
async fn intervals_follow_their_raw_samples_and_answer_only_for_what_is_gone() {
    let dir = tempfile::tempdir().expect("a directory");
    let port = free_ports(2);
    let grpc = format!("127.0.0.1:{}", port + 1);
    let listen = format!("--grpc.listen-address={grpc}");
    let flags =
        ["--storage.block-duration=8s", "--downsampling.5m-after=10m", "--web.enable-admin-api", &listen];
    let server = NornProcess::standalone(dir.path(), port, &flags).await;
    let api = server.api();
    let remote = RemoteWriter::new(&server.address);
    let now_ms = now_ms();
    remote
        .write(&[series("recent", &[], vec![(now_ms - 60_000, 1.0), (now_ms, 1.0)])])
        .await
        .expect("acknowledged");
    until("a block", async || raw_blocks(&api, now_ms).await?.pop().ok_or_else(String::new)).await;
    // The samples are on the border of an interval, and their block ends within it.
    let first_ms = now_ms / HOUR_MS * HOUR_MS - HOUR_MS;
    let samples = vec![(first_ms, 1.0), (first_ms + 1000, 999.0), (first_ms + 2000, 2.0)];
    remote.write(&[series("old", &[], samples)]).await.expect("acknowledged");
    let total = |name: &str| format!("sum(sum_over_time({name}[20m] @ {}))", seconds(first_ms + 600_000));
    expect_value(&api, &total("old"), "5m", ("1002", true)).await;
    expect_value(&api, &total("old"), "", ("1002", false)).await;

    delete_at(&api, first_ms + 1000).await;
    assert_eq!(api.post("/api/v1/admin/tsdb/clean_tombstones", &[]).await.expect("it answers").0, 204);
    expect_value(&api, &total("old"), "5m", ("3", true)).await;

    until("the raw samples to be forgotten", async || {
        let Some(id) = raw_blocks(&api, first_ms + 600_000).await?.pop() else { return Ok(()) };
        Err(norn(&["bucket", "forget", &id, &format!("--cluster.address={grpc}")], dir.path()).1)
    })
    .await;
    expect_value(&api, &total("old"), "", ("3", true)).await;
    remote.write(&[series("new", &[], vec![(first_ms + 500, 40.0)])]).await.expect("acknowledged");
    expect_value(&api, &total("new"), "5m", ("40", true)).await;
    expect_value(&api, &total("new"), "", ("40", false)).await;
    expect_value(&api, &total("old"), "", ("3", true)).await;

    delete_at(&api, first_ms + 2000).await;
    let deletes = api.data("/api/v1/admin/tsdb/deletes", &[]).await.expect("it answers");
    let last = deletes.as_array().and_then(|all| all.last()).expect("a delete");
    assert_eq!(last["keptDownsampled"].as_array().map(Vec::len), Some(1), "{deletes}");
}
