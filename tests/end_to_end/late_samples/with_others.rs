//! Late samples together with reloads, cancelled deletes, global queriers and Thanos.

use std::fs;
use std::path::Path;

use super::{ExpectedSamples, SERIES};
use crate::clusters::start_global;
use crate::harness::{NornProcess, RemoteWriter, free_ports, series, until};
use crate::sources::{Site, ask, value};

/// Starts the cluster `eu` and publishes its first samples. With windows of an hour, no late head is cut during a test.
async fn published_site(dir: &Path, config: (&str, &str)) -> (Site, RemoteWriter, ExpectedSamples) {
    let site = Site::start(dir, "cluster: eu", config, &["--storage.block-duration=1h"]).await;
    let remote = RemoteWriter::new(&site.norn.address);
    let mut expected = ExpectedSamples::new();
    expected.publish_first(&remote, &site.norn.api()).await;
    (site, remote, expected)
}

#[tokio::test]
async fn a_reloaded_window_reaches_all_shards() {
    let dir = tempfile::tempdir().expect("a directory");
    let window = "storage: {tsdb: {out_of_order_time_window: 10m}}";
    let (site, remote, mut expected) = published_site(dir.path(), ("", window)).await;
    let time_ms = expected.start_ms;
    // Prometheus's key refuses nothing. Only Norn's own key makes the window shorter.
    remote.write(&[series("lagging", &[], vec![(time_ms, 1.0)])]).await.expect("acknowledged");
    let text = fs::read_to_string(&site.config).expect("a file");
    let text = text.replace("norn: {", "norn: {storage: {out_of_order_time_window: 9h}, ");
    fs::write(&site.config, text).expect("a file");
    site.reload("window: 9h", "window: 1h").await;
    let all_are_refused = async || {
        for number in 0..SERIES {
            let response =
                remote.write(&[series("m", &[("i", &number.to_string())], vec![(time_ms, 1.0)])]).await;
            assert!(response.as_ref().is_err_and(|text| text.starts_with("400 too old")), "{response:?}");
        }
    };
    let probe = [series("probe", &[], vec![(time_ms, 1.0)])];
    all_are_refused().await;
    site.reload("window: 1h", "window: 6h").await;
    until("the longer window", async || remote.write(&probe).await).await;
    expected.write(&remote, 0..SERIES, &[5]).await;
    site.reload("window: 6h", "window: 2h").await;
    until("the shorter window", async || remote.write(&probe).await.err().ok_or("accepted".to_owned())).await;
    all_are_refused().await;
    expected.check(&site.norn.api()).await;
}

#[tokio::test]
async fn a_cancelled_delete_brings_them_back_also_after_renames() {
    let dir = tempfile::tempdir().expect("a directory");
    let (site, remote, mut expected) = published_site(dir.path(), ("", "")).await;
    let api = site.norn.api();
    let global = start_global(dir.path(), "global", &[("eu", &site.address)], "").await;
    // The head refuses another value while it has the first one. Later the block's value counts.
    let time_ms = expected.start_ms + 2000;
    let other = [series("m", &[("i", "7")], vec![(time_ms, 2.0)])];
    until("a head without the published window", async || remote.write(&other).await).await;
    let check = async |expected: &ExpectedSamples| {
        expected.check(&api).await;
        expected.check(&global.api()).await;
        let found = api.instant("max(m)", Some(time_ms)).await.expect("it answers");
        assert_eq!(found[0].1, 1.0, "the first value stays");
    };
    expected.write(&remote, 0..SERIES + 4, &[-30, 5]).await;
    check(&expected).await;

    site.reload("cluster: eu", "cluster: west").await;
    let selector = [("match[]", "m{cluster='west',i=~'7|1.'}")];
    assert_eq!(api.post("/api/v1/admin/tsdb/delete_series", &selector).await, Ok((204, String::new())));
    let deleted: Vec<_> =
        expected.samples.extract_if(.., |(number, _)| *number == 7 || *number >= 10).collect();
    check(&expected).await;
    site.reload("cluster: west", "cluster: north").await;
    expected.write(&remote, 0..SERIES, &[8]).await;
    check(&expected).await;

    let listed = api.data("/api/v1/admin/tsdb/deletes", &[]).await.expect("it answers");
    let cancel = format!("/api/v1/admin/tsdb/deletes/{}/cancel", listed[0]["id"].as_str().expect("an id"));
    assert_eq!(api.post(&cancel, &[]).await.expect("it answers").0, 200);
    expected.samples.extend(deleted);
    check(&expected).await;
}

#[tokio::test]
async fn thanos_learns_of_a_late_series_with_its_own_cluster_label() {
    let dir = tempfile::tempdir().expect("a directory");
    let (site, _, expected) = published_site(dir.path(), ("", "")).await;
    let stores = format!("thanos: [{{name: far, addresses: ['{}']}}]", site.address);
    let reader = Site::start(dir.path(), "cluster: us", (&stores, ""), &[]).await.norn;
    until("the labels of the store", async || {
        let stores = reader.api().data("/api/v1/stores", &[]).await?.to_string();
        stores.contains(r#"{"cluster":"eu"}"#).then_some(()).ok_or(stores)
    })
    .await;
    // Before the oldest block.
    let time_ms = expected.start_ms - 600_000;
    site.write(&[series("m", &[("cluster", "edge")], vec![(time_ms, 4.0)])]).await;
    let time = (time_ms / 1000).to_string();
    until("the late series", async || {
        let response = ask(&reader, "m{cluster='edge'}", &[("time", &time)]).await;
        (value(&response) == Some("4")).then_some(()).ok_or(response.to_string())
    })
    .await;
}

#[tokio::test]
async fn hidden_history_warns_also_within_the_late_window() {
    let dir = tempfile::tempdir().expect("a directory");
    let old = Site::plain(dir.path(), "cluster: eu").await;
    let stores = format!("thanos: [{{name: old, addresses: ['{}']}}]", old.address);
    let (site, _, expected) = published_site(dir.path(), (&stores, "")).await;
    let warns = async |time_ms: i64| {
        let response = ask(&site.norn, "m", &[("time", &(time_ms / 1000).to_string())]).await;
        response["warnings"].to_string().contains("set since")
    };
    let long_ago_ms = expected.start_ms - 48 * super::HOUR_MS;
    until("the labels of the store", async || warns(long_ago_ms).await.then_some(()).ok_or(String::new()))
        .await;
    assert!(warns(expected.start_ms - 600_000).await, "before the oldest block");
    assert!(!warns(expected.start_ms + 600_000).await, "within the oldest block");
}

#[tokio::test]
async fn an_increase_over_intervals_begins_at_a_late_sample_before_its_window() {
    let dir = tempfile::tempdir().expect("a directory");
    let flags = ["--storage.block-duration=1h", "--downsampling.5m-after=1h"];
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    let api = norn.api();
    let remote = RemoteWriter::new(&norn.address);
    let mut expected = ExpectedSamples::at_start_of_merge();
    let start_ms = expected.start_ms;
    let write = async |minutes: Vec<i64>| {
        let samples = minutes.into_iter().map(|minute| (start_ms + minute * 60_000, minute as f64)).collect();
        remote.write(&[series("minutes_total", &[], samples)]).await.expect("acknowledged");
    };
    write((0..7).chain(10..62).collect()).await;
    expected.publish_first(&remote, &api).await;
    let time = (start_ms / 1000 + 35 * 60).to_string();
    let ask = async |query, pushdown| {
        let parameters =
            [("query", query), ("time", &*time), ("max_source_resolution", "5m"), ("pushdown", pushdown)];
        api.data("/api/v1/query", &parameters).await
    };
    until("slots in place of samples", async || {
        let data = ask("minutes_total[25m]", "false").await?;
        let points = data["result"][0]["values"].as_array().map_or(0, Vec::len);
        // Each interval gives its last sample, and the one on its border.
        (1..=10).contains(&points).then_some(()).ok_or(data.to_string())
    })
    .await;
    write((7..10).collect()).await;
    for pushdown in ["true", "false"] {
        let data = ask("round(sum(increase(minutes_total[25m])))", pushdown).await.expect("it answers");
        assert_eq!(data["result"][0]["value"][1], "25", "pushdown={pushdown}");
    }
}
