//! An agent keeps its backlog on disk, and only its backlog.

use super::*;

/// Starts an agent whose windows take two seconds.
async fn start_agent(dir: &Path, port: u16, more: &[&str]) -> NornProcess {
    let flags =
        ["--agent", "--config.file=norn.yml", "--storage.block-duration=2s", "--storage.deletion-delay=1s"];
    NornProcess::standalone(dir, port, &[&flags, more].concat()).await
}

async fn wait_for_blocks(agent: &NornProcess, is_enough: impl Fn(u64) -> bool) {
    until("a number of blocks", async || {
        let status = agent.api().data("/api/v1/status/blocks", &[]).await?;
        let count = status["blocks"].as_array().map_or(0, Vec::len);
        is_enough(count as u64).then_some(()).ok_or(status.to_string())
    })
    .await;
}

#[tokio::test]
async fn a_backlog_outlasts_a_kill_and_is_dropped_once_it_is_sent() {
    let [near, far] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let hub = NornProcess::standalone(far.path(), free_ports(1), &[]).await;
    let link = NetworkRelay::start(&hub.address).await;
    link.set(LinkQuality::Cut);
    let target = ScrapeTarget::start("").await;
    let entry = json!({"url": format!("http://{}/api/v1/write", link.address), "queue_config": {"batch_send_deadline": "200ms"}});
    fs::write(near.path().join("norn.yml"), configure_scrapes(&target, &entry)).expect("a file");
    let port = free_ports(1);
    let mut agent = start_agent(near.path(), port, &[]).await;
    wait_for_blocks(&agent, |count| count >= 3).await;
    agent.kill();
    let agent = start_agent(near.path(), port, &[]).await;
    link.set(LinkQuality::Open(Duration::ZERO));
    until("the first scrapes", async || {
        let found = hub.api().raw("asked_total[1h]", exact_now_ms()).await?;
        let values: Vec<f64> =
            found.iter().flat_map(|(_, samples)| samples).map(|(_, value)| *value).collect();
        values.starts_with(&[1.0, 2.0, 3.0, 4.0, 5.0]).then_some(()).ok_or_else(|| format!("{values:?}"))
    })
    .await;
    // The newest block is always on its way out.
    wait_for_blocks(&agent, |count| count <= 1).await;
    wait_for_log(&agent, "deleted the objects of tombstoned blocks").await;
    wait_for_status(&agent.api(), "/0/skipped", None).await;
}

#[tokio::test]
async fn an_orderly_stop_sends_the_last_samples() {
    let [near, far] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let hub = NornProcess::standalone(far.path(), free_ports(1), &[]).await;
    let entry = json!({"url": format!("http://{}/api/v1/write", hub.address), "queue_config": {"batch_send_deadline": "1h"}});
    let config = configure(near.path(), "east", &[entry]);
    let mut norn = NornProcess::standalone(near.path(), free_ports(1), &[&config]).await;
    let now_ms = exact_now_ms();
    for time_ms in now_ms - 49..=now_ms {
        let written = [series("m", &[], vec![(time_ms, 1.0)])];
        until("an acknowledgement", async || RemoteWriter::new(&norn.address).write(&written).await).await;
    }
    norn.stop().await;
    let found = hub.api().raw("m[1h]", now_ms).await.expect("an answer");
    assert_eq!(found.iter().map(|(_, samples)| samples.len()).sum::<usize>(), 50, "{found:?}");
}

#[tokio::test]
async fn at_the_limit_the_oldest_samples_go_and_are_reported() {
    let dir = tempfile::tempdir().expect("a directory");
    let target = ScrapeTarget::start("").await;
    let [near, far] = ["near", "far"].map(|name| dir.path().join(name));
    [&near, &far].into_iter().for_each(|dir| fs::create_dir(dir).expect("a directory"));
    let hub = NornProcess::standalone(&far, free_ports(1), &[]).await;
    let link = NetworkRelay::start(&hub.address).await;
    link.set(LinkQuality::Cut);
    fs::write(near.join("norn.yml"), configure_scrapes(&target, &receiver("hub", &link.address, "0s")))
        .expect("a file");
    let agent = start_agent(&near, free_ports(1), &["--storage.tsdb.retention.size=1B"]).await;
    until("three blocks beyond the limit", async || {
        let log = agent.log_text();
        (log.matches("bytes that blocks may take").count() >= 3).then_some(()).ok_or(log)
    })
    .await;
    link.set(LinkQuality::Open(Duration::ZERO));
    wait_for_log(&agent, "retention has removed their blocks").await;
    let url = format!("http://{}/api/v1/write", link.address);
    let dropped =
        format!("prometheus_remote_storage_samples_dropped_total{{remote_name=\"hub\",url=\"{url}\"}}");
    assert!(agent.api().own_metric(&dropped).await > 0);
    until("current samples", async || {
        let found = hub.api().instant("time() - timestamp(asked_total) < 5", None).await?;
        found.first().map(drop).ok_or_else(String::new)
    })
    .await;
}
