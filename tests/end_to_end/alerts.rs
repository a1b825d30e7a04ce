//! Alerts reach a real Alertmanager, and outlive the ruler that raised them.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::harness::{
    ApiClient, DISK_ALARM, LocalCluster, RemoteWriter, exact_now_ms, free_ports, series, until,
};
use crate::real_programs::{ALERTMANAGER, RunningProgram, required_path};

const RULES: &str = r#"
groups:
- name: queues
  rules:
  - alert: QueueFull
    expr: queued{job="app"} > 5
    labels: {severity: page}
    annotations: {summary: "{{ $labels.severity }}too many wait: {{ $value }}"}
"#;

/// Starts an Alertmanager in a directory that has its `alertmanager.yml`.
pub(crate) fn alertmanager(dir: &Path, address: &str, more: &[&str]) -> RunningProgram {
    let unpacked = required_path(ALERTMANAGER);
    // Debian's build reads its templates from /usr/share.
    let start = r#"mount --bind "$0/usr/share" /usr/share && exec "$0/usr/bin/prometheus-alertmanager" "$@""#;
    let listen = format!("--web.listen-address={address}");
    let mut arguments = vec![
        "--map-root-user",
        "--mount",
        "sh",
        "-c",
        start,
        &unpacked,
        "--config.file=alertmanager.yml",
        "--storage.path=alertmanager",
        "--cluster.listen-address=",
        &listen,
    ];
    arguments.extend(more);
    RunningProgram::start("unshare", &arguments, dir)
}

/// Returns what the Alertmanager holds, as `amtool` shows it.
fn seen_by_amtool(address: &str) -> Result<Value, String> {
    let amtool = Path::new(&required_path(ALERTMANAGER)).join("usr/bin/amtool");
    let url = format!("--alertmanager.url=http://{address}");
    let output = Command::new(amtool)
        .args([&url, "alert", "query", "--output=json", &format!("alertname!={DISK_ALARM}")])
        .output();
    let output = output.map_err(|error| error.to_string())?;
    serde_json::from_slice(&output.stdout)
        .map_err(|error| format!("{error}: {}", String::from_utf8_lossy(&output.stderr)))
}

async fn told_that_it_is_over(address: &str) {
    until("the resolution", async || {
        let notified = seen_by_amtool(address)?;
        if notified.as_array().is_some_and(Vec::is_empty) { Ok(()) } else { Err(notified.to_string()) }
    })
    .await;
}

/// Returns the one alert that is pending or firing.
async fn one_alert(api: &ApiClient) -> Result<Value, String> {
    let data = api.data("/api/v1/alerts", &[]).await?;
    match data["alerts"].as_array().map(Vec::as_slice) {
        Some([alert]) => Ok(alert.clone()),
        _ => Err(data.to_string()),
    }
}

fn configure(dir: &Path, address: &str) {
    let config = format!(
        "global: {{scrape_interval: 1s, evaluation_interval: 1s, external_labels: {{cluster: eu}}}}\nrule_files: [rules.yml]\n\
         alerting: {{alertmanagers: [{{static_configs: [{{targets: ['{address}']}}]}}]}}\n"
    );
    fs::write(dir.join("prometheus.yml"), config).expect("a file");
    fs::write(dir.join("rules.yml"), RULES).expect("a file");
}

#[tokio::test]
#[ignore = "needs Alertmanager"]
async fn an_alert_fires_survives_its_ruler_and_resolves() {
    let dir = tempfile::tempdir().expect("a directory");
    let address = format!("127.0.0.1:{}", free_ports(1));
    let config = "route: {receiver: nobody, group_wait: 1s}\nreceivers: [{name: nobody}]\n";
    fs::write(dir.path().join("alertmanager.yml"), config).expect("a file");
    let _alertmanager = alertmanager(dir.path(), &address, &[]);
    configure(dir.path(), &address);
    let more = ["--config.file=prometheus.yml", "--rules.alert.resend-delay=1s"].map(str::to_owned);
    let mut cluster = LocalCluster::start(dir.path(), &more).await;
    let api = cluster.api();
    let known = until("a querier that has heard of the ruler", async || {
        let known = api.data("/api/v1/alertmanagers", &[]).await?;
        if known["activeAlertmanagers"][0].is_object() { Ok(known) } else { Err(known.to_string()) }
    })
    .await;
    assert_eq!(known["activeAlertmanagers"][0]["url"], format!("http://{address}/api/v2/alerts"), "{known}");
    // Written, not scraped: a scrape that takes too long would end the alert and begin another one.
    let remote = RemoteWriter::new(api.address());
    let write = async |queued: f64| {
        let sample = [series("queued", &[("job", "app")], vec![(exact_now_ms(), queued)])];
        until("a sample to be taken", async || remote.write(&sample).await).await;
    };
    write(7.0).await;
    let fired = until("the alert", async || one_alert(&api).await).await;
    assert_eq!((&fired["state"], &fired["value"]), (&"firing".into(), &"7e+00".into()), "{fired}");
    assert_eq!(fired["annotations"]["summary"], "too many wait: 7", "{fired}");
    let notified = async |what: &str| {
        until(what, async || {
            let notified = seen_by_amtool(&address)?;
            notified.as_array().and_then(|alerts| alerts.first().cloned()).ok_or_else(|| notified.to_string())
        })
        .await
    };
    let first = notified("the Alertmanager's alert").await;
    assert_eq!(
        (&first["labels"]["alertname"], &first["labels"]["cluster"]),
        (&"QueueFull".into(), &"eu".into())
    );
    until("the alert's series", async || {
        let found = api.instant("ALERTS{alertname=\"QueueFull\",alertstate=\"firing\"}", None).await?;
        if found.len() == 1 { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
    cluster.kill("ruler").await;
    cluster.start_again("ruler").await;
    let after = until("the alert after a kill", async || one_alert(&api).await).await;
    assert_eq!(after["activeAt"], fired["activeAt"], "the next ruler goes on with it");
    assert_eq!(notified("the same alert").await["startsAt"], first["startsAt"]);
    write(0.0).await;
    until("the end of the alert", async || match one_alert(&api).await {
        Ok(alert) => Err(alert.to_string()),
        Err(none) if none.contains("[]") => Ok(()),
        Err(other) => Err(other),
    })
    .await;
    told_that_it_is_over(&address).await;
}
