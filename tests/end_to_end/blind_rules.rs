//! Rules show what they cannot see: in the API of their cluster and of a hub, in a gauge, and to `norn rules blind`.

use serde_json::{Value, json};

use crate::clusters::{start_cluster, start_global};
use crate::harness::{NornProcess, free_ports, norn_command, now_ms, until};
use crate::rule_scope::{start_eu, write};

const RULES: &str = r#"
groups:
  - name: quiet
    rules:
      - {alert: Filtered, expr: 'load{state="none"} > 100'}
      - {alert: Absent, expr: absent(never)}
      - {record: "high:load", expr: load > 100}
      - {alert: Recorded, expr: "high:load"}
      - {alert: Daily, expr: "max_over_time(batch[1d]) > 100"}
  - name: mixed
    rules:
      - {alert: Misspelt, expr: lod > load}
      - {alert: Ended, expr: batch > 100}
      - {alert: Elsewhere, expr: cores > 100}
      - {alert: Named, expr: 'cores{cluster="us"} > 100'}
      - {alert: WrongJob, expr: 'load{job="none"} > 100'}
      - {alert: AnyJob, expr: 'load{job=~".*"} > 100'}
      - {alert: ReadsBlind, expr: "twice:cores > 100"}
      - {record: "twice:cores", expr: "2 * sum:cores"}
      - {record: "sum:cores", expr: sum(cores)}
  - name: global
    scope: all
    partial_response_strategy: warn
    rules: [{alert: Partial, expr: cores > 100}]
"#;

/// Waits until the rules of `eu` are healthy and checked, and lack these metrics by their names.
async fn wait_for_missing(norn: &NornProcess, expected: &Value) {
    until("the missing metrics", async || {
        let data = norn.api().data("/api/v1/rules", &[("clusters", "eu")]).await?;
        let groups = data["groups"].as_array().filter(|groups| groups.len() == 3).ok_or("no groups")?;
        for rule in groups.iter().flat_map(|group| group["rules"].as_array().expect("rules")) {
            let missing = &expected[rule["name"].as_str().expect("a name")];
            if rule["health"] != "ok"
                || rule["metricsChecked"].is_null()
                || rule["missingMetrics"] != *missing
            {
                return Err(rule.to_string());
            }
        }
        Ok(())
    })
    .await;
}

async fn wait_for_gauge(norn: &NornProcess, group: &str, count: usize) {
    let ending = format!(";{group}\"}} {count}");
    until(&ending, async || {
        let (_, text) = norn.api().get("/metrics").await?;
        let lines: Vec<&str> =
            text.lines().filter(|line| line.starts_with("norn_ruler_blind_rules")).collect();
        if lines.iter().any(|line| line.ends_with(&ending)) { Ok(()) } else { Err(lines.join(", ")) }
    })
    .await;
}

async fn wait_for_verdict(norn: &NornProcess, flags: &str, code: i32, words: &str) {
    until(flags, async || {
        let mut command = norn_command();
        command.args(["rules", "blind", "--wait=0s", "--url", norn.api().url()]).args(flags.split(' '));
        let output = command.output().expect("the binary starts");
        let is_expected =
            output.status.code() == Some(code) && String::from_utf8_lossy(&output.stdout).contains(words);
        if is_expected { Ok(()) } else { Err(format!("{output:?}")) }
    })
    .await;
}

#[tokio::test]
async fn a_rule_shows_the_metrics_and_clusters_that_it_lacks() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut us, far) = start_cluster(dir.path(), "us", "").await;
    write(&us, "cores", now_ms(), 1.0).await;
    let near = format!("127.0.0.1:{}", free_ports(1));
    let global = format!("{{listen_address: '{near}', clusters: [{{name: us, addresses: ['{far}']}}]}}");
    let eu = start_eu(dir.path(), RULES, &global).await;
    write(&eu, "batch", now_ms() - 5 * 3_600_000, 1.0).await;
    write(&eu, "load", now_ms(), 1.0).await;
    let hub = start_global(dir.path(), "hub", &[("eu", &near)], "").await;
    for norn in [&eu, &hub] {
        let expected = json!({
            "Misspelt": ["lod"], "Ended": ["batch"], "Elsewhere": ["cores"], "WrongJob": [r#"load{job="none"}"#],
            "sum:cores": ["cores"], "twice:cores": ["sum:cores"], "ReadsBlind": ["twice:cores"],
        });
        wait_for_missing(norn, &expected).await;
    }
    wait_for_gauge(&eu, "mixed", 7).await;
    wait_for_verdict(&eu, "--group=mixed", 1, r#"the metric "load" has no series with job="none""#).await;
    wait_for_verdict(&hub, "--cluster=eu", 1, r#"rule "Misspelt": the metric "lod" has no series"#).await;
    wait_for_verdict(&eu, "--group=quiet", 0, "Blind rules: 0 of 5.").await;
    wait_for_verdict(&eu, "--group=quiet --group=other", 2, r#"there is no group "other""#).await;

    write(&eu, "lod", now_ms(), 1.0).await;
    wait_for_gauge(&eu, "mixed", 6).await;
    wait_for_verdict(&eu, "--ignore-metric=bat* --ignore-metric=cores --ignore-metric=load", 0, "0 of 15.")
        .await;

    us.kill();
    wait_for_gauge(&eu, "global", 1).await;
    wait_for_verdict(&hub, "--cluster=eu --group=global", 1, r#"cluster "us""#).await;
    wait_for_verdict(&eu, "--group=quiet", 2, "and perhaps more").await;

    // Only the cluster that is away has the metric, which a new check must not take for missing.
    drop(eu);
    let eu = start_eu(dir.path(), RULES, &global).await;
    until("a check that cannot tell", async || {
        let log = eu.log_text();
        let is_logged =
            log.lines().any(|line| line.contains("cannot tell which metrics") && line.contains("global"));
        if is_logged { Ok(()) } else { Err("none yet".to_owned()) }
    })
    .await;
    // The rule that names the cluster goes on with a warning.
    wait_for_gauge(&eu, "mixed", 7).await;
    let data = eu.api().json("/api/v1/rules?rule_name[]=Partial").await.expect("it answers");
    let rule = &data["data"]["groups"][0]["rules"][0];
    assert!(
        rule.is_object() && rule["missingMetrics"].is_null() && rule["metricsChecked"].is_null(),
        "{data}"
    );
}
