//! The status of the cluster and of its blocks.

use axum::body::Body;
use http::Request;
use serde_json::Value;

use crate::tests::support::{Memory, routes, send};

async fn get(path: &str) -> (u16, Value) {
    let request = Request::get(format!("/api/v1/{path}")).body(Body::empty()).expect("a sound request");
    let (status, _, body) = send(&routes(Memory::new()), request).await;
    (status, serde_json::from_slice(&body).expect("the API speaks JSON"))
}

#[tokio::test]
async fn the_cluster_names_who_does_not_answer() {
    let (status, body) = get("status/cluster").await;
    assert_eq!((status, &body["warnings"]), (200, &serde_json::json!(["n2 does not answer"])));
    let data = &body["data"];
    assert_eq!((&data["name"], &data["members"][0]["name"]), (&"test".into(), &"ingester-0".into()));
    let replicas = &data["shards"][0]["replicas"];
    assert_eq!((&replicas[0]["state"], &replicas[0]["series"]), (&"leader".into(), &7.into()));
    assert_eq!(replicas[1], serde_json::json!({"node": 2, "name": "n2", "live": true, "leaving": false}));
    assert_eq!(data["shards"][0].get("publishedUntil"), None);
}

#[tokio::test]
async fn blocks_come_by_the_page() {
    let data = get("status/blocks?limit=1&offset=2").await.1["data"].clone();
    assert_eq!((&data["total"], &data["offset"]), (&3.into(), &2.into()));
    let block = &data["blocks"][0];
    assert_eq!((&block["level"], &block["maxTime"]), (&2.into(), &100.into()));
    assert_eq!((&block["setAside"], block.get("tombstoned")), (&"damaged".into(), None));
    for bad in ["limit=0", "limit=10001", "limit=x", "offset=-1"] {
        assert_eq!(get(&format!("status/blocks?{bad}")).await.0, 400, "{bad}");
    }
}

#[tokio::test]
async fn limits_name_who_is_near_and_why() {
    let data = get("status/limits?limit=1").await.1["data"].clone();
    let expected = serde_json::json!({
        "label": "namespace", "series": 107, "limit": 0, "totalReached": false, "fullIngesters": [],
        "values": [{
            "value": "payments", "series": 100, "limit": 100, "refuses": true, "grown": 60, "grownSeconds": 600,
            "metrics": [{"name": "requests", "value": 71}], "labels": ["path"],
        }],
    });
    assert_eq!(data, expected);
    assert_eq!(get("status/limits?limit=1001").await.0, 400);
}

#[tokio::test]
async fn ha_pairs_show_their_elected_replica() {
    let pair = serde_json::json!({
        "name": "eu", "elected": "prometheus-0", "electedAt": "1970-01-01T00:00:00Z", "lastSeen": "1970-01-01T00:00:01.5Z",
    });
    assert_eq!(
        get("status/ha_pairs").await.1,
        serde_json::json!({"status": "success", "data": {"pairs": [pair]}})
    );
}

#[tokio::test]
async fn stores_are_told_as_thanos_tells_them() {
    let data = get("stores").await.1["data"].clone();
    let ingester = &data["receive"][0];
    assert_eq!((&ingester["lastError"], &ingester["maxTime"]), (&Value::Null, &i64::MAX.into()));
    assert_eq!(ingester["labelSets"], serde_json::json!([{"cluster": "eu-1"}]));
    assert_eq!((&data["store"][0]["minTime"], &data["store"][0]["maxTime"]), (&0.into(), &100.into()));
}
