//! The same rules in Norn and in a live Prometheus 3.5 raise the same alerts, annotations to the byte.

use std::fs;

use serde_json::Value;

use crate::differential::prometheus_with;
use crate::harness::{ApiClient, NornProcess, free_ports, until};

/// Their expressions need no samples, so that both see the same values whenever they look.
const RULES: &str = r#"
groups:
- name: templates
  labels: {team: storage}
  rules:
  - record: disks
    expr: label_replace(vector(4), "instance", "db1", "", "")
  - alert: DiskAlmostFull
    expr: label_replace(vector(0.934567), "instance", "db1", "", "") or label_replace(vector(1234567.5), "instance", "db2", "", "")
    labels: {severity: '{{ if gt $value 1.0 }}page{{ else }}ticket{{ end }}', empty: '{{ $labels.none }}', dropped: ''}
    annotations:
      summary: '{{ $labels.instance }} is {{ $value | humanizePercentage }} full ({{ $value }}), of {{ query "disks" | first | value }}'
      numbers: '{{ humanize $value }} {{ humanize1024 $value }} {{ humanizeDuration $value }} {{ printf "%.2f %d %v" $value 7 $labels }}'
      words: '{{ title "ab cd" }} {{ toUpper $labels.instance }} {{ reReplaceAll "(d)b" "${1}x" $labels.instance }} {{ "<a> & b" }}'
      loops: '{{ range query "disks or vector(1)" | sortByLabel "instance" }}[{{ .Labels.instance }}={{ .Value }}]{{ end }}'
      links: '{{ externalURL | len | lt 0 }} {{ graphLink "up == 0" }} {{ tableLink "up" }} {{ pathPrefix }} {{ stripPort "a:1" }}'
      broken: 'x {{ if gt $value 1 }}high{{ end }}'
      missing: '{{ query "none" | first | value }}'
  - {alert: Waits, expr: 'vector(-0.00001)', for: 1h, keep_firing_for: 5m, annotations: {value: '{{ $value }}'}}
  - {alert: Quiet, expr: 'vector(1) > 2'}
  - {alert: NotANumber, expr: 'vector(0/0)', annotations: {value: '{{ $value }} {{ humanize $value }}'}}
- name: faults
  limit: 1
  rules:
  - {alert: TooMany, expr: 'vector(1) or label_replace(vector(2), "instance", "db1", "", "")'}
  - {alert: SameLabels, expr: 'vector(1) or label_replace(vector(2), "instance", "db1", "", "")', labels: {instance: x, team: y}}
"#;

/// Removes what depends on when and where a rule was evaluated, and puts alerts into an order.
fn comparable(value: &mut Value) {
    match value {
        Value::Object(members) => {
            for name in ["activeAt", "keepFiringSince", "lastEvaluation", "evaluationTime", "file"] {
                members.remove(name);
            }
            // Prometheus does not look for missing metrics, and shows a failed template only in its alerts.
            members.remove("metricsChecked");
            members.remove("templateError");
            // The machine's disk may be nearly full.
            members.remove("alarms");
            // Prometheus's groups name no cluster.
            if members.contains_key("rules") {
                members.remove("cluster");
            }
            members.values_mut().for_each(comparable);
        }
        Value::Array(items) => {
            items.iter_mut().for_each(comparable);
            if items.iter().all(|item| item.get("annotations").is_some() && item.get("query").is_none()) {
                items.sort_by_key(Value::to_string);
            }
        }
        _ => {}
    }
}

async fn fetch(api: &ApiClient, path: &str) -> Value {
    until("all rules to be evaluated", async || {
        let groups = api.data("/api/v1/rules", &[]).await?;
        if groups.to_string().contains("\"unknown\"") { Err(groups.to_string()) } else { Ok(()) }
    })
    .await;
    let mut data = api.data(path, &[]).await.expect("an answer");
    comparable(&mut data);
    data
}

#[tokio::test]
#[ignore = "needs Prometheus 3"]
async fn rules_raise_the_alerts_that_prometheus_raises() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("rules.yml"), RULES).expect("a file");
    let config = "global: {evaluation_interval: 1s}\nrule_files: [rules.yml]\n";
    fs::write(dir.path().join("norn.yml"), config).expect("a file");
    let (_guard, theirs) = prometheus_with(config, "", dir.path()).await;
    // Links in annotations have it.
    let flags = ["--config.file=norn.yml", &format!("--web.external-url=http://{theirs}")];
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &flags).await;
    for path in ["/api/v1/alerts", "/api/v1/rules"] {
        // Queries of the first templates may come before the cluster can answer them; the next evaluation asks again.
        until("the same answers", async || {
            let ours = fetch(&norn.api(), path).await;
            let theirs = fetch(&ApiClient::new(&theirs), path).await;
            if !theirs.to_string().contains("db1 is 93.46% full") {
                return Err(theirs.to_string());
            }
            let texts = [&ours, &theirs].map(|data| serde_json::to_string_pretty(data).expect("JSON"));
            let mut lines = texts[0].lines().zip(texts[1].lines());
            let first = lines.find(|(ours, theirs)| ours != theirs);
            if ours == theirs { Ok(()) } else { Err(format!("{path}: the first difference is {first:?}")) }
        })
        .await;
    }
}
