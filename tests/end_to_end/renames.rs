//! New external labels, as global queriers and senders of deltas see them.

use std::fs;

use serde_json::json;

use crate::clusters::start_global;
use crate::harness::{free_ports, now_ms, until};
use crate::sources::{Site, ask, becomes, refresh, steady, value};

#[tokio::test]
async fn cached_results_of_global_queriers_follow_a_rename() {
    const QUERIES: [&str; 3] =
        ["sum by (cluster) (load)", "load{cluster=~'eu|us'}", "load{cluster=~'west|us'}"];
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let end_ms = now_ms() / 30_000 * 30_000;
    let eu = Site::plain(dir, "cluster: eu").await;
    let us = Site::plain(dir, "cluster: us").await;
    eu.write(&steady("load", 0..2, end_ms, 1.0)).await;
    us.write(&steady("load", 0..2, end_ms, 10.0)).await;
    let tier_address = format!("127.0.0.1:{}", free_ports(1));
    let listen = format!("    listen_address: '{tier_address}'\n");
    let tier = start_global(dir, "tier", &[("eu", &eu.address), ("us", &us.address)], &listen).await;
    let above = start_global(dir, "above", &[("tier", &tier_address)], "").await;
    for norn in [&tier, &above] {
        becomes(norn, "sum(load)", "22").await;
        for query in QUERIES {
            refresh(norn, query, end_ms, &[]).await;
            assert_eq!(refresh(norn, query, end_ms, &[]).await, 10, "{query}");
        }
    }
    eu.reload("cluster: eu", "cluster: west").await;
    for norn in [&tier, &above] {
        for query in QUERIES {
            refresh(norn, query, end_ms, &[]).await;
        }
        for (query, expected) in [("sum(load{cluster='west'})", Some("2")), ("load{cluster='eu'}", None)] {
            let response = ask(norn, query, &[]).await;
            assert_eq!((&response["status"], value(&response)), (&"success".into(), expected), "{response}");
        }
    }
}

#[tokio::test]
async fn a_mirror_is_not_read_beside_its_renamed_cluster() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let end_ms = now_ms() / 30_000 * 30_000;
    let mut eu = Site::plain(dir, "cluster: eu").await;
    let mirror = Site::plain(dir, "cluster: eu").await;
    for site in [&eu, &mirror] {
        site.write(&steady("load", 0..2, end_ms, 1.0)).await;
    }
    let entry = format!("- {{name: copy, addresses: ['{}'], mirror_of: eu}}\n", mirror.address);
    fs::write(dir.join("copy.yml"), entry).expect("a file");
    let global = start_global(dir, "global", &[("eu", &eu.address)], "    cluster_files: [copy.yml]\n").await;
    becomes(&global, "sum(load)", "2").await;
    eu.reload("cluster: eu", "cluster: west").await;
    until("the new label", async || {
        let stores = global.api().data("/api/v1/stores", &[]).await?.to_string();
        stores.contains("west").then_some(()).ok_or(stores)
    })
    .await;
    assert_eq!(value(&ask(&global, "sum(load)", &[]).await), Some("2"));
    eu.norn.kill();
    becomes(&global, "sum(load{cluster='eu'})", "2").await;
}

#[tokio::test]
async fn deltas_add_up_when_their_label_becomes_the_clusters() {
    let dir = tempfile::tempdir().expect("a directory");
    let site = Site::plain(dir.path(), "cluster: eu").await;
    let start_ms = now_ms() / 1000 * 1000 - 60_000;
    for step in 0..6 {
        if step == 3 {
            site.reload("cluster: eu", "cluster: west").await;
        }
        let [start, end] = [step, step + 1].map(|step| ((start_ms + step * 10_000) * 1_000_000).to_string());
        let attributes = [json!({"key": "cluster", "value": {"stringValue": "west"}})];
        let point =
            json!({"asDouble": 5, "startTimeUnixNano": start, "timeUnixNano": end, "attributes": attributes});
        let sum = json!({"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": [point]});
        let export =
            json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [{"name": "jobs", "sum": sum}]}]}]});
        let response = site.norn.api().post_json("/api/v1/otlp/v1/metrics", &export).await;
        assert_eq!(response.expect("it answers").0, 200);
    }
    let time = (start_ms / 1000 + 60).to_string();
    for pushdown in ["true", "false"] {
        let more = [("time", &*time), ("pushdown", pushdown)];
        let response = ask(&site.norn, "round(sum(increase(jobs_total[1m])))", &more).await;
        assert_eq!(value(&response), Some("30"), "{response}");
    }
}
