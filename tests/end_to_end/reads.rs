//! A shard that lost its leader and cannot elect another one: what is left answers, and says so.

use std::fs;

use axum::Router;
use http::StatusCode;
use serde_json::Value;
use tokio::net::TcpListener;

use crate::harness::{LocalCluster, NO_SCRAPES, now_ms, series, until};

const SERIES: usize = 40;
const INGESTERS: [&str; 3] = ["ingester-0", "ingester-1", "ingester-2"];

#[tokio::test(flavor = "multi_thread")]
async fn the_last_replica_answers_with_a_warning() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("empty.yml"), NO_SCRAPES).expect("a file");
    // However slow this machine is, the last replica's state is recent enough.
    let flags = ["--config.file=empty.yml", "--query.max-staleness=1h"];
    let mut cluster = LocalCluster::start(dir.path(), &flags.map(str::to_owned)).await;
    let now_ms = now_ms();
    let one = |number: usize| series("left", &[("i", &number.to_string())], vec![(now_ms, number as f64)]);
    let request: Vec<_> = (0..SERIES).map(one).collect();
    until("acknowledged samples", async || cluster.remote(INGESTERS[0]).write(&request).await).await;
    until("all replicas have applied them", async || {
        let mut applied = Vec::new();
        for name in INGESTERS {
            let groups = cluster.status(name).await?.groups.into_iter().filter(|group| group.group > 0);
            applied.push(groups.map(|group| (group.group, group.applied_index)).collect::<Vec<_>>());
        }
        if applied.windows(2).all(|pair| pair[0] == pair[1]) { Ok(()) } else { Err(format!("{applied:?}")) }
    })
    .await;
    for name in &INGESTERS[1..] {
        cluster.kill(name).await;
    }
    // Another program gets the address of one of them.
    let address = &cluster.node(INGESTERS[2]).grpc;
    let bind = async || TcpListener::bind(address).await.map_err(|error| error.to_string());
    let stranger = Router::new().fallback(async || (StatusCode::NOT_FOUND, "no such page"));
    tokio::spawn(axum::serve(until("a free address", bind).await, stranger).into_future());

    let api = cluster.api();
    let respond = async |path: &str, query: &str| {
        let (status, text) = api.ask(path, &[("query", query), ("stats", "true")]).await?;
        let body: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
        Ok::<_, String>((status, body))
    };
    // Where it led itself, it answers as a leader until its lease ends.
    until("a lease to end", async || {
        let (_, body) = respond("/api/v1/query", "count(left)").await?;
        if body["warnings"].is_array() { Ok(()) } else { Err(body.to_string()) }
    })
    .await;
    for query in ["count(left)", "count(left) + 0 * scalar(max(left))"] {
        let (status, body) = respond("/api/v1/query", query).await.expect("the querier lives");
        assert_eq!((status, &body["data"]["result"][0]["value"][1]), (200, &Value::from("40")), "{body}");
        let warning = body["warnings"][0].as_str().expect("a warning");
        assert!(warning.contains("has no leader at the moment: ingester-0 answered"), "{warning}");
        let shards = body["data"]["stats"]["shards"].as_array().expect("statistics");
        assert!(!shards.is_empty() && shards.iter().all(|shard| shard["readBy"] == "stale"), "{shards:?}");
    }
    let (status, body) = respond("/api/v1/metadata", "").await.expect("the querier lives");
    assert!(status == 200 && body["warnings"].is_array(), "{body}");
    let (status, body) = respond("/api/v1/status/tsdb", "").await.expect("the querier lives");
    assert_eq!(status, 503, "this cannot carry a warning: {body}");

    cluster.start_again(INGESTERS[1]).await;
    let count = until("an exact answer", async || api.instant("count(left)", Some(now_ms)).await).await;
    assert_eq!(count[0].1, 40.0);
}
