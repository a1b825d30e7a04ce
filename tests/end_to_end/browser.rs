//! The page of a running cluster in a real browser: `ui/tests` opens each page, and uses them as a person does.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::clusters::ThreeClusters;
use crate::dropped_series::{Shop, until_value};
use crate::harness::relay::LinkQuality;
use crate::harness::{
    LocalCluster, NornProcess, RemoteWriter, WebhookInbox, free_ports, now_ms, series, until,
};

/// Runs one of the scripts; a failure has all that it said, apart from the output of other tests.
pub(crate) fn run(script: &str, variables: &[(&str, String)]) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../ui");
    let mut command = Command::new("node");
    let ended = command.current_dir(directory).arg(script).envs(variables.iter().cloned()).output();
    let ended = ended.expect("node runs");
    let said = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned();
    assert!(ended.status.success(), "{script} found a fault:\n{said}");
    print!("{said}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium, node, and npm ci in ui/"]
async fn a_browser_silences_an_alert() {
    let dir = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).expect("a file");
    write("norn.yml", "global: {evaluation_interval: 1s}\nrule_files: [rules.yml]\n");
    write("rules.yml", "groups: [{name: g, rules: [{alert: DiskFull, expr: vector(1)}]}]\n");
    write("alertmanager.yml", "route: {receiver: nobody}\nreceivers: [{name: nobody}]\n");
    let flags = ["--config.file=norn.yml", "--alertmanager.config-file=alertmanager.yml"];
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    until("the alert to reach the Alertmanager", async || {
        let (_, alerts) = norn.api().get("/api/v2/alerts").await?;
        if alerts.contains("DiskFull") { Ok(()) } else { Err(alerts) }
    })
    .await;
    let url = [("NORN_URL", format!("http://{}", norn.address))];
    run("tests/silence.mjs", &url);
    run("tests/planned.mjs", &url);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium, node, and npm ci in ui/"]
async fn a_browser_acknowledges_an_alert_and_shows_its_past() {
    let dir = tempfile::tempdir().expect("a directory");
    let inbox = WebhookInbox::start().await;
    let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).expect("a file");
    let config = "global: {evaluation_interval: 1s, external_labels: {cluster: eu}}\nrule_files: [rules.yml]\n\
                  norn: {storage: {out_of_order_time_window: 2d}}\n";
    write("norn.yml", config);
    write("rules.yml", "groups: [{name: g, rules: [{alert: DiskFull, expr: 'full == 1'}]}]\n");
    let routes = format!(
        "route: {{receiver: 'web.hook (a+b)', group_wait: 0s, group_interval: 1s}}\nreceivers: [{{name: 'web.hook (a+b)', \
         webhook_configs: [{{url: 'http://{}', payload: {{link: '{{{{ template \"__alertmanagerURL\" . }}}}'}}}}]}}]\n",
        inbox.address
    );
    write("alertmanager.yml", &routes);
    let port = free_ports(1);
    let url = format!("http://127.0.0.1:{port}");
    let external_url = format!("--web.external-url={url}");
    let flags = ["--config.file=norn.yml", "--alertmanager.config-file=alertmanager.yml", &external_url];
    let norn = NornProcess::standalone(dir.path(), port, &flags).await;
    let now = now_ms();
    let past = |state: &str, mount: &str, from_hours: i64, until_hours: i64| {
        let labels = [("alertname", "DiskFull"), ("alertstate", state), ("disk", "a"), ("mount", mount)];
        let labels: Vec<_> = labels.into_iter().filter(|(_, value)| !value.is_empty()).collect();
        let minutes = (until_hours * 60..from_hours * 60).rev();
        series("ALERTS", &labels, minutes.map(|minute| (now - minute * 60_000, 1.0)).collect())
    };
    let full = |disk: &str| series("full", &[("disk", disk)], vec![(now, 1.0)]);
    let writer = RemoteWriter::new(&norn.address);
    for written in [
        past("firing", "", 20, 18),
        past("firing", "/var", 15, 14),
        past("pending", "", 11, 10),
        past("firing", "", 6, 5),
    ] {
        writer.write(&[written]).await.expect("acknowledged");
    }
    writer.write(&[full("a"), full("b")]).await.expect("acknowledged");
    let link = inbox.nth(1).await.body["link"].as_str().expect("a link").to_owned();
    until("the series of both alerts", async || {
        let found = norn.api().instant(r#"ALERTS{alertname="DiskFull"}"#, None).await?;
        if found.len() == 2 { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
    run("tests/acknowledge.mjs", &[("NORN_URL", url), ("LINK", link)]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium, node, and npm ci in ui/"]
async fn a_browser_shows_the_elected_replica_of_an_ha_pair() {
    let dir = tempfile::tempdir().expect("a directory");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &[]).await;
    run("tests/pairs.mjs", &[("NORN_URL", format!("http://{}", norn.address))]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium, node, and npm ci in ui/"]
async fn a_browser_finds_the_team_that_has_grown_and_checks_a_cut() {
    let shop = Shop::start().await;
    let api = shop.norn.api();
    shop.push("payments", 100).await;
    until_value(&api, r#"sum(norn_usage_series{team="pay"} offset 8s)"#, Some(100.0)).await;
    shop.push("refunds", 100).await;
    until_value(&api, r#"sum(norn_usage_series{team="pay"})"#, Some(200.0)).await;
    run("tests/usage.mjs", &[("NORN_URL", api.url().to_owned())]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium, node, and npm ci in ui/"]
async fn a_browser_runs_an_example_and_searches_the_manual() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("norn.yml"), "scrape_configs: []\n").expect("a file");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &["--config.file=norn.yml"]).await;
    run("tests/manual.mjs", &[("NORN_URL", format!("http://{}", norn.address))]);
}

/// Runs scripts in turn against a standalone with the files of a directory in `ui/tests`.
async fn run_with_files(fixtures: &str, scripts: &[&str]) {
    let dir = tempfile::tempdir().expect("a directory");
    let port = free_ports(2);
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../ui/tests").join(fixtures);
    for name in ["norn.yml", "rules.yml", "alertmanager.yml"] {
        let text = fs::read_to_string(fixtures.join(name)).expect("a file");
        let text = text.replace("OWN_PORT", &port.to_string());
        let text = text.replace("CLOSED_PORT", &(port + 1).to_string());
        fs::write(dir.path().join(name), text).expect("a file");
    }
    let flags = [
        "--config.file=norn.yml",
        "--alertmanager.config-file=alertmanager.yml",
        "--web.enable-admin-api",
        "--web.enable-lifecycle",
    ];
    let norn = NornProcess::standalone(dir.path(), port, &flags).await;
    let config_file = dir.path().join("norn.yml").display().to_string();
    let variables = [("NORN_URL", format!("http://{}", norn.address)), ("CONFIG_FILE", config_file)];
    for script in scripts {
        run(script, &variables);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium, node, and npm ci in ui/"]
async fn a_browser_finds_what_matters_among_five_thousand_alerts() {
    run_with_files("storm", &["tests/storm.mjs"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium, node, and npm ci in ui/"]
async fn a_browser_does_only_what_was_clicked_and_typed() {
    run_with_files("everyday", &["tests/actions.mjs", "tests/typing.mjs"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium, node, and npm ci in ui/"]
async fn a_browser_shows_what_is_true_and_follows_links() {
    run_with_files("everyday", &["tests/whole.mjs", "tests/links.mjs", "tests/causes.mjs"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium, node, and npm ci in ui/"]
async fn a_browser_draws_an_incident_and_finds_its_cause() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("norn.yml"), "scrape_configs: []\n").expect("a file");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &["--config.file=norn.yml"]).await;
    run("tests/graphs.mjs", &[("NORN_URL", format!("http://{}", norn.address))]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium, node, and npm ci in ui/"]
async fn a_browser_shows_which_cluster_is_missing() {
    let world = ThreeClusters::start().await;
    world.write(now_ms()).await;
    let url = ("NORN_URL", format!("http://{}", world.global.address));
    let members: Vec<String> = world.clusters.iter().map(|norn| format!("http://{}", norn.address)).collect();
    run(
        "tests/clusters.mjs",
        &[url.clone(), ("PLAYED", "all answer".to_owned()), ("CLUSTER_URLS", members.join(","))],
    );
    world.relays[1].set(LinkQuality::Cut);
    world.relays[2].set(LinkQuality::Open(Duration::from_millis(300)));
    until("one cluster that is away, and one that is slow", async || {
        let stores = world.global.api().data("/api/v1/stores", &[]).await?;
        let is_slow = stores["query"][2]["roundTripSeconds"].as_f64().is_some_and(|seconds| seconds >= 0.5);
        if stores["query"][1]["lastError"].is_string() && is_slow { Ok(()) } else { Err(stores.to_string()) }
    })
    .await;
    run("tests/clusters.mjs", &[url, ("PLAYED", "one is away, one is slow".to_owned())]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium, node, and npm ci in ui/"]
async fn a_browser_silences_an_alert_in_the_cluster_that_pages() {
    let port = free_ports(3);
    let served = format!("127.0.0.1:{}", port + 2);
    let rule = "{alert: Errors, expr: 'sum(vector(1)) / recorded'}";
    let mut clusters = Vec::new();
    for (name, port, global) in [
        ("us", port, format!("{{listen_address: '{served}'}}")),
        ("eu", port + 1, format!("{{clusters: [{{name: us, addresses: ['{served}']}}]}}")),
    ] {
        let dir = tempfile::tempdir().expect("a directory");
        let config = format!(
            "global: {{evaluation_interval: 1s, scrape_interval: 1s, external_labels: {{cluster: {name}}}}}\nrule_files: [rules.yml]\n\
             scrape_configs: [{{job_name: norn, static_configs: [{{targets: ['127.0.0.1:{port}']}}]}}]\nnorn: {{global: {global}}}\n"
        );
        let quiet = format!("{{alert: Quiet, expr: {} > 1}}", if name == "us" { "upp" } else { "up" });
        let rules = format!(
            "groups: [{{name: g, rules: [{{record: recorded, expr: vector(4)}}, {rule}, {quiet}]}}]\n"
        );
        let routes = "route: {receiver: nobody}\nreceivers: [{name: nobody}]\n";
        for (file, text) in
            [("norn.yml", config.as_str()), ("rules.yml", &rules), ("alertmanager.yml", routes)]
        {
            fs::write(dir.path().join(file), text).expect("a file");
        }
        let flags = ["--config.file=norn.yml", "--alertmanager.config-file=alertmanager.yml"];
        clusters.push((NornProcess::standalone(dir.path(), port, &flags).await, dir));
    }
    let url = [("NORN_URL", format!("http://{}", clusters[1].0.address))];
    run("tests/fleet.mjs", &url);
    for (norn, _) in &clusters {
        let future = (0..2000).map(|step| (now_ms() + 86_400_000 + step * 1000, 1.0)).collect();
        let samples = [series("early", &[], future)];
        RemoteWriter::new(&norn.address).write(&samples).await.expect_err("they are too new");
    }
    run("tests/alarms.mjs", &url);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium, node, and npm ci in ui/"]
async fn a_browser_can_use_every_page() {
    let dir = tempfile::tempdir().expect("a directory");
    let port = free_ports(23);
    let silent = port + 22;
    let config = format!(
        "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\nrule_files: [rules.yml]\n\
         scrape_configs:\n  - job_name: norn\n    static_configs: [{{targets: [\"127.0.0.1:{port}\"]}}]\n\
         \x20 - job_name: gone\n    static_configs: [{{targets: [\"127.0.0.1:{silent}\"]}}]\n"
    );
    let rules = "groups:\n  - name: requests\n    rules:\n      - record: code:requests:rate1m\n        \
                 expr: sum by (code) (rate(prometheus_http_requests_total[1m]))\n      - alert: Gone\n        expr: up == 0\n";
    fs::write(dir.path().join("prometheus.yml"), config).expect("a file");
    fs::write(dir.path().join("rules.yml"), rules).expect("a file");
    let file = format!("--config.file={}", dir.path().join("prometheus.yml").display());
    let cluster = LocalCluster::start_at(dir.path(), port, &[file]).await;
    until("something to draw", async || {
        let found = cluster.api().instant("code:requests:rate1m", None).await?;
        if found.is_empty() { Err("no series".to_owned()) } else { Ok(()) }
    })
    .await;
    let url = ("NORN_URL", format!("http://127.0.0.1:{port}"));
    run("tests/pages.mjs", std::slice::from_ref(&url));
    let victims = ["ingester-1", "ingester-2"].map(|name| cluster.node(name).pid.to_string()).join(",");
    run("tests/oncall.mjs", std::slice::from_ref(&url));
    run("tests/use.mjs", &[url, ("INGESTER_PIDS", victims)]);
}
