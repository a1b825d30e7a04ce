//! What an installation meets: a bad file, a strict bucket, many idle clients; and the shapes of a fleet: hub and agent.

use std::fs;
use std::path::Path;

use tests::s3::MemS3;

use crate::harness::relay::{LinkQuality, NetworkRelay};
use crate::harness::{ApiClient, NornProcess, RemoteWriter, ScrapeTarget, free_ports, now_ms, series, until};

/// Starts a command with `norn.yml`, and does not wait for it.
fn start(dir: &Path, command: &str, more: &[&str]) -> NornProcess {
    let address = format!("127.0.0.1:{}", free_ports(1));
    let listen = format!("--web.listen-address={address}");
    let usual = [command, &listen, "--config.file=norn.yml", "--web.enable-lifecycle"];
    let arguments: Vec<String> = usual.iter().chain(more).map(ToString::to_string).collect();
    NornProcess::start(dir, command, &address, &arguments)
}

fn configured(text: &str) -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("norn.yml"), text).expect("a file");
    dir
}

async fn reload(norn: &NornProcess, dir: &Path, text: &str) -> u16 {
    fs::write(dir.join("norn.yml"), text).expect("a file");
    norn.api().post("/-/reload", &[]).await.expect("an answer").0
}

async fn shows(norn: &NornProcess, path: &str, words: &str) {
    until(words, async || {
        let (_, text) = norn.api().get(path).await?;
        if text.contains(words) { Ok(()) } else { Err(text) }
    })
    .await;
}

#[tokio::test]
async fn a_bad_scrape_job_stops_only_scrapers() {
    let grpc = format!("127.0.0.1:{}", free_ports(1));
    let good = format!(
        "norn:\n  cluster: {{ingesters: [{{name: a, address: '{grpc}'}}]}}\n  \
         node: {{name: a, grpc_listen_address: '{grpc}', otlp_listen_address: '127.0.0.1:0'}}\n  \
         objstore: {{type: FILESYSTEM, config: {{directory: objects}}}}\n"
    );
    let dir = configured(&format!("{good}scrape_configs:\n- job_name: a\n  scrape_timeout: 9h\n"));
    let refused = NornProcess::refuses(
        dir.path(),
        &["scraper", "--config.file=norn.yml", "--web.listen-address=127.0.0.1:0"],
    );
    assert!(refused.text.contains("scrape_configs[0]"), "{}", refused.text);
    let mut ingester = start(dir.path(), "ingester", &[]);
    ingester.ready().await;
    assert!(ingester.log_text().contains("scrape_configs[0]"));
    shows(&ingester, "/metrics", "prometheus_config_last_reload_successful 0").await;
    assert_eq!(reload(&ingester, dir.path(), &good).await, 200);
    shows(&ingester, "/metrics", "prometheus_config_last_reload_successful 1").await;
}

#[tokio::test]
async fn no_cluster_is_bootstrapped_on_a_bucket_that_refuses_writes() {
    let s3 = MemS3::start().expect("a free port");
    let dir = configured("norn: {objstore_file: s3.yml}");
    fs::write(dir.path().join("s3.yml"), s3.thanos_yaml("norn")).expect("a file");
    s3.faults().require_put_header("x-amz-server-side-encryption");
    let mut norn = start(dir.path(), "standalone", &["--storage.log-shipping-interval=1s"]);
    shows(&norn, "/-/ready", "refuses writes").await;
    shows(&norn, "/metrics", "norn_objstore_writable 0").await;
    s3.faults().clear();
    norn.ready().await;
    shows(&norn, "/metrics", "norn_objstore_writable 1").await;
    s3.faults().require_put_header("x-amz-server-side-encryption");
    shows(&norn, "/metrics", "norn_objstore_writable 0").await;
}

#[tokio::test]
async fn idle_clients_do_not_lock_out_a_probe() {
    let dir = configured("");
    let mut norn = start(dir.path(), "standalone", &["--web.max-connections=3"]);
    norn.ready().await;
    let client = |_| {
        ApiClient::over(
            norn.api().url(),
            reqwest::Client::builder().no_proxy().pool_idle_timeout(None).build().expect("a client"),
        )
    };
    let clients: Vec<_> = (0..10).map(client).collect();
    for client in &clients {
        assert_eq!(client.get("/-/healthy").await.expect("an answer").0, 200);
    }
    let (_, metrics) = norn.api().get("/metrics").await.expect("an answer");
    assert!(metrics.contains("norn_http_connections_max 3\n"), "{metrics}");
    assert!(!metrics.contains("norn_http_connections_evicted_total 0"), "{metrics}");
}

#[tokio::test]
async fn remote_clusters_come_and_go_by_reload() {
    let address = format!("127.0.0.1:{}", free_ports(1));
    let far_dir = configured(&format!(
        "global: {{external_labels: {{cluster: eu}}}}\nnorn: {{global: {{listen_address: '{address}'}}}}"
    ));
    let mut far = start(far_dir.path(), "standalone", &[]);
    far.ready().await;
    let writer = RemoteWriter::new(&far.address);
    until("a write", async || writer.write(&[series("far", &[], vec![(now_ms(), 7.0)])]).await).await;
    let text =
        |clusters: &str| format!("rule_files: [rules.yml]\nnorn: {{global: {{clusters: [{clusters}]}}}}");
    for command in ["querier", "standalone"] {
        let dir = configured(&text(""));
        let rules = "groups: [{name: g, interval: 1s, rules: [{alert: Far, expr: 'far{cluster=\"eu\"}'}]}]";
        fs::write(dir.path().join("rules.yml"), rules).expect("a file");
        let mut near = start(dir.path(), command, &[]);
        near.ready().await;
        assert_eq!(near.api().instant("far", None).await, Ok(Vec::new()));
        let entry = format!("name: eu, addresses: ['{address}']");
        assert_eq!(reload(&near, dir.path(), &text(&format!("{{{entry}}}"))).await, 200);
        assert_eq!(
            reload(&near, dir.path(), &text(&format!("{{{entry}, tls: {{ca_file: none}}}}"))).await,
            500
        );
        shows(&near, "/api/v1/query?query=far", "\"7\"").await;
        shows(&near, "/metrics", "norn_config_settings_not_applied{reason=\"restart\"} 0").await;
        if command == "standalone" {
            shows(&near, "/api/v1/alerts", "firing").await;
        }
        assert_eq!(reload(&near, dir.path(), &text("")).await, 200);
        assert_eq!(near.api().instant("far", None).await, Ok(Vec::new()));
    }
}

#[tokio::test]
async fn an_agent_sends_what_it_scrapes_and_answers_no_query() {
    let centre_dir = configured("");
    let centre = start(centre_dir.path(), "standalone", &[]);
    let target = ScrapeTarget::start("edge 7\n").await;
    let text = format!(
        "global: {{scrape_interval: 1s, external_labels: {{cluster: spoke}}}}\n\
         scrape_configs: [{{job_name: a, static_configs: [{{targets: ['{}']}}]}}]\n\
         remote_write: [{{url: 'http://{}/api/v1/write'}}]\n",
        target.address, centre.address
    );
    let dir = configured(&text);
    let mut agent = start(dir.path(), "standalone", &["--agent"]);
    agent.ready().await;
    shows(&centre, "/api/v1/query?query=edge", "\"cluster\":\"spoke\"").await;
    shows(&agent, "/api/v1/targets", &target.address).await;
    for path in
        ["/api/v1/query", "/prometheus/api/v1/query", "/api/v1/write", "/metrics/job/a", "/v1/metrics"]
    {
        assert_eq!(agent.api().post(path, &[]).await.expect("an answer").0, 422, "{path}");
    }
    assert_eq!(reload(&agent, dir.path(), &format!("{text}rule_files: [a]")).await, 500);
    assert_eq!(reload(&agent, dir.path(), "").await, 500);
}

#[tokio::test]
async fn the_backlog_of_an_agent_arrives_once_its_url_is_corrected() {
    let centre_dir = configured("");
    let centre = start(centre_dir.path(), "standalone", &[]);
    let broken = NetworkRelay::start(&centre.address).await;
    broken.set(LinkQuality::Cut);
    let page: String = (0..500).map(|pod| format!("edge{{pod=\"{pod}\"}} 1\n")).collect();
    let target = ScrapeTarget::start(&page).await;
    let text = format!(
        "global: {{scrape_interval: 1s}}\n\
         scrape_configs: [{{job_name: a, static_configs: [{{targets: ['{}']}}]}}]\n\
         remote_write: [{{url: 'http://{}/api/v1/write', queue_config: {{max_shards: 1, max_samples_per_send: 50}}}}]\n",
        target.address, broken.address
    );
    let dir = configured(&text);
    let mut agent = start(dir.path(), "standalone", &["--agent"]);
    agent.ready().await;
    until("a backlog with a scrape, and a request that fails", async || {
        let (_, metrics) = agent.api().get("/metrics").await?;
        let value = |name| {
            let line = metrics.lines().find(|line| line.starts_with(name));
            line.and_then(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).unwrap_or(0)
        };
        let is_waiting = value("prometheus_remote_storage_samples_pending") >= 450
            && value("prometheus_remote_storage_samples_retried_total") > 0;
        if is_waiting { Ok(()) } else { Err(metrics) }
    })
    .await;
    // Without the job, only the backlog can arrive.
    let repaired = format!(
        "remote_write: [{{url: 'http://{}/api/v1/write', queue_config: {{max_shards: 3, batch_send_deadline: 100ms}}}}]\n",
        centre.address
    );
    assert_eq!(reload(&agent, dir.path(), &repaired).await, 200);
    until("every sample of each scrape", async || {
        let query = "sum(count_over_time(edge[5m])) / sum(sum_over_time(up[5m]))";
        let found = centre.api().instant(query, None).await?;
        if found.first().is_some_and(|(_, per_scrape)| *per_scrape == 500.0) {
            Ok(())
        } else {
            Err(format!("{found:?}"))
        }
    })
    .await;
}

#[tokio::test]
async fn a_reload_fails_if_it_cannot_put_an_access_file_into_force() {
    let dir = configured("");
    fs::write(dir.path().join("access.yml"), "grants: [{anonymous: true, tenants: all, may: [read, admin]}]")
        .expect("a file");
    let protected = "norn: {access_file: access.yml}";
    let mut norn = start(dir.path(), "standalone", &[]);
    norn.ready().await;
    assert_eq!(reload(&norn, dir.path(), protected).await, 500);
    shows(&norn, "/metrics", "prometheus_config_last_reload_successful 0").await;
    norn.kill();
    let mut norn = start(dir.path(), "standalone", &[]);
    norn.ready().await;
    assert_eq!(reload(&norn, dir.path(), protected).await, 200);
    assert_eq!(reload(&norn, dir.path(), "norn: {access_file: other.yml}").await, 500);
    fs::write(dir.path().join("access.yml"), "grants: []").expect("a file");
    assert_eq!(reload(&norn, dir.path(), protected).await, 500);
}
