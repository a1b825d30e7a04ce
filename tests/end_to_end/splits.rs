//! A shard that grew too large is split under load: nothing is lost, nothing is found twice, and no query notices.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;

use serde_json::Value;

use crate::harness::{
    ApiClient, NornProcess, RemoteWriter, ResultSample, WrittenSeries, free_ports, now_ms, series, until,
};

const SERIES: usize = 100;

fn value(number: usize, write: usize) -> f64 {
    (number * 10_000 + write) as f64
}

/// Returns whether all samples are there, each once, whoever evaluates.
async fn count(api: &ApiClient, times_ms: &[i64]) -> Result<(), String> {
    let now_ms = times_ms.last().copied().unwrap_or_default();
    let time = format!("{}.{:03}", now_ms / 1000, now_ms % 1000);
    for pushdown in ["true", "false"] {
        let query = "sum(count_over_time(split[10m]))";
        let parameters = [("query", query), ("time", &time), ("pushdown", pushdown)];
        let data = api.data("/api/v1/query", &parameters).await?;
        let expected = (SERIES * times_ms.len()).to_string();
        // Wrong at any moment is wrong, so this fails at once and does not look again.
        assert_eq!(data["result"][0]["value"][1], Value::from(expected), "pushdown={pushdown}");
    }
    Ok(())
}

/// Compares every sample.
async fn compare(api: &ApiClient, times_ms: &[i64]) -> Result<(), String> {
    let found = api.raw("split[10m]", times_ms.last().copied().unwrap_or_default()).await?;
    let found: BTreeMap<&str, &Vec<ResultSample>> =
        found.iter().map(|(labels, samples)| (labels["i"].as_str(), samples)).collect();
    assert_eq!(found.len(), SERIES);
    for number in 0..SERIES {
        let expected: Vec<ResultSample> =
            times_ms.iter().enumerate().map(|(write, time_ms)| (*time_ms, value(number, write))).collect();
        assert_eq!(found[&*number.to_string()], &expected, "series {number}");
    }
    Ok(())
}

#[tokio::test]
async fn a_split_under_load_never_shows() {
    check_split_never_shows("split_series: 70", 2).await;
}

#[tokio::test]
async fn a_shard_that_becomes_four_under_load_never_shows() {
    check_split_never_shows("split_series: 36", 4).await;
}

async fn check_split_never_shows(rule: &str, ways: usize) {
    let dir = tempfile::tempdir().expect("a directory");
    let port = free_ports(1);
    let config = dir.path().join("norn.yml");
    fs::write(&config, format!("norn: {{cluster: {{{rule}}}}}\n")).expect("a file");
    let config = format!("--config.file={}", config.display());
    let flags = [&*config, "--storage.block-duration=10s"];
    let mut norn = NornProcess::standalone(dir.path(), port, &flags).await;
    let api = norn.api();
    let remote = RemoteWriter::new(&norn.address);
    let mut times_ms: Vec<i64> = Vec::new();
    until("blocks of all shards behind the border", async || {
        let now_ms = now_ms().max(times_ms.last().map_or(0, |last| last + 1));
        let of = |number: usize| {
            series("split", &[("i", &number.to_string())], vec![(now_ms, value(number, times_ms.len()))])
        };
        remote.write(&(0..SERIES).map(of).collect::<Vec<_>>()).await.expect("acknowledged");
        times_ms.push(now_ms);
        count(&api, &times_ms).await?;
        let status = api.data("/api/v1/status/cluster", &[]).await?;
        let shards = status["shards"].as_array().ok_or("no shards")?;
        let new = shards.iter().filter(|shard| shard["slots"].as_u64() == Some(4096 / ways as u64));
        let published = new.filter(|shard| shard["publishedUntil"].is_i64()).count();
        if published == ways { Ok(()) } else { Err(format!("{shards:?}")) }
    })
    .await;
    compare(&api, &times_ms).await.expect("it answers");
    let seconds = |time_ms: i64| (time_ms / 1000).to_string();
    let start = seconds(times_ms[0]);
    let end = seconds(times_ms[times_ms.len() - 1]);
    let range = async |pushdown| {
        let query = ("query", "sum by (i) (count_over_time(split[3s]))");
        let parameters = [query, ("start", &start), ("end", &end), ("step", "1"), ("pushdown", pushdown)];
        api.data("/api/v1/query_range", &parameters).await.expect("it answers")
    };
    assert_eq!(range("true").await, range("false").await);
    norn.kill();
    norn = NornProcess::standalone(dir.path(), port, &flags).await;
    compare(&norn.api(), &times_ms).await.expect("it answers");
}

#[tokio::test]
async fn a_raised_number_of_shards_is_reached_by_splits() {
    let dir = tempfile::tempdir().expect("a directory");
    let port = free_ports(1);
    for shards in [1, 3] {
        fs::write(dir.path().join("norn.yml"), format!("norn: {{cluster: {{shards: {shards}}}}}\n"))
            .expect("a file");
        let norn = NornProcess::standalone(dir.path(), port, &["--config.file=norn.yml"]).await;
        until("all shards have slots", async || {
            let status = norn.api().data("/api/v1/status/cluster", &[]).await?;
            let owners = status["shards"]
                .as_array()
                .into_iter()
                .flatten()
                .filter(|shard| shard["slots"].as_u64() > Some(0));
            if owners.count() == shards { Ok(()) } else { Err(status.to_string()) }
        })
        .await;
    }
}

/// Writes steady series after ever new ones of the same team, until the shard that a split adds has published a block.
async fn check_steady_series_continue(config: &str, new_per_write: usize, reason: &str) {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("norn.yml"), config).expect("a file");
    let flags = ["--config.file=norn.yml", "--storage.block-duration=10s"];
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    let api = norn.api();
    let remote = RemoteWriter::new(&norn.address);
    let of_team = |name: &str, numbers: Range<usize>, time_ms: i64| -> Vec<WrittenSeries> {
        let one =
            |number: usize| series(name, &[("i", &number.to_string()), ("team", "a")], vec![(time_ms, 1.0)]);
        numbers.map(one).collect()
    };
    let mut time_ms = now_ms();
    remote.write(&of_team("steady", 0..SERIES, time_ms)).await.expect("there is room");
    let mut sent = new_per_write;
    let mut was_refused = false;
    // A split needs room, so the heads may fill only between its start and the next window.
    until("the start of a split", async || {
        let status = api.data("/api/v1/status/cluster", &[]).await?;
        time_ms = now_ms().clamp(time_ms + 1, time_ms + 1000);
        remote.write(&of_team("steady", 0..SERIES, time_ms)).await.expect("existing series continue");
        let written = remote.write(&of_team("exploding", 0..sent, time_ms)).await;
        was_refused |= written.is_err_and(|refusal| refusal.contains(reason));
        status["shards"].get(1).map(drop).ok_or_else(|| status.to_string())
    })
    .await;
    until("a refusal, and a block of the new shard", async || {
        // Small steps, so that a slow machine skips no window.
        time_ms = now_ms().clamp(time_ms + 1, time_ms + 1000);
        sent += new_per_write;
        let written = remote.write(&of_team("exploding", sent - new_per_write..sent, time_ms)).await;
        was_refused |= written.is_err_and(|refusal| refusal.contains(reason));
        remote.write(&of_team("steady", 0..SERIES, time_ms)).await.expect("existing series continue");
        let status = api.data("/api/v1/status/cluster", &[]).await?;
        let shards = status["shards"].as_array().ok_or("no shards")?;
        let published = shards.iter().filter(|shard| shard["publishedUntil"].is_i64()).count();
        if was_refused && published > 1 { Ok(()) } else { Err(format!("refused: {was_refused}, {shards:?}")) }
    })
    .await;
}

#[tokio::test]
async fn existing_series_of_a_team_at_its_limit_continue() {
    let config = "norn: {cluster: {split_series: 190}, limits: {label: team, series: 200}}\n";
    check_steady_series_continue(config, 400, "has 200 series, its limit").await;
}

#[tokio::test]
async fn existing_series_continue_while_heads_are_full() {
    let config = "norn: {cluster: {split_series: 1000}, storage: {heads_memory: 2MB}}\n";
    check_steady_series_continue(config, 1000, "head memory limit").await;
}
