//! Targets that come and go: by files, from an API server with the annotations of the example, and by a reload.
//! Also the credentials that EC2 discovery sends.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use axum::Router;
use axum::http::HeaderMap;
use serde_json::{Value, json};
use tests::kube_api::KubeApi;
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use crate::dashboards::DISCOVERY_FAILING;
use crate::harness::{ApiClient, NornProcess, ScrapeTarget, free_ports, norn_command, until};

/// Returns URL and labels before relabeling of all targets that are up.
async fn up(api: &ApiClient) -> Result<BTreeMap<String, Value>, String> {
    let data = api.data("/api/v1/targets", &[("state", "active")]).await?;
    let targets = data["activeTargets"].as_array().ok_or("no list")?;
    let up = targets.iter().filter(|target| target["health"] == "up");
    let url = |target: &Value| target["scrapeUrl"].as_str().unwrap_or_default().to_owned();
    Ok(up.map(|target| (url(target), target["discoveredLabels"].clone())).collect())
}

async fn until_up(api: &ApiClient, expected: &[&ScrapeTarget]) -> BTreeMap<String, Value> {
    let mut urls: Vec<String> =
        expected.iter().map(|target| format!("http://{}/metrics", target.address)).collect();
    urls.sort();
    until("the targets to be up", async || {
        let up = up(api).await?;
        if up.keys().eq(urls.iter()) { Ok(up) } else { Err(format!("{:?} and not {urls:?}", up.keys())) }
    })
    .await
}

#[tokio::test]
async fn targets_follow_files_and_annotations() {
    let dir = tempfile::tempdir().expect("a directory");
    let first = ScrapeTarget::start("").await;
    let second = ScrapeTarget::start("").await;
    let pod = ScrapeTarget::start("").await;
    let api_server = KubeApi::start().await.expect("a free port");
    // The example as it is, but for where the API server is and how long the test takes.
    let example =
        fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/examples/kubernetes.yml"));
    let example = example.expect("the example").replace("scrape_interval: 30s", "scrape_interval: 1s");
    let mut config = example
        .replace("\n      - role: ", &format!("\n      - api_server: {}\n        role: ", api_server.url()));
    config.push_str("  - job_name: files\n    file_sd_configs: [{files: ['targets/*.json']}]\n");
    fs::write(dir.path().join("prometheus.yml"), config).expect("a file");
    fs::create_dir(dir.path().join("targets")).expect("a directory");
    let list = dir.path().join("targets/a.json");
    fs::write(&list, json!([{"targets": [first.address], "labels": {"zone": "a"}}]).to_string())
        .expect("a file");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &["--config.file=prometheus.yml"]).await;
    let api = norn.api();
    let found = until_up(&api, &[&first]).await;
    let (_, metrics) = api.get("/metrics").await.expect("metrics");
    assert!(metrics.contains(&format!("{DISCOVERY_FAILING}{{mechanism=\"file\"}} 0")), "{metrics}");
    let labels = found.values().next().expect("one target");
    assert_eq!(labels["zone"], "a");
    assert!(
        labels["__meta_filepath"].as_str().is_some_and(|path| path.ends_with("targets/a.json")),
        "{labels}"
    );
    fs::write(&list, json!([{"targets": [second.address]}]).to_string()).expect("a file");
    until_up(&api, &[&second]).await;
    let port = pod.address.rsplit_once(':').expect("host and port").1;
    let annotations =
        json!({"prometheus.io/scrape": "true", "prometheus.io/port": port, "prometheus.io/path": "/metrics"});
    api_server.put("pods", json!({
        "metadata": {"name": "p", "namespace": "shop", "labels": {"app": "web"}, "annotations": annotations},
        "spec": {"containers": [{"name": "c", "ports": [{"containerPort": 1}]}]},
        "status": {"podIP": "127.0.0.1", "phase": "Running"},
    }));
    until_up(&api, &[&second, &pod]).await;
    let series = until("the pod's series", async || {
        let found = api.instant("up{job=\"kubernetes-pods\"}", None).await?;
        found.into_iter().next().ok_or_else(|| "none".to_owned())
    })
    .await;
    let label = |name: &str| series.0.get(name).map(String::as_str);
    assert_eq!((label("app"), label("namespace"), label("pod")), (Some("web"), Some("shop"), Some("p")));
    api_server.delete("pods", "shop", "p");
    until_up(&api, &[&second]).await;
}

#[tokio::test]
async fn the_configuration_reloads_and_a_bad_one_changes_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let first = ScrapeTarget::start("").await;
    let second = ScrapeTarget::start("").await;
    let third = ScrapeTarget::start("").await;
    let job = |name: &str, target: &ScrapeTarget| {
        format!("  - job_name: {name}\n    static_configs: [{{targets: ['{}']}}]\n", target.address)
    };
    let file = dir.path().join("prometheus.yml");
    let begin = "global: {scrape_interval: 1s}\nscrape_config_files: ['more/*.yml']\nscrape_configs:\n";
    let write = |jobs: &str| fs::write(&file, format!("{begin}{jobs}")).expect("a file");
    write(&job("a", &first));
    let more = ["--config.file=prometheus.yml", "--web.enable-lifecycle"];
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &more).await;
    let api = norn.api();
    until_up(&api, &[&first]).await;
    write(&job("a", &second));
    norn.signal("HUP");
    until_up(&api, &[&second]).await;
    fs::write(dir.path().join("rules.yml"), b"# caf\xe9\n").expect("a file");
    write(&format!("{}rule_files: [rules.yml]\n", job("a", &second)));
    let (_, text) = api.post("/-/reload", &[]).await.expect("it answers");
    assert!(text.contains("rules.yml: line 1 is not UTF-8"), "the cause is missing: {text}");
    write("  - {job_name: a, scrape_interval: soon}\n");
    let (status, text) = api.post("/-/reload", &[]).await.expect("it answers");
    assert_eq!(status, 500, "{text}");
    assert!(
        text.starts_with("failed to reload config: ") && text.contains("scrape_configs[0].scrape_interval"),
        "{text}"
    );
    let successful = async || {
        let (_, metrics) = api.get("/metrics").await?;
        let name = "prometheus_config_last_reload_successful ";
        metrics.lines().find_map(|line| line.strip_prefix(name)).map(str::to_owned).ok_or(metrics.clone())
    };
    assert_eq!(successful().await.as_deref(), Ok("0"));
    until_up(&api, &[&second]).await;
    fs::create_dir(dir.path().join("more")).expect("a directory");
    fs::write(dir.path().join("more/b.yml"), format!("scrape_configs:\n{}", job("b", &third)))
        .expect("a file");
    write(&job("a", &second));
    let (status, text) = api.post("/-/reload", &[]).await.expect("it answers");
    assert_eq!((status, text.as_str()), (200, ""));
    until_up(&api, &[&second, &third]).await;
    assert_eq!(successful().await.as_deref(), Ok("1"));
    assert_eq!(api.get("/-/reload").await.map(|(status, _)| status), Ok(405));
}

#[tokio::test]
async fn ec2_with_its_own_keys_does_not_send_the_session_token_of_the_process() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let endpoint = format!("http://{}/", listener.local_addr().expect("it is bound"));
    let (sender, mut requests) = mpsc::channel::<HeaderMap>(1);
    let record = move |headers: HeaderMap| async move {
        // All requests use the same credentials, so the first is enough.
        let _ = sender.try_send(headers);
        "<Response/>"
    };
    tokio::spawn(async move { axum::serve(listener, Router::new().fallback(record)).await });
    let dir = tempfile::tempdir().expect("a directory");
    let ec2 = format!("{{endpoint: '{endpoint}', region: eu-west-2, access_key: AK, secret_key: SK}}");
    let config = format!("scrape_configs:\n  - job_name: ec2\n    ec2_sd_configs: [{ec2}]\n");
    fs::write(dir.path().join("prometheus.yml"), config).expect("a file");
    let address = format!("127.0.0.1:{}", free_ports(1));
    let mut command = norn_command();
    command.args(["standalone", "--data.dir=data", "--config.file=prometheus.yml"]);
    command.arg(format!("--web.listen-address={address}"));
    // With keys in the environment, neither ~/.aws nor the metadata service is consulted.
    command.env("AWS_ACCESS_KEY_ID", "process-key").env("AWS_SECRET_ACCESS_KEY", "process-secret");
    command.env("AWS_SESSION_TOKEN", "process-token").env("AWS_EC2_METADATA_DISABLED", "true");
    let mut norn = NornProcess::spawn(dir.path(), "standalone", &address, command);
    norn.ready().await;
    let headers =
        until("a request to EC2", async || requests.try_recv().map_err(|error| error.to_string())).await;
    let signed = headers["authorization"].to_str().expect("text");
    assert!(signed.starts_with("AWS4-HMAC-SHA256 Credential=AK/"), "{signed}");
    assert_eq!(headers.get("x-amz-security-token"), None);
}
