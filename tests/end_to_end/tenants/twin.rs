//! What a team sees of metadata, exemplars, alerts and Norn's own metrics, and what its pager gets, is the same as in a twin
//! without the other team. `differential::tenants` does this for queries.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::alerts::{post_alert, silence};
use super::{TenantClient, configure, described_write, start_standalone};
use crate::harness::{DISK_ALARM, NornProcess, ScrapeTarget, WebhookInbox, now_ms, until};

const EXEMPLARS_MAX: usize = 40;

async fn start(dir: &Path, pager: &WebhookInbox, targets: &[(&str, &ScrapeTarget)]) -> NornProcess {
    let job = |(name, target): &(&str, &ScrapeTarget)| json!({"job_name": name, "static_configs": [{"targets": [target.address], "labels": {"namespace": name}}]});
    let jobs: Value = targets.iter().map(job).collect();
    let config =
        format!("storage: {{exemplars: {{max_exemplars: {EXEMPLARS_MAX}}}}}\nscrape_configs: {jobs}");
    configure(dir, &config, "", "shared: ['']");
    let routes = json!({
        "route": {"receiver": "pager", "group_by": ["namespace", "alertname"], "group_wait": "0s"},
        "receivers": [{"name": "pager", "webhook_configs": [{"url": format!("http://{}/", pager.address)}]}],
        "inhibit_rules": [{
            "source_matchers": ["severity=critical", format!("alertname!={DISK_ALARM}")],
            "target_matchers": ["severity=warning"],
        }],
    });
    fs::write(dir.join("alertmanager.yml"), routes.to_string()).expect("a file");
    start_standalone(dir).await
}

async fn write_own(own: &TenantClient, time_ms: i64) {
    until("an acknowledgement", async || {
        own.writer.write_request(&described_write("of a", 3, time_ms)).await
    })
    .await;
    assert_eq!(own.push("job/batch", "# HELP pushed of a\npushed 1\n").await, 200);
    own.until_values("pushed", &[1.0]).await;
    own.until_values("scraped", &[1.0]).await;
}

/// Uses the same names for everything, and more room than there is.
async fn disturb(other: &TenantClient, time_ms: i64) {
    for round in 0..6 {
        let write = described_write(&format!("of zebra {round}"), EXEMPLARS_MAX, time_ms + round);
        until("an acknowledgement", async || other.writer.write_request(&write).await).await;
    }
    assert_eq!(other.push("job/batch", "# HELP pushed of zebra\npushed 2\n").await, 200);
    other.until_values("pushed", &[2.0]).await;
    other.until_values("scraped", &[2.0]).await;
    post_alert(other, json!({"alertname": "Down", "severity": "critical"})).await;
    silence(other, "Down").await;
}

/// Raises an alert, and returns everything that the team then sees and receives.
async fn observe(own: &TenantClient, pager: &WebhookInbox) -> Value {
    post_alert(own, json!({"alertname": "Down", "severity": "warning"})).await;
    let paged = until("the team's notification", async || {
        let mut bodies = pager.got().into_iter().map(|request| request.body);
        bodies.find(|body| body["groupLabels"]["namespace"] == "a").ok_or_else(|| "none".to_owned())
    })
    .await;
    let alerts = own.api.json("/api/v2/alerts").await.expect("its alerts");
    let alerts =
        alerts.as_array().into_iter().flatten().filter(|alert| alert["labels"]["alertname"] != DISK_ALARM);
    json!({
        "metadata": own.api.data("/api/v1/metadata", &[]).await.expect("metadata"),
        "one family": own.api.data("/api/v1/metadata", &[("metric", "queue_length")]).await.expect("metadata"),
        "exemplars": own.api.data("/api/v1/query_exemplars", &[("query", "queue_length")]).await.expect("exemplars"),
        "alerts": alerts.map(|alert| json!([alert["labels"], alert["status"]])).collect::<Value>(),
        "silences": own.api.json("/api/v2/silences").await.expect("its silences"),
        "paged": [&paged["commonLabels"], &paged["status"], paged["alerts"].as_array().map(Vec::len)],
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_team_sees_and_receives_the_same_whatever_another_does() {
    let own_target = ScrapeTarget::start("# HELP scraped of a\nscraped 1\n").await;
    let other_target = ScrapeTarget::start("# HELP scraped of zebra\nscraped 2\n").await;
    let targets = [("a", &own_target), ("zebra", &other_target)];
    let time_ms = now_ms();
    let mut seen = Vec::new();
    for teams in [1, 2] {
        let dir = tempfile::tempdir().expect("a directory");
        let pager = WebhookInbox::start().await;
        let norn = start(dir.path(), &pager, &targets[..teams]).await;
        let [own, other, root] = TenantClient::all(&norn.address);
        write_own(&own, time_ms).await;
        if teams == 2 {
            disturb(&other, time_ms).await;
            let all = root.api.data("/api/v1/metadata", &[("metric", "scraped")]).await.expect("metadata");
            let entries = all["scraped"].as_array().into_iter().flatten();
            let helps: BTreeSet<_> = entries.filter_map(|entry| entry["help"].as_str()).collect();
            assert_eq!(helps, ["of a", "of zebra"].into(), "{all}");
            let (_, metrics) = root.api.get("/metrics").await.expect("metrics");
            let shared =
                metrics.lines().find(|line| !line.starts_with('#') && !line.contains("namespace=\""));
            assert!(metrics.contains("tenant=\"zebra\"") && shared.is_none(), "{shared:?}");
        }
        seen.push(observe(&own, &pager).await);
    }
    assert_eq!(seen[0], seen[1]);
    assert_eq!(seen[1]["exemplars"][2]["exemplars"][0]["labels"], json!({"trace_id": "of a"}));
    for family in ["queue_length", "pushed", "scraped"] {
        assert_eq!(seen[1]["metadata"][family][0]["help"], "of a", "{family}");
    }
}
