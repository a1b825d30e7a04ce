//! What lies behind the addresses of an entry: connections that break, and clusters that do not belong together.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::clusters::{error_of, start_cluster, start_global};
use crate::harness::{ApiClient, NornProcess, RemoteWriter, norn_command, now_ms, series, until};

/// Starts a relay that counts `bytes_left` down with the responses, and closes the one connection on which it passes zero.
async fn start_breaking_relay(target: String, bytes_left: Arc<AtomicI64>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let Ok(far) = TcpStream::connect(&target).await else { return };
            tokio::spawn(carry(near, far, Arc::clone(&bytes_left)));
        }
    });
    address
}

async fn carry(mut near: TcpStream, mut far: TcpStream, bytes_left: Arc<AtomicI64>) {
    let (mut near_in, mut near_out) = near.split();
    let (mut far_in, mut far_out) = far.split();
    let respond = async {
        let mut piece = vec![0; 1024];
        while let Ok(length @ 1..) = far_in.read(&mut piece).await {
            let left = bytes_left.fetch_sub(length as i64, Ordering::Relaxed);
            if (0..length as i64).contains(&left) || near_out.write_all(&piece[..length]).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        _ = tokio::io::copy(&mut near_in, &mut far_out) => {}
        () = respond => {}
    }
}

async fn query(api: &ApiClient, query: &str) -> Value {
    let parameters = [("query", query), ("pushdown", "false")];
    let (_, text) = api.ask("/api/v1/query", &parameters).await.expect("it answers");
    serde_json::from_str(&text).expect("JSON")
}

#[tokio::test]
async fn a_response_that_breaks_halfway_is_read_again_and_counts_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let (eu, address) = start_cluster(dir.path(), "eu", "").await;
    // Long labels fill several frames.
    let long = |number: usize| series("long", &[("n", &format!("{number:01000}"))], vec![(now_ms(), 1.0)]);
    RemoteWriter::new(&eu.address)
        .write(&(0..3000).map(long).collect::<Vec<_>>())
        .await
        .expect("acknowledged");
    let bytes_left = Arc::new(AtomicI64::new(-1));
    let relay = start_breaking_relay(address, Arc::clone(&bytes_left)).await;
    let as_cluster = start_global(dir.path(), "global", &[("eu", &relay)], "").await;
    let stores = format!("    thanos: [{{name: eu, addresses: ['{relay}']}}]\n");
    let as_store = start_global(dir.path(), "reader", &[], &stores).await;
    for api in [as_cluster.api(), as_store.api()] {
        bytes_left.store(-1, Ordering::Relaxed);
        let whole = query(&api, "sum(long)").await;
        assert_eq!(whole["data"]["result"][0]["value"][1], "3000", "{whole}");
        bytes_left.store(-bytes_left.load(Ordering::Relaxed) * 2 / 3, Ordering::Relaxed);
        let again = query(&api, "sum(long)").await;
        assert!(bytes_left.load(Ordering::Relaxed) < 0, "the connection broke");
        assert_eq!(again["data"]["result"][0]["value"][1], "3000", "{again}");
        assert_eq!(again["warnings"], Value::Null);
    }
}

#[tokio::test]
async fn two_clusters_in_one_entry_are_reported() {
    let dir = tempfile::tempdir().expect("a directory");
    let ((_eu, eu), (_us, us)) =
        tokio::join!(start_cluster(dir.path(), "eu", ""), start_cluster(dir.path(), "us", ""));
    fs::write(dir.path().join("entries.yml"), format!("- {{name: fleet, addresses: ['{eu}', '{us}']}}\n"))
        .expect("a file");
    let global = start_global(dir.path(), "global", &[], "    cluster_files: [entries.yml]\n").await;
    let api = global.api();
    let reported = "fleet\\\": its addresses lead to different clusters";
    for path in ["/api/v1/query?query=sum(up)", "/api/v1/labels"] {
        until("a warning", async || {
            let warnings = api.json(path).await?["warnings"].to_string();
            if warnings.matches(reported).count() == 1 { Ok(()) } else { Err(warnings) }
        })
        .await;
    }
    let url = format!("{}/api/v1/query?query=sum(up)", api.url());
    let alert = reqwest::Client::new().get(url).header("FromAlert", "true").send().await.expect("it answers");
    assert_eq!(alert.status(), 503, "an alert rule of Grafana would not see the warning");
    let mut doctor = norn_command();
    let output = doctor
        .args(["doctor", "--config.file=global.yml"])
        .current_dir(dir.path())
        .output()
        .expect("it runs");
    let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
    assert!(!output.status.success() && text.contains("lead to different clusters"), "{text}");
}

#[tokio::test]
async fn an_alert_about_another_cluster_does_not_make_its_queries_need_this_one() {
    let dir = tempfile::tempdir().expect("a directory");
    let ((mut eu, at_eu), (us, at_us)) =
        tokio::join!(start_cluster(dir.path(), "eu", ""), start_cluster(dir.path(), "us", ""));
    let alert = [series("ALERTS", &[("cluster", "us")], vec![(now_ms(), 1.0)])];
    RemoteWriter::new(&eu.address).write(&alert).await.expect("acknowledged");
    RemoteWriter::new(&us.address)
        .write(&[series("up", &[], vec![(now_ms(), 1.0)])])
        .await
        .expect("acknowledged");
    // A querier scans its series when it starts.
    eu.kill();
    let port = eu.address.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).expect("a port");
    eu = NornProcess::standalone(&dir.path().join("eu"), port, &["--config.file=norn.yml"]).await;
    let global = start_global(dir.path(), "global", &[("eu", &at_eu), ("us", &at_us)], "").await;
    let api = global.api();
    until("an announcement that excludes the metric", async || {
        let parameters = [("query", "up{cluster='us'}"), ("explain", "true")];
        let explained = api.data("/api/v1/query", &parameters).await?.to_string();
        if explained.contains("the query excludes") { Ok(()) } else { Err(explained) }
    })
    .await;
    eu.kill();
    let up = query(&api, "up{cluster='us'}").await;
    assert_eq!((&up["data"]["result"][0]["value"][1], &up["warnings"]), (&"1".into(), &Value::Null), "{up}");
    assert_eq!(error_of(&api, "ALERTS{cluster='us'}", &[]).await.0, 503);
}
