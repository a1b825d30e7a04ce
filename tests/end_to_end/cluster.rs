//! `norn cluster` as a launcher: it starts, tells, and takes everything down with it.

use std::fs;
use std::path::Path;

use crate::harness::{LocalCluster, NornProcess, ResultSample, free_ports, now_ms, series, until};

fn is_alive(pid: u32) -> bool {
    Path::new(&format!("/proc/{pid}")).exists()
}

#[tokio::test]
async fn scrapes_itself_and_stops_all_at_ctrl_c() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = LocalCluster::start(dir.path(), &[]).await;
    let api = cluster.api();
    until("every process to be scraped", async || {
        let up = api.instant("up{job=\"norn\"} == 1", None).await?;
        if up.len() == 9 { Ok(()) } else { Err(format!("{up:?}")) }
    })
    .await;
    let roles: Vec<&str> = cluster.nodes.iter().map(|node| node.role.as_str()).collect();
    let ingesters = ["ingester"; 3];
    assert_eq!(roles[..3], ingesters, "{roles:?}");
    assert_eq!(roles[3..], ["scraper", "scraper", "querier", "gateway", "compactor", "ruler"]);
    let pids: Vec<u32> = cluster.nodes.iter().map(|node| node.pid).collect();
    assert!(pids.iter().all(|pid| is_alive(*pid)));
    cluster.launcher().signal("INT");
    let status = cluster.launcher().ended().await;
    assert_eq!(status.code(), Some(0));
    let text = cluster.launcher().log_text();
    assert!(text.ends_with("SIGINT: stopping\nstopped\n"), "{text}");
    assert!(!pids.iter().any(|pid| is_alive(*pid)), "{text}");
}

#[tokio::test]
async fn ctrl_c_stops_what_was_started_again_too() {
    let dir = tempfile::tempdir().expect("a directory");
    let config = "scrape_configs: [{job_name: app, static_configs: [{targets: [\"127.0.0.1:1\"]}]}]\n";
    fs::write(dir.path().join("prometheus.yml"), config).expect("a file");
    let file = format!("--config.file={}", dir.path().join("prometheus.yml").display());
    let mut cluster = LocalCluster::start(dir.path(), &[file]).await;
    for name in ["scraper-0", "ingester-1"] {
        cluster.kill(name).await;
        cluster.start_again(name).await;
    }
    let api = cluster.api();
    until("the cluster to be scraped beside the job of the file", async || {
        let found = api.instant("count by (job) (up)", None).await?;
        let jobs: Vec<&str> = found.iter().map(|(labels, _)| labels["job"].as_str()).collect();
        if jobs == ["app", "norn"] { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
    cluster.launcher().signal("INT");
    for name in ["scraper-0", "ingester-1"] {
        assert_eq!(cluster.again(name).ended().await.code(), Some(0), "{name}");
    }
    assert_eq!(cluster.launcher().ended().await.code(), Some(0));
}

#[tokio::test]
async fn kill_9_of_the_launcher_leaves_no_process_and_all_data() {
    let dir = tempfile::tempdir().expect("a directory");
    let first = free_ports(22);
    fs::create_dir_all(dir.path().join("data/cluster")).expect("a directory");
    for left_by_a_kill in ["base-port", "key"] {
        fs::write(dir.path().join("data/cluster").join(left_by_a_kill), "").expect("a file");
    }
    let mut cluster = LocalCluster::start_at(dir.path(), first, &[]).await;
    let time = now_ms() - 60_000;
    let samples: Vec<ResultSample> = (0..60).map(|i| (time + i * 1000, i as f64)).collect();
    let sent: Vec<_> = ["a", "b", "c", "d", "e", "f"].map(|name| series(name, &[], samples.clone())).into();
    cluster.remote("ingester-2").write(&sent).await.expect("acknowledged");
    cluster.launcher().kill();
    let pids: Vec<u32> = cluster.nodes.iter().map(|node| node.pid).collect();
    until("the end of all processes", async || {
        let left: Vec<&u32> = pids.iter().filter(|pid| is_alive(**pid)).collect();
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    })
    .await;
    let moved = format!("--cluster.base-port={}", free_ports(21));
    let listen = format!("--web.listen-address=127.0.0.1:{}", free_ports(1));
    let refusal = NornProcess::refuses(dir.path(), &["cluster", "--data.dir=data", &listen, &moved]).text;
    let kept = format!("was started with --cluster.base-port {}: give the same one", first + 1);
    assert!(refusal.contains(&kept), "{refusal}");
    fs::remove_file(dir.path().join("launcher.log")).expect("the first launcher wrote it");
    let cluster = LocalCluster::start_at(dir.path(), first, &[]).await;
    let selector = "{__name__=~\"[a-f]\"}[5m]";
    let found = until("an answer", async || cluster.api().raw(selector, now_ms()).await).await;
    assert_eq!(found.len(), sent.len());
    assert!(found.iter().all(|(_, found)| *found == samples), "{found:?}");
}

#[tokio::test]
async fn a_process_that_cannot_start_ends_the_start() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::create_dir_all(dir.path().join("data/cluster/gateway")).expect("a directory");
    fs::write(dir.path().join("data/cluster/gateway/data"), "in the way").expect("a file");
    let first = free_ports(22);
    let listen = format!("--web.listen-address=127.0.0.1:{first}");
    let base = format!("--cluster.base-port={}", first + 1);
    let refusal = NornProcess::refuses(dir.path(), &["cluster", "--data.dir=data", &listen, &base]);
    assert_eq!(refusal.code, Some(1), "{}", refusal.text);
    let line = refusal.text.trim_end();
    assert_eq!(line.lines().count(), 1, "{line}");
    assert!(
        line.starts_with("norn: gateway (pid ") && line.contains("exited with code 2 before it was ready"),
        "{line}"
    );
    assert!(line.contains("--data.dir"), "the reason should stand in the line: {line}");
}

#[tokio::test]
async fn a_batch_job_does_not_notice_that_the_control_leader_died() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = LocalCluster::start(dir.path(), &[]).await;
    let leader = cluster.control_leader("ingester-0").await;
    cluster.kill(&leader).await;
    let api = cluster.api();
    let url = format!("http://{}/metrics/job/backup", api.address());
    let push = reqwest::Client::new().put(url).body("backup_bytes 5\n").send();
    let (response, listed) = tokio::join!(push, api.data("/api/v1/metrics", &[]));
    let response = response.expect("an answer");
    assert_eq!(response.status().as_u16(), 200, "{:?}", response.text().await);
    listed.expect("a listing waits for the election too");
}

#[tokio::test]
async fn the_querier_takes_what_is_pushed_and_goes_around_a_dead_ingester() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = LocalCluster::start(dir.path(), &[]).await;
    let querier = cluster.remote("querier");
    let now = now_ms();
    let write = async |value: f64| {
        let sent = [series("pushed", &[], vec![(now + value as i64, value)])];
        until("an acknowledged write", async || querier.write(&sent).await).await;
    };
    write(1.0).await;
    cluster.kill("ingester-1").await;
    for value in 2..8 {
        write(f64::from(value)).await;
    }
    let api = cluster.api();
    let found = until("an answer", async || api.raw("pushed[1m]", now + 100).await).await;
    let values: Vec<f64> = found.iter().flat_map(|(_, samples)| samples).map(|(_, value)| *value).collect();
    assert_eq!(values, [1.0, 2.0, 3.0, 4.0, 5.0, 6.0, 7.0]);
    // Requests go to one ingester after the other, and each shows what another one just took.
    let client = reqwest::Client::new();
    for job in 1..=10 {
        let url = format!("http://{}/metrics/job/{job}", api.address());
        let response = client.put(url).body("backup_bytes 5\n").send().await.expect("an answer");
        assert_eq!(response.status().as_u16(), 200, "{:?}", response.text().await);
        let groups = api.data("/api/v1/metrics", &[]).await.expect("the groups");
        assert_eq!(groups.as_array().map(Vec::len), Some(job), "{groups}");
    }
}
